"""A large array is sent from its own memory, and is still the array that it was at the send."""

import asyncio
import tracemalloc

import pytest

from otpy import GenServer, Ok, Reply, gen_server, process, self_pid
from otpy._distribution import lending
from otpy._distribution.fragments import MIN_FREE_MEMORY
from tests.helpers.nodes import cluster

pytestmark = pytest.mark.usefixtures("both_ways")

np = pytest.importorskip("numpy")
__all__ = ["cluster"]
ITEMS = 2_000_000


def send_and_change(dest, array):
    for number in (1, 2, 3):
        array[:] = number
        process.send(dest, ("array", array))
    array[:] = 0


async def send_and_change_on_a_loop(dest, array):
    array[:] = 1
    process.send(dest, ("array", array))
    array[:] = 0
    await asyncio.sleep(0)


@pytest.mark.parametrize("kind", ["thread", "green", "async"])
@pytest.mark.parametrize("slow", [False, True], ids=["fast peer", "slow peer"])
def test_the_sender_may_change_an_array_after_the_send(cluster, monkeypatch, kind, slow):
    monkeypatch.setattr(lending.Loan, "slowest_rate", 1e12 if slow else 1e5)
    a, b = cluster.start("ab").nodes.values()
    with b.attached():
        dest = self_pid()
        with a.attached():
            if kind == "async":
                process.spawn(send_and_change_on_a_loop, dest, np.zeros(ITEMS))
            else:
                process.spawn(send_and_change, dest, np.zeros(ITEMS), green=kind == "green")
        for number in (1,) if kind == "async" else (1, 2, 3):
            _, array = process.receive(tuple, timeout=30)
            assert (array == number).all()
            array[0] = 7  # it is writable


class Keeper(GenServer):
    def init(self, array):
        return Ok(array)

    def handle_call(self, request, from_, array):
        return Reply(array if request is None else float(request[-1]))


class GreenKeeper(Keeper, green=True):
    pass


@pytest.mark.parametrize("green", [False, True])
@pytest.mark.parametrize("way", ["request", "reply"])
def test_only_the_receiver_needs_memory_for_an_array(cluster, monkeypatch, way, green):
    monkeypatch.setattr(lending.Loan, "slowest_rate", 1e5)
    a, b = cluster.start("ab").nodes.values()
    array = np.arange(float(ITEMS))
    with b.attached():
        server = gen_server.start(GreenKeeper if green else Keeper, array)

    def ask(parent):
        answer = gen_server.call(server, array if way == "request" else None, 60)
        process.send(parent, [answer if way == "request" else answer[-1]])

    with a.attached():
        tracemalloc.start()
        try:
            process.spawn(ask, self_pid(), green=green)
            assert process.receive(list, timeout=60) == [ITEMS - 1]
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < 1.5 * array.nbytes + MIN_FREE_MEMORY  # the receiver checks that so much is free
