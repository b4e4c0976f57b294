"""``python -m tests.devtools.benchmarks.page FILE``: fill docs/speed.md and its chart.

FILE is the JSON of a run. Only those parts of the page are filled for which the run has a row.
The chart and the README's sentence on speed are then made from the page.
A line of a table is known by its first cell. The text around the tables is left as it is.
If the run lacks a figure, its cell gets a question mark, and the exit code is 1.
"""

import json
import math
import re
import sys
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from tests.devtools.benchmarks import chart
from tests.helpers.paths import DOCS, ROOT

PAGE = DOCS / "speed.md"
CHART = PAGE.parent / "images" / "speed.svg"
README = ROOT / "README.md"
OTHER_ROWS = [
    "default_process",
    "same_host",
    "keys_web",
    "checked_requests",
    "horde_store",
    "pool",
    "pubsub_tasks",
    "horde_beside_dbos",
    "beside_threads",
    "keys_web_saved_and_new",
    "call",
    "cast",
    "start_stop",
    "remote_call",
    "remote_cast",
    "computing_call",
    "remote_beside",
    "isolated_start",
    "isolated_restart",
    "isolated_call",
    "isolated_frame",
    "raft_write",
    "horde_durable",
    "horde_user_rows",
    "horde_watched_change",
    "horde_watched_idle",
    "thread_keys_new",
    "thread_keys_stop",
    "keys_new",
    "keys_stop",
    "import",
    "idle",
    "gc_pause",
    "hand_over",
    "ledgers",
    "joining_start",
    "joining_idle",
    "horde_payment",
    "horde_task_costs",
    "horde_last_saves",
    "horde_waiting",
    "horde_backlog",
]
FACTORS = {"s": 1, "ms": 1e3, "µs": 1e6, "kB": 1e-3, "MB": 1e-6, "%": 100}
EXECUTOR, SQL = "ProcessPoolExecutor", "SELECT FOR UPDATE, UPDATE"
KINDS = ("otpy thread", "otpy async", "otpy green")
JOINING = ("otpy, cluster=", "otpy, a cookie")
WATCHED = ("otpy", "otpy, no watchers")
METHODS = "otpy, request methods"
FORMS = ("otpy, callbacks", "Pykka", METHODS, "Pykka, proxy")
LOOPS = ("otpy, one loop", "otpy, asyncio.run", "asyncio task")
REMOTE_KEY = "otpy, remote thread key"
OTHER_KEYS = "FastAPI, other keys"
# The lines of the first table, each with its candidate.
DURABLE_SERVERS = {
    "a thread server in its own worker": "otpy, local thread key",
    "an async server in its own worker": "otpy, local async key",
    "a thread server in another worker": REMOTE_KEY,
    "an async server in another worker": "otpy, remote async key",
}
ORM, ASYNCPG = "SQLAlchemy's async ORM", "plain SQL with asyncpg"
HANDLERS = DURABLE_SERVERS | {ORM: "ORM", ASYNCPG: "asyncpg"}
# The same for the second table.
ON_CORES = {
    "otpy with the GIL": "otpy, GIL",
    "otpy without it": "otpy, no GIL",
    "Pykka with the GIL": "Pykka, GIL",
    "Pykka without it": "Pykka, no GIL",
    "the BEAM": "BEAM",
}
ELSEWHERE = "a thread server in another worker"
# Each bar of the chart has a request, an alternative, and either the cell with their ratio or the
# two cells with their times. A cell is the label of a line, and the index of one of its figures.
BARS = [
    ("FastAPI reads a durable server", "ORM", (ELSEWHERE, 1), (ORM, 1)),
    ("FastAPI writes to a durable server", "ORM", (ELSEWHERE, 3), (ORM, 3)),
    ("FastAPI reads a durable server", "asyncpg", (ELSEWHERE, 1), (ASYNCPG, 1)),
    ("FastAPI writes to a durable server", "asyncpg", (ELSEWHERE, 3), (ASYNCPG, 3)),
    ("FastAPI calls a server in memory", "Redis", ("calls a thread key of another worker", 1)),
    ("call to a thread server", "Pykka", ("one call", 2), ("one call", 1)),
    ("cast to a thread server", "Pykka", ("one cast", 2), ("one cast", 1)),
    (
        "call to an async server",
        "asyncio task",
        ("call from a coroutine", 0),
        ("call from a coroutine", 2),
    ),
    (
        "call to a node of another host",
        "TLS stream",
        ("a thread calls a thread server", 2),
        ("a thread calls a thread server", 3),
    ),
    ("one caller reads a small durable server", "plain SQL", ("a thread reads a thread key", 2)),
    ("one caller reads from a state of 1 MB", "plain SQL", ("read, 1 MB", 2)),
    ("small job for a pool", EXECUTOR, ("a tuple, from a thread", 2)),
    ("job of 1 MB for a pool", EXECUTOR, ("1 MB, four callers", 2)),
    ("broadcast to 1,000 tasks", "Redis", ("1,000 tasks", 2)),
]


