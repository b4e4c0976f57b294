"""The signals from one peer, and the order in which they are delivered.

A large message is read in steps (``reading.py``), between which the I/O thread does its other
work. Signals that may overtake the message are delivered at once. Signals from one process to
another keep their order, so they wait until the message before them has been read
(``_machines/interleaving.py``). Signals without a sender, such as an answer, wait as well if they
are for the same process.

A message is read on another thread if reading it runs code of a user's class, such as ``__eq__``
of a dict key (``codec/class_code.py``). That code may wait for a long time. Later signals wait
for the message as they wait for a large one.

At the end of a session, messages that have not been read are lost, except those that can be read
in a moment. The end cannot wait, because processes are notified of it, and no signal of the
session may arrive after that.
"""

import gc
import threading
from collections.abc import Callable, Generator
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from otpy._distribution._machines.interleaving import Entry, LargeMessage, SendQueue
from otpy._distribution.codec import DecodeError, Unreadable, open_payload
from otpy._distribution.codec.format import PLAIN, RunsCode, why_unreadable
from otpy._distribution.codec.salvaging import salvaged_bytes
from otpy._distribution.codec.unpacking import Unpacking
from otpy._distribution.fragments import MIN_FREE_MEMORY, Assembly, FragmentError, Growing, Whole
from otpy._distribution.frames import PAYLOAD, Stream, open_signal, read_frame
from otpy._distribution.reading import reading, signal_around
from otpy._distribution.transport import Transport
from otpy._runtime._current import ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.process_state import Cast, TaskAlias
from otpy._runtime.spawning import undefined
from otpy._runtime.unreadable import Acceptors, UnreadMessage
from otpy._system import clocks
from otpy.terms.errors import NodeStopped
from otpy.terms.names import At
from otpy.terms.pid import Ref
from otpy.terms.signals import (
    CallSignal,
    CastSignal,
    DownSignal,
    ExitSignal,
    Message,
    ReplySignal,
    Signal,
    SpawnedSignal,
    SpawnSignal,
)
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy._distribution.renaming import Renamer

# Relies on internals of CPython: the garbage collector's third threshold prevents full collections.
# If that changes, large messages and the last saves of a stop take longer.
# tests/distribution/test_inbox.py checks only the threshold, so also run the benchmark
# remote_beside_rows.

LOG = logger("otpy.mesh")
PIECE = ord("F")
LAST_WAIT = 0.1  # seconds after the end of a session for messages that other threads read
NO_THREAD = 0.1  # seconds until the next attempt when the system has no more threads
NO_FULL_COLLECTION = 1_000_003  # the garbage collector's third threshold while a message is read


def pause_full_collections() -> tuple[int, int, int] | None:
    """Turn full garbage collections off. Return the former thresholds; None if they were off."""
    thresholds = gc.get_threshold()
    if thresholds[2] == NO_FULL_COLLECTION:
        return None
    gc.set_threshold(*thresholds[:2], NO_FULL_COLLECTION)
    return thresholds


def opened(held: Signal | Stream, shared: bool = False) -> Signal | Stream:
    """Unpack the payload of a signal, or those of a run of messages.

    Raises ``RunsCode`` on a ``shared`` thread. The signal is then unchanged.
    """
    if type(held) is not Stream:
        return open_signal(held, shared)  # type: ignore[arg-type]  # no Stream
    if PLAIN.issuperset(map(type_of, held.bodies)):
        return held
    bodies = [body if type(body) in PLAIN else open_payload(body, shared) for body in held.bodies]
    msgspec.structs.force_setattr(held, "bodies", bodies)
    return held


def hand_in(node: Node, peer: str, held: Signal | Stream) -> None:
    """Deliver an unpacked signal, or a run of messages, which enters its mailbox atomically."""
    try:
        if isinstance(held, Stream):
            node.delivery.inbound_items(held.sender, held.dest, _items_of(node, peer, held))
        elif (name := PAYLOAD.get(type(held))) and type(getattr(held, name)) is Unreadable:
            _hand_in_unreadable(node, peer, held)
        else:
            node.delivery.inbound(held)
    except NodeStopped:
        pass  # a request to spawn came too late; its sender learns that the connection has ended
    except BaseException as error:  # a bad signal must not end the I/O thread and with it the node
        if ends_caller(error):
            raise
        LOG.exception("%s: a signal of %s could not be handed in", node.name, peer)


