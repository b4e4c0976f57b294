"""A pipeline that is shut down finishes its events, blames none, and says which are done."""

import logging
from contextlib import closing
from functools import partial

import pytest

from otpy import (
    BadArgument,
    ConsumerSupervisor,
    Down,
    GenStage,
    Global,
    StartError,
    Task,
    consumer_supervisor,
    gen_stage,
    process,
    supervisor,
)
from otpy._runtime._current import current
from otpy.gen_stage import (
    BroadcastDispatcher,
    Consumer,
    Emit,
    Producer,
    ProducerConsumer,
)
from otpy.testing import ClusterSimulation, Simulation, capture_log, eventually
from tests.across.conformance.runner import run as run

KEPT = {"max_deliveries": 1}


class Book:
    """The events that have reached each place."""

    def __init__(self):
        self.emitted, self.handled, self.failed, self.done = [], [], [], []


class Source(GenStage, name="source"):
    """It emits what it is called with, and with ``endless`` more than it is asked for."""

    def init(self, arg):
        self.book, options = arg
        self.endless = options.pop("endless", False)
        return Producer(None, track_done=isinstance(self, Committing), **options)

    def handle_demand(self, demand, state):
        first = len(self.book.emitted)
        return self.emit([*range(first, first + demand + 7)]) if self.endless else None

    def handle_call(self, events, from_, state):
        return self.emit(events, reply=None)

    def emit(self, events, **more):
        self.book.emitted += events
        return Emit(events, **more)

    def handle_failed(self, events, reason, state):
        self.book.failed += events


class Committing(Source):
    def handle_done(self, events, state):
        assert {*events} <= {*self.book.handled, *self.book.failed}
        self.book.done += events


class Middle(GenStage, name="middle"):
    def init(self, options):
        return ProducerConsumer(None, subscribe_to=[("source", options)])

    def handle_events(self, events, from_, state):
        return Emit(events)


class Sink(GenStage):
    def init(self, arg):
        self.book, producer, options = arg
        return Consumer(None, subscribe_to=[(producer, options)])

    def handle_subscribe(self, kind, options, from_, state):
        self.seconds = options.extra.get("seconds", 0.001)

    def handle_events(self, events, from_, state):
        process.sleep(self.seconds)
        if "poison" in events:
            process.exit("poisoned")
        self.book.handled += events


def sink(book, producer="source", id="sink", **options):
    return supervisor.child_spec((Sink, (book, producer, options)), id=id)


def simulated(body, seed=0):
    with capture_log(logging.WARNING) as log:
        Simulation(seed).run(body)
    return log.text


@pytest.mark.parametrize(
    "options", [{}, KEPT, {**KEPT, "batch": (9, 60.0)}], ids=["plain", "kept", "batch"]
)
@pytest.mark.parametrize("nested", [False, True])
def test_a_busy_pipeline_handles_every_emitted_event_before_it_ends(run, options, nested):
    def body():
        book = Book()
        patient = partial(supervisor.child_spec, shutdown=60.0)  # for a busy machine
        sinks = [patient(sink(book, "middle", id, max_demand=10, **options)) for id in "ab"]
        if nested:
            sinks = [{"id": 0, "start": (supervisor.start_link, (sinks,)), "type": "supervisor"}]
        kept = {"max_demand": 40, "max_deliveries": options.get("max_deliveries")}
        source = Committing if options else Source
        first = patient((source, (book, {"endless": True})))
        top = supervisor.start_link([first, patient((Middle, kept)), *sinks])
        eventually(lambda: len(book.handled) > 50)
        supervisor.stop(top)
        assert sorted(book.handled) == book.emitted
        assert book.done == (book.emitted if options else [])

    with capture_log(logging.WARNING) as log:
        run(body)
    assert log.text == ""