def rounded(value: float) -> str:
    """Return two significant digits, since more would be noise."""
    if math.isnan(value):
        return "?"
    value = float(f"{value:.2g}")
    return f"{value:,.0f}" if value >= 10 else f"{value:#.2g}"


class Run:
    """The figures of a run, as cells. ``missing`` collects those that the run lacks."""

    def __init__(self, figures, machine=None):
        self.machine = machine
        measured = [one for one in figures if one["value"] is not None]
        self.values = {(one["row"], one["candidate"]): one["value"] for one in measured}
        self.missing = set()

    def value(self, row, candidate):
        try:
            return self.values[row, candidate]
        except KeyError:
            self.missing.add((row, candidate))
            return math.nan

    def numbers(self, unit, row, *candidates):
        return [rounded(self.value(row, one) * FACTORS[unit]) for one in candidates]

    def amounts(self, unit, row, *candidates):
        return [f"{number} {unit}" for number in self.numbers(unit, row, *candidates)]

    def count(self, row, candidate):
        return rounded(self.value(row, candidate))

    def exact(self, row, *candidates):
        return [f"{self.value(row, one):,.0f}".replace("nan", "?") for one in candidates]

    def rates(self, row, *candidates):
        return [rounded(1 / self.value(row, one)) for one in candidates]

    def cpu_ratio(self, row, ours, peer):
        return rounded(self.value(f"{row}, CPU", ours) / self.value(f"{row}, CPU", peer))

    def beside(self, row, ours, peer):
        return [*self.rates(row, ours, peer), self.cpu_ratio(row, ours, peer)]

    def cpu(self, row, *candidates):
        return self.numbers("µs", f"{row}, CPU", *candidates)

    def compared(self, row, ours="otpy", peer="plain SQL"):
        return [*self.cpu(row, ours, peer), self.cpu_ratio(row, ours, peer)]

    def conditions(self) -> list[str]:
        """Return the cells that say where the run took place."""
        if not (facts := self.machine):
            return ["?"] * 2
        python = facts["python"].split()[0]
        return [f"{facts['processor']}, {facts['cpus']} cores", f"Python {python}"]

    def handler(self, request: str, candidate: str) -> list[str]:
        return [self.cpu(f"durable web {request}, {clients}", candidate)[0] for clients in (1, 32)]

    def cores(self, candidate: str) -> list[str]:
        one, two = f"{candidate}, 1 core", f"{candidate}, 2 cores"
        return [
            *self.numbers("µs", "computing calls", one, two),
            *self.numbers("µs", "empty calls", one, two),
            *self.cpu("empty calls", two),
        ]

    def web(self, handler, row="FastAPI"):
        ratios = [self.cpu_ratio(f"{row}, {callers}", handler, "Redis") for callers in (1, 32)]
        return [*ratios, *self.rates(f"{row}, 32", handler)]

    def hosts(self, load):
        ways = "otpy", "plain stream", "otpy, as between hosts", "TLS stream"
        return self.cpu(f"same host, {load}", *ways)

    def keys(self, unit, row, candidate):
        rows = row.format("thread key"), row.format("key")
        return [self.amounts(unit, one, candidate)[0] for one in rows]

    def durable(self, request):
        row, peer = f"durable {request}", "plain SQL, msgspec"
        unchecked = self.cpu_ratio(row, "otpy, check_rows=False", peer)
        return [*self.compared(row, "otpy", peer), unchecked]

    def added(self, row, *ways):
        return self.amounts("ms", f"{row}, CPU", *(f"otpy, {way}" for way in ways))

    def isolated(self, measure):
        return self.numbers(
            "ms", f"isolated_{measure}", "otpy isolated", "executor, forkserver", EXECUTOR
        )

    def remote(self, row):
        return self.numbers("µs", row, *KINDS, "asyncio streams, TLS", "BEAM")

    def each(self, row, *stores):
        return [self.numbers("ms", row.format(store), "otpy")[0] for store in stores]


