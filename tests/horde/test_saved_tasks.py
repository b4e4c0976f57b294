"""A saved task runs at least once, and its outcome reaches its key exactly once."""

import asyncio
import functools
import queue
import threading
from functools import partial

import pytest
from tenacity import (
    retry_if_exception_type,
    retry_if_result,
    stop_after_attempt,
    stop_after_delay,
    wait_fixed,
)

from otpy import (
    BadArgument,
    MaybeHandled,
    Ok,
    Stop,
    aio,
    formerly,
    gen_server,
    horde,
    process,
    supervisor,
)
from otpy._distribution.codec import encode_stored
from otpy._runtime._current import current
from otpy.horde._key.horde import Hordes
from tests.horde import workers
from tests.horde.carts import Store
from tests.horde.key_shop import A, errors
from tests.horde.stored_shop import batches as batches
from tests.horde.stored_shop import sql
from tests.horde.workers import Worker, World, every_kind, running, work
from tests.horde.workers import workshop as workshop

BOTH = {"then": Worker.note, "on_error": Worker.failed}


async def work_async(value, seconds):
    await asyncio.sleep(seconds)
    World.attempts.append((horde.task_id(), value))
    return value


async def forgets_await(value, seconds):
    return work_async(value, seconds)


def plainly(function):
    @functools.wraps(function)
    def wrapper(*args):
        return function(*args)

    return wrapper


@plainly
async def work_decorated(value, seconds):
    return await work_async(value, seconds)


@every_kind
@pytest.mark.parametrize("function", [work, work_async, work_decorated, forgets_await])
def test_a_task_runs_beside_its_key_and_leaves_a_plain_row(workshop, caplog, cls, function):
    s = workshop(cls, idle_timeout=1)
    id_ = s.start(function, "paid", 4, then=cls.note)
    assert s.call(A, Worker.note("meanwhile"), timeout=0.5) == 1
    assert s.after(5) == ["meanwhile", "paid"]
    assert World.attempts == [(id_, "paid")]
    columns = "state, alarm, horde_id = substr(id, 1, 16)"
    rows = sql(s, f"SELECT {columns} FROM otpy_keys WHERE horde = 'carts'")
    assert rows == [(encode_stored(["meanwhile", "paid"]), None, 1)]
    assert errors(caplog) == []


def test_tasks_and_effects_wait_for_the_save(workshop, batches):
    s = workshop()
    heard = []

    def begin(notes):
        notes.append(1)
        horde.start_task(work, 1)
        horde.after_save(heard.append, notes)
        notes.append(2)

    s.call(A, Worker.notes())
    Store.is_away = True
    s.begin(A, running(begin))
    s.sim.let_pass(20)
    assert (World.attempts, heard) == ([], [])
    Store.is_away = False
    assert (s.after(3), World.finished, heard) == ([1, 2], [1], [[1]])


def test_a_callback_that_crashes_starts_and_cancels_nothing(workshop):
    s = workshop()
    id_ = s.start(work, "earlier", 1)

    def crash(_):
        horde.start_task(work, 1)
        horde.tell("carts", (Worker, "bob"), Worker.note(1))
        horde.after_save(World.finished.append, 2)
        horde.cancel_task(id_)
        raise RuntimeError

    with pytest.raises(MaybeHandled):
        s.do(crash)
    assert (s.after(20, "bob"), World.finished, s.tasks()) == (None, ["earlier"], [])


@every_kind
def test_an_effect_may_be_async_or_fail(workshop, caplog, cls):
    async def announce(value):
        await asyncio.sleep(0)
        World.finished.append(value)

    workshop(cls).do(lambda _: [horde.after_save(int, "x"), horde.after_save(announce, value=1)])
    assert World.finished == [1]
    assert "after_save has failed" in caplog.text


@horde.task_options(stop=stop_after_attempt(1))
def work_once(value, seconds=0.0):
    return work(value, seconds)


