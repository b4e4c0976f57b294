"""A plugin of pytest that records the cost of each test that passes, and the lines that it runs."""

import json
import os
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.devtools.mutation.lines import watch

lines, outcomes = set(), set()


def pytest_collection_finish():
    file, os.environ["MUTATION_LINES"] = tempfile.mkstemp()
    os.close(file)
    watch(lines.add)


def pytest_runtest_logreport(report):
    outcomes.add(report.outcome)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    of_children = Path(os.environ["MUTATION_LINES"])
    of_children.write_text("")
    lines.clear()
    outcomes.clear()
    sys.monitoring.restart_events()
    began, cpu = time.monotonic(), sum(os.times()[:4])
    result = yield
    if outcomes == {"passed"}:
        record = {
            "name": item.nodeid,
            "seconds": time.monotonic() - began,
            "cpu": sum(os.times()[:4]) - cpu,
            "lines": sorted(lines.union(of_children.read_text().split())),
        }
        with open(f"{os.environ['MUTATION_RECORDS']}/{os.getpid()}", "a") as file:
            print(json.dumps(record), file=file)
    return result
