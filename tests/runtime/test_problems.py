"""A lasting problem is logged at once, again at growing intervals, and when it ends."""

import logging
import queue
import threading

import pytest

from otpy import Node, process
from otpy._runtime import problems
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._simulation.scheduler import Simulation

LOG = logger("otpy.test")


class Scene:
    """A simulated node with one problem, and the lines of its log with their times."""

    def __init__(self):
        self.simulation = Simulation(1)
        self.node = self.simulation.nodes["a@sim"]
        self.began = self.node.clock.now()
        self.problem = Problem(self.node, LOG, "store", "orders")
        self.lines = []

    def note(self, record):
        self.lines.append((round(self.node.clock.now() - self.began), record.getMessage()))

    def wait(self, seconds, each=lambda second: None):
        def main():
            for second in range(seconds):
                process.sleep(1.0)
                each(second)

        self.simulation.run(main, limit=seconds + 1)

    def events(self):
        return [one.event for one in self.node.events.kept.since() if "problem" in one.event]


@pytest.fixture
def scene(caplog):
    made = Scene()
    caplog.set_level(logging.INFO, "otpy.test")
    logging.getLogger("otpy.test").addFilter(made.note)
    yield made
    logging.getLogger("otpy.test").removeFilter(made.note)


def test_a_problem_is_repeated_at_growing_intervals_without_further_reports(scene):
    scene.problem.report("the store is down")
    scene.wait(200)
    assert [at for at, _ in scene.lines] == pytest.approx([0, 10, 30, 70, 150], abs=3)
    assert scene.lines[0][1] == "the store is down"
    assert scene.lines[1][1] == "the store is down (the problem has lasted 10 s)"
    assert scene.events() == ["problem_began"]


def test_the_intervals_stop_growing_at_an_hour(scene):
    scene.problem.report("the store is down")
    scene.wait(13_000)
    times = [at for at, _ in scene.lines]
    assert times[-1] - times[-2] == pytest.approx(problems.REPEATS.longest, abs=2)


def test_a_repeat_has_the_present_cause_and_other_numbers_are_no_news(scene):
    scene.problem.report("0 slots wait")
    scene.wait(12, lambda second: scene.problem.report(f"{second + 1} slots wait"))
    assert [text.split(" (")[0] for _, text in scene.lines] == ["0 slots wait", "10 slots wait"]


def test_another_cause_is_logged_within_a_second(scene):
    scene.problem.report("connection refused")
    scene.problem.report("no such database")
    scene.wait(3)
    assert scene.lines[1:] == [(1, "no such database (the problem has lasted 1 s)")]
    assert scene.events() == ["problem_began", "problem_changed"]


@pytest.mark.parametrize("causes", [2, 1000])
def test_causes_that_keep_changing_do_not_flood_the_log(scene, causes):
    scene.wait(600, lambda second: scene.problem.report("x" * (1 + second % causes)))
    repeats = 6
    assert len(scene.lines) == repeats * min(causes, problems.MAX_CAUSES)


def test_many_problems_of_one_kind_are_repeated_in_a_few_lines(scene):
    for number in range(500):
        Problem(scene.node, LOG, "job", f"job-{number}").report("it fails")
    scene.lines.clear()
    scene.wait(12)
    assert len(scene.lines) == problems.MAX_REPEATS + 1
    assert scene.lines[-1][1].startswith("490 more problems of the kind job")


def test_the_recovery_is_logged_once_and_ends_the_repeats(scene):
    scene.problem.clear()
    scene.problem.report("the store is down", logging.ERROR)
    scene.wait(5)
    [shown] = scene.node.problems.current()
    assert shown == {
        "kind": "store",
        "subject": "orders",
        "text": "the store is down",
        "level": "error",
        "seconds": pytest.approx(5, abs=0.1),
    }
    scene.problem.clear("the store is back")
    scene.problem.clear()
    scene.wait(60)
    assert scene.lines[1:] == [(5, "the store is back (after 5 s)")]
    assert scene.events() == ["problem_began", "problem_ended"]
    assert scene.node.problems.current() == []


def test_a_problem_with_a_delay_is_invisible_until_it_has_lasted_that_long(scene):
    scene.problem.report("no leader", after=5)
    scene.wait(3)
    assert scene.node.problems.current() == []
    scene.problem.clear()
    scene.problem.report("no leader", after=5)
    scene.wait(7)
    assert scene.lines == [(pytest.approx(8, abs=1), "no leader")]


@pytest.mark.parametrize("outlives", [False, True])
def test_a_problem_ends_with_its_process_unless_it_outlives_it(scene, outlives):
    scene.simulation.run(
        lambda: Problem(scene.node, LOG, "store", "orders", outlives=outlives).report("stopped")
    )
    assert len(scene.node.problems.current()) == outlives
    scene.wait(2)
    assert scene.problem.is_open == outlives
    scene.problem.clear()  # as the successor of the process does
    assert scene.events() == ["problem_began", "problem_ended"]


def test_a_problem_does_not_keep_a_simulation_from_going_quiet(scene):
    scene.problem.report("the store is down")
    scene.simulation.sched.drive(lambda: False, limit=1000)
    assert scene.node.clock.now() - scene.began < 1


def test_a_real_node_logs_by_itself_what_another_thread_has_reported():
    began = queue.SimpleQueue()
    with Node("a@127.0.0.1") as node:
        node.events.attach("test", "problem_began", lambda _, data: began.put(data["text"]))
        problem = Problem(node, LOG, "store", "orders")
        threading.Thread(target=problem.report, args=("down",), kwargs={"after": 1.5}).start()
        assert began.get(timeout=30) == "down"
