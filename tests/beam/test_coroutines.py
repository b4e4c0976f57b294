"""Functions of BEAM nodes, groups and typed requests in coroutines."""

import asyncio

import otpy
from otpy import GenServer, Ok, Reply, Via, aio, gen_server, process
from otpy.beam import Atom, global_, pg
from tests.beam.classes import Get
from tests.beam.nodes import python
from tests.helpers.waiting import until


class Later(GenServer):
    async def init(self, arg):
        return Ok(0)

    async def handle_call(self, request: Get, from_, state):
        await asyncio.sleep(0)
        return Reply(request.key)


def test_coroutines_call_elixir_and_join_groups(epmd, elixir):
    async def main():
        assert await aio.erpc.call(elixir.name, "Enum.sum", [1, 2]) == 3
        assert await aio.rpc.call(elixir.name, ":lists.sum", [1, 2]) == 3
        await aio.beam.pg.start_link()
        await aio.beam.pg.join(Atom("users"), process.self_pid())
        assert pg.get_members(Atom("users")) == [process.self_pid()]
        assert await aio.beam.pg.leave(Atom("users"), process.self_pid())
        assert await aio.beam.global_.register_name(Atom("task"), process.self_pid())
        assert await aio.beam.global_.whereis_name(Atom("task")) == process.self_pid()
        await aio.beam.global_.unregister_name(Atom("task"))

    with python(epmd) as node:
        asyncio.run(attached(node, main))


def test_a_lock_of_a_task_that_was_no_process_lasts_until_the_task_ends(elixir, node):
    theirs = ":global.trans({:of_a_task, :theirs}, fn -> :taken end, [node()], 0)"

    async def main():
        lock = (Atom("of_a_task"), "mine")
        assert await aio.beam.global_.set_lock(lock, [elixir.name])
        # The answer comes behind all signals of the call above, such as the end of its process.
        assert await aio.erpc.call(elixir.name, "Enum.sum", [1, 2]) == 3
        assert elixir.run(theirs) == ":aborted"

    asyncio.run(main())
    until(lambda: elixir.run(theirs) == ":taken")


def test_a_coroutine_calls_a_server_by_a_name_that_a_beam_node_looks_up(elixir, node):
    async def main():
        assert await aio.call(name, Get("a")) == "a"

    name = Via(global_, Atom("looked_up"))
    assert otpy.node.connect(elixir.name)
    server = gen_server.start(Later, None, name=name)
    asyncio.run(main())
    global_.unregister_name(name.key)
    gen_server.stop(server)


async def attached(node, main):
    async with aio.attached(node):
        await main()


def test_bmap_05_typed_requests_reach_async_callbacks(elixir, node):
    gen_server.start(Later, None, name="later")
    there = '{:later, :"py@127.0.0.1"}'
    assert elixir.run(f'GenServer.call({there}, {{:get, "a"}})') == '"a"'
    assert "badarg" in elixir.run(f"GenServer.call({there}, {{:get, 1}})")
