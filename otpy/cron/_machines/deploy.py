"""Decisions about the crontabs that share a ledger, as those of two releases do during a deploy.

| question                              | answer                                                   |
|---------------------------------------|----------------------------------------------------------|
| which expression of an entry holds    | that of the newest crontab that a node runs              |
| which crontab is newer                | the one that arrived later; a restart is no arrival      |
| which belong to one application       | those that have an entry in common                       |
| which entries were removed            | those of a crontab that a newer one without them has     |
|                                       | replaced, once it has been unused for ``MEMORY``         |

Times are microseconds.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

MEMORY = 3600 * 1_000_000  # microseconds in which a crontab may come back as if it had stayed


@dataclass(slots=True)
class Crontab:
    """The schedules of a crontab by name, when it arrived, and when a node last ran it."""

    schedules: Mapping[str, str]
    arrived: int
    seen: int
    jobs: frozenset[str] = frozenset()  # the jobs that it declares for stored entries

    def is_related(self, other: "Crontab") -> bool:
        return not (
            self.schedules.keys().isdisjoint(other.schedules) and self.jobs.isdisjoint(other.jobs)
        )


def in_force(own: Crontab, running: Iterable[Crontab]) -> dict[str, str]:
    """Return the schedules of a node's own entries that newer running crontabs override."""
    found: dict[str, str] = {}
    for other in sorted(running, key=lambda one: one.arrived):
        if other.arrived > own.arrived:
            found |= {name: one for name, one in other.schedules.items() if name in own.schedules}
    return {name: one for name, one in found.items() if one != own.schedules[name]}


def removed(old: Crontab, others: Collection[Crontab]) -> list[str]:
    """Return the entries that a deploy has removed with a crontab that nobody runs any more.

    Without a successor the application is only down, and catches up when it is back.
    """
    if not any(
        one.arrived > max(old.arrived, old.seen - MEMORY)
        and one.seen > old.seen + MEMORY // 2
        and (one.is_related(old) or not (one.schedules or one.jobs))
        for one in others
    ):
        return []
    return [name for name in old.schedules if not any(name in one.schedules for one in others)]


def renamed_beside(own: Crontab, running: Iterable[Crontab]) -> dict[str, str]:
    """Like ``renamed``, for the entries that an earlier release still runs under the old name."""
    found: dict[str, str] = {}
    for other in running:
        if other.arrived < own.arrived and _is_release_of(other, own):
            new = {name: one for name, one in own.schedules.items() if name not in other.schedules}
            found |= renamed(new, own, other.schedules, [other])
    return found


def _is_release_of(other: Crontab, own: Crontab) -> bool:
    """Return whether two crontabs seem to be of one application, even if all names differ."""
    schedules = sorted(own.schedules.values())
    return other.is_related(own) or sorted(other.schedules.values()) == schedules


def renamed(
    new: Mapping[str, str], own: Crontab, stored: Mapping[str, str], others: Iterable[Crontab]
) -> dict[str, str]:
    """Return for each entry that seems to be an old one under a new name the old name.

    ``new`` are the entries that the ledger sees for the first time, ``stored`` those that it has.
    """
    gone = {name: one for name, one in stored.items() if one and name not in own.schedules}
    earlier = {name for other in others if _is_release_of(other, own) for name in other.schedules}
    by_function = {name.partition(":")[2]: name for name in gone if ":" in name}
    by_module = {(name.partition(":")[0], one): name for name, one in gone.items() if ":" in name}
    by_schedule = {one: name for name, one in gone.items() if name in earlier}
    found: dict[str, str] = {}
    for name, schedule in new.items():
        module, _, function = name.partition(":")
        old = (
            by_function.get(function or name)
            or by_module.get((module, schedule))
            or by_schedule.get(schedule)
        )
        if old is not None:
            found[name] = old
    return found


def is_same_job(name: str, own: Crontab, old: str, others: Iterable[Crontab]) -> bool:
    """Return whether ``name`` and ``old`` share at least two of three signs of being one job.

    The signs are the module or the function, the schedule, and another entry of the crontab. One
    sign is not enough, because it may also fit a job of another application.
    """
    is_alike = any(a == b for a, b in zip(name.split(":"), old.split(":"), strict=False))
    return any(
        sum([is_alike, other.schedules[old] == own.schedules[name], other.is_related(own)]) >= 2
        for other in others
        if old in other.schedules
    )
