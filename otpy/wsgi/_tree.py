"""The node and the tree of a web worker. Each has a thread that starts it again after a failure."""

import asyncio
import logging
import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy import asgi, gen_server, process, supervisor
from otpy.asgi._successors import Successors
from otpy.behaviours._children import AWAITED_CANDIDATE
from otpy.behaviours._claims import leave
from otpy.behaviours._stop_limits import in_init, shown_process
from otpy.cluster.options import NodeOptions
from otpy.cluster.start import local_node
from otpy.election._once import CALL_OFF
from otpy.inspection.overview import why_gave_up
from otpy.runtime._default import leave_node, set_default_node
from otpy.runtime.framework import closing
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.runtime.problems import Problem
from otpy.runtime.reports import shown_reason
from otpy.terms._doubling import Doubling
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid
from otpy.terms.secrets import redacted
from otpy.terms.texts import text_of, type_name

LOG = logger("otpy.wsgi")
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
    is_server_stopping: Callable[[], bool] = lambda: False  # it may still finish its requests


class Host:
    """Provides the node. While that cannot open, the tree and the views use a local one."""

    def __init__(self, plan: Plan) -> None:
        self.plan, self.pid = plan, os.getpid()
        self._node: Node | None = None
        self._replaced: Node | None = None  # it runs on for the views that are under way
        self._tree: Tree | None = None
        self._lock = threading.Lock()
        self._opened, self._tried, self._stopping = (threading.Event() for _ in range(3))
        self._thread = threading.Thread(target=self._run, name="otpy-worker", daemon=True)
        self._wait_until = 0.0

    def start(self) -> None:
        """Begin to start the node and the tree, unless that has begun."""
        with self._lock:
            if self._thread.ident is None:
                self._wait_until = time.monotonic() + self.plan.start_wait
                self._thread.start()

    def wait(self) -> None:
        """Before a request, wait for the first start of the tree, until ``start_wait`` is over."""
        leave_node(self._replaced)
        if self.plan.children and not self._tried.wait(self._wait_until - time.monotonic()):
            self.node(grace=0.0)  # this reports a node that is still opening

    def node(self, grace: float = OPEN_TIME) -> Node:
        """Return the node for views, which this call may start."""
        if os.getpid() != self.pid:
            return Node().start()
        self.start()
        self._opened.wait(self._wait_until + grace - time.monotonic())
        return self._node or self._stand_in("its node is still opening")

    def tree_runs(self) -> bool:
        """Return whether all children have started, and the tree has not ended since."""
        tree = self._tree
        return tree is not None and tree.runs

    def stop(self) -> None:
        """Stop the tree and the node, and wait for that."""
        if os.getpid() == self.pid and self._thread.is_alive():
            self._stopping.set()
            self._thread.join(SPARE_TIME + (self.plan.shutdown if self._opened.is_set() else 0))

    def _stand_in(self, why: str) -> Node:
        with self._lock:
            if self._node is None or self._node.state != "running":
                self._node = local_node(why, NodeOptions())
                self._node.readiness.enter("ready")
            node = self._node
        if node.why_local and self.plan.node is not None:
            node.why_local = why
            Problem(node, LOG, "worker_node", "web", outlives=True).report(
                f"{node.name}: this worker is in no cluster, which cron and elections in a "
                f"database do not need: {why}"
            )
        return node

    def _open(self) -> Node:
        try:
            return self.plan.node() if self.plan.node else self._stand_in("its node is set to None")
        except BaseException as error:  # noqa: BLE001 - nothing may end the worker
            why = redacted(text_of(error) or type_name(error))
            return self._stand_in(why.replace("give cookie=", "set OTPY_COOKIE"))

    def _run(self) -> None:
        node, pause = None, 0.0
        while not self._stopping.wait(pause):
            pause = PAUSES.after(pause)
            if node is None or node.why_local or node.state != "running":
                before, node = node, self._open()
                if node is not before:
                    self._move_to(node)
        self._close(self._node)
        self._close(self._replaced)

    def _move_to(self, node: Node) -> None:
        if self.plan.children:
            self._tried = threading.Event() if self._tree else self._tried
            node.wait_for_tree = partial(self._hold_view, time.monotonic() + BOOT_TIME)
        with self._lock:
            before, self._node = self._node, node
        self._opened.set()  # first, because a waiting view holds the lock of the default node
        set_default_node(node)
        if before is not None and before is not node:
            LOG.warning("%s is now the node of this worker, in place of %s", node.name, before.name)
            self._retire(before)
        if self.plan.children and not self._stopping.is_set():
            self._tree = Tree(self.plan, node, self._tried)

    def _hold_view(self, until: float) -> None:
        # No view runs within ``start_wait``. A caller may then be a thread for which a child waits.
        if not self._tried.is_set() and time.monotonic() >= self._wait_until:
            self._tried.wait(until - time.monotonic())

    def _retire(self, node: Node) -> None:
        """Stop the tree now and its node later, because that kills the views that still use it."""
        tree, self._tree, self._replaced = self._tree, None, node
        if tree and node.state == "running":
            tree.stop()
        threading.Timer(self.plan.shutdown, node.stop).start()  # a daemon, like this thread

    def _close(self, node: Node | None) -> None:
        tree, self._tree = self._tree, None
        if node is not None and node.state == "running":
            seconds = tree.stop() if tree else self.plan.shutdown
            if orphans := node.stop(max(asgi.LEAST_STEP_TIME, seconds)):
                LOG.warning("bodies that run on after the node's end: %s", orphans)


