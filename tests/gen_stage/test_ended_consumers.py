"""Without ``max_deliveries``, the end of a consumer costs the list in hand, and repeats nothing."""

import asyncio
import logging
import random
import weakref
from contextlib import closing

import pytest

from otpy import (
    At,
    ConsumerSupervisor,
    Down,
    GenStage,
    NoReply,
    Stop,
    Task,
    consumer_supervisor,
    gen_stage,
    process,
    supervisor,
)
from otpy.gen_stage import (
    BroadcastDispatcher,
    Consumer,
    Emit,
    Manual,
    PartitionDispatcher,
    Producer,
    ProducerConsumer,
)
from otpy.testing import ClusterSimulation, Simulation, capture_log, eventually
from tests.across.conformance.runner import run as run

FOREVER = 1e6  # seconds


class Book:
    """The events that have reached each place."""

    def __init__(self):
        self.begun, self.finished, self.failed = [], [], []


class Source(GenStage):
    def init(self, arg):
        self.book, options = arg
        return Producer(None, **options)

    def handle_demand(self, demand, state):
        return None

    def handle_call(self, events, from_, state):
        return Emit(events, reply=None)

    def handle_cast(self, events, state):
        return Emit(events, last=True)

    def handle_failed(self, events, reason, state):
        assert reason == "consumer_ended"
        self.book.failed += events


class Sink(GenStage):
    """It crashes at "poison", hangs at "hang", stops after "stop", and crashes at any cast."""

    def init(self, arg):
        self.book, subscriptions = arg
        return Consumer(None, subscribe_to=subscriptions)

    def handle_subscribe(self, kind, options, from_, state):
        self.seconds = options.extra.get("seconds", 0.0)
        if kind == "producer" and "by_hand" in options.extra:
            gen_stage.ask(from_, options.extra["by_hand"])
            return Manual()
        return None

    def handle_events(self, events, from_, state):
        self.book.begun += events
        if self.seconds or "hang" in events:
            process.sleep(self.seconds or FOREVER)
        if "poison" in events:
            events.clear()
            raise ValueError("poison")
        self.book.finished += events
        return Stop("normal") if "stop" in events else None

    def handle_cast(self, request, state):
        raise ValueError(request)


class AsyncSink(Sink):
    async def handle_events(self, events, from_, state):
        await asyncio.sleep(0)
        return super().handle_events(events, from_, state)


class Middle(Sink):
    def init(self, arg):
        self.book, subscriptions = arg
        return ProducerConsumer(None, subscribe_to=subscriptions)

    def handle_events(self, events, from_, state):
        return super().handle_events(events, from_, state) or Emit(events)


def produce(book, name="source", **options):
    return gen_stage.start(Source, (book, options), name=name)


def consume(book, producer="source", kind=Sink, **options):
    return gen_stage.start(kind, (book, [(producer, options)]))


def feed(*lists, to="source"):
    for events in lists:
        gen_stage.call(to, events)


def simulated(body, seed=0):
    with capture_log(logging.WARNING) as log:
        Simulation(seed).run(body)
    return log.text


def check_next_consumer(book, failed, rest, **options):
    """Check what was given up, and that a new consumer gets exactly the ``rest``."""
    successor = Book()
    consume(successor, **options)
    process.sleep(1.0)
    assert (book.failed, successor.begun) == (failed, rest)


@pytest.mark.parametrize("options", [{}, {"by_hand": 100}, {"rate": (100, 1.0)}, {"max_demand": 4}])
@pytest.mark.parametrize("end", ["poison", "hang"])
def test_a_crash_or_a_kill_costs_the_list_in_hand(run, options, end):
    def body():
        book, successor = Book(), Book()
        source = produce(book)
        first = consume(book, **options)
        process.monitor(first)
        eventually(lambda: process.info(source, "monitors")["monitors"])
        feed([0, 1], [2, end], [4, 5], [6])
        if end == "hang":
            eventually(lambda: end in book.begun)
            process.exit(first, "kill")
        process.receive(Down, timeout=30.0)
        last = consume(successor)
        eventually(lambda: book.failed and 6 in successor.begun)
        assert book.failed[-2:] == [2, end]
        assert book.begun == [*book.finished, *book.failed]
        assert book.begun + successor.begun == [0, 1, 2, end, 4, 5, 6]
        for pid in (last, source):
            gen_stage.stop(pid)

    run(body)