def _items_of(node: Node, peer: str, stream: Stream) -> list[Any]:
    items = stream.bodies
    if Unreadable in set(map(type_of, items)):
        items = list[Any]()
        for body in stream.bodies:
            items += _in_place_of(node, peer, stream, body) if type(body) is Unreadable else [body]
    return [*map(Cast, items)] if stream.cast else items


def _in_place_of(
    node: Node, peer: str, held: Stream | Message | CastSignal, body: Unreadable
) -> list[UnreadMessage]:
    """Return an unreadable message for a receiver that accepts it; else log that it is dropped."""
    node.events.emit("message_unreadable", peer=peer, why=body.why)
    cast = held.cast if isinstance(held, Stream) else isinstance(held, CastSignal)
    dest = held.dest if isinstance(held.dest, Ref) else node.delivery.leads_to(held.dest)
    if not cast and body.salvage is not None and dest in node.own(Acceptors).table:
        return [UnreadMessage(dest, peer, body.why, body.salvage)]
    LOG.error("%s: %s of %s: %s", node.name, "cast" if cast else "message", peer, body.why)
    if isinstance(dest, Ref):
        _fail_task(node, dest, body.why)
    return []


def _fail_task(node: Node, alias: Ref, why: str) -> None:
    """Notify the owner of a task whose result is unreadable; the task itself ends normally."""
    pid = node.delivery.leads_to(alias)
    owner = None if pid is None else node.procs.get(pid)
    if owner is not None and isinstance((owner.aliases or {}).get(alias), TaskAlias):
        node.delivery.inbound(DownSignal(owner.pid, alias, ("unreadable", why)))


def _hand_in_unreadable(node: Node, peer: str, signal: Any) -> None:
    """Handle a signal whose payload cannot be read here, and log the reason.

    The reason replaces the payload of an exit, a monitor's message or an answer. A call fails with
    the reason, and a requested process ends with it. A message or cast is dropped, unless its
    receiver accepts an ``UnreadMessage``.
    """
    why: str
    match signal:
        case (
            ExitSignal(reason=Unreadable(why))
            | DownSignal(reason=Unreadable(why))
            | SpawnedSignal(reason=Unreadable(why))
        ):
            node.delivery.inbound(msgspec.structs.replace(signal, reason=("unreadable", why)))
        case ReplySignal(dest, ref, _, Unreadable(why), dead):
            node.delivery.inbound(ReplySignal(dest, ref, False, ("unreadable", why), dead))
        case SpawnSignal(args=Unreadable(why)):
            node.delivery.inbound(msgspec.structs.replace(signal, args=(undefined, (why,))))
        case CallSignal(sender, _, ref, _, Unreadable(why)):
            node.delivery.signal(ReplySignal(sender, ref, False, ("unreadable", why)))
        case Message(body=Unreadable() as body) | CastSignal(request=Unreadable() as body):
            for unread in _in_place_of(node, peer, signal, body):
                node.delivery.inbound(msgspec.structs.replace(signal, body=unread))
            return
        case _:
            raise AssertionError(f"{signal!r} carries nothing unreadable")
    LOG.error("%s: %s of %s: %s", node.name, type(signal).__name__, peer, why)


class DeferredSignal:
    """A signal that another thread reads."""

    def __init__(self, held: Signal | Stream) -> None:
        self.signal = held
        self.away = True  # until it has been read

    def read(self) -> None:
        """Unpack the payload, on a thread that may wait."""
        self.signal = opened(self.signal)

    def step(self) -> bool:
        return True

    def hand_in(self, node: Node, peer: str) -> None:
        hand_in(node, peer, self.signal)


