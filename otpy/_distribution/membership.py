"""The exchange of membership between connected nodes, which completes the mesh.

``handshake.py`` lists the frames. A node sends its members (M) when a session begins and every
30 s, and the receiver connects to those that it lacks. A node sends its reachable nodes (V) when
they change, and that list is empty if the node drains or is a script.

If every node sent these lists to every peer, the traffic would grow with the cube of the cluster's
size. So a peer gets a digest instead: N for an M, and S for a V. A list follows only if the two
nodes differ (``_machines/digests.py``).

All but Q, W, K and Y are sent only on visible connections, and name only visible nodes.
Everything runs on the I/O thread.
"""

import itertools
from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from otpy._distribution import handshake
from otpy._distribution._machines.digests import Digests, Report, digest_of
from otpy._distribution._machines.overlapping_partitions import OverlappingPartitions
from otpy._distribution.connection import Connection
from otpy._distribution.transport import Transport
from otpy._runtime._role import Role
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.view import Answers, NodeView
from otpy.terms.pid import Creation

if TYPE_CHECKING:
    from otpy._distribution.mesh import Mesh


LOG = logger("otpy.mesh")
GATHER_TIME = 0.05  # seconds in which changes are gathered before a V frame
QUESTION_INTERVAL = 0.2  # seconds between two rounds of questions for unknown views
OVERLAPPING = "overlapping_partitions"  # the reason with which such a session is ended


