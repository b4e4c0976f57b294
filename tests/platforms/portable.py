"""The plugin that selects the tests for Windows: all but those of ``not_on_windows.txt``.

It also leaves out the tests whose nodes are forked, and those with "isolated" as a parameter.
"""

from fnmatch import fnmatchcase
from pathlib import Path

import pytest

LINES = Path(__file__).with_name("not_on_windows.txt").read_text().splitlines()
PATTERNS = [line for line in LINES if line and not line.startswith("#")]


def is_listed(name):
    return any(fnmatchcase(name, pattern) for pattern in PATTERNS)


def pytest_ignore_collect(collection_path, config):
    if collection_path.is_relative_to(config.rootpath):
        return is_listed(collection_path.relative_to(config.rootpath).as_posix()) or None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    name, _, parameters = item.nodeid.partition("[")
    if "otpy_fork_server" in item.fixturenames or "isolated" in parameters or is_listed(name):
        pytest.skip("it needs Linux or macOS")
