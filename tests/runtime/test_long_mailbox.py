"""A long mailbox: the cost of a search and of its length, its warning, and concurrent reads."""

from collections import deque

import pytest

from otpy import Down, Node, aio, gen_server, process, self_pid, sys, task
from otpy._runtime._current import current
from otpy._runtime._watch import vitals
from otpy._simulation.scheduler import Simulation
from otpy.testing import capture_log, eventually
from tests.helpers.work import counted, fewest_steps
from tests.runtime.limited import SERVERS, Thread, got, length, paused, suspended

WAITING = 20_000


class Counted(deque):
    """A mailbox that counts how often it is entered: a deque walks to a place in its middle."""

    entered = 0

    def __getitem__(self, place):
        self.entered += 1
        return super().__getitem__(place)

    def __iter__(self):
        self.entered += 1
        return super().__iter__()


def test_a_receive_enters_a_long_mailbox_a_few_times_only(node):
    me = current()
    me.mailbox = Counted(range(WAITING))
    process.send(self_pid(), "wanted")
    assert process.receive(str) == "wanted"
    assert me.mailbox.entered < 200
    assert list(me.mailbox) == list(range(WAITING))


def test_messages_stay_in_order_when_the_condition_itself_receives(node):
    for number in range(200):
        process.send(self_pid(), number)

    taken = []

    def once(number):
        if number == 150 and not taken:
            taken.append(process.receive(int, where=lambda one: one == 3, timeout=0))
        return number == 160

    assert process.receive(int, where=once) == 160
    left = [process.receive(int) for _ in range(198)]
    assert left == [number for number in range(200) if number not in (3, 160)]


@pytest.mark.parametrize("halted", [paused, suspended])
def test_the_length_of_a_mailbox_is_read_in_constant_time(node, halted):
    pid, steps = gen_server.start_link(Thread, None), []
    with halted(pid):
        for total in (10, WAITING):
            for _ in range(total - length(pid)):
                gen_server.cast(pid, None)
            if halted is suspended:
                sys.get_state(pid)
            steps.append(fewest_steps(length, pid))
            assert length(pid) == total
    assert steps[1] < steps[0] + WAITING // 50  # a copy takes a step for 32 messages


@pytest.mark.parametrize("overflow", ["refuse", "drop_oldest"])
def test_a_send_to_a_full_mailbox_costs_the_same_whatever_its_limit(overflow):
    def steps(limit):
        process.limit_mailbox(limit, overflow)
        for number in range(limit + 1):
            process.send(self_pid(), number)
        with counted() as work:
            process.send(self_pid(), None)
        return work.steps

    with Node() as node:
        assert node.run(steps, 2_000) == node.run(steps, 10)


def warnings_of_checks(count, meanwhile=lambda: None):
    """Return the lines that so many checks of all queues log, in a simulation."""
    node = current().node
    node.vitals._next_record = float("inf")  # a record reads a file
    with capture_log() as log:
        for _ in range(count):
            while node.vitals.check(node.clock.now(), lambda job: job()) == vitals.READ_PAUSE:
                pass
            meanwhile()
            process.sleep(vitals.CHECK_INTERVAL)
    return log.text.splitlines()


@pytest.mark.parametrize("halted", [paused, suspended])
@pytest.mark.parametrize(
    ("send", "message", "named"),
    [
        (gen_server.cast, ("login", "a password"), "cast ('login', ...)"),
        (process.send, "tick", "message 'tick'"),
        (gen_server.send_request, "a secret sentence", "call of type str"),
    ],
)
def test_a_long_mailbox_is_warned_of_once_with_its_commonest_message(halted, send, message, named):
    def body():
        pid = gen_server.start(Thread, None, name="sink")
        with halted(pid):
            for number in range(vitals.LONG_QUEUE):
                send(pid, message if number % 4 else number)
            if halted is suspended:
                sys.get_state(pid)
            return warnings_of_checks(3)

    (line,) = Simulation(1).run(body)
    assert f"'sink' ({Thread.__module__}.Thread.init) has 1000 messages" in line
    assert f"the commonest is {named} (75%)" in line


@pytest.mark.parametrize("is_limited", [True, False])
def test_neither_a_mailbox_within_its_limit_nor_a_burst_is_warned_of(is_limited):
    def body():
        if is_limited:
            process.limit_mailbox(vitals.LONG_QUEUE)
        for number in range(vitals.LONG_QUEUE):
            process.send(self_pid(), number)
        return warnings_of_checks(1, int if is_limited else process.receive)

    assert Simulation(1).run(body) == []


@pytest.mark.parametrize("cls", SERVERS.values(), ids=SERVERS)
def test_a_mailbox_can_be_read_while_its_process_takes_from_it(node, eager_switching, cls):
    async def read_until_empty():  # a coroutine does not wait for a green process's thread
        while messages := process.info(pid, "messages")["messages"]:
            numbers = [one for one in messages if type(one) is not Down]  # that of ``paused``
            assert numbers[-1:] in ([WAITING - 1], [])
            await aio.sleep(0)

    pid = gen_server.start_link(cls, None)
    with paused(pid):
        for number in range(WAITING):
            process.send(pid, number)
        eventually(lambda: length(pid) == WAITING)
    task.await_(task.async_(read_until_empty), 60)
    assert len(got(pid)) == WAITING


def test_a_process_that_is_killed_while_it_takes_messages_sends_its_down(node, eager_switching):
    for _ in range(10):
        pid, ref = gen_server.start_monitor(Thread, None)
        with paused(pid):
            node.procs[pid].put_many([None] * WAITING)
        eventually(lambda pid=pid: length(pid) < WAITING)
        process.exit(pid, "kill")
        assert process.receive(Down, timeout=30) == Down(ref, pid, "killed")
