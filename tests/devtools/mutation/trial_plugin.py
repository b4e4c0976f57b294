"""A plugin of pytest that runs the given tests in their order, and reports each step to a pipe."""

import json
import os
from pathlib import Path

import pytest
from hypothesis import Phase, settings


def report(event, name):
    os.write(int(os.environ["MUTATION_PIPE"]), json.dumps([event, name]).encode() + b"\n")


def pytest_sessionstart():
    os.set_inheritable(int(os.environ["MUTATION_PIPE"]), False)
    phases = [Phase.explicit, Phase.generate]  # no shrinking
    settings.register_profile("mutation", deadline=None, derandomize=True, phases=phases)
    settings.load_profile("mutation")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    yield
    found = {item.nodeid: item for item in items}
    names = json.loads(Path(os.environ["MUTATION_TESTS"]).read_text())
    items[:] = [found[name] for name in names if name in found]


def pytest_runtest_logstart(nodeid):
    report("started", nodeid)


@pytest.hookimpl(tryfirst=True)  # before pytest spends time on a traceback
def pytest_runtest_makereport(item, call):
    if call.excinfo and not call.excinfo.errisinstance(pytest.skip.Exception):
        report("failed", item.nodeid)
