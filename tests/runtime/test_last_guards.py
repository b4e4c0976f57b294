"""A fault in what a scheduler does for others costs one line in the log, never the scheduler."""

import logging

import pytest

from otpy import Down, process, self_pid
from otpy.terms.errors import ProcessExit
from otpy.testing import capture_log


def answers(node):
    """Whether green processes, timers and monitors of the node work."""
    pid, ref = process.spawn_monitor(process.receive, str, green=True)
    process.send_after(pid, "go", 0.001)
    down = process.receive(Down, where=lambda down: down.ref == ref, timeout=10)
    return down.reason == "normal"


@pytest.mark.parametrize("error", [ValueError("broken"), ProcessExit("broken"), SystemExit(3)])
@pytest.mark.parametrize("which", ["user", "kernel"])
def test_a_scheduler_outlives_what_was_posted_to_it(node, which, error):
    def broken():
        raise error

    sched = getattr(node, which)
    with capture_log(logging.ERROR) as log:
        sched.post(None, broken)
        assert answers(node)
    assert "broken" in log or "SystemExit" in log


def test_the_other_timers_fire_when_the_action_of_one_raises(node):
    def broken():
        raise ValueError("broken")

    with capture_log(logging.ERROR) as log:
        now = node.clock.now()
        node.timers.arm(now, node.new_ref(), None, action=broken)
        process.send_after(self_pid(), "fired", 0.001)
        assert process.receive(str, timeout=10) == "fired"
        assert answers(node)
    assert "a timer failed" in log


def test_a_process_that_cannot_be_buried_leaves_the_others_alone(node, monkeypatch):
    def broken(proc):
        raise ValueError("broken")

    with capture_log(logging.ERROR) as log:
        with monkeypatch.context() as patched:
            clean_up = node.clean_up
            patched.setattr(node, "clean_up", broken)
            process.spawn(int, green=True)
            process.sleep(0)
            while "the end of a process failed" not in log:
                process.sleep(0.001)
            patched.setattr(node, "clean_up", clean_up)
        assert answers(node)
