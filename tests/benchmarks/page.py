"""``python -m tests.benchmarks.page FILE``: fill the tables of docs/speed.md from a run's JSON.

A line of a table is known by its first cell. The text around the tables is left as it is.
"""

import json
import re
import sys
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs" / "speed.md"
FACTORS = {"s": 1, "ms": 1e3, "µs": 1e6, "kB": 1e-3, "MB": 1e-6, "%": 100}
EXECUTOR, SQL = "ProcessPoolExecutor", "SELECT FOR UPDATE, UPDATE"
KINDS = ("otpy green", "otpy thread", "otpy async")
JOINING = ("otpy, cluster=", "otpy, a cookie")
RELEASES = ("otpy", "0.5")
WATCHED = ("otpy", "otpy, no watchers")
OTHERS = ("Pykka", "asyncio actor", "BEAM")


def rounded(value: float) -> str:
    """Return two significant digits, since more would be noise."""
    value = float(f"{value:.2g}")
    return f"{value:,.0f}" if value >= 10 else f"{value:#.2g}"


class Run:
    """The figures of a run, as cells. A figure that the run lacks raises ``KeyError``."""

    def __init__(self, figures):
        measured = [one for one in figures if one["value"] is not None]
        self.values = {(one["row"], one["candidate"]): one["value"] for one in measured}

    def numbers(self, unit, row, *candidates):
        return [rounded(self.values[row, one] * FACTORS[unit]) for one in candidates]

    def amounts(self, unit, row, *candidates):
        return [f"{number} {unit}" for number in self.numbers(unit, row, *candidates)]

    def count(self, row, candidate):
        return rounded(self.values[row, candidate])

    def exact(self, row, *candidates):
        return [f"{self.values[row, one]:,.0f}" for one in candidates]

    def rates(self, row, *candidates):
        return [rounded(1 / self.values[row, one]) for one in candidates]

    def cpu_ratio(self, row, ours, peer):
        return rounded(self.values[f"{row}, CPU", ours] / self.values[f"{row}, CPU", peer])

    def beside(self, row, ours, peer):
        return [*self.rates(row, ours, peer), self.cpu_ratio(row, ours, peer)]

    def web(self, handler):
        ratios = [self.cpu_ratio(f"FastAPI, {callers}", handler, "Redis") for callers in (1, 32)]
        return [*ratios, *self.rates("FastAPI, 32", handler)]

    def durable(self, request):
        row = f"durable {request}"
        ours = "otpy", "otpy, check_rows=False"
        ratios = [self.cpu_ratio(row, one, "plain SQL") for one in ours]
        return [*self.numbers("ms", f"{row}, CPU", ours[0], "plain SQL"), *ratios]

    def added(self, row, *ways):
        return self.amounts("ms", f"{row}, CPU", *(f"otpy, {way}" for way in ways))

    def isolated(self, measure):
        return self.numbers("ms", f"isolated_{measure}", "otpy isolated", EXECUTOR)

    def remote(self, row):
        return self.numbers("µs", row, *KINDS, "asyncio streams, TLS", "asyncio streams", "BEAM")

    def each(self, row, *stores):
        return [self.numbers("ms", row.format(store), "otpy")[0] for store in stores]


def lines(run: Run) -> dict[str, list[str]]:
    """Return the other cells for each first cell."""
    ledgers = "postgres", "mariadb", "redis"
    return {
        "does nothing": run.web("empty handler"),
        "sends `INCR` to Redis": run.web("Redis"),
        "reads from Redis and writes back": run.web("Redis, read and write"),
        "calls a key on this node": run.web("otpy, local key"),
        "calls a key on this node, saved in Redis": run.web("otpy, saved local key"),
        "calls a key on another node": run.web("otpy, known remote key"),
        "starts a key on another node": run.web("otpy, new remote key"),
        "a tuple, from a thread": run.beside("pool, thread x a tuple", "otpy pool", EXECUTOR),
        "a tuple, one caller": run.beside("pool, 1 x a tuple", "otpy pool", EXECUTOR),
        "a tuple, 32 callers": run.beside("pool, 32 x a tuple", "otpy pool", EXECUTOR),
        "1,000 dicts, four callers": run.beside("pool, 4 x 1,000 dicts", "otpy pool", EXECUTOR),
        "1 MB, four callers": run.beside("pool, 4 x 1 MB", "otpy pool", EXECUTOR),
        "one task": run.beside("broadcast, 1", "otpy", "Redis"),
        "1,000 tasks": run.beside("broadcast, 1,000", "otpy", "Redis"),
        "one caller": run.beside("Raft write, 1", "otpy", "etcd"),
        "64 callers": run.beside("Raft write, 64", "otpy", "etcd"),
        "call": run.numbers("µs", "call", *KINDS[:2], "otpy async to async", *OTHERS),
        "cast": run.numbers("µs", "cast", *KINDS, *OTHERS),
        "start and stop": run.numbers("µs", "start_stop", *KINDS, *OTHERS),
        "call to another node": run.remote("remote_call"),
        "cast to another node": run.remote("remote_cast"),
        "start of a further worker": run.isolated("start"),
        "from a segfault to the next answer": run.isolated("restart"),
        "CPU time of a small call": run.isolated("call"),
        "a DataFrame of 100 MB, there and back": run.isolated("frame"),
        "CPU time to start a key": run.amounts("ms", "new key, CPU time", "otpy, 3 nodes"),
        "the same on six nodes": run.amounts("ms", "new key, CPU time", "otpy, 6 nodes"),
        "memory of a running key": run.amounts("kB", "running key, memory", "otpy, 3 nodes"),
        "one node's stop, with 100,000 keys in the cluster": run.amounts(
            "s", "stop with keys", "otpy"
        ),
        "the slowest call during that stop": run.amounts("s", "stop with keys", "slowest call"),
        "one key": run.rates("store, one key", *KINDS, SQL),
        "1,000 keys": run.rates("store, 1,000 keys", *KINDS, SQL),
        "read, 100 B": run.durable("read, 100 B"),
        "read, 10 kB": run.durable("read, 10 kB"),
        "read, 1 MB": run.durable("read, 1 MB"),
        "write, 100 B": run.durable("write, 100 B"),
        "write, 10 kB": run.durable("write, 10 kB"),
        "write, 1 MB": run.durable("write, 1 MB"),
        "increments with a `request_id`": run.rates("increments with ids", "otpy", "DBOS"),
        "transfers with `horde.tell`": run.rates("transfers", "otpy", "DBOS"),
        "a payment's delay behind 10,000 mails of half a second": run.amounts(
            "s", "payment behind mails", *RELEASES
        ),
        "with a backlog, the most keys that run": run.exact("backlog, running keys", *RELEASES),
        "with a backlog, calls made": run.exact("backlog, calls", *RELEASES),
        "with a backlog, calls that fail": run.exact("backlog, failed calls", *RELEASES),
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
            "%", "waiting tasks, node", "otpy, none waiting", "0.5, none waiting"
        ),
        "the same while 1,000 more wait for room": run.numbers(
            "%", "waiting tasks, node", *RELEASES
        ),
        "CPU time of a call and the quick task that it starts": run.amounts(
            "ms", "task, CPU", *RELEASES
        ),
        "CPU time until a stop has saved 10,000 idle keys": run.amounts(
            "s", "last saves, CPU time", *RELEASES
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
        "a call to another node": run.amounts("µs", "joining_call", *JOINING),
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


if __name__ == "__main__":
    saved = json.loads(Path(sys.argv[1]).read_text())
    PAGE.write_text(fill(PAGE.read_text("utf-8"), Run(saved["figures"])), "utf-8")
