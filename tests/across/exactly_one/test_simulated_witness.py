"""The matrix finds mistakes that are planted in a cell which otherwise holds."""

import pytest

from otpy import Global, process, timer
from tests.across.exactly_one import children
from tests.across.exactly_one.cells import Cell
from tests.across.exactly_one.play import Play, fault_of

CELL = Cell("server", "plain", "alone", "green", "name", "global", "crash")
WITH_QUORUM = {"made_by": "leader", "elected_by": "quorum"}


class NoElection(Play):
    def spec(self):
        return children.plain_spec(self.cell)


class NoSuccessor(Play):
    def crash(self, node):
        for one in self.trees:
            self.sim.call(one, process.exit, self.trees[one], "kill")


class LeftOverLoop(Play):
    def crash(self, node):
        self.sim.call(node, process.spawn, children.loop, children.new_worker, "main")
        super().crash(node)


class SecondTimer(Play):
    def simultaneous_start(self, node):
        self.sim.call(node, process.send, self.child_on(node), self.main_worker())


class OneLateWrite(Play):
    def crash(self, node):
        old = self.main_worker()
        super().crash(node)
        self.sim.let_pass(1.0)
        old.work()


class NoQuorum(Play):
    def election(self):
        return Global("job")


class LateKill(Play):
    def simultaneous_start(self, node):
        self.sim.call(node, timer.kill_after, 5.0, self.child_on(node))


class NoEvent(Play):
    def crash(self, node):
        pass


@pytest.mark.full_run
@pytest.mark.parametrize(
    ("mistake", "changes", "text"),
    [
        (NoElection, {}, "expected one of 3 nodes to work"),
        (NoSuccessor, {}, "these work: []"),
        (LeftOverLoop, {}, "expected one of 3 nodes to work"),
        (SecondTimer, {"event": "simultaneous_start"}, "expected one of 3 nodes to work"),
        (OneLateWrite, {}, "two at once"),
        (NoQuorum, {**WITH_QUORUM, "event": "split"}, "expected one of 3 nodes to work"),
        (NoQuorum, {**WITH_QUORUM, "event": "outage"}, "expected no node to work"),
        (NoQuorum, {"elected_by": "raft"}, "expected a refusal"),
        (LateKill, {"event": "simultaneous_start"}, "disturbed after the recovery"),
        (NoEvent, {}, "expected the first worker to stop"),
    ],
)
def test_a_planted_mistake_fails_its_cell(mistake, changes, text):
    cell = CELL._replace(**changes)
    assert fault_of(cell) is None
    assert text in fault_of(cell, kind=mistake)
