"""The state that all members of a Raft cluster agree on, and the machine that changes it.

The user's machine gets each command in the order of the log. What must outlive a leader is part of
the replicated state, too: the timers and monitors that the machine has set, and the latest replies
to each client, so that a command that is sent again counts once.

A command on which ``apply`` raises leaves the state as it was. Unless the state is immutable or
the machine declares ``raises_before_changes``, it is rebuilt from the last copy and the commands
since.

A cluster has one of two formats, and changes from the first to the second by an entry in its log:

|                      | format 1, of a cluster from otpy 0.2             | format 2              |
|----------------------|--------------------------------------------------|-----------------------|
| fields of classes    | by position                                      | by name               |
| an object held twice | is copied as two objects                         | stays one object      |
| an exception         | is the result on that member                     | ``results.py``        |
| a failed conversion  | puts the version in force                        | changes nothing       |
| kept replies         | are limited in number                            | and in bytes          |

The leader writes that entry when it hears all members, so format 1 lasts while one of them is away.
"""

import math
from collections import OrderedDict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from string import ascii_lowercase
from typing import TYPE_CHECKING, Any, ClassVar, Generic, Literal, TypeVar, get_args

import msgspec
from msgspec.structs import force_setattr

from otpy.ra._code_digest import source_digests
from otpy.ra._machines.commands import BOOKKEEPING, Command, marked, unmarked
from otpy.ra._machines.comparison import Unconfirmed
from otpy.ra._machines.epochs import Epochs, index_of
from otpy.ra._machines.messages import pack
from otpy.ra._machines.verdicts import Kept, Verdicts
from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.messages import NodeDown, NodeUp
from otpy.terms.names import is_node_name
from otpy.terms.pid import Pid
from otpy.terms.plain import sendable
from otpy.terms.texts import shown, shown_result, text_of
from otpy.terms.values import Seconds, in_seconds, is_list, is_tuple, plain_number

S = TypeVar("S")

KEPT_CLIENTS = 10_000  # clients whose latest replies are kept at least
KEPT_TIME = 60.0  # seconds for which the replies to every client are kept
KEPT_REPLIES = 16  # numbers of a client, counted back from its greatest, that are told apart
KEPT_BYTES = 8 << 20  # bytes of long replies to all clients; the latest one is kept in any case
LONG_REPLY = 64  # bytes from which on a reply counts as long
KEPT_SOURCES = 1000  # senders of commands whose pids are kept in both forms


