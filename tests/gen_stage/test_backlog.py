"""A buffer drops nothing unless its producer asks for that, and a large one is a problem."""

import logging
import math

import pytest

from otpy import GenStage, gen_stage, process
from otpy._runtime._current import current
from otpy.gen_stage import (
    BroadcastDispatcher,
    Consumer,
    DemandDispatcher,
    Emit,
    PartitionDispatcher,
    Producer,
    ProducerConsumer,
)
from otpy.gen_stage._details import stage
from otpy.testing import Simulation, capture_log

MANY = 12_000
DISPATCHERS = {
    "demand": DemandDispatcher,
    "broadcast": BroadcastDispatcher,
    "partition": lambda **options: PartitionDispatcher(1, lambda _: 0, **options),
}


class Source(GenStage, green=True):
    def init(self, arg):
        role, options = arg
        return role(None, **options)

    def handle_demand(self, demand, state):
        return None

    def handle_call(self, events, from_, state):
        return Emit(events, reply=None)


class Saving:
    def handle_failed(self, events, reason, state):
        return None


class SavingSource(Saving, Source):
    pass


class Sink(GenStage, green=True):
    def init(self, arg):
        self.seen, self.seconds, subscription = arg
        return Consumer(None, subscribe_to=[subscription])

    def handle_events(self, events, from_, state):
        process.sleep(self.seconds)
        self.seen += events


class Relay(GenStage, green=True):
    def init(self, arg):
        source, dispatcher = arg
        return ProducerConsumer(None, subscribe_to=[source], dispatcher=dispatcher)

    def handle_events(self, events, from_, state):
        return Emit(events)


def consume(source, seconds=0.0, **options):
    seen = []
    gen_stage.start(Sink, (seen, seconds, (source, options)))
    return seen


def backlogs():
    process.sleep(0.01)  # a simulated node checks its problems only while its processes wait
    problems = current().node.problems.current()
    return [one["text"] for one in problems if one["kind"] == "stage_backlog"]


def simulated(body):
    with capture_log(logging.WARNING) as log:
        Simulation(0).run(body)
    return log.text


@pytest.mark.parametrize("role", [Producer, ProducerConsumer])
@pytest.mark.parametrize("kind", DISPATCHERS)
def test_a_backlog_is_kept_whole_and_is_a_problem_until_it_is_gone(role, kind):
    def body():
        source = gen_stage.start(Source, (role, {"dispatcher": DISPATCHERS[kind]()}))
        gen_stage.call(source, [*range(MANY)])
        process.sleep(3.0)
        (text,) = backlogs()
        assert f"a backlog of about {MANY} events" in text
        seen = consume(source, partition=0 if kind == "partition" else None)
        process.sleep(1.0)
        assert (seen, backlogs()) == ([*range(MANY)], [])

    simulated(body)


def test_a_burst_is_no_problem():
    def body():
        source = gen_stage.start(Source, (Producer, {}))
        seen = consume(source, seconds=0.01)
        gen_stage.call(source, [*range(MANY)])
        process.sleep(3.0)
        assert len(seen) == MANY

    assert simulated(body) == ""


def test_two_stages_of_a_class_have_a_problem_each():
    def body():
        sources = [gen_stage.start(Source, (Producer, {})) for _ in range(2)]
        for source in sources:
            gen_stage.call(source, [*range(MANY)])
        consume(sources[0])
        process.sleep(3.0)
        assert len(backlogs()) == 1

    simulated(body)


@pytest.mark.parametrize(
    ("module", "role", "options", "when_full", "kept"),
    [
        (SavingSource, Producer, {}, None, range(2_000, MANY)),
        (Source, Producer, {"buffer_keep": "last"}, None, range(2_000, MANY)),
        (Source, Producer, {"buffer_keep": "first"}, None, range(10_000)),
        (Source, Producer, {"buffer_size": 10_000}, None, range(2_000, MANY)),
        (Source, Producer, {}, "fail", range(2_000, MANY)),
        (Source, ProducerConsumer, {"buffer_size": 5}, None, range(MANY - 5, MANY)),
        (SavingSource, Producer, {"buffer_size": math.inf}, None, range(MANY)),
        (SavingSource, Producer, {}, "wait", range(MANY)),
        (SavingSource, ProducerConsumer, {"buffer_keep": "first"}, "fail", range(MANY)),
    ],
)
def test_a_buffer_has_a_limit_if_its_stage_asks_for_one(module, role, options, when_full, kept):
    def body():
        dispatcher = DISPATCHERS["partition"](when_full=when_full)
        source = gen_stage.start(module, (role, {"dispatcher": dispatcher, **options}))
        gen_stage.call(source, [*range(MANY)])
        seen = consume(source, partition=0)
        process.sleep(1.0)
        assert seen == [*kept]

    simulated(body)


@pytest.mark.parametrize("in_the_middle", [False, True])
def test_a_full_partition_holds_back_the_producer_and_is_one_problem(in_the_middle):
    def body():
        numbers, halves = iter(range(40_000)), PartitionDispatcher(2, lambda number: number % 2)
        if in_the_middle:
            first = gen_stage.from_enumerable(numbers, green=True)
            source = gen_stage.start(Relay, (first, halves))
        else:
            source = gen_stage.from_enumerable(numbers, green=True, dispatcher=halves)
        even = consume(source, partition=0)
        process.sleep(3.0)
        assert 10_000 <= len(even) < 11_500
        assert "in the partition 1" in backlogs()[0]
        details = stage(current().node.procs[source])
        assert details["waits_because"] == "has no consumer for the partition 1"
        odd = consume(source, seconds=2.0, partition=1)
        for _ in range(10):
            process.sleep(2.0)
            assert backlogs()
        process.sleep(200.0)
        assert (even, odd) == ([*range(0, 40_000, 2)], [*range(1, 40_000, 2)])
        assert backlogs() == []

    simulated(body)
