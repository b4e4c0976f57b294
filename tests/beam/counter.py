"""A server that BEAM nodes call."""

from otpy import GenServer, NoReply, Ok, Reply, Stop

HERE = '{:counter, :"py@127.0.0.1"}'


class Counter(GenServer, green=True):
    def init(self, n):
        return Ok(n)

    def handle_call(self, request, from_, n):
        match request:
            case "next":
                return Reply(n, n + 1)
            case ("stop", reason):
                return Stop(reason, n)
            case _:
                return Reply(request, n)

    def handle_cast(self, request, n):
        return NoReply(n + 1)
