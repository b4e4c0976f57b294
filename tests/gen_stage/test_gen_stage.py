"""Stages in virtual time, each test under a few seeds. Names begin with the line that they test."""

import logging
from collections.abc import Callable
from functools import wraps

import pytest

from otpy import (
    BadArgument,
    BadChildSpec,
    CallExit,
    ConsumerSupervisor,
    Down,
    GenServer,
    Ok,
    Reply,
    StartError,
    Task,
    consumer_supervisor,
    dynamic_supervisor,
    gen_stage,
    process,
    self_pid,
    sys,
)
from otpy.gen_stage import (
    BroadcastDispatcher,
    Consumer,
    Emit,
    GenStage,
    Manual,
    PartitionDispatcher,
    Producer,
    ProducerConsumer,
)
from otpy.testing import Simulation, capture_log, eventually, refute_received

LATER = 0.01  # virtual seconds in which everything that can happen at once has happened


@pytest.fixture(autouse=True)
def _quiet_log():
    """Keep the reports of crashes, which these tests cause on purpose, off the terminal."""
    logger = logging.getLogger("otpy")
    before, logger.propagate = logger.propagate, False
    yield
    logger.propagate = before


def simulated(body: Callable[[], None]) -> Callable[[], None]:
    """Run a test under five seeds, each with its own order of processes."""

    @wraps(body)
    def run() -> None:
        for seed in range(5):
            Simulation(seed=seed).run(body)

    return run


class Numbers(GenStage, green=True):
    """Emits the numbers from 0 on, and notes the demand; ``arg``: options of ``Producer``."""

    def init(self, arg):
        self.asked = []
        self.ended = []
        return Producer(0, **arg)

    def handle_demand(self, demand, state):
        self.asked.append(demand)
        return Emit([*range(state, state + demand)], state + demand)

    def handle_cancel(self, why, from_, state):
        self.ended.append(why)

    def handle_call(self, request, from_, state):
        return Reply([*getattr(self, request)])


class Silent(GenStage, green=True):
    """Emits only what it is sent, and passes on other things that it sees."""

    def init(self, arg):
        self.boss, options = arg
        return Producer(None, **options)

    def handle_demand(self, demand, state):
        process.send(self.boss, ("demand", demand))

    def handle_cast(self, request, state):
        return Emit(request)

    def handle_call(self, request, from_, state):
        return Emit(request, reply=len(request))

    def handle_info(self, message, state):
        process.send(self.boss, ("info", message))

    def handle_cancel(self, why, from_, state):
        process.send(self.boss, ("cancelled", why))

    def handle_failed(self, events, reason, state):
        process.send(self.boss, ("failed", events, reason))


class Collector(GenStage, green=True):
    """Sends each list to the test, then sleeps; a subscription may be manual."""

    def init(self, arg):
        self.boss, self.tag, self.seconds, subscriptions = arg
        self.manual = None
        return Consumer(None, subscribe_to=subscriptions)

    def handle_events(self, events, from_, state):
        process.send(self.boss, (self.tag, events))
        if self.seconds:
            process.sleep(self.seconds)

    def handle_cancel(self, why, from_, state):
        process.send(self.boss, (self.tag, "cancelled", why))

    def handle_call(self, request, from_, state):
        return Reply(self.manual)


class ByHand(Collector, green=True):
    def handle_subscribe(self, kind, options, from_, state):
        self.manual = from_
        return Manual()


class Doubler(GenStage, green=True):
    def init(self, arg):
        return ProducerConsumer(None, subscribe_to=arg)

    def handle_events(self, events, from_, state):
        return Emit([2 * event for event in events])


def collect(producer, tag="c", seconds=0.0, kind=Collector, **options):
    return gen_stage.start(kind, (self_pid(), tag, seconds, [(producer, options)]))


def received(tag="c", seconds=LATER):
    """The lists of events that a collector has sent until now."""
    process.sleep(seconds)
    found = []
    while True:
        try:
            message = process.receive(
                tuple, where=lambda one: one[0] == tag and len(one) == 2, timeout=0
            )
        except TimeoutError:
            return found
        found.append(message[1])


def flat(lists):
    return [event for events in lists for event in events]


# Demand.


@simulated
def test_stage_01_a_consumer_asks_for_max_demand_and_again_when_half_is_left():
    producer = gen_stage.start(Numbers, {})
    collect(producer, seconds=1.0)
    process.sleep(3.5)
    assert gen_stage.call(producer, "asked") == [1000, 500, 500, 500]


@simulated
def test_stage_01_min_demand_says_when_it_asks_again():
    producer = gen_stage.start(Numbers, {})
    collect(producer, seconds=1.0, max_demand=10, min_demand=7)
    process.sleep(3.5)
    assert gen_stage.call(producer, "asked") == [10, 3, 3, 3]


