"""The life of a key under random faults, and mistakes in its rules that must be found."""

import re
from collections import Counter
from math import inf

import pytest

from otpy.horde._key._machines import life
from otpy.horde._key._machines.life import Life, SavedLife
from tests.helpers import seeds
from tests.horde.pure.lives import Key

QUICK_SEEDS = range(300)


def search(numbers, make=SavedLife):
    class WithLittleRoom(make):
        def _room_for(self, data):
            return 3

    seen = Counter()
    for seed in numbers:
        try:
            seen += Key(seed, WithLittleRoom).play()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
    return seen


def test_the_rules_hold():
    seen = search(QUICK_SEEDS)
    assert len(seen) == 9
    assert min(seen.values()) >= 10, seen


@pytest.mark.long
@pytest.mark.search
def test_the_rules_hold_for_many_seeds():
    first = seeds.seed("OTPY_LIFE_SEED")
    search(range(first, first + 20_000))


class CreatesForAnAlarm(SavedLife):
    def found_no_row(self, has_had_row):
        self.reason = "request" if self.reason == "alarm" else self.reason
        return super().found_no_row(has_had_row)


class RecoversADeletedKey(SavedLife):
    def found_no_row(self, has_had_row):
        return super().found_no_row(False)


class AnswersReadsAtOnce(SavedLife):
    def record(self, data, digest):
        if self.gate.unsaved and self.gate.unsaved[-1].data == data:
            replies, self.replies = self.replies, []
            return super().record(data, digest) + replies
        return super().record(data, digest)


class AnswersAllAfterOneSave(SavedLife):
    def saved(self, snapshot):
        return super().saved(snapshot) + self.gate.take_waiters()


class AnswersBackwards(SavedLife):
    def saved(self, snapshot):
        return super().saved(snapshot)[::-1]


class SavesACrash(SavedLife):
    keeps_last_changes = True


class RingsBeforeTheSave(SavedLife):
    def begin_attempt(self, *arguments):
        return [*super().begin_attempt(*arguments), self.attempt]


class ForgetsEarlierAttempts(SavedLife):
    def found_row(self, alarm):
        super().found_row(alarm._replace(failures=0))


class RingsAReplacedAlarm(SavedLife):
    def ring(self, attempt):
        return super().ring(self.attempt)


class SkipsChanges(SavedLife):
    def next_save(self):
        return self.gate.unsaved[0 if self.saves_oldest_first else -1]


class NeverHoldsRequests(SavedLife):
    takes_requests = Life.takes_requests


class DropsEarlierChanges(SavedLife):
    def refused(self, snapshot):
        return super().refused(self.gate.unsaved[0])


class DropsCasts(SavedLife):
    are_all_awaited = property(lambda self: self.saves == "each")


class IgnoresCallers(SavedLife):
    def rejected(self, now, others_saved_at, is_waiting, is_violation):
        return super().rejected(now, others_saved_at, lambda _: False, is_violation)


class IgnoresOtherKeys(SavedLife):
    def rejected(self, now, others_saved_at, *more):
        return super().rejected(now, now, *more)


class NeverGivesUp(SavedLife):
    def rejected(self, now, others_saved_at, is_waiting, is_violation):
        return super().rejected(now, -inf, lambda _: True, is_violation)


class StaysDown(SavedLife):
    must_restart = False


class TrustsARecoveredState(SavedLife):
    def started(self):
        super().started()
        self.must_check_row = False


class OnlyCountsMessages(SavedLife):
    def needs_check(self, message, *arguments):
        return super().needs_check(self.covered[-1] if self.covered else message, *arguments)


class RefusesAtOnce(SavedLife):
    def is_refusal(self, now, has_caller):
        return super().is_refusal(now + 1, has_caller)


class RefusesWithoutACaller(SavedLife):
    def is_refusal(self, now, has_caller):
        return super().is_refusal(now, lambda: True)


class OverlooksReminders(SavedLife):
    def caller_waits(self, now):
        return False


MISTAKES = {
    1: [CreatesForAnAlarm, RecoversADeletedKey],
    2: [AnswersReadsAtOnce, AnswersAllAfterOneSave, AnswersBackwards],
    3: [SavesACrash],
    4: [RingsBeforeTheSave, ForgetsEarlierAttempts, RingsAReplacedAlarm],
    5: [SkipsChanges, NeverHoldsRequests],
    6: [DropsEarlierChanges],
    7: [DropsCasts, IgnoresCallers, IgnoresOtherKeys, NeverGivesUp],
    8: [StaysDown],
    9: [TrustsARecoveredState],
    10: [OnlyCountsMessages],
    11: [RefusesAtOnce, RefusesWithoutACaller, OverlooksReminders],
}


@pytest.mark.full_run
@pytest.mark.parametrize(("rule", "make"), [(n, one) for n in MISTAKES for one in MISTAKES[n]])
def test_a_planted_mistake_is_found(rule, make):
    with pytest.raises(AssertionError, match=f"rule {rule}"):
        search(QUICK_SEEDS, make)


def test_each_rule_has_a_planted_mistake():
    assert [*map(int, re.findall(r"^(\d+)\. ", life.__doc__, re.MULTILINE))] == [*MISTAKES]
