"""The connection with one BEAM: frames in and out, ticks, and what waits to be sent.

It begins with the first signal to a node, or when the node dials this one, and ends once. Signals
that come before it is up wait in its queue, so they keep their order. Any thread may send; all else
runs on the I/O thread.
"""

import itertools
import socket
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal

from otpy._distribution._machines.interleaving import Entry, SendQueue
from otpy._distribution.outbox import BUSY_LIMIT
from otpy._distribution.routing import origin_of
from otpy._runtime._current import ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.scheduler import has_more_to_run
from otpy._system.thread_locks import RLock
from otpy.beam._machines.etf import BadTerm
from otpy.beam._machines.fragments import FRAGMENT_BYTES, HEADER, PIECES, SIZE, Assembly, cut
from otpy.beam._machines.frames import Frames
from otpy.beam._machines.handshake import FLAGS, PUBLISHED, Peer
from otpy.beam._machines.link import DEMONITOR, UNLINK, BeamLink, Frame, reason_instead
from otpy.beam._machines.otp23 import TO_ALIAS, check
from otpy.beam._tls import TlsSocket
from otpy.terms.errors import NotSendable
from otpy.terms.pid import Pid
from otpy.terms.signals import Signal, UnlinkAckSignal, UnlinkSignal

if TYPE_CHECKING:
    from otpy.beam._mesh import Beams

LOG = logger("otpy.beam")
TICK: Final = b"\0\0\0\0"  # a frame of no bytes
READ_SIZE = 64 * 1024  # bytes that are read at once; for more, each read would map new memory
BATCH_BYTES = 256 * 1024  # bytes of short messages that are written at once
LARGE_FRAME = 64 * 1024  # bytes of a frame that another thread decodes
SKIPPED_HEAD = 4096  # bytes of a frame over the limit that are read, to name its sender in the log
MONITOR_PAUSE = 0.001  # seconds for which a monitor is held back: see rule 3 of ``link.py``
BURST_TIME = 0.0005  # seconds in which signals of one scheduler leave together
DEMONITOR_DELAY = 0.05  # seconds for which the end of a monitor waits to be sent
# One message counts as at most this many unsent bytes, so that a single large message cannot cause
# the connection to be closed.
MAX_COUNTED_BYTES = BUSY_LIMIT + 1
# The connection to a BEAM node is closed when this many bytes are waiting to be sent.
OVERLOAD_BYTES = 64 * BUSY_LIMIT

Data = bytes | bytearray
State = Literal["opening", "up", "over"]
# What this node does to open a connection: nothing, because the other node is opening one; finding
# the other node; the handshake.
Attempt = Literal["none", "finding", "greeting"]


@dataclass(slots=True)
class Long:
    sender: Pid | None
    pieces: Iterator[Data]


