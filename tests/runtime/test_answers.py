"""The search for an answer in a long mailbox: what it finds, and what it costs."""

import sys
from itertools import count
from random import Random
from unittest.mock import patch

import pytest

from otpy import (
    CallExit,
    Down,
    Exit,
    GenServer,
    Node,
    NoReply,
    Reply,
    aio,
    erpc,
    gen_server,
    process,
    self_pid,
    task,
    task_supervisor,
)
from otpy._runtime import _answer_index
from otpy._runtime._answer_index import Cursor
from otpy._runtime._current import current
from otpy._runtime.mailbox import hold, put_back, queued, take_all
from otpy._runtime.waiting import take_answer
from otpy.terms.messages import Response
from tests.helpers.work import counted
from tests.runtime.limited import suspended

WAIT = 30
BACKLOG = 5000


class Echo(GenServer, green=True):
    def handle_call(self, request, from_, state):
        return NoReply(state) if request == "never" else Reply(request)


def fill(messages):
    current().put_many([*messages])


def started():
    return task.async_(int, green=True)


def endless():
    return task.async_(process.receive, green=True)


def ask(request):
    return gen_server.send_request("echo", request)


def crash():
    process.flag(trap_exit=True)
    with pytest.raises(CallExit):
        task.await_(task.async_(process.exit, "shutdown", green=True), WAIT)


def flush_down():
    _, ref = process.spawn_monitor(int, green=True)
    task.await_(started(), WAIT)
    process.demonitor(ref, flush=True)


def receive_in_between():
    one = started()
    process.receive()
    process.receive(int, where=lambda number: number % 2)
    task.await_(one, WAIT)


JOBS = {
    "await_": lambda: task.await_(started(), WAIT),
    "await_many": lambda: task.await_many([started(), task.completed(1)], WAIT),
    "yield_many": lambda: task.yield_many([started(), started()], WAIT),
    "yield_ and shutdown": lambda: task.yield_(one := endless(), 0) or task.shutdown(one),
    "ignore": lambda: task.ignore(started()),
    "supervised": lambda: task.await_(task_supervisor.async_nolink("tasks", int), WAIT),
    "crash": crash,
    "request": lambda: gen_server.receive_response(ask(1), WAIT),
    "request given up": lambda: gen_server.receive_response(ask("never"), 0),
    "erpc": lambda: erpc.receive_response(erpc.send_request(self_pid().node, int), WAIT),
    "demonitor": flush_down,
    "receive in between": receive_in_between,
}


@pytest.mark.parametrize("is_limited", [False, True])
@pytest.mark.parametrize("job", JOBS.values(), ids=JOBS)
def test_a_job_does_not_read_the_backlog_again(node, job, is_limited):
    gen_server.start_link(Echo, None, name="echo")
    task_supervisor.start_link(name="tasks")

    def steps():
        if is_limited:
            process.limit_mailbox(2 * BACKLOG)
        for number in range(BACKLOG):
            process.send(self_pid(), number)
        task.await_(started(), WAIT)
        with counted() as work:
            job()
        return work.steps

    assert task.await_(task.async_(steps), WAIT) < BACKLOG


class Thread(GenServer):
    """Starts a task in each job, and awaits it in the next. Replies with its latest task."""

    def handle_cast(self, request, earlier):
        task.await_(earlier or started(), WAIT)
        return NoReply(started())

    def handle_call(self, request, from_, earlier):
        return Reply(earlier)

    def handle_info(self, message, earlier):
        pass


class Green(Thread, green=True):
    pass


class Async(Thread):
    async def handle_cast(self, request, earlier):
        await aio.task.await_(earlier or started(), WAIT)
        return NoReply(started())


@pytest.mark.parametrize("cls", [Thread, Green, Async])
def test_a_server_reads_its_backlog_only_once(node, cls):
    server = gen_server.start_link(cls, None)
    with patch.object(_answer_index, "key_of", wraps=_answer_index.key_of) as key_of:
        with suspended(server):
            for _ in range(200):
                gen_server.cast(server, "job")
            last = gen_server.send_request(server, "last")
        assert gen_server.receive_response(last, WAIT)[0] == "reply"
    assert 200 < key_of.call_count < 20 * 200


def await_in_reverse(tasks):
    for one in reversed(tasks):
        task.await_(one, WAIT)


def await_shuffled(tasks):
    await_in_reverse(Random(1).sample(tasks, len(tasks)))


def await_later_half_first(tasks):
    middle = len(tasks) // 2
    task.await_many(tasks[middle:], WAIT)
    task.yield_many(tasks[:middle], WAIT)


@pytest.mark.parametrize("collect", [await_in_reverse, await_shuffled, await_later_half_first])
def test_many_results_cost_the_same_each_in_any_order(node, collect):
    def steps_for_each(number):
        tasks = [task.completed(one) for one in range(number)]
        with counted() as work:
            collect(tasks)
        return work.steps / number

    assert steps_for_each(1000) < 1.3 * steps_for_each(100)


