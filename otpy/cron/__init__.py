"""Jobs on a schedule that run once in the cluster.

``Cron`` is the process that runs the jobs, and an ``Entry`` has the schedule and options of one
job. Each planned run is a *slot*. The nodes claim slots in a shared database, the *ledger*.

The functions of this module normally ask the ``Cron`` of the caller's node. If you have given that
``Cron`` another name, pass the name as ``cron=``. A program that runs no ``Cron``, such as a web
worker, passes ``ledger=`` and uses the ledger directly. The value is the same as for the option
"ledger" of ``Cron``, or else the whole dict of options.

If the ledger does not answer, the functions raise ``StoreError`` after five seconds, or after ten
during a commit. In a coroutine, write ``await aio.cron.add(...)`` and so on.
"""

import secrets
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Any, Unpack, cast

from otpy._runtime._current import check_may_wait, why_no_threads
from otpy._runtime._default import borrowed_node
from otpy._runtime.framework import JOINED
from otpy._system.dates import datetime
from otpy._system.frozen_time import unfrozen
from otpy.cron import _client as client
from otpy.cron._callables import Call
from otpy.cron._definition import batches, define
from otpy.cron._entry import Entry, RunOptions, schedule_text
from otpy.cron._ledger import SlotRow
from otpy.cron._machines.expressions import BadExpression
from otpy.cron._machines.raft_ledger import RaftLedger
from otpy.cron._overview import EntryInfo
from otpy.cron._scheduler import NAME, Cron
from otpy.cron._sqlite import MemoryDatabase as MemoryLedger
from otpy.cron.slot import Slot, SlotLost
from otpy.terms._nesting import check_depth
from otpy.terms.errors import BadArgument, CallExit
from otpy.terms.reasons import NOPROC, is_word
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, all_in_seconds

CALL_TIMEOUT = 30.0  # seconds; the ledger may be slow


def _ask(cron: Any, ledger: Any, *request: Any) -> Any:
    for argument in request:  # ``Cron`` would crash on it
        check_depth(argument, "name")
    if ledger is None and JOINED.framework is not None and isinstance(cron, str):
        node = None if why_no_threads() else borrowed_node()
        is_down = node and node.owner and node.owner.outage
        is_here = node and not is_down and node.names.whereis(cron) is not None
        ledger = None if is_here else JOINED.framework.cron_options(cron)
    try:
        if ledger is None:
            answer = client.call(cron, request, CALL_TIMEOUT)
        else:
            answer = client.ask(ledger, request, CALL_TIMEOUT)
    except CallExit as error:
        if is_word(error.reason, NOPROC):
            error.add_note(
                "This node runs no such Cron. Give the function ledger=, or call it on a node "
                "that does."
            )
        raise
    if isinstance(answer, Exception):
        raise answer
    return answer


def add(
    name: str,
    job: ByName[Any],
    expression: str | None = None,
    *,
    every: Seconds | None = None,
    at: datetime | None = None,
    args: Sequence[Any] = (),
    kwargs: Mapping[str, Any] | None = None,
    cron: Any = NAME,
    ledger: Any = None,
    **options: Unpack[RunOptions],
) -> None:
    """Store an entry in the ledger. Nodes that have declared its job run it from then on.

    - ``name`` identifies the entry. It must not contain "@" or "!", so build it from an id rather
      than an email address.
    - ``job`` is a function from the option "jobs" of ``Cron``, or its name there, which is
      "module:function" by default.
    - ``expression`` is a cron expression. In its place, you can give ``at`` for a single run, or
      ``every`` for an interval in whole seconds, which counts from now. With both ``at`` and
      ``every``, the interval begins at that time.
    - ``args`` and ``kwargs`` are passed to the job. They may hold up to 64 KB of None, bool, int,
      float, str, bytes, ``Decimal``, ``UUID``, the types of ``datetime``, and lists, tuples, sets
      and dicts of these. They are stored unencrypted. If the job has a parameter named ``slot``,
      that parameter gets the slot.
    - ``options`` are the options of ``Entry``, and override what "jobs" declares. ``queue``,
      ``isolated``, ``max_memory`` and a function as ``backoff`` can only be given in "jobs".

    Raises ``BadArgument``, and ``StoreError`` if the ledger does not answer.

    The nodes notice the entry within ``poll`` seconds. A single run whose time has already passed
    is caught up, and waits for an earlier run of the same name unless you pass ``overlap="skip"``.

    If the name exists already, the new entry replaces the old, but stays paused if that was. With
    the same schedule, the next run does not move, so you can safely repeat a call after a
    ``StoreError``. With another schedule, waiting slots are skipped. A slot that has begun keeps
    its old job, arguments and options, even for its retries.
    """
    check_may_wait("cron.add")
    given = all_in_seconds(options)
    entry = define(name, job, expression, every=every, at=at, args=args, kwargs=kwargs, **given)
    _ask(cron, ledger, "add", [entry])


