"""Stages on a node of ``mixed_node``."""

from itertools import islice

from otpy import At, CallExit, Down, Exit, GenStage, gen_stage, process, self_pid, supervisor
from otpy.gen_stage import Consumer, Emit, Producer


class Source(GenStage):
    def init(self, arg):
        return Producer([0, 1, 2])

    def handle_demand(self, demand, events):
        return Emit(events, [])


class Sink(GenStage):
    def init(self, arg):
        test, producer, own = arg
        options = {"batch": (2, 600.0), "max_deliveries": 1, **own}
        return Consumer(test, subscribe_to=[(producer, options)])

    def handle_events(self, events, from_, test):
        process.send(test, events)


def start_producer():
    gen_stage.start(Source, None, name="source")


def consume_and_stop(to):
    top = supervisor.start_link([(Sink, (self_pid(), At("source", to), {"own": "option"}))])
    first = process.receive(list, timeout=30.0)
    supervisor.stop(top)
    return [first, process.receive(list, timeout=0)]


def stop_producer():
    gen_stage.stop("source")


def end_of_consumer(to):
    pid = gen_stage.start_link(Sink, (self_pid(), At("source", to), {}))
    return process.receive(Exit, where=lambda one: one.pid == pid, timeout=30.0).reason


def start_finite_producer():
    process.unlink(gen_stage.from_enumerable(range(25), name="finite"))


def consume_to_the_end(to):
    """Return the events that a consumer with the default options gets before its producer ends."""
    options = {"batch": None, "max_deliveries": None, "max_demand": 6}
    process.monitor(gen_stage.start(Sink, (self_pid(), At("finite", to), options)))
    events = []
    while not isinstance(message := process.receive(list, Down, timeout=30.0), Down):
        events += message
    return [events, message.reason]


def streamed(to):
    """Return the three events of a producer, or the reason why the stream has failed."""
    try:
        return [*islice(gen_stage.stream(At("source", to)), 3)]
    except CallExit as error:
        return error.reason