class BeamConnection:
    def __init__(self, beams: "Beams", name: str) -> None:
        self.beams = beams
        self.node = beams.node
        self.frames = Frames(beams.codec)
        self.name = name
        self.session = self.node.connections.sessions.present(name)
        self.state: State = "opening"
        self.attempt: Attempt = "none"
        self.expires = False  # true once the time for opening it is limited
        self.link = BeamLink(self.node.name, name, beams.published, beams.fragile)
        self.creation = 0
        self.visible = False  # true if the other node is no hidden one
        self.callers: list[Callable[[bool], None]] = []  # callbacks that wait until it is up
        self.sock: socket.socket | None = None
        self.heard = 0.0  # when bytes arrived last
        self.doubted = False  # the last check found silence
        self._ticked = False  # true after a tick of this node, until one of the other node arrives
        self._inbound = self.node.delivery.inbound
        self._interruptible = beams.mesh.routing.interruptible
        # Sending. The lock is held for an instant only. It is reentrant, because a destructor may
        # send at any time.
        self._lock = RLock()
        self._queue: deque[tuple[Data, Signal | None, Pid | None]] = deque()  # with the sender
        self._waiting = 0  # about how many bytes wait in the queue
        self._cuts = False  # true if long messages are sent in fragments
        self._peer = Peer(name, FLAGS, 0)  # like this node, until the handshake is over
        self._adapts = False  # true if the other node does not understand all frames as they are
        self._order: SendQueue[Data | Long] = SendQueue()  # once there is a long one
        self._numbers = itertools.count(1)  # numbers for long messages; 0 would crash a BEAM
        self._long_next = False
        self._held: set[Pid] = set()  # processes that wait until their long message is sent
        self._rest = memoryview(b"")  # the bytes that are left after a partial send
        self._full = False  # true until the socket takes bytes again
        self._writing = False  # true while a thread sends
        self._flushed = 0.0  # when something was sent last
        self._late = False  # true while the I/O thread is to send the queue
        # Reading.
        self._assembly = Assembly(beams.max_message)
        self._unread: bytes = b""  # the beginning of a frame
        self._large: memoryview | None = None  # a large frame that is arriving
        self._filled = 0  # bytes of it
        self._skipping = 0  # bytes of a frame over the limit that are still to come
        self._skipped = b""  # its beginning
        self._behind: deque[bytes] | None = None  # frames behind one that another thread decodes
        self._closed = False  # true if the other node has closed the connection meanwhile
        self._pausing = False
        self._lingering = False

    # From any thread.

    def send(self, signal: Signal) -> None:
        """Send a signal. Raises ``NotSendable``."""
        try:
            data = self.frames.pack(self.link.outward(signal))
            if self._adapts and self._peer.is_otp_23:
                check(data)
        except BaseException:
            self.link.unsent(signal)
            raise
        if data:
            self._enqueue(data, signal)

    def _enqueue(self, data: Data, signal: Signal | None) -> None:
        sender, held = None, False
        if signal is not None and (self._held or self._order.lanes or len(data) > FRAGMENT_BYTES):
            sender = getattr(signal, "sender", None)
            if sender is None:
                sender = origin_of(signal)
            elif len(data) > FRAGMENT_BYTES and self._cuts:
                held = True
                self._hold(sender)
        self._queue.append((data, signal, sender))
        if not held:
            self._waiting += min(len(data), MAX_COUNTED_BYTES)
        # A signal handler may wait for an answer on the main thread, which then takes no lock.
        if self._interruptible() or self._more_comes():
            if not self._late:
                self._late = True
                self.beams.sockets.soon(self._send_late)
        elif self.state == "up":
            self.flush()
        if self._waiting > BUSY_LIMIT:
            self._press()
        if self.state == "over":
            if held:
                self._let_go(sender)
            self._return_signals()

    def _more_comes(self) -> bool:
        """Return whether other processes of this scheduler will send at once, too.

        Their signals then leave together. In a burst the first one does not wait.
        """
        return has_more_to_run() and self.node.clock.now() - self._flushed < BURST_TIME

    def _send_late(self) -> None:
        self._late = False
        if self.state == "up":
            self.flush()

    def _hold(self, sender: Pid) -> None:
        """Make the sender of a long message wait, so that its messages do not pile up."""
        self._held.add(sender)
        self.beams.mesh.routing.busy((self.name, sender))

    def _let_go(self, sender: Pid | None) -> None:
        if sender is not None and sender in self._held:
            self._held.discard(sender)
            self.beams.sockets.soon(lambda: self.beams.mesh.routing.free((self.name, sender)))

    def _unsent(self) -> bool:
        order = self._order  # its own truth value would take a call of Python each time
        return bool(self._queue or self._rest or order.queue or order.lanes)

    def flush(self) -> None:
        """Send what the socket takes now. If another thread sends already, it does the work."""
        while self._unsent() and not self._full and self.state == "up":
            mine = False
            try:
                with self._lock:
                    if self._writing:
                        return
                    self._writing = mine = True
                self._flushed = self.node.clock.now()
                while True:
                    try:
                        data = self._rest or self._queued()
                    except IndexError:  # another thread has sent all, or the connection has ended
                        break
                    if data:
                        self._write(data)
                    if self._full or self.state != "up" or not self._unsent():
                        break
            finally:
                if mine:
                    self._writing = False
        if self.name in self.node.connections.busy:
            self.beams.sockets.soon(self._relieve)
        if self.state == "over":
            self._close_socket()

    def _queued(self) -> Data:
        """Take as much from the queue as should be written at once."""
        if self._order or (self._cuts and len(self._queue[0][0]) > FRAGMENT_BYTES):
            return self._by_turns()
        data, signal, _ = self._queue.popleft()
        if self._adapts:
            data = self._adapted(data, signal)
        if not self._queue:
            self._waiting = 0
            return data
        parts, size = [data], len(data)
        while (
            not self._adapts
            and self._queue
            and size < BATCH_BYTES
            and len(self._queue[0][0]) <= FRAGMENT_BYTES
        ):
            data, _, _ = self._queue.popleft()
            parts.append(data)
            size += len(data)
        self._waiting = max(0, self._waiting - size)
        return b"".join(parts)

    def _by_turns(self) -> Data:
        """Take a piece of a long message, or the short ones that may pass it."""
        order = self._order
        while self._queue:
            data, signal, sender = self._queue.popleft()
            if self._adapts:
                data = self._adapted(data, signal)
            if signal is None:  # an answer of this node itself, which may pass everything
                order.queue.append(data)
                continue
            dest = getattr(signal, "dest", None)
            long = len(data) > FRAGMENT_BYTES
            item = Long(sender, cut(data, next(self._numbers))) if long else data
            order.add(Entry(item, sender, dest, type(dest) is Pid, long))
        self._waiting = 0
        self._long_next = not self._long_next
        lane = order.turn() if self._long_next or not order.queue else None
        if lane is None:
            short = [order.pop() for _ in range(len(order.queue))]
            return b"".join(data for data in short if not isinstance(data, Long))
        assert isinstance(lane.item, Long)
        piece = next(lane.item.pieces, b"")
        if not piece:
            order.done(lane)
            self._let_go(lane.item.sender)
        return piece

    def _adapted(self, data: Data, signal: Signal | None) -> Data:
        """Return frames in the form that an older node reads; none if it could not use them.

        They may have been packed before that node was known.
        """
        if not self._peer.acknowledges_unlink:
            if type(signal) is UnlinkAckSignal:
                return b""
            if type(signal) is UnlinkSignal:
                # A new link of the other process counts as soon as that node knows of the end.
                done = UnlinkAckSignal(signal.dest, signal.sender, signal.id)
                self.node.delivery.signal(done)
                return self.frames.pack([((UNLINK, signal.sender, signal.dest),)])
        if self._peer.is_otp_23:
            if data.startswith(TO_ALIAS, 4):
                self._let_go(getattr(signal, "sender", None))
                return b""
            try:
                check(data)
            except NotSendable as error:
                LOG.error("%s: dropped a message for %s: %s", self.node.name, self.name, error)
                if signal is not None:
                    self.link.unsent(signal)
                    self.node.delivery.unreachable(signal)
                return b""
        if not self._cuts and data.startswith(HEADER, 4):
            data = self.frames.passed_through(data)
        return data

    def _write(self, data: Data | memoryview) -> None:
        assert self.sock is not None
        try:
            sent = self.sock.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            sent = len(data)  # the reading side notices the end
        self._rest = memoryview(data)[sent:]
        if self._rest:
            self._full = True
            self.beams.sockets.soon(self._wait_for_room)

    def _close_socket(self) -> None:
        """Close the socket, unless a thread still writes to it and will close it."""
        with self._lock:
            if not self._writing and self.sock is not None:
                self.sock.close()

    def _press(self) -> None:
        """Make the senders wait while they send more than the other node takes."""
        if self.state != "over":
            self.beams.mesh.routing.busy(self.name)
            self.beams.sockets.soon(self._relieve)  # all may have been sent in the meantime
        if self._waiting > OVERLOAD_BYTES:  # otpy's own processes never wait
            self.beams.sockets.soon(lambda: self.end("overloaded"))

    # On the I/O thread: sending.

    def _wait_for_room(self) -> None:
        if self.sock is not None and self.state == "up":
            self.beams.sockets.when_writable(self.sock, self._go_on)

    def _go_on(self) -> None:
        self._full = False
        self.flush()

    def _relieve(self) -> None:
        """Release the processes that wait for this connection, if it has room again."""
        if len(self._rest) + self._waiting < BUSY_LIMIT // 2:
            self.beams.mesh.routing.free(self.name)

    def reply(self, frames: list[Frame]) -> None:
        """Send frames that belong to no signal.

        The end of a monitor waits for the next signal or a moment, because nobody waits for it.
        """
        data = self.frames.pack(frames)
        if frames[0][0][0] != DEMONITOR:
            self._enqueue(data, None)
            return
        self._queue.append((data, None, None))
        if not self._lingering:
            self._lingering = True
            self.beams.sockets.later(DEMONITOR_DELAY, self._end_monitors)

    def _end_monitors(self) -> None:
        self._lingering = False
        if self.state == "up":
            self.flush()

    def tick(self) -> None:
        """Show the other node that this one is alive, and forget what will never be completed."""
        self._ticked = True
        self._send_keepalive()
        abandoned = self.link.abandoned(self.node.procs)
        if abandoned:
            self.reply(abandoned)
        for beginning in self._assembly.interval():
            self._complain(beginning, "whose sender has ended in the middle of it")

    def _answer_tick(self) -> None:
        """Answer a tick, unless it is an answer itself: C nodes answer each one, too."""
        if self._ticked:
            self._ticked = False
        else:
            self._send_keepalive()

    def _send_keepalive(self) -> None:
        if not self._unsent():  # otherwise bytes are on their way
            self._enqueue(TICK, None)

    # On the I/O thread: beginning and end.

    def begin(self, sock: socket.socket, peer: Peer, release: int) -> None:
        """Go on with a socket whose handshake is over."""
        self.sock, self.creation = sock, peer.creation
        self.visible = bool(peer.flags & PUBLISHED)
        self.link.release, self.link.aliases = release, not peer.is_otp_23
        self.frames, self._cuts = Frames(self.beams.codec, peer.fragments), peer.fragments
        self.frames.release = release
        self._peer, self._adapts = peer, not peer.reads_all
        self.heard = self.node.clock.now()
        self.state = "up"
        self.flush()

    def read(self, early: bytes) -> None:
        """Begin to deliver what arrives; ``early`` has arrived behind the handshake."""
        assert self.sock is not None
        self.beams.sockets.watch(self.sock, self._readable)
        self._take(early)

    def end(self, reason: str) -> None:
        self.beams.ended(self, reason)

    def close(self) -> None:
        """Close the socket. Signals that were never sent are returned if it was not up."""
        was_up, self.state = self.state == "up", "over"
        if self.sock is not None:
            self.beams.sockets.forget(self.sock)
            self._close_socket()
        if was_up:
            self._queue.clear()
            self._rest = memoryview(b"")
            for sender in list(self._held):
                self._let_go(sender)
        else:
            self._return_signals()

    def _return_signals(self) -> None:
        """Answer the signals that wait for a connection, because there will be none."""
        while self._queue:
            try:
                _, signal, _ = self._queue.popleft()
            except IndexError:  # another thread has taken it
                return
            if signal is not None:
                self.node.delivery.unreachable(signal)

    def notify(self, up: bool) -> None:
        callers, self.callers = self.callers, []
        for done in callers:
            done(up)

    def check_silence(self, now: float, limit: float) -> None:
        """End the connection if two checks in a row find ``limit`` seconds of silence.

        After a suspension of this program the first check may come before what has arrived is read.
        """
        doubted, self.doubted = self.doubted, now - self.heard > limit
        if doubted and self.doubted:
            self.end("net_tick_timeout")

    # On the I/O thread: reading.

    def _readable(self) -> None:
        self._read()
        while self.state == "up" and isinstance(self.sock, TlsSocket) and self.sock.pending():
            self._read()

    def _read(self) -> None:
        sock = self.sock
        if sock is None or self.state != "up":
            return
        size, data = 0, b""
        try:
            if self._large is not None:
                size = sock.recv_into(self._large[self._filled :])
            else:
                data = sock.recv(READ_SIZE)
        except BlockingIOError:
            return
        except OSError:
            pass  # the connection was reset
        if size or data:
            self.heard = self.node.clock.now()
        if size:
            self._fill(size)
        elif data:
            self._take(data)
        elif self._behind is None:
            self.end("connection_closed")
        else:  # what has arrived is delivered first
            self._closed = True
            self.beams.sockets.forget(sock)

    def _fill(self, size: int) -> None:
        """Count bytes of a large frame, and take the frame when it is complete."""
        assert self._large is not None
        self._filled += size
        if self._filled == len(self._large):
            frame, self._large = self._large.obj, None
            self._frame(bytes(frame))

    def _take(self, data: bytes) -> None:
        """Take bytes that have arrived, and handle the frames that are complete."""
        if self._skipping:
            data = self._skip(data)
        if self._unread:
            data = self._unread + data
        at, end = 0, len(data)
        while end - at >= 4 and self.state == "up":
            size: int = SIZE.unpack_from(data, at)[0]
            start = at + 4
            if not size:
                self._answer_tick()
            elif size > self.beams.max_message:
                self._skipping, self._skipped = size, b""
                data = self._skip(data[start:])
                at, end = 0, len(data)
                continue
            elif start + size > end:
                if size >= LARGE_FRAME:
                    self._large = memoryview(bytearray(size))
                    self._filled = end - start
                    self._large[: self._filled] = data[start:]
                    at = end
                break
            elif self._behind is None and size < LARGE_FRAME and not data.startswith(PIECES, start):
                self._handle(*self.frames.unpack(data[start : start + size]))
            else:
                self._frame(data[start : start + size])
            at = start + size
        self._unread = data[at:]
        if self.link.held is not None and not self._pausing:
            self._pausing = True
            self.beams.sockets.later(MONITOR_PAUSE, self._release)

    def _release(self) -> None:
        self._pausing = False
        self._deliver(self.link.take_held())

    def _skip(self, data: bytes) -> bytes:
        """Throw away the bytes of a frame over the limit; return what comes behind it."""
        if len(self._skipped) < SKIPPED_HEAD:
            self._skipped += data[: min(SKIPPED_HEAD, self._skipping)]
        left = data[self._skipping :]
        self._skipping -= len(data) - len(left)
        if not self._skipping:
            self._complain_of_size(self._skipped)
        return left

    def _complain_of_size(self, beginning: bytes) -> None:
        self._complain(beginning, f"over {self.beams.max_message} bytes")

    def _complain(self, beginning: bytes, why: str) -> None:
        """Log that a message was dropped, with its sender. An exit arrives without its reason."""
        control, _ = self.frames.unpack(beginning)
        try:
            about = f"{control[1]!r} to {control[-1]!r}"[:200]
        except IndexError, TypeError:
            about = "an unknown process"
        self.node.events.emit("message_unreadable", peer=self.name, why=why)
        LOG.error("%s: dropped a message of %s from %s, %s", self.node.name, self.name, about, why)
        if (reason := reason_instead(control, why)) is not None:
            self._frame(bytes(self.frames.pack([(control, reason)])[SIZE.size :]))

    def _frame(self, data: bytes) -> None:
        if data.startswith(PIECES):
            try:
                data, too_long = self._assembly.take(data)
            except ValueError as error:
                self._malformed(error)
                return
            for beginning in self._assembly.make_room():
                room = self._assembly.room
                self._complain(beginning, f"because unfinished messages took over {room} bytes")
            if too_long:
                self._complain_of_size(data)
            if too_long or not data:
                return
        if self._behind is not None:
            self._behind.append(data)
        elif len(data) >= LARGE_FRAME:
            self._decode_elsewhere(data)
        else:
            self._handle(*self.frames.unpack(data))

    def _decode_elsewhere(self, data: bytes) -> None:
        """Decode a large frame on another thread, because ticks must be answered meanwhile."""
        self._behind = deque()

        def decode() -> None:
            terms = self.frames.unpack(data)
            self.beams.sockets.soon(lambda: self._after(terms))

        try:
            self.node.pool.submit(decode)
        except RuntimeError:  # the system has no more threads
            decode()

    def _after(self, terms: tuple[Any, Any]) -> None:
        behind, self._behind = self._behind, None
        if self.state != "up":
            return
        self._handle(*terms)
        while behind:
            if self._behind is not None:  # the next large frame
                self._behind.extend(behind)
                return
            self._frame(behind.popleft())
        if self._closed and self._behind is None:
            self.end("connection_closed")

    def _handle(self, control: Any, body: Any) -> None:
        if isinstance(body, BadTerm):
            self.node.events.emit("message_unreadable", peer=self.name, why=str(body))
            LOG.error("%s: dropped a message of %s: %s", self.node.name, self.name, body)
            body = reason_instead(control, str(body))
            if body is None:
                return
        try:
            if isinstance(control, BadTerm):
                raise control
            signals, frames = self.link.inward(control, body)
        except ValueError as error:
            self._malformed(error)
            return
        if frames:
            self.reply(frames)
        if signals:  # last, because a thread that is woken needs the interpreter's lock
            self._deliver(signals)

    def _malformed(self, error: ValueError) -> None:
        LOG.error("%s: %s sent what cannot be read: %s", self.node.name, self.name, error)
        self.end("malformed")

    def _deliver(self, signals: list[Signal]) -> None:
        self.beams.sockets.catch_up()
        for signal in signals:
            try:
                self._inbound(signal)
            except BaseException as error:  # a bad signal must not end the connections
                if ends_caller(error):
                    raise
                LOG.exception("%s: a signal of %s was not delivered", self.node.name, self.name)