@simulated
def test_stage_02_a_producer_may_emit_what_it_owes_later_from_any_callback():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    collect(producer, max_demand=10)
    assert process.receive(tuple) == ("demand", 10)
    gen_stage.cast(producer, [1, 2])
    assert gen_stage.call(producer, [3]) == 1
    assert flat(received()) == [1, 2, 3]
    gen_stage.cast(producer, [4, 5, 6, 7])
    assert flat(received()) == [4, 5, 6, 7]
    assert process.receive(tuple, timeout=1) == ("demand", 7)  # what was handled since


@simulated
def test_stage_03_events_come_in_order_in_lists_of_at_most_max_minus_min_demand():
    producer = gen_stage.start(Numbers, {})
    collect(producer, seconds=0.1, max_demand=10, min_demand=6)
    lists = received(seconds=1.0)
    assert flat(lists) == [*range(len(flat(lists)))]
    assert len(lists) >= 10
    assert max(map(len, lists)) == 4


@simulated
def test_stage_03_a_consumer_takes_events_of_its_producers_by_turns():
    producers = [gen_stage.start(Numbers, {}) for _ in range(3)]
    consumer = gen_stage.start(Collector, (self_pid(), "c", 0.1, []))
    for producer in producers:
        gen_stage.sync_subscribe(consumer, producer, max_demand=10)
    process.sleep(10.0)
    sums = [sum(gen_stage.call(producer, "asked")) for producer in producers]
    assert max(sums) - min(sums) <= 20
    assert min(sums) > 100


@simulated
def test_stage_04_no_stage_runs_ahead_of_the_slowest():
    producer = gen_stage.start(Numbers, {})
    doubler = gen_stage.start(Doubler, [(producer, {"max_demand": 10})])
    collect(doubler, seconds=1000.0, max_demand=10)
    process.sleep(100)
    assert sum(gen_stage.call(producer, "asked")) == 20


@simulated
def test_stage_05_events_without_demand_are_buffered_and_the_oldest_fail():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    gen_stage.cast(producer, [*range(10_050)])
    assert process.receive(tuple) == ("failed", [*range(50)], "buffer_full")
    collect(producer, max_demand=20_000)
    assert flat(received()) == [*range(50, 10_050)]


@simulated
def test_stage_05_the_newest_fail_with_buffer_keep_first():
    options = {"buffer_size": 5, "buffer_keep": "first"}
    producer = gen_stage.start(Silent, (self_pid(), options))
    for first in (0, 3, 6):
        gen_stage.cast(producer, [*range(first, first + 3)])
    assert process.receive(tuple) == ("failed", [5], "buffer_full")
    assert process.receive(tuple) == ("failed", [6, 7, 8], "buffer_full")
    collect(producer)
    assert flat(received()) == [0, 1, 2, 3, 4]


def test_stage_05_by_default_the_number_of_failed_events_is_logged():
    class Plain(GenStage, green=True):
        def init(self, arg):
            return Producer(None, buffer_size=2)

        def handle_cast(self, request, state):
            return Emit(request)

    with capture_log(logger="otpy") as log:
        stage = gen_stage.start(Plain, None)
        gen_stage.cast(stage, [1, 2, 3])
        gen_stage.stop(stage)
    assert "gives up 1 events: buffer_full" in log.text


@simulated
def test_stage_05_a_producer_consumer_has_no_limit():
    class Many(Doubler, green=True):
        def handle_events(self, events, from_, state):
            return Emit([*range(20_000)])

    many = gen_stage.start(Many, [gen_stage.from_enumerable([1], green=True)])
    process.sleep(LATER)
    collect(many)
    assert flat(received()) == [*range(20_000)]


@simulated
def test_stage_06_demand_is_held_back_until_forward():
    producer = gen_stage.start(
        Numbers, {"dispatcher": BroadcastDispatcher(), "demand": "accumulate"}
    )
    collect(producer, "a", max_demand=4, seconds=1.0)
    assert received("a") == []
    collect(producer, "b", max_demand=4, seconds=1.0)
    assert received("b") == []
    gen_stage.demand(producer, "forward")
    assert flat(received("a"))[0] == flat(received("b"))[0] == 0


@simulated
def test_stage_07_a_manual_consumer_gets_only_what_it_asks_for():
    producer = gen_stage.start(Numbers, {})
    consumer = collect(producer, kind=ByHand)
    assert received() == []
    gen_stage.ask(gen_stage.call(consumer, "manual"), 3)
    assert received() == [[0, 1, 2]]