class Membership:
    """The membership exchange of one node.

    ``settle`` is in seconds; with None overlapping partitions are not prevented.
    """

    def __init__(self, mesh: "Mesh", settle: float | None) -> None:
        self.mesh = mesh
        self.node = mesh.node
        self.wire = mesh.wire
        self.connected = mesh.connected
        self.settle = settle
        self.overlaps = OverlappingPartitions(settle or 0.0)
        self.views = Views(mesh.wire, mesh.connected, mesh.hidden)
        self.digests = Digests()
        self.announced: list[str] | None = None  # the reachable nodes, as the peers know them
        self.reported: dict[str, bytes] = {}  # the last V or S frame in each peer's session
        self.early: dict[str, list[Callable[[], None]]] = {}  # frames that wait for a session
        self.report_due = self.questions_due = False
        self.leaving = False
        self.was_script = False  # whether this node counted as a script in its latest report

    def start(self) -> None:
        self._send_members_to_all()
        if self.settle is not None:
            self._check_overlaps(self.settle / 5)

    def leave(self) -> None:
        """Notify all peers that the node drains, so they ignore its missing connections."""
        self.leaving = True
        self.changed()

    def is_excluded(self, name: str) -> bool:
        """Return whether this node stays disconnected from another one on purpose."""
        return name in self.overlaps.excluded

    # Sessions.

    def came_up(self, connection: Connection, incarnation: Creation) -> None:
        """Handle the beginning of a session, before ``connected`` contains the connection.

        Both nodes know by now whether the connection is hidden.
        """
        if not connection.hidden:
            connection.control(handshake.frame(b"N", self._known(connection)))
            self._rejoin(self.overlaps.up(incarnation))
        for handle in self.early.pop(connection.name, ()):
            handle()

    def link_closed(self, connection: Connection) -> None:
        """Handle the end of a session, or of an attempt at one."""
        self.early.pop(connection.name, None)

    def went_down(self, connection: Connection) -> None:
        self.views.went_down(connection)
        self.digests.forget(connection.name)
        self.reported.pop(connection.name, None)
        self._rejoin(self.overlaps.down(connection.name))

    def on_frame(self, connection: Connection, kind: bytes, data: bytes) -> None:
        """Handle a frame of the table above, and ignore any other. Raises ``Malformed``."""
        if kind == b"M":
            self._on_members(handshake.read(data, handshake.Members))
        elif kind == b"V":
            names = handshake.read(data, handshake.Reachable) if data else None
            self._in_session(connection, self._on_reachable, names)
        elif kind == b"N":
            self._in_session(connection, self._on_known, handshake.read(data, handshake.Known))
        elif kind == b"S":
            self._in_session(connection, self._on_summary, handshake.read(data, int))
        elif kind == b"L":
            connection.control(self._reachable_frame())
        elif kind == b"Q":
            self.views.on_question(connection, handshake.read(data, int))
        elif kind == b"W":
            self.views.on_answer(connection, handshake.read(data, handshake.Answer))
        elif kind in (b"K", b"Y"):
            self._on_key(connection, kind, data)

    def _in_session[T](
        self, connection: Connection, handle: Callable[[Connection, T], None], content: T
    ) -> None:
        """Handle a frame once the session is up, which for the peer may be a moment earlier."""
        if connection.name in self.connected:
            handle(connection, content)
        else:
            self.early.setdefault(connection.name, []).append(partial(handle, connection, content))

    # Other nodes.

    def ask_about(self, key: str) -> None:
        """Ask all peers whether they admit the node with this public key."""
        for connection in self.connected.values():
            connection.control(b"K" + bytes.fromhex(key))

    def _on_key(self, connection: Connection, kind: bytes, key: bytes) -> None:
        listing = self.mesh.listing
        if listing is None:
            return
        if kind == b"Y":
            listing.on_vouched(key.hex())
        elif listing.admits(key.hex()):
            connection.control(b"Y" + key)

    def _send_members_to_all(self) -> None:
        self.wire.later(self.mesh.timings.members_interval, self._send_members_to_all)
        visible = self._visible()
        frame = handshake.frame(b"N", [self._digest(visible)])
        for connection in visible:
            connection.control(frame)

    def _visible(self) -> list[Connection]:
        return [connection for connection in self.connected.values() if not connection.hidden]

    def _known(self, peer: Connection) -> list[int]:
        """Return the digests of the connected nodes, without and with those being dialed."""
        connected = [*(one for one in self._visible() if one is not peer), peer]
        queue, connections = self.mesh.handshakes, self.mesh.connections
        dialed = [connections[name] for name in queue.under_way | queue.first if name != peer.name]
        return [self._digest(connected), self._digest([*connected, *dialed])]

    def _digest(self, others: list[Connection]) -> int:
        me = f"{self.node.name} {self.mesh.address}"
        return digest_of({me, *(f"{other.name} {other.address}" for other in others)})

    def _on_known(self, connection: Connection, known: handshake.Known) -> None:
        if set(known).isdisjoint(self._known(connection)):
            others = [(one.name, one.address) for one in self._visible() if one is not connection]
            if others:
                connection.control(handshake.frame(b"M", others))

    def _on_members(self, members: handshake.Members) -> None:
        for name, address in members:
            self.mesh.seek(name, address)
        self.mesh.handshakes.prefer([name for name, _ in members])

    # Overlapping partitions.

    def changed(self) -> None:
        """Report the reachable nodes soon, because they may have changed."""
        if self.settle is not None and not self.report_due:
            self.report_due = True
            self.wire.later(GATHER_TIME, self._send_reachable)

    def _is_script(self) -> bool:
        """Return whether the peers should ignore this node's missing connections.

        Without a node table, all nodes of a cluster may have been started with ``start_node``, and
        they are then equals. So such a node counts as a script only while it is connected to a node
        that was started as a service.
        """
        if self.mesh.serves:
            return False
        has_roles = self.mesh.listing is not None or any(
            handshake.SERVES in peer.understood for peer in self._visible()
        )
        return has_roles and not self.node.own(Role).is_service

    def _send_reachable(self) -> None:
        self.report_due = False
        reachable = sorted({*self.overlaps.reachable(), *self.mesh.handshakes.postponed})
        reports = self.digests.announce([self.node.name, *reachable])
        self.was_script = self._is_script()
        self.announced = None if self.leaving or self.was_script else reachable
        frame = self._reachable_frame()
        if self.digests.own is not None and self.announced is not None:
            frame = handshake.frame(b"S", self.digests.own)
        for connection in self._visible():
            if self.reported.get(connection.name) != frame:
                self.reported[connection.name] = frame
                connection.control(frame)
        self._take(reports)

    def _reachable_frame(self) -> bytes:
        return b"V" if self.announced is None else handshake.frame(b"V", self.announced)

    def _on_reachable(self, connection: Connection, names: handshake.Reachable | None) -> None:
        if self.settle is None:
            return
        if names is None:
            self.digests.forget(connection.name)
            self._rejoin(self.overlaps.on_report(connection.name, None), changed=False)
        else:
            self._take(self.digests.on_list(connection.name, names))

    def _on_summary(self, connection: Connection, digest: int) -> None:
        if self.settle is not None:
            self._take(self.digests.on_digest(connection.name, digest))

    def _take(self, reports: list[Report]) -> None:
        for peer, view in reports:
            self._rejoin(self.overlaps.on_report(peer, view), changed=False)
        if self.digests.unknown and not self.questions_due:
            self.questions_due = True
            self.wire.later(QUESTION_INTERVAL, self._ask_for_lists)

    def _ask_for_lists(self) -> None:
        self.questions_due = False
        for name in self.digests.questions():
            self.connected[name].control(b"L")
        self._take([])

    def _rejoin(self, rejoined: list[str], changed: bool = True) -> None:
        for name in rejoined:
            self.mesh.seek(name, None)
        if changed or rejoined:
            self.changed()

    def _check_overlaps(self, every: float) -> None:
        self.wire.later(every, lambda: self._check_overlaps(every))
        if self.was_script and not self._is_script():
            self.changed()
        heard = {
            connection.name: connection.session.heard
            for connection in self._visible()
            # A peer whose latest view is unknown may have repaired its pair.
            if connection.session and connection.name not in self.digests.unknown
        }
        overlaps = self.overlaps
        voters = self.node.connections.raft_voters() if overlaps.broken or overlaps.excluded else []
        self._rejoin(overlaps.readmit(voters), changed=False)
        parted = overlaps.check(self.node.clock.now(), heard, voters)
        self._report_spared()
        for part in parted:
            self.node.events.emit("overlapping_partitions", peer=part.peer, unseen=part.unseen)
            LOG.warning(
                "%s: session with %s ended and not reopened, to prevent overlapping partitions: "
                "it and %s do not see each other",
                self.node.name,
                part.peer,
                part.unseen,
            )
            self.connected[part.peer].end(OVERLAPPING)

    def _report_spared(self) -> None:
        problem = Problem(self.node, LOG, "overlapping_partition", "mesh", outlives=True)
        if not self.overlaps.spared:
            problem.clear("no session is kept in an overlapping partition any more")
            return
        first, second = self.overlaps.spared[0]
        problem.report(
            f"{first} and {second} do not see each other. {self.node.name} stays connected to "
            "both, because Raft needs them for its majority. Until the network is repaired, the "
            "nodes may disagree about global names and locks"
        )


