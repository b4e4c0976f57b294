"""A run of pytest stays out of the cluster that runs beside it."""

import os

from otpy import start_node
from tests.helpers import programs
from tests.helpers.programs import PYTHON, own_home

COOKIE = "the cookie of a developer's own cluster"
TESTS = f"""
import subprocess, sys
from otpy import node, start_node

def seen(name, connect=None):
    with start_node(name + "@127.0.0.1", cookie={COOKIE!r}) as started, started.attached():
        assert connect is None or node.connect(connect)
        return started.connections.visible()

def test_alone():
    assert seen("test") == []

def test_a_program_finds_only_the_test():
    with start_node("test@127.0.0.1", cookie={COOKIE!r}):
        code = "import test_it; assert test_it.seen('child') == ['test@127.0.0.1']"
        subprocess.run([sys.executable, "-c", code], check=True)

def test_by_name():
    assert seen("test", "dev@127.0.0.1") == ["dev@127.0.0.1"]
"""


def test_a_run_meets_a_running_node_only_by_its_name(pytester, tmp_path, monkeypatch):
    monkeypatch.delenv("OTPY_TEST_RUN", raising=False)
    usual = tmp_path / f"otpy-nodes-{os.getuid()}"
    pytester.makepyfile(test_it=TESTS)
    with start_node("dev@127.0.0.1", cookie=COOKIE, directory=usual):
        programs.run([PYTHON, "-m", "pytest"], cwd=pytester.path, env=own_home(tmp_path))
    assert [*tmp_path.glob("otpy-nodes-*")] == [usual]
