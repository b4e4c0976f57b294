"""Delivery of signals: the way from a process to a mailbox on this node, or to the router."""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import repeat
from typing import TYPE_CHECKING, Any, TypeGuard

from otpy._runtime._current import THREAD, shares_thread
from otpy._runtime._ending.term_loops import as_step, loop_term
from otpy._runtime.limits import Limit
from otpy._runtime.marks import uninterrupted
from otpy._runtime.process_state import (
    Effects,
    From,
    Process,
    Timed,
    absent,
    behaviour_of,
    with_reason,
)
from otpy._runtime.remote_limits import LIMITS, RemoteLimits
from otpy._runtime.scheduler import GreenProcess, put_to_all
from otpy._runtime.spawning import spawn_here
from otpy._runtime.threads import LockedProcess, put_from
from otpy.terms.errors import NotSendable
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOCONNECTION, NOPROC
from otpy.terms.signals import (
    CallSignal,
    CancelCallSignal,
    CastSignal,
    Message,
    ReplySignal,
    Signal,
    SpawnSignal,
    dead_in,
)

if TYPE_CHECKING:
    from otpy._runtime.node import Node

# Signals that wait until the current one is delivered. A function waits among them for its turn.
PendingSignals = deque[tuple["Delivery", Signal | Callable[[], None]]]


class Together:
    """A block whose signals to other nodes leave at its end, in as few frames as possible.

    It does nothing on a scheduler's thread, because a scheduler can run other processes meanwhile.
    """

    __slots__ = ()

    def __enter__(self) -> None:
        if THREAD.sched is None:
            THREAD.deferred_sends = {}

    def __exit__(self, *_: object) -> None:
        deferred, THREAD.deferred_sends = THREAD.deferred_sends, None
        for link, send in (deferred or {}).items():
            send(link)


def answer(me: Process, from_: From, ok: bool, value: Any) -> None:
    """Send an answer to a caller on any node. If it cannot be sent, the call fails."""
    node = me.node
    pid = from_.pid
    caller = node.procs.get(pid)
    if caller is not None and me.sched is not None and caller.sched is me.sched:
        caller.take_reply(from_.tag, ok, value)
    elif isinstance(caller, LockedProcess) and caller.direct:
        with me.sending:
            if not me.may_send:
                me.raise_dead()
            caller.submit_reply(from_.tag, ok, value)
    elif caller is not None or not node.is_here(pid):
        node.delivery.send_signal(me, ReplySignal(pid, from_.ref, ok, value))


def answer_call(me: Process, from_: From, ok: bool, value: Any) -> None:
    """Answer a call and mark it as answered, so that the death of ``me`` does not fail it later."""
    # Send the answer before clearing ``handling``. If sending raises, the caller is then still
    # notified when this process dies.
    answer(me, from_, ok, value)
    if me.handling == from_:
        me.handling = None


def answer_later(me: Process, from_: From, ok: bool, value: Any) -> None:
    """Answer a deferred call from any process, and remove it from the server's pending calls."""
    if me.pid == from_.server:
        answer_call(me, from_, ok, value)
        if deferred := me.deferred:
            deferred.pop(from_.ref, None)
        return
    server = me.node.procs.get(from_.server)
    if ok and me.alive and behaviour_of(server).holds_reply(from_, value):
        return
    answer(me, from_, ok, value)
    cancel = CancelCallSignal(from_.pid, from_.server, from_.ref)
    if isinstance(server, GreenProcess):
        # Do not wake the server's thread, because the signal only frees memory.
        server.submit_later(cancel)
    else:
        me.node.delivery.send_signal(me, cancel)


def send_from(me: Process, dest: Pid | Ref | At, message: Any) -> None:
    node = me.node
    proc = node.procs.get(dest)  # type: ignore[arg-type]  # a ``Ref`` or ``At`` is not found
    if not me.may_send:
        me.raise_dead()
    if proc is me and me.term is not None:
        message = as_step(message, loop_term(me))
    if proc is None:
        is_here = dest.node == node.name or dest.node == node.original_identity.node  # inlined
        if not is_here and not isinstance(dest, Ref):
            node.delivery.stream(me, dest, False, message)
        elif type(dest) is not Pid:
            node.delivery.send_signal(me, Message(me.pid, dest, message))
    elif proc.sched is not me.sched or proc.limit is not None:
        node.delivery.put(me, proc, message)
    elif proc.sched is not None:
        proc.append(message)
    else:
        put_from(me, proc, message)  # type: ignore[arg-type]  # neither is green