@pytest.mark.parametrize("fault", ["deploy", "kill", "restart of all", "deploy in an outage"])
def test_an_interrupted_task_runs_again_with_its_id(workshop, batches, fault):
    s = workshop()
    home, *_ = s.places()
    id_ = s.start(work_once, "paid", 10, **BOTH)  # too long for a stop
    s.sim.let_pass(2.5)
    Store.is_away = "outage" in fault
    if fault == "kill":
        s.sim.kill(home)
    elif "deploy" in fault:
        s.stop_node(home)
    else:
        s.restart_all()
    s.sim.let_pass(8)
    Store.is_away = False
    assert s.after(8 if fault == "deploy" else 30) == ["paid"]
    assert World.attempts == [(id_, "paid")] * 2


def test_a_long_task_is_not_due_for_other_programs(workshop):
    s = workshop(hosts="a")
    s.start(work, "paid", 40, **BOTH)
    for _ in range(13):
        s.sim.let_pass(3)
        assert s.tasks()[0].at > s.sim.nodes[A].clock.wall() + 4
    assert (s.after(2), len(World.attempts)) == (["paid"], 1)


def test_the_last_error_goes_to_the_key(workshop):
    s = workshop(hosts="a")
    World.broken.add("card")
    s.start(work, "card", **BOTH)
    assert (s.after(6), len(World.attempts)) == ([], 3)
    s.hurry(10)
    assert (s.saved(), len(World.attempts)) == (["ConnectionError('card')"], 10)
    assert s.problems() == []


@horde.task_options(timeout=1, wait=wait_fixed(2), stop=stop_after_delay(6))
def hangs():
    work("late", 100)


@horde.task_options(retry=retry_if_exception_type(KeyError))
def is_declined():
    work("card")


@horde.task_options(retry=retry_if_result(lambda x: x == "pending"), stop=stop_after_attempt(2))
def stays_pending():
    return work("pending")


@horde.task_options(stop=stop_after_attempt(2))
def exits():
    work("exit")
    raise SystemExit(1)


@pytest.mark.parametrize(
    ("function", "error", "attempts"),
    [
        (hangs, "TimeoutError", 3),
        (is_declined, "ConnectionError", 1),
        (stays_pending, "TaskFailed", 2),
        (exits, "TaskFailed", 2),
    ],
)
def test_a_function_declares_its_policies(workshop, function, error, attempts):
    s = workshop()
    World.broken.add("card")
    s.start(function, on_error=partial(Worker.pair, "order"))
    assert (s.after(8), len(World.attempts)) == ([("order", error)], attempts)


@pytest.mark.parametrize(
    "options", [{"timeout": 0}, {"stop": 3}, {"retry": OSError}, {"wait": stop_after_attempt(1)}]
)
def test_a_wrong_policy_is_refused(options):
    with pytest.raises(BadArgument, match="expected"):
        horde.task_options(**options)


@pytest.mark.parametrize(("command", "notes"), [("retry", ["card"]), ("discard", [])])
def test_a_failed_task_is_a_problem_until_an_operator_acts(workshop, command, notes):
    s = workshop(hosts="a", idle_timeout=1)
    World.broken.add("card")
    id_ = s.start(work_once, "card", then=Worker.note)
    s.do(lambda _: horde.set_alarm(20))
    s.sim.let_pass(2)
    assert s.problems() == ["horde_tasks"]
    s.restart_all()
    assert (s.after(20), s.problems()) == (["alarm"], ["horde_tasks"])
    World.broken.clear()
    assert s.command(command, id_)
    assert (s.after(12), s.problems()) == (["alarm", *notes], [])
    assert not s.command(command, id_)


def test_a_method_that_crashes_does_not_repeat_its_task_or_fail_others(workshop):
    s = workshop(hosts="a")
    World.poison.add("bad")
    ids = s.do(lambda _: [horde.start_task(work, one, **BOTH) for one in ("bad", "good")])
    s.sim.let_pass(6)
    s.hurry(14)
    assert (s.saved(), s.problems(), s.tasks()[0].at) == (["good"], ["horde_tasks"], None)
    World.poison.clear()
    s.command("retry", ids[0])
    assert (s.after(1), len(World.attempts)) == (["good", "bad"], 2)


