"""``election.call`` reaches the leader of any election, and waits through a change of leaders."""

import asyncio

import pytest

from otpy import NotHandled, Ok, Reply, aio, gen_server, process, self_pid, supervisor, task
from otpy import election as elections
from otpy.election import Leader, Memory, MemoryServer
from otpy.testing import eventually


class Counter(Leader):
    def init(self, handled):
        self.leads = False
        return Ok(handled)

    def elected(self, handled, lease):
        self.leads = True

    def surrendered(self, handled):
        self.leads = False

    def handle_call(self, request, from_, handled):
        handled.append((request, self.leads))
        return Reply(self_pid())


def test_every_request_is_handled_once_and_by_a_leader(nodes, election, start):
    kind, handled, done = type("Job", (Counter,), {}, election=election), [], []

    def keep_calling():
        leaders = []
        while not done:
            leaders.append(elections.call(kind, len(leaders), 60.0))
        return leaders

    def served_by(pid):
        with nodes[0].attached():
            eventually(lambda: elections.call(election, "who", 60.0) == pid)

    first = start(nodes[0], kind, handled)
    served_by(first)
    second = start(nodes[1], kind, handled)
    with nodes[1].attached():
        caller = task.async_(keep_calling)
        eventually(lambda: (3, True) in handled)
        with nodes[0].attached():
            elections.resign(first)
        served_by(second)
        gen_server.stop(second)
        served_by(first)
        done.append(True)
        leaders = task.await_(caller, 60.0)
    assert [one for one in handled if one[0] != "who"] == [(n, True) for n in range(len(leaders))]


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
