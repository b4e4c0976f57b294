"""A producer's node turns out to be outdated. ``tests/across/released`` has real ones."""

from contextlib import closing
from itertools import count

import pytest

from otpy import At, CallExit, GenStage, gen_stage, node, process
from otpy.gen_stage import Consumer
from otpy.testing import ClusterSimulation, capture_log

A, B = NODES = ("a@sim", "b@sim")


@pytest.mark.filterwarnings("ignore:b@sim refuses a subscription")
def test_a_subscription_that_opens_the_connection_is_cancelled_and_loses_no_event():
    def produce():
        process.unlink(gen_stage.from_enumerable(count(), name="numbers"))

    def consume():
        node.disconnect(A)
        assert A not in router.connected
        events = []
        with pytest.raises(CallExit, match="outdated_node"):
            events.extend(gen_stage.stream(At("numbers", A), max_demand=4))
        return events

    with closing(ClusterSimulation(1, NODES)) as sim, capture_log():
        sim.wait(sim.meshed)
        router = sim.nodes[B].router
        router.lacks = lambda peer, word: peer in router.connected
        sim.call(A, produce)
        events = sim.call(B, consume)
        sim.let_pass(1.0)
        events.append(sim.call(A, lambda: next(gen_stage.stream("numbers"))))
        assert events == [*range(len(events))]


class Sink(GenStage):
    def init(self, events):
        return Consumer(events, subscribe_to=[(At("numbers", A), {"cancel": "resubscribe"})])

    def handle_events(self, new, from_, events):
        events.extend(new)


def as_stage(events):
    return gen_stage.start(Sink, events)


def as_stream(events):
    def consume():
        for event in gen_stage.stream(At("numbers", A), cancel="resubscribe"):
            events.append(event)

    return process.spawn(consume)


@pytest.mark.filterwarnings("ignore:b@sim refuses a subscription")
@pytest.mark.parametrize("start", [as_stage, as_stream])
def test_a_consumer_that_resubscribes_waits_until_the_producer_is_upgraded(start):
    with closing(ClusterSimulation(1, NODES)) as sim, capture_log():
        sim.wait(sim.meshed)
        router, events = sim.nodes[B].router, []
        router.lacks = lambda peer, word: True
        sim.call(A, lambda: process.unlink(gen_stage.from_enumerable([1, 2], name="numbers")))
        consumer = sim.call(B, start, events)
        sim.let_pass(30.0)
        assert (sim.call(B, process.alive, consumer), events) == (True, [])
        del router.lacks
        sim.let_pass(30.0)
        assert events == [1, 2]
