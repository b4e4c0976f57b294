"""Translation of otpy's signals into Erlang's control messages and back, for one connection.

Rules:

1. A frame is a control message, with a second term for some of them. The first element of a control
   message is its number, one of the constants below.
2. Erlang has no signal for a call. The caller monitors the server, and sends a request with a tag
   that comes back with the answer. An alias is part of the tag, so that a late answer reaches no
   mailbox.
3. So a call of a BEAM arrives as a monitor and a message, and the monitor ends after the answer.
   otpy's call is one signal that includes the monitor. Therefore a monitor is held back for a
   moment: if the next frame is the request that belongs to it, the two become a ``CallSignal``.
4. A call of a BEAM gets a number from which its tag can be made again.

``outward`` may run on any thread, ``inward`` only on the one that reads the connection.
"""

from collections.abc import Callable, Container, Mapping
from itertools import count
from typing import Any, Final

import msgspec

from otpy.beam._machines.etf import Echo, ExternalFun, ImproperList
from otpy.beam._machines.names import ToGlobal
from otpy.beam._machines.pg import ToPg
from otpy.beam._machines.reasons import reason_in, reason_out
from otpy.beam._machines.sys import KINDS, answer_in, answer_out, request_in, request_out
from otpy.terms.atom import Atom
from otpy.terms.errors import NotSendable
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOPROC, Crash, is_word
from otpy.terms.signals import (
    CallSignal,
    CancelCallSignal,
    CastSignal,
    DemonitorSignal,
    DownSignal,
    ExitSignal,
    LinkSignal,
    Message,
    MonitorSignal,
    ReplySignal,
    Signal,
    SpawnedSignal,
    SpawnSignal,
    UnlinkAckSignal,
    UnlinkSignal,
)
from otpy.terms.values import is_tuple

# pyright: reportPrivateUsage=false, reportUnknownVariableType=false, reportUnknownArgumentType=false
# The tables at the end of the file refer to private methods, and a term may have any type.

Frame = tuple[Any, ...]  # a control message, and the message that belongs to it, if any
Inward = tuple[list[Signal], list[Frame]]  # signals for this node, and frames to send back
NOTHING: Final[Inward] = ([], [])  # never changed

# Control messages. Those whose names end with TT carry a token of a trace, which is ignored here.
LINK, SEND, EXIT, UNLINK, REG_SEND, EXIT2 = 1, 2, 3, 4, 6, 8
SEND_TT, EXIT_TT, REG_SEND_TT, EXIT2_TT = 12, 13, 16, 18
MONITOR, DEMONITOR, MONITOR_EXIT = 19, 20, 21
SEND_SENDER, SEND_SENDER_TT = 22, 23
PAYLOAD_EXIT, PAYLOAD_EXIT_TT, PAYLOAD_EXIT2, PAYLOAD_EXIT2_TT = 24, 25, 26, 27
PAYLOAD_MONITOR_EXIT = 28
SPAWN_REQUEST, SPAWN_REQUEST_TT = 29, 30
ALIAS_SEND, ALIAS_SEND_TT = 33, 34
UNLINK_ID, UNLINK_ID_ACK = 35, 36
SPAWN_REPLY = 31
SPAWNED_LINK, SPAWNED_MONITOR = 1, 2  # flags of a reply: what has been set up

UNUSED: Final = Atom("")
CALL, CAST, SYSTEM, ALIAS = Atom("$gen_call"), Atom("$gen_cast"), Atom("system"), Atom("alias")
NET_KERNEL: Final = "net_kernel"  # is asked by ``Node.ping``, and answered here
FRAGILE: Final = {  # servers of Erlang that end at an unknown message, and what to use instead
    "pg": "use otpy.beam.pg",
    "global_name_server": "use otpy.beam.global_",
}
MAX_NAMES = 1_024  # names of destinations that are cached
NOBODY: Final = "\0"  # stands for the empty atom, which is no name of a process

# The number of a call of a BEAM: fields of its reference, the kind of request, and the form of tag.
_WORD, _FIRST, _KIND = 64, 36, 4  # bits
_ALIASED, _BARE, _OTHER = 0, 1, 2  # [alias | reference], the reference alone, any other term


def tagged(ref: Ref, kind: int, form: int) -> int:
    """Return the number of a call whose tag has this reference."""
    packed = (ref.owner << _WORD | ref.number) << _FIRST | ref.started
    return (packed << _KIND | kind) << 2 | form


