"""A stop ends a worker that waits for its next job, and lets a call finish that is under way."""

import asyncio

import pytest

from otpy import (
    At,
    GenServer,
    GenStatem,
    NoReply,
    Ok,
    Reply,
    aio,
    gen_server,
    gen_statem,
    pool,
    process,
    self_pid,
    supervisor,
    task,
    task_supervisor,
)
from otpy.testing import eventually
from tests.helpers.simulations import begin
from tests.helpers.simulations import simulated as simulated

A, B = "a@sim", "b@sim"
CHARGE_TIME = 3.0  # seconds


class Queue(GenServer, name="callee"):
    def handle_call(self, request, from_, state):
        return NoReply()


class PollingQueue(Queue):
    def init(self, arg):
        task.start_link(process.sleep, 1e6)
        return Ok(self.handle_info("poll", None))

    def handle_info(self, message, state):
        process.send_after(self_pid(), "poll", 1)


class Worker(GenServer):
    def init(self, arg):
        self.callee, self.answers = arg
        return Ok(None, continue_="work")

    def handle_continue(self, arg, state):
        self.answers.append(gen_server.call(self.callee, "next", timeout=None))


class AsyncWorker(Worker):
    async def handle_continue(self, arg, state):
        self.answers.append(await aio.call(self.callee, "next", timeout=None))


class GreenWorker(Worker, green=True):
    pass


class IsolatedWorker(Worker, isolated=True):
    pass


def workers(kind, count, callee="callee"):
    return [supervisor.child_spec((kind, (callee, [])), id=n) for n in range(count)]


def seconds_to_stop(sim):
    began = sim.elapsed
    sim.call(A, supervisor.stop, "tree")
    return sim.elapsed - began


@pytest.mark.parametrize("kind", [Worker, AsyncWorker])
@pytest.mark.parametrize(("queue", "place"), [(Queue, A), (PollingQueue, A), (Queue, B)])
def test_idle_workers_share_one_short_wait(simulated, kind, queue, place):
    sim = simulated(2)
    sim.call(place, gen_server.start, queue, None)
    begin(sim, A, *workers(kind, 20, At("callee", place)))
    assert seconds_to_stop(sim) < 2


def test_they_do_not_hold_up_a_restart_of_all(simulated):
    sim = simulated(1)
    begin(sim, A, Queue, *workers(Worker, 4), GenServer, strategy="one_for_all")
    queue = sim.call(A, process.whereis, "callee")
    sim.call(A, lambda: process.exit(supervisor.which_children("tree")[0].pid, "boom"))
    sim.let_pass(1)
    assert sim.call(A, process.whereis, "callee") not in (None, queue)


def test_real_workers_of_every_kind_end(node):
    kinds = (Worker, GreenWorker, AsyncWorker, IsolatedWorker)
    children = [supervisor.child_spec((one, ("callee", [])), shutdown="infinity") for one in kinds]
    tree = supervisor.start_link([Queue, *children])
    eventually(lambda: len(node.procs[process.whereis("callee")].deferred or ()) == len(kinds))
    supervisor.stop(tree, timeout=30)
    assert process.whereis("callee") is None


def charge(from_, seconds=CHARGE_TIME):
    process.sleep(seconds)
    gen_server.reply(from_, "charged")


class Handling(GenServer):
    def handle_call(self, request, from_, state):
        process.sleep(CHARGE_TIME)
        return Reply("charged")


class Later(Queue):
    def handle_call(self, request, from_, how):
        result = how(from_)
        self.from_ = from_
        return result if isinstance(result, NoReply) else NoReply()

    def handle_continue(self, from_, how):
        charge(from_)

    def handle_info(self, message, how):
        gen_server.reply(self.from_, "charged")


class InAsyncio(Queue):
    async def handle_call(self, request, from_, state):
        self.task = asyncio.create_task(self.charge(from_))
        return NoReply()

    async def charge(self, from_):
        await asyncio.sleep(CHARGE_TIME)
        gen_server.reply(from_, "charged")


class Machine(GenStatem, name="callee", callback_mode="handle_event_function"):
    def init(self, arg):
        return gen_statem.Ok("on", None)

    def handle_event(self, kind, content, state, data):
        if content == "next":
            return gen_statem.KeepStateAndData(
                [gen_statem.SetStateTimeout(CHARGE_TIME, kind.from_)]
            )
        return gen_statem.KeepStateAndData([gen_statem.Reply(content, "charged")])


class Bank(Handling, name="bank"):
    def handle_cast(self, from_, state):
        charge(from_)


CALLEES = {
    "callback": type("Named", (Handling,), {}, name="callee"),
    "pool": pool.child_spec(Handling, size=1, name="callee"),
    "continuation": (Later, lambda from_: NoReply(continue_=from_)),
    "task": (Later, lambda from_: task.start(charge, from_)),
    "supervised task": (Later, lambda from_: task_supervisor.start_child("tasks", charge, from_)),
    "timer": (Later, lambda _: process.send_after(self_pid(), "flush", CHARGE_TIME)),
    "timeout": (Later, lambda _: NoReply(timeout=CHARGE_TIME)),
    "request": (Later, lambda _: gen_server.send_request("bank", "charge")),
    "asyncio": InAsyncio,
    "state machine": Machine,
}


def answers_after_a_stop(sim, kind, callee, place=A):
    answers = []

    def serve():
        task_supervisor.start_link(name="tasks")
        supervisor.start_link([Bank, callee])
        process.sleep(1e6)

    sim.call(place, process.spawn, serve)
    sim.let_pass(0.1)
    begin(sim, A, (kind, (At("callee", place), answers)))
    seconds_to_stop(sim)
    return answers


@pytest.mark.parametrize("place", [A, B])
@pytest.mark.parametrize("callee", CALLEES)
def test_a_call_that_its_callee_works_on_finishes(simulated, callee, place):
    assert answers_after_a_stop(simulated(2), Worker, CALLEES[callee], place) == ["charged"]


class Ticking(Worker, every=60):
    def handle_continue(self, arg, state):
        pass

    def handle_tick(self, state):
        super().handle_continue(None, state)


class Timed(Worker):
    def handle_continue(self, arg, state):
        self.answers.append(gen_server.call(self.callee, "next", timeout=60))


class Owing(Worker):
    def handle_continue(self, arg, state):
        process.spawn(gen_server.call, self_pid(), "pay")

    def handle_call(self, request, from_, state):
        return Reply(super().handle_continue(None, state))


@pytest.mark.parametrize("kind", [Ticking, Timed, Owing])
def test_only_a_worker_is_ended_although_the_callee_looks_idle(simulated, kind):
    forwarding = (Later, lambda from_: gen_server.cast("bank", from_))
    assert answers_after_a_stop(simulated(1), kind, forwarding) == ["charged"]


def test_a_call_that_is_passed_on_unseen_finishes_if_it_is_quick(simulated):
    sim, answers = simulated(1), []
    calls = []
    begin(sim, A, (Later, calls.append), (Worker, ("callee", answers)))
    sim.call(A, process.spawn, charge, calls[0], 0.4)
    seconds_to_stop(sim)
    assert answers == ["charged"]