@simulated
def test_stage_08_async_info_arrives_behind_the_buffered_events():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    gen_stage.cast(producer, [1, 2, 3])
    gen_stage.async_info(producer, "after 3")
    gen_stage.cast(producer, [4])
    consumer = collect(producer, kind=ByHand)
    subscription = gen_stage.call(consumer, "manual")
    gen_stage.ask(subscription, 2)
    assert received() == [[1, 2]]
    assert received("info") == []
    gen_stage.ask(subscription, 1)
    assert received() == [[3]]
    assert received("info") == ["after 3"]
    gen_stage.async_info(producer, "with one event left")
    assert received("info") == []


@pytest.mark.parametrize(
    "options",
    [
        {"max_demand": 0},
        {"max_demand": 10, "min_demand": 10},
        {"cancel": "never"},
        {"max_deliveries": 0},
        {"batch": 100},
        {"rate": (10, 0)},
        {"max_demand": 5, "batch": (10, 1.0)},
        {"selector": 3},
        {"demand": 3},
    ],
)
def test_stage_09_invalid_options_raise_in_the_caller_and_harm_no_stage(options):
    def body():
        producer = gen_stage.start(Numbers, {})
        consumer = gen_stage.start(Collector, (self_pid(), "c", 0.0, []))
        for subscribe in (gen_stage.sync_subscribe, gen_stage.async_subscribe):
            with pytest.raises(BadArgument):
                subscribe(consumer, producer, **options)
        assert process.alive(producer)
        assert process.alive(consumer)

    Simulation(seed=0).run(body)


# The end of a stage.


@pytest.mark.parametrize("policy", ["permanent", "transient", "temporary"])
@pytest.mark.parametrize("reason", ["normal", "shutdown", "broken"])
def test_stage_10_the_end_of_a_producer_ends_its_consumer_as_the_subscription_says(policy, reason):
    def body():
        producer = gen_stage.start(Silent, (self_pid(), {}))
        consumer = gen_stage.start(Collector, (self_pid(), "c", 0.0, []))
        gen_stage.sync_subscribe(consumer, producer, cancel=policy)
        ref = process.monitor(consumer)
        process.send(producer, None)
        gen_stage.stop(producer, reason)
        cancelled = process.receive(tuple, where=lambda one: one[0] == "c", timeout=1)
        assert cancelled == ("c", "cancelled", ("down", reason))
        ends = policy == "permanent" or (policy == "transient" and reason == "broken")
        if ends:
            assert process.receive(Down, timeout=1) == Down(ref, consumer, reason)
        else:
            process.sleep(1)
            assert process.alive(consumer)

    Simulation(seed=0).run(body)


@simulated
def test_a_consumer_that_resubscribes_waits_for_its_producer_and_for_each_successor():
    consumer = collect("numbers", cancel="resubscribe", max_demand=2)
    assert received(seconds=10.0) == []
    for seconds in (0.0, 0.05, 3.0):
        process.sleep(seconds)
        producer = gen_stage.start(Silent, (self_pid(), {}), name="numbers")
        process.receive(tuple, where=lambda one: one == ("demand", 2), timeout=1.1)
        gen_stage.cast(producer, [seconds])
        assert flat(received()) == [seconds]
        gen_stage.stop(producer, "shutdown")
        ended = process.receive(tuple, where=lambda one: one[0] == "c", timeout=1)
        assert ended == ("c", "cancelled", ("down", "shutdown"))
    assert process.alive(consumer)
    gen_stage.stop(consumer)
    process.sleep(10)


@simulated
def test_a_consumer_cannot_resubscribe_to_a_pid():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    process.monitor(collect(producer, cancel="resubscribe"))
    process.sleep(LATER)
    gen_stage.stop(producer)
    assert process.receive(Down, timeout=1).reason == "normal"


@simulated
def test_a_stream_that_resubscribes_goes_on_with_the_successor():
    def produce():
        for number in range(3):
            process.sleep(2.0)
            gen_stage.from_enumerable([number, number], green=True, name="numbers")

    process.spawn(produce, green=True)
    numbers = gen_stage.stream("numbers", cancel="resubscribe")
    assert [next(numbers) for _ in range(6)] == [0, 0, 1, 1, 2, 2]
    numbers.close()


@simulated
def test_stage_11_when_a_consumer_ends_the_others_go_on():
    producer = gen_stage.start(Numbers, {"dispatcher": BroadcastDispatcher()})
    first = collect(producer, "a", max_demand=2, seconds=1000.0)
    collect(producer, "b", max_demand=10, seconds=0.1)
    assert len(flat(received("b", 10.0))) <= 2
    process.exit(first, "kill")
    assert len(flat(received("b", 10.0))) > 50
    assert gen_stage.call(producer, "ended") == [("down", "killed")]


