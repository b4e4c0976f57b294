"""The phases of a node, and its stop, with hooks before its processes are killed and after.

The ``before_stop`` hooks run once, the latest first, while the processes still run. They run on a
separate thread, for which no scheduler waits. Together they have the ``timeout`` of ``Node.stop``;
then the node stops without waiting for them. If no thread can be started, as in ``atexit``, they
run on the caller's thread. The first call of ``Node.stop`` stops the node, and other calls wait
until it has stopped.
"""

import threading
from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Literal

from otpy._runtime._current import THREAD, current_or_none, ends_caller, running_loop
from otpy._runtime.logger import logger
from otpy._runtime.process_state import REPLY
from otpy.terms.plain import reason_text

if TYPE_CHECKING:
    from otpy._runtime.node import Node
    from otpy._runtime.process_state import Process

LOG = logger("otpy.node")
Before = Callable[[Any, float], None]
After = Callable[[Any], None]

Phase = Literal["starting", "ready", "draining", "stopping"]
EVENTS: dict[Phase, str] = {"ready": "node_ready", "draining": "node_draining"}


class Readiness:
    """The phase of one node, as probes and ``otpy ls`` show it; each change is an event."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self.began = node.clock.now()
        self.phase: Phase = "starting"
        self.is_held = False  # if True, the phase stays "starting" after ``Node.start``

    @property
    def seconds(self) -> float:
        return self._node.clock.now() - self.began

    def enter(self, phase: Phase, reason: Any = "started") -> None:
        """Change the phase. A node that stops without draining still emits ``node_draining``."""
        before, self.phase = self.phase, phase
        if phase == "stopping" and before != "draining":
            self.emit("node_draining", reason)
        elif phase != before and phase in EVENTS:
            self.emit(EVENTS[phase], reason)

    def emit(self, event: str, reason: Any) -> None:
        self._node.events.emit(event, reason=reason_text(reason), seconds=self.seconds)


class Stopping:
    def __init__(self, node: "Node") -> None:
        self.node = node
        self.reason: Any = None
        self.caller: Process | None = None  # a process of the node that stops it, and waits
        self.before: list[Before] = []
        self.after: list[After] = []
        self._begun = False
        self._ended = threading.Event()
        self._wakers: list[Callable[[], None]] = []  # these wake coroutines that wait for the end

    def begin(self, reason: Any, timeout: float) -> bool:
        """Return whether the caller must stop the node; False if an earlier call does or did it."""
        me = current_or_none()
        node = self.node
        is_inside = me is not None and me.node is node
        if me is not None and is_inside:
            self.caller = self.caller or me
            if self._has_hooks() and me.sched is not None and not node.simulated:
                self.halt(reason, timeout)  # the hooks may need this scheduler, so it must not wait
                while True:
                    me.park(REPLY, None)
        with node.lock:
            first = not self._begun
            self._begun = True
        if not first:
            if not is_inside and running_loop() is None and THREAD.sched is None:
                self._ended.wait()
            return False
        self.reason = reason
        return True

    def _has_hooks(self) -> bool:
        return self.node.state == "running" and bool(self.before)

    def prepare(self, reason: Any, timeout: float) -> None:
        node = self.node
        node.deadline.begin(timeout, setting="timeout= of Node.stop")
        node.readiness.enter("stopping", reason)
        node.drain()
        if self._has_hooks():
            self._await_hooks(reason, timeout)
        node.readiness.emit("node_stopped", reason)

    def _await_hooks(self, reason: Any, timeout: float) -> None:
        node = self.node
        if node.simulated:
            # Outside the simulation nothing would run the processes that the hooks wait for.
            if THREAD.sched is not None:
                self._run_hooks(reason, timeout)
            return

        def work() -> None:
            with node.attached():
                self._run_hooks(reason, timeout)

        thread = threading.Thread(target=work, name=f"otpy-stop-{node.name}", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # the interpreter shuts down, or there are too many threads
            work()
            return
        thread.join(timeout + 1.0)  # an extra second, so that a hook on time can return
        if thread.is_alive():
            text = f"{node.name}: the before_stop hooks did not finish within {timeout} s"
            node.deadline.report_loss(LOG, text)

    def _run_hooks(self, reason: Any, timeout: float) -> None:
        clock = self.node.clock
        until = clock.now() + timeout
        for hook in reversed(list(self.before)):
            self._call(hook, "before", reason, max(0.0, until - clock.now()))

    def _call(self, hook: Callable[..., None], when: str, *args: Any) -> None:
        try:
            hook(*args)
        except BaseException as error:  # a broken hook must not keep the node from stopping
            if ends_caller(error):
                raise
            LOG.exception("%s: %r raised %s the stop", self.node.name, hook, when)

    def halt(self, reason: Any, timeout: float) -> None:
        """Stop the node on another thread or process, and return at once."""
        node = self.node
        if node.simulated:
            node.make("kernel", node.stop, (timeout, reason)).start()
            return
        threading.Thread(
            target=node.stop, args=(timeout, reason), name=f"otpy-halt-{node.name}", daemon=True
        ).start()

    def end(self) -> None:
        try:
            for hook in self.after:
                self._call(hook, "after", self.reason)
        finally:
            self._ended.set()
            for wake in self._wakers.copy():
                wake()

    @contextmanager
    def waking(self, wake: Callable[[], None]) -> Generator[None]:
        """Call ``wake()`` at least once if the node has stopped, or stops during the block."""
        self._wakers.append(wake)
        try:
            if self._ended.is_set():
                wake()
            yield
        finally:
            self._wakers.remove(wake)

    def wait(self, timeout: float | None) -> Any:
        """Wait until the node has stopped; return the reason, or None after ``timeout`` seconds."""
        return self.reason if self._ended.wait(timeout) else None