def test_an_async_consumer_is_restarted_and_goes_on_after_the_poison(node):
    book = Book()
    source = produce(book)
    feed([0, 1, "poison", *range(3, 20)])
    top = supervisor.start_link([(AsyncSink, (book, [(source, {"max_demand": 4})]))])
    eventually(lambda: 19 in book.finished)
    assert (book.failed, book.finished) == (["poison", 3], [0, 1, *range(4, 20)])
    supervisor.stop(top)
    gen_stage.stop(source)


@pytest.mark.parametrize("how", ["crash", "kill"])
def test_events_that_wait_for_their_batch_all_go_on(how):
    def body():
        book = Book()
        produce(book)
        first = consume(book, batch=(2, 60.0))
        feed([0, 1, 2])
        process.sleep(0.01)
        if how == "crash":
            gen_stage.cast(first, "boom")
        else:
            process.exit(first, "kill")
        feed([3])
        process.sleep(0.01)
        check_next_consumer(book, [], [2, 3])

    assert "stops with" not in simulated(body)


def test_a_crash_costs_the_other_producers_of_the_consumer_nothing():
    def body():
        book, other = Book(), Book()
        produce(book)
        produce(other, name="other")
        gen_stage.start(Sink, (book, [(name, {"seconds": 1.0}) for name in ("source", "other")]))
        feed(["poison"], to="other")
        process.sleep(0.5)
        feed([1, 2])
        process.sleep(1.0)
        assert other.failed == ["poison"]
        check_next_consumer(book, [], [1, 2])

    simulated(body)


@pytest.mark.parametrize("broadcast", [False, True])
def test_a_consumer_that_stops_after_a_list_has_finished_it(broadcast):
    def body():
        book = Book()
        produce(book, dispatcher=BroadcastDispatcher() if broadcast else None)
        consume(book, max_demand=4)
        feed([0, "stop", 2, 3])
        process.sleep(0.01)
        check_next_consumer(book, [], [] if broadcast else [2, 3])

    assert ("stops with 2 events" in simulated(body)) is broadcast


def test_a_subscription_that_is_cancelled_loses_and_repeats_nothing():
    def body():
        book = Book()
        produce(book)
        sink = gen_stage.start(Sink, (book, []))
        options = {"max_demand": 10, "cancel": "temporary", "seconds": 1.0}
        subscription = gen_stage.sync_subscribe(sink, "source", **options)
        feed([*range(7)])
        gen_stage.cancel(subscription, "enough")
        feed([7])
        process.sleep(5.0)
        check_next_consumer(book, [], [*range(len(book.finished), 8)])

    assert simulated(body) == ""


def test_a_producer_ends_only_when_its_last_events_are_finished():
    def body():
        book = Book()
        source = produce(book)
        process.monitor(source)
        consume(book, max_demand=4)
        gen_stage.cast(source, ["poison", 1, 2])
        process.sleep(1.0)
        began = process.monotonic_time()
        consume(book, batch=(5, 60.0))
        assert process.receive(Down).reason == "normal"
        assert process.monotonic_time() - began < 0.05  # neither the batch nor a timer delays it
        assert (book.failed, book.finished) == (["poison", 1], [2])

    simulated(body)


def test_a_stage_in_the_middle_costs_its_list_in_hand_and_names_its_buffer():
    def body():
        book = Book()
        produce(book)
        middle = consume(book, kind=Middle, max_demand=6)
        consume(Book(), middle, by_hand=1)
        feed([*range(6)])
        process.sleep(1.0)
        gen_stage.cast(middle, "boom")
        process.sleep(1.0)
        check_next_consumer(book, [], [3, 4, 5])

    assert "stops with 2 events" in simulated(body)


def test_the_events_of_a_dead_listener_of_a_broadcast_fail_and_nobody_gets_them_twice():
    def body():
        book, other = Book(), Book()
        produce(book, dispatcher=BroadcastDispatcher())
        first = consume(book)
        consume(other)
        process.sleep(0.01)
        feed([0], ["hang"], [2])
        process.sleep(0.01)
        process.exit(first, "kill")
        process.sleep(0.01)
        check_next_consumer(book, ["hang", 2], [])

    simulated(body)


@pytest.mark.parametrize("broadcast", [False, True])
def test_a_stream_without_max_deliveries_fails_nothing_when_it_is_left(broadcast):
    def body():
        book = Book()
        produce(book, dispatcher=BroadcastDispatcher() if broadcast else None)
        feed([*range(9)])
        with gen_stage.stream([("source", {"max_demand": 4})]) as events:
            assert [next(events) for _ in range(3)] == [0, 1, 2]
        check_next_consumer(book, [], [*range(6 if broadcast else 3, 9)])

    simulated(body)


