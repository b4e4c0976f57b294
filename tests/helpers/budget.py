"""Fit a run into a budget of CPU time: ``pytest --budget SECONDS``.

A test that ``tests/costs.txt`` does not list is cheap or new, so all its cases run. All listed
tests get the same allowance, the largest that the budget permits, and run as many cases as fit into
it. The choice depends only on the selected tests and that file, so each run makes the same one.

The tests of ``ElectionSuite`` guard against two leaders, so they count as marked ``always``. They
cannot have that mark, because users run them in projects that do not know it.
"""

import os
from collections import Counter, defaultdict
from pathlib import Path
from zlib import crc32

import pytest

from otpy.testing.suites import ElectionSuite
from tests.helpers import costs, needs

UNLISTED = 0.012  # CPU seconds for which a case counts if its test is not listed
OVERHEAD = 0.005  # CPU seconds that pytest adds to a measured case

OVER_BUDGET = "over the budget"
NEED_SERVER = "in need of a server"
LONG = "marked long (OTPY_LONG=1 pytest PATH runs them)"
FULL_RUN = "marked full_run"


def varied(cases):
    """Order the cases of one test, so that each value of each parameter comes up early."""
    shuffled = sorted(cases, key=lambda case: crc32(case.name.encode()))
    rest = {case: set(enumerate(case.name.rstrip("]").split("-"))) for case in shuffled}
    seen, ordered = set(), []
    for new_values in (3, 2, 1, 0):
        for case in list(rest):
            if len(rest[case] - seen) >= new_values:
                seen |= rest.pop(case)
                ordered.append(case)
    return ordered


class Budget:
    """The plugin that leaves out what does not fit, and says so at the end."""

    def __init__(self, config):
        self.options = config.option
        self.costs = costs.read(config.rootpath)
        self.summary = []
        after = self.options.after
        self.done = set(after.read_text("utf-8").splitlines()) if after else set()

    @pytest.hookimpl(wrapper=True)  # so that it sees only what -k and -m have selected
    def pytest_collection_modifyitems(self, config, items):
        yield
        left_out = {item: why for item in items if (why := self.reason_against(item))}
        candidates = [item for item in items if item not in left_out]
        chosen, seconds = self.choose(candidates)
        for item in candidates:
            if item not in chosen and item.nodeid not in self.done:
                left_out[item] = OVER_BUDGET
        self.summarize(items, left_out, seconds)
        if hasattr(config, "workeroutput"):
            config.workeroutput["budget"] = self.summary
        config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
        items[:] = [item for item in items if item in chosen]

    def reason_against(self, item):
        """Return why a case is left out whatever it costs, or None."""
        if item.get_closest_marker("long") and "OTPY_LONG" not in os.environ:
            return LONG
        if item.get_closest_marker("full_run") and self.options.budget != float("inf"):
            return FULL_RUN
        cost = self.costs.get(costs.name_of(item.nodeid))
        if cost and cost.needs_server and self.options.without_servers:
            return NEED_SERVER
        return None

    def choose(self, items):
        """Return the cases that run, and their CPU seconds."""
        tests = defaultdict(list)
        for item in items:
            tests[costs.name_of(item.nodeid)].append(item)
        queue = []  # each case with the allowance that its test needs to reach it
        for name, cases in tests.items():
            is_listed = name in self.costs
            seconds = self.costs[name].seconds + OVERHEAD if is_listed else UNLISTED
            to_do = [case for case in varied(cases) if case.nodeid not in self.done]
            to_do.sort(key=self.is_exempt, reverse=True)
            for number, case in enumerate(to_do, len(cases) - len(to_do) + 1):
                is_first = number == 1 and self.options.every_test
                must_run = not is_listed or is_first or self.is_exempt(case)
                queue.append((0 if must_run else number * seconds, case.nodeid, seconds, case))
        chosen, total = set(), 0.0
        for allowance, _, seconds, case in sorted(queue, key=lambda entry: entry[:2]):
            if allowance and total + seconds > self.options.budget:
                break
            chosen.add(case)
            total += seconds
        return chosen, total

    def is_exempt(self, case):
        if issubclass(getattr(case, "cls", None) or object, ElectionSuite):
            return True
        marks = {mark.name for mark in case.iter_markers()}
        return "always" in marks or ("every_case" in marks and self.options.every_test)

    def summarize(self, items, left_out, seconds):
        budget = self.options.budget
        self.summary = [f"The chosen cases cost about {seconds:.0f} of {budget:.0f} CPU seconds."]
        if round(seconds) > budget:
            self.summary.append("The cases that must run exceed the budget. Make some cheaper.")
        tried = {costs.name_of(item.nodeid) for item in items if item not in left_out}
        for why, count in sorted(Counter(left_out.values()).items()):
            cases = [item.nodeid for item in left_out if left_out[item] == why]
            whole = len(set(map(costs.name_of, cases)) - tried)
            untried = f" (tests with no case left: {whole})" if whole else ""
            self.summary.append(f"Cases left out, {why}: {count}{untried}")
            if self.options.verbose > 0:
                self.summary += [f"    {case}" for case in sorted(cases)]
        if set(left_out.values()) - {LONG}:
            self.summary.append(
                "-v lists them. pytest PATH and tox -e full -- PATH have no budget."
            )

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        """Take the summary from a worker of xdist, because its controller collects nothing."""
        self.summary = getattr(node, "workeroutput", {}).get("budget", self.summary)

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # so that it writes after the other summaries
    def pytest_terminal_summary(self, terminalreporter):
        yield
        if self.summary:
            terminalreporter.section("budget")
        for line in self.summary:
            terminalreporter.line(line)


class Record:
    """The plugin that lists the cases which have passed or failed, for ``--after``."""

    def __init__(self, path):
        self.path = path
        self.cases = set()

    def pytest_runtest_logreport(self, report):
        if report.failed or (report.when == "call" and report.passed):
            self.cases.add(report.nodeid)

    def pytest_sessionfinish(self):
        self.path.write_text("".join(f"{case}\n" for case in sorted(self.cases)), "utf-8")


def pytest_addoption(parser):
    add = parser.getgroup("the budget of otpy's tests").addoption
    add("--budget", type=float, metavar="SECONDS", help="run what fits into this CPU time, or inf")
    add("--every-test", action="store_true", help="run a case of each test, whatever the budget")
    add("--without-servers", action="store_true", help="leave out the tests that need a server")
    add("--measure", action="store_true", help="renew tests/costs.txt for the tests that pass")
    add("--record", type=Path, metavar="FILE", help="list the cases that have run in this file")
    add("--after", type=Path, metavar="FILE", help="spend no budget on the cases of this record")


def pytest_configure(config):
    options, register = config.option, config.pluginmanager.register
    needs.has_servers = not options.without_servers
    if options.budget is not None:
        register(Budget(config))
    if options.measure:
        register(costs.Meter())
    if not hasattr(config, "workerinput"):
        if options.measure:
            register(costs.Writer(config.rootpath))
        if options.record:
            register(Record(options.record))
