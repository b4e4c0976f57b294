"""The two tiers of the tests: ``pytest --tier first`` and ``--tier second``.

Without the option both run. Each test is in exactly one tier; the first of these rules decides.

1. A test that has one of ``STORES`` as a parameter is in the second tier.
2. The mark ``first_tier`` or ``second_tier`` names the tier. A test's mark overrides its module's.
3. ``EXAMPLES`` stands in for marks in the examples, which users copy into their projects.
4. A test that uses one of ``COSTLY_FIXTURES`` is in the second tier.
5. Every other test is in the first.

The first tier must pass without any server, so a test fails there if it starts one.
"""

import os
import subprocess
from collections import Counter

import pytest

MARKS = {"first_tier": "first", "second_tier": "second"}
EXAMPLES = {
    "examples/auction/test_auction.py": "second",
    "examples/auction/test_auction_in_time.py": "second",
    "examples/checkout/test_checkout.py": "second",
    "examples/checkout/test_checkout_in_time.py": "second",
    "examples/headless_service/test_pods.py": "second",
    "examples/invoice_numbers/test_invoice_numbers.py": "first",
    "examples/leader_election/test_leader_worker.py": "first",
    "examples/product_search/test_catalogue.py": "second",
    "examples/websocket_rooms/test_websocket_rooms.py": "second",
}
COSTLY_FIXTURES = {  # they start servers, browsers or interpreters
    *("alone", "database_servers", "epmd", "otpy_fork_server", "own_cluster"),
    *("page", "postgres", "shared_shop", "start_members"),
}
STORES = {"consul", "etcd", "kubernetes", "mariadb", "mysql", "postgres", "redis", "valkey"}
SERVER_PROGRAMS = {
    *("chromium", "consul", "elixir", "epmd", "erl", "etcd", "initdb", "kube-apiserver"),
    *("mariadbd", "mysqld", "pgbouncer", "postgres", "promtool", "redis-server", "valkey-server"),
}
LEFT_OUT = {  # what each group of tests is, and the command that runs it
    "first": ("of the first tier", "tox"),
    "second": ("that are slow or need a server, a browser or a model", "tox -- --tier second"),
    "long": ("that take very long", "tox -e search"),
}


def tier_of(item):
    """Return "first", "second", or "long" for a test that runs only on request."""
    if item.get_closest_marker("long") and "OTPY_LONG" not in os.environ:
        return "long"
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    if any(type(one) is str and one in STORES for one in parameters):
        return "second"
    for mark in item.iter_markers():
        if mark.name in MARKS:
            return MARKS[mark.name]
    if tier := EXAMPLES.get(item.nodeid.partition("::")[0]):
        return tier
    return "second" if COSTLY_FIXTURES.intersection(item.fixturenames) else "first"


def batches(count):
    """Return the numbers of a search's batches as parameters. The first tier runs only batch 0."""
    return [0, *(pytest.param(one, marks=pytest.mark.second_tier) for one in range(1, count))]


class Tier:
    """The plugin that runs one tier, and says at the end what it has left out."""

    def __init__(self, name):
        self.name = name
        self.left_out = {}

    def pytest_collection_modifyitems(self, config, items):
        tiers = {item: tier_of(item) for item in items}
        others = [item for item in items if tiers[item] != self.name]
        items[:] = [item for item in items if tiers[item] == self.name]
        config.hook.pytest_deselected(items=others)
        self.left_out = dict(Counter(tiers[item] for item in others))
        if hasattr(config, "workeroutput"):
            config.workeroutput["left_out"] = self.left_out

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        """Take the counts from a worker of xdist, because its controller collects nothing."""
        self.left_out = getattr(node, "workeroutput", {}).get("left_out", self.left_out)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self):
        with pytest.MonkeyPatch.context() as patch:
            if self.name == "first":
                patch.setattr(subprocess.Popen, "__init__", no_servers(subprocess.Popen.__init__))
            return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # so that it writes after the other summaries
    def pytest_terminal_summary(self, terminalreporter):
        yield
        terminalreporter.section(f"left out of the {self.name} tier")
        for group, (what, command) in LEFT_OUT.items():
            if count := self.left_out.get(group):
                terminalreporter.line(f"{count} tests {what}: .venv/bin/{command}")
        terminalreporter.line("Both tiers, lint, types, the site and other Pythons: .ci/run")


def no_servers(start):
    """Wrap ``Popen.__init__`` so that it fails the test instead of starting a server."""

    def checked(self, args, *more, **options):
        words = args if isinstance(args, (list, tuple)) else str(args).split()
        for program in SERVER_PROGRAMS.intersection(os.path.basename(str(one)) for one in words):
            pytest.fail(f"this test starts {program}; mark it with @pytest.mark.second_tier")
        start(self, args, *more, **options)

    return checked