@pytest.mark.parametrize("how", ["terminate_child", "stop"])
def test_a_consumer_that_stops_alone_finishes_its_batch_and_leaves_the_buffer(how):
    def body():
        book = Book()
        first = sink(book, max_demand=10, batch=(8, 60.0), seconds=1.0)
        top = supervisor.start_link(
            [(Source, (book, {})), supervisor.child_spec(first, restart="temporary")]
        )
        gen_stage.call("source", [*range(100)])
        process.sleep(0.5)
        if how == "stop":
            gen_stage.stop(supervisor.which_children(top)[0].pid)
        else:
            supervisor.terminate_child(top, "sink")
        assert 10 <= len(book.handled) <= 18
        supervisor.start_child(top, sink(book))
        eventually(lambda: book.handled == book.emitted)

    assert simulated(body) == ""


def test_a_producer_that_stops_first_waits_for_the_batch_of_its_consumer():
    def body():
        book = Book()
        top = supervisor.start_link([(Committing, (book, {}))])
        gen_stage.start(Sink, (book, "source", {**KEPT, "batch": (100, 60.0)}))
        gen_stage.call("source", [1, 2, 3])
        began = process.monotonic_time()
        supervisor.stop(top)
        assert book.done == [1, 2, 3]
        assert process.monotonic_time() - began < 1.0

    assert simulated(body) == ""


class Relay(Middle, name="relay"):
    def init(self, options):
        return ProducerConsumer(None, subscribe_to=[("middle", options)])


def stream_into(book, producer, options):
    for event in gen_stage.stream(producer, **options):
        book.handled.append(event)


@pytest.mark.parametrize("last", ["middle", "relay"])
@pytest.mark.parametrize("count", [3, 103])
@pytest.mark.parametrize("streams", [False, True])
def test_a_producer_that_stops_alone_waits_for_no_batch_of_a_later_stage(last, count, streams):
    def body():
        book = Book()
        options = {**KEPT, "max_demand": 10, "batch": (8, 60.0)}
        middle = (Middle, {**KEPT, "max_demand": 6, "cancel": "resubscribe"})
        top = supervisor.start_link([(Committing, (book, {})), middle])
        if last == "relay":
            supervisor.start_child(top, (Relay, {**KEPT, "max_demand": 4}))
        if streams:
            process.spawn(stream_into, book, last, options)
        else:
            supervisor.start_child(top, sink(book, last, **options))
        process.sleep(0.1)
        gen_stage.call("source", [*range(count)])
        supervisor.terminate_child(top, Committing)
        assert book.done == book.emitted

        supervisor.restart_child(top, Committing)
        gen_stage.call("source", ["later"])
        process.sleep(30.0)
        assert "later" not in book.handled  # batches are collected again
        process.sleep(40.0)
        assert book.done == book.emitted

    assert simulated(body) == ""


def test_a_drain_that_runs_out_of_time_ends_gracefully_and_counts_the_rest():
    book = Book()

    def body():
        top = supervisor.start_link([(Source, (book, {})), sink(book, rate=(10, 1.0))])
        gen_stage.call("source", [*range(1500)])
        process.sleep(0.5)
        process.monitor(supervisor.which_children(top)[0].pid)
        supervisor.stop(top)
        assert process.receive(Down).reason == "shutdown"

    lines = simulated(body).splitlines()
    left = [int(line.split(" stops with ")[1].split()[0]) for line in lines]
    assert (len(left), sum(left), book.failed) == (1, 1500 - len(book.handled), [])


def test_a_consumer_that_is_killed_in_its_shutdown_blames_no_event():
    def body():
        book = Book()
        Source.start_link((book, {}))
        gen_stage.call("source", ["tea"])
        top = supervisor.start_link([sink(book, seconds=60.0, **KEPT)])
        process.sleep(1.0)
        supervisor.stop(top)
        supervisor.start_link([sink(book, **KEPT)])
        eventually(lambda: book.handled or book.failed)
        assert (book.handled, book.failed) == (["tea"], [])

    assert "killed" in simulated(body)