def web_lines(run: Run) -> dict[str, list[str]]:
    lines = {
        label: run.handler("read", candidate) + run.handler("write", candidate)
        for label, candidate in HANDLERS.items()
    }
    writes = run.handler("write", "asyncpg, one statement")
    return lines | {
        "the same with a single `UPDATE`": ["-", "-", *writes],
        "the first": run.conditions(),
    }


def cores_lines(run: Run) -> dict[str, list[str]]:
    lines = {label: run.cores(candidate) for label, candidate in ON_CORES.items()}
    conditions = run.conditions()
    if facts := run.machine:
        conditions[-1] += f", free-threaded {facts['free_threaded'] or '?'}, {facts['beam']}"
    return lines | {"the second": conditions}


def pytest_lines(run: Run) -> dict[str, list[str]]:
    return {
        "a run with one test that does not use otpy": run.numbers(
            "ms", "pytest, other test", "otpy", "plugin off"
        ),
        "the first `freeze_time` in such a run": run.numbers(
            "ms", "first freeze_time", "otpy", "not installed"
        ),
        "a run with one test of a durable server": [
            *run.numbers("ms", "pytest, durable test", "otpy"),
            "-",
        ],
        "the one on pytest": run.conditions(),
    }


def other_lines(run: Run) -> dict[str, list[str]]:
    ledgers = "postgres", "mariadb", "redis"
    return {
        "all others": run.conditions(),
        "one call": run.numbers("µs", "thread call, CPU", *FORMS),
        "one cast": run.numbers("µs", "thread cast, CPU", *FORMS),
        "a start and a stop": run.numbers("µs", "thread start and stop, CPU", *FORMS),
        "does nothing": run.web("empty handler"),
        "sends `INCR` to Redis": run.web("Redis"),
        "reads from Redis and writes back": run.web("Redis, read and write", OTHER_KEYS),
        "calls a thread key of its own worker": run.web("otpy, local thread key"),
        "calls an async key of its own worker": run.web("otpy, local async key"),
        "calls a thread key of another worker": run.web(REMOTE_KEY),
        "calls an async key of another worker": run.web("otpy, remote async key"),
        "calls a thread key of its own worker, saved in Redis": run.web(
            "otpy, saved thread key", OTHER_KEYS
        ),
        "starts a thread key in another worker": run.web("otpy, new thread key", OTHER_KEYS),
        "a tuple, from a thread": run.beside("pool, thread x a tuple", "otpy pool", EXECUTOR),
        "a tuple, 32 callers": run.beside("pool, 32 x a tuple", "otpy pool", EXECUTOR),
        "1,000 dicts, four callers": run.beside("pool, 4 x 1,000 dicts", "otpy pool", EXECUTOR),
        "1 MB, four callers": run.beside("pool, 4 x 1 MB", "otpy pool", EXECUTOR),
        "one task": run.beside("broadcast, 1", "otpy", "Redis"),
        "1,000 tasks": run.beside("broadcast, 1,000", "otpy", "Redis"),
        "one caller": run.beside("Raft write, 1", "otpy", "etcd"),
        "64 callers": run.beside("Raft write, 64", "otpy", "etcd"),
        "call": run.numbers(
            "µs", "call", "otpy thread", "otpy async to async", "otpy green", "BEAM"
        ),
        "cast": run.numbers("µs", "cast", *KINDS, "BEAM"),
        "start and stop": run.numbers("µs", "start_stop", *KINDS, "BEAM"),
        "call from a coroutine": run.cpu("async call", *LOOPS),
        "cast from a coroutine": run.cpu("async cast", *LOOPS),
        "start and stop from a coroutine": run.cpu("async start and stop", *LOOPS),
        "call between two threads": run.cpu(
            "beside threads", "otpy, 100 threads", "otpy, 10,000 threads"
        ),
        "a thread calls a thread server": run.hosts("threads"),
        "a coroutine calls an async server": run.hosts("coroutines"),
        "a thread calls with 1 MB": run.hosts("1 MB"),
        "call to another node": run.remote("remote_call"),
        "cast to another node": run.remote("remote_cast"),
        "start of a further worker": run.isolated("start"),
        "from a segfault to the next answer": run.isolated("restart"),
        "CPU time of a small call": run.isolated("call"),
        "a DataFrame of 100 MB, there and back": run.isolated("frame"),
        "CPU time to start a key": run.keys("ms", "new {}, CPU time", "otpy, 3 nodes"),
        "the same on six nodes": run.keys("ms", "new {}, CPU time", "otpy, 6 nodes"),
        "memory of a running key": run.keys("kB", "running {}, memory", "otpy, 3 nodes"),
        "keys on a node that stops": [
            run.count(f"stop with {keys}", "its keys") for keys in ("thread keys", "keys")
        ],
        "duration of that stop": run.keys("s", "stop with {}s", "otpy"),
        "the slowest call during that stop": run.keys("s", "stop with {}s", "slowest call"),
        "one key": run.rates("store, one key", *KINDS, SQL, "one UPDATE"),
        "1,000 keys": run.rates("store, 1,000 keys", *KINDS, SQL, "one UPDATE"),
        "a thread reads a thread key": run.compared("PostgreSQL read"),
        "the same with SQLite": run.compared("SQLite read"),
        "a thread writes to a thread key": run.compared("PostgreSQL write"),
        "a coroutine reads an async key": run.compared("PostgreSQL async read"),
        "a coroutine writes to an async key": run.compared("PostgreSQL async write"),
        "read, 100 B": run.durable("read, 100 B"),
        "read, 10 kB": run.durable("read, 10 kB"),
        "read, 1 MB": run.durable("read, 1 MB"),
        "write, 100 B": run.durable("write, 100 B"),
        "write, 10 kB": run.durable("write, 10 kB"),
        "write, 1 MB": run.durable("write, 1 MB"),
        "increments with a `request_id`": run.rates("increments with ids", "otpy", "DBOS"),
        "transfers with `horde.tell`": run.rates("transfers", "otpy", "DBOS"),
        "a payment's delay behind 10,000 mails of half a second": run.amounts(
            "s", "payment behind mails", "otpy"
        ),
        "with a backlog, the most keys that run": run.exact("backlog, running keys", "otpy"),
        "with a backlog, calls made": run.exact("backlog, calls", "otpy"),
        "with a backlog, calls that fail": run.exact("backlog, failed calls", "otpy"),
        "a save that changes the row": run.added("save with a row", "the row changes", "no row"),
        "a save that leaves the row as it is": run.added(
            "save with a row", "the row stays", "no row"
        ),
        "a save with 1,000 watchers whose value stays": run.amounts(
            "ms", "watched change, CPU", *WATCHED
        ),
        "1,000 idle keys with a watcher each, in % of a core": run.numbers(
            "%", "idle watched keys", *WATCHED
        ),
        "CPU of a node with 100 long tasks, in % of a core": run.numbers(
            "%", "waiting tasks, node", "otpy, none waiting"
        ),
        "the same while 1,000 more wait for room": run.numbers("%", "waiting tasks, node", "otpy"),
        "CPU time of a call and the quick task that it starts": run.amounts(
            "ms", "task, CPU", "otpy"
        ),
        "CPU time until a stop has saved 10,000 idle keys": run.amounts(
            "s", "last saves, CPU time", "otpy"
        ),
        "hand-over": run.each("hand_over_{}", *ledgers, "etcd", "consul", "kubernetes"),
        "from `cron.run_now` to the job's start": run.each("ledger {}, run", *ledgers),
        "first request of a program without `Cron`": run.each("ledger {}, first request", *ledgers),
        "an idle node": run.numbers("ms", "computing_call", "otpy, idle node"),
        "a node where a thread computes": run.numbers(
            "ms", "computing_call", "otpy, Python's interval"
        ),
        "the same under `otpy run`": run.numbers("ms", "computing_call", "otpy run"),
        "a node that is receiving 100 MB (slowest call)": run.numbers(
            "ms", "remote_beside", "otpy, the worst"
        ),
        "`import otpy`": run.amounts("ms", "import", "import otpy"),
        "importing `GenServer`, `gen_server` and `supervisor`": run.amounts(
            "ms", "import", "otpy, a server"
        ),
        "these imports and `start_node`": run.amounts("ms", "import", "otpy, a started node"),
        "memory of an idle green server": run.amounts("kB", "idle", "otpy green"),
        "a full garbage collection with 100,000 green processes": run.amounts(
            "ms", "gc_pause, 100,000", "otpy"
        ),
        "`start_node` beside a running node": run.amounts("ms", "joining_start", *JOINING),
        "connections of 50 idle nodes": [run.count("joining_idle", "otpy, connections"), "none"],
        "their statements a second": [run.count("joining_idle", "otpy, statements/s"), "none"],
        "otpy's files, without bytecode": run.amounts("MB", "installed", "otpy-actors"),
        "the same with its dependencies": run.amounts("MB", "installed", "otpy and all it needs"),
    }


