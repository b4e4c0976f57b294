"""A failed start does not end a thread or task that otpy did not start."""

import asyncio

import pytest

from otpy import (
    Down,
    GenServer,
    Ok,
    ProcessExit,
    StartError,
    Stop,
    agent,
    aio,
    gen_server,
    horde,
    process,
    supervisor,
)


class Starting(GenServer):
    def init(self, work):
        return work()

    def handle_continue(self, reason, state):
        return Stop(reason)


STARTS = [
    lambda: Starting.start_link(lambda: 1 / 0),
    lambda: Starting.start_link(lambda: Stop("no")),
    lambda: Starting.start_link(lambda: process.exit(process.self_pid(), "kill")),
    lambda: supervisor.start_link([(Starting, lambda: Stop("no"))]),
    lambda: agent.start_link(lambda: 1 / 0),
]


@pytest.mark.parametrize("start", STARTS)
def test_the_first_tree_keeps_running(node, start):
    first = supervisor.start_link([])
    with pytest.raises(StartError) as caught:
        start()
    assert isinstance(caught.value, ProcessExit)
    supervisor.stop(first)


def test_a_second_start_of_a_horde_says_what_to_do(node):
    children = [horde.child_spec(name="carts")]
    first = supervisor.start_link(children)
    with pytest.raises(StartError, match=r"already_started.*stop it first.*start_supervised"):
        supervisor.start_link(children)
    supervisor.stop(first)


def test_the_first_tree_of_a_task_keeps_running(node):
    async def main():
        first = await aio.supervisor.start_link([])
        with pytest.raises(StartError):
            await aio.gen_server.start_link(Starting, lambda: Stop("no"))
        await aio.supervisor.stop(first)

    asyncio.run(main())


def test_an_exit_right_after_the_start_still_ends_the_thread(node):
    def start():
        gen_server.start_link(Starting, lambda: Ok(None, continue_="shutdown"))
        process.receive(timeout=10)

    for _ in range(20):
        with pytest.raises(ProcessExit, match="shutdown"):
            node.run(start)


def test_a_spawned_process_still_ends(node):
    process.spawn_monitor(STARTS[1])
    assert process.receive(Down, timeout=10).reason == "no"
