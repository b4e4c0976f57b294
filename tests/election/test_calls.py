"""``election.call`` reaches the leader of any election, and waits through a change of leaders."""

import asyncio

import pytest

from otpy import NotHandled, aio, process, supervisor
from otpy import election as elections
from otpy.election import Memory, MemoryServer
from otpy.testing import eventually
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
