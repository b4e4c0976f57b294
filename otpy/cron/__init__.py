"""Jobs at a time of day that run once in the cluster.

``Cron`` is the process (``scheduler.py``), ``Entry`` has the options of a job (``entry.py``), and
the ledger decides who runs a slot (``ledger.py``). The functions ask the ``Cron`` of this node.
"""

import secrets
from datetime import datetime
from typing import Any

from otpy import gen_server
from otpy.cron._machines.raft_ledger import RaftLedger
from otpy.cron.entry import Call, Entry
from otpy.cron.ledger import SlotRow
from otpy.cron.scheduler import NAME, Cron
from otpy.cron.slot import Slot, SlotLost
from otpy.cron.sqlite import MemoryDatabase as MemoryLedger
from otpy.runtime._current import check_may_wait
from otpy.terms.errors import BadArgument, CallExit
from otpy.terms.reasons import NOPROC, is_word
from otpy.terms.texts import shown

CALL_TIMEOUT = 30.0  # seconds; the ledger may be slow


def _ask(cron: Any, *request: Any) -> Any:
    try:
        answer = gen_server.call(cron, request, CALL_TIMEOUT)
    except CallExit as error:
        if is_word(error.reason, NOPROC):
            error.add_note("This node runs no such Cron. Call the function on one that does.")
        raise
    if isinstance(answer, Exception):
        raise answer
    return answer


def run_now(name: str, *, cron: Any = NAME) -> str:
    """Run an entry as soon as possible, also if it is paused; return the id of the slot.

    The next planned slot runs all the same. Raises ``BadArgument`` for an unknown name, and
    ``StoreError`` if the ledger does not answer.
    """
    check_may_wait("cron.run_now")
    slot = secrets.token_hex(8)
    _ask(cron, "request", name, slot)
    return f"{name}!{slot}"


def pause(name: str, *, cron: Any = NAME) -> None:
    """Plan no further slots of an entry on any node, until ``resume``. Raises as ``run_now``."""
    check_may_wait("cron.pause")
    _ask(cron, "pause", name, True)


def resume(name: str, *, cron: Any = NAME) -> None:
    """Plan slots again from now on. What passed meanwhile is left out; see ``backfill``."""
    check_may_wait("cron.resume")
    _ask(cron, "pause", name, False)


def reschedule(name: str, expression: str, zone: str | None = None, *, cron: Any = NAME) -> None:
    """Change when an entry runs, on every node within a second and without a restart.

    This holds until a crontab gives the entry another expression than before. Raises as
    ``run_now``, and ``BadArgument`` for a bad expression or zone.
    """
    check_may_wait("cron.reschedule")
    _ask(cron, "reschedule", name, expression, zone)


def backfill(name: str, since: datetime, until: datetime, *, cron: Any = NAME) -> int:
    """Run the slots after ``since`` and not after ``until`` that have not run; return their number.

    Raises as ``run_now``, and ``BadArgument`` for more than 10,000 slots.
    """
    check_may_wait("cron.backfill")
    for what, at in (("since", since), ("until", until)):
        given: object = at
        if not isinstance(given, datetime) or given.tzinfo is None:
            raise BadArgument(f"{what}={shown(at)}; expected a datetime with a time zone")
    found: int = _ask(cron, "backfill", name, since, until)
    return found


def entries(*, cron: Any = NAME) -> dict[str, str]:
    """Return the expression of each entry, by name."""
    check_may_wait("cron.entries")
    found: dict[str, str] = _ask(cron, "entries")
    return found


def next_runs(name: str, count: int = 1, *, cron: Any = NAME) -> list[datetime]:
    """Return the next planned runs of an entry, in its time zone."""
    check_may_wait("cron.next_runs")
    found: list[datetime] = _ask(cron, "next", name, count)
    return found


def last_run(name: str, *, cron: Any = NAME) -> SlotRow | None:
    """Return the latest row of an entry in the ledger, whichever node dealt with it."""
    check_may_wait("cron.last_run")
    found: list[SlotRow] = _ask(cron, "rows", name, 1)
    return found[0] if found else None


def runs(name: str | None = None, most: int = 100, *, cron: Any = NAME) -> list[SlotRow]:
    """Return the latest rows of the ledger, of one entry or of all."""
    check_may_wait("cron.runs")
    found: list[SlotRow] = _ask(cron, "rows", name, most)
    return found


def explain(name: str, *, cron: Any = NAME) -> str:
    """Return in words when an entry runs."""
    check_may_wait("cron.explain")
    found: str = _ask(cron, "explain", name)
    return found


__all__ = [
    "Call",
    "Cron",
    "Entry",
    "MemoryLedger",
    "RaftLedger",
    "Slot",
    "SlotLost",
    "SlotRow",
    "backfill",
    "entries",
    "explain",
    "last_run",
    "next_runs",
    "pause",
    "reschedule",
    "resume",
    "run_now",
    "runs",
]