@simulated
def test_stage_12_what_a_consumer_had_not_begun_goes_to_the_next_when_it_dies():
    producer = gen_stage.start(Numbers, {})
    first = collect(producer, "a", max_demand=10, seconds=1000.0)
    assert received("a") == [[0, 1, 2, 3, 4]]  # the next five wait in its mailbox
    process.exit(first, "kill")
    collect(producer, "b", max_demand=10, seconds=1000.0)
    assert received("b") == [[5, 6, 7, 8, 9]]


@simulated
def test_stage_13_a_producer_made_from_an_iterable_ends_after_its_last_event():
    producer = gen_stage.from_enumerable((n * n for n in range(25)), green=True)
    consumer = collect(producer, max_demand=4, seconds=0.1)
    refs = {process.monitor(producer), process.monitor(consumer)}
    ends = [process.receive(Down, timeout=10) for _ in refs]
    assert [end.reason for end in ends] == ["normal", "normal"]
    assert flat(received()) == [n * n for n in range(25)]


@simulated
def test_stage_13_a_slow_iterable_is_passed_on_item_by_item():
    def numbers():
        for number in range(5):
            process.sleep(1.0)
            yield number

    began = process.monotonic_time()
    producer = gen_stage.from_enumerable(numbers(), green=True)
    arrived = [round(process.monotonic_time() - began) for _ in gen_stage.stream(producer)]
    assert arrived == [1, 2, 3, 4, 5]


@simulated
def test_stage_13_and_through_a_producer_consumer():
    producer = gen_stage.from_enumerable(range(100), green=True)
    doubler = gen_stage.start(Doubler, [(producer, {"max_demand": 7})])
    assert [*gen_stage.stream(doubler, max_demand=3)] == [*range(0, 200, 2)]
    process.sleep(LATER)
    assert not process.alive(doubler)


@simulated
def test_stage_13_events_before_the_exception_of_an_iterable_arrive():
    def numbers():
        yield 1
        yield 2
        raise OSError("the line is down")

    def read():
        producer = gen_stage.from_enumerable(numbers(), green=True)
        process.send(boss, ("producer", producer))
        process.sleep(1000)

    boss = self_pid()
    process.spawn(read)
    events = gen_stage.stream(process.receive(tuple)[1])
    assert [next(events), next(events)] == [1, 2]
    with pytest.raises(CallExit) as caught:
        next(events)
    assert caught.value.reason.type == "OSError"


@simulated
def test_stage_14_a_stream_loses_no_event_that_was_not_taken():
    producer = gen_stage.start(Numbers, {})
    taken = []
    for size in (20, 3, 1):
        for event in gen_stage.stream(producer, max_demand=size):
            taken.append(event)
            if len(taken) % 12 == 0:
                break
    assert taken == [*range(36)]
    process.sleep(LATER)
    refute_received(object)  # no event arrives after a loop that was left
    assert len(gen_stage.call(producer, "ended")) == 3


@simulated
def test_stage_14_a_stream_of_several_producers_has_the_events_of_all():
    first = gen_stage.from_enumerable(range(10), green=True)
    second = gen_stage.from_enumerable(range(10, 20), green=True)
    found = [*gen_stage.stream([first, (second, {"max_demand": 2})])]
    assert sorted(found) == [*range(20)]


# Dispatchers.


@simulated
def test_stage_15_each_event_goes_to_one_consumer_and_most_to_the_fastest():
    producer = gen_stage.start(Numbers, {})
    collect(producer, "slow", seconds=1.0, max_demand=10)
    collect(producer, "fast", seconds=0.1, max_demand=10)
    slow, fast = flat(received("slow", 10.0)), flat(received("fast"))
    assert len(fast) > 5 * len(slow) > 0
    both = sorted(slow + fast)
    assert len({*both}) == len(both)
    assert both[-1] < len(both) + 20


@simulated
def test_stage_16_a_broadcast_reaches_all_or_those_whose_selector_accepts_it():
    options = {"dispatcher": BroadcastDispatcher(), "demand": "accumulate"}
    producer = gen_stage.start(Numbers, options)
    collect(producer, "all", seconds=1.0, max_demand=4)
    collect(producer, "even", max_demand=10, selector=lambda event: event % 2 == 0)
    gen_stage.demand(producer, "forward")
    every, even = flat(received("all", 20.0)), flat(received("even"))
    assert every == [*range(len(every))]
    assert len(every) > 10
    assert even == [2 * n for n in range(len(even))]
    assert len(every) <= 2 * len(even) + 4


