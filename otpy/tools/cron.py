"""The command ``otpy cron``, which lists, explains and runs the entries of a crontab.

It reads the crontab of ``MODULE:NAME`` as ``otpy run`` does, but starts nothing. What is to run by
hand it writes to the ledger, where a node that has the crontab finds it.
"""

import argparse
import secrets
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Any

from otpy import supervisor
from otpy.application import Application
from otpy.behaviours.child_spec import ChildSpec, child_spec
from otpy.cron._machines.expressions import REBOOT, BadExpression, parse
from otpy.cron.default_ledger import DefaultDatabase
from otpy.cron.entry import Planned, doubts_about, read_crontab, read_schedule
from otpy.cron.ledger import Database, Due, EntryRow, Ledger, SlotRow, slot_id
from otpy.cron.scheduler import Cron, CronOptions
from otpy.cron.timetable import missed_slots, next_runs
from otpy.cron.urls import ledger_of
from otpy.cron.zones import read_zone
from otpy.supervisor import Flags, Supervisor
from otpy.terms.errors import BadArgument, StoreError
from otpy.terms.secrets import redacted
from otpy.terms.values import is_list, is_tuple
from otpy.tools.look.errors import INTERRUPTED, MISUSED
from otpy.tools.look.text import clean, columns, pad
from otpy.tools.run.target import NoTarget, find

SHOWN_RUNS = 5  # next runs that "explain" lists
POLL_INTERVAL = 0.1  # seconds between two polls of a slot that runs
TARGET = "the tree that `otpy run` takes: a list of children, a Supervisor class or a function"


def add_command(commands: Any) -> None:
    """Add ``cron`` to the commands of ``otpy``."""
    parser: argparse.ArgumentParser = commands.add_parser(
        "cron", help="the jobs of a crontab", description="The jobs of a crontab."
    )
    actions = parser.add_subparsers(dest="action", required=True)
    listing = actions.add_parser("list", help="the entries with their next and last runs")
    listing.add_argument("target", metavar="MODULE:NAME", help=TARGET)
    explain = actions.add_parser("explain", help="when an expression runs")
    explain.add_argument("expression", help='such as "0 9 * * 1-5"')
    explain.add_argument("--zone", default="UTC", help="such as Europe/Berlin (UTC)")
    explain.add_argument(
        "--days",
        default="either",
        type=str.lower,
        choices=("either", "both"),
        help="whether both day fields must match, as in Oban and Quantum",
    )
    run = actions.add_parser("run", help="run an entry now, on a node that has it")
    run.add_argument("target", metavar="MODULE:NAME", help=TARGET)
    run.add_argument("entry", metavar="ENTRY", help="its name, as `otpy cron list` shows it")
    run.add_argument(
        "--slot", metavar="TIME", help="the planned slot that was left out at this time, in UTC"
    )


def run_command(options: argparse.Namespace) -> int:
    """Do what the options say; return the exit code."""
    try:
        if options.action == "explain":
            return _explain(options.expression, options.zone, options.days)
        if options.action == "list":
            return _list(options.target)
        return _run(options.target, options.entry, options.slot)
    except (NoTarget, BadArgument, BadExpression, StoreError) as error:
        _warn(str(error))
        return MISUSED
    except KeyboardInterrupt:
        return INTERRUPTED


def _say(text: str) -> None:
    """Print a line. A reason or a name may come from outside, so its control codes are escaped."""
    print(clean(text), flush=True)


def _warn(text: str) -> None:
    print(clean(f"otpy cron: {text}", keep="\n"), file=sys.stderr)


# The crontabs of a tree.


def crontabs(target: str) -> list[CronOptions]:
    """Return the options of each ``Cron`` in a tree. Raises ``NoTarget`` if there is none."""
    tree = find(target)
    if not isinstance(tree, (type, list, tuple)):
        tree = tree()
    if isinstance(tree, type) and issubclass(tree, Application):
        raise NoTarget(f"{target} is an application; give the list of its children instead")
    found = list(_in_tree(tree))
    if not found:
        raise NoTarget(f'{target} has no child (Cron, {{"crontab": [...]}})')
    return found


def _in_tree(tree: Any, arg: Any = None) -> Iterator[CronOptions]:
    children: Iterable[Any] = ()
    if is_list(tree) or is_tuple(tree):
        children = tree
    elif isinstance(tree, type) and issubclass(tree, Supervisor):
        flags = tree().init(arg)
        children = flags.children if isinstance(flags, Flags) else ()
    for child in children:
        yield from _in_child(child_spec(child))


def _in_child(spec: ChildSpec) -> Iterator[CronOptions]:
    function, args = spec.start
    owner = getattr(function, "__self__", None)
    if isinstance(owner, type) and issubclass(owner, Cron):
        yield args[0]
    elif function is supervisor.start_link:
        yield from _in_tree(args[0])
    elif isinstance(owner, type) and issubclass(owner, Supervisor):
        yield from _in_tree(owner, *args[:1])


# The actions.


def _explain(expression: str, zone: str, days: Any) -> int:
    text, named = read_schedule(expression, zone)
    if text.strip().lower() == REBOOT:
        _say("once per start of the cluster")
        return 0
    read, place = parse(text, days), read_zone(named)
    _say(f"{read.explain()}, {place}")
    for doubt in doubts_about(read, place):
        _warn(doubt)
    at = datetime.now(UTC)
    for _ in range(SHOWN_RUNS):
        following = read.next_after(at, place)
        if following is None:
            break
        at = following
        _say(f"  {_time(at.astimezone(place))}")
    return 0


