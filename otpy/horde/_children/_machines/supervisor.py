"""The rules for which children of a horde run on this node, and where the other children go.

Each child has one entry (``entries.py``), under a key that never changes. The entry says which
supervisor owns the child, and in which state the child is. Rules:

1. A supervisor runs exactly the children whose entries name it as their owner. It compares the
   entries with its running children after every change and at intervals, so a missed event causes
   only a delay.
2. Only the supervisor that has released a child chooses the next owner and raises the epoch. If
   that supervisor has ended or has been unreachable for too long, the oldest supervisor chooses. So
   two nodes that disagree about the members do not both start the child.
3. Every choice follows the distribution and ``max_children``. A child for which no node has room
   stays without an owner.
4. A hand-off stays in the entry until the child has started with it.
5. A supervisor that cannot decode a child *declines* it, and is not chosen again until it can.
6. With a quorum, a supervisor starts a child that has run before only when a majority has seen that
   it owns the child. Any two majorities share a node. So if two supervisors both believe that they
   own a child, the later supervisor finds out in time, and leaves the child to the earlier.
7. If two children need the same name, one of them is ended permanently.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Literal

from msgspec.structs import replace

from otpy._crdt._machines.replicated_map import Key, ReplicatedMap
from otpy.horde._children._machines.entries import FINAL, Entry, Facts, place, score
from otpy.horde._children._machines.entry_index import MEMBERS, UNLIMITED, EntryIndex
from otpy.horde._members._machines.liveness import LEAVING, May
from otpy.terms.pid import Pid

Distribution = Literal["hash", "least_loaded", "function"]
Gone = Callable[[Pid], bool]


@dataclass(slots=True)
class Start:
    key: Key
    entry: Entry


@dataclass(slots=True)
class Stop:
    """Stop a child, and then call ``Children.stopped``.

    For "no_quorum", call ``Children.hold`` with the child's hand-off instead.
    """

    key: Key
    why: Literal["terminated", "owned_elsewhere", "no_quorum"]


@dataclass(slots=True)
class Choose:
    """Let the user's distribution pick one of ``nodes``, and then call ``Children.chosen``."""

    key: Key
    nodes: list[str]


@dataclass(slots=True)
class HandOffDropped:
    """Report that a child's handed-off state is lost, so that the child runs without it."""

    key: Key
    why: str


Effect = Start | Stop | Choose | HandOffDropped


@dataclass(slots=True)
class View:
    """The supervisors that accept children at one moment.

    ``able`` has the reachable supervisors, and ``known`` also has those that are briefly
    unreachable.
    """

    able: list[Pid]
    known: list[Pid]
    gone: Gone