@simulated
def test_stage_16_a_selector_that_raises_ends_only_its_own_subscription():
    options = {"dispatcher": BroadcastDispatcher(), "demand": "accumulate"}
    producer = gen_stage.start(Numbers, options)
    collect(producer, "good", seconds=0.1, max_demand=2)
    collect(producer, "bad", max_demand=2, selector=lambda event: 1 / 0, cancel="temporary")
    gen_stage.demand(producer, "forward")
    assert len(flat(received("good", 2.0))) > 5
    assert received("bad") == []
    ended = process.receive(tuple, where=lambda one: one[0] == "bad")
    assert ended == ("bad", "cancelled", ("cancel", ("selector", "division by zero")))


@simulated
def test_stage_17_related_events_go_to_one_consumer_in_order():
    dispatcher = PartitionDispatcher(["odd", "even"], lambda n: "odd" if n % 2 else "even")
    producer = gen_stage.start(Numbers, {"dispatcher": dispatcher})
    collect(producer, "a", seconds=0.1, max_demand=4, partition="odd")
    collect(producer, "b", seconds=0.1, max_demand=4, partition="even")
    odd, even = flat(received("a", 2.0)), flat(received("b"))
    assert odd == [2 * n + 1 for n in range(len(odd))]
    assert even == [2 * n for n in range(len(even))]
    assert min(len(odd), len(even)) > 20


class Job(Task, restart="temporary", green=True):
    """Takes a second for an event."""

    @classmethod
    def run(cls, event, /):
        boss, number = event
        process.sleep(1.0)
        process.send(boss, ("job", number))


class Jobs(ConsumerSupervisor, green=True):
    def init(self, arg):
        return consumer_supervisor.init(Job, subscribe_to=[arg])


@simulated
def test_stage_20_a_consumer_supervisor_runs_a_child_for_each_event_and_max_demand_at_once():
    me = self_pid()
    producer = gen_stage.from_enumerable([(me, number) for number in range(10)], green=True)
    jobs = consumer_supervisor.start_link(Jobs, (producer, {"max_demand": 3, "min_demand": 2}))
    for second in range(3):
        process.sleep(0.5)
        assert consumer_supervisor.count_children(jobs).active == 3
        assert len(received("job", 0.5 + LATER)) == 3, second
    process.flag(trap_exit=True)
    assert received("job", 1.0) == [9]
    assert not process.alive(jobs)  # after the last child


def test_stage_20_a_permanent_child_is_refused():
    with pytest.raises(BadChildSpec, match="is permanent; expected"):
        consumer_supervisor.init(Numbers, subscribe_to=[])


@simulated
def test_stage_20_a_consumer_supervisor_asks_again_when_half_of_its_children_have_ended():
    class Second(Task, restart="temporary", green=True):
        @classmethod
        def run(cls, event, /):
            process.sleep(1.0)

    class Seconds(ConsumerSupervisor, green=True):
        def init(self, arg):
            return consumer_supervisor.init(Second, subscribe_to=[(arg, {"max_demand": 4})])

    producer = gen_stage.start(Numbers, {})
    consumer_supervisor.start_link(Seconds, producer)
    process.sleep(2.5)
    assert gen_stage.call(producer, "asked") == [4, 2, 2, 2, 2]


@simulated
def test_stage_20_a_transient_child_that_crashes_handles_its_event_again():
    tries = []

    class Flaky(Task, restart="transient", green=True):
        @classmethod
        def run(cls, event, /):
            tries.append(event)
            if tries.count(event) == 1 and event == 2:
                raise OSError("the line is down")

    class Restarting(ConsumerSupervisor, green=True):
        def init(self, arg):
            return consumer_supervisor.init(Flaky, subscribe_to=[(arg, {"max_demand": 1})])

    process.flag(trap_exit=True)
    consumer_supervisor.start_link(Restarting, gen_stage.from_enumerable(range(5), green=True))
    process.sleep(1)
    assert tries == [0, 1, 2, 2, 3, 4]


@simulated
def test_stage_20_a_child_that_is_terminated_makes_room_for_the_next_event():
    class Stuck(Task, restart="temporary", green=True):
        @classmethod
        def run(cls, event, /):
            me, number = event
            process.send(me, ("began", number))
            process.receive()

    class One(ConsumerSupervisor, green=True):
        def init(self, arg):
            return consumer_supervisor.init(Stuck, subscribe_to=[(arg, {"max_demand": 1})])

    process.flag(trap_exit=True)
    events = [(self_pid(), number) for number in range(3)]
    jobs = consumer_supervisor.start_link(One, gen_stage.from_enumerable(events, green=True))
    for number in range(3):
        assert received("began", 1.0) == [number]
        (child,) = consumer_supervisor.which_children(jobs)
        dynamic_supervisor.terminate_child(jobs, child.pid)
    process.sleep(1)
    assert not process.alive(jobs)  # after the last child


# What the originals lack.


