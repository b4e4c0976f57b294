"""Functions share a node in turn, and a task that waits for room needs no process and no reads."""

import queue
import threading
from collections import Counter
from functools import partial
from unittest.mock import Mock

import pytest
from tenacity import stop_after_attempt, stop_after_delay, wait_fixed

from otpy import BadArgument, Ok, StoreError, horde, process, self_pid, supervisor
from otpy._distribution.codec import DecodeError
from otpy.horde._children import supervision
from otpy.horde._hosting import answers, host, table_watch
from otpy.horde._hosting import start as key_start
from otpy.horde._hosting.waker import PAGE
from otpy.horde._hosting.waking import MAX_STARTS
from otpy.horde._key.horde import Hordes
from otpy.horde._routing.key_values import identity
from otpy.horde._routing.request import KeyRequest
from otpy.horde._storage import row_names
from otpy.horde._storage.table import Table
from otpy.horde._tasks._machines.pool import Need, Wait
from otpy.horde._tasks.room import Room
from otpy.testing import eventually
from tests.horde.carts import Store
from tests.horde.key_shop import A, B, C, errors
from tests.horde.stored_shop import URL
from tests.horde.stored_shop import batches as batches
from tests.horde.workers import Worker, World, every_kind, running
from tests.horde.workers import work as mail
from tests.horde.workers import workshop as workshop


def work(value, seconds=0.0):
    """It has the same name as ``mail``, in another module."""
    return mail(value, seconds)


@horde.task_options(concurrency=2)
def limited(value, seconds, *_):
    return mail(value, seconds)


class Counted(Worker):
    starts = Counter()  # noqa: RUF012

    def init(self, key):
        self.starts[key] += 1
        return Ok([])


@pytest.fixture(autouse=True)
def _no_starts():
    Counted.starts.clear()


def begun():
    return [value for _, value in World.attempts]


def running_keys(s):
    hordes = [node.own(Hordes).by_name.get("carts") for node in s.sim.nodes.values()]
    return sum(len(one.keys) for one in hordes if one is not None)


def for_keys(s, keys, callback):
    def call_all():
        for key in keys:
            horde.call("carts", (s.cls, key), running(lambda _, key=key: callback(key)))
            process.sleep(0.001)  # the simulated clock must move, so that the tasks have an order

    s.sim.call(B, call_all)


def after_a_weekend(s):
    """Start all nodes anew, with everything overdue."""
    s.restart_all()
    s.sim.jump_clock(200_000)
    Counted.starts.clear()
    s.sim.let_pass(8)


# Queues.


@pytest.mark.parametrize("idle_timeout", [None, 0.2])
@pytest.mark.parametrize("rounds", [0, 2])
def test_a_payment_waits_for_one_mail(workshop, idle_timeout, rounds):
    s = workshop(hosts="a", max_running_tasks=1, idle_timeout=idle_timeout)
    for_keys(s, range(6), lambda key: horde.start_task(mail, key, 1))
    s.sim.let_pass(rounds)
    for key in ("first", "second"):
        s.start(work, key, 1, key=key)
        s.sim.let_pass(0.01)
    s.sim.let_pass(7.5 - rounds)
    assert begun() == [*range(rounds + 1), "first", rounds + 1, "second", *range(rounds + 2, 6)]


def test_the_tasks_of_a_key_begin_in_their_order_unless_a_limit_holds_one_back(workshop):
    s = workshop(hosts="a", max_running_tasks=3)
    tasks = [(limited, 5), (limited, 5), (limited, 0), (mail, 1), (mail, 1), (work, 1), (mail, 1)]
    s.do(lambda _: [horde.start_task(f, n, seconds) for n, (f, seconds) in enumerate(tasks)])
    s.sim.let_pass(6)
    assert [*sorted(begun()[:3]), *begun()[3:]] == [0, 1, 3, 4, 5, 6, 2]


def test_a_limit_counts_for_all_hordes_of_a_node(workshop):
    s = workshop(hosts="a")
    other = horde.child_spec(name="other", store=URL)
    s.sim.call(A, lambda: process.unlink(supervisor.start_link([other])))
    shared = [1]  # arguments that share an object are stored in another form

    def begin(name, _):
        for _ in range(4):
            horde.start_task(limited, name, 1, shared, shared)

    for name in ("carts", "other"):
        s.sim.call(A, horde.call, name, (Worker, "ann"), running(partial(begin, name)))
    s.sim.let_pass(0.5)
    for count in (2, 4, 6, 8):
        assert len(begun()) == count
        s.sim.let_pass(1)
    assert begun() == ["carts", "carts", "other", "other"] * 2


