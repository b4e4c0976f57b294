"""A child with ``backoff=`` is restarted after growing pauses, and never ends its supervisor."""

import inspect
import logging
from datetime import timedelta
from functools import partial
from itertools import pairwise

import pytest
import tenacity

from otpy import (
    Backoff,
    BadChildSpec,
    ChildError,
    ConsumerSupervisor,
    Exit,
    GenServer,
    Ok,
    PartitionSupervisor,
    StartError,
    Task,
    consumer_supervisor,
    dynamic_supervisor,
    gen_server,
    gen_stage,
    partition_supervisor,
    process,
    supervisor,
    task_supervisor,
)
from otpy._runtime._current import current
from otpy.terms.backoff import backoff_of
from otpy.testing import Simulation, capture_log

STEADY = Backoff(1.0, 8.0, jitter=0.0)


class Database:
    """A database that is away until a time, and the starts of those who use it."""

    def __init__(self):
        self.back_at = 0.0
        self.starts = []

    def leave(self, seconds):
        self.back_at = process.monotonic_time() + seconds

    def connect(self, who, needed=True):
        self.starts.append((who, process.monotonic_time()))
        if needed and process.monotonic_time() < self.back_at:
            raise ConnectionError("the database is away")

    def pauses(self, who):
        times = [at for one, at in self.starts if one == who]
        return [round(later - earlier, 3) for earlier, later in pairwise(times)]


class Plain(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=arg[1])

    def init(self, arg):
        database, name = arg
        database.connect(name, isinstance(self, Client))
        return Ok(None)


class Client(Plain, backoff=STEADY):
    pass


def simulated(test):
    def run(**arguments):
        def body():
            process.flag(trap_exit=True)
            test(Database(), **arguments)

        Simulation(seed=1).run(body)

    run.__signature__ = inspect.signature(partial(test, None))
    return run


def child(kind, database, name, **options):
    return supervisor.child_spec((kind, (database, name)), id=name, **options)


def crash(name):
    process.exit(process.whereis(name), "crash")
    process.sleep(0.001)


def running(top):
    return sorted(row.id for row in supervisor.which_children(top) if row.pid != "restarting")


def problems():
    return [one["text"] for one in current().node.problems.current()]


@pytest.mark.parametrize(
    ("option", "first", "longest"),
    [
        (True, 0.1, 10.0),
        (2, 2.0, 20.0),
        ((0.5, 30.0), 0.5, 30.0),
        (timedelta(seconds=3), 3.0, 30.0),
        ((timedelta(seconds=1), timedelta(minutes=1)), 1.0, 60.0),
    ],
)
def test_pauses_grow_and_vary_within_their_limits(option, first, longest):
    backoff = backoff_of(option)
    lows, highs = ([backoff.pause(n, draw) for n in (*range(1, 12), 10**6)] for draw in (0.0, 1.0))
    assert (lows[0], highs[-1]) == pytest.approx((first, longest))
    assert lows[1] == pytest.approx(2 * first)
    assert lows == sorted(lows)
    assert all(low < high for low, high in zip(lows, highs, strict=True))


@pytest.mark.parametrize(
    "option", ["yes", 0, -1, (5, 1), (1,), ("a", 2), float("inf"), int, tenacity.stop_never]
)
def test_a_bad_option_is_refused(option):
    with pytest.raises(BadChildSpec, match=r"backoff.*expected"):
        type("Bad", (GenServer,), {}, backoff=option)


@simulated
def test_a_child_outlasts_an_outage_and_is_a_problem_meanwhile(database):
    top = supervisor.start_link([child(Client, database, "a")], strategy="one_for_one")
    database.leave(30.0)
    crash("a")
    process.sleep(20.0)
    assert running(top) == []
    assert "the database is away" in problems()[0]
    process.sleep(20.0)
    assert database.pauses("a") == [1.0, 2.0, 4.0, 8.0, 8.0, 8.0]
    assert (running(top), problems()) == (["a"], [])


@simulated
def test_a_healthy_time_resets_the_pause(database):
    supervisor.start_link([child(Client, database, "a")], strategy="one_for_one")
    for pause, alive in ((1.0, 1.0), (2.0, 7.0), (4.0, 9.0), (1.0, 1.0)):
        crash("a")
        process.sleep(pause - 0.01)
        assert process.whereis("a") is None
        process.sleep(alive)
        assert process.whereis("a") is not None


@simulated
def test_a_policy_of_tenacity_gives_the_pauses(database):
    policy = tenacity.wait_incrementing(start=1, increment=3)
    supervisor.start_link([child(Client, database, "a", backoff=policy)], strategy="one_for_one")
    database.leave(10.0)
    crash("a")
    process.sleep(20.0)
    assert database.pauses("a") == [1.0, 4.0, 7.0]