class Worker(GenStage, green=True):
    """Notes what it handles, and crashes at some events, or each time at a bad one."""

    def init(self, arg):
        self.log, self.crash, options = arg
        return Consumer(None, subscribe_to=[("source", options)])

    def handle_events(self, events, from_, state):
        for event in events:
            if self.crash(event):
                raise ValueError(event)
            self.log.append(event)


def work(log, crash, options, seconds=100.0):
    """Start a worker again and again, as a supervisor does."""
    crashes = 0
    end = process.monotonic_time() + seconds
    while True:
        worker = gen_stage.start(Worker, (log, crash, options))
        ref = process.monitor(worker)
        try:
            process.receive(Down, where=lambda down: down.ref == ref, timeout=seconds)  # noqa: B023
        except TimeoutError:
            return crashes
        crashes += 1
        if process.monotonic_time() > end:
            return crashes


@simulated
def test_exb_12_events_in_flight_go_to_the_next_consumer():
    source = gen_stage.start(Silent, (self_pid(), {}))
    process.register(source, "source")
    gen_stage.cast(source, [*range(1000)])
    log, bad = [], {10, 11, 500, 999}

    def crash(event):
        found = event in bad
        bad.discard(event)
        return found

    crashes = work(log, crash, {"max_demand": 20, "max_deliveries": 3})
    assert crashes == 4
    assert {*log} == {*range(1000)}
    assert len(log) - 1000 < 4 * 10  # at most one list for each crash


class Emptier(Collector, green=True):
    """Empties each list before it sends its events, and crashes at some."""

    def handle_events(self, events, from_, state):
        mine = [*events]
        events.clear()
        if "crash" in mine:
            raise ValueError
        process.send(self.boss, (self.tag, mine))


@simulated
def test_exb_12_a_consumer_may_change_its_lists():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    collect(producer, kind=Emptier, max_demand=4, max_deliveries=2)
    for events in ([1, 2], ["crash", 3], [4, 5]):
        gen_stage.cast(producer, events)
    assert received() == [[1, 2]]
    for _ in range(2):
        collect(producer, kind=Emptier, max_demand=4, max_deliveries=2)
        process.sleep(LATER)
    assert sorted(flat(received())) == [3, 4, 5]


@simulated
def test_stage_16_each_consumer_of_a_broadcast_has_lists_of_its_own():
    producer = gen_stage.start(Silent, (self_pid(), {"dispatcher": BroadcastDispatcher()}))
    for tag in "abc":
        collect(producer, tag, kind=Emptier)
    process.sleep(LATER)
    gen_stage.cast(producer, [1, 2, 3])
    assert [received(tag) for tag in "abc"] == [[[1, 2, 3]]] * 3


@simulated
def test_exb_12_an_event_that_ends_each_consumer_fails_and_no_other_does():
    source = gen_stage.start(Silent, (self_pid(), {}))
    process.register(source, "source")
    gen_stage.cast(source, [*range(100)])
    log = []
    crashes = work(log, lambda event: event in (7, 50), {"max_demand": 20, "max_deliveries": 3})
    assert crashes == 6
    assert {*log} == {*range(100)} - {7, 50}
    failed = [process.receive(tuple, where=lambda one: one[0] == "failed") for _ in range(2)]
    assert failed == [("failed", [event], "max_deliveries") for event in (7, 50)]


@simulated
def test_exb_12_a_stage_in_the_middle_confirms_what_its_consumers_have_handled():
    """The middle stage crashes with events queued, in flight, and being handled."""
    source = gen_stage.start(Silent, (self_pid(), {}))
    gen_stage.cast(source, [*range(300)])
    keeps = {"max_demand": 10, "max_deliveries": float("inf")}
    log = []

    class Slow(GenStage, green=True):
        def init(self, middle):
            return Consumer(None, subscribe_to=[(middle, {**keeps, "cancel": "temporary"})])

        def handle_events(self, events, from_, state):
            process.sleep(0.01)
            log.extend(events)

    for _ in range(5):
        middle = gen_stage.start(Doubler, [(source, keeps)])
        last = gen_stage.start(Slow, middle)
        process.sleep(0.125)
        process.exit(middle, "kill")
        process.exit(last, "kill")
    gen_stage.start(Slow, gen_stage.start(Doubler, [(source, keeps)]))
    process.sleep(10)
    assert {*log} == {*range(0, 600, 2)}
    assert 300 <= len(log) < 300 + 5 * 20