class Children(EntryIndex):
    """The state machine that decides which children the supervisor ``me`` runs.

    ``distribution`` and ``room``, the limit on children, apply only to children that move or are
    taken over. New children are placed and limited outside this class. ``is_on_demand`` returns
    whether a child is added again whenever a request needs it, which a child of ``start_child`` is
    not.
    """

    def __init__(
        self,
        replicated: ReplicatedMap,
        me: Pid,
        distribution: Distribution = "hash",
        room: int | None = None,
        is_on_demand: Callable[[Key], bool] = lambda _: False,
    ) -> None:
        super().__init__(replicated, me)
        self.distribution = distribution
        self.is_on_demand = is_on_demand
        self.room = UNLIMITED if room is None else room
        self.local: dict[Key, bool] = {}  # for each child on this node, whether it is being stopped
        # For each child that runs on this node, the entry that was written when it started.
        self.here: dict[Key, Entry] = {}
        self.inherited: dict[Key, int] = {}  # the hash of the hand-off that a child started with
        # The node that the user's distribution chose for a moving child.
        self.wanted_on: dict[Key, str] = {}
        # The number of this node's latest change to the map that a majority has seen.
        self.agreed: int | None = None
        # This node's changes up to this number date from before it last lost the quorum.
        self.fence = 0
        # The children whose start waits for a majority, each with the owner it was taken from, if
        # any.
        self.unconfirmed: dict[Key, Pid | None] = {}

    # Requests to the supervisor.

    def add(
        self, key: Key, spec: bytes, owner: Pid, named: bytes | None = None, time: float = 0.0
    ) -> None:
        """Add a child that ``owner`` is to start. ``time`` is the current wall-clock time."""
        old = self.entry(key)
        self.named.pop(key, None)
        self.tombstones.pop(key, None)
        self._forget_pid(key)
        if named is not None:
            self.named[key] = named
        epoch = 0 if old is None else old.epoch + 1
        self._put(key, Entry(spec, epoch, owner, "assigned", facts=Facts(time)))

    def adopt(
        self,
        key: Key,
        spec: bytes,
        named: bytes | None,
        time: float,
        data: bytes | None,
        origin: tuple[str, str] | None = None,
        idle_for: float = 0.0,
    ) -> None:
        """Create an entry for a child that has so far run without one.

        This supervisor becomes the owner. If ``origin`` gives the node that the child has left and
        the reason, the child has no owner yet.
        """
        self.add(key, spec, self.me, named, time)
        facts = Facts(time, True, moved=origin, idle_for=idle_for)
        entry = replace(self.entries[key][1], data=data, facts=facts)
        self._put(key, entry if origin is None else replace(entry, owner=None, state="free"))

    def terminate(self, key: Key, reason: bytes | None = None) -> bool:
        """End a child permanently; return whether there is such a child.

        ``reason`` is for a caller that still waits for the child's start.
        """
        entry = self.entry(key)
        if entry is None or entry.state in FINAL:
            return False
        facts = Facts(entry.facts.born, entry.facts.ran)
        if entry.state == "given_up":  # the child is not running, so its owner need not stop it
            self._put(key, Entry(b"", entry.epoch + 1, entry.owner, "ended", facts=facts))
        else:
            ending = Entry(entry.spec, entry.epoch + 1, entry.owner, "ending", facts=facts)
            self._put(key, replace(ending, data=reason))
        return True

    def revive(self, key: Key) -> bool:
        """Let a child that was given up start again; return False for any other child."""
        entry = self.entry(key)
        if entry is None or entry.state != "given_up":
            return False
        facts = replace(entry.facts, failure=None, kept=None)
        self._forget_pid(key)
        self._put(
            key, Entry(entry.spec, entry.epoch + 1, None, "free", None, entry.hand_off, (), facts)
        )
        return True

    def join(self) -> None:
        """Announce this supervisor in the replicated map, unless it is listed already."""
        if self.me not in self.joined:
            self.map.put((LEAVING, self.me), self.me in self.leaving or self.room)
            self._read_supervisor(self.me)

    def leave(self) -> None:
        """Take no more children, because this supervisor is about to stop."""
        self.map.put((LEAVING, self.me), True)
        self._read_supervisor(self.me)

    def set_members(self, nodes: tuple[str, ...] | None, time: float) -> None:
        """Restrict children to ``nodes`` throughout the horde. None allows all nodes.

        Of two concurrent calls the later call wins, according to the nodes' clocks.
        """
        self.map.put(MEMBERS, (nodes, time))
        self.listed = nodes

    # What has happened to children of this node.

    def _mine(self, key: Key) -> Entry | None:
        entry = self.entry(key)
        mine = entry is not None and entry.owner == self.me and entry.state not in FINAL
        return entry if mine else None

    def started(self, key: Key, pid: Pid, names: tuple[bytes, ...] = ()) -> None:
        if (entry := self._mine(key)) is not None:
            facts = Facts(entry.facts.born, True, names)
            self.here[key] = replace(entry, state="running", pid=pid, data=None, facts=facts)
            self._put(key, self.here[key])

    def waits(self, key: Key, failure: str) -> None:
        """Record why a child is not running while it waits for its next restart."""
        self.here.pop(key, None)
        entry = self._mine(key)
        if entry is not None and (entry.state, entry.facts.failure) != ("assigned", failure):
            facts = replace(entry.facts, failure=failure)
            self._put(key, replace(entry, state="assigned", pid=None, facts=facts))

    def secure(self, key: Key, data: bytes) -> None:
        """Publish the hand-off of a child that is slow to stop, in case this node dies first."""
        if (entry := self._mine(key)) is not None:
            self._put(key, replace(entry, data=data))

    def finished(self, key: Key, data: bytes | None = None) -> None:
        """Record that a child has ended and is not restarted, or did not start."""
        self.stopped(key)
        if (entry := self._mine(key)) is not None:
            self._end(key, entry, entry.epoch, data)

    def _end(self, key: Key, entry: Entry, epoch: int, data: bytes | None = None) -> None:
        facts = Facts(entry.facts.born, entry.facts.ran)
        self._put(key, Entry(b"", epoch, self.me, "ended", None, data, (), facts))

    def gave_up(self, key: Key, data: bytes | None, failure: str) -> None:
        self.stopped(key)
        if (entry := self._mine(key)) is not None:
            facts = replace(entry.facts, failure=failure, kept=entry.data)
            self._put(key, replace(entry, state="given_up", pid=None, data=data, facts=facts))

    def release(
        self, key: Key, data: bytes | None, members: Iterable[Pid], idle_for: float = 0.0
    ) -> bool:
        """Give a stopped child and its hand-off ``data`` to another supervisor.

        Return False if another supervisor has taken the child over meanwhile.
        """
        wanted_on = self.wanted_on.get(key)
        self.stopped(key)
        entry = self._mine(key)
        if entry is None:
            return (entry := self.entry(key)) is None or entry.state in FINAL
        why = "stopped" if self.me in self.leaving else "redistributed"
        moved = entry.facts.moved or (self.me.node, why)
        facts = replace(entry.facts, failure=None, moved=moved, idle_for=idle_for)
        others = [one for one in self.able(members) if one != self.me]
        self._pass_on(key, replace(entry, data=data, facts=facts), others, wanted_on)
        return True

    def hold(self, key: Key, data: bytes | None, idle_for: float = 0.0) -> bool:
        """Keep the hand-off of a child that was stopped because this node lost the quorum.

        The epoch is not raised, so that a takeover on the majority's side of the split wins. Return
        False if another supervisor has taken the child over already.
        """
        self.stopped(key)
        entry = self._mine(key)
        if entry is None:
            return (entry := self.entry(key)) is None or entry.state in FINAL
        facts = replace(entry.facts, idle_for=idle_for)
        self._put(key, replace(entry, state="assigned", pid=None, data=data, facts=facts))
        return True

    def decline(self, key: Key, members: Iterable[Pid]) -> None:
        """Leave a child to the other nodes, because this node cannot decode it."""
        self.stopped(key)
        entry = self.entry(key)
        if entry is not None and (entry.state == "free" or self._mine(key) is not None):
            declined = (*(one for one in entry.declined if one in self.joined), self.me)
            self._pass_on(key, replace(entry, declined=declined), self.able(members))

    def accept(self, key: Key) -> None:
        """Undo ``decline`` for a child without an owner, because this node can now decode it."""
        entry = self.entry(key)
        if entry is not None and entry.state == "free":
            declined = tuple(one for one in entry.declined if one != self.me)
            # Raise the epoch, so that this entry wins over concurrent declines by other nodes.
            self._put(key, replace(entry, epoch=entry.epoch + 1, declined=declined))

    def stopped(self, key: Key) -> None:
        for table in (self.local, self.here, self.inherited, self.wanted_on):
            table.pop(key, None)

    def stays(self, key: Key) -> None:
        self.wanted_on.pop(key, None)
        if key in self.local:
            self.local[key] = False

    # Conflicts between two children that need the same name.

    def contest(self, key: Key, holder: Key, reason: bytes | None = None) -> Key | None:
        """End either the local child ``key`` or the ``holder`` of its name, and return the loser.

        The holder is already running, so it loses only to an older child that has a hand-off.
        """
        mine = self._mine(key)
        other = self.entry(holder)
        if mine is None or other is None:
            return None
        older = not 0 < other.facts.born < mine.facts.born
        loser = holder if mine.data is not None and older else key
        return loser if self.terminate(loser, reason if loser == key else None) else None

    def replaced(self, key: Key, names: Iterable[bytes]) -> list[Key]:
        """Return the failing children whose ``names`` the newly started child ``key`` has taken."""
        return [
            other
            for name in names
            for other in self.claims.get(name, ())
            if other != key and not self.entries[other][1].keeps_names
        ]

    # Choosing the owner of a child.

    def candidates(self, entry: Entry, able: Iterable[Pid]) -> list[Pid]:
        return [one for one in able if one not in entry.declined and self._spare(one) > 0]

    def _spare(self, supervisor: Pid) -> float:
        room = self.joined.get(supervisor)
        if type(room) is not int:
            # The supervisor's ``max_children`` has not arrived yet, so assume this node's limit.
            room = self.room
        return float("inf") if room == UNLIMITED else room - self.load(supervisor)

    def best(self, spec: bytes, supervisors: list[Pid], by_load: bool) -> Pid | None:
        """Return the supervisor that a built-in distribution chooses, or None if there is none."""
        if not by_load:
            return place(spec, supervisors)
        return max(
            supervisors, key=lambda one: (-self.load(one), score(spec, one.node)), default=None
        )

    def _pass_on(self, key: Key, entry: Entry, able: list[Pid], node: str | None = None) -> None:
        """With a distribution function, only the supervisor on ``node`` is considered."""
        candidates = self.candidates(entry, able)
        if self.distribution == "function":
            candidates = [one for one in candidates if one.node == node]
        owner = self.best(entry.spec, candidates, self.distribution == "least_loaded")
        if owner is None:
            self._put(key, replace(entry, owner=None, state="free", pid=None))
        else:
            self._assign(key, entry, owner)

    def _assign(self, key: Key, entry: Entry, owner: Pid) -> None:
        self._put(
            key, replace(entry, epoch=entry.epoch + 1, owner=owner, state="assigned", pid=None)
        )

    def chosen(self, key: Key, node: str, members: Iterable[Pid], gone: Gone) -> bool:
        """Assign an ownerless child to the node that the user's distribution has chosen.

        Return False if the choice is no longer valid.
        """
        entry = self.entry(key)
        view = self._view(members, gone)
        if entry is None or entry.state != "free" or not self._decides(key, entry, view):
            return False
        for one in self.candidates(entry, view.able):
            if one.node == node:
                self._assign(key, entry, one)
                return True
        return False

    def misplaced(self, members: Iterable[Pid]) -> list[Key]:
        """Return the local children that the built-in distribution would place on another node."""
        able = self.able(members)
        spare = {one: self._spare(one) for one in able if one != self.me}
        moving = sum(self.local.values())
        load = {one: self.load(one) for one in spare}
        load[self.me] = self.load(self.me) - moving
        found: list[Key] = []
        for key in self.settled():
            entry = self.entries[key][1]
            others = [one for one in spare if spare[one] > 0 and one not in entry.declined]
            if self.distribution == "least_loaded":
                to = min(others, key=load.__getitem__, default=None)
                if to is not None and load[self.me] - load[to] < 2:
                    continue
            else:
                to = place(entry.spec, [*others, self.me])
            if to is not None and to != self.me:
                found.append(key)
                spare[to] -= 1
                load[to] += 1
                load[self.me] -= 1
        return found

    def settled(self) -> list[Key]:
        """Return the children that run on this node and are not being stopped."""
        return [key for key in self.here if self.local.get(key) is False and self._mine(key)]

    def homeless(self, members: Iterable[Pid]) -> list[Key]:
        """Return the children without an owner that no reachable supervisor can take."""
        able = self.able(members)
        free = self.owned.get(None, ())
        return [key for key in free if not self.candidates(self.entries[key][1], able)]

    # Comparing the entries with the children that are running.

    def unsettled(self, members: Iterable[Pid], gone: Gone) -> list[Key]:
        """Return the children to reconcile even though their entries have not changed."""
        present = set(members)
        mine = self.owned.get(self.me, {})
        keys = [key for key in mine if key not in self.local]
        keys += [key for key in self.local if key not in mine]
        for owner, owned in self.owned.items():
            if owner is None or (owner not in present and gone(owner)):
                keys += owned
        return keys

    def reconcile(
        self, keys: Iterable[Key], members: Iterable[Pid], gone: Gone, may: May = "start"
    ) -> list[Effect]:
        """Compare entries with the children that run here; return what must be done.

        ``members`` are the supervisors within reach, this one included. ``gone`` returns whether an
        owner has ended or has been out of reach for too long. With ``may="keep"`` no child starts
        here, and with "stop" all must end.
        """
        view = self._view(members, gone)
        effects: list[Effect] = []
        for key in keys:
            taken_from = self.unconfirmed.pop(key, None)
            entry = self.entry(key)
            if entry is not None and entry.state not in ("given_up", "ended"):
                if entry.owner != self.me and may == "start":
                    taken_from = self._place(key, entry, view, effects)
                self._own(key, taken_from, view, may, effects)
            if self.local.get(key) is False:
                entry = self.entry(key)
                if entry is None or entry.state in FINAL:
                    effects.append(Stop(key, "terminated"))
                elif entry.owner != self.me:
                    effects.append(Stop(key, "owned_elsewhere"))
                elif may == "stop":
                    effects.append(Stop(key, "no_quorum"))
                else:
                    continue
                self.local[key] = True
        return effects

    def _view(self, members: Iterable[Pid], gone: Gone) -> View:
        present = list(members)
        away = [one for one in self.joined if one not in present and not gone(one)]
        return View(self.able(present), self.able([*present, *away]), gone)

    def _decides(self, key: Key, entry: Entry, view: View) -> bool:
        """Return whether this supervisor chooses the next owner of a child that has none."""
        known = [one for one in view.known if one not in entry.declined]
        author = self.entries[key][0].replica
        asks = self.distribution == "function" and author in entry.declined
        if entry.owner is None and not (asks or view.gone(author)):
            return author == self.me
        return self.me == min(known, default=None)

    def _place(self, key: Key, entry: Entry, view: View, effects: list[Effect]) -> Pid | None:
        """Find an owner for a child that has none, or whose owner is lost.

        Return the lost owner if a majority must first confirm the takeover.
        """
        lost = entry.owner
        if (lost is not None and not view.gone(lost)) or not self._decides(key, entry, view):
            return None
        if entry.state == "ending":
            self._end(key, entry, entry.epoch + 1)
            return None
        if lost is not None:
            if lost in self.leaving and entry.state == "running" and entry.data is None:
                why = f"{lost.node} ended before handing the state over"
                effects.append(HandOffDropped(key, why))
            effects += self._dropped(key, hash(entry.data))
            moved = entry.facts.moved or (lost.node, "node_lost")
            # The lost owner may have started the child. Treat the next start as a restart, which is
            # retried if it fails. The child may also have had requests there.
            ran = entry.facts.ran or not self.is_on_demand(key)
            facts = replace(entry.facts, ran=ran, failure=None, moved=moved, idle_for=0.0)
            entry = replace(entry, facts=facts)
            if self.agreed is not None:
                self._assign(key, entry, self.me)
                return lost
        self._offer(key, entry, view, effects)
        return None

    def _offer(self, key: Key, entry: Entry, view: View, effects: list[Effect]) -> None:
        candidates = self.candidates(entry, view.able)
        if entry.owner is not None:
            self._pass_on(key, replace(entry, epoch=entry.epoch + 1), view.able)
        elif candidates and self.distribution != "function":
            self._pass_on(key, entry, view.able)
        if candidates and self.distribution == "function":
            effects.append(Choose(key, [one.node for one in candidates]))

    def _own(
        self, key: Key, taken_from: Pid | None, view: View, may: May, effects: list[Effect]
    ) -> None:
        """Start, end or reassign a child of this supervisor, as the replicated map requires."""
        entry = self.entries[key][1]
        if entry.owner != self.me or entry.state == "ended":
            return
        if key in self.local:
            self._assert(key, entry, effects)
        elif entry.state == "ending":
            self._end(key, entry, entry.epoch, entry.data)
        elif not self._is_confirmed(key, entry, taken_from, view, may, effects):
            return
        elif taken_from is not None or self.me not in view.able or self._is_over(entry):
            self._offer(key, entry, view, effects)
            if taken_from is not None:
                self._own(key, None, view, may, effects)
        elif may == "start" and (entry.is_new or not 0 <= self.room <= len(self.local)):
            late = [one.hand_off for one in self.losers(key) if one.hand_off is not None]
            if late:  # the child was taken over while its hand-off was still in transit
                entry = replace(entry, data=entry.data or late[0])
                effects += self._dropped(key, hash(entry.data))
                self._put(key, entry)
            self.local[key] = False
            if entry.data is not None:
                self.inherited[key] = hash(entry.data)
            effects.append(Start(key, entry))

    def _is_over(self, entry: Entry) -> bool:
        """Return whether a child that has run before exceeds the ``max_children`` of this node."""
        return not entry.is_new and self._spare(self.me) < 0

    def _assert(self, key: Key, entry: Entry, effects: list[Effect]) -> None:
        """Rewrite the entry of a local child, to override other nodes' concurrent writes."""
        if entry.state in FINAL:
            return
        effects += self._dropped(key, self.inherited.get(key))
        here = self.here.get(key)
        if here is not None and entry.pid != here.pid:
            # The child was assigned to another node and back, while it kept running here.
            self._put(key, replace(here, epoch=entry.epoch))
        elif self.losers(key):
            self._put(key, entry)

    def _dropped(self, key: Key, kept: int | None) -> list[Effect]:
        """Return a report if a hand-off is lost because its entry has lost a conflict.

        ``kept`` is the hash of the hand-off that the child does get.
        """
        if any(one.hand_off is not None and hash(one.hand_off) != kept for one in self.losers(key)):
            return [HandOffDropped(key, "the child was taken over before its hand-off arrived")]
        return []

    def _is_confirmed(
        self,
        key: Key,
        entry: Entry,
        taken_from: Pid | None,
        view: View,
        may: May,
        effects: list[Effect],
    ) -> bool:
        """Return whether it is certain that no other supervisor runs the child (rule 6 above).

        If another supervisor also claims the child, assign the child to that supervisor.
        """
        if self.agreed is None or (entry.is_new and taken_from is None):
            return True
        if may == "start":
            rivals = [one for one in self.losers(key) if one.owner not in (None, self.me)]
            if rivals and rivals[0].owner is not None:
                data = entry.data or rivals[0].hand_off
                effects += self._dropped(key, hash(data))
                self._assign(key, replace(entry, data=data), rivals[0].owner)
                return False
            if taken_from is not None and not view.gone(taken_from):
                self._assign(key, entry, taken_from)
                return False
            version = self.entries[key][0]
            if version.replica != self.me or version.number <= self.fence:
                self._put(key, entry)
            if self.entries[key][0].number <= self.agreed:
                return True
        self.unconfirmed[key] = taken_from
        return False
