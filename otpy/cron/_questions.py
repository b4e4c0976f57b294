"""What a node tells inspection and the observer about its ``Cron`` processes, as plain data."""

import secrets
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from otpy import gen_server
from otpy._inspection.answers import Subjects
from otpy._inspection.names import item
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._system.dates import datetime
from otpy.cron._ledger import SlotRow
from otpy.cron._overview import EntryInfo, arguments_text, seconds_of
from otpy.terms.errors import CallExit, OtpyError, StoreError
from otpy.terms.plain import sendable
from otpy.terms.secrets import redacted

if TYPE_CHECKING:
    from otpy.cron._scheduler import Scheduler

LOG = logger("otpy.cron")
Data = dict[str, Any]
SHOWN_ENTRIES = 100  # entries of each kind
TIMEOUT = 4.0  # seconds; less than the observer waits
ACTIONS = {"run": "runs", "pause": "pauses", "resume": "resumes"}
ENDED = "its Cron has ended"


class Schedulers(WeakSet["Scheduler"]):
    """The states of one node's ``Cron`` processes."""


def add(node: Node, scheduler: "Scheduler") -> None:
    """Show the entries of a ``Cron`` process as long as it lives."""
    node.own(Schedulers).add(scheduler)
    node.listings["cron"] = lambda own: _list_entries(node, own)
    node.own(Subjects).questions.update(crons=crons, cron=entries, cron_action=act)


def _living(node: Node) -> dict[str, "Scheduler"]:
    return {one.name: one for one in list(node.own(Schedulers)) if one.pid in node.procs}


def _list_entries(node: Node, own: bool) -> Iterator[dict[str, Any]]:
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
                next=_iso(scheduler.timetable.due_at.get(name)),
                last=_iso(_slot(scheduler.timetable.last.get(name))),
                running=running.count(name),
                paused=name in scheduler.timetable.paused,
                silent=scheduler.silent,
            )


def _slot(last: datetime | None) -> datetime | None:
    """Return the last slot of an entry, or None for a new one, which counts from its first sight.

    Slots are whole seconds, and the time at which an entry was first seen is not one.
    """
    return None if last is None or last.microsecond else last


def _iso(at: datetime | None) -> str | None:
    return None if at is None else at.isoformat()


def crons(node: Node) -> Data:
    """Return the processes. Those with the same ``ledger`` and ``crontab`` answer alike."""
    return {
        "items": [
            {
                "cron": one.name,
                "ledger": str(one.deployment.identity),
                "crontab": str(one.roster.id),
                "silent": one.silent,
            }
            for one in _living(node).values()
        ]
    }


def entries(node: Node, cron: str, match: str = "", entry: str = "") -> Data:
    """Return the entries whose name contains ``match``, or only the one named ``entry``."""
    if (scheduler := _living(node).get(cron)) is None:
        return {"error": ENDED}
    try:
        if entry:
            info = _ask(scheduler, "get", entry)
            infos, total = [info] if info else [], 0
        else:
            infos, total = _ask(scheduler, "overview", match, SHOWN_ENTRIES, SHOWN_ENTRIES)
    except OtpyError as error:
        return {"error": _text(error)}
    now = scheduler.database.now()
    return {"items": [_entry(one, now, bool(entry)) for one in infos], "total": total}


def act(node: Node, cron: str, entry: str, how: str, asker: str = "unknown") -> Data:
    """Run, pause or resume an entry. ``failed`` is None, or why nothing was done."""
    if (scheduler := _living(node).get(cron)) is None:
        return {"failed": ENDED}
    if how not in ACTIONS:
        return {"failed": f"expected one of {', '.join(ACTIONS)}"}
    try:
        if how == "run":
            _ask(scheduler, "request", entry, secrets.token_hex(8))
        else:
            _ask(scheduler, "pause", entry, how == "pause")
    except OtpyError as error:
        return {"failed": _text(error)}
    LOG.warning("%s: %s %s the cron entry %r", node.name, asker, ACTIONS[how], entry)
    return {"failed": None}


def _ask(scheduler: "Scheduler", *request: Any) -> Any:
    if scheduler.silent:  # a request would only delay its next attempt
        raise StoreError("its ledger is out of reach")
    answer = gen_server.call(scheduler.pid, request, TIMEOUT)
    if isinstance(answer, Exception):
        raise answer
    return answer


def _text(error: OtpyError) -> str:
    return "its Cron has not answered in time" if isinstance(error, CallExit) else str(error)


def _entry(info: EntryInfo, now: datetime, in_full: bool) -> Data:
    tried = [run for run in info.runs if run.attempt and run.state != "claimed"]
    return {
        "name": info.name,
        "schedule": info.expression,
        "zone": info.zone,
        "job": info.job and sendable(f"{info.job}({arguments_text(info)})"),
        "paused": info.paused,
        "health": info.health,
        "next": _iso(info.next_run),
        "error": _reason(tried[0]) if tried and tried[0].state != "done" else None,
        "runs": [_run(run, now, in_full) for run in info.runs],
    }


def _run(run: SlotRow, now: datetime, in_full: bool) -> Data:
    at = run.started or run.at or run.finished
    found = {"state": run.state, "at": at and at.timestamp(), "seconds": seconds_of(run, now)}
    if not in_full:
        return found
    node = (run.holder or "").partition("/")[0] if run.attempt else None
    return found | {"slot": run.slot, "attempt": run.attempt, "node": node, "reason": _reason(run)}


def _reason(run: SlotRow) -> str | None:
    return run.reason and redacted(run.reason)