@simulated
def test_exb_12_an_event_that_ends_each_stage_in_the_middle_fails_and_no_other_does():
    source = gen_stage.start(Silent, (self_pid(), {}))
    gen_stage.cast(source, [*range(100)])
    keeps = {"max_demand": 10, "max_deliveries": 2}
    log = []

    class Fragile(Doubler, green=True):
        def handle_events(self, events, from_, state):
            if 57 in events:
                raise ValueError(57)
            return super().handle_events(events, from_, state)

    class Slow(GenStage, green=True):
        def init(self, middle):
            return Consumer(None, subscribe_to=[(middle, keeps)])

        def handle_events(self, events, from_, state):
            process.sleep(0.01)
            log.extend(events)

    for _ in range(3):
        middle = gen_stage.start(Fragile, [(source, keeps)])
        gen_stage.start(Slow, middle)
        process.sleep(5)
    failed = process.receive(tuple, where=lambda one: one[0] == "failed", timeout=0)
    assert failed == ("failed", [57], "max_deliveries")
    refute_received(tuple, where=lambda one: one[0] == "failed")
    assert {*log} == {*range(0, 200, 2)} - {114}


@simulated
def test_exb_13_a_broadcast_goes_on_whatever_the_consumers_ask_for():
    for sizes in ((10, 4), (4, 10), (1000, 100), (7, 3, 5)):
        options = {"dispatcher": BroadcastDispatcher(), "demand": "accumulate"}
        producer = gen_stage.start(Numbers, options)
        for size in sizes:
            collect(producer, size, max_demand=size, seconds=1.0)
        gen_stage.demand(producer, "forward")
        process.sleep(20)
        for size in sizes:
            assert len(flat(received(size))) > 3 * min(sizes)


@simulated
def test_exb_15_a_partition_that_hangs_does_not_stop_the_others():
    dispatcher = PartitionDispatcher(2)
    producer = gen_stage.start(Numbers, {"dispatcher": dispatcher, "buffer_size": 20})
    seen = []
    process_events = producer_events(seen)
    collect(producer, "hangs", seconds=1000.0, max_demand=4, partition=0)
    collect(producer, "works", seconds=0.1, max_demand=4, partition=1)
    assert len(flat(received("works", 10.0))) > 90
    process_events.detach("test")
    assert [(data["partition"], data["limit"]) for data in seen] == [("0", 20)]


def producer_events(seen):
    from otpy._runtime._current import current

    events = current().node.events
    events.attach("test", "stage_buffer_full", lambda _, data: seen.append(data))
    return events


@simulated
def test_exb_15_a_full_partition_may_hold_back_the_producer_instead():
    dispatcher = PartitionDispatcher(2, when_full="wait")
    producer = gen_stage.start(Numbers, {"dispatcher": dispatcher, "buffer_size": 20})
    hangs = collect(producer, "hangs", seconds=1000.0, max_demand=4, partition=0)
    collect(producer, "works", seconds=0.1, max_demand=4, partition=1)
    assert 20 < len(flat(received("works", 10.0))) < 50
    process.exit(hangs, "kill")
    collect(producer, "next", partition=0, max_demand=4, seconds=0.1)
    assert flat(received("next", 10.0))[:5] == [4, 6, 8, 10, 12]
    assert len(flat(received("works"))) > 100