class Answer(msgspec.Struct):
    """The message that answers a call to the alias of its caller: ``{[alias | ref], value}``."""

    ref: Ref
    value: Any


class PendingCall(msgspec.Struct):
    """A call of this node to a BEAM. The outcome of a called function carries ``token``."""

    caller: Pid
    dest: Pid | At
    kind: str
    token: Ref | None = None


# What a request for a process would run: the body, its arguments and the kind of process.
Start = tuple[Callable[..., Any], tuple[Any, ...], str]
Published = Callable[[Any, Any], Start | None]  # by the function that was asked for, and arguments


class BeamLink:
    """The calls, monitors and tags of one connection between the nodes ``here`` and ``peer``.

    ``release`` is the number of the release that the peer runs, once it is known. ``aliases`` is
    False if the peer knows none. ``fragile`` is like ``FRAGILE``, and may grow.
    """

    def __init__(
        self, here: str, peer: str, published: Published, fragile: Mapping[str, str]
    ) -> None:
        self.here = here
        self.peer = peer
        self.release = 0
        self.aliases = True
        self.published = published
        self.fragile = fragile
        self.spawned: dict[Ref, int] = {}  # the flags of processes that the BEAM has requested
        self.calls: dict[Ref, PendingCall] = {}  # this node's calls, until they are answered
        self.held: MonitorSignal | None = None  # the latest monitor of the BEAM: see rule 3
        self.watched: dict[Ref, Pid | At] = {}  # what the BEAM monitors here, without the next ones
        self.asked: dict[Ref, Pid | At] = {}  # the servers that the BEAM calls, by the monitor
        self.tags: dict[int, Any] = {}  # the tags of the BEAM's calls that a number cannot hold
        self.numbers = count(1)  # numbers that stand for such tags
        self.names: dict[str, At] = {}  # the latest names to which the BEAM has sent

    # From otpy to the BEAM.

    def outward(self, signal: Signal) -> list[Frame]:
        return _OUTWARD[type(signal)](self, signal)

    def monitored(self) -> frozenset[Pid]:
        """Return the processes of this node that the BEAM monitors by their pids."""
        held = self.held
        found = [*self.watched.copy().values(), None if held is None else held.dest]
        return frozenset(dest for dest in found if type(dest) is Pid)

    def abandoned(self, living: Container[Pid]) -> list[Frame]:
        """Forget the calls of processes that have ended; return the frames that end the monitors.

        Otherwise both nodes would remember such a call until the server ends.
        """
        frames: list[Frame] = []
        for ref, asked in self.calls.copy().items():
            if asked.caller not in living and self.calls.pop(ref, None) is not None:
                frames.append(((DEMONITOR, asked.caller, whom(asked.dest), ref),))
        return frames

    def unsent(self, signal: Signal) -> None:
        """Forget a signal whose frames cannot be sent."""
        if type(signal) is CallSignal or type(signal) is SpawnSignal:
            self.calls.pop(signal.ref, None)

    def _check_name(self, dest: Pid | At | Ref) -> None:
        """Raise ``NotSendable`` for the name of a server that would end at such a message."""
        if type(dest) is At and dest.name in self.fragile:
            remedy = self.fragile[dest.name]
            raise NotSendable("message", f"{dest.name} of a BEAM takes no messages; {remedy}")

    def _message(self, signal: Message) -> list[Frame]:
        body = signal.body
        if type(body) is ToPg:
            body = body.term
        else:
            self._check_name(signal.dest)
        return [message(signal.sender, signal.dest, body)]

    def _cast(self, signal: CastSignal) -> list[Frame]:
        self._check_name(signal.dest)
        return [message(signal.sender, signal.dest, (CAST, signal.request))]

    def _call(self, signal: CallSignal) -> list[Frame]:
        sender, dest, ref, kind = signal.sender, signal.dest, signal.ref, signal.kind
        request = signal.request
        if type(request) is ToGlobal:
            request = request.term
        elif kind == "call":
            self._check_name(dest)
        self.calls[ref] = PendingCall(sender, dest, kind)
        if kind == "call":
            return call_frames(sender, dest, ref, CALL, request)
        return call_frames(sender, dest, ref, SYSTEM, request_out(kind, request))

    def _cancel(self, signal: CancelCallSignal) -> list[Frame]:
        if self.calls.pop(signal.ref, None) is None:
            return []
        return [((DEMONITOR, signal.sender, whom(signal.dest), signal.ref),)]

    def _reply(self, signal: ReplySignal) -> list[Frame]:
        caller, number, value = signal.dest, signal.ref.number, signal.value
        form, kind = number & 3, KINDS[number >> 2 & 15]
        if form == _OTHER:
            tag = self.tags.pop(number, None)
            return [((SEND, UNUSED, caller), (tag, value))] if signal.ok and tag is not None else []
        packed = number >> 2 + _KIND
        started, packed = packed & (1 << _FIRST) - 1, packed >> _FIRST
        ref = Ref(started, caller.node, caller.bits, packed & (1 << _WORD) - 1, packed >> _WORD)
        server = self.asked.pop(ref, None)
        if not signal.ok and _fails(kind, signal):
            # The caller gets the failure as a DOWN of its server, which may be alive.
            target = echoed(server) if server is not None else signal.dead or UNUSED
            return [((MONITOR_EXIT, target, caller, ref, reason_out(value)),)]
        if kind != "call":
            value = answer_out(kind, signal.ok, value, server or caller, self.release)
        if form == _BARE:
            return [((SEND, UNUSED, caller), (ref, value))]
        return [((ALIAS_SEND, UNUSED, ref), Answer(ref, value))]

    def _monitor(self, signal: MonitorSignal) -> list[Frame]:
        return [((MONITOR, signal.sender, whom(signal.dest), signal.ref),)]

    def _demonitor(self, signal: DemonitorSignal) -> list[Frame]:
        return [((DEMONITOR, signal.sender, whom(signal.dest), signal.ref),)]

    def _down(self, signal: DownSignal) -> list[Frame]:
        watched = self.watched.pop(signal.ref, None)
        target = echoed(watched) if watched is not None else signal.dead or UNUSED
        return [((MONITOR_EXIT, target, signal.dest, signal.ref, reason_out(signal.reason)),)]

    def _link(self, signal: LinkSignal) -> list[Frame]:
        return [((LINK, signal.sender, signal.dest),)]

    def _unlink(self, signal: UnlinkSignal) -> list[Frame]:
        return [((UNLINK_ID, signal.id, signal.sender, signal.dest),)]

    def _unlink_ack(self, signal: UnlinkAckSignal) -> list[Frame]:
        return [((UNLINK_ID_ACK, signal.id, signal.sender, signal.dest),)]

    def _exit(self, signal: ExitSignal) -> list[Frame]:
        number = EXIT if signal.link else EXIT2
        return [((number, signal.sender, signal.dest, reason_out(signal.reason)),)]

    def _spawn(self, signal: SpawnSignal) -> list[Frame]:
        """Call a function through ``rex``, as C nodes do.

        The function then writes to the output of its own node. A process that this node requested
        would write to its creator, which cannot answer as Erlang's input and output servers do.
        """
        sender, ref = signal.sender, signal.ref
        match signal.args:
            case (_, (Ref() as token, ExternalFun(module, function), args)):
                rex = At("rex", self.peer)
                self.calls[ref] = PendingCall(sender, rex, "function", token)
                request = (Atom("call"), module, function, [*args], Atom("user"))
                return call_frames(sender, rex, ref, CALL, request)
            case _:
                text = f"{self.peer} is a BEAM, and runs no functions of Python"
                raise NotSendable("function", f"{text}; name one of its own, such as 'Enum.sum'")

    def _spawned(self, signal: SpawnedSignal) -> list[Frame]:
        """Report a process that the BEAM has requested."""
        flags, pid = self.spawned.pop(signal.ref, 0), signal.pid
        if pid is None:
            return [((SPAWN_REPLY, signal.ref, signal.dest, 0, Atom("system_limit")),)]
        if flags & SPAWNED_MONITOR:
            self.watched[signal.ref] = pid
        return [((SPAWN_REPLY, signal.ref, signal.dest, flags, pid),)]

    # From the BEAM to otpy.

    def inward(self, control: Any, body: Any) -> Inward:
        """Return the signals for this node that a frame stands for, and the frames to send back.

        Raises ``ValueError`` for what is no control message.
        """
        if type(control) is not tuple or not control:
            raise ValueError("a control message that is not a tuple")
        number: Any = control[0]
        if number == MONITOR:
            return self._on_monitor(control)
        handler = _INWARD.get(number) if type(number) is int else None
        if handler is None:
            raise ValueError(f"unknown control message {number!r:.40}")
        try:
            signals, frames = handler(self, control, body)
        except (IndexError, TypeError, AttributeError) as error:
            raise ValueError(f"control message {number}: {error}") from None
        if self.held is not None:
            signals = [*self.take_held(), *signals]
        return signals, frames

    def take_held(self) -> list[Signal]:
        """Return the monitor that was held back; to be called when no frame follows at once."""
        held, self.held = self.held, None
        if held is None:
            return []
        self.watched[held.ref] = held.dest
        return [held]

    def _on_monitor(self, control: tuple[Any, ...]) -> Inward:
        before = self.take_held() if self.held is not None else []
        _expect(control, Pid, (Pid, Atom), Ref)
        _, sender, dest, ref = control
        if dest != NET_KERNEL:
            self.held = MonitorSignal(sender, self._dest(dest), ref)
        return before, []

    def _dest(self, to: Any) -> Pid | At:
        if isinstance(to, Pid):
            return to
        dest = self.names.get(to)
        if dest is None:
            if len(self.names) >= MAX_NAMES:
                self.names.clear()
            dest = self.names[to] = At(str(to) or NOBODY, self.here)
        return dest

    def _on_demonitor(self, control: tuple[Any, ...], _: Any) -> Inward:
        _expect(control, Pid, (Pid, Atom), Ref)
        _, sender, _, ref = control
        if self.held is not None and self.held.ref == ref:
            self.held = None
            return NOTHING
        signals: list[Signal] = []
        server = self.asked.pop(ref, None)
        if server is not None:  # the caller has given up
            number = tagged(ref, 0, _ALIASED)
            signals.append(CancelCallSignal(sender, server, sender.request(number)))
        watched = self.watched.pop(ref, None)
        if watched is not None:
            signals.append(DemonitorSignal(sender, watched, ref))
        return signals, []

    def _on_monitor_exit(self, control: tuple[Any, ...], body: Any) -> Inward:
        _expect(control, (Pid, Atom), Pid, Ref)
        _, dead, dest, ref, *rest = control
        reason = reason_in(rest[0] if rest else body)
        ended = dead if type(dead) is Pid else None
        asked = self.calls.pop(ref, None)
        if asked is not None and asked.token is not None:
            return [SpawnedSignal(dest, ref, None, reason)], []
        if asked is not None:
            return [ReplySignal(dest, ref, False, reason, ended)], []
        return [DownSignal(dest, ref, reason, ended)], []

    def _on_link(self, control: tuple[Any, ...], _: Any) -> Inward:
        _expect(control, Pid, Pid)
        return [LinkSignal(control[1], control[2])], []

    def _on_unlink(self, control: tuple[Any, ...], _: Any) -> Inward:
        _expect(control, int, Pid, Pid)
        return [UnlinkSignal(control[2], control[3], control[1])], []

    def _on_old_unlink(self, control: tuple[Any, ...], _: Any) -> Inward:
        _expect(control, Pid, Pid)
        return [UnlinkSignal(control[1], control[2], 0)], []

    def _on_unlink_ack(self, control: tuple[Any, ...], _: Any) -> Inward:
        _expect(control, int, Pid, Pid)
        return [UnlinkAckSignal(control[2], control[3], control[1])], []

    def _on_exit(self, control: tuple[Any, ...], body: Any) -> Inward:
        _expect(control, Pid, Pid)
        number, sender, dest, *rest = control
        reason = reason_in(body if number in _PAYLOADS else rest[-1])
        return [ExitSignal(sender, dest, reason, number in _OF_LINKS)], []

    def _on_send(self, control: tuple[Any, ...], body: Any) -> Inward:
        _expect(control, (Pid, Atom), Pid)
        sender = control[1] if control[0] in (SEND_SENDER, SEND_SENDER_TT) else None
        return self._deliver(sender, control[2], body)

    def _on_reg_send(self, control: tuple[Any, ...], body: Any) -> Inward:
        if control[3] == NET_KERNEL:
            return [], _of_net_kernel(body)
        return self._deliver(control[1], self._dest(control[3]), body)

    def _on_alias_send(self, control: tuple[Any, ...], body: Any) -> Inward:
        _expect(control, (Pid, Atom), Ref)
        return self._deliver(control[1], control[2], body)

    def _on_spawn_request(self, control: tuple[Any, ...], body: Any) -> Inward:
        """Start a process for a function that this node has published, and for no other."""
        _, ref, sender, _, entry, options = control[:6]
        start = self.published(entry, body)
        if start is None:
            return [], [((SPAWN_REPLY, ref, sender, 0, Atom("notsup")),)]
        run, args, kind = start
        link, monitor = "link" in options, "monitor" in options
        self.spawned[ref] = link * SPAWNED_LINK | monitor * SPAWNED_MONITOR
        dest = At(NOBODY, self.here)  # the name has no meaning
        return [SpawnSignal(sender, dest, ref, (run, args), link, monitor, kind)], []

    def _deliver(self, sender: Any, dest: Pid | At | Ref, body: Any) -> Inward:
        """Return the signal of a message: a call, a cast, an answer or any other."""
        if type(sender) is not Pid:
            sender = Pid(0, self.peer, 0, 0)  # a process that is not known
        if type(body) is tuple:
            match body:
                case (Atom() as word, (Pid() as caller, tag), request) if word in (CALL, SYSTEM):
                    return [self._called(caller, dest, tag, word, request)], []
                case (Atom() as word, request) if word == CAST:
                    return [CastSignal(sender, dest, request)], []  # type: ignore[arg-type]  # no alias
                case (ImproperList(_, Ref() as ref) | (Ref() as ref), value):
                    asked = self.calls.get(ref)
                    if asked is not None:
                        return self._answered(ref, asked, value)
                    if not self.aliases and type(body[0]) is ImproperList:
                        return NOTHING  # a late answer, which a later release sends to the alias
                case _:
                    pass
        return [Message(sender, dest, body)], []

    def _called(self, caller: Pid, dest: Any, tag: Any, word: Atom, request: Any) -> Signal:
        kind = "call"
        if word == SYSTEM:
            kind, request = request_in(request)
        place = KINDS.index(kind)
        ref: Any = tag.tail if type(tag) is ImproperList and tag.items == (ALIAS,) else tag
        if type(ref) is Ref and ref.node == caller.node and ref.bits == caller.bits:
            number = tagged(ref, place, _BARE if ref is tag else _ALIASED)
            held = self.held
            if held is not None and held.ref == ref and held.dest == dest:
                self.held, self.asked[ref] = None, dest
            elif self.watched.get(ref) == dest:  # its monitor came in an earlier read
                self.asked[ref] = dest
        else:
            number = (next(self.numbers) << _KIND | place) << 2 | _OTHER
            self.tags[number] = tag
        return CallSignal(caller, dest, caller.request(number), kind, request)

    def _answered(self, ref: Ref, asked: PendingCall, value: Any) -> Inward:
        caller = asked.caller
        if asked.kind == "terminate":
            return [], []  # the server ends now, and the monitor gives the reason
        del self.calls[ref]
        over = ((DEMONITOR, caller, whom(asked.dest), ref),)
        if asked.token is not None:
            return [SpawnedSignal(caller, ref, None, (asked.token, *outcome(value)))], [over]
        ok = True
        if asked.kind != "call":
            ok, value = answer_in(asked.kind, value, self.release)
        return [ReplySignal(caller, ref, ok, value)], [over]


