"""Which new workers a stopping worker waits for."""

import asyncio
import math

import pytest

from otpy import GenServer, Reply, horde, start_node, supervisor
from otpy.asgi import _successors
from otpy.discovery import LocalDirectory
from otpy.testing import eventually

WAIT = 60.0


class Cart(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(request)


@pytest.fixture
def workers(tmp_path, monkeypatch):
    """Return two connected nodes, of which the second belongs to a younger worker."""
    monkeypatch.setattr(_successors, "siblings", lambda since: {2})
    monkeypatch.setattr(_successors, "is_running", lambda pid: True)

    def start(pid):
        options = {"cookie": "c" * 32, "discovery": [LocalDirectory(tmp_path / "nodes")]}
        return start_node(f"web-{pid}@127.0.0.1", net_ticktime=WAIT, **options)

    with start(1) as old, start(2) as new:
        eventually(old.router.nodes, WAIT)
        yield old, new


def waits(successors):
    async def first_look():
        joined = asyncio.create_task(successors.joined(math.inf))
        await asyncio.sleep(0)
        return not joined.done()

    return asyncio.run(first_look())


def test_a_recycled_worker_does_not_wait_for_one_that_has_joined_already(workers):
    assert not waits(_successors.Successors(workers[0]))


def test_a_worker_waits_until_the_new_one_can_take_the_children_of_its_horde(workers):
    old, new = workers
    successors = _successors.Successors(old)
    with old.attached():
        supervisor.start_link([horde.child_spec(name="carts")])
        horde.call("carts", (Cart, "ann"), "tea", WAIT)
        assert waits(successors)
        with new.attached():
            supervisor.start_link([horde.child_spec(name="carts")])
            eventually(lambda: not waits(successors), WAIT)
