"""No debugger, profiler or coverage tool crashes a node when it begins to watch waiting processes.

Each case needs a new interpreter, because a tool that has run once prevents the crash.
"""

from pathlib import Path

import pytest

from tests.helpers.programs import PYTHON, own_home, run
from tests.runtime.editor import attach

PROGRAM = Path(__file__).with_name("monitored_program.py")
TOOLS = ["pdb", "cProfile", "settrace", "setprofile", "all events", "interruption"]

pytestmark = pytest.mark.always


def play(folder, tool, place="anywhere"):
    run([PYTHON, "-X", "faulthandler", PROGRAM, tool, place], cwd=folder, env=own_home(folder))
    return (folder / "outcome.txt").read_text()


@pytest.mark.parametrize("tool", TOOLS)
def test_waiting_processes_go_on_under_a_tool(tmp_path, tool):
    assert play(tmp_path, tool) == "caught caught"


@pytest.mark.parametrize("backend", ["monitoring", "settrace"])
def test_so_do_processes_that_began_to_wait_during_a_call_from_a_prompt(tmp_path, backend):
    assert play(tmp_path, "all events", place=backend) == "caught caught"


@pytest.mark.parametrize("core", ["sysmon", "ctrace"])
def test_coverage_may_start_and_stop_while_a_node_runs(tmp_path, core):
    pytest.importorskip("coverage")
    assert play(tmp_path, f"coverage {core}") == "caught caught"


def test_debugpy_may_attach_to_a_running_node(tmp_path):
    pytest.importorskip("debugpy")
    attach(PROGRAM, ["debugpy", "anywhere"], tmp_path, own_home(tmp_path), 0, justMyCode=False)
    assert (tmp_path / "outcome.txt").read_text() == "caught caught"
