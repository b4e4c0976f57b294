"""Rows about many elections in one PostgreSQL, which has its default 100 connections."""

import itertools
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Generator
from contextlib import ExitStack, closing, contextmanager
from functools import partial, wraps
from importlib import import_module
from pathlib import Path
from typing import Any
from uuid import uuid4

from otpy.election.store import TTL
from tests.across.drills.spreading import Hosts
from tests.devtools.benchmarks.elections import change_leader
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.devtools.benchmarks.worker import Worker, worker
from tests.helpers import releases
from tests.helpers.paths import ROOT
from tests.helpers.programs import COOKIE, PYTHON, TIMEOUT, own_home
from tests.helpers.terminal import Terminal

ELECTIONS = 1_000
HORDES = 30
SAMPLE_INTERVAL = 0.02  # seconds between two counts of the connections
QUIET_TIME = 3.0  # seconds in which no term may begin, for shares to count as settled
SOON = Reach("<= 10 s", 10.0)
NONE = Reach("0", 0)


def with_postgres(row: Callable[[Plan, Any], list[Figure]]) -> Callable[[Plan], list[Figure]]:
    """Give a row a server of its own, or skip the row."""

    @wraps(row)
    def measure(plan: Plan) -> list[Figure]:
        postgres = import_module("tests.helpers.servers.postgres")
        if postgres.MISSING:
            return [Figure(row.__name__, "otpy", "n", skipped=postgres.MISSING)]
        with closing(postgres.Server(settings=postgres.DEFAULTS)) as server:
            return row(plan, server)

    return measure


def _new_database(server: Any) -> str:
    name = f"elections_{uuid4().hex}"
    server.sql(f"CREATE DATABASE {name}")
    return name


@contextmanager
def _hosts(server: Any, count: int, **settings: Any) -> Generator[Hosts]:
    url = server.url(database=_new_database(server))
    with (
        tempfile.TemporaryDirectory() as folder,
        closing(Hosts(Path(folder), count, url=url, **settings)) as hosts,
    ):
        yield hosts


def _judged(row: str, unit: Any, taken: dict[str, list[float]], reach: Reach) -> list[Figure]:
    made = figures(row, unit, taken)
    for candidate in taken:
        judge(made, candidate, reach)
    return made


def _connections(plan: Plan, server: Any, elections: int, hordes: int, joins: bool) -> float:
    """Return the most connections that a node has had, in its start and for a while after it."""
    name = _new_database(server)
    url, most = server.url(database=name), 0
    command = [PYTHON, Path(__file__).with_name("many_elections_node.py"), url, elections, hordes]
    count = "SELECT count(*) FROM pg_stat_activity WHERE datname = %s AND backend_type = %s"
    with tempfile.TemporaryDirectory() as home:
        env = own_home(home, PYTHONPATH=ROOT, OTPY_CLUSTER=url if joins else None)
        env["OTPY_COOKIE"] = COOKIE
        with Terminal(command, env=env, cwd=home) as node:
            end = time.monotonic() + TIMEOUT
            while time.monotonic() < end and node.process.poll() is None:
                most = max(most, server.sql(count, name, "client backend")[0][0])
                if "started\n" in node.text:
                    end = min(end, time.monotonic() + plan.rest)
                time.sleep(SAMPLE_INTERVAL)
            node.prints("started\n", timeout=0)
    return most


@with_postgres
def connections(plan: Plan, server: Any) -> list[Figure]:
    """The connections of one node that also runs ``Cron``."""
    made: list[Figure] = []
    for elections, hordes, limit in ((plan.count(ELECTIONS), HORDES, 10), (1, 1, 6)):
        measure = partial(_connections, plan, server, elections, hordes)
        taken = {"otpy": [measure(False)], "otpy, OTPY_CLUSTER": [measure(True)]}
        row = f"connections, {elections} + {hordes}"
        made += _judged(row, "n", taken, Reach(f"<= {limit}", limit))
    return made


def _even_after(hosts: Hosts, since: float) -> float:
    """Wait for even shares that last. Return the seconds until the last of their terms began."""
    count = None
    while count != hosts.witness.count_terms():
        hosts.become_even()
        count = hosts.witness.count_terms()
        time.sleep(QUIET_TIME)
    return max(0.0, *(terms[-1].began - since for terms in hosts.witness.histories().values()))


