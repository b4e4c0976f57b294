"""Messages, calls and monitors from code that need not be a process."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from otpy._runtime._current import THREAD, in_task, may_wait, running_loop
from otpy._runtime.process_state import Internal, Monitor, Process
from otpy._runtime.threads import LockedProcess
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILLED, NORMAL
from otpy.terms.signals import CallSignal, DownSignal, MonitorSignal, Signal

if TYPE_CHECKING:
    from otpy._runtime.node import Node

Settle = Callable[[bool, Any], None]


def sender() -> Process | None:
    """Return the process whose body runs here, or None. Never creates an implicit process."""
    me = THREAD.proc
    if me is None:
        task = in_task()
        if task is not None and running_loop() is task.loop:
            me = task
    if me is not None and not me.alive:
        me.raise_dead()
    return me


def send_to(proc: Process, item: Any) -> None:
    """Send an item as the current process, or from a thread that is none."""
    me, node = sender(), proc.node
    if me is not None:
        node.delivery.put(me, proc, item)
    elif proc.limit is not None and may_wait():
        with node.attached():  # only a process can wait for room
            send_to(proc, item)
    else:
        node.delivery.pass_on([proc], item)


def send_signal(node: "Node", signal: Signal) -> None:
    """Send a signal as the current process, or from a thread that is none."""
    me = sender()
    if me is None and node.delivery.is_full(signal.dest) and may_wait():
        with node.attached():
            send_signal(node, signal)
    elif me is None:
        node.delivery.signal(signal)
    else:
        node.delivery.send_signal(me, signal)


class ReplyReceiver(LockedProcess):
    """A process without a body that waits for one answer, or for one ``Down``."""

    __slots__ = ("settle",)
    kind = "asker"
    direct = False

    def __init__(self, node: "Node", settle: Settle) -> None:
        super().__init__(node, node.new_pid(), None, ())
        self.settle: Settle | None = settle
        node.procs[self.pid] = self

    def abandon(self) -> None:
        """Do nothing, because there is no body."""

    def submit(self, signal: Internal) -> None:
        super().submit(signal)
        result = self.reply
        if result is None and type(signal) is DownSignal:
            result = (False, signal.reason)
        if result is None and not self.alive:
            result = (False, KILLED)
        if result is None:
            return
        self.end(NORMAL)
        with self.lock:
            settle, self.settle = self.settle, None
        if settle is not None:
            settle(*result)

    def call(self, pid: Pid, kind: str, request: Any) -> None:
        """Send a request to ``pid``; if the process ends first, the answer is its exit reason."""
        tag = self.call_tag = next(self.node.numbers)
        send_signal(self.node, CallSignal(self.pid, pid, self.pid.request(tag), kind, request))

    def watch(self, pid: Pid) -> None:
        ref = self.node.new_ref(self.pid.number)
        self.monitors = {ref: Monitor(pid, None)}
        self.node.delivery.signal(MonitorSignal(self.pid, pid, ref))


def watch(node: "Node", pid: Pid, then: Callable[[], None]) -> None:
    """Call ``then`` when ``pid`` has ended, on the thread that delivers the ``Down``."""
    ReplyReceiver(node, lambda _ok, _reason: then()).watch(pid)
