"""The crontabs of a node, for inspection."""

from collections.abc import Iterator
from datetime import datetime
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from otpy.cron import _questions
from otpy.inspection.names import item
from otpy.runtime.node import Node

if TYPE_CHECKING:
    from otpy.cron.scheduler import Scheduler

ENDED = "its Cron has ended"


class Crontabs:
    """The ``Cron`` processes of one node, by their state."""

    def __init__(self) -> None:
        self.schedulers: WeakSet[Scheduler] = WeakSet()


def add(node: Node, scheduler: "Scheduler") -> None:
    """Show the entries of a ``Cron`` process as long as it lives."""
    node.own(Crontabs).schedulers.add(scheduler)
    node.listings["cron"] = lambda own: entries(node, own)
    node.questions.update(crons=_crons, cron=_cron, cron_action=_cron_action)


def _living(node: Node) -> dict[str, "Scheduler"]:
    return {one.name: one for one in list(node.own(Crontabs).schedulers) if one.pid in node.procs}


def _crons(node: Node) -> dict[str, Any]:
    return _questions.crons([*_living(node).values()])


def _cron(node: Node, cron: str, match: str = "", entry: str = "") -> dict[str, Any]:
    scheduler = _living(node).get(cron)
    return {"error": ENDED} if scheduler is None else _questions.entries(scheduler, match, entry)


def _cron_action(
    node: Node, cron: str, entry: str, how: str, asker: str = "unknown"
) -> dict[str, Any]:
    scheduler = _living(node).get(cron)
    return (
        {"failed": ENDED}
        if scheduler is None
        else _questions.act(node, scheduler, entry, how, asker)
    )


def entries(node: Node, own: bool) -> Iterator[dict[str, Any]]:
    """Yield the entries with their next and last slots. Nobody leads one."""
    if own:
        return
    for scheduler in _living(node).values():
        running = [job.claim.name for job in list(scheduler.jobs.running.values())]
        for name, planned in list(scheduler.planned.items()):
            yield item(
                node,
                name,
                "cron",
                leads=False,
                schedule=planned.entry.expression,
                zone=planned.entry.zone,
                next=_text(scheduler.timetable.due_at.get(name)),
                last=_text(_slot(scheduler.timetable.last.get(name))),
                running=running.count(name),
                paused=name in scheduler.timetable.paused,
                silent=scheduler.silent,
            )


def _slot(last: datetime | None) -> datetime | None:
    """Return the last slot of an entry, or None for a new one, which counts from its first sight.

    Slots are whole seconds, and the time at which an entry was first seen is not one.
    """
    return None if last is None or last.microsecond else last


def _text(at: datetime | None) -> str | None:
    return None if at is None else at.isoformat()
