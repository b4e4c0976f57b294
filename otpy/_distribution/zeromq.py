"""The transport over ZeroMQ: one I/O thread serves every socket. The only file that imports zmq.

The I/O thread belongs to the scheduler of the cluster's own servers, so they receive and send
without a thread switch. The scheduler of green processes takes its place at times: see
``serving.py``. Only one of them serves the sockets at a time, and that one is the I/O thread.

A ROUTER socket accepts incoming connections. Each outgoing connection attempt uses a new DEALER
socket with a fresh routing id. A DEALER never reconnects by itself, because a reconnecting one
silently loses messages from the middle of a stream. A busy link within one host moves to a Unix
socket: see ``_direct.py``.

A socket monitor that is not read stops every socket of its context once it is full. The monitor of
the ROUTER reports refused handshakes. Its reader has no limit (``rcvhwm = 0``) and is connected
before any event can occur.

A link that is refused tries the keys of the cookie's other spellings (``cookie.py``), and the next
link to that address begins with the key that was accepted. With a listing each node has its own key
instead: see ``_listing.py``.

One exception to the single thread: a process that waits for an answer, gives one, or has filled a
frame sends the queue of the link itself, which saves a thread switch. Therefore a DEALER is used
only under its link's lock.

The I/O thread polls the file descriptors of the sockets, because ``zmq.Poller`` takes ten times as
long. Such a descriptor is readable only until a thread checks the socket. So that thread reads
all that is there, or leaves the rest to the next turn (``Wire.unread``).

A DEALER's descriptor is also readable each time that the peer has taken a few frames. The I/O
thread would wake for nothing beside nearly every call. Once the session is up, an answer on that
socket is rare and never urgent, so the thread polls for one now and then while the link is in use.
"""

import errno
import heapq
import ipaddress
import os
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from math import ceil, inf
from struct import Struct
from threading import get_ident
from typing import TYPE_CHECKING, Any, Literal

import msgspec
import zmq
import zmq.backend
from zmq.utils import z85

from otpy._distribution import _direct, libzmq
from otpy._distribution._exit_watch import KernelExitWatch
from otpy._distribution._listing import KEY_REFUSED
from otpy._distribution._machines.dialing import MAX_PORT, parsed_address, tcp
from otpy._distribution.fragments import PIECE_BYTES
from otpy._distribution.outbox import Outbox, OutboxLock
from otpy._distribution.refusals import Refusals
from otpy._distribution.serving import Serving
from otpy._distribution.transport import MAX_FRAME, READ_TURN_TIME, Handler, NoNetlink
from otpy._runtime._current import THREAD, ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.signal_handlers import MAIN_THREAD, finish_first
from otpy._system import packet_sockets
from otpy._system.interfaces import fatal_listing_error
from otpy._system.limits import with_remedy
from otpy._system.polling import READABLE, Waker, new_poll
from otpy._system.sockets import REFUSAL_TIME, Ends, ends_of, plain_host
from otpy._system.thread_locks import RLock
from otpy.terms.errors import AddressInUse, NodeError

if TYPE_CHECKING:
    from otpy._distribution.start import MeshOptions

# Relies on internals of CPython: ``RLock._is_owned``. Without that method, sends raise
# AttributeError. Check with tests/runtime/test_destructors.py and tests/distribution/test_mesh.py.

