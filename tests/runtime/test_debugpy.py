"""A breakpoint under debugpy, the debugger of VS Code, suspends timeouts as one under pdb does."""

import json
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

import otpy
from otpy import CallTimeout, GenServer, gen_server
from tests.helpers.programs import own_home
from tests.runtime.editor import attach, launch

PROGRAM = Path(__file__).with_name("debugged_program.py")
PAUSE = 0.9  # seconds at a breakpoint, which outlast the program's timeouts
SERVERS = ["thread server", "green server", "async server"]
STEPS = ["steps in a thread server", "steps in a green server"]
CALLERS = ["green caller", "coroutine", "pause in the caller", "wait", "init", "task"]
KEYS = ["key", "init of a key"]
# debugpy suspends a thread only in code that it takes for the user's. By default, that includes a
# checkout of otpy, but not an installed otpy, whose threads therefore keep running.
ALL_CODE = {"justMyCode": False}
INSTALLED = {"rules": [{"path": f"{Path(otpy.__file__).parent}/**", "include": False}]}


@pytest.fixture
def debugged(tmp_path):
    pytest.importorskip("debugpy")

    def play(start, cases, configuration):
        start(PROGRAM, cases, tmp_path, own_home(tmp_path), PAUSE, **configuration)
        return json.loads((tmp_path / "outcomes.json").read_text())

    return play


@pytest.mark.parametrize(
    ("start", "cases", "configuration"),
    [
        pytest.param(launch, SERVERS + STEPS, ALL_CODE, id="servers"),
        pytest.param(launch, CALLERS, ALL_CODE, id="callers"),
        pytest.param(launch, [*KEYS, "without a watchdog"], ALL_CODE, id="keys"),
        pytest.param(launch, SERVERS + STEPS, INSTALLED, id="installed"),
        pytest.param(attach, SERVERS, ALL_CODE, id="attached later"),
    ],
)
def test_a_local_call_waits_for_the_breakpoint(debugged, start, cases, configuration):
    outcomes = debugged(start, cases, configuration)
    assert outcomes == {"cases": dict.fromkeys(cases, "answered"), "warnings": []}


@pytest.mark.parametrize("configuration", [ALL_CODE, INSTALLED], ids=["all code", "installed"])
def test_a_call_without_a_reply_still_times_out(debugged, configuration):
    names = ["no pause", "no reply after a pause", "long after a pause", "console"]
    cases = debugged(launch, names, configuration)["cases"]
    assert cases["no pause"] == [True, False]  # it has timed out, and nothing counted as a pause
    assert cases["no reply after a pause"] > 0.5  # timeouts, since the end of the pause
    assert cases["long after a pause"] is False
    assert cases["console"] == ["timed out"]


def pydevd_with(**state):
    debugger = SimpleNamespace(_threads_suspended_single_notification=SimpleNamespace(**state))
    return SimpleNamespace(get_global_debugger=lambda: debugger)


SUSPENDED = {"an id": threading.Thread()}
OTHER_VERSIONS = {
    "no function": SimpleNamespace(),
    "no debugger": SimpleNamespace(get_global_debugger=lambda: None),
    "another signature": SimpleNamespace(get_global_debugger=lambda session: None),
    "no number": pydevd_with(_suspended_thread_id_to_thread=SUSPENDED),
    "no threads": pydevd_with(_last_resume_notification_time=3),
    "other threads": pydevd_with(
        _suspended_thread_id_to_thread={"an id": 1}, _last_resume_notification_time=3
    ),
}


@pytest.mark.parametrize("version", OTHER_VERSIONS)
def test_a_call_times_out_if_the_names_in_pydevd_change(start_supervised, monkeypatch, version):
    server = start_supervised(GenServer)
    otpy.sys.suspend(server)
    monkeypatch.setitem(sys.modules, "pydevd", OTHER_VERSIONS[version])
    with pytest.raises(CallTimeout):
        gen_server.call(server, "hello", 0.05)
