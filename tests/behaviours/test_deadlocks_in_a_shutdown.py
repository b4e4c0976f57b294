"""A child that waits for the supervisor which stops it holds nothing up, even with "infinity"."""

import logging

import pytest

from otpy import (
    Application,
    GenServer,
    application,
    dynamic_supervisor,
    gen_server,
    horde,
    process,
    supervisor,
    task,
)
from otpy.terms.pid import Pid
from otpy.testing import capture_log, eventually
from tests.behaviours.finishing import (
    CLASSES,
    KINDS,
    LONG,
    ask_top,
    await_shutdown,
    begin,
    ending,
    run_as,
    start_tree,
    stop_during,
)

WAYS = ["top", "top by task", "top by stream", "top by sibling"]
CIRCLES = [(kind, way) for kind in KINDS for way in WAYS]
CIRCLES += [(kind, "top by blocking") for kind in KINDS[:3]]


class Runs(GenServer, shutdown="infinity"):
    def handle_cast(self, fn, state):
        fn()


@pytest.mark.parametrize(("behaviour", "nested"), [("server", False), ("abrupt", True)])
@pytest.mark.parametrize(("kind", "way"), CIRCLES)
def test_a_child_that_calls_a_stopping_ancestor_ends_with_a_warning(
    request, kind, way, behaviour, nested
):
    def body(kind):
        seen = stop_during(begin(behaviour, kind, f"call, {way}", nested=nested))
        assert seen == (["terminate", "shutdown"] if behaviour == "server" else ["shutdown"])

    with capture_log(logging.WARNING) as log:
        run_as(kind, request, body)
    assert "which waits for it to stop" in log.text


@pytest.mark.parametrize("kind", KINDS)
def test_the_call_may_be_older_than_the_shutdown(request, kind):
    def body(kind):
        process.monitor(pid := start_tree("server", kind))
        last = supervisor.start_child("top", CLASSES["server", kind])
        gen_server.cast(last, "call")
        process.receive(Pid, timeout=LONG)
        stopping = task.async_(supervisor.stop, "top")
        await_shutdown(last)
        gen_server.cast(pid, "top")
        top = process.whereis("top")
        eventually(lambda: process.info(top, "message_queue_len")["message_queue_len"])
        process.exit(last, "kill")
        assert ending(pid) == ["terminate", "shutdown"]
        task.await_(stopping, LONG)

    run_as(kind, request, body)


@pytest.mark.parametrize("job", ["stop top", "terminate me"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_child_may_ask_for_its_own_end(request, kind, job):
    def body(kind):
        pid = begin("server", kind, f"call, {job}")
        gen_server.cast("gate", None)
        assert ending(pid) == ["terminate", "shutdown"]

    with capture_log(logging.WARNING) as log:
        run_as(kind, request, body)
    assert log.text == ""


@pytest.mark.parametrize("way", ["top", "top by task"])
@pytest.mark.parametrize("behaviour", ["trapping", "ticking", "leader", "stage", "pool", "key"])
@pytest.mark.parametrize("kind", ["thread", "simulated green", "simulated async"])
def test_no_behaviour_has_to_be_killed(request, kind, behaviour, way):
    def body(kind):
        *seen, reason = stop_during(begin(behaviour, kind, f"call, {way}"))
        assert "finished" not in seen
        assert "shutdown" in str(reason)
        assert behaviour != "trapping" or seen == ["terminate"]

    run_as(kind, request, body)


def test_a_child_that_traps_exits_keeps_a_wait_that_has_a_timeout(request):
    def body(kind):
        pid = begin("trapping", kind, "call, top in vain")
        assert stop_during(pid) == ["finished", "terminate", "shutdown"]

    run_as("simulated thread", request, body)


def test_a_task_that_the_child_does_not_wait_for_is_no_deadlock(request):
    def job():
        process.send("test", process.self_pid())
        gen_server.call("gate", None)
        task.async_(ask_top)
        task.await_(task.async_(process.sleep, 1.0))
        process.send("test", "finished")

    def body(kind):
        supervisor.start_link([], name="top")
        gen_server.cast(supervisor.start_child("top", Runs), job)
        process.monitor(pid := process.receive(Pid))
        assert stop_during(pid) == ["finished", "shutdown"]

    run_as("simulated thread", request, body)


def ends_by(pid, fn):
    process.monitor(pid)
    gen_server.cast(pid, fn)
    return ending(pid)


def test_a_child_may_stop_its_dynamic_supervisor(node):
    top = dynamic_supervisor.start_link()
    pid = dynamic_supervisor.start_child(top, Runs)
    assert ends_by(pid, lambda: dynamic_supervisor.stop(top)) == ["shutdown"]


def test_a_child_may_remove_itself_from_its_horde(node):
    horde.dynamic_supervisor.start_link(name="horde")
    pid = horde.dynamic_supervisor.start_child("horde", Runs)
    terminate = horde.dynamic_supervisor.terminate_child
    assert ends_by(pid, lambda: terminate("horde", pid, timeout=None)) == ["shutdown"]


def test_a_child_may_stop_its_application(node):
    class Shop(Application):
        def start(self, how, args):
            return supervisor.start_link([], name="top")

    application.load(application.ApplicationSpec("shop", mod=(Shop, None)))
    application.start("shop")
    pid = supervisor.start_child("top", Runs)
    assert ends_by(pid, lambda: application.stop("shop")) == ["shutdown"]
