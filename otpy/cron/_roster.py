"""The nodes that use a ledger, and the crontab of each.

| row                                  | content                                                   |
|--------------------------------------|-----------------------------------------------------------|
| ``otpy_cron_node``                   | until when a node counts as alive, and its cluster's start|
| number "node HOLDER"                 | the id of its crontab                                     |
| number "crontab ID"                  | when a node last ran that crontab                         |
| number "nodes"                       | counts the nodes that have come and gone                  |
| entry "@crontab ID", with change 0   | ``given`` has the schedules as JSON, ``last`` the arrival |

The JSON of a crontab has a key "@job NAME" for each job that it declares for stored entries.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from zlib import crc32

from otpy.cron._database import select_all, span, update_all
from otpy.cron._ledger import Turn
from otpy.cron._machines.deploy import MEMORY, Crontab, in_force, removed
from otpy.terms.errors import StoreRefused

NODE, CRONTAB, STORED = "node ", "crontab ", "@crontab "
JOB = "@job "
FIRST_NODES = 4  # idle nodes of one crontab that compete for a slot as soon as it is due
SET_BACK = span(1.0)  # a time this far in the future shows that the clock has gone back


class Roster:
    """The view that one ``Cron`` has of the others.

    ``reboots`` are its entries that run once per start of the cluster.
    """

    def __init__(
        self,
        holder: str,
        schedules: Mapping[str, str],
        reboots: list[str],
        jobs: Collection[str] = (),
    ) -> None:
        self.holder = holder
        self.reboots = reboots
        self.text = json.dumps({**schedules, **{JOB + job: "" for job in jobs}}, sort_keys=True)
        self.id = int.from_bytes(hashlib.sha256(self.text.encode()).digest()[:7])
        self.own = Crontab(schedules, 0, 0, frozenset(jobs))
        self.crontabs: dict[int, Crontab] = {}
        self.links: dict[str, int] = {}  # the crontab of each holder
        self.nodes: dict[str, tuple[int, int | None]] = {}  # until when each lives, and its start
        self.version = -1  # the counter "nodes" when the rows were read
        self.start: int | None = None  # the number of the cluster's start, once it is known
        self.was_set_back = False  # whether the clock had gone back when this node joined
        self.must_speak = False  # whether a sign of life is needed before the next regular one
        self._first_seen: dict[str, int] | None = None  # until when others lived, at the beginning
        self._overrides: tuple[list[tuple[int, int]], dict[str, str]] = ([], {})

    @property
    def overrides(self) -> dict[str, str]:
        """The schedules of newer crontabs that hold in place of this one's.

        It is the same object as long as the same crontabs run.
        """
        running = sorted((id_, self.crontabs[id_].arrived) for id_ in self._running())
        if running != self._overrides[0]:
            found = in_force(self.own, [self.crontabs[id_] for id_, _ in running])
            self._overrides = running, found
        return self._overrides[1]

    def _running(self) -> set[int]:
        return {*self.links.values()} & self.crontabs.keys()

    def others(self) -> list[Crontab]:
        return [one for id_, one in self.crontabs.items() if id_ != self.id]

    def running(self) -> list[Crontab]:
        return [self.crontabs[id_] for id_ in sorted(self._running())]

    def known_entries(self) -> set[str]:
        return {name for one in self.running() for name in one.schedules}

    def in_crontabs(self, names: Iterable[str]) -> list[str]:
        running = self.running()
        return [name for name in names if any(name in one.schedules for one in running)]

    def known_jobs(self) -> set[str]:
        return {job for one in self.running() for job in one.jobs}

    def living(self, turn: Turn) -> list[Crontab]:
        """Return the crontabs of the nodes that have given a sign of life in time."""
        alive = {self.links.get(one) for one, (until, _) in self.nodes.items() if until > turn.now}
        return [one for id_, one in self.crontabs.items() if id_ in alive]

    def living_jobs(self, turn: Turn) -> set[str]:
        return {job for one in self.living(turn) for job in one.jobs}

    def goes_first(self, occasion: int) -> bool:
        """Return whether this node is among the few of its crontab that act on an occasion."""
        if len(self.links) <= FIRST_NODES:
            return True
        alike = sorted(holder for holder, id_ in self.links.items() if id_ == self.id)
        if len(alike) <= FIRST_NODES or self.holder not in alike:
            return True
        return (alike.index(self.holder) + crc32(b"%d" % occasion)) % len(alike) < FIRST_NODES

    def displaced_since(self, name: str, schedule: str) -> int | None:
        """Return when a crontab arrived that gave an entry this schedule and was taken back."""
        times = [
            one.arrived
            for one in self.others()
            if one.schedules.get(name) == schedule and one.arrived > self.own.arrived
        ]
        return min(times, default=None)

    def join(self, turn: Turn) -> None:
        self.read(turn)
        self.was_set_back |= any(one.seen > turn.now + SET_BACK for one in self.crontabs.values())
        known = self.crontabs.get(self.id)
        alive = [
            self.crontabs[id_].arrived
            for holder, id_ in self.links.items()
            if id_ in self.crontabs and self.nodes.get(holder, (0,))[0] > turn.now
        ]
        is_remembered = known is not None and known.seen >= turn.now - MEMORY
        if known is None or not (is_remembered and max(alive, default=0) >= known.arrived):
            arrived = max([turn.now, *(one.arrived + 1 for one in self.crontabs.values())])
            turn.made.write(
                "INSERT INTO otpy_cron_entry (name, given, schedule, last, paused, change) "
                "VALUES (?, ?, '{}', ?, 0, 0) "
                "ON CONFLICT (name) DO UPDATE SET last = excluded.last",
                f"{STORED}{self.id}",
                self.text,
                arrived,
            )
            turn.count("nodes")

    def live(self, turn: Turn) -> bool:
        """Mark this node as alive, and remove dead ones. Return False if it must join again.

        A read-only turn leaves the sign of life to its caller; see ``must_speak``.
        """
        self.read(turn)
        if self.id not in self.crontabs:
            return False
        self.own = self.crontabs[self.id]
        self.own.seen = turn.now
        if self.holder not in self.links:
            self.links[self.holder] = self.id
            turn.set_number(f"{NODE}{self.holder}", self.id)
            turn.count("nodes")
        if self.start is None:  # a transaction that seemed to fail may have stored it
            self.start = self.nodes.get(self.holder, (0, None))[1]
        self.nodes[self.holder] = (turn.until, self.start)
        if turn.ledger.trusts_at <= turn.now:
            for holder in sorted({*self.nodes, *self.links}):
                if self.nodes.get(holder, (0,))[0] <= turn.now:
                    self._remove(turn, holder)
        self._forget(turn)
        if self.start is None:
            self.start = self._find_start(turn)
        if turn.may_write:
            self.stay(turn)
        else:
            self.must_speak = self._is_awaited(turn)
        self.version = turn.number("nodes")
        return True

    def _is_awaited(self, turn: Turn) -> bool:
        """Return whether a new node waits for a sign of life, to learn the cluster's start."""
        has_news = turn.number("nodes") != self.version and self.start is not None
        waits = any(start is None for _, start in self.nodes.values())
        return has_news and waits and self.goes_first(turn.number("nodes"))

    def stay(self, turn: Turn) -> None:
        self.must_speak = False
        turn.set_number(f"{CRONTAB}{self.id}", turn.now)
        turn.made.write(
            "INSERT INTO otpy_cron_node (holder, alive_until, start) VALUES (?, ?, ?) "
            "ON CONFLICT (holder) DO UPDATE SET alive_until = excluded.alive_until, "
            "start = excluded.start",
            self.holder,
            turn.until,
            self.start,
        )

    def leave(self, turn: Turn) -> None:
        turn.set_number(f"{CRONTAB}{self.id}", turn.now)
        self._remove(turn, self.holder)

    def read(self, turn: Turn) -> None:
        rows = turn.made.rows(
            "SELECT 'node', holder, alive_until, start FROM otpy_cron_node UNION ALL "
            "SELECT 'number', name, value, NULL FROM otpy_cron_number UNION ALL "
            "SELECT 'crontab', name, last, NULL FROM otpy_cron_entry WHERE change = 0"
        )
        self.nodes = {row[1]: (row[2], row[3]) for row in rows if row[0] == "node"}
        numbers: dict[str, int] = {row[1]: row[2] for row in rows if row[0] == "number"}
        self.links = {
            name.removeprefix(NODE): id_ for name, id_ in numbers.items() if name.startswith(NODE)
        }
        arrivals: dict[int, int] = {
            int(row[1].removeprefix(STORED)): row[2] for row in rows if row[0] == "crontab"
        }
        known = self.crontabs | {self.id: self.own}
        unknown = [f"{STORED}{id_}" for id_ in arrivals if id_ not in known]
        sql = "SELECT name, given FROM otpy_cron_entry WHERE name IN ({})"
        for name, text in select_all(turn.made, sql, unknown):
            known[int(name.removeprefix(STORED))] = _crontab(text)
        self.crontabs = {
            id_: replace(known[id_], arrived=arrived, seen=numbers.get(f"{CRONTAB}{id_}", arrived))
            for id_, arrived in arrivals.items()
            if id_ in known  # without the lock, it may have been deleted between the two queries
        }

    def _remove(self, turn: Turn, holder: str) -> None:
        turn.made.write("DELETE FROM otpy_cron_node WHERE holder = ?", holder)
        turn.made.write("DELETE FROM otpy_cron_number WHERE name = ?", f"{NODE}{holder}")
        turn.count("nodes")
        self.nodes.pop(holder, None)
        self.links.pop(holder, None)

    def _forget(self, turn: Turn) -> None:
        """Remove crontabs that nobody has run for long, and mark the entries that went with them.

        A crontab that has just arrived leaves that to later, when it is known to have stayed.
        """
        if turn.now - self.own.arrived <= MEMORY:
            return
        running = self._running()
        for id_, old in list(self.crontabs.items()):
            if id_ in running or old.seen >= turn.now - MEMORY:
                continue
            del self.crontabs[id_]
            turn.made.write("DELETE FROM otpy_cron_entry WHERE name = ?", f"{STORED}{id_}")
            turn.made.write("DELETE FROM otpy_cron_number WHERE name = ?", f"{CRONTAB}{id_}")
            names = removed(old, self.crontabs.values())
            sql = "UPDATE otpy_cron_entry SET given = '' WHERE name IN ({})"
            update_all(turn.made, sql, [(name,) for name in names])

    def _find_start(self, turn: Turn) -> int | None:
        """Return the number of the cluster's start, or None if that is not known yet.

        A cluster starts with the first node that runs while no other one of its application does.
        These may all have died just before this one began. So it waits until one of them gives a
        sign of life, or all have been removed.
        """
        others = {
            holder: (until, start)
            for holder, (until, start) in self.nodes.items()
            if holder != self.holder and start is not None
        }
        if self._first_seen is None:
            self._first_seen = {holder: until for holder, (until, _) in others.items()}
        crontabs = {holder: self.crontabs.get(self.links.get(holder, -1)) for holder in others}
        related = {
            holder: one
            for holder, one in crontabs.items()
            if one is None or one.is_related(self.own)
        }
        alike = [
            holder
            for holder, one in related.items()
            if one is None or not one.schedules.keys().isdisjoint(self.reboots)
        ]
        if not related:
            return turn.count("start")
        spoken = [one for one in alike or related if self._first_seen.get(one) != others[one][0]]
        return max((others[one][1] for one in spoken), default=None)


def _crontab(text: str) -> Crontab:
    """Read a stored crontab. Raises ``StoreRefused`` if its row is damaged."""
    try:
        found: dict[str, str] = dict(json.loads(text))
    except ValueError, TypeError:
        raise StoreRefused(
            "a crontab in the ledger is damaged; running nodes write theirs again after: "
            "DELETE FROM otpy_cron_entry WHERE change = 0. That deletes the recorded crontabs of "
            "all nodes, but no entry and no run"
        ) from None
    jobs = frozenset(name.removeprefix(JOB) for name in found if name.startswith(JOB))
    schedules = {name: one for name, one in found.items() if not name.startswith(JOB)}
    return Crontab(schedules, 0, 0, jobs)
