"""``aio`` needs asyncio. A task of trio gets an error that names a way that works."""

import asyncio
import re

import pytest

from otpy import BadArgument, GenServer, Reply, aio, gen_server
from tests.helpers.programs import PYTHON, own_home, run

trio = pytest.importorskip("trio")

ADVICE = re.escape("await trio.to_thread.run_sync(gen_server.call, server, request)")


class Echo(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(request)


async def attach(server, node):
    async with aio.attached():
        pass


async def start_task(server, node):
    aio.task.async_(abs, -1)


# There is one case for each way in which a function of ``aio`` reaches the event loop.
USES = {
    "call": lambda server, node: aio.call(server, "hello"),
    "call with node=": lambda server, node: aio.call(server, "hello", node=node),
    "wrapper": lambda server, node: aio.gen_server.stop(server),
    "wrapper that links": lambda server, node: aio.supervisor.start_link([]),
    "key": lambda server, node: aio.horde.call("keys", (Echo, 1), "hello"),
    "blocking": lambda server, node: aio.blocking(abs, -1),
    "sending": lambda server, node: aio.sending(gen_server.cast, server, "hello"),
    "stream": lambda server, node: anext(aiter(aio.task.async_stream([-1], abs))),
    "stop of a node": lambda server, node: aio.Node.stop(node),
    "wait for a node": lambda server, node: aio.Node.wait(node),
    "attached": attach,
    "task": start_task,
}


def in_trio(use, *args):
    async def main():
        return await use(*args)

    return trio.run(main)


@pytest.mark.parametrize("use", USES)
def test_the_error_names_the_way_that_works(start_supervised, node, use):
    with pytest.raises(RuntimeError, match=f"^no running event loop.*{ADVICE}"):
        in_trio(USES[use], start_supervised(Echo), node)


def test_receive_names_it_too(node):
    with pytest.raises(BadArgument, match=ADVICE):
        in_trio(aio.receive)


def test_trio_on_a_thread_of_an_asyncio_task_gets_the_same_error(start_supervised, node):
    async def main(server):
        async with aio.attached(node):
            await asyncio.to_thread(in_trio, aio.call, server, "hello")

    with pytest.raises(RuntimeError, match=ADVICE):
        asyncio.run(main(start_supervised(Echo)))


def test_anyio_on_trio_gets_the_same_error(start_supervised):
    anyio = pytest.importorskip("anyio")
    with pytest.raises(RuntimeError, match=ADVICE):
        anyio.run(aio.call, start_supervised(Echo), "hello", backend="trio")


FOLLOWS_THE_ADVICE = """
import trio
from otpy import GenServer, Reply, gen_server

class Echo(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(request)

async def main(server, request):
    print(await trio.to_thread.run_sync(gen_server.call, server, request))

trio.run(main, gen_server.start_link(Echo, None), "hello")
"""


def test_the_advice_works(tmp_path):
    # This is a program of its own, because trio's idle threads would outlive the test.
    done = run([PYTHON, "-c", FOLLOWS_THE_ADVICE], env=own_home(tmp_path))
    assert (done.stdout, done.stderr) == ("hello\n", "")