def test_a_collection_costs_the_same_for_each_answer_behind_another(node):
    gen_server.start_link(Echo, None, name="echo")

    def steps_for_each(number):
        other, mine = gen_server.reqids_new(), gen_server.reqids_new()
        for requests in (other, mine):
            for label in range(number):
                gen_server.send_request("echo", label, label, requests)
        gen_server.call("echo", None, WAIT)
        with counted() as work:
            labels = [gen_server.receive_response(mine, WAIT)[1] for _ in range(number)]
        assert labels == [*range(number)]
        return work.steps / number

    assert steps_for_each(1000) < 1.3 * steps_for_each(100)


def test_a_collection_finds_the_old_answer_of_a_request_that_is_added_late(node):
    gen_server.start_link(Echo, None, name="echo")
    fill(range(100))
    early, requests = ask("early"), gen_server.reqids_new()
    for label in range(3):
        gen_server.send_request("echo", label, label, requests)
    gen_server.call("echo", None, WAIT)
    assert gen_server.receive_response(requests, 0)[1] == 0
    gen_server.reqids_add(early, "early", requests)
    assert gen_server.receive_response(requests, 0)[1] == "early"


def test_a_result_that_the_process_has_sent_to_itself_again_is_found(node):
    fill(range(100))
    one = task.completed("result")
    task.await_(started(), WAIT)
    process.send(self_pid(), process.receive(tuple))
    assert task.await_(one, 0) == "result"


def test_the_index_is_dropped_with_the_backlog(node):
    fill(range(100))
    task.await_(task.completed(1))
    assert current().answers is not None
    assert [process.receive() for _ in range(100)] == [*range(100)]
    process.send(self_pid(), "next")
    assert current().answers is None


def key_in(message):
    if isinstance(message, int):
        return None
    if isinstance(message, tuple):
        return message[0]
    return message.pid if isinstance(message, Exit) else message.ref


def first_match(keys, types):
    waiting = queued(current())
    return next((one for one in waiting if isinstance(one, types) and key_in(one) in keys), None)


@pytest.mark.parametrize("overflow", [None, "refuse", "drop_oldest"])
def test_the_index_finds_what_a_search_from_the_front_finds(overflow):
    def shuffle_mailbox(seed):
        random, me, numbers = Random(seed), current(), count()
        keys = [self_pid(), *(process.make_ref() for _ in range(12))]
        lasting, cursor = keys[1:5], Cursor()
        if overflow:
            process.limit_mailbox(25, overflow)

        def message():
            ref, n = random.choice(keys[1:]), next(numbers)
            answers = (ref, n), Down(ref, me.pid, n), Response(ref, True, n), Exit(me.pid, n)
            return random.choice([*answers, n, n, n])

        def take(keys, cursor=None):
            types = random.choice([(tuple, Down), (Response,), (Down, Exit)])
            expected = first_match(keys, types)
            others = [one for one in queued(me) if one is not expected]
            assert take_answer(me, keys, types, cursor) is expected, f"seed {seed}"
            assert queued(me) == others, f"seed {seed}"

        def receive_any():
            wanted = random.choice(queued(me))
            process.receive(where=lambda one: one is wanted)

        def suspend():
            for _ in range(min(3, len(me.mailbox))):
                hold(me, me.next_item())
            put_back(me)

        steps = {
            lambda: process.send(me.pid, message()): 30,
            lambda: fill([message(), message()]): 3,
            lambda: me.put_first([message()]): 3,
            lambda: take(random.sample(keys, random.choice([1, 1, 3]))): 15,
            lambda: take(lasting, cursor): 6,
            me.next_item: 8,
            process.receive: 4,
            receive_any: 5,
            suspend: 1,
            lambda: take_all(me, lambda one: isinstance(one, int) and not one % 5): 1,
        }
        for step in random.choices([*steps], [*steps.values()], k=400):
            if not me.mailbox:
                fill(message() for _ in range(20))
            step()

    with Node() as node:
        for seed in range(15):
            node.run(shuffle_mailbox, seed)


INTERRUPTIONS = {
    "send": lambda refs: process.send(self_pid(), "late"),
    "receive": lambda refs: process.receive(),
    "search": lambda refs: take_answer(current(), refs[1:2], (tuple,)),
    "vain search": lambda refs: take_answer(current(), refs[1:2], (Down,)),
}


@pytest.mark.parametrize("action", INTERRUPTIONS.values(), ids=INTERRUPTIONS)
def test_a_signal_handler_may_use_the_mailbox_at_any_point_of_a_search(action):
    def search(point):
        me, refs, points = current(), [process.make_ref() for _ in range(5)], count()
        fill(["spare", *[(ref, "result") for ref in refs[:3]], *range(10)])
        take_answer(me, refs[:1], (Down,))
        fill([*range(3), *[(ref, "result") for ref in refs[3:]]])

        def interrupt(frame, event, argument):
            # Python runs a handler when a function begins, or when one of C has returned.
            if event in ("call", "c_return") and next(points) == point:
                action(refs)

        sys.setprofile(interrupt)
        try:
            found = take_answer(me, refs[2:3], (tuple,))
        finally:
            sys.setprofile(None)
        assert found == (refs[2], "result"), point
        for ref in refs:
            expected = first_match([ref], tuple)
            assert take_answer(me, [ref], (tuple,)) is expected, point
        assert [one for one in queued(me) if type(one) is int] == [*range(10), *range(3)]
        return next(points) > point

    with Node() as node:
        point = 0
        while node.run(search, point):
            point += 1
    assert point > 30
