"""The connection with one other node.

Each of the two nodes opens a link to the other. The session begins when both nodes have accepted
the other one's link, and ends with either link: ``_machines/session.py`` decides this.
After each end, and after each failed attempt, the node tries again as long as there is a reason to
(``Connection._is_sought``). Signals that are sent in the meantime wait for the next session.

Everything runs on the I/O thread.
"""

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, assert_never

from otpy._distribution import handshake
from otpy._distribution._machines.base_names import Named
from otpy._distribution._machines.dialing import Failure
from otpy._distribution._machines.session import Deliver, Down, Effect, Frame, Session, Up
from otpy._distribution.codec import DecodeError
from otpy._distribution.codec.format import Buffer
from otpy._distribution.inbox import Inbox
from otpy._distribution.outbox import BUSY_LIMIT
from otpy._distribution.transport import Link
from otpy._runtime.counts import Traffic
from otpy._runtime.logger import logger
from otpy.terms._doubling import Doubling
from otpy.terms.pid import Creation, Pid
from otpy.terms.signals import Signal

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh

LOG = logger("otpy.mesh")
# What the log adds to the reasons for the end of a session.
EXPLAINED = {
    "bye": ": it has stopped or disconnected",
    "connection_closed": ": its program has ended, or the network has failed",
    "net_tick_timeout": ": no sign of life from it",
}
# The first and the longest pause between attempts to connect, in seconds. Each pause is twice as
# long as the one before, and jitter then changes it by up to a half.
PAUSES = Doubling(0.01, 1.0)
# Seconds after which an unanswered attempt stops counting toward the limit on concurrent
# handshakes.
ACCEPT_TIME = 0.25


def _failure(session: Session, reason: Any) -> Failure | None:
    """Classify why a session or an attempt to connect has ended; None if no ``Failure`` fits."""
    has_dialed = session.in_id is not None
    # A goodbye does not count as "declined" if only one of the two links was open, because a node
    # also says goodbye when it gives up a half-open session.
    if reason == "bye" and session.acked == has_dialed:
        return "declined"
    if session.up or reason not in ("bye", "connection_closed", "no answer"):
        return None
    return "one_way" if session.acked else "unanswered"