class Large:
    """A large message that is being read."""

    def __init__(self, whole: Whole, names: "Renamer | None", shared: bool) -> None:
        first = whole.buffers[0]
        self.signal, at = signal_around(first, whole.last or first)
        if names is not None:
            names.inward(self.signal)
        self.size = whole.size
        self.at = 0  # position up to which it has been read
        self.parts = whole.buffers[1:]
        self.value: Any = Unreadable("no memory for it")
        self.begin: Callable[[Unpacking], Generator[int, None, Any]] | None = None
        self.steps: Generator[int, None, Any] | None = None
        self.salvage: Callable[[], Any] | None = None  # for a message, whose payload comes last
        self.away = False  # true while another thread reads it
        if not whole.last:
            homeward = names.homeward if names is not None else None
            self.begin = partial(reading, first, at, homeward)
            self.salvage = partial(salvaged_bytes, memoryview(first)[at:], self.parts, homeward)
            self._begin(shared)

    def _begin(self, shared: bool) -> None:
        assert self.begin is not None
        reader = Unpacking()
        reader.parts, reader.shared = self.parts, shared
        self.steps = self.begin(reader)

    def read(self) -> None:
        """Read the message from its beginning, on a thread that may wait."""
        self._begin(False)
        while not self.step():
            pass

    def step(self) -> bool:
        """Read the values of one step. Returns whether that was the last step.

        Raises ``RunsCode`` on a shared thread.
        """
        if self.steps is None:
            return True
        try:
            Growing(MIN_FREE_MEMORY)
            self.at = next(self.steps)
            return False
        except StopIteration as end:
            self.end(end.value)
        except RunsCode:
            raise
        except BaseException as error:  # hostile bytes may break anything
            if ends_caller(error):
                raise
            salvage = None if isinstance(error, MemoryError) else self.salvage
            self.end(Unreadable(why_unreadable(error), salvage))
        return True

    def end(self, value: Any) -> None:
        self.value, self.begin, self.steps, self.parts = value, None, None, []
        self.salvage = None

    def hand_in(self, node: Node, peer: str) -> None:
        if isinstance(self.signal, Stream):
            msgspec.structs.force_setattr(self.signal, "bodies", [self.value])
        else:
            msgspec.structs.force_setattr(self.signal, PAYLOAD[type(self.signal)], self.value)
        hand_in(node, peer, self.signal)
        self.value = None


