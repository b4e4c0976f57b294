"""A node can shorten Python's switch interval, and names that option when its threads are late."""

import sys
import threading
from types import SimpleNamespace

import pytest

from otpy import BadArgument, Node, node, process, start_node
from otpy._runtime._current import has_gil
from otpy._runtime._watch import switch_interval
from otpy._runtime._watch.switch_interval import Lateness
from otpy.testing import eventually
from tests.runtime.watched import spin_until

ADD = Lateness.add  # which tests/conftest.py replaces for all other tests


@pytest.fixture(autouse=True)
def _warns_of_late_threads(monkeypatch):
    monkeypatch.setattr(Lateness, "add", ADD)


pytestmark = pytest.mark.skipif(not has_gil(), reason="Python has no lock here")
OPTIONS = {"cookie": "the cookie of these tests", "discovery": [], "switch_interval": 0.001}


@pytest.fixture(autouse=True)
def _pythons_interval():
    before = sys.getswitchinterval()
    sys.setswitchinterval(0.005)
    yield
    sys.setswitchinterval(before)


def named_late():
    started = Node().start()
    started.run(lambda: node.start("a@127.0.0.1", **OPTIONS))
    return started


@pytest.mark.parametrize(
    ("start", "interval"),
    [
        (Node, 0.005),
        (lambda: Node(switch_interval=0.001), 0.001),
        (lambda: start_node("a@127.0.0.1", **OPTIONS), 0.001),
        (named_late, 0.001),
    ],
    ids=["no option", "Node", "start_node", "node.start"],
)
def test_a_node_sets_the_interval_only_if_it_is_given(start, interval):
    with start():
        assert sys.getswitchinterval() == pytest.approx(interval, abs=2e-6)


@pytest.mark.parametrize("interval", [0, -1, 5, "short", True, float("nan")])
def test_an_unusable_interval_is_refused(interval):
    with pytest.raises(BadArgument, match="switch_interval="):
        Node(switch_interval=interval)


def problems_after(monkeypatch, periods):
    """Return a node's problems after periods of a second, each with a delay and its CPU time."""
    clock = SimpleNamespace(now=0.0, cpu=0.0)
    times = SimpleNamespace(monotonic=lambda: clock.now, process_time=lambda: clock.cpu)
    monkeypatch.setattr(switch_interval, "time", times)
    monkeypatch.setattr(switch_interval, "clocks", times)
    with Node(watchdog=False) as started:
        lateness = Lateness(started, lambda job: job())
        for delay, cpu in periods:
            clock.now, clock.cpu = clock.now + 1.0, clock.cpu + cpu
            lateness.add(clock.now, delay)
        return [problem["text"] for problem in started.problems.current()]


@pytest.mark.parametrize(
    "periods",
    [
        [(0.005, 1.0)] * 9,
        [(0.1, 0.01)] * 9,
        [(2.0, 1.0), (0.0, 0.0)] * 9,
        [(0.1, 1.0)] * 5 + [(0.0, 0.0)] * 3,
    ],
    ids=["one computing thread", "a busy host", "now and then", "over"],
)
def test_no_problem_is_reported_for(monkeypatch, periods):
    assert problems_after(monkeypatch, periods) == []


def test_the_option_is_not_advised_once_it_is_set(monkeypatch):
    sys.setswitchinterval(0.0005)
    (text,) = problems_after(monkeypatch, [(0.1, 1.0)] * 3)
    assert "other OS processes" in text
    assert "switch_interval=" not in text


def test_computing_threads_cause_a_warning_that_names_the_option(caplog):
    begun, done = threading.Event(), threading.Event()
    with Node() as started, started.attached():
        try:
            for _ in range(32):
                process.spawn(lambda: begun.wait() and spin_until(done))
            begun.set()
            eventually(lambda: "switch_interval=0.0005" in caplog.text, timeout=120)
        finally:
            done.set()
