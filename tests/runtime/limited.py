"""Servers whose mailboxes a test fills, for the tests of limits."""

from contextlib import contextmanager

from otpy import Down, GenServer, Ok, Reply, aio, gen_server, process, self_pid, sys

LIMIT = 3
FULL = ("mailbox_full", LIMIT)


class Thread(GenServer):
    """Records what it gets. After ``("pause", gate, to)`` it takes nothing until ``gate`` ends."""

    def init(self, arg):
        return Ok([])

    def handle_call(self, request, from_, got):
        if request != "got":
            got.append(request)
        return Reply(list(got))

    def handle_cast(self, request, got):
        match request:
            case ("pause", gate, to):
                process.receive(Down, where=pause(gate, to))
            case ("run", fn):
                fn()
            case _:
                got.append(request)

    def handle_info(self, message, got):
        got.append(message)


class Green(Thread, green=True):
    pass


class Async(Thread):
    async def handle_cast(self, request, got):
        match request:
            case ("pause", gate, to):
                await aio.receive(Down, where=pause(gate, to))
            case _:
                Thread.handle_cast(self, request, got)


SERVERS = {"thread": Thread, "green": Green, "async": Async}


def pause(gate, to):
    ref = process.monitor(gate)
    process.send(to, "paused")
    return lambda down: down.ref == ref


@contextmanager
def paused(server):
    """Keep a server in a callback for the length of the block."""
    gate = process.spawn(process.receive, green=True)
    gen_server.cast(server, ("pause", gate, self_pid()))
    process.receive(where=lambda message: message == "paused", timeout=30)
    try:
        yield
    finally:
        process.exit(gate, "kill")


@contextmanager
def suspended(server):
    """Keep a server suspended for the length of the block."""
    sys.suspend(server)
    try:
        yield
        sys.get_state(server)  # it has looked at every message
    finally:
        sys.resume(server)


def got(server):
    """Return what a server has handled, when its mailbox is empty."""
    return sys.get_state(server, timeout=30)


def length(pid):
    return process.info(pid, "message_queue_len")["message_queue_len"]
