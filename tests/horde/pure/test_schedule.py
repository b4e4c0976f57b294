"""The saved tasks of a key under random faults, and mistakes in their rules that must be found."""

import re
from collections import Counter

import pytest
from msgspec.structs import replace

from otpy.horde._tasks._machines import schedule
from otpy.horde._tasks._machines.schedule import Blocked, Ended, Failed, Schedule
from tests.helpers import seeds
from tests.horde.pure.schedules import Key

QUICK_SEEDS = range(100)


def search(numbers, make=Schedule):
    seen = Counter()
    for seed in numbers:
        try:
            seen += Key(seed, make).play()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    return seen


def test_the_rules_hold():
    seen = search(QUICK_SEEDS)
    assert len(seen) == 8
    assert min(seen.values()) >= 10, seen


@pytest.mark.long
@pytest.mark.search
def test_the_rules_hold_for_many_seeds():
    first = seeds.seed("OTPY_SCHEDULE_SEED")
    search(range(first, first + 5_000))


class RunsBeforeTheSave(Schedule):
    def _begin_run(self, *arguments):
        if begun := super()._begin_run(*arguments):
            self.holder.effects.pop()()
        return begun


class ForgetsEarlierDeliveries(Schedule):
    def _begin_delivery(self, task, wall):
        return super()._begin_delivery(replace(task, deliveries=0), wall)


class NeverGivesUp(Schedule):
    def _exhausted(self, task):
        return None


class RenewsNothing(Schedule):
    def _leased(self):
        return []


class SavesTheRemovalFirst(Schedule):
    def remove(self, id_):
        life = self.holder
        gate = life.gate
        task = super().remove(id_)
        if task.deliveries and not gate.unsaved:
            life.record(gate.saved_digest, gate.saved_digest)
        return task


class KeepsADeliveredTask(Schedule):
    def remove(self, id_):
        return None if self.holder.books.tasks[id_].deliveries else super().remove(id_)


class SavesNoResult(Schedule):
    def _end(self, task, ended):
        super()._end(task, Ended(ended.is_success, ended.value, b""))


class ReportsAnErrorAfterASuccess(Schedule):
    def _end(self, task, ended):
        super()._end(task, ended)
        self._change(self.holder.books.tasks[task.id], on_error=task.on_error)


class DropsAFailedTask(Schedule):
    def _end(self, task, ended):
        super()._end(task, ended)
        if not (ended.is_success or task.on_error or task.deliveries):
            self.remove(task.id)


class DeletesWithoutWaiting(Schedule):
    def prepare_deletion(self, wall):
        return super().prepare_deletion(wall - 1)


class SendsBackwards(Schedule):
    def _begin_run(self, line, *arguments):
        return super()._begin_run([line[0], *line[:0:-1]], *arguments)


class GivesUpARequestAlone(Schedule):
    def _exhausted(self, task):
        ended = super()._exhausted(replace(task, receiver=None))
        return ended and replace(ended, receiver=task.receiver)


class CountsAMove(Schedule):
    def interrupt(self, wall):
        pass


class CountsABlock(Schedule):
    def ran(self, attempted, outcome, wall):
        counted = Failed(outcome.error, 1.0) if isinstance(outcome, Blocked) else outcome
        return super().ran(attempted, counted, wall)


MISTAKES = {
    1: [RunsBeforeTheSave, ForgetsEarlierDeliveries, NeverGivesUp],
    2: [RenewsNothing],
    3: [SavesTheRemovalFirst, KeepsADeliveredTask],
    4: [SavesNoResult, ReportsAnErrorAfterASuccess],
    5: [DropsAFailedTask, DeletesWithoutWaiting],
    6: [SendsBackwards, GivesUpARequestAlone],
    7: [CountsAMove, CountsABlock],
}


@pytest.mark.full_run
@pytest.mark.parametrize(("rule", "make"), [(n, one) for n in MISTAKES for one in MISTAKES[n]])
def test_a_planted_mistake_is_found(rule, make):
    with pytest.raises(AssertionError, match=f"rule {rule}"):
        search(QUICK_SEEDS, make)


def test_each_rule_has_a_planted_mistake():
    assert [*map(int, re.findall(r"^(\d+)\. ", schedule.__doc__, re.MULTILINE))] == [*MISTAKES]