@dataclass(frozen=True)
class Part:
    """Tables whose figures come from one run. The page has a line that describes this run."""

    rows: list[str]
    lines: Callable[[Run], dict[str, list[str]]]  # returns the other cells for each first cell
    packages: tuple[str, ...] = ()  # beyond those that the tests need


PARTS = (
    Part(["durable_web"], web_lines, ("asyncpg", "httptools", "uvloop")),
    Part(["cores"], cores_lines),
    Part(["pytest_start"], pytest_lines),
    Part(OTHER_ROWS, other_lines, ("dbos", "hiredis", "httptools", "uvloop")),
)
ROWS = [row for part in PARTS for row in part.rows]


def parts_with(rows: Collection[str]) -> list[Part]:
    """Return the parts of the page that show any of these rows."""
    return [part for part in PARTS if any(row in rows for row in part.rows)]


def fill(page: str, run: Run, rows: Collection[str] = ROWS) -> str:
    """Return the page with the figures of a run of these rows."""
    lines = [line for part in parts_with(rows) for line in part.lines(run).items()]
    for label, cells in lines:
        line = f"| {' | '.join([label, *cells])} |"
        page, count = re.subn(rf"(?m)^\| {re.escape(label)} \|.*$", line, page)
        if count != 1:
            raise ValueError(f"{count} lines of the page begin with {label!r}")
    return page