def test_a_stopping_horde_gives_back_the_places_that_it_has_reserved(node):
    stopping, other, need = Room(node, 10), Room(node, 10), Need("limited", 1)
    with stopping.turn_of(b"ann"):
        stopping.wait(b"ann", Mock(), [Wait(need, since=0.0, tasks=1)])
    assert not other.take(need, 1)
    stopping.close()
    assert other.take(need, 1)


@horde.task_options(concurrency=1, timeout=1, stop=stop_after_attempt(1))
def blocks():
    World.callbacks[0]()


def test_a_thread_that_outlives_its_timeout_still_counts(workshop, node, tmp_path):
    events = queue.SimpleQueue()
    unblock = threading.Event()
    World.callbacks.append(lambda: [events.put("blocks"), unblock.wait()])
    supervisor.start_link([horde.child_spec(name="carts", store=tmp_path / "keys.db")])
    call = partial(horde.call, "carts", (Worker, "ann"))
    call(running(lambda _: [horde.start_task(blocks, on_error=Worker.failed) for _ in "ab"]))
    try:
        eventually(lambda: call(Worker.notes()), timeout=30)
        (row,) = horde.stored_states("carts", Worker)
        assert [(one.status, one.attempts) for one in row.tasks] == [("pending", 0)]
    finally:
        unblock.set()
    assert [events.get(timeout=30) for _ in "ab"] == ["blocks"] * 2


@pytest.mark.parametrize("concurrency", [0, 1.5, True, "2"])
def test_a_wrong_limit_is_refused(concurrency):
    with pytest.raises(BadArgument, match="an int above 0"):
        horde.task_options(concurrency=concurrency)


def test_a_key_that_hangs_does_not_keep_a_place(workshop):
    s = workshop(hosts="a", max_running_tasks=1)
    for_keys(s, range(3), lambda key: horde.start_task(mail, key, 1))
    s.begin(A, running(lambda _: process.sleep(6)), 1)
    s.sim.let_pass(7)
    assert begun() == [0, 2, 1]


def test_a_step_whose_save_is_refused_gives_its_place_back(workshop):
    s = workshop(hosts="a", max_running_tasks=2)
    told = running(lambda notes: [horde.start_task(mail, "never"), notes.append(threading.Lock())])
    s.do(lambda _: horde.tell("carts", (Worker, "bob"), told))
    s.sim.let_pass(0.5)
    s.command("discard", s.tasks()[0].id)
    for_keys(s, range(2), lambda key: horde.start_task(mail, key, 100))
    s.sim.let_pass(3)
    assert sorted(begun()) == [0, 1]


# Waiting.


@pytest.mark.parametrize(("idle_timeout", "jump"), [(1, 0), (None, 1000)])
def test_a_waiting_key_begins_a_later_task_that_has_room(workshop, idle_timeout, jump):
    s = workshop(hosts="a", idle_timeout=idle_timeout)
    for_keys(s, ("bob", "cay", "ann"), lambda key: horde.start_task(limited, key, 200))
    s.start(work, "payment", after=9 + jump)
    s.sim.let_pass(8)
    s.sim.jump_clock(jump)
    s.sim.let_pass(1.5)
    assert begun() == ["bob", "cay", "payment"]


def test_a_key_that_is_slow_to_start_keeps_its_place(workshop, monkeypatch):
    s = workshop(Counted, hosts="a", idle_timeout=1, max_running_tasks=1)
    for_keys(s, range(4), lambda key: horde.start_task(mail, key, after=99))
    init = Counted.init
    monkeypatch.setattr(Counted, "init", lambda *x: [init(*x), process.sleep(2.5)][0])
    after_a_weekend(s)
    s.sim.let_pass(9)
    assert (begun(), Counted.starts.total()) == ([0, 1, 2, 3], 4)


def test_keys_that_wait_on_other_nodes_are_no_problem(workshop, caplog):
    s = workshop(idle_timeout=1, max_running_tasks=1)
    for_keys(s, range(10), lambda key: horde.start_task(mail, key, 280))
    s.sim.let_pass(160)
    assert errors(caplog) == []


@every_kind
@pytest.mark.parametrize(
    ("options", "count"), [({}, 5), ({"idle_timeout": 1}, 1), ({"max_running_keys": 2}, 2)]
)
def test_a_waiting_key_stops_only_as_an_idle_one_would(workshop, caplog, cls, options, count):
    s = workshop(cls, hosts="a", max_running_tasks=1, **options)
    for_keys(s, range(5), lambda key: horde.start_task(mail, key, 0 if key else 4, then=cls.note))
    s.sim.let_pass(3)
    assert running_keys(s) == count
    assert s.tasks(4)[0].at < s.sim.nodes[A].clock.wall()
    assert (s.after(1.5, 4), begun(), errors(caplog)) == ([4], [*range(5)], [])