LOG = logger("otpy.mesh")
# Seconds until a full connection is tried again, in case its event was missed.
RETRY_INTERVAL = 0.01
HANDSHAKE_RETRY_INTERVAL = 0.25  # the same for a connection whose handshake is under way
FRAMES_PER_TURN = 4  # frames sent on one link before other links have their turn
PIPE_FRAMES = 16  # frames that libzmq buffers on a link; no other frame can overtake these
PIPE_PIECES = 4  # how many of these may be pieces of large messages
SOCKET_BUFFER = 256 * 1024  # bytes that the kernel buffers; nothing can overtake these either
POLL_INTERVAL = 0.05  # seconds between polls for the answers on a link that is in use
# Maximum seconds to spend reading a lost peer's last frames while other peers keep sending.
LAST_FRAMES_TIMEOUT = 0.1
BUSY_FRAMES = 200  # a link within one host offers a Unix socket after this many data frames
OFFER_BACKOFF = 10  # a failed offer is repeated once the frame count has grown by this factor
MONITOR_EVENT = Struct("=Hi")  # the number of an event, and its value
# pyzmq's own enums are slow to compute with.
EVENTS, POLLIN = int(zmq.EVENTS), int(zmq.POLLIN)
RCVMORE, NOBLOCK = int(zmq.RCVMORE), int(zmq.NOBLOCK)
NO_FILES = (errno.EMFILE, errno.ENFILE)
ZAP, ACCEPT_MONITOR = "inproc://zeromq.zap.01", "inproc://otpy-accept-monitor"
LOOKUP_TIMEOUT = 0.5  # seconds until a host name is tried with IPv6; no event reports a failure
FREE_FILES = 24  # descriptors that must be free when a node starts: libzmq aborts without them
WATCHED = (
    zmq.EVENT_DISCONNECTED
    | zmq.EVENT_HANDSHAKE_FAILED_AUTH
    | zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL
    | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
    | zmq.EVENT_CLOSED
    | zmq.EVENT_CONNECT_RETRIED
)
FOUND = zmq.EVENT_CONNECTED | zmq.EVENT_CONNECT_DELAYED  # the host name was resolved
ACCEPT_EVENTS = zmq.EVENT_ACCEPTED | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL | zmq.EVENT_DISCONNECTED
NOT_ITS_KEY = int(zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC)
WRONG_COOKIE, STRANGER = "wrong cookie", "it speaks ZeroMQ, but is not a node"
SHUT_OUT = (
    "handshake refused (wrong cookie?); until they connect, both may run a job of one Global name "
    "without a quorum"
)
BEHIND_NAT = (
    ". Behind NAT, put the outer address into the node's name, and give it the host 0.0.0.0"
)
NEEDS_NETLINK = (
    "ZeroMQ needs a socket of the family AF_NETLINK to list the network interfaces ({}). Add "
    "AF_NETLINK to RestrictAddressFamilies= of the systemd unit, or allow it in your sandbox"
)
BUSY = "no handshake within {:g} s: the node is busy or suspended, or something else listens there"


class DialSettings(msgspec.Struct):
    """The key and the IP version to try first at an address, learned from earlier attempts."""

    key: int = 0
    ipv6: bool = False


def _is_name(address: str) -> bool:
    return parsed_address(address.removeprefix("tcp://").rpartition(":")[0].strip("[]")) is None


def _is_within_host(ends: Ends) -> bool:
    host = ends.remote[0]
    return host == ends.local[0] or ipaddress.ip_address(host).is_loopback


def new_key_pair() -> tuple[bytes, str]:
    """Return a random secret key, and its public key in hex."""
    public, secret = zmq.curve_keypair()
    return z85.decode(secret), z85.decode(public).hex()


def _error(code: int) -> Exception:
    return zmq.Again() if code == errno.EAGAIN else zmq.ZMQError(code)


def _libzmq() -> Any:
    """Return libzmq for calls that keep the interpreter's lock, or None."""
    return libzmq.library(str(import_module(zmq.backend.Socket.__module__).__file__))


def _sender(socket: Any) -> Callable[[bytes], None]:
    """Return a function that sends a frame at once, or raises ``zmq.Again``."""
    lib = _libzmq()
    return (
        partial(socket.send, flags=NOBLOCK) if lib is None else libzmq.sender(lib, socket, _error)
    )


def _brings(socket: Any) -> bool:
    """Return whether a socket can be read. This is cheaper than a read that raises."""
    return bool(socket.getsockopt(EVENTS) & POLLIN)


def _event(monitor: Any) -> tuple[int, int]:
    """The next event of a monitor and its value. Raises ``zmq.Again`` if there is none.

    pyzmq's own function for this imports asyncio, which takes as long as the rest of a start.
    """
    head, _address = monitor.recv_multipart(zmq.NOBLOCK)
    event, value = MONITOR_EVENT.unpack(head)
    return event, value