class Meta(msgspec.Struct, frozen=True):
    """The facts that ``apply`` gets with a command, the same on every member and in every replay.

    Use ``time`` in place of a clock. It is the leader's time when it accepted the command, in
    seconds since 1970. ``index`` is the command's position in the log. Both ``index`` and ``term``
    jump ahead after ``ra.force_shrink_to`` or a restore.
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
    """An effect that sends ``message`` to the process ``to``.

    Normally the leader sends the message. With ``local=True``, the member on the receiver's node
    does, if there is one. The receiver then finds the command already applied on its own node.

    ``event=True`` wraps the message in a ``MachineEvent``, which names the sender. ``cast=True``
    sends the message as ``gen_server.cast`` does.
    """

    to: Any
    message: Any
    local: bool = False
    event: bool = False
    cast: bool = False


class Monitor(msgspec.Struct, frozen=True):
    """An effect that watches a process or a node.

    When the process ends, the machine gets the command ``ProcessDown(pid, reason)``. If you pass
    the name of a node, the machine gets ``NodeUp`` and ``NodeDown``. The node counts as up at
    first, so you get ``NodeDown`` at once if it is down.
    """

    pid: Pid | str


class Demonitor(msgspec.Struct, frozen=True):
    """Undo ``Monitor``."""

    pid: Pid | str


class Timer(msgspec.Struct, frozen=True):
    """An effect that sets a timer, which gives the machine the command ``TimedOut(name)``.

    The timer fires ``after`` so many seconds, or ``at`` a Unix time. A new timer replaces an
    earlier timer of the same name. To cancel a timer, give no time, or an infinite time.
    """

    name: Any
    after: float | None = None
    at: float | None = None

    if TYPE_CHECKING:

        def __init__(
            self, name: Any, after: Seconds | None = ..., at: float | None = ...
        ) -> None: ...

    def __post_init__(self) -> None:
        force_setattr(self, "after", in_seconds(self.after))
        force_setattr(self, "at", plain_number(self.at))

    def due(self, now: float) -> float | None:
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
    """An effect that reads earlier commands from the log.

    ``function`` gets a list of the commands at ``indexes``, and returns further effects. It is not
    called if a snapshot has replaced any of these commands, which you prevent with
    ``Machine.keeps_log``. The function runs on the leader, or on ``node`` if that node has a
    member.
    """

    indexes: Sequence[int]
    function: "Callable[[list[Any]], Sequence[MachineEffect]]"
    node: str | None = None


class Checkpoint(msgspec.Struct, frozen=True):
    """Write the state to the disk of every member, which shortens a restart. The log stays."""


class ReleaseCursor(msgspec.Struct, frozen=True):
    """An effect that lets every member replace the older part of its log with a snapshot.

    Without ``index``, the snapshot is the current state. With ``index``, the snapshot is the latest
    checkpoint up to that index, and the log after the checkpoint stays. If there is no such
    checkpoint, nothing happens.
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
StoredReplies = dict[int, bytes | tuple[str] | None]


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

    Keep the old class for the old commands::

        from otpy import ra

        class CounterBefore(ra.Machine):
            raises_before_changes = True

            def init(self, config):
                return 0

            def apply(self, meta, command, state):
                return state + command, None

        class Counter(CounterBefore):
            version = 1

            @classmethod
            def which_module(cls, version):
                return CounterBefore  # applies the commands up to the change

            def init(self, config):
                return {"total": 0}  # for clusters that start with this version

            def apply(self, meta, command, state):
                if isinstance(command, ra.NewVersion):
                    return {"total": state}, None  # convert the state
                return {"total": state["total"] + command}, None

    The new version takes effect once all members have the new code, and they all switch at the same
    place in the log. If your conversion raises, the old version stays in force, and the node
    reports the error as the problem ``raft_version``. The conversion runs again when you deploy
    corrected code.
    """

    old: int
    new: int


class Machine(Generic[S]):
    """The base class of Raft machines, which apply the same commands to a state on several nodes.

    ``apply`` must be deterministic: it may use its arguments only, neither a clock nor random
    numbers. The state must be a value that can be sent to another node, and ``apply`` may change it
    in place. Import the class when the program starts, because a member waits for it. ``apply``
    must raise on a command that it does not know, or a deploy can lose that command.

    **Effects.** Every member carries out ``Aux``, ``Checkpoint`` and ``ReleaseCursor``, and the
    leader all others. Timers and monitors continue under the next leader, and only ``apply`` can
    set them.

    When a leader dies, its latest messages and calls may happen twice or not at all. Put
    ``meta.index`` into each message, so that the receiver can ignore a repetition. Let the receiver
    confirm by a command, and repeat the message with a ``Timer`` until then. Up to 100,000 replies
    and messages wait for a slow node, and those for a node that is not connected are dropped.

    **Failures.** If ``apply`` raises on the leader, the command fails on all members. The leader
    undoes any change by rebuilding the state, which takes about as long as a restart. It skips that
    for an immutable state, or if you promise with ``raises_before_changes = True`` that ``apply``
    never raises after it has changed the state in place.

    **A leader that is killed during a deploy.** If ``apply`` raises on the next leader for a
    command that the old leader may have confirmed under another release, the cluster waits. Start a
    member with the old leader's release, or give the command up with ``ra.fail_command``.

    otpy recognizes a release by the source files of the machine's package and of the modules that
    it imports from the same folder, and by the versions of Python and otpy. If ``apply`` also
    depends on a library, a data file or a setting, give the class a new ``release_name`` in each
    deploy, or a confirmed command can be lost. Code without source files needs a ``release_name``
    too.

    **Replays.** After a crash, a member applies its latest commands again, and stops if the state
    differs from a digest on its disk. You may change replies, add a field to a class, or rename a
    class, but a further key in a dict makes a different state.

    The check is no substitute for a new ``version``, which ``ra.NewVersion`` explains. It misses a
    change that affects only replies, effects or timers, or only the commands after the latest
    digest. It proves nothing if the release also removes a class or field of the state, or if a
    power cut has destroyed the digest.

    **Large commands.** To keep large commands out of the state and its snapshots, set
    ``keeps_log = True``, keep only ``meta.index``, and fetch a command with ``ReadLog``. The log
    then stays, on the disk and in memory, until you return ``ReleaseCursor(index)``.

    **Queries** must never change the state, even by reading a missing key of a ``defaultdict``,
    because the leader may save or send that state before it notices.
    """

    version: ClassVar[int] = 0
    keeps_log: ClassVar[bool] = False
    raises_before_changes: ClassVar[bool] = False
    release_name: ClassVar[str] = ""

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        source_digests(cls)  # the files may be those of the next release when a member starts

    @classmethod
    def which_module(cls, version: int) -> "type[Machine[Any]]":
        """Return the class of an older version. Override this together with ``version``."""
        return cls

    def init(self, config: Any, /) -> S:
        """Return the first state. ``config`` is that of ``ClusterSpec`` or ``start_cluster``."""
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

    def init_aux(self, cluster: str, /) -> Any:
        """Return this member's first private state, which ``handle_aux`` gets as ``aux``."""
        return None

    def handle_aux(
        self, meta: AuxMeta, command: Any, aux: Any, state: S, /
    ) -> tuple[Any, Any] | tuple[Any, Any, Sequence[MachineEffect]]:
        """Return the member's next private state and the reply, and effects if there are any.

        The command comes from ``ra.aux_command``, ``ra.cast_aux_command`` or the effect ``Aux``, or
        it is "tick", about once a second. This member carries the effects out, whatever its role.
        ``state`` is the replicated state, and must not be changed. ``aux`` suits values that may
        differ between members, such as a cache or metrics; a restart resets it.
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
    reply: Any
    effects: Sequence[MachineEffect] = ()
    data: bytes = b""  # the encoded reply to a client, unless that is a ``Failure``


class Raised(Exception):
    """``apply`` has raised, and everything is as it was before the command.

    ``passing``: the same code may succeed on another member, or later. ``rebuilt``: the state had
    to be built again.
    """

    def __init__(self, error: str, passing: bool, rebuilt: bool) -> None:
        super().__init__(error)
        self.error, self.passing, self.rebuilt = error, passing, rebuilt


class MachineTooOld(Exception):
    """The cluster uses a version of the machine that this node does not have."""


class Copy(msgspec.Struct, array_like=True, omit_defaults=True):
    """A snapshot in format 2. A reply is encoded, an error, or None if it was dropped."""

    index: int
    version: int
    state: bytes
    watches: bytes  # the timers and monitors
    sessions: list[tuple[str, float, StoredReplies]]
    verdicts: Kept
    unconfirmed: Unconfirmed = {}


_read_copy = msgspec.msgpack.Decoder(Copy).decode
LATER: Any = object()  # in place of a config: ``begin`` or ``load`` follows
Replies = dict[int, bytes | Failure | None]  # to one client, by number; None if it was dropped


def checked_result(name: str, result: Any) -> tuple[Any, Any, Sequence[MachineEffect]]:
    if not is_tuple(result) or len(result) not in (2, 3):
        raise BadArgument(
            f"{name} returned {shown_result(result)}; expected (state, reply) or "
            "(state, reply, effects)"
        )
    return result[0], result[1], checked_effects(name, result[2] if len(result) == 3 else ())


def checked_effects(name: str, effects: Any) -> Sequence[MachineEffect]:
    if not (is_list(effects) or is_tuple(effects)):
        raise BadArgument(f"{name} returned the effects {shown_result(effects)}; expected a list")
    for effect in effects:
        if not isinstance(effect, EFFECTS):
            raise BadArgument(f"{name} returned the unknown effect {shown_result(effect)}")
    found: Sequence[MachineEffect] = effects
    return found


def error_text(error: BaseException) -> str:
    """Return the text of an error that user code has raised, in a form that can be stored."""
    return sendable(f"{type(error).__name__}: {text_of(error)}")


def _is_passing(error: BaseException) -> bool:
    """Return whether an error is one of the computer, and not one of the command."""
    if isinstance(error, OSError):
        return bool(error.errno)
    return isinstance(error, (MemoryError, ImportError))


def _never(value: object) -> bool:
    return False


class Replicated:
    """The state of one member. ``encode`` and ``decode`` are those of the codec.

    A cluster that begins in format 1 has ``encode_released`` for that.
    """

    # Whether an exception is meant for the process that runs this, and is no fault of the machine.
    ends_caller: Callable[[BaseException], bool] = staticmethod(_never)
    # Whether a state cannot be changed in place.
    is_immutable: Callable[[object], bool] = staticmethod(_never)

    def __init__(
        self,
        machine: Machine[Any],
        config: Any,
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], Any],
        version: int | None = None,
        encode_released: Callable[[Any], bytes] | None = None,
    ) -> None:
        self.newest = type(machine)
        self.encoders, self.decode = {1: encode_released or encode, 2: encode}, decode
        self.format = 2 if encode_released is None else 1
        self.encode = self.encoders[self.format]
        self.version = type(machine).version if version is None else version  # in force
        self.machine = self.machine_of(self.version)
        self.index = 0  # the index of the last entry that was applied
        self.state: Any = None
        self.latest: Any = None  # the last command that the machine got
        # The latest replies to each client, and when the client was heard last.
        self.sessions: OrderedDict[str, tuple[float, Replies]] = OrderedDict()
        self.long_replies: OrderedDict[tuple[str, int], int] = OrderedDict()  # with their bytes
        self.reply_bytes = 0
        self.timers: dict[Any, float] = {}
        self.monitors: dict[Pid | str, bool] = {}  # False for a node that is down
        self.verdicts = Verdicts()
        self.unconfirmed: Unconfirmed = {}  # see ``comparison.py``
        self.saved = b""
        self.since: list[tuple[int, int, Command]] = []  # commands after ``saved``
        self.failed: dict[int, str] = {}  # the errors among them, by index
        self.sources: dict[bytes, Any] = {}
        self.epochs: Epochs = ()
        if config is not LATER:
            self.begin(config)

    def begin(self, config: Any) -> None:
        """Make the first state, by the ``init`` of the version in force if that has one."""
        base: Any = Machine
        has_init = type(self.machine).init is not base.init
        self.state = (self.machine if has_init else self.newest()).init(config)
        self.save()

    def machine_of(self, version: int) -> Machine[Any]:
        if version > self.newest.version:
            raise MachineTooOld(
                f"the cluster uses version {version} of {self.newest.__qualname__}, and this node "
                f"has {self.newest.version}: install the newer code here"
            )
        older = version < self.newest.version
        return (self.newest.which_module(version) if older else self.newest)()

    # Copies of the whole.

    def dump(self) -> bytes:
        timers = list(self.timers.items())
        monitors = [what if up else (what,) for what, up in self.monitors.items()]
        if self.format == 1:
            old = [
                (client, time, [(number, self._value(one)) for number, one in replies.items()])
                for client, (time, replies) in self.sessions.items()
            ]
            return self.encode((self.index, self.version, self.state, old, timers, monitors))
        sessions: list[tuple[str, float, StoredReplies]] = []
        for client, (time, replies) in self.sessions.items():
            stored = {n: (r.error,) if isinstance(r, Failure) else r for n, r in replies.items()}
            sessions.append((client, time, stored))
        state, watches = self.encode(self.state), self.encode((timers, monitors))
        kept = self.verdicts.kept()
        copy = Copy(self.index, self.version, state, watches, sessions, kept, self.unconfirmed)
        return marked(pack(copy))

    def _value(self, reply: bytes | Failure | None) -> Any:
        return self.decode(reply) if isinstance(reply, bytes) else reply

    def save(self) -> bytes:
        self._build_on(self.dump())
        return self.saved

    def load(self, data: bytes) -> None:
        """Replace everything by a copy. If that cannot be read, nothing changes."""
        self.unconfirmed = self._load(data)
        self._build_on(data)

    def _build_on(self, data: bytes) -> None:
        self.saved = data
        self.since.clear()
        self.failed.clear()

    def _load(self, data: bytes) -> Unconfirmed:
        """Read a copy, and return its unconfirmed commands, which a rebuild must not take."""
        content = unmarked(data)
        unconfirmed: Unconfirmed = {}
        sessions: OrderedDict[str, tuple[float, Replies]] = OrderedDict()
        if content is None:
            index, version, state, old, timers, monitors = self.decode(data)
            machine, encode = self.machine_of(version), self.encoders[1]
            for client, time, pairs in old:
                replies: Replies = {n: r if isinstance(r, Failure) else encode(r) for n, r in pairs}
                sessions[client] = time, replies
        else:
            copy = _read_copy(content)
            index, version, machine = copy.index, copy.version, self.machine_of(copy.version)
            state, (timers, monitors) = self.decode(copy.state), self.decode(copy.watches)
            for client, time, stored in copy.sessions:
                replies = {n: Failure(*r) if isinstance(r, tuple) else r for n, r in stored.items()}
                sessions[client] = time, replies
            self.verdicts.restore(copy.verdicts)
            unconfirmed = copy.unconfirmed
        self.format = 1 if content is None else 2
        self.encode = self.encoders[self.format]
        self.index, self.version, self.machine, self.state = index, version, machine, state
        self.sessions = sessions
        self.timers = dict(timers)
        self.monitors = {
            (what[0] if is_tuple(what) else what): not is_tuple(what) for what in monitors
        }
        self._weigh_replies()
        return unconfirmed

    def use_format_2(self) -> None:
        """Store values with their fields by name from now on."""
        if self.format == 1:
            self.format, self.encode = 2, self.encoders[2]
            for _, replies in self.sessions.values():
                for number, reply in replies.items():
                    if isinstance(reply, bytes):
                        replies[number] = self.encode(self.decode(reply))
            self._weigh_replies()

    # Commands.

    def apply(self, index: int, term: int, command: Command) -> Outcome:
        """Apply a command, and take an exception of the machine for its result."""
        try:
            return self.attempt(index, term, command)
        except Raised as raised:
            return self.fail(index, term, command, raised.error)

    def attempt(self, index: int, term: int, command: Command) -> Outcome:
        """Apply a command, unless its client has sent it before.

        Raises ``Raised``, ``MachineTooOld`` and the error of ``decode``, all without a change.
        """
        try:
            outcome = self._apply(index, term, command)
        except Raised as error:
            raised = Raised(error.error, error.passing, error.rebuilt)
        else:
            self.since.append((index, term, command))
            return outcome
        if raised.rebuilt:  # here no traceback holds the state, which may be large
            self._rebuild()
        raise raised

    def fail(self, index: int, term: int, command: Command, error: str) -> Outcome:
        """Take a command as failed, without giving it to the machine."""
        outcome = self._fail(index, command, error)
        self.since.append((index, term, command))
        self.failed[index] = error
        return outcome

    def _apply(self, index: int, term: int, command: Command) -> Outcome:
        known = self.sessions.get(command.client)
        outcome = None if known is None else self._repeated(known[1], command.number)
        if outcome is not None:
            self._heard(command)
        else:
            outcome = self._run(index, term, command)
            if command.client:
                self._keep(command, outcome.data)
        self.index = index
        return outcome

    def _fail(self, index: int, command: Command, error: str) -> Outcome:
        if command.kind == "version":
            if self.format == 1:
                version = self.decode(command.body)[0]
                self.version, self.machine = version, self.machine_of(version)
        elif command.kind:
            self._consume(command.kind, *self.decode(command.body))
        failure = Failure(error)
        if command.client:
            self._keep(command, failure)
        self.index = index
        return Outcome(failure)

    def _run(self, index: int, term: int, command: Command) -> Outcome:
        kind, machine, version = command.kind, self.machine, self.version
        if kind in BOOKKEEPING:
            if kind == "format":
                self.use_format_2()
            return Outcome(None)
        value = cause = self.decode(command.body)
        if kind:
            value = self._caused(kind, *cause)
            if value is None:
                return Outcome(None)
            if isinstance(value, NewVersion):
                machine, version = self.machine_of(value.new), value.new
        self.latest = value
        source = self.sources.get(command.source)
        if source is None and command.source:
            source = self._source(command.source)
        seen = index_of(self.epochs, index) if self.epochs else index
        effects: Sequence[MachineEffect] = ()
        returned = False
        try:
            result: Any = machine.apply(
                Meta(seen, term, command.time, version, source), value, self.state
            )
            returned = True
            if result.__class__ is tuple and len(result) == 2:  # as for most commands
                state, reply = result
            else:
                state, reply, effects = self._checked(machine, result)
            # The reply is kept as bytes, because later commands must not change it.
            data = self._encoded(reply) if command.client else b""
        except BaseException as error:  # it may become the command's result
            if self.ends_caller(error):
                raise
            promised = machine.raises_before_changes and not returned
            clean = promised or self.is_immutable(self.state)
            raise Raised(error_text(error), _is_passing(error), not clean) from None
        self.state = state
        if kind:
            self.machine, self.version = machine, version
            self._consume(kind, *cause)
        for effect in effects:
            self._note(effect, command.time)
        return Outcome(reply, effects, data)

    def _rebuild(self) -> None:
        """Bring back the state before a command that may have changed a part of it."""
        index, self.state = self.index, None
        try:
            self._load(self.saved)
            for at, term, command in self.since:
                if at in self.failed:
                    self._fail(at, command, self.failed[at])
                else:
                    self._apply(at, term, command)
        except Exception as error:
            if self.ends_caller(error):
                raise
            raise RuntimeError(f"the state cannot be built again: {text_of(error)}") from None
        self.index = index
        if self.since:
            with suppress(NotSendable):  # such a state is built by all commands each time
                self.save()

    def replayed_state(self, index: int) -> Any:
        """Return a second state, built from the copy up to an entry. Raises ``RuntimeError``."""
        other = Replicated(self.newest(), LATER, self.encoders[2], self.decode)
        other.encoders, other.ends_caller = self.encoders, self.ends_caller
        other.saved, other.failed, other.epochs = self.saved, dict(self.failed), self.epochs
        other.since = [one for one in self.since if one[0] <= index]
        other._rebuild()
        return other.state

    def _encoded(self, reply: Any) -> bytes:
        try:
            return self.encode(reply)
        except NotSendable as error:
            what = f"{type(self.machine).__qualname__}.apply: reply"
            why = str(error).removeprefix(f"{error.path}: ")
            raise NotSendable(what + error.path.lstrip(ascii_lowercase), why) from None

    def _source(self, data: bytes) -> Any:
        """Return the pid that sent a command. The latest are kept, because most send many."""
        if len(self.sources) >= KEPT_SOURCES:
            self.sources.clear()
        pid = self.sources[data] = self.decode(data)
        return pid

    def _caused(self, kind: str, what: Any, detail: Any) -> Any:
        """Return the command for an event of the leader; None if it has lost its cause since."""
        if kind == "version":
            return NewVersion(self.version, what) if what > self.version else None
        if kind == "node":
            if self.monitors.get(what, detail) == detail:
                return None
            return NodeUp(what) if detail else NodeDown(what)
        if kind == "down":
            return ProcessDown(what, detail) if what in self.monitors else None
        return TimedOut(what) if what in self.timers and self.timers[what] == detail else None

    def _consume(self, kind: str, what: Any, detail: Any) -> None:
        """Note that the machine has had an event, whether that has failed or not."""
        if kind == "node":
            self.monitors[what] = detail
        elif kind == "down":
            self.monitors.pop(what, None)
        elif kind == "timeout":
            self.timers.pop(what, None)

    def _checked(
        self, machine: Machine[Any], result: Any
    ) -> tuple[Any, Any, Sequence[MachineEffect]]:
        name = f"{type(machine).__qualname__}.apply"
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

    # Kept replies.

    def _repeated(self, replies: Replies, number: int) -> Outcome | None:
        """Return the outcome of a command that its client has sent before, or None."""
        if number in replies:
            first = replies[number]
            if isinstance(first, bytes):
                try:
                    return Outcome(self.decode(first), (), first)
                except ValueError:  # the caller may be able to read it
                    return Outcome(None, (), first)
            gone = "the command was applied before, and its reply is no longer kept"
            return Outcome(first or Failure(gone, unknown=True))
        if replies and number <= max(replies) - KEPT_REPLIES:
            return Outcome(Failure("the client has sent many commands since", unknown=True))
        return None

    def _heard(self, command: Command) -> Replies:
        """Note that a client was heard, and return its replies.

        While there are too many clients, those that have been silent for long are forgotten.
        """
        sessions = self.sessions
        known = sessions.pop(command.client, None)
        replies = {} if known is None else known[1]
        sessions[command.client] = (command.time, replies)
        while (
            len(sessions) > KEPT_CLIENTS
            and next(iter(sessions.values()))[0] < command.time - KEPT_TIME
        ):
            client, (_, old) = sessions.popitem(last=False)
            for number in old:
                self.reply_bytes -= self.long_replies.pop((client, number), 0)
        return replies

    def _keep(self, command: Command, reply: bytes | Failure) -> None:
        replies = self._heard(command)
        replies[command.number] = reply
        if len(replies) > KEPT_REPLIES:
            least = max(replies) - KEPT_REPLIES
            for old in [old for old in replies if old <= least]:
                del replies[old]
                if self.long_replies:
                    self.reply_bytes -= self.long_replies.pop((command.client, old), 0)
        if type(reply) is not bytes or len(reply) >= LONG_REPLY:
            self._weigh(command.client, command.number, reply)

    def _weigh(self, client: str, number: int, reply: bytes | Failure) -> None:
        """Count a reply, and drop the oldest long ones while there are too many bytes of them."""
        size = len(reply.error if isinstance(reply, Failure) else reply)
        if self.format == 1 or size < LONG_REPLY:
            return
        self.long_replies[client, number] = size
        self.reply_bytes += size
        while self.reply_bytes > KEPT_BYTES and len(self.long_replies) > 1:
            (client, number), size = self.long_replies.popitem(last=False)
            self.reply_bytes -= size
            self.sessions[client][1][number] = None

    def _weigh_replies(self) -> None:
        self.long_replies.clear()
        self.reply_bytes = 0
        for client, (_, replies) in self.sessions.items():
            for number, reply in replies.items():
                if reply is not None:
                    self._weigh(client, number, reply)
