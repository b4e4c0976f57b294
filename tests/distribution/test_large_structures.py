"""A large message harms neither the node that reads it nor the session."""

import resource
from typing import Any

import pytest

from otpy import At, CallExit, Down, GenServer, NoReply, Ok, Reply, gen_server, process

B = "b@127.0.0.1"
ROWS = 1_000_000  # of 13 bytes


class Store(GenServer[Any]):
    """Says how long what it is given is."""

    @classmethod
    def start_link(cls, arg: Any) -> Any:
        return gen_server.start_link(cls, arg, name="store")

    def init(self, arg: Any) -> Any:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: Any) -> Any:
        return Reply(len(request), state)


class Watcher(GenServer[Any]):
    """Knows why the store was ever said to be gone."""

    @classmethod
    def start_link(cls, server: Any) -> Any:
        return gen_server.start_link(cls, server, name="watcher")

    def init(self, server: Any) -> Any:
        process.monitor(server)
        return Ok([])

    def handle_info(self, message: Any, heard: Any) -> Any:
        return NoReply([*heard, message.reason] if isinstance(message, Down) else heard)

    def handle_call(self, request: Any, from_: Any, heard: Any) -> Any:
        return Reply(heard, heard)


def send_rows() -> int:
    rows = [{"id": 7, "name": "x"}] * ROWS
    count: int = gen_server.call(At("store", B), rows, 60.0)
    return count


def heard() -> Any:
    return gen_server.call("watcher", "heard")


@pytest.mark.long
def test_a_node_that_reads_a_million_small_values_stays_in_its_cluster(cluster: Any) -> None:
    c = cluster(3, net_ticktime=1.0)
    c.start("b", [Store])
    for other in ("a", "c"):
        c.start(other, [(Watcher, At("store", B))])
    assert c.call("a", send_rows, timeout=70.0) == ROWS
    assert c.call("a", heard) == c.call("c", heard) == []


def limit_memory(more: int) -> None:
    """Let this OS process have so many bytes more than it has now."""
    with open("/proc/self/statm") as file:
        pages = int(file.read().split()[0])
    resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + more, -1))


def why_refused(kind: str) -> Any:
    large = bytes(100_000_000) if kind == "bytes" else [1.5] * 3_000_000
    with pytest.raises(CallExit) as refused:
        gen_server.call(At("store", B), large, 60.0)
    return refused.value.reason


@pytest.mark.parametrize("kind", ["bytes", "list"])
def test_what_the_receiver_has_no_memory_for_is_refused_and_the_session_stays_up(
    cluster: Any, kind: str
) -> None:
    c = cluster(2)
    c.start("b", [Store])
    c.start("a", [(Watcher, At("store", B))])
    c.call("b", limit_memory, 80_000_000)
    assert c.call("a", why_refused, kind, timeout=70.0) == ("unreadable", "no memory for it")
    assert c.call("a", gen_server.call, At("store", B), "small") == 5
    assert c.call("a", heard) == []
