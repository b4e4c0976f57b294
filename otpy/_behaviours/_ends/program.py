"""Lets servers finish their casts and run ``terminate`` when a program ends with running nodes.

The program waits twice. The first wait comes when the main thread ends, while executors still
accept work, which a callback may need. It stops nothing, because other threads and exit functions
may still use the servers. The second wait comes after those. It then runs ``terminate``, and
reports what remains unfinished.
"""

import atexit
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from math import inf
from typing import Any, Protocol

from otpy._behaviours._ends.servers import LOG, Ending, listed
from otpy._behaviours._loop import BehaviourLoop
from otpy._runtime._test_program import is_test_program
from otpy._runtime.node import Node, running_nodes
from otpy._runtime.process_state import is_task
from otpy._system.exit_hooks import call_before_executors_close
from otpy.terms.errors import NodeStopped, ProcessExit

EXIT_TIME = 8.0  # seconds for which the end of a program waits for casts and saves
TERMINATE_TIME = 2.0  # further seconds, which are kept for ``terminate``
LOSS = (
    "The program has ended, and has lost %s. At its exit it waits for at most %g s. To wait "
    "longer, stop the server yourself, with gen_server.stop or horde.stop. To not wait for a "
    "server, give its class the option terminate_on_shutdown=False"
)


class Work(Protocol):
    """What a subject has to finish on one node, besides the casts in mailboxes."""

    def is_unfinished(self) -> bool:
        """Advance the work, and return whether the program must go on waiting for it."""
        ...

    def losses(self) -> list[str]:
        """Return a text for each piece of work that is unfinished."""
        ...

    def tracks_casts_of(self, loop: BehaviourLoop) -> bool:
        """Return whether this work includes the casts to a server."""
        ...


# Functions that return a subject's work on a node, or None if it has none. Hordes add one.
SUBJECTS: list[Callable[[Node], Work | None]] = []


def register() -> None:
    """Install the hooks. Exit functions that are registered later run before them."""
    atexit.register(_after_exit_functions)
    with suppress(RuntimeError):  # raised if the main thread has already ended
        call_before_executors_close(_after_main_thread)


def _after_main_thread() -> None:
    _replace_executors()
    _each_node(NodeAtExit.wait)
    # A child of ``multiprocessing`` may skip ``atexit``.
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing is not None and multiprocessing.parent_process() is not None:
        if _other_threads() and running_nodes():
            with suppress(RuntimeError):  # the system has no more threads
                threading.Thread(target=_after_other_threads, name="otpy-exit").start()
                return
        _after_exit_functions()


def _other_threads() -> list[threading.Thread]:
    own = (threading.main_thread(), threading.current_thread())
    return [x for x in threading.enumerate() if not x.daemon and x.is_alive() and x not in own]


def _after_other_threads() -> None:
    while threads := _other_threads():
        threads[0].join()
    _after_exit_functions()


def _after_exit_functions() -> None:
    _replace_executors()  # another thread may have started an event loop since
    _each_node(NodeAtExit.finish)


def _each_node(step: "Callable[[NodeAtExit, float], None]") -> None:
    """Take a step on the nodes that no host stops. They share the time."""
    nodes = [node for node in running_nodes() if node.owner is None]
    for node, began in [(node, node.clock.now()) for node in nodes]:
        exits = node.own(Exits)
        if node not in exits:
            exits[node] = NodeAtExit(node)
        step(exits[node], began)


class NodeAtExit:
    """The end of the program for one node."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.works: list[Work] = []
        self.ending = Ending(node, self._awaits_casts_of)
        self.timed_out_at = -inf
        self.is_finished = False
        self.is_test = is_test_program()  # what a test has left behind is not waited for

    def _awaits_casts_of(self, loop: BehaviourLoop) -> bool:
        return not (self.is_test or any(work.tracks_casts_of(loop) for work in self.works))

    def _end_of_wait(self, began: float) -> float:
        """Return when a wait must end. One that follows a timeout at once gets no more time."""
        return began + min(EXIT_TIME, began - self.timed_out_at)

    def wait(self, began: float) -> None:
        is_done = False
        try:
            is_done = self._wait_until(self._end_of_wait(began))
        finally:  # also after Ctrl-C
            if not is_done:
                self.timed_out_at = self.node.clock.now()

    def _wait_until(self, until: float) -> bool:
        self.works = [work for subject in SUBJECTS if (work := subject(self.node)) is not None]
        return self.ending.casts.wait(lambda: until, self._has_work)

    def _has_work(self) -> bool:
        return any([work.is_unfinished() for work in self.works])  # noqa: C419 - advances each

    def finish(self, began: float) -> None:
        if self.is_finished:
            return
        self.is_finished = True
        until = self._end_of_wait(began)
        try:
            self._wait_until(until)
            until += TERMINATE_TIME
            with suppress(NodeStopped, ProcessExit), self.node.attached():  # if the node stops
                if self.ending.terminate(lambda _: not self.is_test, until):
                    self._wait_until(until)
        finally:  # report the losses even if Ctrl-C interrupts the wait
            if self.node.state == "running":
                self._report()

    def _report(self) -> None:
        losses = [loss for work in self.works for loss in work.losses()]
        if losses := [*losses, *self.ending.losses()]:
            LOG.error(LOSS, listed(losses), EXIT_TIME + TERMINATE_TIME)


class Exits(dict[Node, NodeAtExit]):
    """Keeps the progress of a node between the two waits."""


class LateExecutor(ThreadPoolExecutor):
    """An executor for ``asyncio.to_thread`` that works after Python has closed all others."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future = Future[Any]()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(fn(*args, **kwargs))
                except BaseException as error:  # noqa: BLE001 - the caller gets it
                    future.set_exception(error)

        threading.Thread(target=run, name="otpy-late-job", daemon=True).start()
        return future


def _replace_executors() -> None:
    nodes = [node for node in running_nodes() if node.owner is None]
    for loop in {x.loop for node in nodes for x in list(node.procs.values()) if is_task(x)}:
        loop.set_default_executor(LateExecutor())