def _figures(page: str, label: str) -> list[float]:
    """Return the figures in a line of the page."""
    (cells,) = re.findall(rf"(?m)^\| {re.escape(label)} \| (.*) \|$", page)
    return [float(cell.replace(",", "").replace("?", "nan")) for cell in cells.split(" | ")]


def draw(page: str) -> str:
    """Return the chart of the page."""
    bars = []
    for request, alternative, *cells in BARS:
        ours, *theirs = (_figures(page, label)[index] for label, index in cells)
        bars.append((request, alternative, rounded(ours / theirs[0] if theirs else ours)))
    return chart.draw(bars)


def quote(readme: str, page: str) -> str:
    """Return the README with the least and the greatest ratio to each peer in the first table."""
    for peer in (ORM, ASYNCPG):
        ratios = [
            ours / theirs
            for label in DURABLE_SERVERS
            for ours, theirs in zip(_figures(page, label), _figures(page, peer), strict=True)
        ]
        span = f"{min(ratios):.1f} to {max(ratios):.1f}".replace("nan", "?")
        pattern = rf"\S+ to \S+(?= times the CPU time of {peer})".replace(" ", r"\s")
        readme, count = re.subn(pattern, span, readme)
        if count != 1:
            raise ValueError(f"the README has {count} comparisons with {peer}")
    return readme


def main(file: str) -> int:
    """Write the page, its chart and the README, and return the exit code."""
    saved = json.loads(Path(file).read_text())
    run = Run(saved["figures"], saved["machine"])
    page = fill(PAGE.read_text("utf-8"), run, rows=list(saved["seconds"]))
    PAGE.write_text(page, "utf-8")
    CHART.write_text(draw(page), "utf-8")
    README.write_text(quote(README.read_text("utf-8"), page), "utf-8")
    for row, candidate in sorted(run.missing):
        print(f"The run has no figure for {candidate!r} in {row!r}.", file=sys.stderr)
    return 1 if run.missing else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