@simulated
def test_exb_15_a_second_consumer_and_an_unknown_partition_harm_no_producer():
    dispatcher = PartitionDispatcher([1, 2], lambda event: 1 // event)
    producer = gen_stage.start(Silent, (self_pid(), {"dispatcher": dispatcher}))
    collect(producer, "a", partition=1)
    for tag, partition, why in (("b", 1, "partition_taken"), ("c", 3, "unknown_partition")):
        refused = collect(producer, tag, partition=partition)
        ended = process.receive(tuple, where=lambda one: one[0] == tag)  # noqa: B023
        assert ended == (tag, "cancelled", ("cancel", (why, partition)))
        process.sleep(LATER)
        assert not process.alive(refused)
    gen_stage.cast(producer, [0, 1, 5])
    assert process.receive(tuple, where=lambda one: one[0] == "failed") == (
        "failed",
        [0, 5],
        "no_partition",
    )
    assert flat(received("a")) == [1]


@simulated
def test_exb_15_the_successor_of_a_consumer_gets_its_partition():
    dispatcher = PartitionDispatcher([1])
    producer = gen_stage.start(Silent, (self_pid(), {"dispatcher": dispatcher}))
    for number in range(5):
        consumer = collect(producer, number, partition=1)
        gen_stage.cast(producer, [number])
        assert received(number) == [[number]]
        process.exit(consumer, "kill")
    process.sleep(LATER)
    downs = [process.receive(tuple, where=lambda one: one[0] == "cancelled") for _ in range(5)]
    assert downs == [("cancelled", ("down", "killed"))] * 5


@simulated
def test_exb_15_a_successor_that_subscribes_before_the_end_is_known_gets_the_partition():
    dispatcher = PartitionDispatcher([1])
    producer = gen_stage.start(Silent, (self_pid(), {"dispatcher": dispatcher}))
    first = collect(producer, "first", partition=1)
    process.sleep(LATER)
    sys.suspend(producer)
    collect(producer, "next", partition=1)
    process.sleep(LATER)  # its subscription waits, in front of the end of the first consumer
    process.exit(first, "kill")
    process.sleep(LATER)
    sys.resume(producer)
    gen_stage.cast(producer, [5])
    assert received("next") == [[5]]


@simulated
def test_exb_16_a_consumer_never_gets_more_than_its_rate():
    producer = gen_stage.start(Numbers, {})

    class Timed(Collector, green=True):
        def handle_events(self, events, from_, state):
            process.send(self.boss, (self.tag, (process.monotonic_time(), len(events))))

    collect(producer, kind=Timed, rate=(10, 1.0), max_demand=7)
    got = received(seconds=10.5)
    assert sum(count for _, count in got) == 110
    for start, _ in got:
        assert sum(count for when, count in got if start <= when < start + 1.0) <= 10


@simulated
def test_exb_17_a_consumer_gets_batches_by_size_or_time():
    producer = gen_stage.start(Silent, (self_pid(), {}))
    collect(producer, batch=(100, 1.0))
    for first in range(0, 240, 30):  # a batch ends within a list
        gen_stage.cast(producer, [*range(first, first + 30)])
    assert received() == [[*range(100)], [*range(100, 200)]]
    assert received(seconds=0.9) == []
    assert received(seconds=0.2) == [[*range(200, 240)]]


# Other things that users do.


@simulated
def test_a_cancelled_subscription_ends_after_the_events_on_their_way():
    producer = gen_stage.start(Numbers, {})
    consumer = gen_stage.start(Collector, (self_pid(), "c", 0.1, []))
    subscription = gen_stage.sync_subscribe(consumer, producer, max_demand=10, cancel="temporary")
    process.sleep(0.55)
    gen_stage.cancel(subscription, "enough")
    events = flat(received(seconds=10.0))
    next_events = [event for event, _ in zip(gen_stage.stream(producer), range(3), strict=False)]
    assert next_events[0] == len(events)
    assert gen_stage.call(producer, "ended")[0] == ("cancel", "enough")
    assert process.alive(consumer)


@simulated
def test_a_suspended_stage_handles_its_events_later():
    producer = gen_stage.start(Numbers, {})
    consumer = collect(producer, seconds=0.1, max_demand=10)
    before = flat(received(seconds=1.0))
    sys.suspend(consumer)
    late = flat(received(seconds=1.0))
    assert received(seconds=10.0) == []
    sys.resume(consumer)
    after = flat(received(seconds=1.0))
    found = before + late + after
    assert found == [*range(len(found))]
    assert len(after) >= 40


@simulated
def test_a_producer_cannot_subscribe_and_a_consumer_not_produce():
    producer = gen_stage.start(Numbers, {})
    consumer = gen_stage.start(Collector, (self_pid(), "c", 0.0, []))
    with pytest.raises(BadArgument, match="a producer cannot subscribe"):
        gen_stage.sync_subscribe(producer, producer)
    ref = process.monitor(gen_stage.start(Collector, (self_pid(), "c", 0.0, [consumer])))
    assert process.receive(Down).reason == "not_a_producer"
    assert ref is not None


def test_init_must_return_a_role():
    class Wrong(GenStage, green=True):
        def init(self, arg):
            return Ok(arg)

    with pytest.raises(StartError) as caught:
        gen_stage.start(Wrong, 1)
    assert caught.value.reason == ("bad_return_value", Ok(1))
    with pytest.raises(BadArgument):
        gen_stage.start(GenServer, 1)


def test_a_crash_report_names_the_callback_and_what_it_may_return():
    class Wrong(Numbers, green=True):
        def handle_demand(self, demand, state):
            return [1, 2, 3]

    with capture_log(logger="otpy") as log:
        stage = gen_stage.start(Wrong, {})
        ref = process.monitor(stage)
        consumer = collect(stage)
        down = process.receive(Down, where=lambda down: down.ref == ref, timeout=10)
        eventually(lambda: not process.alive(consumer))
    assert down.reason == ("bad_return_value", [1, 2, 3])
    assert "Wrong.handle_demand may return Emit, NoReply, Stop without a reply, or None" in log.text
    assert "Last message: demand for 1000 events" in log.text


def test_a_dispatcher_belongs_to_one_stage():
    dispatcher = BroadcastDispatcher()
    Producer(0, dispatcher=dispatcher)
    with pytest.raises(BadArgument, match="expected a new DemandDispatcher"):
        Producer(0, dispatcher=dispatcher)
