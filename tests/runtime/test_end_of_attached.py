"""What ends with an ``attached`` block is logged."""

import asyncio

import pytest

from otpy import GenServer, Node, aio, gen_server, supervisor
from otpy.testing import eventually


class Plain(GenServer, name="survivor"):
    pass


def on_thread(node):
    with node.attached():
        gen_server.start_link(Plain, None)
        supervisor.start_link([], name="warmers")


def in_task(node):
    async def start():
        async with aio.attached(node):
            await aio.supervisor.start_link([], name="warmers")

    asyncio.run(start())


@pytest.mark.parametrize("start", [on_thread, in_task])
def test_a_tree_that_ends_with_the_block_is_named(start, caplog):
    with Node() as node:
        start(node)
        eventually(lambda: "attached() block has stopped 'warmers'" in caplog.text, 60)
    assert "survivor" not in caplog.text