def test_a_task_that_kills_its_node_ends_too(workshop):
    s = workshop(hosts="a")
    s.start(work, "memory", 100, **BOTH)
    for _ in range(11):
        s.sim.let_pass(7)
        s.sim.kill(A)
        s.sim.jump_clock(400)
        s.sim.restart(A)
    assert len(World.attempts) == 10
    assert "ended with their process or node" in s.saved()[0]


def gives_a_lock():
    return threading.Event()


def test_a_result_need_not_be_storable_or_small(workshop, caplog):
    s = workshop()
    s.start(gives_a_lock, then=partial(Worker.pair, 1))
    s.start(bytes, 5_000_000, then=partial(Worker.pair, 2))
    assert s.after(1) == [(1, "Event"), (2, "bytes")]
    assert "The result of the task gives_a_lock cannot be saved" in caplog.text


@pytest.mark.parametrize("missing", ["function", "method"])
def test_a_task_whose_code_is_missing_is_kept(workshop, monkeypatch, caplog, missing):
    s = workshop(hosts="a")
    s.start(work_once if missing == "method" else work, "paid", after=1, **BOTH)
    with monkeypatch.context() as release:
        if missing == "function":
            release.delattr(workers, "work")
        else:
            release.delitem(Worker._otpy_methods, "note")
        s.hurry(15)
        assert (s.saved(), s.problems()) == ([], ["horde_tasks"])
    assert (s.after(45), s.problems(), len(World.attempts)) == (["paid"], [], 1)


def test_timers_and_the_alarm_share_the_waking(workshop):
    s = workshop(idle_timeout=1)
    s.do(lambda _: horde.set_alarm(20))
    alarm = s.do(lambda _: horde.get_alarm())
    s.start(Worker.note, "last", after=30)
    s.start(Worker.note("first"), after=10)
    id_ = s.start(Worker.note("never"), after=15)
    assert s.after(9) == []
    assert s.do(lambda _: [horde.cancel_task(id_), horde.cancel_task(id_)]) == [True, False]
    assert s.do(lambda _: horde.get_alarm()) == alarm
    assert [s.after(seconds)[-1] for seconds in (2, 10, 10)] == ["first", "alarm", "last"]
    assert len(s.saved()) == 3


def test_a_cancelled_task_is_killed(workshop):
    s = workshop()
    id_ = s.start(work, "paid", 5, **BOTH)
    s.sim.let_pass(1)
    assert s.do(lambda _: horde.cancel_task(id_))
    assert (s.after(10), World.finished) == ([], [])


def test_a_node_runs_a_bounded_number_of_functions(workshop):
    s = workshop(hosts="a", max_running_tasks=3, idle_timeout=0.5)
    for key in "abcd":
        s.do(lambda _: [horde.start_task(work, n, 2, **BOTH) for n in range(3)], key)
    s.do(lambda _: horde.tell("carts", (Worker, "bob"), Worker.note(1)))
    assert s.after(1, "bob") == [1]
    for count in (3, 6, 9, 12):
        assert len(World.attempts) == count
        s.sim.let_pass(2)
    assert [sorted(s.saved(key)) for key in "abcd"] == [[0, 1, 2]] * 4


class Welcoming(Worker):
    def init(self, key):
        horde.start_task(work, "welcome", then=self.note)
        return Ok([])


def test_a_task_of_init_counts_only_for_a_new_key(workshop):
    s = workshop(Welcoming, idle_timeout=1)
    for _ in range(2):
        s.call(A, Worker.notes())
        assert s.after(5) == ["welcome"]


