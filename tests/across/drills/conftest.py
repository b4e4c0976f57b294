"""What the drills share."""

import subprocess
from contextlib import closing
from types import SimpleNamespace

import pytest

from tests.helpers import programs
from tests.helpers.loaded_nodes import otpy_fork_server
from tests.helpers.programs import PYTHON
from tests.tools.looking import LOOK

__all__ = ["otpy_fork_server"]


@pytest.fixture(autouse=True)
def _looks_are_forked(monkeypatch):
    """Fork ``otpy ls`` and ``otpy tree``, whose imports would cost as much as a short drill.

    ``tests/testing`` shows that the test kit can start them itself.
    """

    def run(command, *, env, timeout, **options):
        if command[:3] == [PYTHON, "-m", "otpy"] and command[3] in ("ls", "tree"):
            return programs.run(command, preload=LOOK, env=env, timeout=timeout, code=None)
        return subprocess.run(command, env=env, timeout=timeout, **options)

    monkeypatch.setattr("otpy.testing._hosts.subprocess", SimpleNamespace(run=run))


@pytest.fixture
def store():
    """A PostgreSQL that the drill may stop, or replace by a standby."""
    from tests.across.drills.postgres import PostgresStore  # only these drills need its driver

    with closing(PostgresStore()) as made:
        yield made
