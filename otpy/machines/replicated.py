"""The state that all members of a Raft cluster agree on, and the machine that changes it.

The user's machine gets each command in the order of the log. What must outlive a leader is part of
the replicated state, too: the timers and monitors that the machine has set, and the latest replies
to each client, so that a command that is sent again counts once.

An exception in ``apply`` is the command's result. The state stays as it was: a machine may change
its state in place, so it is then built again from the last copy and the commands since.
"""

import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Generic, Literal, TypeVar, get_args

import msgspec

from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.messages import NodeDown, NodeUp
from otpy.terms.names import is_node_name
from otpy.terms.pid import Pid
from otpy.terms.plain import sendable
from otpy.terms.texts import shown, text_of
from otpy.terms.values import is_list, is_tuple

S = TypeVar("S")

KEPT_CLIENTS = 10_000  # whose latest replies are kept at least
KEPT_TIME = 60.0  # seconds for which the replies to every client are kept
KEPT_REPLIES = 16  # numbers of a client, counted back from its greatest, that are told apart
KEPT_SOURCES = 1000  # senders of commands whose pids are kept in both forms


class Meta(msgspec.Struct, frozen=True):
    """The facts that ``apply`` gets with a command, the same on every member and in every replay.

    ``time`` is that of the leader that took the command, in seconds since 1970.
    """

    index: int
    term: int
    time: float
    version: int
    source: Any = None


class AuxMeta(msgspec.Struct, frozen=True):
    """The facts that ``handle_aux`` gets about its member, and about the last applied entry."""

    cluster: str
    role: "Role"
    leader: str | None
    members: tuple[str, ...]
    index: int
    term: int


# The effects that a machine may return. The leader carries them out.


class SendMessage(msgspec.Struct, frozen=True):
    """Send a message to a process.

    ``local``: the member on the node of the process sends it, not the leader, if there is one. The
    process then finds the command applied on its own node.

    ``event`` wraps the message in a ``MachineEvent``, which names its sender. ``cast`` sends it as
    ``gen_server.cast`` does.
    """

    to: Any
    message: Any
    local: bool = False
    event: bool = False
    cast: bool = False


class Monitor(msgspec.Struct, frozen=True):
    """Turn the end of a process into the command ``ProcessDown(pid, reason)``.

    Given the name of a node, turn its coming and going into ``NodeUp`` and ``NodeDown``. The node
    counts as up at first, so one that is down is reported at once.
    """

    pid: Pid | str


class Demonitor(msgspec.Struct, frozen=True):
    """Undo ``Monitor``."""

    pid: Pid | str


class Timer(msgspec.Struct, frozen=True):
    """Apply the command ``TimedOut(name)`` after so many seconds, or ``at`` a time since 1970.

    A timer that is set again is replaced. Without a time, or with an infinite one, it is cancelled.
    """

    name: Any
    after: float | None = None
    at: float | None = None

    def due(self, now: float) -> float | None:
        """Return when the timer fires, or None if it is cancelled."""
        due = self.at if self.after is None else now + self.after
        return None if due == math.inf else due


class Call(msgspec.Struct, frozen=True):
    """Call a function on the leader's node."""

    function: Callable[..., Any]
    args: tuple[Any, ...] = ()


class AppendCommand(msgspec.Struct, frozen=True):
    """Put a further command into the log.

    ``notify`` gets the reply as ``Applied``, with this correlation.
    """

    command: Any
    notify: Pid | None = None
    correlation: Any = None


class Aux(msgspec.Struct, frozen=True):
    """Give a command to ``handle_aux`` on every member."""

    command: Any


class ReadLog(msgspec.Struct, frozen=True):
    """Call a function with commands that are still in the log, and carry out what it returns.

    The function gets the commands with these indexes in a list, and returns effects. It is not
    called if one of them was replaced by a snapshot; see ``Machine.keeps_log``. ``node``: the
    member on this node does it, not the leader, if there is one.
    """

    indexes: Sequence[int]
    function: "Callable[[list[Any]], Sequence[MachineEffect]]"
    node: str | None = None


class Checkpoint(msgspec.Struct, frozen=True):
    """Write the state to the disk of every member, which shortens a restart. The log stays."""


class ReleaseCursor(msgspec.Struct, frozen=True):
    """Take a snapshot on every member, in place of the log.

    Without an ``index`` the snapshot is the present state. With one it is the latest checkpoint up
    to there, so the log after that checkpoint stays. If there is none, nothing happens.
    """

    index: int | None = None


MachineEffect = (
    SendMessage
    | Monitor
    | Demonitor
    | Timer
    | Call
    | AppendCommand
    | Aux
    | ReadLog
    | Checkpoint
    | ReleaseCursor
)
EFFECTS = get_args(MachineEffect)
Role = Literal["leader", "follower", "eol"]


