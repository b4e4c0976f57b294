"""The file ``tests/costs.txt``, and ``pytest --measure``, which renews it on Linux.

A line has the CPU seconds of one case of a test, including the programs that the case starts. A
test with several kinds of database has a line for each kind. A test is listed if its cases together
are costly, or if it needs a server.
"""

import re
from collections import Counter, defaultdict
from statistics import fmean
from typing import NamedTuple

import pytest

from tests.helpers import needs
from tests.helpers.cpu_time import not_charged, spent

FILE = "tests/costs.txt"
HEADING = "# CPU seconds of one case, and whether it needs a server. See docs/tests.md.\n"
CHEAP = 0.05  # CPU seconds of all cases of a test, below which it is not listed
WAITING = 0.1  # a case counts for at least this share of its elapsed time, as it holds a worker
NOISE = 1.5  # a line changes only by more than this factor, which keeps the file's diffs short
DATABASES = {
    *("consul", "etcd", "kubernetes", "mariadb", "mysql", "pgbouncer", "postgres", "postgresql"),
    *("redis", "sqlite", "valkey"),
}


class Cost(NamedTuple):
    seconds: float
    needs_server: bool


def name_of(nodeid):
    """Return the name of a case's line: its test, with the databases among its parameters."""
    test, _, parameters = nodeid.partition("[")
    kinds = DATABASES.intersection(re.split(r"[^a-z]+", parameters.lower()))
    return f"{test}[{'-'.join(sorted(kinds))}]" if kinds else test


def read(root):
    costs = {}
    for number, line in enumerate((root / FILE).read_text("utf-8").splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            name, seconds, *remarks = line.split()
            costs[name] = Cost(float(seconds), "server" in remarks)
        except ValueError:
            raise pytest.UsageError(
                f"{FILE}:{number}: expected a test and its seconds, not {line!r}. "
                "In a merge conflict you can keep either side."
            ) from None
    return costs


def write(root, costs):
    lines = (
        f"{name} {cost.seconds:.2g}{' server' if cost.needs_server else ''}\n"
        for name, cost in sorted(costs.items())
    )
    (root / FILE).write_text(HEADING + "".join(lines), "utf-8")


class Meter:
    """The plugin that measures each case where it runs, and adds the result to its report."""

    def __init__(self):
        self.with_servers = set()  # shared fixtures, which ask for their server only once

    def pytest_collection_modifyitems(self, items):
        self.cases = Counter(name_of(item.nodeid) for item in items)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self):
        self.began, self.requests = spent(), needs.requests

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef):
        if fixturedef.scope == "function":
            return (yield)
        requests = needs.requests
        with not_charged():
            result = yield
        if needs.requests > requests:
            self.with_servers.add(fixturedef)
        return result

    def pytest_fixture_post_finalizer(self, fixturedef):
        self.with_servers.discard(fixturedef)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = yield
        if call.when == "call" and report.passed:
            used = spent() - self.began
            needs_server = needs.requests > self.requests or any(
                one.argname in item.fixturenames and item.nodeid.startswith(one.baseid)
                for one in self.with_servers
            )
            report.cost = (max(used["cpu"], WAITING * used["elapsed"]), needs_server)
            report.cases = self.cases[name_of(item.nodeid)]
        return report


class Writer:
    """The plugin that renews the lines of the tests that pass, and drops those of deleted tests."""

    def __init__(self, root):
        self.root, self.old = root, read(root)
        self.reports = defaultdict(list)

    def pytest_runtest_logreport(self, report):
        if hasattr(report, "cost"):
            self.reports[name_of(report.nodeid)].append(report)

    def pytest_sessionfinish(self):
        costs = {name: cost for name, cost in self.old.items() if self.exists(name)}
        for name, reports in self.reports.items():
            # No budget chooses the large cases, so they must not raise the cost of the small ones.
            small = [report for report in reports if "full_run" not in report.keywords]
            cases = [Cost(*report.cost) for report in small or reports]
            seconds = fmean(case.seconds for case in cases)
            needs_server = all(case.needs_server for case in cases)
            old = costs.pop(name, None)
            if old and old.seconds / NOISE <= seconds <= old.seconds * NOISE:
                costs[name] = Cost(old.seconds, needs_server)
            elif needs_server or seconds * reports[0].cases >= CHEAP:
                costs[name] = Cost(seconds, needs_server)
        write(self.root, costs)

    def pytest_terminal_summary(self, terminalreporter):
        terminalreporter.line(f"{FILE} is renewed for the tests that have passed.")

    def exists(self, name):
        file, test, *_ = name.partition("[")[0].split("::")
        path = self.root / file
        return path.exists() and re.search(rf"\b{test}\b", path.read_text("utf-8"))
