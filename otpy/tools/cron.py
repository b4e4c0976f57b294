"""The command ``otpy cron``, which shows, runs and pauses the entries of a ledger.

It reads the crontab of ``MODULE:NAME`` as ``otpy run`` does, but starts nothing. It writes its
changes to the ledger, where the nodes find them. It connects to nodes only for a Raft ledger.
"""

import argparse
import os
import secrets
import sys
import time
from collections.abc import Generator, Sequence
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC, timedelta
from typing import Any

from otpy import ra
from otpy._runtime.framework import JOINED
from otpy._system.dates import datetime
from otpy.application import Application
from otpy.cron._claims import Due, slot_id
from otpy.cron._client import Connection
from otpy.cron._database import Database
from otpy.cron._default_ledger import DefaultDatabase
from otpy.cron._entry import Planned, doubts_about, read_schedule
from otpy.cron._ledger import Ledger, SlotRow
from otpy.cron._machines.expressions import REBOOT, BadExpression
from otpy.cron._machines.intervals import Interval, read_times
from otpy.cron._options import CronOptions, read_entries
from otpy.cron._overview import UNHEALTHY, EntryInfo, arguments_text, described, seconds_of
from otpy.cron._raft import RaftDatabase
from otpy.cron._requests import Requests
from otpy.cron._timetable import missed_slots, next_runs
from otpy.cron._trees import crons_in
from otpy.cron._urls import ledger_of
from otpy.cron._zones import read_zone
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.names import At
from otpy.terms.secrets import redacted
from otpy.tools.look.errors import INTERRUPTED, MISUSED, CommandError, Unreached
from otpy.tools.look.text import clean, table
from otpy.tools.run.target import NoTarget, find

SHOWN_RUNS = 5  # next runs that "explain" lists
POLL_INTERVAL = 0.1  # seconds between two polls of a slot that runs
SHOWN_STORED = 100  # stored entries that "list" shows
BARS = "▁▂▃▄▅▆▇█"
TARGET = "the tree that `otpy run` takes, or the URL of a ledger"
ENTRY_ACTIONS = {
    "show": "show an entry's last runs, with durations and errors",
    "run": "run an entry now, on a node that has it",
    "pause": "pause an entry on all nodes",
    "resume": "resume a paused entry",
    "remove": "remove a stored entry",
}


def add_command(commands: Any) -> None:
    parser: argparse.ArgumentParser = commands.add_parser(
        "cron", help="the jobs of a crontab", description="The jobs of a crontab."
    )
    actions = parser.add_subparsers(dest="action", required=True)
    listing = actions.add_parser("list", help="list the entries with their health and runs")
    listing.add_argument("target", metavar="MODULE:NAME", help=TARGET)
    listing.add_argument("--match", default="", help="only entries whose name contains this")
    sql = actions.add_parser("sql", help="print the migrations, for the owner of the tables")
    sql.add_argument("target", metavar="MODULE:NAME", help=TARGET)
    explain = actions.add_parser("explain", help="explain when an expression runs")
    explain.add_argument("expression", help='such as "0 9 * * 1-5"')
    explain.add_argument("--zone", default="UTC", help="such as Europe/Berlin (UTC)")
    explain.add_argument(
        "--days",
        default="either",
        type=str.lower,
        choices=("either", "both"),
        help="whether both day fields must match, as in Oban and Quantum",
    )
    for action, text in ENTRY_ACTIONS.items():
        one = actions.add_parser(action, help=text)
        one.add_argument("target", metavar="MODULE:NAME", help=TARGET)
        one.add_argument("entry", metavar="ENTRY", help="its name, as `otpy cron list` shows it")
    for action in ("list", *ENTRY_ACTIONS):
        actions.choices[action].add_argument(
            "--node", metavar="NAME", help="a node of a Raft ledger, app@HOST:PORT [OTPY_NODE]"
        )
    run = actions.choices["run"]
    run.add_argument("--slot", metavar="TIME", help="run the skipped slot of this time, in UTC")


def run_command(options: argparse.Namespace) -> int:
    try:
        if options.action == "explain":
            return _explain(options.expression, options.zone, options.days)
        if options.action == "sql":
            return _sql(options.target)
        if options.action == "list":
            return _list(options.target, options.match, options.node)
        with _ledger_with(options.target, options.entry, options.node) as requests:
            if options.action == "show":
                return _show(requests, options.entry)
            if options.action == "run":
                return _run(requests, options.target, options.entry, options.slot)
            return _change(requests, options.target, options.action, options.entry)
    except (NoTarget, BadArgument, BadExpression, StoreError, CommandError) as error:
        _warn(str(error))
        return error.code if isinstance(error, CommandError) else MISUSED
    except KeyboardInterrupt:
        return INTERRUPTED


def _say(text: str) -> None:
    """Print a line. A reason or a name may come from outside, so its control codes are escaped."""
    print(clean(text), flush=True)


