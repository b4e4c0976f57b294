"""A server on another node that keeps what it receives."""

from typing import Any

from otpy import (
    GenServer,
    NoReply,
    Ok,
    Pid,
    Reply,
    gen_server,
    process,
)
from tests.helpers.nodes import Cluster


class Keeper(GenServer[list[Any]], green=True):
    """Traps exits and keeps every message."""

    def init(self, arg: list[Any]) -> Any:
        process.flag(trap_exit=True)
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: list[Any]) -> Any:
        return Reply(state)

    def handle_cast(self, request: Any, state: list[Any]) -> Any:
        return NoReply([*state, request])

    def handle_info(self, message: Any, state: list[Any]) -> Any:
        return NoReply([*state, message])


def keeper_on(cluster: Cluster, short: str) -> Pid:
    with cluster.nodes[short].attached():
        return gen_server.start(Keeper, [], name="keeper")


def kept(cluster: Cluster, short: str) -> list[Any]:
    with cluster.nodes[short].attached():
        found: list[Any] = gen_server.call("keeper", "all")
        return found