class Connection:
    """The connection of ``mesh`` with the node ``name`` at ``tcp://host:port``.

    It lasts through any number of sessions, until ``Mesh.forget``.
    """

    def __init__(self, mesh: "Mesh", name: str, address: str) -> None:
        self.mesh = mesh
        self.node = mesh.node
        self.clock = mesh.node.clock
        self.wire = mesh.wire
        self.timings = mesh.timings
        self.name = name
        self.address = address
        self.link_address = address  # the address of the latest attempt
        self.link: Link | None = None  # opened by this node
        self.in_id: bytes | None = None  # the id of the link that the other node opened
        self.in_creation: Creation | None = None  # the incarnation of the other node that opened it
        self.session: Session | None = None  # None without a link
        self.inbox: Inbox | None = None  # the inbox of the session that is up
        self.traffic = Traffic()
        self.hidden = False  # true if one of the two nodes is hidden, which hides the connection
        self.understood: tuple[str, ...] = ()  # words in its hello: see ``handshake.UNDERSTOOD``
        self.waiting: list[tuple[Signal, list[Buffer]]] = []  # signals that wait for a session
        self.waiting_size = 0  # their bytes
        self.callers: list[Callable[[bool], None]] = []  # callbacks that wait for a session
        self.pause = 0.0  # seconds before the latest retry, without the jitter
        self.dialed = False  # true from the first attempt on
        self.retrying = False  # true while the next attempt is scheduled
        self.complaints: set[str] = set()  # the kinds of failures logged since the last session
        self.failure: Failure | None = None  # why the latest attempt failed, if that is known
        self.is_absent = False  # true if the node did not listen when the latest link was lost
        self.exited: Creation | None = None  # an incarnation whose OS process has surely ended
        self.listed = False  # true if the discovery had the node when the last session began
        self.mentioned_until = 0.0  # after ``mention``, the node is dialed until this time
        self.ended_at = self.clock.now()  # the end of the last session or attempt

    @property
    def inspects(self) -> bool:
        """True if the other node only inspects this one, so that few want to know of it."""
        return handshake.INSPECTS in self.understood

    @property
    def is_mentioned(self) -> bool:
        """True while ``mention`` is in effect, so the node is dialed even if not discovered."""
        return self.mentioned_until > self.clock.now()

    @property
    def is_awaited(self) -> bool:
        return self.in_id is not None or bool(self.callers or self.waiting)

    @property
    def shown_address(self) -> str:
        """The address without the ``#key`` suffix that ``cluster=`` adds."""
        return self.address.partition("#")[0]

    def control(self, data: bytes) -> None:
        if self.link is not None:
            self.link.control(data)

    # Opening.

    def dial(self) -> None:
        """Open this node's link as ``open`` does, when few enough handshakes are under way."""
        if not self._may_open():
            return
        queue = self.mesh.handshakes
        if self.is_awaited or queue.admits(self.name, not self.dialed):
            self.open()
        elif self.name in queue.postponed:
            self.mesh.membership.changed()

    def _may_open(self) -> bool:
        return self.link is None and not self.retrying and self.mesh.may_open(self.name)

    def open(self) -> None:
        """Open this node's link, unless it is open or the next attempt is scheduled."""
        if not self._may_open():
            return
        self.dialed = True
        self.mesh.handshakes.began(self.name)
        entry = None if self.in_id is not None else self.mesh.discovery.get(self.name)
        if entry is not None:
            self.address = entry.address  # the node may have restarted on another port
        self.link = link = self.wire.connect(self.address, self.mesh.routing.lock)
        self.link_address = self.address
        self.session = Session(link.rid)
        if self.in_id is not None and self.in_creation is not None:
            self.session.hello(self.in_id, self.in_creation, self.clock.now())
        link.control(self.mesh.hello(self.name))
        self.wire.later(self.timings.connect_timeout, lambda: self._expire(link))
        self.wire.later(ACCEPT_TIME, lambda: self._make_room(link))

    def open_now(self) -> None:
        """Open the link without waiting for the next attempt, with the shortest delays after it."""
        self.pause = 0.0
        self.retrying = False
        self.open()

    def reach(self, done: Callable[[bool], None]) -> None:
        """Open the link at once, and call ``done`` with whether a session came up in time."""
        self.callers.append(done)
        self.retrying = False
        self.open()
        self.wire.later(self.timings.connect_timeout, lambda: self._give_up(done))

    def mention(self) -> None:
        """Dial the node for a while, because another node has named it."""
        until = self.clock.now() + self.timings.mentioned_timeout
        self.mentioned_until = max(self.mentioned_until, until)

    def _make_room(self, link: Link) -> None:
        """Let another handshake begin if this host is silent, because waiting takes no CPU time."""
        if self.link is link and not link.accepted:
            if (oldest := self.mesh.handshakes.fell_silent(self.name)) is not None:
                self.mesh.connections[oldest]._end_if_silent()
            self.mesh.dial_queued()

    def _end_if_silent(self) -> None:
        if self.link is not None and not (self.link.accepted or self.is_awaited):
            self.end("no answer")

    def _expire(self, link: Link) -> None:
        if self.link is link and (self.session is None or not self.session.up):
            self.end("no answer")

    def _give_up(self, done: Callable[[bool], None]) -> None:
        if done in self.callers:  # otherwise it has been called already
            self.callers.remove(done)
            done(False)
        if not self.callers and self.name not in self.mesh.connected:
            self.mesh.auto.give_up(self.name)

    def _retry(self) -> None:
        if not self.retrying:
            return
        self.retrying = False
        if self._is_sought() and self.mesh.may_dial(self.name):
            self.dial()
        else:
            self.fail_waiting()
            if self.listed and self.mesh.discovery.get(self.name) is None:
                self.node.connections.has_ended(self.name)
            if self.inspects:
                self.mesh.forget(self.name)

    def has_departed(self) -> bool:
        """Return whether the node is out of reach, and nothing here dials it or waits for it."""
        if not self.dialed or self.link or self.retrying or self.is_awaited:
            return False
        is_expected = self.is_mentioned or self.mesh.is_blocked(self.name)
        return not (is_expected or self.mesh.handshakes.is_queued(self.name))

    def _is_sought(self) -> bool:
        """Return whether there is a reason to dial the node again.

        If one of the two nodes is hidden, that is only while signals or callers wait for a session.
        """
        if self.in_id is not None:
            return True  # the other node has dialed this one, and a session needs both links
        if not self.mesh.auto.may(self.name):
            return False
        if self.is_mentioned:
            return True
        entry = self.mesh.discovery.get(self.name)
        if self.mesh.hidden or self.hidden or (entry is not None and entry.hidden):
            return bool(self.callers or self.waiting)
        return entry is not None

    # Signals and callers that wait for a session.

    def send(self, signal: Signal, buffers: list[Buffer]) -> None:
        """Send a signal in the session, or keep it for the next one and open the link."""
        if self.link is not None and self.name in self.mesh.connected:
            self.mesh.routing.queue(self.link, signal, buffers)
            return
        dest = getattr(signal, "dest", None)
        if isinstance(dest, Pid) and dest.creation == self.exited:
            # Do not dial a node that has exited, because the attempt would take seconds to fail if
            # a forked child has kept the node's port open.
            self.node.delivery.unreachable(signal)
            return
        self.waiting.append((signal, buffers))
        self.waiting_size += sum(map(len, buffers))
        if self.waiting_size > BUSY_LIMIT:
            self.mesh.routing.busy(self.name)
        self.open()

    def fail_waiting(self) -> None:
        """Fail all signals and callers that wait for a session, because there will be none."""
        self._return_signals()
        self._notify(False)

    def _take_waiting(self) -> list[tuple[Signal, list[Buffer]]]:
        waiting, self.waiting, self.waiting_size = self.waiting, [], 0
        return waiting

    def _return_signals(self) -> None:
        waiting = self._take_waiting()
        self.mesh.routing.free(self.name)
        for signal, _ in waiting:
            self.node.delivery.unreachable(signal)

    def _notify(self, connected: bool) -> None:
        callers, self.callers = self.callers, []
        for done in callers:
            done(connected)

    # Frames.

    def on_inbound(self, rid: bytes, kind: bytes, data: bytes) -> None:
        """Handle a frame on the link that the other node opened; ``kind`` is its first byte."""
        session = self.session
        if session is None:
            self.wire.answer(rid, b"B")
        elif kind == b"D" and self.inbox is not None and rid == session.in_id:
            session.heard = self.clock.now()  # the usual case, in less time
            self._take(data)
        elif kind == b"D" or kind == b"F":
            effects = session.data(rid, data, self.clock.now())
            if effects is None:
                self.wire.answer(rid, b"B")
            else:
                self._carry_out(effects)
        elif kind == b"T":
            session.tick(rid, self.clock.now())
        elif kind == b"B":
            self._forget_in()  # the other node closes that link, so it gets no answer
            self._on_goodbye(data[1:])
        elif kind == b"E":
            self.mesh.exits.on_frame(data[1:])
        elif kind == b"U" and self.wire.readers is not None:
            self.wire.readers.take_offer(rid, data[1:])
        elif kind == b"X" and self.wire.readers is not None:
            self.wire.readers.switch(rid)
        else:
            self.mesh.membership.on_frame(self, kind, data[1:])

    def on_hello(self, rid: bytes, hello: handshake.Hello) -> None:
        """Accept the link that the other node has opened, and open one to it."""
        if self.in_id is not None and self.in_id != rid:
            self._forget_in()
            if self.session is not None and self.session.in_id is not None:
                self.end("restarted")
        if self.in_id is None and self._dials_old_port():
            self.end("restarted")
            self.retrying = False  # during a delay, the discovery could name the old port again
        self.in_id, self.in_creation = rid, hello.creation
        self.hidden = self.mesh.hidden or hello.hidden
        self.understood = hello.understood
        self.mesh.by_rid[rid] = self
        me = self.node.creation
        self.wire.answer(rid, handshake.frame(b"A", handshake.Ack(rid, me.started, me.bits)))
        if self.session is not None:
            self._carry_out(self.session.hello(rid, hello.creation, self.clock.now()))
        if self.retrying:
            # After a random delay, because two nodes that both replace an ended connection at the
            # same instant would end each other's sessions forever.
            self.wire.later(PAUSES.first * self.node.entropy.random(), self._retry)
        else:
            self.open()

    def _dials_old_port(self) -> bool:
        """Return whether an attempt waits at a port that the node has left.

        It may take seconds to fail, while the new node gives up and starts its children alone.
        """
        if self.link is None or self.link.accepted:
            return False
        return self.link_address.rpartition(":")[2] != self.address.rpartition(":")[2]

    def on_reply(self, kind: bytes, data: bytes) -> None:
        """Handle an answer on this node's link. Raises ``Malformed``."""
        if self.session is None:
            return
        if kind == b"A":
            ack = handshake.read(data, handshake.Ack)
            creation = Creation(ack.started, self.name, ack.bits)
            self._carry_out(self.session.ack(ack.rid, creation, self.clock.now()))
        elif kind == b"I":
            self._on_other_node(handshake.read(data, Named))
        elif kind == b"C":
            self.mesh.releases.on_conflict(self.name, handshake.read(data, handshake.Conflict))
        elif kind == b"R":
            self.end("refused")
            self._complain(f"refused: {data.decode(errors='replace')}")
        elif kind == b"B":
            self._read_rest()
            if self.link is not None:
                self._on_goodbye(data)

    def _read_rest(self) -> None:
        """Deliver what is left in the other node's Unix socket. That may end the session."""
        if self.in_id is not None and self.wire.readers is not None:
            self.wire.readers.read_rest(self.in_id)

    def _on_other_node(self, other: Named) -> None:
        """End the attempt, because another node has answered at the address.

        This is not an error if the expected name was only a guess, or belonged to an earlier run of
        a node with the same base name.
        """
        discovery = self.mesh.discovery
        is_namesake = self.mesh.named.is_namesake(other)
        was_found = discovery.get(self.name) is not None
        discovery.set_name(self.link_address, other.name if is_namesake else None)
        self.end("refused")
        if (is_namesake or was_found) and discovery.get(self.name) is None:
            self.mentioned_until = 0.0
            self._notify(False)
        else:
            self._complain(f"refused: {handshake.wrong_node(other.name, self.name)}")

    def refuse(self) -> None:
        """End the attempt and notify its callers, because no session can come of it."""
        self.end("refused")
        self._notify(False)

    def reached_itself(self) -> None:
        """End the attempt, because the dialed address has turned out to be this node's own."""
        self.end("refused")
        self.failure = "itself"
        self._notify(False)

    def _on_goodbye(self, data: bytes) -> None:
        for_good = False
        if data:
            try:
                goodbye = handshake.read(data, handshake.Goodbye)
            except handshake.Malformed as error:
                LOG.warning("%s sent no proper goodbye: %s", self.name, error)
            else:
                incarnation = Creation(goodbye.started, self.name, goodbye.bits)
                self.mesh.dialing.goodbye(incarnation, self.clock.now())
                for_good = True
        self.end("bye")
        if for_good:
            self.node.connections.has_ended(self.name)

    # The session.

    def check_silence(self, now: float, limit: float) -> None:
        if self.session is not None:
            self._carry_out(self.session.silent(now, limit))

    def _carry_out(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case Deliver(data):
                    self._take(data)
                case Up(creation):
                    self._came_up(creation)
                case Down(creation, reason, was_up):
                    if self.session is not None:
                        self.end(reason)
                    if was_up and self.mentioned_until:
                        self.mention()
                    if was_up and creation is not None:
                        self.mesh.membership.went_down(self)
                        self.mesh.auto.down(self.name)
                        level = logging.DEBUG if self.inspects else logging.INFO
                        if self.mesh.stopped:
                            text, why = "%s: leaves %s%s (%s)", ""
                        else:
                            text, why = "%s: %s is down%s (%s)", EXPLAINED.get(reason, "")
                        LOG.log(level, text, self.node.name, self.name, why, reason)
                        self.node.connections.peer_down(creation, reason)
                case _:
                    assert_never(effect)

    def _take(self, data: Frame) -> None:
        """Deliver a frame of the session, unless an earlier one has ended that."""
        if self.inbox is None:
            return
        self.traffic.received += len(data)
        try:
            self.inbox.take(memoryview(data))
        except DecodeError as error:
            LOG.error("%s sent what cannot be read, session ended: %s", self.name, error)
            self.end("malformed")

    def _came_up(self, creation: Creation) -> None:
        mesh, link = self.mesh, self.link
        assert link is not None
        self.pause = 0.0
        self.complaints.clear()
        self.failure = None
        if mesh.listing is None:
            self.listed = mesh.discovery.get(self.name) is not None
        elif not self.hidden:
            # Restore the address that worked, because an outdated row may have replaced it with an
            # old key during the handshake.
            self.address = self.link_address
            # Keep dialing the node even if its row goes stale, because the node may only have lost
            # its connection to the database.
            self.mention()
        mesh.turned_away.pop(self.name, None)
        level = logging.DEBUG if self.inspects else logging.INFO
        LOG.log(level, "%s: %s is up", self.node.name, self.name)
        mesh.membership.came_up(self, creation)
        self.inbox = Inbox(self.node, self.name, self.wire, mesh.inward)
        if not self.hidden:  # a command that inspects the node is no peer in its metrics
            self.traffic = self.node.counts.traffic.setdefault(self.name, self.traffic)
        link.outbox.traffic = self.traffic
        mesh.routing.began(self.name, link, self._take_waiting())
        link.allow_direct()
        mesh.connected[self.name] = self
        self.node.connections.peer_up(creation, self.hidden, self.inspects)
        self._notify(True)
        mesh.attempt_ended(self.name)
        mesh.dial_queued()

    # Ending.

    def closed(self, refused: str) -> None:
        """End the session, because this node's link is gone: see ``Handler.closed``."""
        self._read_rest()
        if self.link is None:
            return
        self.is_absent = self.link.refused
        if refused:
            self._complain(refused)
        self.end("connection_closed")
        if self.is_absent:
            if self.mentioned_until != float("inf") and self.mesh.discovery.get(self.name) is None:
                # Only other nodes have named it, and nobody listens there: it has ended.
                self._notify(False)
            self.node.connections.has_ended(self.name)

    def end(self, reason: Any) -> None:
        """End the session or the attempt, and schedule the next attempt."""
        session, link, inbox = self.session, self.link, self.inbox
        if inbox is not None:
            self.inbox = None
            inbox.close()
        if self.name in self.mesh.connected:
            # Before the deletion, so that a monitor added by a process that sees the node as not
            # connected belongs to the next session.
            self.node.connections.monitors.end(self.name)
            del self.mesh.connected[self.name]
        self.mesh.routing.ended(self.name, link)
        self.session = self.link = None
        self.ended_at = self.clock.now()
        if link is not None:
            if reason != "connection_closed":
                link.control(self.mesh.goodbye())
            self.wire.later(0.0, link.close)
        if self.in_id is not None and reason != "restarted":
            self.wire.answer(self.in_id, self.mesh.goodbye())
            self._forget_in()
        if session is not None:
            self.failure = _failure(session, reason)
            self._carry_out(session.end(reason))
        self._return_signals()
        if not self.mesh.stopped and not self.retrying and not self.mesh.is_blocked(self.name):
            self.retrying = True
            self.pause = PAUSES.after(self.pause)
            self.wire.later(self.pause * (0.5 + self.node.entropy.random()), self._retry)
        self.mesh.attempt_ended(self.name)
        self.mesh.membership.link_closed(self)
        self.wire.later(0.0, self.mesh.dial_queued)

    def _forget_in(self) -> None:
        if self.in_id is not None:
            self.mesh.by_rid.pop(self.in_id, None)
            if self.wire.readers is not None:
                self.wire.readers.close(self.in_id)
        self.in_id = self.in_creation = None

    def _complain(self, why: str) -> None:
        """Log the first failure of each kind since the last session, and notify the callers."""
        if (kind := why.partition(":")[0]) not in self.complaints:
            self.complaints.add(kind)
            LOG.warning("%s -> %s at %s: %s", self.node.name, self.name, self.shown_address, why)
        self._notify(False)
