"""The two tiers of the tests: ``pytest --tier first`` and ``--tier second``.

Without the option both run. Each test is in exactly one tier; the first of these rules decides.

1. A test that has one of ``STORES`` as a parameter is in the second tier.
2. The mark ``first_tier`` or ``second_tier`` names the tier. A test's mark overrides its module's.
3. ``EXAMPLES`` stands in for marks in the examples, which users copy into their projects.
4. A test that uses one of ``COSTLY_FIXTURES`` is in the second tier.
5. Of the remaining cases of a parametrized test, one in ``CASES_PER_SAMPLE`` is in the first tier,
   and at least one. A checksum of their names picks them, so each run has the same ones.
6. Every other test is in the first.

The first tier must pass without any server and without ``LARGE_PACKAGES``, so a test fails there if
it starts a server or asks for such a package.
"""

import os
import subprocess
from collections import Counter
from zlib import crc32

import pytest

MARKS = {"first_tier": "first", "second_tier": "second"}
CASES_PER_SAMPLE = 10
EXAMPLES = {
    "examples/auction/test_auction.py": "second",
    "examples/auction/test_auction_in_time.py": "second",
    "examples/chat_room/test_chat_room.py": "second",
    "examples/checkout/test_checkout.py": "second",
    "examples/checkout/test_checkout_in_time.py": "second",
    "examples/headless_service/test_pods.py": "second",
    "examples/invoice_numbers/test_invoice_numbers.py": "second",
    "examples/invoice_numbers/test_with_token.py": "first",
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
LARGE_PACKAGES = {  # the extra "test" has them, and "test-first-tier" does not
    *("celery", "dramatiq", "gevent", "huggingface_hub", "hypercorn", "ipykernel", "jedi"),
    *("jupyter_client", "onnxruntime", "pandas", "sentry_sdk", "sklearn", "tokenizers"),
    *("aiosqlite", "asyncpg", "psycopg2"),
}
LEFT_OUT = {  # what each group of tests is, and the command that runs it
    "first": ("of the first tier", "tox"),
    "second": ("that repeat others, are slow, or need a server or a model", "tox -e second"),
    "long": ("that take very long", "tox -e search"),
}


def stated_tier(item):
    """Return "first", "second" or "long"; None if none of the rules 1 to 4 applies."""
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
    return "second" if COSTLY_FIXTURES.intersection(item.fixturenames) else None


def repetitions(cases):
    """Return the ids of those cases of one test that rule 5 leaves to the second tier."""
    functions = [case for case in cases if isinstance(case, pytest.Function)]  # not classes
    ids = [case.nodeid for case in functions if stated_tier(case) is None]
    ids.sort(key=lambda one: crc32(one.encode()))
    return ids[max(1, len(ids) // CASES_PER_SAMPLE) :]


def batches(count):
    """Return the numbers of a search's batches as parameters. Each tier runs one of them."""
    marks = {0: (), 1: pytest.mark.second_tier}
    return [pytest.param(one, marks=marks.get(one, pytest.mark.long)) for one in range(count)]


class Tier:
    """The plugin that runs one tier, and says at the end what it has left out."""

    def __init__(self, name):
        self.name = name
        self.left_out = {}
        self.repetitions = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_pycollect_makeitem(self):
        """Pick the sample from all cases of a test, before any of them is deselected."""
        made = yield
        if isinstance(made, list):
            self.repetitions.update(repetitions(made))
        return made

    def tier_of(self, item):
        return stated_tier(item) or ("second" if item.nodeid in self.repetitions else "first")

    def pytest_collection_modifyitems(self, config, items):
        tiers = {item: self.tier_of(item) for item in items}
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
                patch.setattr(pytest, "importorskip", no_large_packages(pytest.importorskip))
            return (yield)

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # so that it writes after the other summaries
    def pytest_terminal_summary(self, terminalreporter):
        yield
        terminalreporter.section(f"left out of the {self.name} tier")
        for group, (what, command) in LEFT_OUT.items():
            if count := self.left_out.get(group):
                terminalreporter.line(f"{count} tests {what}: .venv/bin/{command}")
        terminalreporter.line("Both tiers, lint, types, the site and other Pythons: .ci/run")


def no_large_packages(import_or_skip):
    """Wrap ``pytest.importorskip`` so that it fails a test that plain tox would always skip."""

    def checked(name, *more, **options):
        if name.partition(".")[0] in LARGE_PACKAGES:
            pytest.fail(f"this test needs {name}; mark it with @pytest.mark.second_tier")
        return import_or_skip(name, *more, **options)

    return checked


def no_servers(start):
    """Wrap ``Popen.__init__`` so that it fails the test instead of starting a server."""

    def checked(self, args, *more, **options):
        words = args if isinstance(args, (list, tuple)) else str(args).split()
        for program in SERVER_PROGRAMS.intersection(os.path.basename(str(one)) for one in words):
            pytest.fail(f"this test starts {program}; mark it with @pytest.mark.second_tier")
        start(self, args, *more, **options)

    return checked
