"""The node and the tree of a web worker. Each has a thread that starts it again after a failure."""

import logging
import os
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy import process, supervisor
from otpy._behaviours._singleton.claims import leave
from otpy._cluster.options import NodeOptions
from otpy._cluster.start import local_node
from otpy._distribution._listing import NoDatabase
from otpy._distribution._releases import IncompatibleNodeError
from otpy._distribution.cookie import GIVE_COOKIE
from otpy._distribution.transport import NoNetlink
from otpy._host import PendingStart, WebHost
from otpy._inspection.overview import why_gave_up
from otpy._runtime._default import leave_node, set_default_node
from otpy._runtime.framework import closing
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.ports import Owner
from otpy._runtime.problems import Problem
from otpy._runtime.reports import shown_reason
from otpy._system import clocks
from otpy.terms._doubling import Doubling
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.secrets import redacted
from otpy.terms.texts import text_of, type_name

LOG = logger("otpy.wsgi")
IN_NO_CLUSTER = "this worker is in no cluster, which cron and elections in a database do not need"
NOT_JOINED = "this worker has not joined its cluster, and runs no children"
START_WAIT, SHUTDOWN = 3.0, 25.0  # default seconds; gunicorn kills a silent worker after 30
PAUSES = Doubling(0.5, 10.0)  # seconds between two attempts
BOOT_TIME = 15.0  # seconds for which views that use processes wait for the first start of the tree
OPEN_TIME = 5.0  # seconds beyond ``start_wait`` that a view waits for a node that is opening
INIT_GRACE = 1.0  # seconds for which a stop waits for a child that is still starting
SPARE_TIME = 3.0  # seconds beyond ``shutdown`` that the exit waits for the tree


@dataclass(eq=False)
class Plan:
    """What a worker runs. ``Lifespan`` explains the fields."""

    children: Any
    node: Callable[[], Node] | None
    start_wait: float
    shutdown: float
    start_link: Callable[[Any], Pid] = supervisor.start_link
    # Returns True once the web server has been asked to stop, even if it still finishes requests.
    is_server_stopping: Callable[[], bool] = lambda: False
    setting: str = "shutdown= of wsgi.Lifespan"  # how a message names ``shutdown``


class Host:
    """Provides the node. While that cannot open, the tree and the views use a local one."""

    def __init__(self, plan: Plan) -> None:
        self.plan, self.pid = plan, os.getpid()
        self._node: Node | None = None
        self._replaced: Node | None = None  # the previous node, which running views may still use
        self._tree: Tree | None = None
        self._lock = threading.Lock()
        self._opened, self._tried, self._stopping = (threading.Event() for _ in range(3))
        self._thread = threading.Thread(target=self._run, name="otpy-worker", daemon=True)
        self._wait_until = 0.0
        self._never_opens: str | None = None  # why no further attempt can open the node

    def start(self) -> None:
        with self._lock:
            if self._thread.ident is None:
                self._wait_until = clocks.monotonic() + self.plan.start_wait
                self._thread.start()

    def wait(self) -> None:
        """Before a request, wait for the first start of the tree, until ``start_wait`` is over."""
        leave_node(self._replaced)
        if self.plan.children and not self._tried.wait(self._wait_until - clocks.monotonic()):
            self.node(grace=0.0)  # this reports a node that is still opening

    def node(self, grace: float = OPEN_TIME) -> Node:
        """Return the node for views, which this call may start."""
        if os.getpid() != self.pid:
            return Node().start()
        self.start()
        self._opened.wait(self._wait_until + grace - clocks.monotonic())
        return self._node or self._stand_in("its node is still opening", NOT_JOINED)

    def tree_runs(self) -> bool:
        """Return whether all children have started, and the tree has not ended since."""
        tree = self._tree
        return tree is not None and tree.top is not None

    def stop(self) -> None:
        if os.getpid() == self.pid and self._thread.is_alive():
            self._stopping.set()
            self._thread.join(SPARE_TIME + (self.plan.shutdown if self._opened.is_set() else 0))

    def _stand_in(self, why: str, state: str = IN_NO_CLUSTER) -> Node:
        with self._lock:
            if self._node is None or self._node.state != "running":
                self._node = local_node(why, NodeOptions())
                self._node.readiness.enter("ready")
            node = self._node
        if node.connections.why_local and self.plan.node is not None:
            node.connections.why_local = why
            Problem(node, LOG, "worker_node", "web", outlives=True).report(
                f"{node.name}: {state}: {why}"
            )
        return node

    def _open(self) -> Node | None:
        """Return the node for the tree; None if the tree must not start."""
        if self._never_opens:
            return self._stand_in(self._never_opens)
        try:
            return self.plan.node() if self.plan.node else self._stand_in("its node is set to None")
        except (NoDatabase, IncompatibleNodeError) as error:  # other nodes may run the same jobs
            self._stand_in(text_of(error), NOT_JOINED)
            self._opened.set()
            return None
        except NoNetlink as error:
            self._never_opens = text_of(error)
            return self._stand_in(self._never_opens)
        except BaseException as error:  # noqa: BLE001 - nothing may end the worker
            why = redacted(text_of(error) or type_name(error))
            return self._stand_in(why.replace(GIVE_COOKIE, "set OTPY_COOKIE"))

    def _run(self) -> None:
        node, pause = None, 0.0
        while not self._stopping.wait(pause):
            pause = PAUSES.after(pause)
            if node is None or node.connections.why_local or node.state != "running":
                before, node = node, self._open() or node
                if node is not None and node is not before:
                    self._move_to(node)
        self._close(self._node)
        self._close(self._replaced)

    def _move_to(self, node: Node) -> None:
        tree = None
        if self.plan.children:
            self._tried = threading.Event() if self._tree else self._tried
            tree = node.owner = Tree(self.plan, node, self._tried, self._wait_until)
        with self._lock:
            before, self._node = self._node, node
        # Set the event first, because a view that waits for it holds the lock of the default node.
        self._opened.set()
        set_default_node(node)
        if before is not None and before is not node:
            LOG.warning("%s is now the node of this worker, in place of %s", node.name, before.name)
            self._retire(before)
        if tree and not self._stopping.is_set():
            self._tree = tree
            tree.start()

    def _retire(self, node: Node) -> None:
        """Stop the tree now and its node later, because that kills the views that still use it."""
        tree, self._tree, self._replaced = self._tree, None, node
        if tree and node.state == "running":
            tree.stop()
        threading.Timer(self.plan.shutdown, node.stop).start()  # a daemon, like this thread

    def _close(self, node: Node | None) -> None:
        tree, self._tree = self._tree, None
        if node is not None and node.state == "running":
            if tree:
                tree.stop()
            (tree or WebHost(self.plan.shutdown, LOG)).stop_node(node)


