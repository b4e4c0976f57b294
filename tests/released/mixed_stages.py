"""What ``test_hand_over.py`` has its nodes do with stages."""

from otpy import At, GenStage, gen_stage, process, self_pid, supervisor
from otpy.gen_stage import Consumer, Emit, Producer


class Source(GenStage):
    def init(self, arg):
        return Producer([0, 1, 2])

    def handle_demand(self, demand, events):
        return Emit(events, []) if events else None  # 0.2 would count an empty list as in flight


class Sink(GenStage):
    def init(self, arg):
        test, producer = arg
        options = {"batch": (2, 600.0), "max_deliveries": 1, "own": "option"}
        return Consumer(test, subscribe_to=[(producer, options)])

    def handle_events(self, events, from_, test):
        process.send(test, events)


def start_producer():
    gen_stage.start(Source, None, name="source")


def consume_and_stop(to):
    top = supervisor.start_link([(Sink, (self_pid(), At("source", to)))])
    first = process.receive(list, timeout=30.0)
    supervisor.stop(top)
    return [first, process.receive(list, timeout=0)]
