"""The timers and monitors that a leader runs for its machine.

The replicated state says which are wanted. All are compared with it when the member begins or
ceases to lead. After that, only those that a command has named are compared, so a command costs the
same however many there are.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy.ra._machines.user_machine import Replicated
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Pid, Ref


@dataclass(frozen=True, slots=True)
class TimerDue:
    name: Any
    due: float


class Watches:
    """The timers and monitors of the current process. ``propose`` gets a kind and its value."""

    __slots__ = ("leads", "me", "monitors", "propose", "replicated", "targets", "timers")

    def __init__(self, replicated: Replicated, propose: Callable[[str, Any], None]) -> None:
        self.replicated, self.propose, self.me = replicated, propose, current()
        self.leads = False
        self.monitors: dict[Pid | str, Ref | None] = {}  # None for a node, which needs no monitor
        self.targets: dict[Ref, Pid] = {}
        self.timers: dict[Any, tuple[float, Ref]] = {}

    def lead(self, leads: bool) -> None:
        """Run all that the state has, or none."""
        self.leads = leads
        for target in [*self.monitors, *(self.replicated.monitors if leads else ())]:
            self.update_monitor(target)
        for name in [*self.timers, *(self.replicated.timers if leads else ())]:
            self.update_timer(name)

    def update_monitor(self, target: Pid | str) -> None:
        """Start or end the monitor of a process or node, as the state says."""
        if not (self.leads and target in self.replicated.monitors):
            self.drop_monitor(target)
        elif target in self.monitors:
            return
        elif isinstance(target, Pid):
            ref = self.monitors[target] = process.monitor(target)
            self.targets[ref] = target
        else:
            self.monitors[target] = None
            node = self.me.node
            self.node_changed(target, target == node.name or node.connections.sees(target))

    def update_timer(self, name: Any) -> None:
        """Start, move or cancel a timer, as the state says."""
        due = self.replicated.timers.get(name) if self.leads else None
        if name in self.timers and self.timers[name][0] == due:
            return
        self.drop_timer(name)
        if due is not None:
            after = max(0.0, due - self.me.node.clock.wall())
            self.timers[name] = (due, process.send_after(self.me.pid, TimerDue(name, due), after))

    def drop_monitor(self, target: Pid | str) -> None:
        """End a monitor, if there is one. A ``Down`` that is on its way is ignored."""
        ref = self.monitors.pop(target, None)
        if ref is not None and self.targets.pop(ref, None) is not None:
            process.demonitor(ref)

    def drop_timer(self, name: Any) -> None:
        if name in self.timers:
            process.cancel_timer(self.timers.pop(name)[1])

    def renew(self, kind: str, what: Any) -> None:
        """Replace the monitor or timer that led to a command, if the state still has it."""
        if kind == "down":
            self.drop_monitor(what)
            self.update_monitor(what)
        elif kind == "timeout":
            self.drop_timer(what)
            self.update_timer(what)

    def down(self, ref: Ref, reason: Any) -> None:
        target = self.targets.pop(ref, None)
        if target is not None:
            try:
                self.replicated.encode(reason)
            except NotSendable as error:  # as a process of another node learns it
                reason = ("not_sendable", str(error))
            self.propose("down", (target, reason))

    def due(self, timer: TimerDue) -> None:
        known = self.timers.get(timer.name)
        if known is not None and known[0] == timer.due:
            self.propose("timeout", (timer.name, timer.due))

    def node_changed(self, name: str, up: bool) -> None:
        """Make a command of the coming or going of a node that the machine monitors."""
        if self.leads and name in self.replicated.monitors:
            self.propose("node", (name, up))