def add_many(entries: Iterable[Mapping[str, Any]], *, cron: Any = NAME, ledger: Any = None) -> None:
    """Store many entries at once. Each entry is a dict of the arguments of ``cron.add``.

    otpy checks all entries first, and then stores hundreds in each transaction. If you get a
    ``StoreError``, some of the entries may have been stored, and you can safely repeat the call.
    """
    check_may_wait("cron.add_many")
    for batch in batches(entries):
        _ask(cron, ledger, "add", batch)


def remove(name: str, *, cron: Any = NAME, ledger: Any = None) -> bool:
    """Remove an entry that ``cron.add`` has stored, and return whether the entry existed.

    If the job is running, it continues. It is not retried if it fails, even if you add the name
    again. Raises ``BadArgument`` for an entry of a crontab, and ``StoreError`` if the ledger does
    not answer.
    """
    check_may_wait("cron.remove")
    return cast("bool", _ask(cron, ledger, "remove", name))


def get(name: str, *, cron: Any = NAME, ledger: Any = None) -> EntryInfo | None:
    """Return an entry with its health and its last runs, or None if there is no such entry.

    The entry may come from a crontab or from ``cron.add``.
    """
    check_may_wait("cron.get")
    return cast("EntryInfo | None", _ask(cron, ledger, "get", name))


def find(
    match: str = "", *, after: str = "", most: int = 100, cron: Any = NAME, ledger: Any = None
) -> list[EntryInfo]:
    """Return the entries from ``cron.add`` whose names contain ``match``, sorted by name.

    You get up to ``most`` entries. For the next page, pass the last name as ``after``.
    """
    check_may_wait("cron.find")
    return cast("list[EntryInfo]", _ask(cron, ledger, "find", match, after, most))


def run_now(name: str, *, cron: Any = NAME, ledger: Any = None) -> str:
    """Request an extra run of an entry, and return the id of the new slot.

    A node starts the job as soon as possible, even if the entry is paused. This function does not
    wait for the job, and the next planned slot runs all the same.

    Raises ``BadArgument`` for an unknown name, and ``StoreError`` if the ledger does not answer.
    """
    check_may_wait("cron.run_now")
    slot = secrets.token_hex(8)
    _ask(cron, ledger, "request", name, slot)
    return f"{name}!{slot}"


def pause(name: str, *, cron: Any = NAME, ledger: Any = None) -> None:
    """Stop scheduling an entry on all nodes, until you call ``cron.resume``.

    The pause survives restarts. If you pause an entry from ``cron.add`` that runs only once, that
    run is postponed, not dropped. Raises the same errors as ``cron.run_now``.
    """
    check_may_wait("cron.pause")
    _ask(cron, ledger, "pause", name, True)