def _expect(control: tuple[Any, ...], *kinds: type | tuple[type, ...]) -> None:
    if len(control) <= len(kinds) or not all(map(isinstance, control[1:], kinds)):
        raise ValueError(f"control message {control!r:.80}")


def reason_instead(control: Any, why: str) -> tuple[Atom, str] | None:
    """Return the reason for an exit whose own cannot be read; None for another control message."""
    is_exit = is_tuple(control) and control[:1] in [(one,) for one in _EXITS_WITH_PAYLOAD]
    return (Atom("unreadable"), why) if is_exit else None


def outcome(value: Any) -> tuple[str, Any]:
    """Return how a function of a BEAM has ended, as ``erpc`` does, from the answer of ``rex``."""
    match value:
        case ("badrpc", ("EXIT", reason)):
            reason = reason_in(reason)
            if type(reason) is Crash or (
                is_tuple(reason) and len(reason) == 2 and _is_stacktrace(reason[1])
            ):
                return "error", reason
            return "exit", ("exception", reason)
        case _:
            return "ok", value


def _is_stacktrace(value: Any) -> bool:
    return type(value) is list and value != [] and is_tuple(value[0]) and len(value[0]) == 4


def whom(dest: Pid | At | Ref) -> Any:
    """Return a destination as a control message has it: a pid, a reference or a name."""
    return Atom(dest.name) if type(dest) is At else dest


