"""With the settings that the manual gives, coverage.py counts lines wherever otpy runs them."""

import os
import re
import shutil
import signal
from pathlib import Path

import pytest

from tests.helpers import programs
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home

pytestmark = pytest.mark.skipif(os.name != "posix", reason="a cluster needs fork")

PROGRAM = Path(__file__).with_name("covered_program.py")
TESTS = """
import os, signal
from pathlib import Path

import shop
from otpy import RemoteError, gen_server
from otpy.testing import eventually

def test_servers(start_supervised):
    assert gen_server.call(start_supervised((shop.Green, None)), "where", 60) == "green"
    assert gen_server.call(start_supervised((shop.Isolated, None)), "where", 60) == "isolated"

def test_cluster(cluster):
    c = cluster(5)
    c.start("d", [(shop.Tidy, "stopped")])
    c.stop("d", 60)
    c.start("e", [(shop.Tidy, "left running")])
    assert c.call("e", shop.in_cluster) == "cluster"
    c.kill("c")
    c.pause("b")
    os.kill(c.pid("a"), signal.SIGSTOP)  # the fixture does not know, so to it this node hangs

def test_drill(drill):
    d = drill(shop.children, 1)
    try:
        d.call("a", shop.end_the_tree)
    except RemoteError:
        pass  # the node has ended before its answer
    eventually(lambda: d.exits, 60)
    d.start()
    assert d.call("a", shop.in_drill) == "drill"
"""


def settings_of_the_manual():
    section = (DOCS / "test-kit.md").read_text("utf-8").partition("### Coverage")[2]
    return re.search(r"```toml\n(.*?)```", section, re.DOTALL)[1]


def places(lines):
    """Return the comments of those lines of the program that have one."""
    text = PROGRAM.read_text().splitlines()
    return {text[number - 1].partition("  # ")[2] for number in lines} - {""}


def test_the_settings_of_the_manual_count_servers_and_nodes(tmp_path):
    coverage = pytest.importorskip("coverage")
    shutil.copy(PROGRAM, tmp_path / "shop.py")
    (tmp_path / "test_shop.py").write_text(TESTS)
    (tmp_path / "pyproject.toml").write_text(settings_of_the_manual())
    inherited = dict.fromkeys(name for name in os.environ if name.startswith("COVERAGE_"))
    env = own_home(tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD=1, **inherited)
    tool = [PYTHON, "-m", "coverage"]
    tests = ["-m", "pytest", "-p", "otpy.testing.plugin", "--log-file=log"]
    programs.run([*tool, "run", "--include=shop.py", *tests], cwd=tmp_path, env=env)
    programs.run([*tool, "combine"], cwd=tmp_path, env=env)

    data = coverage.CoverageData(str(tmp_path / ".coverage"))
    data.read()
    assert places(data.lines(str((tmp_path / "shop.py").resolve()))) == {
        "green server",
        "isolated server",
        "node of a cluster",
        "node that stops",
        "node of a drill",
        "node whose tree ends",
    }
    assert (tmp_path / "stopped").exists()
    assert not (tmp_path / "left running").exists(), "the teardown has run terminate"
    assert re.findall(r"(\w)@\S+ did not write", (tmp_path / "log").read_text()) == ["a"]


@pytest.mark.skipif("COVERAGE_PROCESS_CONFIG" in os.environ, reason="coverage.py runs in the nodes")
def test_without_coverage_the_end_of_a_cluster_waits_for_no_node(cluster, caplog):
    c = cluster(1)
    os.kill(c.pid("a"), signal.SIGSTOP)
    c.close()
    assert "coverage" not in caplog.text