def resume(name: str, *, cron: Any = NAME, ledger: Any = None) -> None:
    """End the pause of an entry, so that its schedule applies again from now on.

    Slots that fell within the pause do not run, unless you ask for them with ``cron.backfill``.
    """
    check_may_wait("cron.resume")
    _ask(cron, ledger, "pause", name, False)


def reschedule(
    name: str,
    expression: str | timedelta | datetime,
    zone: str | None = None,
    *,
    cron: Any = NAME,
    ledger: Any = None,
) -> None:
    """Change when an entry runs, on every node within a second and without a restart.

    Your change lasts until you deploy a crontab in which the entry's expression has changed. Raises
    ``BadArgument`` for an invalid expression or zone, and the same errors as ``cron.run_now``.
    """
    check_may_wait("cron.reschedule")
    if isinstance(expression, (timedelta, datetime)):
        try:
            expression = schedule_text(expression)
        except BadExpression as error:
            raise BadArgument(str(error)) from None
    _ask(cron, ledger, "reschedule", name, expression, zone)


def backfill(
    name: str, since: datetime, until: datetime, *, cron: Any = NAME, ledger: Any = None
) -> int:
    """Make up for the slots of a period that have not run, and return their number.

    For example, use this function for the runs that a pause has left out. The period excludes
    ``since`` and includes ``until``, and both times need a time zone. The slots that you backfill
    wait behind the other slots of their queue.

    Raises ``BadArgument`` for more than 10,000 slots, and the same errors as ``cron.run_now``.
    """
    check_may_wait("cron.backfill")
    for what, at in (("since", since), ("until", until)):
        given: object = at
        if not isinstance(given, datetime) or given.tzinfo is None:
            raise BadArgument(f"{what}={shown(at)}; expected a datetime with a time zone")
    return cast("int", _ask(cron, ledger, "backfill", name, unfrozen(since), unfrozen(until)))


def entries(*, cron: Any = NAME, ledger: Any = None) -> dict[str, str]:
    """Return a dict from the name of each entry in the crontab to that entry's expression.

    To list the entries that you have stored with ``cron.add``, use ``cron.find``.
    """
    check_may_wait("cron.entries")
    return cast("dict[str, str]", _ask(cron, ledger, "entries"))


def next_runs(name: str, count: int = 1, *, cron: Any = NAME, ledger: Any = None) -> list[datetime]:
    """Return the next planned runs of an entry, in its time zone."""
    check_may_wait("cron.next_runs")
    return cast("list[datetime]", _ask(cron, ledger, "next", name, count))


def last_run(name: str, *, cron: Any = NAME, ledger: Any = None) -> SlotRow | None:
    """Return the record of an entry's latest slot, on any node, or None if there is none.

    Check the record's ``state``, because the slot may have been skipped, or may still be running.
    """
    check_may_wait("cron.last_run")
    found: list[SlotRow] = _ask(cron, ledger, "rows", name, 1)
    return found[0] if found else None


def runs(
    name: str | None = None, most: int = 100, *, cron: Any = NAME, ledger: Any = None
) -> list[SlotRow]:
    """Return the records of up to ``most`` slots, the latest first.

    You get the slots of the entry ``name``, or of all entries if you give no name.
    """
    check_may_wait("cron.runs")
    return cast("list[SlotRow]", _ask(cron, ledger, "rows", name, most))


def explain(name: str, *, cron: Any = NAME, ledger: Any = None) -> str:
    """Return a description of an entry's schedule in plain English."""
    check_may_wait("cron.explain")
    return cast("str", _ask(cron, ledger, "explain", name))


__all__ = [
    "Call",
    "Cron",
    "Entry",
    "EntryInfo",
    "MemoryLedger",
    "RaftLedger",
    "Slot",
    "SlotLost",
    "SlotRow",
    "add",
    "add_many",
    "backfill",
    "entries",
    "explain",
    "find",
    "get",
    "last_run",
    "next_runs",
    "pause",
    "remove",
    "reschedule",
    "resume",
    "run_now",
    "runs",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
