"""Routing of signals to other nodes, from any thread."""

from collections import deque
from collections.abc import Callable
from functools import partial
from threading import get_ident
from typing import TYPE_CHECKING, Any

from otpy._distribution.codec import SIMPLE, encode_apart
from otpy._distribution.codec.format import MIN_SEPARATE_BYTES, Buffer, write
from otpy._distribution.fragments import MAX_MESSAGE, PIECE_BYTES, copied
from otpy._distribution.frames import Stream, encode_run, encode_signal_apart, run_head
from otpy._distribution.lending import Loan, lent
from otpy._distribution.outbox import MESSAGE_OVERHEAD, Pressure, closed_run
from otpy._distribution.transport import Link
from otpy._runtime import _current
from otpy._runtime._current import THREAD, current_or_none
from otpy._runtime.ports import Congested
from otpy._runtime.signal_handlers import MAIN_THREAD, may_interrupt
from otpy._system.thread_locks import RLock
from otpy.terms.errors import NotSendable
from otpy.terms.names import At
from otpy.terms.pid import Pid
from otpy.terms.signals import CallSignal, CastSignal, Message, ReplySignal, Signal, dead_in

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from otpy._distribution.mesh import Mesh

URGENT = frozenset((CallSignal, ReplySignal))  # a process waits for them
CHECK_INTERVAL = 0.05  # seconds until signal handlers that were set since are noticed
CHECK_EVERY = 64  # messages of the main thread between two checks, which cost as much as one each
OVER = -1  # the number of no session
Early = tuple[str, Signal, list[Buffer]]  # node, signal and its bytes, sent without a session