@simulated
def test_children_that_fail_together_return_at_different_times(database):
    names = [*"abcdef"]
    children = [child(Client, database, name, backoff=True) for name in names]
    supervisor.start_link(children, strategy="one_for_one")
    for name in names:
        process.exit(process.whereis(name), "crash")
    process.sleep(1.0)
    assert len({at for _, at in database.starts[6:]}) == 6


def three(database, strategy, **options):
    children = [
        child(Plain, database, "a"),
        child(Client, database, "b", **options),
        child(Plain, database, "c"),
    ]
    return supervisor.start_link(children, strategy=strategy)


STRATEGIES = [("one_for_one", "ac"), ("rest_for_one", "a"), ("one_for_all", "")]


@pytest.mark.parametrize("case", STRATEGIES)
@simulated
def test_the_strategy_holds_during_a_pause(database, case):
    strategy, unaffected = case
    top = three(database, strategy)
    database.leave(5.0)
    crash("b")
    for _ in range(3):
        assert running(top) == [*unaffected]
        process.sleep(2.1)
    database.starts.clear()
    process.sleep(2.0)
    assert [who for who, _ in database.starts] == [one for one in "abc" if one not in unaffected]
    assert running(top) == [*"abc"]


@simulated
def test_the_restart_of_an_earlier_sibling_does_not_shorten_a_pause(database):
    top = three(database, "rest_for_one")
    crash("b")
    crash("a")
    assert running(top) == ["a"]
    process.sleep(1.0)
    assert (running(top), database.pauses("b")) == ([*"abc"], [1.0])


@pytest.mark.parametrize("case", STRATEGIES)
@simulated
def test_a_child_that_is_terminated_in_its_pause_stays_down(database, case):
    top = three(database, case[0])
    database.leave(10.0)
    crash("b")
    process.sleep(4.0)
    with pytest.raises(ChildError, match="restarting"):
        supervisor.restart_child(top, "b")
    supervisor.terminate_child(top, "b")
    assert problems() == []
    process.sleep(20.0)
    assert [process.whereis(name) is not None for name in "abc"] == [True, False, True]


@pytest.mark.parametrize("case", STRATEGIES)
@simulated
def test_a_first_start_is_tried_again_only_on_request(database, case):
    strategy, unaffected = case
    database.leave(2.0)
    with pytest.raises(StartError, match="the database is away"):
        three(database, strategy)
    top = three(database, strategy, backoff=Backoff(1.0, at_start=True))
    assert running(top) == [*unaffected]
    process.sleep(5.0)
    assert running(top) == [*"abc"]


@simulated
def test_a_supervisor_that_gives_up_names_the_option(database):
    top = three(database, "one_for_one", backoff=False)
    database.leave(1.0)
    with capture_log(logging.ERROR) as log:
        crash("b")
        assert process.receive(Exit) == Exit(top, "shutdown")
    assert "backoff=True" in log


def in_dynamic(database):
    top = dynamic_supervisor.start_link()
    dynamic_supervisor.start_child(top, (Job, database))
    return top


def in_partitions(database):
    return partition_supervisor.start_link(child_spec=(Job, database), name="jobs", partitions=1)


def in_tasks(database):
    top = task_supervisor.start_link()
    task_supervisor.start_child(top, Job.run, database, restart="transient", backoff=STEADY)
    return top


def in_consumer(database):
    return consumer_supervisor.start_link(Jobs, gen_stage.from_enumerable([database]))


class Job(Task, restart="transient", backoff=STEADY):
    @classmethod
    def run(cls, database):
        database.connect("job")
        process.sleep(100.0)


class Jobs(ConsumerSupervisor):
    def init(self, producer):
        return consumer_supervisor.init(Job, subscribe_to=[producer])


@pytest.mark.parametrize("case", [in_dynamic, in_partitions, in_tasks, in_consumer])
@simulated
def test_every_kind_of_supervisor_pauses(database, case):
    database.leave(20.0)
    top = case(database)
    process.sleep(10.0)
    assert supervisor.count_children(top)[:2] == (1, 0)
    process.sleep(20.0)
    assert supervisor.count_children(top)[:2] == (1, 1)
    assert database.pauses("job") == [1.0, 2.0, 4.0, 8.0, 8.0]


@simulated
def test_a_dynamic_child_is_terminated_in_its_pause_by_its_last_pid(database):
    top = dynamic_supervisor.start_link()
    pid = dynamic_supervisor.start_child(top, (Client, (database, "a")))
    crash("a")
    dynamic_supervisor.terminate_child(top, pid)
    process.sleep(5.0)
    assert (dynamic_supervisor.which_children(top), len(database.starts)) == ([], 1)


def test_the_class_option_holds_for_a_class_with_its_own_specification():
    class Pool(PartitionSupervisor, backoff=True):
        pass

    assert supervisor.child_spec((Pool, {"name": "pool", "child_spec": Job})).backoff is True