def _list(target: str) -> int:
    table = [("ENTRY", "SCHEDULE", "NEXT RUN", "LAST RUN")]
    for options in crontabs(target):
        planned = read_crontab(options["crontab"])
        with closing(_database(options, planned)) as database:
            now = database.now()
            exists = database.exists()
            rows, last = _stored(database) if exists else ({}, {})
        if not exists:
            _warn(f"no node has run this crontab{_where(database)}")
        for name, entry in planned.items():
            row = rows.get(name)
            one = entry if row is None else entry.at(row.schedule)
            coming = "paused" if row is not None and row.paused else _next(one, now)
            table.append((name, _schedule(one), coming, _last(one, last)))
            for doubt in doubts_about(one.expression, one.zone):
                _warn(f"{name}: {doubt}")
    cleaned = [[clean(cell) for cell in row] for row in table]
    widths = [max(columns(row[column]) for row in cleaned) for column in range(3)]
    for line in cleaned:
        cells = [pad(cell, width) for cell, width in zip(line, [*widths, 0], strict=True)]
        _say("  ".join(cells).rstrip())
    return 0


def _stored(database: Database) -> tuple[dict[str, EntryRow], dict[str, SlotRow]]:
    """Return the rows of the entries, and their last slots, by the entries' names."""
    with Ledger(database).turn() as turn:
        rows = {row.name: row for row in turn.entries()}
        return rows, {row.name: row for row in turn.last_slots()}


def _database(options: CronOptions, crontab: dict[str, Planned]) -> Database:
    database = ledger_of(options, crontab)
    if database.needs_node:
        raise NoTarget(
            f"only the nodes of the cluster can read the ledger {options.get('ledger')!r}; call "
            "cron.runs() or cron.run_now() on one of them"
        )
    return database


def _schedule(planned: Planned) -> str:
    entry = planned.entry
    text = " ".join(entry.expression.split())
    return text if entry.zone == "UTC" else f"{text} {entry.zone}"


def _next(planned: Planned, now: datetime) -> str:
    if planned.expression is None:
        return "at the next start"
    return "".join(map(_time, next_runs(planned, now, 1))) or "never"


def _last(planned: Planned, last: dict[str, SlotRow]) -> str:
    row = last.get(planned.entry.name)
    if row is None:
        return "never"
    at = row.started or row.at or row.finished
    shown = "" if at is None else _time(at.astimezone(planned.zone))
    reason = redacted(row.reason or "").partition("\n")[0]
    return f"{shown} {row.state}" + (f": {reason}" if reason else "")


def _time(at: datetime) -> str:
    return at.strftime("%a %Y-%m-%d %H:%M:%S%z")


def _run(target: str, name: str, slot: str | None) -> int:
    found = [options for options in crontabs(target) if name in read_crontab(options["crontab"])]
    if not found:
        raise NoTarget(f"{target} has no entry {name!r}; see: otpy cron list {target}")
    crontab = read_crontab(found[0]["crontab"])
    planned = crontab[name]
    due = Due(name, secrets.token_hex(8), None) if slot is None else _slot(planned, slot)
    with closing(_database(found[0], crontab)) as database:
        nodes: list[str] = []
        if database.exists():
            with Ledger(database).turn() as turn:
                nodes = turn.nodes()
                if nodes and not turn.request([due]):
                    raise BadArgument(f"{name} has run at {due.slot}, or runs now")
        if not nodes:
            where = _where(database)
            raise NoTarget(f"no node runs this crontab now{where}; start one: otpy run {target}")
        return _await(Ledger(database), due)


def _where(database: Database) -> str:
    """Name the default ledger, which is not that of a service with another home directory."""
    if not isinstance(database, DefaultDatabase):
        return ""
    return f" in {database.path} (a service of another user or host has its own ledger)"


def _slot(planned: Planned, text: str) -> Due:
    try:
        at = datetime.fromisoformat(text.strip().upper())
    except ValueError:
        raise BadArgument(f"--slot {text!r}; expected a time such as 2026-01-31T09:00Z") from None
    at = at.replace(tzinfo=UTC) if at.tzinfo is None else at
    if at > datetime.now(UTC):
        raise BadArgument(f"--slot {text}: it is not due yet")
    found = missed_slots(planned, at - timedelta(seconds=1), at)
    if not found:
        near = next_runs(planned, at, 1)
        raise BadArgument(
            f"--slot {text}: {planned.entry.name} has no slot at that time"
            + (f"; the next one after it is {slot_id(near[0])}" if near else "")
        )
    return found[0]


def _nodes(ledger: Ledger) -> list[str]:
    with ledger.turn() as turn:
        return turn.nodes()


def _await(ledger: Ledger, due: Due) -> int:
    """Wait until a node has run the slot, and print how that ended."""
    shown = ""
    while True:
        row = next((row for row in ledger.rows(due.name, 1000) if row.slot == due.slot), None)
        if row is None:
            return 1  # it has ended long ago, and was removed
        node = (row.holder or "").partition("/")[0]
        text = {"waiting": "waits for a node", "claimed": f"runs on {node}"}.get(row.state)
        if text is None:
            reason = f": {redacted(row.reason)}" if row.reason else ""
            _say(f"{row.id} {row.state} on {node}{reason}")
            return 0 if row.state == "done" else 1
        if text != shown:
            _say(f"{row.id} {text}")
            shown = text
        if row.state == "waiting" and not _nodes(ledger):
            _say(f"{row.id} runs when a node starts: the last one has ended")
            return 1
        time.sleep(POLL_INTERVAL)