# Commands that the leader makes. ``apply`` gets them like any other.


@dataclass(frozen=True, slots=True)
class ProcessDown:
    """A monitored process has ended."""

    pid: Pid
    reason: Any


@dataclass(frozen=True, slots=True)
class TimedOut:
    """A timer has fired."""

    name: Any


@dataclass(frozen=True, slots=True)
class NewVersion:
    """A newer version of the machine is in force from this command on.

    ``apply`` of the new version gets it first, and can convert the state.
    """

    old: int
    new: int


class Machine(Generic[S]):
    """Base class of replicated machines.

    ``apply`` must be deterministic: it may use its arguments only, neither a clock nor random
    numbers. The state must be a value that can be sent to another node.

    A class that changes what ``apply`` does with old commands gets a greater ``version``. It is in
    force as soon as all members have it, at the same command on each of them. Until then, and when
    old commands are replayed, ``which_module(version)`` does the work.

    ``keeps_log = True`` is for a machine that reads its commands back by ``ReadLog``. The log then
    stays until the machine returns ``ReleaseCursor``: otpy writes checkpoints by itself, and no
    snapshots.
    """

    version: ClassVar[int] = 0
    keeps_log: ClassVar[bool] = False

    @classmethod
    def which_module(cls, version: int) -> "type[Machine[Any]]":
        """Return the class of an older version. Override this together with ``version``."""
        return cls

    def init(self, config: Any, /) -> S:
        """Return the first state. ``config`` is that of ``start_cluster``."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    def apply(
        self, meta: Meta, command: Any, state: S, /
    ) -> tuple[S, Any] | tuple[S, Any, Sequence[MachineEffect]]:
        """Return the next state and the reply, and effects if there are any."""
        raise NotImplementedError(f"{type(self).__name__} has no apply")

    def state_enter(self, role: Role, state: S, /) -> Sequence[MachineEffect]:
        """Return effects when a member begins or ceases to lead; only a leader's are carried out.

        The role is "eol", end of life, when the cluster is deleted. It must not change the state.
        """
        return ()

    def tick(self, time: float, state: S, /) -> Sequence[MachineEffect]:
        """Return effects about once a second, on the leader. It must not change the state."""
        return ()

    # A state that each member has for itself, for caches and metrics. A restart begins it anew.

    def init_aux(self, cluster: str, /) -> Any:
        """Return the first state of this member's own, which ``handle_aux`` gets as ``aux``."""
        return None

    def handle_aux(
        self, meta: AuxMeta, command: Any, aux: Any, state: S, /
    ) -> tuple[Any, Any] | tuple[Any, Any, Sequence[MachineEffect]]:
        """Return the member's next own state and the reply, and effects if there are any.

        The command comes from ``ra.aux_command``, ``ra.cast_aux_command`` or the effect ``Aux``, or
        it is "tick", about once a second. This member carries the effects out, whatever its role.
        ``state`` is the replicated state, and must not be changed.
        """
        return aux, None


@dataclass(slots=True)
class Failure:
    """The result of a command on which ``apply`` raised, or returned a value of a wrong shape.

    ``Applied`` has it in place of the reply.

    ``unknown``: the command is a repetition, and what it did the first time is forgotten.
    """

    error: str
    unknown: bool = False


