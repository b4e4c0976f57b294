"""``python -m tests.devtools.benchmarks.page FILE``: fill docs/speed.md and its chart.

FILE is the JSON of a run.
A line of a table is known by its first cell. The text around the tables is left as it is.
If the run lacks a figure, its cell gets a question mark, and the exit code is 1.
"""

import json
import math
import re
import sys
from pathlib import Path

from tests.devtools.benchmarks import chart
from tests.helpers.paths import DOCS

PAGE = DOCS / "speed.md"
CHART = PAGE.parent / "images" / "speed.svg"
PACKAGES = ("dbos", "hiredis", "httptools", "uvloop")  # beyond those that the tests need
ROWS = [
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
    "joining_call",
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
# The first table and the chart: for each request, the row of the run, our candidate and the peer.
OVERVIEW = {
    "call to a thread server": ("thread call", METHODS, "Pykka"),
    "cast to a thread server": ("thread cast", METHODS, "Pykka"),
    "start and stop of a thread server": ("thread start and stop", METHODS, "Pykka"),
    "call to an async server": ("async call", "otpy, one loop", "asyncio task"),
    "call to a node of the same host": ("same host, threads", "otpy", "plain stream"),
    "call to a node of another host": (
        "same host, threads",
        "otpy, as between hosts",
        "TLS stream",
    ),
    "FastAPI to an async key of its own worker": ("FastAPI, 32", "otpy, local async key", "Redis"),
    "FastAPI to a thread key of its own worker": ("FastAPI, 32", "otpy, local thread key", "Redis"),
    "FastAPI to a thread key of another worker": ("FastAPI, 32", REMOTE_KEY, "Redis"),
    "the same with a single client": ("FastAPI, 1", REMOTE_KEY, "Redis"),
    "read of a small saved key": ("PostgreSQL read", "otpy", "plain SQL"),
    "write to a small saved key": ("PostgreSQL write", "otpy", "plain SQL"),
    "read from a saved key of 1 MB": ("durable read, 1 MB", "otpy", "plain SQL, msgspec"),
    "small job for a pool": ("pool, thread x a tuple", "otpy pool", EXECUTOR),
    "job of 1 MB for a pool": ("pool, 4 x 1 MB", "otpy pool", EXECUTOR),
    "broadcast to 1,000 tasks": ("broadcast, 1,000", "otpy", "Redis"),
}


def rounded(value: float) -> str:
    """Return two significant digits, since more would be noise."""
    if math.isnan(value):
        return "?"
    value = float(f"{value:.2g}")
    return f"{value:,.0f}" if value >= 10 else f"{value:#.2g}"


class Run:
    """The figures of a run, as cells. ``missing`` collects those that the run lacks."""

    def __init__(self, figures):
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

    def overview(self, row, ours, peer):
        return [peer, *self.compared(row, ours, peer)]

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


def lines(run: Run) -> dict[str, list[str]]:
    """Return the other cells for each first cell."""
    ledgers = "postgres", "mariadb", "redis"
    return {
        **{request: run.overview(*source) for request, source in OVERVIEW.items()},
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
        "a tuple, one caller": run.beside("pool, 1 x a tuple", "otpy pool", EXECUTOR),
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
        "a call to a node of the same host": run.amounts("µs", "joining_call", *JOINING),
        "connections of 50 idle nodes": [run.count("joining_idle", "otpy, connections"), "none"],
        "their statements a second": [run.count("joining_idle", "otpy, statements/s"), "none"],
        "otpy's files, without bytecode": run.amounts("MB", "installed", "otpy-actors"),
        "the same with its dependencies": run.amounts("MB", "installed", "otpy and all it needs"),
    }


def fill(page: str, run: Run) -> str:
    """Return the page with the figures of the run."""
    for label, cells in lines(run).items():
        line = f"| {' | '.join([label, *cells])} |"
        page, count = re.subn(rf"(?m)^\| {re.escape(label)} \|.*$", line, page)
        if count != 1:
            raise ValueError(f"{count} lines of the page begin with {label!r}")
    return page


def draw(page: str) -> str:
    """Return the chart of the page's first table."""
    rows = [line.strip("| ").split(" | ") for line in page.splitlines()]
    return chart.draw([(row[0], row[1], row[-1]) for row in rows if row[0] in OVERVIEW])


def main(file: str) -> int:
    """Write the page and its chart, and return the exit code."""
    run = Run(json.loads(Path(file).read_text())["figures"])
    page = fill(PAGE.read_text("utf-8"), run)
    PAGE.write_text(page, "utf-8")
    CHART.write_text(draw(page), "utf-8")
    for row, candidate in sorted(run.missing):
        print(f"The run has no figure for {candidate!r} in {row!r}.", file=sys.stderr)
    return 1 if run.missing else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
