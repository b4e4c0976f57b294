"""A supervisor that stops because its plain thread or asyncio task has returned gets a warning."""

import asyncio
import threading

import pytest

from otpy import (
    Down,
    GenServer,
    aio,
    asgi,
    dynamic_supervisor,
    gen_server,
    horde,
    pool,
    process,
    supervisor,
    task,
)
from otpy._runtime._ending import starters
from otpy.testing import eventually
from tests.helpers import forking, programs
from tests.helpers.logs import warnings_in
from tests.helpers.programs import PYTHON, own_home

pytestmark = pytest.mark.usefixtures("node", "as_in_production")


class Counter(GenServer):
    pass


def in_thread(function, name="ScriptRunner"):
    results = []
    thread = threading.Thread(target=lambda: results.append(function()), name=name)
    thread.start()
    thread.join()
    return results[0]


def await_end(pid):
    ref = process.monitor(pid)
    process.receive(Down, where=lambda down: down.ref == ref, timeout=60)


def warnings_so_far(caplog):
    """Make the mistake once more, and return the warnings that have come before that one's."""
    in_thread(lambda: supervisor.start_link([], name="last"))
    eventually(lambda: any("'last'" in text for text in warnings_in(caplog)), 60)
    return [text for text in warnings_in(caplog) if "'last'" not in text]


def start_tree():
    return supervisor.start_link([Counter])


async def set_up():
    return await aio.supervisor.start_link([supervisor.child_spec(Counter)])


def test_threads_that_repeat_the_mistake_get_one_warning(caplog):
    for number in range(3):
        await_end(in_thread(start_tree, f"worker-{number}"))
    (text,) = warnings_so_far(caplog)
    assert text.startswith(
        f"The supervisor of {__name__}.Counter has stopped, because the thread 'worker-0', which "
    )
    assert "process.unlink(pid)" in text


@pytest.mark.parametrize("is_nested", [False, True])
def test_an_asyncio_task_is_named_by_its_coroutine(caplog, is_nested):
    async def main():
        return await asyncio.create_task(set_up())

    await_end(in_thread(lambda: asyncio.run(main() if is_nested else set_up())))
    (text,) = warnings_so_far(caplog)
    assert "because the asyncio task set_up(), which started it" in text


@pytest.mark.parametrize(
    "start",
    [
        lambda: supervisor.start_link([horde.child_spec(name="inner")], name="outer"),
        lambda: dynamic_supervisor.start_link(name="outer"),
        lambda: horde.dynamic_supervisor.start_link(name="outer"),
        lambda: pool.start_link(Counter, size=1, name="outer"),
    ],
)
def test_the_top_of_any_tree_gets_the_only_warning(caplog, start):
    await_end(in_thread(start))
    (text,) = warnings_so_far(caplog)
    assert text.startswith("The supervisor 'outer' has stopped")


def test_the_remedy_keeps_the_tree_running(caplog):
    def start():
        tree = start_tree()
        process.unlink(tree)
        return tree

    async def start_async():
        tree = await set_up()
        process.unlink(tree)
        return tree

    trees = [in_thread(start), in_thread(lambda: asyncio.run(start_async()))]
    assert warnings_so_far(caplog) == []
    for tree in trees:
        assert supervisor.count_children(tree).active == 1
        supervisor.stop(tree)


def stopped():
    supervisor.stop(tree := start_tree())
    return tree


def shut_down():
    process.exit(tree := start_tree(), "shutdown")
    return tree


def in_a_task():
    return task.await_(task.async_(start_tree))


def in_a_block():
    async def main():
        async with asgi.running([Counter]):
            return await aio.gen_server.start_link(Counter, None)

    pid = asyncio.run(main())
    process.exit(pid, "shutdown")
    return pid


def cancelled():
    async def serve(trees):
        trees.append(await set_up())
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    trees = []
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(serve(trees))
    return trees[0]


def only_a_server():
    class Trapping(GenServer):
        def init(self, arg):
            process.flag(trap_exit=True)
            return gen_server.Ok(None)

    return gen_server.start_link(Trapping, None)


@pytest.mark.parametrize(
    "program", [stopped, shut_down, in_a_task, in_a_block, cancelled, only_a_server]
)
def test_a_program_that_ends_its_tree_on_purpose_gets_none(caplog, program):
    await_end(in_thread(program))
    assert warnings_so_far(caplog) == []


def test_a_test_program_gets_none(caplog, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(starters, "is_test_program", lambda: True)
        await_end(in_thread(start_tree))
    assert warnings_so_far(caplog) == []


PROGRAM = """
import asyncio, atexit, logging, threading
from otpy import aio

warned = threading.Event()
logging.getLogger("otpy.supervisor").addFilter(lambda one: print(one.getMessage()) or warned.set())

async def main():
    await aio.supervisor.start_link([], name="tree")

asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("ending", "is_warned"),
    [
        ("", False),
        ("atexit.register(warned.wait, 2)", False),
        ("threading.Thread(target=warned.wait).start()", True),
        ("warned.wait()", True),
    ],
)
def test_only_a_program_that_goes_on_is_warned(tmp_path, ending, is_warned):
    command = [PYTHON, "-c", PROGRAM + ending]
    done = programs.run(command, env=own_home(tmp_path), preload=forking.NODE)
    assert ("The supervisor 'tree' has stopped" in done.stdout) == is_warned
    assert done.stderr == ""


def test_a_program_that_dies_of_noproc_is_warned_before_it_ends(tmp_path):
    ending = """
from otpy import process, supervisor, Down
process.monitor("tree")
process.receive(Down)
supervisor.which_children("tree")
"""
    command = [PYTHON, "-c", PROGRAM + ending]
    done = programs.run(command, code=1, env=own_home(tmp_path), preload=forking.NODE)
    assert "noproc" in done.stderr
    assert "The supervisor 'tree' has stopped" in done.stdout