def test_an_idle_producer_does_not_hold_on_to_finished_events():
    class Quiet(Sink):
        def handle_events(self, events, from_, state):
            return None

    def body():
        produce(Book())
        consume(Book(), kind=Quiet)
        event = Book()
        alive = weakref.ref(event)
        feed([event], [1])
        del event
        process.sleep(1.0)
        assert alive() is None

    simulated(body)


def test_confirmations_do_not_delay_the_timeout_of_a_consumer():
    class Timed(Sink):
        def handle_events(self, events, from_, state):
            return NoReply(timeout=1.0)

        def handle_info(self, message, state):
            self.book.finished.append("timeout")

    def body():
        book = Book()
        produce(book)
        consume(book, kind=Timed)
        feed([1])
        process.sleep(1.05)
        assert book.finished == ["timeout"]

    simulated(body)


@pytest.mark.parametrize("seed", range(20))
def test_whenever_consumers_are_killed_each_event_is_begun_once_and_in_order(seed):
    def body():
        dice, book = random.Random(seed), Book()
        produce(book, dispatcher=PartitionDispatcher(2, lambda event: event % 2))

        def start(partition):
            most = dice.choice((1, 4, 30))
            pace = dice.choice(({}, {"batch": (most, 0.05)}, {"rate": (most, 0.02)}))
            seconds = dice.choice((0.0, 0.01))
            return consume(book, partition=partition, max_demand=most, seconds=seconds, **pace)

        sinks = [start(0), start(1)]
        for first in range(0, 300, 10):
            feed([*range(first, first + 10)])
            process.sleep(dice.choice((0.0, 0.01, 0.2)))
            partition = dice.randrange(2)
            process.monitor(sinks[partition])
            process.exit(sinks[partition], "kill")
            process.receive(Down)
            sinks[partition] = start(partition)
        process.sleep(60.0)
        for partition in range(2):
            assert [one for one in book.begun if one % 2 == partition] == [
                *range(partition, 300, 2)
            ]
        assert sorted(book.finished + book.failed) == [*range(300)]

    simulated(body, seed)


class Job(Task):
    @classmethod
    def run(cls, event):
        process.sleep(FOREVER if event == "hang" else 0.01)
        if event == "poison":
            raise ValueError(event)


class Jobs(ConsumerSupervisor):
    def init(self, producer):
        options = {"max_demand": 3, "min_demand": 2, "rate": (1, 1.0)}
        return consumer_supervisor.init(Job, subscribe_to=[(producer, options)])


def start_jobs(producer):
    pid = consumer_supervisor.start_link(Jobs, producer)
    process.unlink(pid)
    return pid


def test_a_consumer_supervisor_that_is_killed_costs_the_events_of_its_running_children():
    def body():
        book = Book()
        jobs = start_jobs(produce(book))
        feed([0, "hang", 2, 3, 4, 5, 6])
        process.sleep(3.5)
        process.exit(jobs, "kill")
        process.sleep(0.01)
        check_next_consumer(book, ["hang"], [4, 5, 6])

    simulated(body)


def test_the_event_of_a_crashed_child_fails_even_if_it_is_the_last():
    def body():
        book = Book()
        source = produce(book)
        process.monitor(start_jobs(source))
        gen_stage.cast(source, [0, "poison", 2, "poison"])
        assert process.receive(Down).reason == "normal"
        assert book.failed == ["poison", "poison"]

    simulated(body)


@pytest.mark.parametrize(
    ("kind", "end", "failed", "rest"),
    [
        ("stage", "kill", ["hang"], [2, 3, 4]),
        ("stage", "lose", ["hang", 2, 3], [4]),  # it may still be handling what it was sent
        ("jobs", "lose", ["hang"], []),
    ],
)
def test_a_consumer_on_another_node(kind, end, failed, rest):
    book, source = Book(), At("source", "a@sim")
    with closing(ClusterSimulation(0, ("a@sim", "b@sim"))) as sim:
        sim.wait(sim.meshed)
        sim.call("a@sim", produce, book)
        sim.call("a@sim", feed, [0, "hang", 2, 3, 4])
        if kind == "jobs":
            pid = sim.call("b@sim", start_jobs, source)
        else:
            pid = sim.call("b@sim", lambda: consume(book, source, max_demand=3, min_demand=2))
        sim.let_pass(10.0)
        if end == "kill":
            sim.call("b@sim", process.exit, pid, "kill")
        else:
            sim.kill("b@sim")
        sim.let_pass(30.0)
        sim.call("a@sim", check_next_consumer, book, failed, rest)