class ZeroLink:
    def __init__(self, wire: "Wire", address: str, rid: bytes, lock: OutboxLock) -> None:
        self.wire = wire
        address, _, self.server_key = address.partition("#")
        self.address = address
        self.rid = rid
        self.outbox = Outbox(lock)
        self.stuck: bytes | None = None
        self.ready = self.retrying = self.refused = self.polled = self.used = False
        self.controls: deque[bytes] = deque()  # control frames that the socket has not taken yet
        self.controls_due = self.accepted = False
        self.open = True
        self.sending_loop: object = None  # the event loop that is about to send the queue
        self.lock: Any = RLock()  # held while the socket is used
        # The TCP endpoints, which are known once the other host has accepted the connection.
        self.ends: Ends | None = None
        self.frames = 0  # frames of signals that have been sent
        self.offer_at = inf  # the number of frames after which a Unix socket is offered
        self.listener: _direct.Listener | None = None  # the latest offer
        self.writer: _direct.Writer | None = None  # the socket of an offer that was taken
        self.is_direct = False  # true once the frames go through that socket
        self.way = wire.ways.setdefault(address, DialSettings())
        self.named = _is_name(address)
        self.found = False  # the host name has an address of the requested IP version
        # The number of retries left after a refused key: one for each other spelling of the cookie,
        # or a single retry if the address includes the peer's public key.
        self.left = 1 if self.server_key else len(wire.keys) - 1
        self._dial()

    def _dial(self) -> None:
        """Open the socket. If that fails, close the link and notify the mesh in a later job."""
        self.since = self.wire.clock.now()
        made: list[Any] = []
        try:
            self.socket: Any = self.wire.dealer(self.rid, self.way.key)
            made.append(self.socket)
            if self.server_key:
                self.socket.curve_serverkey = z85.encode(bytes.fromhex(self.server_key))
            self.send: Callable[[bytes], None] = _sender(self.socket)
            self.socket.ipv6 = "[" in self.address or self.way.ipv6
            self.fd: int = self.socket.getsockopt(zmq.FD)
            self.monitor: zmq.Socket[bytes] = self.socket.get_monitor_socket(WATCHED | FOUND)
            made.append(self.monitor)
            self.monitor_fd = int(self.monitor.getsockopt(zmq.FD))
            self.socket.connect(self.address)
        except (zmq.ZMQError, ValueError) as error:
            for socket in made:
                socket.close(0)
            self.open = False
            # Any other error means that a peer or the user gave an invalid address.
            lacks_files = isinstance(error, zmq.ZMQError) and error.errno in NO_FILES
            why = f"cannot connect: {error}" if lacks_files else ""
            self.wire.later(0.0, lambda: self.wire.handler.closed(self, why))
        else:
            self.wire.watch(self)
            if self.named and not self.way.ipv6:
                socket = self.socket
                self.wire.later(LOOKUP_TIMEOUT, lambda: self._look_up(socket))

    def _look_up(self, socket: Any) -> None:
        """Try IPv6 if the host name has not been resolved to an IPv4 address so far."""
        with self.lock:
            if self.open and self.socket is socket and not self.found:
                self.way.ipv6 = True
                self.wire.drop(self)
                self._dial()

    def dial_anew(self) -> bool:
        """Connect again with the next key; False if all have been refused.

        No message is lost, because none has been sent so far.
        """
        self.way.key = (self.way.key + 1) % len(self.wire.keys)
        with self.lock:
            if not self.open or self.left == 0:
                return False
            self.left -= 1
            self.wire.drop(self)
            self._dial()
        return True

    def control(self, data: bytes) -> None:
        self.controls.append(data)
        self.send_controls()

    def send_controls(self) -> None:
        """Send the waiting control frames, in their order.

        The socket takes none before its handshake is over, and ``Wire.read_link`` is called then.
        Polling for that moment would take the processor from the handshakes themselves.
        """
        try:
            with self.lock:
                while self.controls and self.open:
                    self.send(self.controls[0])
                    if self.controls.popleft() == _direct.SWITCH and self.writer is not None:
                        self.send, self.is_direct = self.writer.send, True
                    self._check_input()
        except zmq.Again:
            if not self.controls_due:
                self.controls_due = True
                pause = RETRY_INTERVAL if self.ready else HANDSHAKE_RETRY_INTERVAL
                self.wire.later(pause, self._controls_again)

    def _controls_again(self) -> None:
        self.controls_due = False
        self.send_controls()

    def release(self) -> None:
        self.ready = True
        self.wire.poll_less(self)
        self.wire.dirty[self] = None

    def allow_direct(self) -> None:
        if packet_sockets.ARE_SUPPORTED:
            self.offer_at = BUSY_FRAMES

    def offer(self) -> None:
        """Offer a Unix socket to the peer, if the peer appears to be on this host."""
        self.offer_at = self.frames * OFFER_BACKOFF
        if self.listener is not None and self.listener.sockets:
            return  # the last offer still stands
        if self.open and self.ends is not None and _is_within_host(self.ends):
            self.listener = _direct.Listener(self, self.ends)

    def switch_to(self, socket: Any) -> None:
        """Send through this Unix socket as soon as ZeroMQ has accepted the ``SWITCH`` frame."""
        self.offer_at = inf
        self.writer = _direct.Writer(self, socket, zmq.Again)
        self.control(_direct.SWITCH)

    def push(self) -> None:
        """Send the queued frames on the calling thread."""
        while (self.outbox or self.stuck) and self.ready and self.open:
            if self.lock._is_owned():
                # A destructor has interrupted this thread while it was sending.
                self.wire.push(self)
                return
            if get_ident() == MAIN_THREAD:
                with self.lock:  # Ctrl-C cannot come between the lock and this block
                    try:
                        left = finish_first(self._turn)
                    except KeyboardInterrupt:
                        self.wire.push(self)  # the I/O thread sends what is left
                        raise
            elif self.lock.acquire(blocking=False):
                try:
                    left = self._turn()
                finally:
                    self.lock.release()
            else:
                # Another thread has the lock. One that sends checks the queue again afterwards.
                # The I/O thread must leave it to that, or it would poll without a pause.
                if not self.wire.serving.is_here():
                    self.wire.push(self)
                return
            if left == "more":
                self.wire.push(self)
                return
            if left == "full":
                self.wire.soon(self._slow)
                return

    def send_first(self, data: bytes) -> bool:
        items = self.outbox.items
        if self.lock._is_owned():  # a destructor has interrupted this thread while it was sending
            return False
        try:
            if not self.lock.acquire(blocking=False):
                return False
            if items.queue or items.lanes or self.stuck or not self.ready or not self.open:
                self.lock.release()
                return False
            self.send(b"D\x91" + data)  # a frame with an array of one signal
            self.outbox.traffic.sent += len(data) + 2
            self.frames += 1
            self.lock.release()
            self.used = True
            if not self.wire.poll_planned:
                self.wire.poll_later()
            if items.queue or items.lanes:  # another thread queued them, and found the lock taken
                self.push()
        except BaseException as error:  # Ctrl-C may come at any line; a frame is never sent in part
            try:
                self.lock.release()
            except RuntimeError:
                pass  # this thread did not hold it
            if isinstance(error, zmq.Again):
                return False
            self.wire.push(self)
            raise
        return True

    def send_after_turn(self, loop: Any) -> None:
        """Send the queue when the tasks that are ready on this thread's event loop have run.

        Their calls then share a frame. If the loop stops or a task blocks it, the next poll sends.
        """
        if self.sending_loop is not loop:
            self.sending_loop = loop
            loop.call_soon(self.send_for_loop)
        self.used = True
        if not self.wire.poll_planned:
            self.wire.poll_later()

    def send_for_loop(self) -> None:
        """Send what waits for the end of an event loop's turn."""
        self.sending_loop = None
        self.push()

    def _turn(self) -> Literal["none", "more", "full"]:
        """Send some frames, unless the link is closed. The lock is held."""
        if not self.open:
            return "none"
        left = self._flush()
        self.used = True
        self.wire.poll_later()
        return left

    def _slow(self) -> None:
        """Send again when there is room, or after a while, because the connection is full."""
        if self.is_direct and self.writer is not None:
            self.writer.await_room()
        else:
            self.wire.poll_more(self)
        if not self.retrying:
            self.retrying = True
            self.wire.later(RETRY_INTERVAL, self._again)

    def _again(self) -> None:
        self.retrying = False
        self.push()

    def _flush(self) -> Literal["none", "more", "full"]:
        """Send some frames. Return what is left, or "full". The lock is held."""
        for _ in range(FRAMES_PER_TURN):
            if self.stuck is None:
                self.stuck = self.outbox.frame()
                if self.stuck is None:
                    return "none"
            try:
                self.send(self.stuck)
            except zmq.Again:
                return "full"
            sent, self.stuck = self.stuck, None
            self.frames += 1
            if len(sent) > PIECE_BYTES and not self.is_direct:
                self._pad()
        return "more"

    def _pad(self) -> None:
        """Send ticks behind a piece, so that libzmq buffers only ``PIPE_PIECES`` of them.

        libzmq counts frames and not bytes, and a lower ``PIPE_FRAMES`` slows down each call.
        """
        with suppress(zmq.Again):
            for _ in range(PIPE_FRAMES // PIPE_PIECES - 1):
                self.send(b"T")

    def _check_input(self) -> None:
        """Read the socket soon if a send has consumed the event of input. The lock is held."""
        if _brings(self.socket):
            self.wire.soon(lambda: self.wire.read_link(self))

    def receive(self) -> bytes | None:
        """The next frame that the peer sent back; None if there is none."""
        with self.lock:
            if not _brings(self.socket):
                return None
            data: bytes = self.socket.recv(zmq.NOBLOCK)
        return data

    def close(self) -> None:
        with self.lock:
            was_open, self.open = self.open, False
            if was_open:
                self.wire.drop(self)
            if self.listener is not None:
                self.listener.close()
            if self.writer is not None:
                self.writer.close()
            if self.way == DialSettings():
                self.wire.ways.pop(self.address, None)  # it holds only the defaults


class Wire:
    def __init__(
        self,
        node: Node,
        options: "MeshOptions",
        keys: Sequence[Callable[[], bytes]],
        handler: Handler,
    ) -> None:
        """``keys`` derive the node's secret, and then those of the cookie's other spellings."""
        self.listing = options.listing
        self.seeks_port = options.seeks_port
        self.sched = node.cluster
        self.serving = Serving(self, node.cluster, node.user)
        self.clock = node.clock
        self.handler = handler
        self.tick = options.net_ticktime
        self.handshake_timeout = options.timings.handshake_timeout
        self.keys = keys
        self.pairs: dict[int, tuple[bytes, bytes]] = {}
        self.public = self.pair(0)[1]
        self.events = new_poll()
        self.workers: dict[int, Callable[[], Any]] = {}  # called on an event, by descriptor
        self.links: dict[ZeroLink, None] = {}
        self.unread: list[Callable[[], Any]] = []  # readers that go on in the next turn
        self.poll_planned = False  # whether a poll of the links in use is planned
        self.ways: dict[str, DialSettings] = {}
        self.jobs: deque[Callable[[], None]] = deque()
        self.alarms: list[tuple[float, int, Callable[[], None]]] = []
        self.sequence = 0
        self.dirty: dict[ZeroLink, None] = {}
        self.port = 0
        self.refusals = Refusals(self.later, options.timings.refusal_pause, handler.on_refusal)
        self.readers = _direct.Readers(self)
        self.exit_watch = KernelExitWatch(self)
        self._begun = self._over = False
        self._own: list[Any] = []
        self._receiver: libzmq.Receiver | None = None
        _check_files()
        self._waker = Waker()
        self.context = zmq.Context()
        try:
            self._open()
        except BaseException as error:
            self.close_all()
            if isinstance(error, zmq.ZMQError):
                raise NodeError(f"the node's sockets cannot be opened: {error}") from error
            raise

    def _open(self) -> None:
        self.context.set(zmq.MAX_SOCKETS, 4096)
        # A ROUTER can answer out of order, so checking an unknown key delays no other handshake.
        self.zap = self._socket(zmq.ROUTER)
        self.zap.bind(ZAP)
        self.accept_monitor = self._socket(zmq.PAIR)
        self.accept_monitor.rcvhwm = 0
        self.router = self._protected(self._socket(zmq.ROUTER), 0)
        lib = _libzmq()
        self._receiver = None if lib is None else libzmq.Receiver(lib, self.router, _error)
        self._receive: Callable[[], bytes] = (
            partial(self.router.recv, NOBLOCK) if self._receiver is None else self._receiver.receive
        )
        self.router.curve_server = True
        self.router.rcvhwm = PIPE_FRAMES
        self.router.zap_domain = b"otpy"
        self.router.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)
        self.router.backlog = 1024
        self.router.monitor(ACCEPT_MONITOR, ACCEPT_EVENTS)
        self.accept_monitor.connect(ACCEPT_MONITOR)
        self._poll(self.router.getsockopt(zmq.FD), self.read_router)
        self._poll(self.zap.getsockopt(zmq.FD), self._authenticate)
        self._poll(self.accept_monitor.getsockopt(zmq.FD), self._read_accept_events)
        self._poll(self._waker.fd, self._waker.quiet)

    def _poll(self, fd: int, read: Callable[[], Any]) -> None:
        """Call ``read`` in the next turn, and whenever the file descriptor is readable."""
        self.poll_for(fd, READABLE, read)
        self.unread.append(read)

    def poll_for(self, fd: int, events: int, work: Callable[[], Any]) -> None:
        """Call ``work`` whenever one of these events has occurred on the file descriptor."""
        self.workers[fd] = work
        self.events.register(fd, events)

    def poll_no_more(self, fd: int) -> None:
        del self.workers[fd]
        self.events.unregister(fd)

    def _socket(self, kind: int) -> Any:
        made = self.context.socket(kind)
        self._own.append(made)
        return made

    def pair(self, number: int) -> tuple[bytes, bytes]:
        """The secret and the public key of a spelling, derived when first needed."""
        if number not in self.pairs:
            secret = z85.encode(self.keys[number]())
            self.pairs[number] = secret, zmq.curve_public(secret)
        return self.pairs[number]

    def _protected(self, socket: Any, key: int) -> Any:
        socket.curve_secretkey, socket.curve_publickey = self.pair(key)
        socket.linger = 0
        socket.sndbuf = socket.rcvbuf = SOCKET_BUFFER
        socket.sndhwm = socket.rcvhwm = 4096
        socket.maxmsgsize = MAX_FRAME
        socket.handshake_ivl = int(self.handshake_timeout * 1000)
        # ZMTP heartbeats are off, because libzmq 4.3.5 aborts the program if one falls due on a
        # broken connection whose input was held back (stream_engine_base.cpp, out_event). The
        # ticks of the mesh detect a dead host. TCP keepalive ends the connections that it opened.
        socket.tcp_keepalive = 1
        socket.tcp_keepalive_idle = socket.tcp_keepalive_intvl = max(1, int(self.tick))
        socket.tcp_keepalive_cnt = 4
        return socket

    def dealer(self, rid: bytes, key: int) -> Any:
        """A socket for one connection attempt to a node with that key."""
        socket = self._protected(self.context.socket(zmq.DEALER), key)
        socket.curve_serverkey = self.pair(key)[1]
        socket.routing_id = rid
        socket.sndhwm = PIPE_FRAMES
        socket.reconnect_ivl = -1
        socket.immediate = 1
        return socket

    def bind(self, host: str, port: int) -> int:
        """Listen and return the port. Raises ``AddressInUse``, or another ``NodeError``."""
        # libzmq first takes each host but "*" for the name of an interface, even an address.
        if host != "*" and (denied := fatal_listing_error()):
            self.close_all()
            raise NoNetlink(f"cannot listen on {host}: {NEEDS_NETLINK.format(denied.strerror)}")
        self.router.ipv6 = ":" in host
        try:
            try:
                self.port = self._bind(host, port)
            except zmq.ZMQError as error:
                if error.errno == zmq.EADDRINUSE or not _is_name(tcp(host, port)):
                    raise
                self.router.ipv6 = True  # the name may have only an IPv6 address
                self.port = self._bind(host, port)
        except zmq.ZMQError as error:
            self.close_all()
            kind = AddressInUse if error.errno == zmq.EADDRINUSE else NodeError
            advice = BEHIND_NAT if self.listing is not None and kind is NodeError else ""
            raise kind(f"cannot listen on {host}, port {port}: {error}{advice}") from None
        return self.port

    def _bind(self, host: str, port: int) -> int:
        if port == 0:
            return int(self.router.bind_to_random_port(tcp(host, 0).removesuffix(":0")))
        while True:
            try:
                self.router.bind(tcp(host, port))
            except zmq.ZMQError as error:
                if not (self.seeks_port and error.errno == zmq.EADDRINUSE and port < MAX_PORT):
                    raise
                port += 1
            else:
                return port

    def start(self, name: str) -> None:
        self.refusals.node = name
        self.sched.begin()
        self._begun = True
        self.serving.begin()

    # From any thread.

    def soon(self, job: Callable[[], None]) -> None:
        self.jobs.append(job)
        self.serving.wakeup()

    def push(self, link: Any) -> None:
        """Let the I/O thread send the queue of a link."""
        self.dirty[link] = None
        self.serving.wakeup()

    def send(self, link: Any) -> None:
        link.push()

    def wake(self) -> None:
        self._waker.wakeup()

    def stop(self, last: Callable[[], None] | None = None, timeout: float = 2.0) -> None:
        if not self._begun:
            self.close_all()
        elif not self._over:
            ended = threading.Event()
            if last is not None:
                self.soon(last)
            self.soon(lambda: self._end(ended))
            if not (self.serving.is_here() or THREAD.sched is self.sched):
                ended.wait(timeout)

    # On the I/O thread.

    def later(self, seconds: float, job: Callable[[], None]) -> None:
        self.sequence += 1
        heapq.heappush(self.alarms, (self.clock.now() + seconds, self.sequence, job))

    def connect(self, address: str, lock: OutboxLock) -> ZeroLink:
        # libzmq reserves ids that begin with a zero byte.
        return ZeroLink(self, address, b"\1" + os.urandom(11), lock)

    def watch(self, link: ZeroLink) -> None:
        self.links[link] = None
        self.poll_more(link)
        self._poll(link.monitor_fd, lambda: self._read_monitor(link))

    def drop(self, link: ZeroLink) -> None:
        """Close the sockets of a link and stop polling them. The link's lock is held."""
        self.poll_less(link)
        self.poll_no_more(link.monitor_fd)
        self.links.pop(link, None)
        self.dirty.pop(link, None)
        link.socket.disable_monitor()
        link.monitor.close(0)
        link.socket.close(0)

    def poll_more(self, link: ZeroLink) -> None:
        """Read a link as soon as its peer answers or takes frames."""
        if link.open and not link.polled:
            link.polled = True
            self._poll(link.fd, lambda: self.read_link(link))

    def poll_less(self, link: ZeroLink) -> None:
        """Poll a link only now and then."""
        if link.polled:
            link.polled = False
            self.poll_no_more(link.fd)

    def poll_later(self) -> None:
        """Poll the links that are in use soon; called by any thread that sends."""
        if not self.poll_planned:
            plan = partial(self.later, POLL_INTERVAL, self._poll_links)
            try:
                self.poll_planned = True
                self.soon(plan)
            except BaseException:  # Ctrl-C, maybe before the job was queued
                self.soon(plan)
                raise

    def _poll_links(self) -> None:
        self.poll_planned = False
        for link in list(self.links):
            if link.used:
                link.used = False
                link.send_for_loop()
                self.read_link(link)
                if link.frames >= link.offer_at:
                    link.offer()

    def answer(self, rid: bytes, data: bytes) -> None:
        try:
            self.router.send_multipart([rid, data], zmq.NOBLOCK)
        except zmq.Again:
            pass  # the frame may be lost, because the peer asks again
        self.unread.append(self.read_router)

    def has_work(self) -> bool:
        """Return whether something can be done without waiting for an event."""
        if self.unread or self.jobs:
            return True
        return bool(self.dirty and any(link.ready for link in list(self.dirty)))

    def poll(self, seconds: float) -> list[tuple[int, int]]:
        if not 0.0 <= seconds < 1.0:
            seconds = 1.0
        if self.alarms:
            seconds = max(0.0, min(seconds, self.alarms[0][0] - self.clock.now()))
        return self.events.poll(ceil(seconds * 1000))

    def serve(self, events: list[tuple[int, int]]) -> None:
        if self.readers.switched:
            self._guarded(self.readers.read, events)
        if self.unread:
            unread, self.unread = self.unread, []
            for read in unread:
                self._guarded(read)
        for fd, _ in events:
            if (work := self.workers.get(fd)) is not None:  # else an earlier one has closed it
                self._guarded(work)
        if self.jobs or self.dirty or (self.alarms and self.alarms[0][0] <= self.clock.now()):
            self._guarded(self._work)

    def _guarded(self, work: Callable[..., object], *args: Any) -> None:
        try:
            work(*args)
        except BaseException as error:  # a job or frame that fails must not stop the mesh
            if ends_caller(error):
                raise
            LOG.exception("a job of the I/O thread failed")

    def _work(self) -> None:
        now = self.clock.now()
        while self.alarms and self.alarms[0][0] <= now:
            heapq.heappop(self.alarms)[2]()
        while self.jobs:
            self.jobs.popleft()()
        for link in list(self.dirty):
            if link.ready or not link.open:
                self.dirty.pop(link, None)
                link.push()

    def read_router(self) -> bool:
        """Deliver incoming frames for about ``READ_TURN_TIME``. Return whether none is left."""
        router, receive, until = self.router, self._receive, 0.0
        while True:
            try:
                peer = receive()
            except zmq.Again:
                return True
            data = receive()
            more = _brings(router)  # other messages, or further parts of this one
            if more and router.getsockopt(RCVMORE):
                while router.getsockopt(RCVMORE):
                    receive()
                more = _brings(router)
            else:
                self.serving.catch_up()
                self.handler.on_inbound(peer, data)
            if not more:
                return True
            now = self.clock.now()
            until = until or now + READ_TURN_TIME
            if now > until:
                self.unread.append(self.read_router)
                return False

    def read_link(self, link: ZeroLink) -> None:
        while link.open:
            data = link.receive()
            if data is None:
                break
            if link.ready:
                # Deliver the peer's earlier frames first, because this reply may be a goodbye.
                self.read_router()
            self.handler.on_reply(link, data)
        if link.controls:
            link.send_controls()
        if link.stuck is not None:
            link.push()  # the event may mean that the connection is no longer full
        elif link.ready:
            self.poll_less(link)

    def _read_monitor(self, link: ZeroLink) -> None:
        monitor = link.monitor
        while link.open and link.monitor is monitor and _brings(monitor):
            event, descriptor = _event(monitor)
            if event & FOUND:
                link.found = True
                if event == zmq.EVENT_CONNECTED:
                    link.accepted, link.ends = True, ends_of(descriptor)
            else:
                self._failed(link, event)

    def _failed(self, link: ZeroLink, event: int) -> None:
        """Try the next way to a node whose connection has failed, or give the link up."""
        why = ""
        if event in (zmq.EVENT_CLOSED, zmq.EVENT_CONNECT_RETRIED):
            resolved = link.found or not link.named
            link.refused = resolved and self.clock.now() - link.since < REFUSAL_TIME
            if link.named:
                link.way.ipv6 = not link.way.ipv6  # the node may listen only on the other version
        elif event != zmq.EVENT_DISCONNECTED:
            # A node with another key closes the connection without an answer. So does a node that
            # is killed, but then the next attempt finds no listener.
            if self.clock.now() - link.since >= self.handshake_timeout:
                why = BUSY.format(self.handshake_timeout)
            elif link.server_key and event == zmq.EVENT_HANDSHAKE_FAILED_AUTH:
                why = KEY_REFUSED
            elif link.dial_anew():
                return
            elif link.server_key:
                # The node with this key has ended, and another node may have taken its port.
                link.refused = self.clock.now() - link.since < REFUSAL_TIME
            else:
                why = SHUT_OUT
        self.lose(link, why)

    def lose(self, link: ZeroLink, refused: str = "") -> None:
        """Give up a link whose connection or Unix socket has failed."""
        self._lost(link, refused, self.clock.now() + LAST_FRAMES_TIMEOUT)

    def _read_accept_events(self) -> None:
        while _brings(self.accept_monitor):
            event, value = _event(self.accept_monitor)
            if event == zmq.EVENT_ACCEPTED:
                self.refusals.accepted(value, self.port)
            elif event == zmq.EVENT_DISCONNECTED:
                self.refusals.closed(value)
            elif value != NOT_ITS_KEY:
                self.refusals.failed(STRANGER)
            elif self.listing is None:
                # With a node table, this error is not logged, because it only means that the
                # dialing node expected an earlier node on this port.
                self.refusals.failed(WRONG_COOKIE)

    def _lost(self, link: ZeroLink, refused: str, until: float) -> None:
        """Notify the mesh of a lost link after delivering every frame that arrived before.

        If other peers send without a pause, there are always more frames, so ``until`` limits
        the wait. Each turn is a job of its own, so that ticks and other links are served as well.
        """
        if not link.open:
            return
        whole = self.read_router() or self.clock.now() > until
        if not link.open:
            return
        if whole:
            self.handler.closed(link, refused)
        else:
            self.later(0.0, lambda: self._lost(link, refused, until))

    def _authenticate(self) -> None:
        while _brings(self.zap):
            request = self.zap.recv_multipart()
            parts = request[2:]  # skip the ROUTER's routing envelope
            key = parts[6] if len(parts) > 6 and parts[5] == b"CURVE" else b""
            if self.listing is None:
                self._answer_key(request, None if key == z85.decode(self.public) else WRONG_COOKIE)
            else:
                self.listing.check_key(key.hex(), partial(self._answer_key, request))

    def _answer_key(self, request: list[bytes], refusal: str | None) -> None:
        """Answer an authentication request: accept the key if ``refusal`` is None, else refuse."""
        code, text = (b"200", b"OK") if refusal is None else (b"400", b"wrong cookie")
        host = plain_host(request[5].decode("ascii", "replace"))
        if refusal is None:
            self._read_accept_events()  # first record earlier refusals, of another spelling
            self.refusals.let_in(host)
        else:
            self.refusals.refused(host, refusal)
        self.zap.send_multipart([*request[:4], code, text, b"", b""])
        # Check for more requests, because sending may have cleared the socket's readable event.
        self.unread.append(self._authenticate)

    def _end(self, ended: threading.Event) -> None:
        if not self._over:
            self._over = True
            while self.jobs:
                self._guarded(self.jobs.popleft())
            self.serving.end()
            self.close_all()
        ended.set()

    def close_all(self) -> None:
        """Close every socket. A second call does nothing."""
        if self.context.closed:
            return
        for link in list(self.links):
            link.close()
        for rid in list(self.readers.sockets):
            self.readers.close(rid)
        self.exit_watch.close()
        self.refusals.end()
        for socket in reversed(self._own):
            # The ROUTER is closed before the sockets that check its keys and read its monitor.
            if socket.type == zmq.ROUTER and socket is not self.zap:
                socket.disable_monitor()
            socket.close(0)
        if self._receiver is not None:
            self._receiver.close()
        self.context.term()
        self._waker.close()


def _check_files() -> None:
    """Raise ``NodeError`` unless the node can open as many files as it needs to start."""
    opened: list[int] = []
    try:
        for _ in range(FREE_FILES):
            opened.append(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        raise NodeError(
            f"a node needs {FREE_FILES} files that it may open, and there are {len(opened)}: "
            f"{with_remedy(error)}"
        ) from error
    finally:
        for file in opened:
            os.close(file)
