"""The answers of a node to the observer about its ``Cron`` processes, as plain data."""

import secrets
from datetime import datetime
from typing import TYPE_CHECKING, Any

from otpy import gen_server
from otpy.cron.ledger import SlotRow
from otpy.cron.overview import EntryInfo, arguments_text, seconds_of
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.terms.errors import CallExit, OtpyError, StoreError
from otpy.terms.plain import sendable
from otpy.terms.secrets import redacted

if TYPE_CHECKING:
    from otpy.cron.scheduler import Scheduler

LOG = logger("otpy.cron")
Data = dict[str, Any]
SHOWN_ENTRIES = 100  # of each kind
TIMEOUT = 4.0  # seconds; less than the observer waits
ACTIONS = {"run": "runs", "pause": "pauses", "resume": "resumes"}


def crons(schedulers: list["Scheduler"]) -> Data:
    """Return the processes. Those with the same ``ledger`` and ``crontab`` answer alike."""
    return {
        "items": [
            {
                "cron": one.name,
                "ledger": str(one.deployment.identity),
                "crontab": str(one.roster.id),
                "silent": one.silent,
            }
            for one in schedulers
        ]
    }


def entries(scheduler: "Scheduler", match: str, of: str) -> Data:
    """Return the entries whose name contains ``match``, or only the one named ``of``."""
    try:
        if of:
            info = _ask(scheduler, "get", of)
            infos, total = [info] if info else [], 0
        else:
            infos, total = _ask(scheduler, "overview", match, SHOWN_ENTRIES, SHOWN_ENTRIES)
    except OtpyError as error:
        return {"error": _text(error)}
    now = scheduler.database.now()
    return {"items": [_entry(one, now, bool(of)) for one in infos], "total": total}


def act(node: Node, scheduler: "Scheduler", entry: str, how: str, asker: str) -> Data:
    """Run, pause or resume an entry. ``failed`` is None, or why nothing was done."""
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
        "next": info.next_run and info.next_run.isoformat(),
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