@pytest.mark.parametrize("supervised", [True, False])
def test_a_node_that_stops_gracefully_blames_no_event(supervised):
    book, name = Book(), Global("source")
    arg = (book, name, {**KEPT, "seconds": 60.0})

    def consume():
        if supervised:
            process.unlink(supervisor.start_link([(Sink, arg)]))
        else:
            gen_stage.start(Sink, arg)

    with closing(ClusterSimulation(0, ("a@sim", "b@sim"))) as sim:
        sim.wait(sim.meshed)
        sim.call("a@sim", lambda: gen_stage.start(Source, (book, {}), name=name))
        sim.wait(lambda: sim.whereis("b@sim", "source"))
        sim.call("b@sim", consume)
        sim.call("a@sim", gen_stage.call, name, ["tea"])
        sim.let_pass(1.0)
        sim.call("b@sim", lambda: current().node.halt("normal", 10.0))
        sim.let_pass(15.0)
        sim.call("a@sim", gen_stage.start, Sink, (book, name, KEPT))
        sim.wait(lambda: book.handled or book.failed)
    assert (book.handled, book.failed) == (["tea"], [])


@pytest.mark.parametrize("lost", ["producer", "consumer"])
def test_a_drain_ends_at_once_when_the_node_of_its_peer_is_killed(lost):
    book, name = Book(), Global("source")
    homes = {"producer": "a@sim", "consumer": "b@sim"}
    children = {
        "a@sim": {
            "id": 0,
            "start": (partial(gen_stage.start_link, name=name), (Committing, (book, {}))),
        },
        "b@sim": sink(book, name, **KEPT, max_demand=4, seconds=1.0),
    }
    stays = homes["consumer" if lost == "producer" else "producer"]
    ended = []

    def start(child):
        process.unlink(
            supervisor.start_link([supervisor.child_spec(child, shutdown=600.0)], name="top")
        )

    def stop():
        supervisor.stop("top")
        ended.append(True)

    with closing(ClusterSimulation(0, ("a@sim", "b@sim"))) as sim:
        sim.wait(sim.meshed)
        for node, child in children.items():
            sim.call(node, start, child)
            sim.wait(lambda: sim.whereis("b@sim", "source"))
        for event in range(100):
            sim.call("a@sim", gen_stage.call, name, [event])
        sim.wait(lambda: book.done)
        sim.call(stays, process.spawn, stop)
        sim.let_pass(0.1)
        assert not ended
        sim.kill(homes[lost])
        assert sim.wait(lambda: ended) < 5.0
    assert book.done == [*range(len(book.done))]
    assert bool(book.failed) == (lost == "consumer")  # what it had was delivered once


@pytest.mark.parametrize("seed", range(10))
def test_done_events_come_once_and_in_order_while_consumers_crash(seed):
    def body():
        book = Book()
        sinks = [
            sink(book, id=n, max_demand=2 + 3 * n, max_deliveries=3, seconds=0.01 * (n + 1))
            for n in range(3)
        ]
        top = supervisor.start_link([(Committing, (book, {})), *sinks], max_restarts=100)
        for first in range(0, 90, 3):
            gen_stage.call("source", [first, first + 1, "poison" if first == 30 else first + 2])
        process.sleep(0.015)
        for row in supervisor.which_children(top)[:3]:
            process.exit(row.pid, "kill")
        process.sleep(5.0)
        assert (book.done, book.failed) == (book.emitted, ["poison"])

    simulated(body, seed)


def test_handle_done_refuses_what_gives_no_confirmations():
    def body():
        process.flag(trap_exit=True)
        with pytest.raises(StartError, match="a broadcast has none"):
            Committing.start_link((Book(), {"dispatcher": BroadcastDispatcher()}))
        Committing.start_link((Book(), {}))
        process.monitor(gen_stage.start(Sink, (Book(), "source", {})))
        assert process.receive(Down).reason == "needs_max_deliveries"

    assert "has no max_deliveries" in simulated(body)


class Job(Task):
    @classmethod
    def run(cls, event):
        book, seconds = event
        process.sleep(seconds)
        book.handled.append(seconds)


class Jobs(ConsumerSupervisor):
    def init(self, arg):
        return consumer_supervisor.init(Job, subscribe_to=[("source", {"max_demand": 2})])