class Routing:
    barred_start: int | None = None  # a start time that no peer may have: see ``renaming.py``

    def __init__(self, mesh: "Mesh") -> None:
        self.mesh = mesh
        self.node = mesh.node
        self.wire = mesh.wire
        self.unnotified = mesh.node.connections.sessions.unnotified
        self.up: dict[str, Link] = {}
        self.encode: Callable[[Signal], list[Buffer]] = encode_signal_apart
        self.run = closed_run()  # the latest run of all links
        self.early: deque[Early] = deque()
        self.waiters: dict[Congested, list[Callable[[], None]]] = {}
        self.closed = False  # true once the mesh has stopped: every signal is unreachable
        self.lock = RLock()
        self._has_handlers = False  # whether the user has had signal handlers at any check
        self._next_check = float("-inf")
        self._sent = 0  # messages of the main thread

    # From any thread.

    def route(self, node: str, signal: Signal, session: int | None = None) -> None:
        """Send a signal to another node. Connect first if the node is known but not connected.

        With a ``session`` number (``Sessions``) the signal is sent in that session or lost. Without
        a number it belongs to the session that is up for its sender when this is called.
        """
        sender, is_up = getattr(signal, "sender", None), node in self.up
        if session is None and sender is not None:
            session = self._session_of(node, sender)
        # Other processes may run while the signal is encoded, and sessions end.
        buffers = self.encode(signal)
        if not is_up:  # the sender does not wait for the session, and may change its buffers
            buffers[:] = [copied(one) if isinstance(one, memoryview) else one for one in buffers]
        if len(buffers) > 1 or len(buffers[0]) > PIECE_BYTES:
            buffers = lent(checked(buffers))
        elif (
            type(signal) in URGENT and is_up and self._sent_first(node, signal, buffers[0], session)
        ):
            return
        if self.interruptible() and not self.closed:  # a stopped mesh has no I/O thread
            self.wire.soon(partial(self._route, node, signal, session, buffers))
        else:
            self._route(node, signal, session, buffers)
        if type(buffers) is Loan:
            buffers.settle(self.node, self.lock, node in self.up)

    def _sent_first(self, node: str, signal: Signal, data: Any, session: int | None) -> bool:
        """Send a small signal at once if nothing is queued; return whether it was sent.

        This does the same as ``_route``, in a third of the time.
        """
        sched = THREAD.sched
        if THREAD.deferred_sends is not None or (sched is not None and sched.ready):
            return False
        link = self.up.get(node)
        if (
            link is None
            or self.node.simulated
            or (get_ident() == MAIN_THREAD and self.interruptible())
        ):
            return False
        if THREAD.waits is not None and _loop_with_callers(signal) is not None:
            return False
        # A link has one session. If that is not over here, the link is not that of a later one.
        return (session is None or not self._is_over(node, session)) and link.send_first(data)

    def _session_of(self, node: str, sender: Pid) -> int:
        """Return the number of the session to which a signal belongs that is sent now."""
        present = self.node.connections.sessions.present(node)  # first: the session may end now
        return OVER if self.is_late(node, sender) else present

    def interruptible(self) -> bool:
        """Return whether a signal handler may run on this thread, and wait for another node.

        The I/O thread must not need a lock that is held meanwhile, so it does the work itself.
        """
        if get_ident() != MAIN_THREAD or self.node.simulated:
            return False
        now = self.node.clock.now()
        if now >= self._next_check:
            self._next_check = now + CHECK_INTERVAL
            # It stays so: a message must not overtake those that the I/O thread has yet to send.
            self._has_handlers = self._has_handlers or may_interrupt()
        return self._has_handlers

    def _route(self, node: str, signal: Signal, session: int | None, buffers: list[Buffer]) -> None:
        # The lock makes the look-up of the link and the queueing atomic. Otherwise a signal that
        # found no session could be overtaken by a later one of the same process that found one.
        sender = getattr(signal, "sender", None)
        with self.lock:
            link = self.up.get(node)
            lost = session is not None and self._is_over(node, session)
            if lost:
                pass
            elif link is not None:
                origin = origin_of(signal) if sender is None else None
                link.outbox.add(sender, signal.dest, buffers, origin)
            elif not self.closed:
                self.early.append((node, signal, buffers))
        if lost:  # its sender is notified of the end of the session by a ``NodeGone``
            self.node.events.emit("send_unreachable", signal=type(signal).__name__)
        elif self.closed:
            self.node.delivery.unreachable(signal)
        elif link is None:
            self.wire.soon(self._route_early)
        elif (
            type(signal) in URGENT
            and THREAD.deferred_sends is None
            and ((sched := THREAD.sched) is None or not sched.ready)
        ):
            if (loop := _loop_with_callers(signal)) is None:
                self.wire.send(link)
            else:
                link.send_after_turn(loop)
        else:
            self._push(link)

    def _is_over(self, node: str, session: int) -> bool:
        return session != self.node.connections.sessions.present(node)

    def is_late(self, node: str, sender: Pid | None) -> bool:
        """Return whether the sender has yet to be notified that a session has ended."""
        if not self.unnotified or sender is None:
            return False
        return self.node.connections.sessions.is_late(self.node.procs.get(sender), node)

    def _push(self, link: Link) -> None:
        """Send the queue of a link, on another thread if this one has more to do.

        Otpy's own servers send the first signal of a dispatch themselves, at once. Later signals
        are sent after the dispatch. If the kernel scheduler dispatches, the I/O thread sends them,
        because the kernel scheduler also runs the timers.
        """
        sched, node, deferred = THREAD.sched, self.node, THREAD.deferred_sends
        if deferred is not None and not link.outbox.full:
            deferred[link] = self.wire.send
        elif sched is None or sched is node.user:
            self.wire.push(link)
        elif link not in sched.after_dispatch:
            sched.after_dispatch[link] = self.wire.send
            self.wire.send(link)
        elif sched is not node.cluster:
            self.wire.push(link)

    def stream(self, sender: Pid, dest: Pid | At, cast: bool, body: Any) -> None:
        """Send a message or cast to a process or a local name of another node, as ``route``.

        On a thread that a signal handler may interrupt, ``stream_from_thread`` takes its place.
        """
        data = None
        try:
            if type(body) in SIMPLE and not (
                type(body) is bytes and len(body) >= MIN_SEPARATE_BYTES
            ):
                data = write(body)
        except OverflowError, UnicodeEncodeError:
            pass  # an int of more than 64 bits, or text that cannot be sent
        if data is None or len(data) > PIECE_BYTES:
            session = self._session_of(dest.node, sender)
            if dest.node not in self.up:
                self.route(dest.node, _message(sender, dest, cast, body), session)
                return
            buffers = encode_apart(body)  # other processes may run, and sessions end
            data = bytes(buffers[0])
            if len(buffers) > 1 or len(data) > PIECE_BYTES:
                self._send_large(sender, dest, cast, body, checked(buffers), session)
                return
        with self.lock:
            run = self.run
            if (
                run.dest is dest
                and run.sender is sender
                and run.cast is cast
                and run.open
                and run.room >= len(data)
            ):  # the common case of a stream, inlined
                size = len(data) + MESSAGE_OVERHEAD
                try:
                    run.parts.append(data)  # type: ignore[union-attr]  # see below
                except AttributeError:
                    pass  # a signal handler has sent the run meanwhile: its parts are a tuple
                else:
                    run.room -= size
                    return
            link, full = self.up.get(dest.node), False
            if self.unnotified and self.is_late(dest.node, sender):
                link = None  # ``route`` below drops the message and emits an event
            if link is not None:
                full = run.open and run is link.outbox.run
                self.run = link.outbox.begin(sender, dest, cast, data)
        if link is None:
            self.route(dest.node, _message(sender, dest, cast, body))
        elif full:
            self.wire.send(link)  # on this thread: the I/O thread would fight for the GIL
        else:
            self._push(link)

    def send_now(self, sender: Pid, dest: Pid | At, data: bytes) -> None:
        """Send bytes as ``stream`` does, but at once on the calling thread if nothing is queued.

        This takes a fifth of the time. It is for otpy's own servers and threads.
        """
        link = self.up.get(dest.node)
        if (
            link is None
            or len(data) >= MIN_SEPARATE_BYTES
            or self.unnotified
            or THREAD.deferred_sends is not None
            or not link.send_first(write(Stream(sender, dest, False, [data])))
        ):
            self.stream(sender, dest, False, data)

    def stream_from_thread(self, sender: Pid, dest: Pid | At, cast: bool, body: Any) -> None:
        """Do what ``stream`` does, on any thread."""
        if get_ident() == MAIN_THREAD:
            due, self._sent = self._sent % CHECK_EVERY == 0, self._sent + 1
            if self.interruptible() if due else self._has_handlers:
                self.route(dest.node, _message(sender, dest, cast, body))
                return
        self.stream(sender, dest, cast, body)

    def _send_large(
        self,
        sender: Pid,
        dest: Pid | At,
        cast: bool,
        body: Any,
        buffers: list[Buffer],
        session: int,
    ) -> None:
        run = lent([encode_run(run_head(sender, dest, cast), [bytes(buffers[0])]), *buffers[1:]])
        with self.lock:
            link = None if self._is_over(dest.node, session) else self.up.get(dest.node)
            if link is not None:
                link.outbox.add(sender, dest, run)
        if link is None:
            self.route(dest.node, _message(sender, dest, cast, body), session)
            return
        self.wire.push(link)
        if type(run) is Loan:
            run.settle(self.node, self.lock, True)

    def when_free(self, who: Congested, callback: Callable[[], None]) -> None:
        with self.lock:
            if who in self.node.connections.busy:
                self.waiters.setdefault(who, []).append(callback)
                return
        callback()

    # On the I/O thread, but for ``_on_pressure``.

    def _route_early(self) -> None:
        with self.lock:
            early, self.early = self.early, deque()
        for name, signal, buffers in early:
            self.mesh.route_later(name, signal, buffers)

    def queue(self, link: Link, signal: Signal, buffers: list[Buffer]) -> None:
        with self.lock:
            link.outbox.add(getattr(signal, "sender", None), signal.dest, buffers)
        self.wire.push(link)

    def began(self, name: str, link: Link, waiting: list[tuple[Signal, list[Buffer]]]) -> None:
        """Open a link whose session is up. The signals that waited for it are sent first."""
        with self.lock:
            waiting.extend((signal, data) for node, signal, data in self.early if node == name)
            self.early = deque(item for item in self.early if item[0] != name)
            link.outbox.on_pressure = partial(self._on_pressure, name)
            for signal, buffers in waiting:
                link.outbox.add(getattr(signal, "sender", None), signal.dest, buffers)
            link.release()
            self.up[name] = link
        if not link.outbox.full:
            self.free(name)

    def ended(self, name: str, link: Link | None) -> None:
        """Close a link whose session has ended or never began."""
        with self.lock:
            if self.up.pop(name, None) is not None:
                self.node.connections.sessions.end(name)
            if link is not None:
                link.outbox.close_run()
                link.outbox.on_pressure = lambda pressure, who: None
            held = list(key for key in self.node.connections.busy if key == name or key[0] == name)
        for key in held:
            self.free(key)

    def close(self) -> None:
        """Send nothing any more, because the mesh has stopped while its node goes on."""
        with self.lock:
            self.closed = True
            early, self.early = self.early, deque()
        for _, signal, _ in early:
            self.node.delivery.unreachable(signal)

    def busy(self, who: Congested) -> None:
        """Mark a peer as busy, because too much waits for a session with it."""
        self.node.connections.busy[who] = None

    def free(self, who: Congested) -> None:
        if who in self.node.connections.busy:
            del self.node.connections.busy[who]
            self._notify_free(who)

    def _on_pressure(self, name: str, pressure: Pressure, who: Pid | None) -> None:
        """Handle a change in how full the outbox of a link is. The lock is held."""
        held: Congested = name if who is None else (name, who)
        match pressure:
            case "busy":
                self.node.connections.busy[held] = None
            case "free":
                self.node.connections.busy.pop(held, None)
                self.wire.soon(lambda: self._notify_free(held))
            case "overloaded":
                self.wire.soon(lambda: self.mesh.overloaded(name))

    def _notify_free(self, who: Congested) -> None:
        with self.lock:
            callbacks = self.waiters.pop(who, [])
        for callback in callbacks:
            callback()


def _loop_with_callers(signal: Signal) -> "AbstractEventLoop | None":
    """Return the event loop of a call if other tasks of it wait, so that more calls are likely."""
    waits = THREAD.waits
    if waits is None or not waits.waiting or type(signal) is not CallSignal:
        return None
    return _current.running_loop()


def _message(sender: Pid, dest: Pid | At, cast: bool, body: Any) -> Signal:
    return (CastSignal if cast else Message)(sender, dest, body)


def origin_of(signal: Signal) -> Pid | None:
    """The process that sent a signal without a ``sender`` field; None if that is uncertain.

    It is the current process for an answer, or the process whose end the signal reports.
    """
    if type(signal) is ReplySignal and signal.ok:
        proc = current_or_none()
        return None if proc is None else proc.pid
    return dead_in(signal)


def checked(buffers: list[Buffer]) -> list[Buffer]:
    """Return the buffers of a message. Raises ``NotSendable`` if it is too long."""
    size = sum(map(len, buffers))
    if size > MAX_MESSAGE:
        raise NotSendable("message", f"{size} bytes; at most {MAX_MESSAGE} can be sent")
    return buffers
