"""When the entries of a crontab are due, by what this node knows of the ledger."""

import heapq
from collections.abc import Iterable
from datetime import timedelta
from itertools import islice, takewhile

from otpy._system.dates import datetime
from otpy.cron._claims import Due, slot_id
from otpy.cron._entry import Planned
from otpy.cron._machines.slots import Plan, delay, plan
from otpy.terms.errors import BadArgument

MAX_SLOTS = 10_000  # slots of one request


class Timetable:
    """The next slot of each entry. ``planned`` and ``paused`` are changed in place."""

    def __init__(self, planned: dict[str, Planned]) -> None:
        self.planned = planned
        self.paused: set[str] = set()
        self.last: dict[str, datetime] = {}  # the last slot of each entry that was dealt with
        self.due_at: dict[str, datetime] = {}  # each entry's time; other items of the heap are old
        self._heap: list[tuple[datetime, str]] = []
        self._late: dict[str, None] = {}  # entries that are due, until the ledger has their slots
        self._latest_first = False
        self._found: dict[str, tuple[Planned, datetime, datetime | None]] = {}  # by ``_after``

    def next_due(self) -> datetime | None:
        """Return when the next entry is due, which may be in the past."""
        if self._late:
            return self.due_at[next(iter(self._late))]
        while self._heap and self.due_at.get(self._heap[0][1]) != self._heap[0][0]:
            heapq.heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def go_on(self, name: str, last: datetime) -> None:
        """Plan the slot of an entry that follows ``last``."""
        self.last[name] = last
        self._late.pop(name, None)
        self.due_at.pop(name, None)
        planned = self.planned[name]
        following = None if name in self.paused else self._after(planned, last)
        if following is not None:
            at = self.due_at[name] = time_of(planned, following)
            heapq.heappush(self._heap, (at, name))

    def set_back(self, now: datetime) -> None:
        """Plan all entries anew. The ledger keeps slots that have run from running again."""
        for name, last in self.last.items():
            self.go_on(name, min(last, now))

    def due(self, now: datetime, most: int) -> list[Due]:
        """Return about ``most`` slots that are due, also those that are left out.

        Every other call begins with the entries that became due last, so that a long line of late
        entries does not hold them up.
        """
        while self._heap and self._heap[0][0] <= now:
            at, name = heapq.heappop(self._heap)
            if self.due_at.get(name) == at:
                self._late[name] = None
        self._latest_first = not self._latest_first
        found: list[Due] = []
        for name in reversed(self._late) if self._latest_first else self._late:
            planned, last = self.planned[name], self.last[name]
            first = self._after(planned, last)
            if first is not None:
                found += due_slots(planned, last, (first, self._after(planned, first)), now)
            if len(found) >= most:
                break
        return found

    def _after(self, planned: Planned, slot: datetime) -> datetime | None:
        """Return the slot of an entry after ``slot``, without a search if that was the last one."""
        name = planned.entry.name
        known = self._found.get(name)
        if known is not None and known[0] is planned and known[1] == slot:
            return known[2]
        following = planned.next_after(slot)
        self._found[name] = (planned, slot, following)
        return following


def time_of(planned: Planned, slot: datetime) -> datetime:
    """Return when a slot is to run, with its jitter."""
    entry = planned.entry
    if not entry.jitter:
        return slot
    return slot + timedelta(seconds=delay(entry.name, slot, entry.jitter))


def due_slots(
    planned: Planned, last: datetime, following: tuple[datetime, datetime | None], now: datetime
) -> list[Due]:
    """Return the due slots of an entry in their order, also those that are left out.

    ``following`` are the two slots after ``last``.
    """
    expression, entry = planned.expression, planned.entry
    first, second = following
    until = max(first, now - timedelta(seconds=entry.jitter))
    is_in_time = until - first < timedelta(seconds=entry.grace)
    if is_in_time and (second is None or second > until):  # as nearly always
        return [Due(entry.name, slot_id(first), first)]
    if expression is None:
        return []
    return slots_of(planned, plan(expression, planned.zone, last, until, entry.policy), until)


def slots_of(planned: Planned, found: Plan, now: datetime) -> list[Due]:
    name, grace = planned.entry.name, timedelta(seconds=planned.entry.grace)
    kept = len(found.run) > 1 or any(now - at >= grace for at in found.run)
    due = [Due(name, slot_id(at), at, kept) for at in found.run]
    due += left_out(name, found.left_out, "missed", found.more)
    return sorted(due, key=lambda one: one.slot)


def left_out(name: str, times: Iterable[datetime], reason: str, more: bool) -> list[Due]:
    """Return slots that do not run. With ``more`` the first one says that there were others."""
    first = f"{reason}, and so were earlier ones" if more else reason
    return [
        Due(name, slot_id(at), at, reason=reason if number else first)
        for number, at in enumerate(times)
    ]


def missed_slots(planned: Planned, since: datetime, until: datetime) -> list[Due]:
    """Return the slots after ``since`` and not after ``until``.

    Raises ``BadArgument`` for too many.
    """
    slots = takewhile(lambda at: at <= until, planned.slots_after(since))
    times = list(islice(slots, MAX_SLOTS + 1))
    if len(times) > MAX_SLOTS:
        raise BadArgument(f"more than {MAX_SLOTS} slots between {since} and {until}")
    return [Due(planned.entry.name, slot_id(at), at) for at in times]


def next_runs(planned: Planned, now: datetime, count: int) -> list[datetime]:
    return [at.astimezone(planned.zone) for at in islice(planned.slots_after(now), count)]