def _now() -> float:
    """Return the time on the clock of the nodes' notes."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _kill(server: Any, count: int, release: Path = releases.CURRENT, **options: Any) -> float:
    """Kill a node just after a renewal, which is the worst moment."""
    with _hosts(server, count, kinds=["idle child"], **options) as hosts:
        hosts.start("a", release)
        hosts.become_even()
        hosts.start("b", release)
        if options.get("spread"):
            hosts.become_even()
        database = hosts.settings["url"].rpartition("/")[2].partition("?")[0]
        latest = (
            "SELECT max(until) FROM otpy_elections WHERE candidate LIKE %s AND name LIKE 'part%%'"
        )
        renewed = partial(
            server.sql, latest, f"%{hosts.nodes['a'].process.pid}@%", database=database
        )
        before = renewed()
        while renewed() == before:
            time.sleep(SAMPLE_INTERVAL)
        killed_at = _now()
        hosts.kill("a")
        return _even_after(hosts, killed_at)


@with_postgres
def kill(plan: Plan, server: Any) -> list[Figure]:
    """The seconds from ``kill -9`` until a second node leads every election."""
    count = plan.count(ELECTIONS)
    many = {
        "otpy": partial(_kill, server, count),
        "otpy, spread": partial(_kill, server, count, spread=True),
    }
    made = _judged(f"kill, {count} elections", "s", alternate(many, plan.few), Reach("<= 12 s", 12))
    with tempfile.TemporaryDirectory() as folder:
        old = releases.unpack(Path(folder), "otpy")
        single = {"otpy": partial(_kill, server, 1), "released": partial(_kill, server, 1, old)}
        found = figures("kill, 1 election", "s", alternate(single, plan.few))
    judge(found, "otpy", Reach("<= 1.05 x released", 1.05, "released"))
    return made + found


@contextmanager
def _nodes_of_both_versions(names: str) -> Generator[dict[str, list[Worker]]]:
    """Start a cluster of this checkout, and one of the latest release."""
    with ExitStack() as stack:
        old = releases.unpack(Path(stack.enter_context(tempfile.TemporaryDirectory())), "otpy")
        clusters: dict[str, list[Worker]] = {}
        for version, release in {"otpy": releases.CURRENT, "released": old}.items():
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            start = partial(worker, "elections_ends:Node", release=release)
            clusters[version] = [
                stack.enter_context(start(f"{name}@127.0.0.1", folder, COOKIE)) for name in names
            ]
        yield clusters


@with_postgres
def idle(plan: Plan, server: Any) -> list[Figure]:
    """The CPU time of a node whose leaders only keep their leases, beside the latest release."""
    count = plan.count(ELECTIONS)
    with _nodes_of_both_versions("a") as clusters:
        for (node,) in clusters.values():
            node.do("lead_many", server.url(database=_new_database(server)), count)
        rests = {who: partial(node.do, "rest", plan.rest / 2) for who, (node,) in clusters.items()}
        made = figures(f"{count} idle leaders", "core", alternate(rests, plan.rounds))
    show_peer(made, "otpy", "released")
    return made


@with_postgres
def hand_over(plan: Plan, server: Any) -> list[Figure]:
    """The seconds from a leader's stop until another node leads, beside the latest release."""
    elections = (server.election(f"job{number}", TTL) for number in itertools.count())
    with _nodes_of_both_versions("ab") as clusters:
        changes = {
            who: lambda nodes=nodes: change_leader(nodes, next(elections))
            for who, nodes in clusters.items()
        }
        made = figures("hand-over", "s", alternate(changes, 3 * plan.many))
    show_peer(made, "otpy", "released")
    return made


@with_postgres
def deploy(plan: Plan, server: Any) -> list[Figure]:
    """The seconds from the start of a rolling deploy's last node until the shares are even."""
    seconds: list[float] = []
    with _hosts(server, 32, spread=True) as hosts:
        hosts.start("abc")
        hosts.become_even()
        for _ in range(plan.rounds):
            for host in "abc":
                hosts.stop(host)
                hosts.start(host)
            seconds.append(_even_after(hosts, _now()))
        overlaps = len(hosts.witness.overlaps())
    return [
        *_judged("32 even after a deploy", "s", {"otpy": seconds}, SOON),
        *_judged("overlaps", "n", {"otpy": [overlaps]}, NONE),
    ]


def _median_gap(hosts: Hosts) -> float:
    """Return the seconds for which an election that has moved had no worker."""
    pairs = (
        pair for terms in hosts.witness.histories().values() for pair in itertools.pairwise(terms)
    )
    return statistics.median(later.began - earlier.until for earlier, later in pairs)


@with_postgres
def sizes(plan: Plan, server: Any) -> list[Figure]:
    """Nodes join one that leads everything, and then that node stops."""
    kinds = {"otpy, blocking": ["child", "leader"], "otpy, async": ["async child", "async leader"]}
    made: list[Figure] = []
    for count, others in ((7, "b"), (plan.count(300), "bcd")):
        joins, gaps, stops, needless, overlaps = (defaultdict(list) for _ in range(5))
        for candidate in [*kinds] * plan.few:
            with _hosts(server, count, spread=True, kinds=kinds[candidate]) as hosts:
                hosts.start("a")
                hosts.become_even()
                hosts.start(others)
                joins[candidate].append(_even_after(hosts, _now()))
                gaps[candidate].append(_median_gap(hosts))
                stopped_at = _now()
                hosts.stop("a")
                stops[candidate].append(_even_after(hosts, stopped_at))
                # Each election has begun on the first node, and must have left it once.
                needless[candidate].append(hosts.witness.count_terms() - 2 * count)
                overlaps[candidate].append(len(hosts.witness.overlaps()))
        size = f"{count} on {len(others) + 1}"
        made += _judged(f"{size}, join", "s", joins, SOON)
        made += figures(f"{size}, one move", "s", gaps)
        made += _judged(f"{size}, stop", "s", stops, SOON)
        made += figures(f"{size}, extra moves", "n", needless)
        made += _judged(f"{size}, overlaps", "n", overlaps, NONE)
    return made
