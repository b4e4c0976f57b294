"""The metrics of a horde's keys are labelled by class."""

import threading
from datetime import UTC, datetime, timedelta

import pytest
from prometheus_client import generate_latest

from otpy import GenServer, MaybeHandled, Reply, gen_server, horde, metrics, self_pid
from otpy.testing import eventually

ANN = "ann@example.com"


class Trial(GenServer, restart="transient", max_queue=2, overflow="drop_oldest"):
    def handle_call(self, request, from_, state):
        if request == "crash":
            raise RuntimeError(request)
        horde.set_alarm(request)
        return Reply(self_pid(), "changed")

    def handle_cast(self, event, state):
        event.wait()

    def handle_alarm(self, state):
        pass


@pytest.fixture(params=[{}, {"max_children": 9}], ids=["in shards", "with entries"])
def registry(node, start_supervised, tmp_path, request):
    start_supervised(horde.child_spec(name="trials", store=tmp_path / "keys.db", **request.param))
    return metrics.registry(node)


def test_saves_and_alarms_are_timed(registry):
    def sample(name):
        return registry.get_sample_value(name, {"class": f"{__name__}.Trial"})

    horde.call("trials", (Trial, ANN), None)
    assert sample("otpy_key_save_seconds_count") == 1
    assert sample("otpy_key_save_seconds_sum") > 0
    horde.call("trials", (Trial, ANN), datetime.now(UTC) - timedelta(seconds=100))
    assert 100 <= eventually(lambda: sample("otpy_key_alarm_late_seconds_sum")) < 200


def test_no_key_becomes_a_label(registry):
    with pytest.raises(MaybeHandled):
        horde.call("trials", (Trial, ANN), "crash")
    pid = horde.call("trials", (Trial, ANN), None)
    labels = {"supervisor": "trials", "child": f"{__name__}.Trial"}
    eventually(lambda: registry.get_sample_value("otpy_child_restarts_total", labels) == 1)
    release = threading.Event()
    try:
        for _ in range(9):
            gen_server.cast(pid, release)
        eventually(lambda: b"mailbox_full" in generate_latest(registry))
        assert ANN not in generate_latest(registry).decode()
    finally:
        release.set()
