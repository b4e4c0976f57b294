"""The effects that a machine returns, and its callbacks other than ``apply``.

Timers and monitors are part of the replicated state: see ``_watches.py``.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from otpy import gen_server, process
from otpy._distribution.codec import decode_exact
from otpy._runtime._current import current, ends_caller
from otpy._runtime.logger import logger
from otpy.ra._answers import Piped, cast_if_connected, send_if_connected
from otpy.ra._applier_messages import AuxCommand, ReadEntries
from otpy.ra._machines.commands import read_command
from otpy.ra._machines.epochs import index_of, position_of
from otpy.ra._machines.user_machine import (
    AppendCommand,
    Aux,
    AuxMeta,
    Call,
    Checkpoint,
    Demonitor,
    Failure,
    Machine,
    MachineEffect,
    Monitor,
    ReadLog,
    ReleaseCursor,
    Role,
    SendMessage,
    Timer,
    checked_effects,
    checked_result,
    error_text,
)
from otpy.terms.errors import BadArgument
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown, text_of
from otpy.terms.values import is_whole

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

LOG = logger("otpy.ra")
TICK_INTERVAL = 1.0  # seconds between two calls of a machine's ``tick``
READ_TIMEOUT = 2.0  # seconds for a read from the log of the own member


@dataclass(frozen=True, slots=True)
class MachineEvent:
    """The message that you receive from ``SendMessage(..., event=True)``, sent by ``server``."""

    server: At
    message: Any


class Effects:
    """The part of an applier that does what the machine wants."""

    __slots__ = ("applying", "aux", "cluster", "node", "replicated", "ticks")

    def __init__(self, applying: "Applying") -> None:
        self.applying, self.replicated = applying, applying.replicated
        self.cluster, self.node = applying.cluster, applying.node
        self.aux = self.replicated.machine.init_aux(self.cluster)
        self.ticks = False

    def is_mine(self, effect: MachineEffect, leads: bool, new: bool) -> bool:
        """Return whether this member carries out the effect of a command."""
        node = None
        match effect:
            case Checkpoint() | ReleaseCursor():
                return True
            case Aux():
                return new
            case SendMessage(Pid() | At() as to) if effect.local:
                node = to.node
            case ReadLog():
                node = effect.node
        if node is None or self.applying.addresses.name_of(node) not in self.applying.members.names:
            return leads
        self.applying.spreads |= leads and node != self.node.name
        return new and node == self.node.name

    def do(self, effect: MachineEffect) -> None:
        """Carry out an effect of the machine. An error is reported, and harms nobody."""
        try:
            match effect:
                case SendMessage():
                    self.send(effect)
                case Call(function, args):
                    function(*args)
                case AppendCommand(command, pid, correlation):
                    if not (pid is None or isinstance(pid, Pid)):
                        raise BadArgument("expected a Pid for notify")
                    caller = None if pid is None else Piped(pid, correlation)
                    self.applying.propose_value("", command, caller)
                case Aux(command):
                    self.run_aux(AuxCommand(command))
                case ReadLog():
                    self.read_log(effect)
                case ReleaseCursor(int(index)):
                    index = position_of(self.replicated.epochs, index)
                    self.applying.copies.cursor = max(self.applying.copies.cursor, index)
                case Checkpoint() | ReleaseCursor():
                    self.applying.copies.wanted.add(type(effect))
                case _:
                    pass  # timers and monitors: ``Applying.follow_up``
        except BaseException as error:  # a function of the machine may raise anything
            if ends_caller(error):
                raise
            LOG.error("%s: the effect %s raised: %s", self.cluster, shown(effect), text_of(error))

    def send(self, effect: SendMessage) -> None:
        to, message = effect.to, effect.message
        if effect.event:
            message = MachineEvent(At(self.cluster, self.node.name), message)
        if not isinstance(to, (Pid, Ref, At)):
            to = gen_server.whereis(to) or to
        node = to.node if isinstance(to, (Pid, Ref, At)) else self.node.name
        send = cast_if_connected if effect.cast else send_if_connected
        self.applying.backlog.send(node, send, to, message)

    def read_log(self, effect: ReadLog) -> None:
        if not all(is_whole(index, 1) for index in effect.indexes):
            raise BadArgument("expected the indexes of commands")
        epochs = self.replicated.epochs
        request: Any = ReadEntries(tuple(position_of(epochs, one) for one in effect.indexes))
        found = gen_server.call(self.applying.member, request, timeout=READ_TIMEOUT)
        if found is None:
            LOG.warning("%s: not all of %s are in the log", self.cluster, shown(effect.indexes))
            return
        commands = [decode_exact(read_command(data).body) for data in found]
        for one in checked_effects("the function of ReadLog", effect.function(commands)):
            self.do(one)

    def keep_ticking(self) -> None:
        """Call ``tick`` about once a second, if the machine has a use for it here."""
        own: Any = type(self.replicated.machine)
        base: Any = Machine
        has_tick = self.applying.leads and own.tick is not base.tick
        if (has_tick or own.handle_aux is not base.handle_aux) and not self.ticks:
            self.ticks = True
            process.send_after(current().pid, "tick", TICK_INTERVAL)

    def tick(self) -> None:
        self.ticks = False
        self.keep_ticking()
        if self.applying.agreement.stopped:
            return
        if self.applying.leads:
            now = self.node.clock.wall()
            self.want("tick", lambda machine: machine.tick(now, self.replicated.state))
        self.run_aux(AuxCommand("tick"))

    def enter(self, role: Role) -> None:
        self.want("state_enter", lambda machine: machine.state_enter(role, self.replicated.state))

    def want(self, name: str, callback: Callable[[Machine[Any]], Sequence[MachineEffect]]) -> None:
        """Carry out what a callback of the machine returns, if the member leads."""
        machine = self.replicated.machine
        name = f"{type(machine).__qualname__}.{name}"
        try:
            effects = checked_effects(name, callback(machine))
        except BaseException as error:  # it is reported, and harms nobody
            if ends_caller(error):
                raise
            LOG.error("%s: %s raised: %s", self.cluster, name, text_of(error))
            return
        if self.applying.leads:
            self.do_beside_log(name, effects)

    def do_beside_log(self, name: str, effects: Sequence[MachineEffect]) -> None:
        """Carry out effects that no command has, so that they cannot change what is replicated."""
        for effect in effects:
            if isinstance(effect, Monitor) and effect.pid in self.replicated.monitors:
                continue  # the machine asks for it again, which is needed in ra
            if isinstance(effect, (Timer, Monitor, Demonitor)):
                LOG.error("%s: %s: only apply may return %s", self.cluster, name, shown(effect))
            else:
                self.do(effect)
        self.applying.copies.copy_as_wanted()

    def run_aux(self, request: AuxCommand) -> None:
        applying, machine = self.applying, self.replicated.machine
        name = f"{type(machine).__qualname__}.handle_aux"
        names, index = applying.nodes, index_of(self.replicated.epochs, self.replicated.index)
        meta = AuxMeta(self.cluster, applying.role, applying.leader, names, index, applying.term)
        if applying.agreement.stopped:
            if request.caller is not None:
                failure = Failure(f"the member has {applying.agreement.stopped}")
                applying.answering.answer(request.caller, failure)
            return
        reply: Any
        try:
            result = machine.handle_aux(meta, request.command, self.aux, self.replicated.state)
            self.aux, reply, effects = checked_result(name, result)
        except BaseException as error:  # it belongs to the caller, if there is one
            if ends_caller(error):
                raise
            reply, effects = Failure(error_text(error)), ()
            if request.caller is None:
                LOG.error("%s: %s raised: %s", self.cluster, name, reply.error)
        if request.caller is not None:
            applying.answering.answer(request.caller, reply)
        self.do_beside_log(name, effects)