class Tree:
    """Keeps the tree running on one node. It sets ``tried`` after the first start or failure."""

    def __init__(self, plan: Plan, node: Node, tried: threading.Event) -> None:
        self._plan, self._node, self._tried = plan, node, tried
        self._top: Pid | None = None
        self._successors = Successors(node)
        self._starting, self._stopping = threading.Lock(), threading.Event()
        self._problem = Problem(node, LOG, "worker_tree", "web", outlives=True)
        node.takeover_pause = asgi.TAKEOVER_PAUSE
        self._report("is still starting", after=plan.start_wait)
        threading.Thread(target=self._run, name="otpy-tree", daemon=True).start()

    @property
    def runs(self) -> bool:
        """True from the start of the last child until the end of the tree."""
        return self._top is not None

    def _report(self, what: str, **options: Any) -> None:
        if not self._stopping.is_set():
            text = self._node.outage = redacted(f"the supervision tree of this worker {what}")
            self._problem.report(f"{self._node.name}: {text}", logging.ERROR, **options)

    def _run(self) -> None:
        pause = 0.0
        while not self._stopping.wait(pause) and self._node.state == "running":
            began = time.monotonic()
            try:
                self._node.run(self._attempt)
            except BaseException as error:  # noqa: BLE001 - nothing may end the worker
                why = f"{type_name(error)}: {text_of(error)}"
                self._report(f"cannot start, and is tried again: {why}", exc_info=error)
            self._top = None
            self._tried.set()
            pause = PAUSES.after(pause if time.monotonic() - began < PAUSES.longest else 0.0)

    def _attempt(self) -> None:
        node, children = self._node, self._plan.children
        process.flag(trap_exit=True)
        if callable(children) and not isinstance(children, type):
            children = closing(node, children)
        with self._starting:
            if self._stopping.is_set():
                return
            top = self._top = self._plan.start_link(children)
        leave(node, top, when=lambda: self._plan.is_server_stopping())
        node.outage, self._successors = None, Successors(node)
        self._problem.clear(f"{node.name}: the supervision tree runs")
        self._tried.set()
        end: Exit = process.receive(Exit, where=lambda one: one.pid == top)
        why = why_gave_up(node, top) or shown_reason(end.reason)
        self._report(f"has ended, and is started again: {why}")

    def stop(self) -> float:
        """Stop the tree; return the seconds that the node has for its own stop."""
        self._stopping.set()
        budget = asgi._Budget(self._plan.shutdown)
        if self._starting.locked():
            self._node.deadline.begin(budget.left())
        while budget.left() and not self._starting.acquire(timeout=INIT_GRACE):
            self._node.run(self._cut_start_short)
        if (top := self._top) is None:
            return min(INIT_GRACE, budget.left())
        asyncio.run(self._stop(top, budget))
        return budget.left()

    def _cut_start_short(self) -> None:
        for proc in in_init(self._node):
            if candidate := (proc.dictionary or {}).get(AWAITED_CANDIDATE):
                gen_server.cast(candidate, CALL_OFF)  # a migration that has begun may finish
            elif proc.pid not in self._node.deadline.kept_by:  # else it stops its children already
                text = f"killed {shown_process(proc)}, which was still starting"
                self._node.deadline.report_loss(LOG, text, killed=proc.pid)
                process.exit(proc.pid, "kill")

    async def _stop(self, top: Pid, budget: asgi._Budget) -> None:
        async with asgi._handing_over(self._node, top, budget, self._successors):
            pass  # the end of the block hands the names over
        await asgi._stop(self._node, top, budget, with_node=True)
