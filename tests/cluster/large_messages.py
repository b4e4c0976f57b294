"""A large message, and a server that keeps it."""

from typing import Any

from otpy import At, GenServer, NoReply, Ok, Reply, gen_server
from tests.helpers.nodes import Cluster

LARGE = 20_000_000
TRANSFER_TIMEOUT = 120.0  # seconds that a machine with much else to do may take


class Keeper(GenServer[list[Any]], green=True):
    """Keeps what it is sent, and gives back what it is asked with."""

    def init(self, arg: list[Any], /) -> Ok[list[Any]]:
        return Ok(arg)

    def handle_call(self, request: Any, from_: Any, state: list[Any]) -> Reply[list[Any]]:
        return Reply(list(state) if request == "kept" else request)

    def handle_cast(self, request: Any, state: list[Any]) -> NoReply[list[Any]]:
        return NoReply([*state, request])

    def handle_info(self, message: Any, state: list[Any]) -> NoReply[list[Any]]:
        return NoReply([*state, message])


def keeper(cluster: Cluster, name: str = "keeper") -> At:
    with cluster.nodes["b"].attached():
        gen_server.start(Keeper, [], name=name)
    return At(name, "b@127.0.0.1")