@every_kind
@pytest.mark.parametrize("end", ["return", "stop", "kill"])
def test_a_key_finishes_its_due_tasks_before_it_deletes_itself(workshop, caplog, cls, end):
    s = workshop(cls)

    def close(notes):
        notes.append("old")
        horde.delete("carts", (cls, "ann"))
        horde.start_task(work, "due", 3, then=cls.note)
        horde.start_task(work_once, "delayed", after=60)
        horde.tell("carts", (cls, "bob"), cls.note("balance"))
        return Stop("normal", reply=None) if end == "stop" else None

    s.do(close)
    if end == "kill":
        s.restart_all()
        s.sim.let_pass(1)
    assert s.call(A, Worker.notes()) == []
    assert (World.finished, s.saved(), s.saved("bob")) == (["due"], None, ["balance"])
    assert caplog.text.count("drops its tasks: work_once") == 1


@pytest.mark.parametrize("starts", [True, False])
def test_a_deletion_from_outside_logs_what_it_drops(workshop, caplog, monkeypatch, starts):
    s = workshop()
    s.once("id", Worker.note(1))
    s.start(work, "paid", 5, after=0 if starts else 5)
    with monkeypatch.context() as release:
        if not starts:
            s.sim.call(A, horde.stop, "carts", (Worker, "ann"))
            release.setattr(Worker, "init", lambda *_: 1 / 0)
        s.sim.call(A, horde.delete, "carts", (Worker, "ann"))
    assert s.once("id", Worker.note(1)) == 1
    assert (s.after(20), World.finished) == (None, [])
    assert "drops its tasks: work (" in caplog.text


@pytest.mark.parametrize(
    ("slip", "text"),
    [
        (lambda: horde.start_task(lambda: 1), "function of a module"),
        (lambda: horde.start_task(work_async(1, 1)), "function of a module"),
        (lambda: horde.start_task(Worker().handle_alarm, 1), "function of a module"),
        (lambda: horde.start_task(work), "missing a required argument"),
        (lambda: horde.start_task(work, threading.Lock()), "cannot be sent"),
        (lambda: horde.start_task(work, 1, after="soon"), "expected a datetime"),
        (lambda: horde.start_task(work, 1, then=print), "@gen_server.request"),
        (lambda: horde.start_task(work, 1, then=Worker.notes()), "without parentheses"),
        (lambda: horde.start_task(work, 1, then=Worker.pair), "only one argument"),
        (lambda: horde.start_task(Worker.notes(), then=Worker.note), "a timer"),
        (lambda: horde.start_task(work, bytes(2**20)), "1,048,576 bytes"),
        (lambda: [horde.start_task(len, "") for _ in range(1001)], "1,000 tasks"),
        (lambda: horde.tell("carts", (Worker, 1), Worker.notes), "to make its request"),
        (lambda: horde.tell("carts", (WithCallbacks, 1), Worker.notes()), "save_state"),
        (lambda: horde.after_save(None), "expected a function"),
        (horde.task_id, "only in a function"),
    ],
)
def test_a_slip_raises_in_the_callback(workshop, slip, text):
    with pytest.raises(MaybeHandled, match=text):
        workshop(hosts="a").do(lambda _: slip())


class WithCallbacks(Store, Worker):
    pass


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"save_interval": 1}, "save_interval"),
        ({"store": None}, "store="),
        ({"cls": WithCallbacks}, "save_state"),
    ],
)
def test_a_key_that_is_not_saved_before_each_reply_refuses_with_the_reason(workshop, options, text):
    s = workshop(**options)
    with pytest.raises(MaybeHandled, match=text):
        s.start(work, 1)
    with pytest.raises(BadArgument, match=text):
        s.once("id", Worker.note(1))


def test_a_deletion_waits_for_a_due_task_even_if_the_clock_goes_back(workshop):
    s = workshop(hosts="a", max_running_tasks=1)

    def close(_):
        horde.start_task(work, 1, 1)
        horde.start_task(work, 2)
        horde.delete("carts", (Worker, "ann"))

    s.do(close)
    s.sim.sched.clock.jumped -= 5
    assert (s.after(10), World.finished) == (None, [1, 2])


@horde.task_options(retry=retry_if_result(lambda result: result.status == 503))
def has_a_broken_policy():
    return work("paid")