def _takes_a_place(signal: Signal) -> TypeGuard[Message | CastSignal | CallSignal]:
    """Return whether a limit applies to a signal. A message to an alias is a reply."""
    if type(signal) is CallSignal:
        return signal.kind == "call"
    return type(signal) is CastSignal or (type(signal) is Message and type(signal.dest) is not Ref)


class Delivery:
    """Delivers the signals that the processes of a node send, and those that arrive from others.

    ``death_listeners`` are called with the pid of each dead process of another node, before any
    process of this node is notified of the death.
    """

    def __init__(self, node: "Node") -> None:
        self.node = node
        self.death_listeners: dict[str, Callable[[Pid], None]] = {}
        # These get the messages of other nodes before a process does, and return True to take them.
        self.shortcuts: dict[Pid, Callable[[list[Any]], bool]] = {}
        self.remote_limits = RemoteLimits(node)
        self.limiting = self.remote_limits.peers  # the peers that have mailboxes with a limit
        self.limited = False  # True once the node knows of a mailbox with a limit

    # Signals to any process.

    def signal(self, signal: Signal) -> None:
        node, dest = self.node, signal.dest
        # ``is_here``, inlined
        if dest.node != node.name and dest.node != node.original_identity.node:
            self._remote(dest.node, signal)
            return
        if type(dest) is Pid:
            proc = node.procs.get(dest)
        elif type(signal) is SpawnSignal:
            spawn_here(node, signal)
            return
        else:
            pid = self.leads_to(dest)
            proc = None if pid is None else node.procs.get(pid)
        if proc is None:
            if type(signal) is Message and type(dest) is At and dest.name == LIMITS:
                self.remote_limits.handle(signal)
            self.emit(absent(signal, NOPROC))
            if shares_thread():
                node.disposal.free(signal)  # with the message in it
        else:
            sender = getattr(signal, "sender", None)
            if type(sender) is Pid and sender.node != node.name and not node.is_here(sender):
                node.connections.sessions.enter(proc, sender.node)
            if proc.limit is not None and _takes_a_place(signal):
                self._offer(proc.limit, signal.sender, dest, [proc.item_of(signal)])
            else:
                proc.submit(signal)

    def _offer(self, limit: Limit, sender: Pid, dest: Any, items: list[Any]) -> None:
        for item in items:
            limit.offer(item)
        if not self.node.is_here(sender):
            self.remote_limits.arrived(limit, sender.node, dest)

    def emit(self, effects: Effects) -> None:
        """Send the signals that a transition returned.

        Signals that follow from them are queued, so long chains of deaths do not recurse.
        """
        if not effects:
            return
        pending = THREAD.pending_signals
        if pending is not None:
            pending.extend(zip(repeat(self), effects))
            return
        self._drain(deque(zip(repeat(self), effects)))

    def emit_after_sends(self, dead: LockedProcess, effects: Effects) -> None:
        """Send signals as ``emit`` does, after the last send of the process just killed is over."""
        pending = THREAD.pending_signals
        if pending is None:
            self._emit_when_sent(dead, effects)
        else:
            pending.append((self, lambda: self._emit_when_sent(dead, effects)))

    def _emit_when_sent(self, dead: LockedProcess, effects: Effects) -> None:
        def wait_and_emit() -> None:
            dead.wait_for_sends()
            self.emit(effects)

        if THREAD.sched is None or dead.send_lock_is_free():
            wait_and_emit()
        else:
            # The dead process still packs a large message or waits for a busy peer. The scheduler's
            # thread must not wait for that.
            self.node.pool.submit(wait_and_emit)

    def _drain(self, pending: PendingSignals) -> None:
        THREAD.pending_signals = pending
        try:
            self.send_pending(pending)
        finally:
            THREAD.pending_signals = None

    @uninterrupted
    def send_pending(self, pending: PendingSignals) -> None:
        while pending:
            delivery, what = pending.popleft()
            if callable(what):
                try:
                    what()
                except BaseException:  # an event's handler was ended, maybe with its process
                    self.send_pending(pending)
                    raise
            else:
                delivery.signal(what)

    # Signals of the current process.

    def send_signal(self, me: Process, signal: Signal, deadline: float | None = None) -> None:
        """Send a signal of the current process, if it lives and before its death is announced.

        The signal is not sent if the mailbox has no room for it before ``deadline``.
        """
        if me.term is not None and self._send_step(me, signal):
            return
        if self.limited and _takes_a_place(signal) and self._send_limited(me, signal, deadline):
            return
        connections = self.node.connections
        if connections.busy:
            connections.wait_until_writable(me, signal.dest.node)
        if not isinstance(me, LockedProcess) or THREAD.pending_signals is not None:
            self.signal(signal)
            return
        pending: PendingSignals = deque()
        THREAD.pending_signals = pending
        try:
            with me.send_lock:
                if not me.may_send:
                    me.raise_dead()
                self.signal(signal)
        finally:
            THREAD.pending_signals = None
        if pending:
            self._drain(pending)

    def _send_step(self, me: Process, signal: Signal) -> bool:
        """Deliver what a term's loop sends to its own leader; return False for anything else."""
        term = loop_term(me)
        if term is None or type(signal) is CallSignal or not _takes_a_place(signal):
            return False
        is_own = self.node.is_here(signal.dest) and self.leads_to(signal.dest) == me.pid
        if is_own:
            self.put(me, me, as_step(me.item_of(signal), term))
        return is_own

    def _send_limited(
        self, me: Process, signal: Message | CastSignal | CallSignal, deadline: float | None
    ) -> bool:
        """Apply the receiver's limit, if any; return False if the signal is yet to be sent."""
        node = self.node
        if not node.is_here(signal.dest):
            body = signal.body if isinstance(signal, Message) else None
            return not self.remote_limits.take(me, signal.dest, body, deadline)
        limit = self.limit_at(signal.dest)
        if limit is not None:
            limit.send(me, limit.proc.item_of(signal), deadline)
        return limit is not None

    def limit_at(self, dest: Pid | Ref | At) -> Limit | None:
        pid = self.leads_to(dest) if self.node.is_here(dest) else None
        proc = None if pid is None else self.node.procs.get(pid)
        return None if proc is None else proc.limit

    def is_limited(self, dest: Pid | At) -> bool:
        return self.limited and (
            self.remote_limits.may_be_limited(dest) or self.limit_at(dest) is not None
        )

    def is_full(self, dest: Pid | Ref | At) -> bool:
        """Return whether a message to ``dest`` is known to have to wait, or to be refused."""
        if not self.limited or isinstance(dest, Ref):
            return False
        if not self.node.is_here(dest):
            return self.remote_limits.is_full(dest)
        limit = self.limit_at(dest)
        return limit is not None and limit.is_full

    def send_in_session(self, me: Process, dest: At, body: Any, session: int) -> None:
        """Send a message of a server of the cluster, in session number ``session`` or not at all.

        The server may be busy while sessions end and begin. A message about a session that is over
        must not count in the next one. Raises ``NotSendable``.
        """
        router, message = self.node.router, Message(me.pid, dest, body)
        if router is None:
            self.unreachable(message)
        else:
            router.route(dest.node, message, session)

    def stream(self, me: Process, dest: Pid | At, cast: bool, body: Any) -> None:
        router, connections = self.node.router, self.node.connections
        sent = self.limiting.get(dest.node)
        if sent is not None and sent.get(dest, 0) is not None:  # ``may_be_limited``, inlined
            self.remote_limits.take(me, dest, None if cast else body)
        if connections.busy:
            connections.wait_until_writable(me, dest.node)
        if router is None:
            make = CastSignal if cast else Message
            self.unreachable(make(me.pid, dest, body))
        elif not isinstance(me, LockedProcess):
            router.stream(me.pid, dest, cast, body)
        else:
            with me.send_lock:
                if not me.may_send:
                    me.raise_dead()
                router.stream_from_thread(me.pid, dest, cast, body)

    def stream_as(self, sender: Pid, dest: Pid | At, data: bytes) -> None:
        """Cast bytes to another node in the name of ``sender``, from any thread; never waits."""
        if (router := self.node.router) is not None:
            router.stream_from_thread(sender, dest, True, data)

    def send_as(self, sender: Pid, dest: Pid | At, data: bytes) -> None:
        """Send bytes as ``stream_as`` casts them, on the calling thread if nothing is queued."""
        if (router := self.node.router) is not None:
            router.send_now(sender, dest, data)

    def put(self, me: Process, proc: Process, item: Any) -> None:
        """Put an item of the current process into a mailbox on this node."""
        if proc.limit is not None:
            proc.limit.send(me, item)
        elif isinstance(me, LockedProcess):
            with me.send_lock:
                if not me.may_send:
                    me.raise_dead()
                proc.put(item)
        else:
            proc.put(item)

    def put_to_all(self, me: Process, procs: Iterable[Process], item: Any) -> None:
        """Put one item of the current process into many mailboxes on this node."""
        with me.sending:
            if not me.may_send:
                me.raise_dead()
            limited = put_to_all(procs, item)
        for proc in limited:
            self.put(me, proc, item)

    def pass_on(self, procs: Iterable[Process], item: Any) -> None:
        """Put an item into mailboxes on this node, for a sender that cannot wait for room."""
        for proc in put_to_all(procs, item):
            assert proc.limit is not None
            proc.limit.offer(item)

    def put_message(
        self, dest: Pid | str, message: Any, setter: Pid | None = None, periodic: bool = False
    ) -> None:
        """Put a message without a sender into a mailbox on this node.

        A limit applies only to that of a user's timer, which has a ``setter``. Even then it spares
        a single message that the process has scheduled for itself, which often keeps it running.
        """
        pid = self.node.names.table.get(dest) if isinstance(dest, str) else dest
        proc = self.node.procs.get(pid) if pid is not None else None
        if type(message) is Timed and (proc is None or proc.server is None):
            message = message.message
        if proc is None:
            self.node.disposal.free(message)
        elif proc.limit is not None and setter is not None and (periodic or setter != pid):
            proc.limit.offer_timed(message, periodic)
        else:
            if proc.limit is not None and proc.limit.on_arrival is not None:
                proc.limit.on_arrival(message, None)
            proc.put(message)

    # Signals to other nodes.

    def _remote(self, peer: str, signal: Signal) -> None:
        """Hand a signal to the router. Without a router the other node is unreachable."""
        node, router = self.node, self.node.router
        if router is None:
            self.unreachable(signal)
            return
        sender, session = getattr(signal, "sender", None), None
        if sender is not None and type(signal) not in (Message, CastSignal):
            proc = node.procs.get(sender)
            if proc is not None:
                # Read the session before the check. If the session ends after the check, the link,
                # monitor or call fails, and the signal is not sent in a later session.
                session = node.connections.sessions.of(proc, peer)
                if not proc.still_wants(signal):
                    return  # the process has already been notified that it failed
        try:
            router.route(peer, signal, session)
        except NotSendable as error:
            sendable = with_reason(signal, ("not_sendable", str(error)))
            if sendable is None:
                raise
            router.route(peer, sendable, session)  # the receiver still waits for the outcome

    def unreachable(self, signal: Signal) -> None:
        """Answer a signal to a node that cannot be reached with "noconnection"."""

        def emit_event() -> None:
            self.node.events.emit("send_unreachable", signal=type(signal).__name__)

        if THREAD.pending_signals is None:
            emit_event()
        else:  # the sender may hold its send lock: event handlers must run after it is released
            THREAD.pending_signals.append((self, emit_event))
        self.emit(absent(signal, NOCONNECTION))

    # Signals from other nodes.

    def inbound(self, signal: Signal) -> None:
        """Deliver a signal from another node, on the I/O thread."""
        if type(signal) is ReplySignal and signal.ok:
            caller = self.node.procs.get(signal.dest)
            # Hand the reply straight to the caller, by the same fast path as in ``answer``.
            if isinstance(caller, LockedProcess) and caller.direct:
                caller.submit_reply(signal.ref.number, True, signal.value)
                return
        dead = dead_in(signal)
        if dead is not None:
            for listener in list(self.death_listeners.values()):
                listener(dead)
        self.signal(signal)

    def inbound_items(self, sender: Pid, dest: Pid | At, items: list[Any]) -> None:
        """Deliver messages or casts from another node to one process, on the I/O thread."""
        node = self.node
        pid = node.names.table.get(dest.name) if type(dest) is At else dest
        proc = node.procs.get(pid) if pid is not None else None  # type: ignore[arg-type]
        if proc is None:
            return
        if (shortcut := self.shortcuts.get(proc.pid)) is not None and shortcut(items):
            return
        if proc.limit is None:
            proc.put_many(items)
        else:
            self._offer(proc.limit, sender, dest, items)

    def leads_to(self, dest: Pid | Ref | At) -> Pid | None:
        """Return the process of this node that a signal to ``dest`` would reach now, or None."""
        pid: Any = dest
        if type(dest) is At:
            pid = self.node.names.table.get(dest.name)
        elif type(dest) is Ref:
            pid = Pid(dest.started, dest.node, dest.bits, dest.owner)
        return pid if pid in self.node.procs else None


def may_await(node: "Node", from_: From) -> bool:
    """Return whether a caller of this node still waits, or the node of another one is connected."""
    if not node.is_here(from_.pid):
        return from_.pid.node in node.connections.peers
    caller = node.procs.get(from_.pid)
    return caller is not None and caller.awaits(from_.tag)
