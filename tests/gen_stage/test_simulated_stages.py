"""Random pipelines whose stages are killed at random moments: every event is handled."""

import random

import pytest

from otpy import GenStage, gen_stage, process
from otpy.gen_stage import Consumer, Emit, PartitionDispatcher, ProducerConsumer
from otpy.testing import Simulation
from tests.helpers.simulations import in_parts

EVENTS = 300
SEEDS = 80

pytestmark = pytest.mark.usefixtures("quiet_log")


def options(dice):
    """Draw the options of a subscription that keeps its events."""
    most = dice.choice((1, 2, 5, 10, 40))
    drawn = {"max_demand": most, "min_demand": dice.randrange(most), "max_deliveries": float("inf")}
    if dice.random() < 0.2:
        drawn["batch"] = (dice.randint(1, most), 0.1)
    if dice.random() < 0.2:
        drawn["rate"] = (dice.randint(most, 100), 0.1)
    return drawn


class Middle(GenStage, green=True):
    """Passes events on, after a moment, and now and then in two parts."""

    def init(self, arg):
        self.dice, subscriptions, dispatcher = arg
        return ProducerConsumer(None, subscribe_to=subscriptions, dispatcher=dispatcher)

    def handle_events(self, events, from_, state):
        process.sleep(self.dice.random() * 0.01)
        return Emit(events)


class Last(GenStage, green=True):
    def init(self, arg):
        self.dice, self.log, subscription = arg
        return Consumer(None, subscribe_to=[subscription])

    def handle_events(self, events, from_, state):
        process.sleep(self.dice.random() * 0.01)
        self.log.update(events)


class Pipeline:
    """A source, up to two stages in the middle, and up to three consumers."""

    def __init__(self, seed):
        self.dice = dice = random.Random(seed)
        self.log = set()
        self.source = gen_stage.from_enumerable(range(EVENTS), green=True)
        self.depth = dice.randint(0, 2)
        self.width = dice.randint(1, 3)
        self.partitioned = self.depth > 0 and dice.random() < 0.4
        self.middle = []
        self.last = []
        self.build(0)

    def build(self, first):
        """Start the stages from a position on, as a supervisor does with rest_for_one."""
        for pid in self.middle[first:] + self.last:
            process.exit(pid, "kill")
        del self.middle[first:]
        for number in range(first, self.depth):
            above = self.middle[-1] if self.middle else self.source
            ends = self.partitioned and number == self.depth - 1
            dispatcher = PartitionDispatcher(self.width) if ends else None
            arg = (self.dice, [(above, options(self.dice))], dispatcher)
            self.middle.append(gen_stage.start(Middle, arg))
        self.last = [self.consumer(number) for number in range(self.width)]

    def consumer(self, number):
        above = self.middle[-1] if self.middle else self.source
        drawn = options(self.dice)
        if self.partitioned:
            drawn["partition"] = number
        return gen_stage.start(Last, (self.dice, self.log, (above, drawn)))

    def disturb(self):
        """Kill a stage and start its successor."""
        if self.middle and self.dice.random() < 0.5:
            first = self.dice.randrange(len(self.middle))
            self.build(first)
        else:
            number = self.dice.randrange(self.width)
            process.exit(self.last[number], "kill")
            self.last[number] = self.consumer(number)

    def run(self):
        for _ in range(self.dice.randint(0, 15)):
            process.sleep(self.dice.random() * 0.1)
            self.disturb()  # even if the source has ended, because it ends only when all is done
        process.sleep(600)
        assert self.log == {*range(EVENTS)}, f"{EVENTS - len(self.log)} events are missing"
        stages = [self.source, *self.middle, *self.last]
        assert not [pid for pid in stages if process.alive(pid)], "a stage has not ended"


def play(seed):
    Simulation(seed=seed).run(lambda: Pipeline(seed).run())


@in_parts(SEEDS, 4)
def test_exb_12_and_13_no_crash_stalls_a_pipeline_or_loses_an_event(seeds):
    for seed in seeds:
        try:
            play(seed)
        except Exception as error:
            raise AssertionError(f"play({seed}): {error}") from error