def _warn(text: str) -> None:
    print(clean(f"otpy cron: {text}", keep="\n"), file=sys.stderr)


def crontabs(target: str) -> list[CronOptions]:
    """Return the options of each ``Cron`` in a tree. Raises ``NoTarget`` if there is none."""
    if _is_ledger(target):
        return [{"ledger": target}]
    tree = find(target)
    if not isinstance(tree, (type, list, tuple)):
        tree = tree()
    if isinstance(tree, type) and issubclass(tree, Application):
        raise NoTarget(f"{target} is an application; give the list of its children instead")
    found = list(crons_in(tree))
    if not found:
        raise NoTarget(f'{target} has no child (Cron, {{"crontab": [...]}})')
    return found


def _is_ledger(target: str) -> bool:
    return "://" in target or target == "raft"


@contextmanager
def _opened(options: CronOptions, node: str | None) -> Generator[Requests]:
    """Yield the requests to the ledger of a ``Cron``, which may not exist yet."""
    entries = read_entries(options)
    database = ledger_of(options, entries.all)
    with ExitStack() as stack:
        if database.move is not None:
            database = stack.enter_context(closing(database.move)).present()
        if isinstance(database, RaftDatabase):
            database = stack.enter_context(_through_nodes(database.cluster, node))
        stack.enter_context(closing(database))
        crontab = entries.crontab if "crontab" in options or "jobs" in options else None
        connection = Connection(database)
        connection.is_open, connection.move = True, None  # the command creates and moves nothing
        requests = Requests(connection, crontab)
        try:
            if crontab and database.exists():
                with requests.reading() as turn:
                    for name, row in turn.named_entries([*crontab]).items():
                        crontab[name] = crontab[name].at(row.schedule)
            yield requests
        except StoreRefused:
            if database.exists():
                database.open()  # its error says how to grant a missing right
            raise


@contextmanager
def _through_nodes(name: str, node: str | None) -> Generator[RaftDatabase]:
    """Yield the ledger in a Raft cluster, for use on a hidden node. Raises ``CommandError``."""
    from otpy._inspection.cluster import ANSWER_TIMEOUT  # other ledgers do not need the mesh
    from otpy.tools.look.connecting import connected, members

    with connected(node, ANSWER_TIMEOUT, os.environ) as cluster, cluster.node.attached():
        found = members(cluster)
        try:
            nodes, _ = ra.members([At(name, one) for one in found], own=True)
        except ra.NotDone:
            raise Unreached(
                f"no member of the Raft cluster {name!r} answers on {', '.join(found)}; name a "
                "node that has one with --node app@HOST:PORT"
            ) from None
        yield RaftDatabase(name, nodes)


@contextmanager
def _ledger_with(target: str, name: str, node: str | None) -> Generator[Requests]:
    for options in crontabs(target):
        with _opened(options, node) as requests:
            if name in (requests.crontab or ()) or (_exists(requests) and requests.get(name)):
                yield requests
                return
    shown = redacted(target)
    listing = f"otpy cron list {shown}" if JOINED.framework is None else "the command cron list"
    raise NoTarget(f"{shown} has no entry {name!r}; see: {listing}")


def _exists(requests: Requests) -> bool:
    return requests.ledger.database.exists()


def _explain(expression: str, zone: str, days: Any) -> int:
    text, named = read_schedule(expression, zone)
    if text.strip().lower() == REBOOT:
        _say("once per start of the cluster")
        return 0
    read, place = read_times(text, days), read_zone(named)
    _say(read.explain() if isinstance(read, Interval) else f"{read.explain()}, {place}")
    for doubt in doubts_about(read, place):
        _warn(doubt)
    at = datetime.now(UTC)
    for _ in range(SHOWN_RUNS):
        if (following := read.next_after(at, place)) is None:
            break
        at = following
        _say(f"  {_time(at.astimezone(place))}")
    return 0


def _sql(target: str) -> int:
    for options in crontabs(target):
        with closing(ledger_of(options, read_entries(options).all)) as database:
            scripts = enumerate(database.migration_scripts())
            text = "\n".join(f"-- Migration {number}\n{one};" for number, one in scripts if one)
        print(text or "-- This ledger has no roles, so cron migrates it by itself.")
    return 0


