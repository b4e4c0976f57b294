"""The problems of a node, as ``otpy ls`` and the observer say it."""

import re
import threading

import pytest

from otpy import (
    CallExit,
    CallTimeout,
    GenServer,
    Node,
    NoReply,
    Ok,
    Stop,
    dynamic_supervisor,
    gen_server,
    process,
    supervisor,
)
from otpy._inspection.overview import CRASH_LOOP_PERIOD, UNANSWERED_PERIOD, overview
from otpy.testing import eventually


class Blocked(GenServer):
    def init(self, release):
        return Ok(release)

    def handle_call(self, request, from_, release):
        release.wait()
        return NoReply()


def test_a_server_that_leaves_its_callers_waiting_is_a_problem_for_a_minute(monkeypatch):
    release = threading.Event()
    with Node("a@127.0.0.1") as node, node.attached():
        pid = gen_server.start(Blocked, release, name="orders")
        for server in ("orders", "orders", pid):
            with pytest.raises(CallTimeout):
                gen_server.call(server, "stock", timeout=0.01)
        release.set()
        warnings = overview(node)["warnings"]
        assert {one["kind"] for one in warnings} == {"call_timed_out"}
        assert [one["text"] for one in warnings] == [
            "2 calls to orders got no answer in time, the last 0 s ago",
            f"a call to a@127.0.0.1.{pid.number} got no answer in time, the last 0 s ago",
        ]
        wall = node.clock.wall
        monkeypatch.setattr(node.clock, "wall", lambda: wall() + UNANSWERED_PERIOD)
        assert overview(node)["warnings"] == []


class Ending(GenServer):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Stop("normal") if request == "stop" else state[request]


def end(pid, request):
    if request == "kill":
        process.exit(pid, "kill")
        return
    with pytest.raises(CallExit):
        gen_server.call(pid, request)


def end_and_wait_for_restart(tree, request):
    pid = supervisor.which_children(tree)[0].pid
    end(pid, request)
    eventually(lambda: supervisor.which_children(tree)[0].pid != pid)


def crash_loops(node):
    """Return the warnings of that kind; the thread of a killed child may be an orphan meanwhile."""
    return [one for one in overview(node)["warnings"] if one["kind"] == "crash_loop"]


def test_a_child_that_crashes_again_and_again_is_a_problem_for_a_minute(node, monkeypatch):
    child = supervisor.child_spec((Ending, {}), id="rates")
    tree = supervisor.start_link([child], strategy="one_for_one", max_restarts=100)
    for request in ("eur", "stop", "stop", "stop", "eur", "kill"):
        end_and_wait_for_restart(tree, request)
    assert crash_loops(node) == []
    end_and_wait_for_restart(tree, "usd")
    (warning,) = eventually(lambda: crash_loops(node))
    expected = r"crashed 3 times in a row, last \d+ s ago: KeyError: 'usd'"
    assert re.fullmatch(expected, warning["text"])
    assert warning["pid"].endswith(f".{supervisor.which_children(tree)[0].pid.number}")
    wall = node.clock.wall
    monkeypatch.setattr(node.clock, "wall", lambda: wall() + CRASH_LOOP_PERIOD)
    assert crash_loops(node) == []


def test_one_crash_each_of_several_children_is_no_crash_loop(node):
    tree = dynamic_supervisor.start_link(max_restarts=100)
    for pid in [dynamic_supervisor.start_child(tree, (Ending, {})) for _ in range(4)]:
        end(pid, "eur")
    eventually(lambda: len(node.counts.restarted) == 4)
    assert crash_loops(node) == []
