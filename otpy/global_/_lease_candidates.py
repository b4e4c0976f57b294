"""The processes of one node that want a name as a lease, or hold one.

``Candidates`` is the half of the lease server (``_lease_server.py``) that acts for them. The other
half grants leases and receives the messages of other nodes.

| a process                              | effect                                                  |
|----------------------------------------|---------------------------------------------------------|
| registers a name with a plain holder   | refused; a standby is notified when that holder is gone |
| registers any other name               | a candidacy begins, which asks for the lease            |
| wins while its registration waits      | announced to all nodes as the holder                    |
| wins as a standby                      | gets ``NameFree``; announced when it registers again    |
| declines, as a standby that has won    | the lease ends, and nobody is notified                  |
| ends, or releases the name             | the lease ends, then all nodes are notified             |
| cannot renew, or its lease server ends | the same, with the exit reason ``("lease_lost", name)`` |
| has the name when its node stops       | killed; the lease ends when the process has ended       |
"""

from collections import deque
from typing import Any, Protocol, assert_never

import msgspec

from otpy import gen_server, process
from otpy._runtime._current import current
from otpy._runtime._ending.term import check_holder
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.process_state import From
from otpy.global_._base_lease import Lease
from otpy.global_._lease_store import Folder, LeaseStore, StoredLeases
from otpy.global_._machines.lease import (
    HOLDING,
    Candidate,
    Changed,
    Effects,
    Lost,
    Misconfigured,
    Refusals,
    Won,
)
from otpy.global_._machines.lease_granter import Send
from otpy.global_._machines.lease_holders import Holders
from otpy.global_._machines.lease_messages import Quorum
from otpy.global_._machines.names import Freed
from otpy.global_._vacancies import Vacancies
from otpy.terms.errors import NotSendable
from otpy.terms.messages import NameFree
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL

LOG = logger("otpy.global")
SERVER = "global_lease_server"
MAJORITY_LEASES = 2.0  # in leases: how long a process that is no standby waits for a majority
NEVER = float("inf")


class Candidacy(msgspec.Struct):
    """The candidacy of one process of this node for a name, which it may have won.

    ``request`` is a registration that waits for its answer, until ``deadline`` at most. Without a
    deadline the process may wait as a standby, and ``NameFree(ref)`` notifies it of its lease.
    ``announced`` is True when all nodes have been notified that it holds the name.
    """

    candidate: Candidate
    request: From | None = None
    deadline: float = NEVER
    ref: Ref | None = None
    token: int | None = None
    announced: bool = False
    since: float | None = None  # when it won, by CLOCK_BOOTTIME
    change: tuple[From, tuple[str, ...]] | None = None

    @property
    def until(self) -> float:
        return self.candidate.until

    @property
    def wake(self) -> float:
        return min(self.candidate.wake, self.deadline)


class PlainNames(Protocol):
    def dead(self, pid: Pid) -> bool: ...
    def whereis_plain(self, name: Any) -> Pid | None: ...
    def monitor_plain(self, name: Any, pid: Pid, ref: Ref) -> None: ...


class Leases:
    """The leases of one node, as the name service knows them. They outlive the lease server."""

    def __init__(
        self, node: Node, plain: PlainNames, lease_time: float, state_dir: Folder | None
    ) -> None:
        self.node = node
        self.plain = plain
        self.lease_time = lease_time
        self.store = None if state_dir is None else LeaseStore(state_dir, node.name)
        self.kept: StoredLeases | None = None
        self.holders = Holders()
        self.candidacies: dict[tuple[Any, Pid], Candidacy] = {}
        self.asked = 0  # the greatest token that a former candidate of this node asked for
        self.electors: dict[Pid, Pid] = {}  # notified of a lost lease in place of its holder

    def whereis(self, name: Any) -> Pid | None:
        """Return the holder, or None if this node cannot see it.

        A process of this node is the holder only while its lease is valid.
        """
        for pid in self.holders.first(name):
            if self.plain.dead(pid):
                continue
            if pid.node in self.node.connections.peers:
                return pid
            candidacy = self.candidacies.get((name, pid))
            if candidacy is not None and Lease(name, candidacy, self.node.clock.boottime)._lasts():
                return pid
        return None