class Inbox:
    """The incoming signals of one session. It is used only on the I/O thread."""

    longest_backlog = 16 << 20  # bytes that may wait; above it, reading keeps up with the input
    last_steps = 200  # reading steps after the session's end, each of less than a millisecond

    def __init__(self, node: Node, peer: str, wire: Transport, names: "Renamer | None") -> None:
        self.node = node
        self.peer = peer
        self.wire = wire
        self.names = names
        self.shared = not node.simulated  # whether other work waits for the I/O thread
        self.assembly = Assembly()
        self.lanes: SendQueue[Large | DeferredSignal | Signal | Stream] = SendQueue()
        self.backlog = 0  # bytes of the messages being read and of the signals waiting for them
        self.reading = False  # true while jobs of the I/O thread read large messages
        self.was_read = threading.Event()  # set when another thread has read a message
        self.collecting: tuple[int, int, int] | None = None  # thresholds of the garbage collector

    def take(self, frame: memoryview) -> None:
        """Take a frame. Raises ``DecodeError`` for one that is not of this protocol."""
        if frame[0] == PIECE:
            self._take_piece(frame)
        else:
            for held in read_frame(frame[1:]):
                if self.names is not None:
                    self.names.inward(held)
                try:
                    item = opened(held, self.shared)
                except RunsCode:
                    deferred = DeferredSignal(held)
                    self._read_apart(deferred)
                    self._take_signal(held, deferred, len(frame))
                    continue
                if self.lanes.lanes:
                    self._take_signal(held, item, len(frame))
                else:
                    hand_in(self.node, self.peer, item)
        if self.backlog > self.longest_backlog:
            self._keep_up(len(frame))

    def _take_signal(
        self, held: Signal | Stream, item: DeferredSignal | Signal | Stream, size: int
    ) -> None:
        """Queue a signal that may have to wait for a message that is being read."""
        if self.lanes.add(self._entry(held, item)):
            self._hand_in_small()
        else:
            self.backlog += size // 8  # about: a frame has several

    def _take_piece(self, frame: memoryview) -> None:
        try:
            whole = self.assembly.add(frame)
        except FragmentError as error:
            raise DecodeError(str(error)) from None
        if whole is None:
            return
        large = Large(whole, self.names, self.shared)
        del whole
        if self._to_nobody(large):
            large.end(None)
            large.hand_in(self.node, self.peer)
            return
        self.backlog += large.size
        self.lanes.add(self._entry(large.signal, large))
        # A message of only a few values, such as a long bytes object, is delivered at once.
        if not self.reading and not self._step():
            self.reading = True
            # Each full collection would stop the program, and examine every new object again.
            self.collecting = pause_full_collections() or self.collecting
            self.wire.later(0.0, self._go_on)

    def _entry(self, held: Signal | Stream, item: Any) -> Entry[Any]:
        """The queue entry of an item, which keeps the order between two processes."""
        dest: Any = held.dest
        if type(held) is not SpawnSignal:
            dest = self.node.delivery.leads_to(dest) or dest
        sender = getattr(held, "sender", None)
        pair = None if sender is None else (sender, dest)
        return Entry(item, pair, dest, pid=True, large=type(item) in (Large, DeferredSignal))

    def _to_nobody(self, large: Large) -> bool:
        """Return whether no process can receive the message.

        A message to a name is addressed to the process that holds the name now.
        """
        signal: Any = large.signal
        if type(signal) is SpawnSignal:
            return False
        pid = self.node.delivery.leads_to(signal.dest)
        if pid is not None and type(signal.dest) is At:
            msgspec.structs.force_setattr(signal, "dest", pid)
        return pid is None

    def _go_on(self) -> None:
        if self._step():
            self.reading = False
        else:
            self.wire.later(0.0, self._go_on)

    def _read_apart(self, item: Large | DeferredSignal) -> None:
        item.away = True

        def read() -> None:
            try:
                item.read()
            finally:
                item.away = False
                self.was_read.set()
                self.wire.soon(self._deliver)

        try:
            self.node.pool.submit(read)
        except RuntimeError:  # no more threads
            self.wire.later(NO_THREAD, lambda: self._read_apart(item))

    def _deliver(self) -> None:
        """Go on after another thread has read a message."""
        if not self.reading:
            self.reading = True
            self._go_on()

    def _turn(self) -> LargeMessage[Any] | None:
        """Return a lane whose message can be read on or delivered here, or None."""
        for _ in self.lanes.lanes:
            lane: LargeMessage[Any] | None = self.lanes.turn()
            if lane is not None and not lane.item.away:
                return lane
        return None

    def _step(self) -> bool:
        """Read one step; deliver the message if it is complete. Returns whether none is left.

        Messages that other threads read do not count.
        """
        lane = self._turn()
        if lane is not None:
            item: Large | DeferredSignal = lane.item
            if type(item) is Large and self._to_nobody(item):
                item.end(None)
            try:
                complete = item.step()
            except RunsCode:
                self._read_apart(item)
                return False
            if complete:
                if type(item) is Large:
                    self.backlog -= item.size
                item.hand_in(self.node, self.peer)
                self.lanes.done(lane)
                self._hand_in_small()
            if self.lanes.lanes:
                return False
            self.backlog = 0
        self._resume_collections()
        return True

    def _hand_in_small(self) -> None:
        while self.lanes.queue:
            held: Any = self.lanes.pop()
            hand_in(self.node, self.peer, held)

    def _keep_up(self, size: int) -> None:
        """Read about ``size`` bytes, because a fast sender would otherwise fill the memory."""
        while size > 0 and self.lanes.lanes:
            lane = self.lanes.lanes[0]
            before = lane.item.at if isinstance(lane.item, Large) else 0
            if self._step():
                return
            after = lane.item.at if isinstance(lane.item, Large) else 0
            size -= max(after - before, 1024)

    def close(self) -> None:
        """End the session. Messages that can be read in a moment are still delivered."""
        last = clocks.monotonic() + LAST_WAIT
        for _ in range(self.last_steps):
            self.was_read.clear()
            if self._step() and not (
                self.lanes.lanes and self.was_read.wait(max(0.0, last - clocks.monotonic()))
            ):
                break
        self.lanes = SendQueue()
        self.assembly = Assembly()
        self._resume_collections()

    def _resume_collections(self) -> None:
        if self.collecting is not None:
            if gc.get_threshold()[2] == NO_FULL_COLLECTION:
                gc.set_threshold(*self.collecting)
            self.collecting = None
