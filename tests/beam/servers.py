"""A server that tests start for a BEAM node."""

from otpy import At, GenServer, Ok, Reply, Stop, gen_server, process
from otpy.beam import Atom


class Server(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        match request:
            case ("stop", reason):
                return Stop(reason, state)
        return Reply(process.self_pid(), state)


def start_there(elixir):
    """Start a process on the Elixir node, and return its pid."""
    return gen_server.call(At("counter", elixir.name), (Atom("start"), Atom("Elixir.Counter"), 0))[
        1
    ]
