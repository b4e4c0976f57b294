"""``election.call`` reaches the leader of any election, and waits through a change of leaders."""

import asyncio

import pytest

from otpy import (
    Global,
    NoReply,
    NotHandled,
    StoreError,
    aio,
    gen_server,
    global_,
    process,
    supervisor,
)
from otpy import election as elections
from otpy.election import Memory, MemoryServer
from otpy.election._memory import MemoryStore
from otpy.testing import ClusterSimulation, Simulation, eventually
from tests.election.leader_suite import Counter, test_every_request_is_handled_once_and_by_a_leader

__all__ = ["test_every_request_is_handled_once_and_by_a_leader"]


def test_a_leader_in_a_pause_lets_another_lead(nodes, election, start):
    kind = type("Job", (Counter,), {}, election=election, backoff=600.0)
    with nodes[0].attached():
        top = supervisor.start_link([(kind, [])], strategy="one_for_one")
        first = elections.call(kind, "who", 60.0)
        second = start(nodes[1], kind, [])
        process.exit(first, "crash")
        eventually(lambda: supervisor.which_children(top)[0].pid == "restarting")
        assert elections.call(kind, "who", 60.0) == second


def test_a_coroutine_waits_for_the_first_leader(node):
    kind = type("Job", (Counter,), {}, election=Memory("job", MemoryServer()))

    async def main():
        async with aio.attached(node):
            with pytest.raises(NotHandled, match=r"timeout in election\.call"):
                await aio.election.call(kind, "early", 0.01)
            call = asyncio.create_task(aio.election.call(kind, "who", 30.0))
            pid = await aio.start(kind, [])
            assert await call == pid
            await aio.stop(pid)

    asyncio.run(main())


def test_calls_to_a_known_leader_do_not_ask_the_store(monkeypatch):
    sim, lookups, holder = Simulation(1), [], MemoryStore.holder
    kind = type("Job", (Counter,), {}, election=Memory("job", MemoryServer(sim.sched.clock.now)))
    monkeypatch.setattr(MemoryStore, "holder", lambda *args: lookups.append(args) or holder(*args))

    def main():
        pid = gen_server.start(kind, [])
        for _ in range(3):
            assert elections.call(kind, "who") == pid
            process.sleep(1.0)

    sim.run(main)
    assert len(lookups) == 1


def test_a_lookup_asks_no_further_server_when_its_time_is_over(monkeypatch):
    def fails_late(store, timeout):
        process.sleep(1.5)
        raise StoreError("the first server is overloaded")

    monkeypatch.setattr(MemoryStore, "server_count", lambda store: 2)
    monkeypatch.setattr(MemoryStore, "holder", fails_late)
    with pytest.raises(StoreError, match="the first server is overloaded"):
        Simulation(1).run(lambda: elections.leader(Memory("job"), timeout=1.0))


def test_a_standby_that_takes_over_may_put_off_a_reply_until_it_is_elected(monkeypatch):
    sim, acquire = ClusterSimulation(1, ("a@sim",)), MemoryStore.acquire
    monkeypatch.setattr(MemoryStore, "acquire", lambda *args: process.sleep(1.0) or acquire(*args))

    class Patient(Counter, election=Memory("job", MemoryServer(sim.sched.clock.now))):
        @classmethod
        def start_link(cls, callers):
            return gen_server.start_link(cls, callers, name=Global("job"))

        def handle_call(self, request, from_, callers):
            callers.append(from_)
            return NoReply()

        def elected(self, callers, lease):
            gen_server.reply(callers.pop(), "elected")

    def main():
        first = process.spawn(process.receive)
        global_.register_name("job", first)
        top = supervisor.start_link([(Patient, [])], strategy="one_for_one")
        process.exit(first, "kill")
        process.sleep(0.5)
        return gen_server.call(supervisor.which_children(top)[0].pid, "state")

    assert sim.call("a@sim", main) == "elected"
    sim.close()