def echoed(dest: Pid | At) -> Any:
    """Return a destination that the BEAM itself has named."""
    return Echo(dest.name) if type(dest) is At else dest


def _fails(kind: str, signal: ReplySignal) -> bool:
    """Return whether the caller of a failed request exits, instead of getting an answer."""
    if kind == "call" or is_word(signal.value, NOPROC):
        return True
    return signal.dead is not None and kind != "terminate"


def message(sender: Pid, dest: Pid | At | Ref, body: Any) -> Frame:
    if type(dest) is At:
        return (REG_SEND, sender, UNUSED, Atom(dest.name)), body
    if type(dest) is Ref:
        return (ALIAS_SEND, sender, dest), body
    return (SEND, UNUSED, dest), body


def call_frames(caller: Pid, dest: Pid | At, ref: Ref, word: Atom, request: Any) -> list[Frame]:
    """Return the frames of a call: see rule 2."""
    body = (word, (caller, ImproperList((ALIAS,), ref)), request)
    return [((MONITOR, caller, whom(dest), ref),), message(caller, dest, body)]


def _of_net_kernel(body: Any) -> list[Frame]:
    """Answer a call of ``net_kernel``; "is_auth" comes from ``Node.ping``."""
    match body:
        case (Atom(), (Pid() as caller, tag), request):
            is_ping = is_tuple(request) and len(request) == 2 and request[0] == "is_auth"
            value = Atom("yes") if is_ping else (Atom("error"), Atom("notsup"))
            if type(tag) is ImproperList and type(tag.tail) is Ref:
                return [((ALIAS_SEND, UNUSED, tag.tail), (tag, value))]
            return [((SEND, UNUSED, caller), (tag, value))]
        case _:
            return []