# Asking the connected nodes for their connections.
#
# Their I/O threads answer, so the answer arrives even if other threads of the node are blocked.

Done = Callable[[Answers], None]


class PendingView(msgspec.Struct):
    """A question: the nodes that have not answered, the callback, and the answers so far."""

    missing: dict[str, None]
    done: Done
    answers: Answers = msgspec.field(default_factory=dict[str, NodeView | None])


class Views:
    """The questions and answers of a node. All methods but ``ask`` run on the I/O thread."""

    def __init__(self, wire: Transport, connected: Mapping[str, Connection], hidden: bool) -> None:
        self.wire = wire
        self.connected = connected
        self.hidden = hidden
        self.asked: dict[int, PendingView] = {}
        self.numbers = itertools.count(1)

    def here(self) -> NodeView:
        seen = sorted(self.connected.items())
        return NodeView(
            self.hidden,
            [name for name, connection in seen if not connection.hidden],
            [name for name, connection in seen if connection.hidden],
        )

    def ask(self, name: str, seconds: float, done: Done) -> None:
        """Ask every connected node, and call ``done`` with the answers by node name.

        The answer is None for a node that does not answer within ``seconds``. ``name`` is the name
        of this node, whose own answer is included.
        """

        def begin() -> None:
            number = next(self.numbers)
            self.asked[number] = PendingView(dict.fromkeys([name, *self.connected]), done)
            for connection in self.connected.values():
                connection.control(handshake.frame(b"Q", number))
            self.wire.later(seconds, lambda: self._finish(number))
            self._note(number, name, self.here())

        self.wire.soon(begin)

    def on_question(self, connection: Connection, number: int) -> None:
        view = self.here()
        answer = handshake.Answer(number, view.hidden, view.visible, view.concealed)
        connection.control(handshake.frame(b"W", answer))

    def on_answer(self, connection: Connection, heard: handshake.Answer) -> None:
        view = NodeView(heard.hidden, heard.visible, heard.concealed)
        self._note(heard.number, connection.name, view)

    def went_down(self, connection: Connection) -> None:
        """Stop waiting for the answers of a peer, because its session has ended."""
        for number in list(self.asked):
            self._note(number, connection.name, None)

    def _note(self, number: int, name: str, view: NodeView | None) -> None:
        asked = self.asked.get(number)
        if asked is not None and name in asked.missing:
            del asked.missing[name]
            asked.answers[name] = view
            if not asked.missing:
                self._finish(number)

    def _finish(self, number: int) -> None:
        asked = self.asked.pop(number, None)
        if asked is not None:
            asked.done({**asked.answers, **dict.fromkeys(asked.missing)})