@pytest.mark.parametrize(("last", "log"), [(1.0, ""), (3600.0, "stops with 1 events")])
def test_a_consumer_supervisor_lets_its_children_finish_while_some_do(last, log):
    def body():
        book = Book()
        top = supervisor.start_link([(Source, (book, {})), Jobs])
        gen_stage.call("source", [(book, seconds) for seconds in (*[1.0] * 9, last)])
        process.sleep(0.5)
        supervisor.stop(top)
        assert book.handled == [1.0] * (9 if log else 10)

    text = simulated(body)
    assert log in text
    assert bool(text) == bool(log)


def test_a_consumer_supervisor_starts_and_terminates_children_on_request():
    def body():
        book = Book()
        Source.start_link((book, {}))
        jobs = consumer_supervisor.start_link(Jobs, None)
        pids = [consumer_supervisor.start_child(jobs, [(book, seconds)]) for seconds in (1, 2, 3)]
        consumer_supervisor.terminate_child(jobs, pids[1])
        process.sleep(5.0)
        assert book.handled == [1, 3]

    assert simulated(body) == ""


def test_accumulate_holds_back_buffered_events_and_can_be_read():
    def body():
        books = Book(), Book()
        Source.start_link((Book(), {"dispatcher": BroadcastDispatcher(), "demand": "accumulate"}))
        gen_stage.call("source", [1, 2, 3])
        for book in books:
            Sink.start_link((book, "source", {}))
            process.sleep(1.0)
        assert (gen_stage.demand("source"), books[0].handled) == ("accumulate", [])
        gen_stage.demand("source", "forward")
        process.sleep(1.0)
        assert gen_stage.demand("source") == "forward"
        assert [book.handled for book in books] == [[1, 2, 3]] * 2

    assert simulated(body) == ""


class HastySink(Sink, drain=False):
    def init(self, arg):
        process.flag(trap_exit=True)
        return super().init(arg)

    def terminate(self, reason, state):
        self.book.done.append(reason)


class HastySource(Source, drain=False):
    pass


class LongJob(Task):
    @classmethod
    def start_link(cls, seconds):
        return process.spawn_link(process.sleep, seconds)


class HastyJobs(ConsumerSupervisor, drain=False):
    def init(self, arg):
        return consumer_supervisor.init(LongJob, subscribe_to=["source"])


@pytest.mark.parametrize("how", ["shutdown", "normal"])
def test_a_consumer_without_drain_leaves_its_batch_and_still_runs_terminate(how):
    def body():
        book = Book()
        top = supervisor.start_link([(Source, (book, {}))])
        pid = supervisor.start_child(top, (HastySink, (book, "source", {"batch": (8, 60.0)})))
        gen_stage.call("source", [1, 2, 3])
        process.sleep(0.5)
        if how == "shutdown":
            supervisor.stop(top)
        else:
            gen_stage.stop(pid)
        assert (book.handled, book.done) == ([], [how])

    assert "stops with 3 events" in simulated(body)


def test_a_producer_without_drain_does_not_empty_its_buffer():
    def body():
        book = Book()
        top = supervisor.start_link(
            [(HastySource, (book, {})), sink(book, max_demand=2, seconds=0.1)]
        )
        gen_stage.call("source", [*range(20)])
        process.sleep(0.05)
        supervisor.stop(top)
        assert book.handled == [0, 1]

    simulated(body)


def test_a_consumer_supervisor_without_drain_does_not_wait_for_its_children():
    def body():
        top = supervisor.start_link([(Source, (Book(), {}))])
        jobs = supervisor.start_child(top, (HastyJobs, None))
        gen_stage.call("source", [1.0])
        process.sleep(0.1)
        (job,) = consumer_supervisor.which_children(jobs)
        process.monitor(job.pid)
        supervisor.stop(top)
        assert process.receive(Down).reason == "shutdown"

    simulated(body)


@pytest.mark.parametrize("base", [GenStage, ConsumerSupervisor])
def test_drain_must_be_a_flag(base):
    with pytest.raises(BadArgument, match="drain"):
        type("Odd", (base,), {}, drain="no")