class Outcome(msgspec.Struct):
    """The reply to a command, and the effects that it has."""

    reply: Any
    effects: Sequence[MachineEffect] = ()
    data: bytes = b""  # the encoded reply to a client, unless that is a ``Failure``


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A command as it stands in the log. ``body`` is the encoded value."""

    time: float
    body: bytes
    client: str = ""
    number: int = 0
    kind: str = ""  # "down", "node", "timeout" or "version" if the leader made it
    source: bytes = b""
    answer: bytes = b""  # the caller and the node whose member answers it, if that was chosen


class MachineTooOld(Exception):
    """The cluster uses a version of the machine that this node does not have."""


write_command = msgspec.msgpack.Encoder().encode
read_command = msgspec.msgpack.Decoder(Command).decode
IMMUTABLE = (int, str, bytes, float, bool, type(None))


def checked_result(name: str, result: Any) -> tuple[Any, Any, Sequence[MachineEffect]]:
    """Return the state, the reply and the effects of a callback. Raises ``BadArgument``."""
    if not is_tuple(result) or len(result) not in (2, 3):
        raise BadArgument(
            f"{name} returned {shown(result):.80}; expected (state, reply) or "
            "(state, reply, effects)"
        )
    return result[0], result[1], checked_effects(name, result[2] if len(result) == 3 else ())


def checked_effects(name: str, effects: Any) -> Sequence[MachineEffect]:
    """Return the effects of a callback. Raises ``BadArgument``."""
    if not (is_list(effects) or is_tuple(effects)):
        raise BadArgument(f"{name} returned the effects {shown(effects):.80}; expected a list")
    for effect in effects:
        if not isinstance(effect, EFFECTS):
            raise BadArgument(f"{name} returned the unknown effect {shown(effect):.80}")
    found: Sequence[MachineEffect] = effects
    return found


def error_text(error: BaseException) -> str:
    """Return the text of an error that user code has raised, in a form that can be stored."""
    return sendable(f"{type(error).__name__}: {text_of(error)}")


def _never(error: BaseException) -> bool:
    return False


class Replicated:
    """The state of one member. ``encode`` and ``decode`` are those of the codec."""

    # Whether an exception is meant for the process that runs this, and is no fault of the machine.
    ends_caller: Callable[[BaseException], bool] = staticmethod(_never)

    def __init__(
        self,
        machine: Machine[Any],
        config: Any,
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], Any],
        version: int | None = None,
    ) -> None:
        self.newest = type(machine)
        self.encode, self.decode = encode, decode
        self.version = 0  # in force
        self.index = 0  # of the last entry that was applied
        self.state: Any = machine.init(config)
        self.use(type(machine).version if version is None else version)
        # The latest replies to each client by number, and when the client was heard last.
        self.sessions: OrderedDict[str, tuple[float, dict[int, Any]]] = OrderedDict()
        self.timers: dict[Any, float] = {}
        self.monitors: dict[Pid | str, bool] = {}  # False for a node that is down
        self.saved = self.dump()
        self.since: list[tuple[int, int, Command]] = []  # commands after ``saved``
        self.failed: dict[int, Failure] = {}  # by index
        self.sources: dict[bytes, Any] = {}

    def use(self, version: int) -> None:
        """Put a version of the machine in force. Raises ``MachineTooOld``."""
        if version > self.newest.version:
            raise MachineTooOld(
                f"the cluster uses version {version} of {self.newest.__qualname__}, and this node "
                f"has {self.newest.version}: install the newer code here"
            )
        self.version = version
        older = version < self.newest.version
        self.machine = (self.newest.which_module(version) if older else self.newest)()

    # Copies of the whole.

    def dump(self) -> bytes:
        """Return everything as bytes, for a snapshot."""
        sessions = [
            (client, time, list(replies.items()))
            for client, (time, replies) in self.sessions.items()
        ]
        timers = list(self.timers.items())
        monitors = [what if up else (what,) for what, up in self.monitors.items()]
        return self.encode((self.index, self.version, self.state, sessions, timers, monitors))

    def save(self) -> bytes:
        """Return a copy for a snapshot, and build on it from now on."""
        self.saved = self.dump()
        self.since.clear()
        return self.saved

    def load(self, data: bytes) -> None:
        """Replace everything by a copy."""
        self._load(data)
        self.saved = data
        self.since.clear()

    def _load(self, data: bytes) -> None:
        self.index, version, self.state, sessions, timers, monitors = self.decode(data)
        self.use(version)
        self.sessions = OrderedDict(
            (client, (time, dict(replies))) for client, time, replies in sessions
        )
        self.timers = dict(timers)
        self.monitors = {
            (what[0] if is_tuple(what) else what): not is_tuple(what) for what in monitors
        }

    # Commands.

    def apply(self, index: int, term: int, command: Command) -> Outcome:
        """Apply a command, unless its client has sent it before."""
        self.since.append((index, term, command))
        return self._apply(index, term, command)

    def _apply(self, index: int, term: int, command: Command) -> Outcome:
        self.index = index
        client, number, sessions = command.client, command.number, self.sessions
        if not client:
            return self._run(index, term, command)
        known = sessions.pop(client, None)
        replies = {} if known is None else known[1]
        sessions[client] = (command.time, replies)
        if len(sessions) > KEPT_CLIENTS:
            self._forget_clients(command.time - KEPT_TIME)
        if number in replies:
            first = replies[number]
            return Outcome(first, (), b"" if isinstance(first, Failure) else self.encode(first))
        if replies and number <= max(replies) - KEPT_REPLIES:
            return Outcome(Failure("the client has sent many commands since", unknown=True))
        outcome = self._run(index, term, command)
        replies = self.sessions[client][1]  # ``_run`` may have replaced the sessions
        replies[number] = outcome.reply
        if len(replies) > KEPT_REPLIES:
            least = max(replies) - KEPT_REPLIES
            for old in [old for old in replies if old <= least]:
                del replies[old]
        return outcome

    def _forget_clients(self, before: float) -> None:
        """Forget the clients that were heard last before a time, as long as there are too many."""
        sessions = self.sessions
        while len(sessions) > KEPT_CLIENTS and next(iter(sessions.values()))[0] < before:
            sessions.popitem(last=False)

    def _run(self, index: int, term: int, command: Command) -> Outcome:
        value = self.decode(command.body)
        if command.kind:
            value = self._caused(command.kind, value)
            if value is None:
                return Outcome(None)
        if index in self.failed:
            return Outcome(self.failed[index])
        effects: Sequence[MachineEffect] = ()
        try:
            source = self.sources.get(command.source)
            if source is None and command.source:
                source = self._source(command.source)
            meta = Meta(index, term, command.time, self.version, source)
            result: Any = self.machine.apply(meta, value, self.state)
            if result.__class__ is tuple and len(result) == 2:  # as for most commands
                state, reply = result
            else:
                state, reply, effects = self._checked(result)
            data = b""
            if command.client:  # the reply is kept, and later commands must not change it
                data = self._encoded(reply)
                reply = reply if type(reply) in IMMUTABLE else self.decode(data)
        except BaseException as error:  # it is the command's result
            if self.ends_caller(error):
                raise
            self.failed[index] = Failure(error_text(error))
            self._undo()
            return Outcome(self.failed.pop(index))
        self.state = state
        for effect in effects:
            self._note(effect, command.time)
        return Outcome(reply, effects, data)

    def _encoded(self, reply: Any) -> bytes:
        """Return the bytes of a reply. Raises ``NotSendable``, which names the machine."""
        try:
            return self.encode(reply)
        except NotSendable as error:
            what = f"{type(self.machine).__qualname__}.apply: reply"
            why = str(error).removeprefix(f"{error.path}: ")
            raise NotSendable(what + error.path.removeprefix("message"), why) from None

    def _source(self, data: bytes) -> Any:
        """Return the pid that sent a command. The latest are kept, because most send many."""
        if len(self.sources) >= KEPT_SOURCES:
            self.sources.clear()
        pid = self.sources[data] = self.decode(data)
        return pid

    def _caused(self, kind: str, value: Any) -> Any:
        """Return the command for an event of the leader; None if it has lost its cause since."""
        what, detail = value
        if kind == "version":
            if what <= self.version:
                return None
            old = self.version
            self.use(what)
            return NewVersion(old, what)
        if kind == "node":
            if self.monitors.get(what, detail) == detail:
                return None
            self.monitors[what] = detail
            return NodeUp(what) if detail else NodeDown(what)
        if kind == "down":
            if what not in self.monitors:
                return None
            del self.monitors[what]
            return ProcessDown(what, detail)
        if what not in self.timers or self.timers[what] != detail:
            return None
        del self.timers[what]
        return TimedOut(what)

    def _checked(self, result: Any) -> tuple[Any, Any, Sequence[MachineEffect]]:
        name = f"{type(self.machine).__qualname__}.apply"
        state, reply, effects = checked_result(name, result)
        for effect in effects:
            if isinstance(effect, (Timer, Monitor, Demonitor)) and not self._is_valid(effect):
                raise BadArgument(f"{name} returned the invalid effect {shown(effect):.80}")
        return state, reply, effects

    def _is_valid(self, effect: Timer | Monitor | Demonitor) -> bool:
        """Return whether an effect can become a part of the replicated state."""
        if not isinstance(effect, Timer):
            return isinstance(effect.pid, Pid) or is_node_name(effect.pid)
        hash(effect.name)
        self.encode(effect.name)
        times: tuple[Any, ...] = (effect.after, effect.at)
        return all(
            time is None or (type(time) in (int, float) and not math.isnan(time)) for time in times
        )

    def _note(self, effect: MachineEffect, time: float) -> None:
        """Keep what must outlive the leader."""
        match effect:
            case Timer(name):
                due = effect.due(time)
                if due is None:
                    self.timers.pop(name, None)
                else:
                    self.timers[name] = due
            case Monitor(pid):
                self.monitors.setdefault(pid, True)
            case Demonitor(pid):
                self.monitors.pop(pid, None)
            case _:
                pass

    def _undo(self) -> None:
        """Bring back the state before a command that failed, which may have changed a part."""
        if type(self.state) in IMMUTABLE:
            return
        self._load(self.saved)
        for index, term, command in self.since:
            self._apply(index, term, command)
        try:
            saved = self.dump()
        except Exception:  # noqa: BLE001 - a state that cannot be encoded is built by commands
            return
        # The next failure finds only the commands since this one.
        self.saved = saved
        self.since.clear()