def test_a_policy_that_raises_leaves_its_task_to_an_operator(workshop):
    s = workshop(hosts="a")
    s.start(has_a_broken_policy, **BOTH)
    assert (s.after(10), World.finished, s.problems()) == ([], ["paid"], ["horde_tasks"])
    assert "AttributeError" in s.tasks()[0].error


def reads_its_key():
    World.finished.append(horde.call("carts", (Worker, "ann"), Worker.notes()))


async def reads_its_key_async():
    call = aio.horde.call("carts", (Worker, "ann"), Worker.notes(), request_id=horde.task_id())
    World.finished.append(await call)


@pytest.mark.parametrize("function", [reads_its_key, reads_its_key_async])
def test_a_key_that_waits_for_its_deletion_answers_its_tasks_and_repeats(workshop, function):
    s = workshop()

    def close(notes):
        notes.append("old")
        horde.start_task(function)
        horde.start_task(work, "slow", 3)
        horde.delete("carts", (Worker, "ann"))
        return "closed"

    request = running(close)
    assert [s.once("a", request, timeout=1) for _ in range(2)] == ["closed"] * 2
    assert (s.after(4), World.finished) == (None, [["old"], "slow"])


def loses_its_run():
    (run,) = current().node.own(Hordes).by_name["carts"].task_runner.runs.values()
    process.exit(run.pids[0], "kill")
    work("orphan", 0.01)


def test_an_attempt_ends_with_the_process_that_keeps_its_time_limit(workshop):
    s = workshop(hosts="a")
    s.start(loses_its_run)
    assert (s.after(0.1), World.finished) == ([], [])


def test_requests_that_end_the_process_do_not_use_up_the_deliveries(workshop, batches):
    s = workshop(hosts="a")
    stop = running(lambda _: process.sleep(0.1) or Stop("normal", reply=None))

    def keep_stopping():
        while True:
            horde.call("carts", (Worker, "ann"), stop)

    s.start(Worker.note("due"), after=0.5)
    s.sim.call(A, process.spawn, keep_stopping)
    assert s.after(5) == ["due"]


@horde.task_options(timeout=0.2, stop=stop_after_attempt(1))
def blocks():
    World.callbacks[0]()


def test_a_function_whose_killed_attempts_keep_their_threads_waits(workshop, node, tmp_path):
    events = queue.SimpleQueue()
    unblock = threading.Event()
    World.callbacks += [lambda: [events.put("blocks"), unblock.wait()], lambda _: events.put("end")]

    def begin(_):
        for _ in range(2):
            horde.start_task(blocks, on_error=Worker.failed)
        horde.start_task(int, 1, then=Worker.do)

    store = f"sqlite:///{tmp_path}/keys.db"
    supervisor.start_link([horde.child_spec(name="carts", store=store, max_running_tasks=1)])
    horde.call("carts", (Worker, "ann"), running(begin))
    try:
        assert [events.get(timeout=30) for _ in range(2)] == ["blocks", "end"]
    finally:
        unblock.set()
    assert events.get(timeout=30) == "blocks"


@horde.task_options(stop=stop_after_attempt(1))
def is_refused():
    error = OSError("payment required")
    error.response = threading.Event()
    raise error


class Inspecting(Worker):
    @gen_server.request
    def refused(self, notes, error):
        notes.append(error.response.is_set())


def test_an_error_arrives_with_attributes_that_cannot_be_stored(workshop):
    s = workshop(Inspecting)
    s.start(is_refused, on_error=Inspecting.refused)
    assert s.after(1) == [False]


class Renamed(Worker):
    @formerly("refused")
    @gen_server.request
    def declined(self, notes, error):
        notes.append(error)


def test_a_timer_reaches_a_renamed_method(workshop, monkeypatch):
    s = workshop(Inspecting)
    s.start(Inspecting.refused("late"), after=1)
    monkeypatch.setattr(Inspecting, "_otpy_methods", Renamed._otpy_methods)
    assert s.after(2) == ["late"]