def _list(target: str, match: str, node: str | None) -> int:
    rows = [("ENTRY", "SCHEDULE", "HEALTH", "DURATIONS", "NEXT RUN", "LAST RUN")]
    remarks: list[str] = []
    for options in crontabs(target):
        with _opened(options, node) as requests:
            database, crontab = requests.ledger.database, requests.crontab or {}
            now = database.now()
            if _exists(requests):
                infos, total = requests.overview(match, SHOWN_STORED, len(crontab) or sys.maxsize)
            else:
                infos = [described(one, None, [], now) for one in crontab.values()]
                infos, total = [one for one in infos if match in one.name], len(crontab)
                remarks.append(f"no node has run this crontab{_where(database)}")
        if total > len(infos) and not match:
            remarks.append(
                f"{len(infos):,} of {total:,} entries are shown; --match finds the others"
            )
        for one in infos:
            chart, last = _chart(one.runs, now), _last(one)
            rows.append((one.name, _schedule(one), one.health, chart, _next(one), last))
        for name, entry in crontab.items():
            remarks += [f"{name}: {one}" for one in doubts_about(entry.expression, entry.zone)]
    _say_table(rows)
    for remark in remarks:
        _warn(remark)
    return 0


def _show(requests: Requests, name: str) -> int:
    """Print an entry and its last runs. The exit code is 1 if it is not healthy."""
    info = requests.get(name) if _exists(requests) else None
    now = requests.ledger.database.now()
    if info is None:
        info = described(requests.known(name), None, [], now)
    facts = [("entry", name), ("schedule", _schedule(info)), ("health", info.health)]
    if info.job is not None:
        facts.append(("job", f"{info.job}({arguments_text(info)})"))
    _say_table([*facts, ("next run", _next(info)), ("durations", _chart(info.runs, now) or "none")])
    rows = [("BEGAN", "STATE", "ATTEMPT", "TOOK", "NODE", "REASON")]
    for run in info.runs:
        seconds = seconds_of(run, now)
        took = "" if seconds is None else f"{seconds:,.{3 if seconds < 10 else 0}f} s"
        node = (run.holder or "").partition("/")[0] if run.attempt else ""
        rows.append((_began(run, info), run.state, str(run.attempt), took, node, _reason(run)))
    if info.runs:
        _say("")
        _say_table(rows)
    return int(info.health in UNHEALTHY)


def _say_table(lines: Sequence[Sequence[str]]) -> None:
    for line in table([clean(cell) for cell in lines[0]], lines[1:]):
        _say(line)


def _chart(runs: Sequence[SlotRow], now: datetime) -> str:
    """Return a bar for each run that has ended, the latest last; "x" stands for a failure."""
    ended = [(run, seconds_of(run, now)) for run in reversed(runs) if run.finished is not None]
    longest = max((seconds or 0.0 for run, seconds in ended if run.state == "done"), default=0.0)
    bars = BARS if (sys.stdout.encoding or "").lower().startswith("utf") else "_-=#"
    marks = {"skipped": ".", "failed": "x", "interrupted": "x"}
    return "".join(
        marks.get(run.state) or bars[round((seconds or 0.0) / (longest or 1.0) * (len(bars) - 1))]
        for run, seconds in ended
    )


def _schedule(info: EntryInfo) -> str:
    text = " ".join(info.expression.split())
    return text if info.zone == "UTC" else f"{text} {info.zone}"


def _next(info: EntryInfo) -> str:
    if info.paused:
        return "paused"
    if info.expression.strip().lower() == REBOOT:
        return "at the next start"
    return "never" if info.next_run is None else _time(info.next_run)


def _last(info: EntryInfo) -> str:
    if not info.runs:
        return "never"
    run = info.runs[0]
    return f"{_began(run, info)} {run.state}" + (f": {_reason(run)}" if run.reason else "")


def _began(run: SlotRow, info: EntryInfo) -> str:
    at = run.started or run.at or run.finished
    return "" if at is None else _time(at.astimezone(read_zone(info.zone)))


def _reason(run: SlotRow) -> str:
    return redacted(run.reason or "").partition("\n")[0]


def _time(at: datetime) -> str:
    return at.strftime("%a %Y-%m-%d %H:%M:%S%z")


def _change(requests: Requests, target: str, action: str, name: str) -> int:
    if not _exists(requests):
        raise NoTarget(f"no node has run this crontab{_where(requests.ledger.database)}")
    if action == "remove":
        requests.remove(name)
    else:
        requests.pause(name, action == "pause")
        info = requests.get(name)
        if action == "pause" and not (info and info.paused):
            raise NoTarget(f"no node has run {name!r} yet; start one: otpy run {redacted(target)}")
    _say(f"{name} is {action}d")
    return 0


def _run(requests: Requests, target: str, name: str, slot: str | None) -> int:
    planned, ledger = requests.known(name), requests.ledger
    due = Due(name, secrets.token_hex(8), None) if slot is None else _slot(planned, slot)
    if not (_exists(requests) and _nodes(ledger)):
        start = "" if _is_ledger(target) else f": otpy run {target}"
        raise NoTarget(f"no node runs this crontab now{_where(ledger.database)}; start one{start}")
    if planned.arguments is not None and (job := requests.missing_job(name)) is not None:
        raise NoTarget(job)
    if not requests.change(lambda turn: turn.request([due])):
        raise BadArgument(f"{name} has run at {due.slot}, or runs now")
    return _await(ledger, due)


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