@pytest.mark.parametrize("idle_timeout", [None, 1])
def test_waiting_rows_are_read_only_by_rare_sweeps(workshop, monkeypatch, idle_timeout):
    s = workshop(hosts="a", max_running_tasks=1, idle_timeout=idle_timeout)
    for_keys(s, range(21), lambda key: horde.start_task(mail, key, 100))
    s.sim.let_pass(20)
    rows = Counter()

    def counting(name, method):
        def read(*arguments):
            found = method(*arguments)
            rows[name] += len(found)
            return found

        return read

    for name in ("due", "due_among", "load", "find", "tags"):
        monkeypatch.setattr(Table, name, counting(name, getattr(Table, name)))
    s.sim.let_pass(20)
    assert rows.pop("tags") <= 5  # the running task renews its lease
    assert 20 <= rows.total() <= 40


def test_a_backlog_starts_only_the_keys_that_have_a_place_or_an_alarm(workshop):
    s = workshop(Counted, hosts="a", max_running_tasks=2)
    for_keys(s, range(210), lambda key: horde.start_task(mail, key, 5, after=1000))
    s.start(work, "payment", 5, after=2000, key="order")
    s.do(lambda _: horde.set_alarm(3000))
    after_a_weekend(s)
    assert (s.saved(), Counted.starts.total()) == (["alarm"], 3)
    s.sim.let_pass(5)
    assert ("payment" in begun(), Counted.starts.total()) == (True, 5)


@pytest.mark.parametrize("end", ["idle", "crash", "restart"])
def test_the_alarm_and_the_timers_of_a_waiting_key_are_on_time(workshop, end):
    s = workshop(hosts="a", max_running_tasks=1, idle_timeout=1)
    s.start(mail, "slow", 100, key="bob")
    s.start(mail, "next", 100, key="cay")
    s.sim.let_pass(0.01)
    s.start(mail, "waits")
    s.start(Worker.note("timer"), after=12)
    s.do(lambda _: horde.set_alarm(18))
    if end == "crash":
        s.begin(A, running(lambda _: 1 / 0))
    elif end == "restart":
        s.restart_all()
    notes = [s.after(seconds) for seconds in (11.7, 0.5, 5.5, 0.5)]
    assert notes == [[], ["timer"], ["timer"], ["timer", "alarm"]]
    assert ("waits" in begun(), s.problems()) == (False, [])


@horde.task_options(wait=wait_fixed(1), stop=stop_after_delay(3))
def fails_twice():
    mail("flaky", 0.1)
    if begun().count("flaky") < 3:
        raise ConnectionError


@pytest.mark.parametrize("deletes", [False, True])
def test_no_wait_for_room_counts_for_stop_after_delay(workshop, deletes):
    s = workshop(hosts="a", max_running_tasks=1, idle_timeout=1)
    for_keys(s, range(2), lambda key: horde.start_task(mail, key, 6))

    def begin(_):
        horde.start_task(fails_twice, on_error=Worker.failed)
        if deletes:
            horde.delete("carts", (Worker, "ann"))

    s.do(begin)
    assert s.after(15) == (None if deletes else [])
    assert begun() == [0, "flaky", 1, "flaky", "flaky"]


@pytest.mark.parametrize("fault", ["none", "kill", "stop", "outage"])
@pytest.mark.parametrize(
    "options", [{}, {"distribution": "least_loaded"}], ids=["shards", "entries"]
)
def test_a_cluster_works_off_a_backlog_through_a_fault(workshop, batches, fault, options):
    s = workshop(Counted, max_running_tasks=1, idle_timeout=0.5, **options)
    keys = range(15)
    for_keys(s, keys, lambda key: horde.start_task(mail, key, 3, after=99, then=Worker.note))
    after_a_weekend(s)
    if fault == "kill":
        s.sim.kill(C)
    elif fault == "stop":
        s.stop_node(C)
    Store.is_away = fault == "outage"
    s.sim.let_pass(6)
    Store.is_away = False
    s.sim.let_pass(28)
    assert [s.saved(key) for key in keys] == [[key] for key in keys]
    assert options or Counted.starts.total() <= 2 * len(keys)
    assert not {"horde_alarms", "horde_tasks"} & {*s.problems()}