class Tree(WebHost, Owner):
    """Keeps the tree running on one node. It sets ``tried`` after the first start or failure."""

    def __init__(self, plan: Plan, node: Node, tried: threading.Event, serves_from: float) -> None:
        super().__init__(plan.shutdown, LOG)
        self.setting = plan.setting
        self._plan, self._node, self._tried = plan, node, tried
        self._serves_from = serves_from
        self._was_running = False  # True if the tree was running when the stop began
        self._boots_until = clocks.monotonic() + BOOT_TIME
        self._starting, self._stopping = threading.Lock(), threading.Event()
        self._problem = Problem(node, LOG, "worker_tree", "web", outlives=True)

    def start(self) -> None:
        self.pause_takeovers(self._node)
        self._report("is still starting", after=self._plan.start_wait)
        threading.Thread(target=self._run, name="otpy-tree", daemon=True).start()

    def wait_for_tree(self) -> None:
        # Do not wait during ``start_wait``. No view runs that early, so the caller may be a thread
        # for which a starting child is waiting. To wait for the tree would then be a deadlock.
        if not self._tried.is_set() and clocks.monotonic() >= self._serves_from:
            self._tried.wait(self._boots_until - clocks.monotonic())

    def _report(self, what: str, **options: Any) -> None:
        if not self._stopping.is_set():
            text = self.outage = redacted(f"the supervision tree of this worker {what}")
            self._problem.report(f"{self._node.name}: {text}", logging.ERROR, **options)

    def _run(self) -> None:
        pause = 0.0
        while not self._stopping.wait(pause) and self._node.state == "running":
            began = clocks.monotonic()
            try:
                self._node.run(self._attempt)
            except BaseException as error:  # noqa: BLE001 - nothing may end the worker
                why = f"{type_name(error)}: {text_of(error)}"
                self._report(f"cannot start, and is tried again: {why}", exc_info=error)
            self.top = None
            self._tried.set()
            pause = PAUSES.after(pause if clocks.monotonic() - began < PAUSES.longest else 0.0)

    def _attempt(self) -> None:
        node, children = self._node, self._plan.children
        process.flag(trap_exit=True)
        if callable(children) and not isinstance(children, type):
            children = closing(node, children)
        with self._starting:
            if self._stopping.is_set():
                return
            top = self._plan.start_link(children)
            self.note_start(top)
        leave(node, top, when=lambda: self._plan.is_server_stopping())
        self.outage = None
        self._problem.clear(f"{node.name}: the supervision tree runs")
        self._tried.set()
        end: Exit = process.receive(Exit, where=lambda one: one.pid == top)
        why = why_gave_up(node, top) or shown_reason(end.reason)
        self._report(f"has ended, and is started again: {why}")

    def stop(self) -> None:
        """Stop the tree, but not its node."""
        self._stopping.set()
        self._was_running = self.top is not None
        with self._node.attached():
            self.stop_tree(self._node, drain=partial(self.await_successor, self._node))

    def call_off_start(self) -> PendingStart:
        def wait(seconds: float) -> bool:
            return self._starting.acquire(timeout=seconds)

        def grace_times() -> Iterator[float]:
            while self.time_left():
                yield INIT_GRACE

        return PendingStart(wait, grace_times(), spares_begun_work=True)

    def stop_children(self, node: Node, seconds: float) -> bool:
        if self.top is None and not self._was_running:
            # The node must not wait long for the thread of a killed ``init``.
            self.until = min(self.until, clocks.monotonic() + INIT_GRACE)
        return super().stop_children(node, seconds)
