"""The plugin that selects the tests for Windows: all but those of ``not_on_windows.txt``.

It also leaves out the tests that use a fork server, and those with "isolated" as a parameter.
"""

import os
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

FORKING = {"fork_server", "otpy_fork_server"}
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
    is_isolated = "isolated" in parameters.lower()
    if FORKING.intersection(item.fixturenames) or is_isolated or is_listed(name):
        pytest.skip("it needs Linux or macOS")


@pytest.fixture(autouse=True)
def _home_as_elsewhere(monkeypatch):
    """Let a test that sets HOME stay out of the user's real profile."""
    setenv = monkeypatch.setenv

    def set_both(name, value, prepend=None):
        setenv(name, value, prepend)
        if name == "HOME":
            setenv("USERPROFILE", os.environ[name])

    monkeypatch.setenv = set_both
