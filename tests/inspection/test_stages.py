"""What ``otpy inspect`` shows of a stage, also of one that hangs."""

import pytest

from otpy import GenStage, Node, gen_stage, process
from otpy._inspection.details import details
from otpy.gen_stage import BroadcastDispatcher, Consumer, Emit, Manual, Producer, ProducerConsumer
from otpy.terms.plain import pid_text
from otpy.testing import eventually
from otpy.tools.look.finding import Short
from otpy.tools.look.inspect import described_process


class Source(GenStage, green=True):
    """Emits what it is asked for, or nothing if ``arg`` is True."""

    def init(self, arg):
        self.silent, options = arg
        return Producer(0, **options)

    def handle_demand(self, demand, state):
        return None if self.silent else Emit([*range(demand)])


class Middle(GenStage, green=True):
    def init(self, arg):
        return ProducerConsumer(None, subscribe_to=[(arg, {"max_demand": 10})])

    def handle_events(self, events, from_, state):
        return Emit(events)


class Sink(GenStage, green=True):
    """Hangs at its first events if ``arg`` is True."""

    def init(self, arg):
        self.hangs, producer, options = arg
        return Consumer(None, subscribe_to=[(producer, {"max_demand": 10, **options})])

    def handle_events(self, events, from_, state):
        if self.hangs:
            process.sleep(1000)


class ByHand(Sink, green=True):
    def handle_subscribe(self, kind, options, from_, state):
        return Manual()


@pytest.fixture
def node():
    with Node("a@127.0.0.1") as made, made.attached():
        yield made


def look(node, pid):
    found = details(node, pid_text(pid), rates=False, state=False)["process"]
    found |= {"busy_ratio": None, "messages_per_second": None}
    lines = [*described_process(found, Short([node.name]))]
    texts = [text for label, text in lines if label in ("stage", "producer", "consumer")]
    return found["stage"], texts


def reasons(node, *stages):
    found = [look(node, pid)[0] for pid in stages]
    return [(stage["waits_for"], stage["waits_because"]) for stage in found]


def test_exb_14_inspect_shows_demand_events_and_the_stage_that_all_wait_for(node):
    source = gen_stage.start(Source, (False, {}))
    middle = gen_stage.start(Middle, source)
    sink = gen_stage.start(Sink, (True, middle, {}))
    culprit = pid_text(sink)
    expected = [(culprit, "handles 5 events")] * 3
    eventually(lambda: reasons(node, source, middle, sink) == expected)
    short = Short([node.name]).pid
    awaited = f"all wait for {short(culprit)}, which handles 5 events"
    lines = [
        f"producer_consumer, 0 events buffered; {awaited}",
        f"{short(pid_text(source))}: 0 open demand, 0 in flight, 10 buffered",
        f"{short(culprit)}: 0 open demand, 10 in flight, 0 buffered",
    ]
    eventually(lambda: look(node, middle)[1] == lines)  # it refills its buffer while the sink hangs


def test_exb_14_a_producer_that_owes_events_is_waited_for(node):
    source = gen_stage.start(Source, (True, {}))
    sink = gen_stage.start(Sink, (False, source, {"max_deliveries": 2}))
    expected = [(pid_text(source), "was asked for 10 events")] * 2
    eventually(lambda: reasons(node, source, sink) == expected)
    assert look(node, source)[0]["subscriptions"] == [
        {
            "producer": None,
            "consumer": pid_text(sink),
            "open_demand": 10,
            "in_flight": 0,
            "buffered": 0,
            "partition": None,
        }
    ]


def test_exb_14_demand_that_is_held_back_or_never_asked_for_has_a_name(node):
    options = {"demand": "accumulate", "dispatcher": BroadcastDispatcher()}
    source = gen_stage.start(Source, (False, options))
    assert reasons(node, source) == [(pid_text(source), "has no consumer")]
    gen_stage.start(Sink, (False, source, {}))
    eventually(lambda: reasons(node, source) == [(pid_text(source), "holds demand back")])
    lazy = gen_stage.start(ByHand, (False, source, {}))
    eventually(lambda: reasons(node, source) == [(pid_text(lazy), "asks for events itself")])


def test_a_process_that_is_no_stage_has_no_such_lines(node):
    pid = process.spawn(lambda: process.sleep(1000), green=True)
    assert look(node, pid) == (None, [])