def test_other_nodes_take_the_tasks_of_one_that_lacks_their_class(workshop, monkeypatch):
    def lacking(decode, data):
        if self_pid().node == A and "Counted" in str(data):
            raise DecodeError("the class is not loaded")
        return decode(data)

    for module in (answers, host, key_start, supervision, row_names):
        for name in {"decode", "decode_exact", "loaded"} & {*vars(module)}:
            monkeypatch.setattr(module, name, partial(lacking, getattr(module, name)))
    s = workshop(Counted)
    for_keys(s, range(20), lambda key: horde.start_task(mail, key, after=99))
    after_a_weekend(s)
    s.sim.let_pass(12)
    assert sorted(begun()) == [*range(20)]


def test_a_long_wait_gets_one_warning_and_is_no_problem(workshop, caplog):
    s = workshop(hosts="a")
    for_keys(s, range(5), lambda key: horde.start_task(limited, key, 200))
    s.sim.let_pass(2)
    assert "overdue" not in caplog.text
    s.sim.jump_clock(60)
    s.sim.let_pass(5)
    (line,) = [one for one in caplog.messages if "overdue" in one]
    assert all(part in line for part in (f"{__name__}.limited", "concurrency=2", "here: 3."))
    assert s.problems() == []


# The waker.


def test_the_newest_alarm_does_not_wait_until_a_backlog_is_read(workshop, monkeypatch):
    s = workshop(hosts="a", max_running_tasks=1)
    for_keys(s, range(2 * PAGE), lambda key: horde.start_task(mail, key, 100, after=1000))
    s.do(lambda _: horde.set_alarm(2000))
    load = Table.load
    read = []

    def noting(table, identities, *more):
        read.extend(identities)
        return load(table, identities, *more)

    monkeypatch.setattr(Table, "load", noting)
    after_a_weekend(s)
    assert s.saved() == ["alarm"]
    assert read.index(identity((Worker, "ann"))) < read.index(identity((Worker, PAGE)))


def test_slow_starts_are_bounded_and_delay_no_other_class(workshop, monkeypatch):
    s = workshop(Counted, hosts="a")
    for_keys(s, range(MAX_STARTS + 20), lambda _: horde.set_alarm(1000))
    s.sim.call(A, horde.call, "carts", (Worker, "ann"), running(lambda _: horde.set_alarm(2000)))
    init = Counted.init
    monkeypatch.setattr(Counted, "init", lambda *x: [init(*x), process.sleep(8)][0])
    after_a_weekend(s)
    assert (s.after(3), Counted.starts.total()) == (["alarm"], MAX_STARTS)
    assert s.after(12, MAX_STARTS + 19) == ["alarm"]


@horde.task_options(stop=stop_after_attempt(1))
def fails():
    raise ConnectionError


def test_no_query_for_a_report_prevents_the_waking(workshop, monkeypatch, caplog):
    def times_out(*_):
        raise StoreError("statement timeout")

    monkeypatch.setattr(Table, "failing", times_out)
    monkeypatch.setattr(table_watch, "first_troubled", times_out)
    s = workshop(hosts="a", idle_timeout=1)
    s.start(fails)
    for_keys(s, ("ann", "bob"), lambda _: horde.set_alarm(8))
    assert s.after(8.5) == s.saved("bob") == ["alarm"]
    assert caplog.text.count("cannot search its table for failed tasks") == 1


def test_a_failing_alarm_stays_reported_however_many_come_before_it(workshop, monkeypatch):
    monkeypatch.setattr(Table, "failing", lambda *_: None)  # it searches only the earliest ones
    s = workshop(hosts="a")
    with monkeypatch.context() as release:
        release.setattr(Worker, "handle_alarm", lambda *_: 1 / 0)
        s.do(lambda _: horde.set_alarm(5))
        s.sim.let_pass(16)
        for _ in range(10):
            assert (s.after(1), s.problems()) == ([], ["horde_alarms"])
    assert (s.after(20), s.problems()) == (["alarm"], [])


@pytest.mark.parametrize(
    "options",
    [
        {"idle_timeout": 0.1},
        {"idle_timeout": 0.1, "store": None},
        {"idle_timeout": 0.1, "max_children": 9},
        {"max_running_keys": 1},
    ],
)
def test_a_key_is_not_idle_before_its_first_request_arrives(workshop, monkeypatch, options):
    find = KeyRequest.find
    monkeypatch.setattr(KeyRequest, "find", lambda *x: [find(*x), process.sleep(3)][0])
    s = workshop(Counted, hosts="a", **options)
    calls = [s.begin(A, "pid", key) for key in range(3)]
    s.sim.let_pass(5.5)
    assert Counted.starts == dict.fromkeys(range(3), 1)
    assert sum(pid in s.sim.nodes[A].procs for (pid,) in calls) <= 1