_OUTWARD: Final[dict[type, Callable[[BeamLink, Any], list[Frame]]]] = {
    Message: BeamLink._message,
    CastSignal: BeamLink._cast,
    CallSignal: BeamLink._call,
    CancelCallSignal: BeamLink._cancel,
    ReplySignal: BeamLink._reply,
    MonitorSignal: BeamLink._monitor,
    DemonitorSignal: BeamLink._demonitor,
    DownSignal: BeamLink._down,
    LinkSignal: BeamLink._link,
    UnlinkSignal: BeamLink._unlink,
    UnlinkAckSignal: BeamLink._unlink_ack,
    ExitSignal: BeamLink._exit,
    SpawnSignal: BeamLink._spawn,
    SpawnedSignal: BeamLink._spawned,
}
_PAYLOADS: Final = (PAYLOAD_EXIT, PAYLOAD_EXIT_TT, PAYLOAD_EXIT2, PAYLOAD_EXIT2_TT)
_EXITS_WITH_PAYLOAD: Final = (*_PAYLOADS, PAYLOAD_MONITOR_EXIT)
_OF_LINKS: Final = (EXIT, EXIT_TT, PAYLOAD_EXIT, PAYLOAD_EXIT_TT)
_INWARD: Final[dict[int, Callable[[BeamLink, tuple[Any, ...], Any], Inward]]] = {
    LINK: BeamLink._on_link,
    UNLINK: BeamLink._on_old_unlink,
    UNLINK_ID: BeamLink._on_unlink,
    UNLINK_ID_ACK: BeamLink._on_unlink_ack,
    DEMONITOR: BeamLink._on_demonitor,
    **dict.fromkeys((SEND, SEND_TT, SEND_SENDER, SEND_SENDER_TT), BeamLink._on_send),
    **dict.fromkeys((REG_SEND, REG_SEND_TT), BeamLink._on_reg_send),
    **dict.fromkeys((ALIAS_SEND, ALIAS_SEND_TT), BeamLink._on_alias_send),
    **dict.fromkeys((EXIT, EXIT_TT, EXIT2, EXIT2_TT, *_PAYLOADS), BeamLink._on_exit),
    **dict.fromkeys((MONITOR_EXIT, PAYLOAD_MONITOR_EXIT), BeamLink._on_monitor_exit),
    **dict.fromkeys((SPAWN_REQUEST, SPAWN_REQUEST_TT), BeamLink._on_spawn_request),
}
