"""A message of 100 MB between two OS processes is nobody else's delay."""

from collections.abc import Iterator
from typing import Any

import pytest

from otpy import At, GenServer, NoReply, Ok, Pid, Reply, gen_server, process, self_pid, start_node
from otpy import node as nodes
from otpy.testing import Cluster, eventually
from otpy.testing._fork_server import ForkServer

pytestmark = pytest.mark.usefixtures("both_ways")

HERE, FAR = "here@127.0.0.1", "a@127.0.0.1"
SINK, SMALL = At("sink", FAR), At("small", FAR)
LARGE = 100_000_000  # bytes
ROUNDS = 3  # the best one counts: the machine may be slow for a while, a queue is always
MANY = 10  # calls there is time for, if none of them waits until the large message is out
CALL_TIMEOUT = 60.0


class Sink(GenServer[None], green=True):
    """Tells who sent it something how long that was."""

    def init(self, arg: None, /) -> Ok[None]:
        return Ok(arg)

    def handle_info(self, message: tuple[Pid, bytes], state: None) -> NoReply[None]:
        sender, data = message
        process.send(sender, ("arrived", len(data)))
        return NoReply()


class Small(GenServer[int], green=True):
    """Counts how often it is called."""

    def init(self, arg: int, /) -> Ok[int]:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: int) -> Reply[int]:
        return Reply(state, state + 1)


def open_ends() -> None:
    """Run there."""
    gen_server.start(Sink, None, name="sink")
    gen_server.start(Small, 0, name="small")


@pytest.fixture
def far(otpy_fork_server: ForkServer) -> Iterator[Cluster]:
    """Another program with both servers; the test is a process of a node here."""
    with (
        Cluster(1, modules=[__name__], forks=otpy_fork_server) as c,
        start_node(HERE, cookie=c.cookie, directory=c.directory) as node,
        node.attached(),
    ):
        eventually(lambda: nodes.list_() == [FAR])
        c.call("a", open_ends)
        yield c


def calls_beside(data: bytes) -> int:
    """Send a message; return how many small calls are answered until it has arrived."""
    here = self_pid()
    process.spawn(process.send, SINK, (here, data))
    calls = 0
    while process.info(here, "messages") == {"messages": []}:
        gen_server.call(SMALL, "count", timeout=CALL_TIMEOUT)
        calls += 1
    assert process.receive(tuple, timeout=0) == ("arrived", LARGE)
    return calls


def test_100_mb_on_their_way_do_not_delay_small_calls(far: Cluster) -> None:
    """The benchmark ``remote_beside`` has the time of the slowest call."""
    data = bytes(LARGE)
    assert any(calls_beside(data) >= MANY for _ in range(ROUNDS))