class Candidates:
    def __init__(self, service: Leases) -> None:
        self.node = current().node
        self.here = self.node.name
        self.service = service
        self.lease = service.lease_time
        self.holders = service.holders
        self.candidacies = service.candidacies
        self.whereis = service.whereis
        self.vacancies = Vacancies(self.node, self.lease)
        self.own: deque[Any] = deque()  # messages between the candidates and the granter here
        self.watched: dict[Pid, Ref] = {}
        self.closed = False  # whether this node is stopping
        self.stopping: list[From] = []  # callers of ``stop`` that wait for their answer
        self.granters: dict[str, None] = {}  # nodes that must confirm releases before a stop

    def now(self) -> float:
        """Return the time by the clock of leases, which also runs during a suspend."""
        return self.node.clock.boottime()

    def contend(self, candidacy: Candidacy, effects: Effects) -> None:
        candidate = candidacy.candidate
        for effect in effects:
            match effect:
                case Send(node, message):
                    self.send(node, message)
                case Won(token):
                    candidacy.token, candidacy.since = token, self.now()
                    self.won(candidacy)
                case Lost():
                    self.lost(candidacy)
                case Refusals():
                    if candidacy.deadline == NEVER:
                        self.answer(candidacy, False)
                    if self.whereis(candidate.name) is None:
                        self.vacancies.refused(candidate)
                case Misconfigured(node, refused):
                    LOG.error(
                        "%s: %s does not grant %r: %s; it sees %d nodes, itself among them, and "
                        "has %r and a lease_time of %s s; we have %r and %s s",
                        self.here,
                        node,
                        candidate.name,
                        refused.why,
                        refused.nodes,
                        refused.quorum,
                        refused.lease,
                        candidate.quorum,
                        self.lease,
                    )
                case Changed(quorum):
                    LOG.info("%s: %r has the members %r", self.here, candidate.name, quorum)
                    self.changed(candidacy, quorum.members)
                case _:
                    assert_never(effect)

    def send(self, node: str, message: Any) -> None:
        """Send a message to a lease server; without a session to its node, the message is lost."""
        if node == self.here:
            self.own.append(message)
            return
        session = self.node.connections.sessions.up.get(node)
        if session is None or not self.node.connections.sees(node):
            return
        me, dest = current(), At(SERVER, node)
        try:
            me.node.delivery.send_in_session(me, dest, ("lease", self.here, message), session)
        except NotSendable as error:  # the message has an exit reason, which may be any object
            sendable = (*message[:-1], ("not_sendable", str(error)))
            me.node.delivery.send_in_session(me, dest, ("lease", self.here, sendable), session)

    def broadcast(self, message: tuple[Any, ...]) -> None:
        for peer in self.node.connections.visible():
            self.send(peer, message)

    def freed(self, freed: list[Freed]) -> None:
        for one in freed:
            for pid, ref in one.watchers:
                process.send(pid, NameFree(ref, one.name, one.reason))

    def of(self, name: Any) -> list[Candidacy]:
        return [one for (wanted, _), one in self.candidacies.items() if wanted == name]

    def holding(self, name: Any) -> Candidacy | None:
        return next((one for one in self.of(name) if one.candidate.state == HOLDING), None)

    # Registrations.

    def register(self, from_: From, name: Any, pid: Pid, quorum: Quorum, ref: Ref | None) -> None:
        """Register a process; with ``ref`` it may wait as a standby."""
        candidacy = self.candidacies.get((name, pid))
        if candidacy is not None and candidacy.candidate.wake <= self.now():
            self.tick(candidacy)  # the lease may have expired while this server did not run
            candidacy = self.candidacies.get((name, pid))
        if self.closed or self.service.plain.whereis_plain(name) is not None:
            self.turn_away(name, pid, from_, ref)
        elif candidacy is None:
            other = self.whereis(name)
            if other is not None and ref is None:
                gen_server.reply(from_, False)
                return
            candidacy = self.begin(name, pid, quorum)
            candidacy.request, candidacy.ref = from_, ref
            if ref is None:
                candidacy.deadline = self.now() + MAJORITY_LEASES * self.lease
            elif other is not None:
                self.answer(candidacy, False)
        elif candidacy.candidate.state == HOLDING:
            candidacy.request, candidacy.ref = from_, None
            self.announce(candidacy)
        else:
            candidacy.ref = ref if ref is not None else candidacy.ref
            gen_server.reply(from_, False)

    def turn_away(self, name: Any, pid: Pid, from_: From, ref: Ref | None) -> None:
        """Refuse a process, because the name has a plain holder or this node is stopping."""
        candidacy = self.candidacies.get((name, pid))
        if candidacy is not None:
            self.end(candidacy, "refused")
        if ref is not None and not self.closed:
            self.service.plain.monitor_plain(name, pid, ref)
        gen_server.reply(from_, False)

    def begin(self, name: Any, pid: Pid, quorum: Quorum) -> Candidacy:
        others = tuple(self.node.connections.visible())
        asked = self.service.asked
        candidate = Candidate(self.here, name, pid, quorum, self.lease, others, asked)
        candidacy = self.candidacies[name, pid] = Candidacy(candidate)
        self.watch(pid)
        return candidacy

    def tick(self, candidacy: Candidacy) -> None:
        effects = candidacy.candidate.tick(self.now(), self.node.entropy.random())
        self.contend(candidacy, effects)

    def watch(self, pid: Pid) -> None:
        if pid not in self.watched:
            self.watched[pid] = process.monitor(pid)

    def answer(self, candidacy: Candidacy, ok: bool) -> None:
        request, candidacy.request = candidacy.request, None
        candidacy.deadline = NEVER
        if request is not None:
            gen_server.reply(request, ok)

    def won(self, candidacy: Candidacy) -> None:
        """Announce the holder of a new lease, or ask a standby to register and take the lease."""
        name, request, ref = candidacy.candidate.name, candidacy.request, candidacy.ref
        if request is not None and self.service.plain.whereis_plain(name) is not None:
            candidacy.request = None
            self.turn_away(name, candidacy.candidate.pid, request, ref)
        elif request is not None:
            self.announce(candidacy)
        elif ref is not None:
            candidacy.ref = None
            process.send(candidacy.candidate.pid, NameFree(ref, name, self.holders.why(name)))

    def announce(self, candidacy: Candidacy) -> None:
        if not candidacy.announced:
            candidacy.announced = True
            _, name, pid, token = message = held(candidacy)
            self.holders.held(name, pid, token)
            self.vacancies.filled(name)
            self.broadcast(message)
            check_holder(self.node.procs.get(pid))
        self.answer(candidacy, True)

    def refuse_waiting(self, name: Any) -> None:
        """Refuse the candidates that are no standbys, if another process holds the name now."""
        for candidacy in self.of(name):
            if candidacy.deadline < NEVER and self.whereis(name) is not None:
                self.refuse(candidacy)

    def refuse(self, candidacy: Candidacy) -> None:
        self.answer(candidacy, False)
        self.end(candidacy, "refused")

    def lost(self, candidacy: Candidacy) -> None:
        """End a lease that could not be renewed, before another process can hold the name.

        The holder gets the exit reason ``("lease_lost", name)``. A standby that has not taken the
        lease yet must wait again.
        """
        candidate = candidacy.candidate
        self.end(candidacy, "lease_lost")
        if candidacy.announced:
            self.notify_lost(candidate.pid, candidate.name)

    def notify_lost(self, pid: Pid, name: Any) -> None:
        """End a process that has lost its lease, or notify the process that asked for that."""
        elector = self.service.electors.get(pid)
        if elector is None:
            process.exit(pid, ("lease_lost", name))
        else:
            process.send(elector, ("lease_lost", name))

    def end(self, candidacy: Candidacy, reason: Any) -> None:
        """End a candidacy. Its lease ends before any process or node is notified."""
        candidate = candidacy.candidate
        name, pid = candidate.name, candidate.pid
        self.candidacies.pop((name, pid), None)
        self.service.asked = max(self.service.asked, candidate.token)
        # A node drops what it has not read when the connection ends, which may be soon.
        self.granters |= dict.fromkeys(candidate.places)
        effects = candidate.end()
        self.changed(candidacy, ())
        self.answer(candidacy, False)
        if candidacy.announced:
            self.freed(self.holders.gone(name, pid, reason))
            self.broadcast(("gone", name, pid, reason))
        self.contend(candidacy, effects)
        if self.closed and not self.candidacies:
            self.stopped()

    def unregister(self, name: Any) -> None:
        candidacy = self.holding(name)
        if candidacy is not None:
            self.end(candidacy, "unregistered")
            check_holder(self.node.procs.get(candidacy.candidate.pid))

    # The end of the lease server, and of the node.

    def abandon(self) -> None:
        """End all leases held on this node, because this lease server or the one before it ended.

        The candidacies of standbys are kept for ``resume``.
        """
        for (name, pid), candidacy in list(self.candidacies.items()):
            effects = candidacy.candidate.end()
            self.service.asked = max(self.service.asked, candidacy.candidate.token)
            if candidacy.announced:
                self.notify_lost(pid, name)
            if candidacy.ref is None or candidacy.request is not None:
                del self.candidacies[name, pid]  # the process exits, asks again, or its call fails
            self.contend(candidacy, effects)
        for here in dict.fromkeys((self.here, self.node.original_identity.node)):
            for name, pid in self.holders.of(here):
                self.freed(self.holders.gone(name, pid, "lease_lost"))
                self.broadcast(("gone", name, pid, "lease_lost"))

    def resume(self) -> None:
        """Take over the standbys, and the monitors of names, of the previous lease server."""
        for pid in self.holders.watching():
            self.watch(pid)
        for (name, pid), candidacy in list(self.candidacies.items()):
            self.begin(name, pid, candidacy.candidate.quorum).ref = candidacy.ref

    def stop(self, from_: From) -> None:
        """Kill the holders and refuse the other candidates, because this node is stopping.

        The caller gets its answer when the leases have ended and the granters have confirmed that.
        """
        self.closed = True
        self.stopping.append(from_)
        for candidacy in list(self.candidacies.values()):
            if candidacy.announced:
                process.exit(candidacy.candidate.pid, KILL)
            else:
                self.refuse(candidacy)
        if not self.candidacies:
            self.stopped()

    def stopped(self) -> None:
        """Ask the granters to confirm the releases, as the last candidacy has ended."""
        self.granters = {node: None for node in self.granters if self.node.connections.sees(node)}
        for node in self.granters:
            self.send(node, ("sync",))
        self.note_confirmed(None)

    def note_confirmed(self, node: str | None) -> None:
        """Note that a granter has confirmed or is lost; after the last, answer ``stop``."""
        if node is not None:
            self.granters.pop(node, None)
        if self.closed and not self.candidacies and not self.granters:
            for from_ in self.stopping:
                gen_server.reply(from_, None)
            self.stopping.clear()

    # Changes of the members.

    def change(self, from_: From, name: Any, action: str, member: str) -> None:
        """Add or remove a member; the caller gets its answer when that is done."""
        candidacy = self.holding(name)
        if candidacy is None:
            gen_server.reply(from_, "not_holder")
            return
        members = [node for node in candidacy.candidate.quorum.members if node != member]
        if action == "add":
            members.append(member)
        wish = tuple(sorted(members))
        effects = candidacy.candidate.change(wish, self.now())
        if isinstance(effects, str):
            gen_server.reply(from_, effects)
            return
        candidacy.change = (from_, wish)
        self.contend(candidacy, effects)

    def changed(self, candidacy: Candidacy, members: tuple[str, ...]) -> None:
        """Answer a pending change. ``members`` is empty when the process has lost the name."""
        if candidacy.change is not None:
            (from_, wish), candidacy.change = candidacy.change, None
            other = "busy" if members else "not_holder"
            gen_server.reply(from_, "changed" if members == wish else other)


def held(candidacy: Candidacy) -> tuple[str, Any, Pid, int]:
    candidate = candidacy.candidate
    return "held", candidate.name, candidate.pid, candidate.first
