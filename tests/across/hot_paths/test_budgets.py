"""Each hot path has a budget: so many calls of otpy's functions for one operation.

A budget is about a tenth above the count with each thread waiting for its next message, which is
the most that the order of threads can cause. Raise one only for work that a guarantee needs.
"""

import asyncio
import logging
from contextlib import nullcontext

import pytest

from otpy import (
    NoReply,
    Pid,
    aio,
    ets,
    gen_server,
    gen_stage,
    horde,
    pool,
    process,
    ra,
    self_pid,
    supervisor,
    task,
)
from otpy.cron import Cron, MemoryLedger
from otpy.testing import Simulation
from tests.across.hot_paths.counting import Calls
from tests.devtools.benchmarks.key_costs_ends import Count
from tests.devtools.benchmarks.peers import Async, Green, Thread
from tests.devtools.benchmarks.restarts import Boss, Phoenix
from tests.devtools.benchmarks.stages import DEMAND, Sink, Source
from tests.helpers.peer_forks import fork_server as fork_server
from tests.helpers.peer_forks import forks as forks
from tests.helpers.simulations import node_names
from tests.helpers.simulations import simulated as simulated
from tests.peer.servers import Server

pytestmark = pytest.mark.otpy_leaves_processes

REQUEST = ("get", "key")
PATIENCE = 60.0  # seconds


@pytest.fixture(autouse=True)  # so that it precedes the threads of the node
def calls():
    with Calls() as watching:
        yield watching


def run(body, green=True):
    task.await_(task.async_(body, green=green), PATIENCE)


def call_often(calls, server):
    for _ in calls.steps():
        gen_server.call(server, REQUEST, PATIENCE)


async def await_often(calls, server, attached=False):
    async with aio.attached() if attached else nullcontext():
        for _ in calls.steps():
            await aio.call(server, REQUEST, PATIENCE)


@pytest.mark.parametrize(("kind", "budget"), [(Green, 16), (Thread, 30)])
def test_a_call(calls, node, kind, budget):
    server = gen_server.start(kind, 0)
    run(lambda: call_often(calls, server), green=kind is Green)
    calls.check(budget)


def test_a_call_between_async_processes(calls, node):
    task.await_(task.async_(await_often, calls, gen_server.start(Async, 0)), PATIENCE)
    calls.check(38)


@pytest.mark.parametrize(
    ("kind", "attached", "budget"), [(Thread, True, 35), (Thread, False, 73), (Green, False, 87)]
)
def test_a_call_from_a_coroutine(calls, node, kind, attached, budget):
    asyncio.run(await_often(calls, gen_server.start(kind, 0), attached))
    calls.check(budget)


def test_ten_casts_and_a_call(calls, node):
    def body():
        server = gen_server.start(Green, 0)
        for _ in calls.steps():
            for _ in range(10):
                gen_server.cast(server, REQUEST)
            gen_server.call(server, REQUEST, PATIENCE)

    run(body)
    calls.check(49)


@pytest.mark.parametrize(("kind", "budget"), [(Green, 118), (Thread, 150), (Async, 166)])
def test_a_start_and_a_stop(calls, node, kind, budget):
    def body():
        for _ in calls.steps():
            gen_server.stop(gen_server.start_link(kind, 0))

    run(body, green=kind is Green)
    calls.check(budget)


def test_a_restart(calls, node, caplog):
    def body():
        supervisor.start_link(Boss, (Phoenix, self_pid()), green=True)
        for _ in calls.steps():
            gen_server.cast(process.receive(Pid), "crash")

    with caplog.at_level(logging.CRITICAL, "otpy"):
        run(body)
    calls.check(265)


def test_a_task(calls, node):
    def body():
        for _ in calls.steps():
            run(int)

    run(body)
    calls.check(118)


def test_a_batch_of_events_between_stages(calls, node):
    steps = calls.steps()

    class Counting(Sink):
        def handle_events(self, events, from_, state):
            if next(steps, None) is None:
                process.exit("normal")
            return NoReply()

    source = gen_stage.start(Source, 0)
    process.monitor(gen_stage.start(Counting, (self_pid(), 0, source, {"max_demand": DEMAND})))
    process.receive(timeout=PATIENCE)
    calls.check(19)


def test_an_insert_a_count_and_a_lookup_in_a_table(calls, node):
    def body():
        ets.new("counts", named_table=True, access="public")
        for _ in calls.steps():
            ets.insert("counts", ("key", 0))
            ets.update_counter("counts", "key", 1)
            ets.lookup("counts", "key")

    run(body)
    calls.check(8)


def test_a_call_to_an_isolated_server(calls, forks):
    call_often(calls, gen_server.start_link(Server, None))
    calls.check(68)


def test_a_call_to_a_pool(calls, forks):
    call_often(calls, pool.start_link(Server, size=1))
    calls.check(152)


def test_a_call_to_a_pool_from_a_coroutine(calls, forks):
    asyncio.run(await_often(calls, pool.start_link(Server, size=1)))
    calls.check(191)


def test_a_run_of_cron(calls):
    def body():
        me = self_pid()
        crontab = [("* * * * *", lambda: process.send(me, "ran"), {"name": "job"})]
        options = {"crontab": crontab, "ledger": MemoryLedger(), "poll": 1e5, "claim_time": 1e6}
        supervisor.start_link([(Cron, options)])
        for _ in calls.steps():
            process.receive(str)

    Simulation(1).run(body, limit=1e5)
    calls.check(700)


def test_a_call_to_a_local_key(calls, node):
    def body():
        for _ in calls.steps():
            horde.call("keys", (Count, "key"), 1, PATIENCE)

    supervisor.start_link([horde.child_spec(name="keys")])
    run(body)
    calls.check(23)


@pytest.mark.parametrize(("nodes", "budget"), [(3, 630), (6, 760)])
def test_a_new_key(calls, simulated, nodes, budget):
    def body():
        for key, _ in enumerate(calls.steps()):
            horde.call("keys", (Count, key), 1, PATIENCE)

    spec = horde.child_spec(name="keys", recover_keys=False)
    sim = simulated(nodes, lambda: supervisor.start_link([spec]))
    sim.let_pass(5.0)
    sim.call("a@sim", body)
    calls.check(budget)


class Sum(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, state


def test_a_write_to_three_members_of_raft(calls, simulated):
    def body():
        for _ in calls.steps():
            ra.process_command("sum", 1)

    spec = ra.ClusterSpec("sum", Sum, node_names(3))
    sim = simulated(3, lambda: ra.start_link("data", clusters=[spec]))
    sim.let_pass(5.0)
    leader = sim.call("a@sim", ra.process_command, "sum", 0).leader
    sim.call(leader, body)
    calls.check(1380)
