"""Synchronous functions of otpy, and of the user, that run in a coroutine.

``aio.global_.trans`` calls a user's function in the task, so it shows what such a function sees.
"""

import asyncio
import gc
import sys
import threading
import traceback
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest

from otpy import (
    CallExit,
    Down,
    GenServer,
    NoReply,
    Ok,
    Reply,
    WouldBlockLoop,
    aio,
    gen_server,
    global_,
    pg,
    process,
    self_pid,
)
from otpy._distribution.memory import Network
from otpy._runtime._current import THREAD, SyncCode, current, sync_code
from otpy._runtime.scheduler import MAX_IDLE_GREENLETS
from otpy._runtime.tasks import awaited_result, run_sync
from otpy.testing import aio as kit
from otpy.testing import eventually

LOCK = ("lock", "requester")
SEEN = ContextVar("SEEN", default="nothing")


class Echo(GenServer):
    """Answers a call, but for "never"."""

    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        if request == "raise":
            raise ValueError("as asked")
        return NoReply() if request == "never" else Reply(request)


@pytest.fixture
def echo(node):
    return gen_server.start_link(Echo, None)


def codes():
    """The synchronous code that some task has, by ``id``."""
    found = {id(one) for one in gc.get_objects() if issubclass(type(one), SyncCode)}
    return found - set(map(id, THREAD.idle_greenlets or ()))


def free():
    """Whether the lock can be had."""
    if not global_.set_lock(("lock", "somebody else"), retries=0):
        return False
    global_.del_lock(("lock", "somebody else"))
    return True


def test_a_function_of_the_user_may_wait_and_use_asyncio(echo):
    async def main():
        me = asyncio.current_task()
        later = asyncio.get_running_loop().create_future()

        def work():
            assert asyncio.current_task() is me
            asyncio.get_running_loop().call_soon(later.set_result, "done")
            SEEN.set("set inside")
            first = gen_server.call(echo, 1)
            assert asyncio.current_task() is me
            return first + gen_server.call(echo, 2)

        assert await aio.global_.trans(LOCK, work) == 3
        assert SEEN.get() == "set inside"  # as after any call of a function
        assert await later == "done"

    asyncio.run(main())


def test_an_async_function_runs_under_the_lock(echo):
    async def work():
        assert not await aio.blocking(free)
        await asyncio.sleep(0)
        return await aio.call(echo, "done")

    async def fails():
        raise ValueError("in the coroutine")

    async def main():
        assert await aio.global_.trans(LOCK, work) == "done"
        with pytest.raises(ValueError, match="in the coroutine"):
            await aio.global_.trans(LOCK, fails)
        assert await aio.blocking(free)

    asyncio.run(main())


def test_what_the_function_takes_belongs_to_the_task(node):
    async def main():
        inner = ("inner", "mine")
        assert await aio.global_.trans(LOCK, lambda: global_.set_lock(inner))
        assert await aio.global_.trans(LOCK, self_pid) == self_pid()
        assert not await aio.blocking(global_.set_lock, ("inner", "theirs"), retries=0)

    asyncio.run(main())


def test_a_destructor_in_the_midst_of_otpys_work_cannot_wait(echo):
    def work():
        # As when the garbage collector runs while a message is put.
        with current().owned, pytest.raises(WouldBlockLoop, match="destructor"):
            gen_server.call(echo, "x")
        return gen_server.call(echo, "y")

    async def main():
        async with aio.attached():
            assert await run_sync(work) == "y"

    asyncio.run(main())


def waits_for_ever(tell, steps, server):
    """A function that calls ``tell`` when it waits, and notes what ended the wait."""

    def work():
        asyncio.get_running_loop().call_soon(tell)
        try:
            gen_server.call(server, "never", None)
        except BaseException as error:
            steps.append(type(error).__name__)
            raise
        finally:
            steps.append("over")

    return work


def test_other_tasks_run_while_it_waits_and_a_cancellation_arrives_where_it_does(echo):
    steps = []

    async def main():
        ready = asyncio.Event()
        waiting = asyncio.create_task(
            aio.global_.trans(LOCK, waits_for_ever(ready.set, steps, echo))
        )
        await ready.wait()
        assert await aio.call(echo, "quick") == "quick"
        assert steps == []
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        assert await aio.blocking(free)

    asyncio.run(main())
    assert steps == ["CancelledError", "over"]


def test_an_exit_of_the_process_arrives_where_it_waits(echo):
    me, steps = self_pid(), []

    async def body():
        tells = lambda: process.send(me, "it waits")  # noqa: E731
        await aio.global_.trans(LOCK, waits_for_ever(tells, steps, echo))

    pid, ref = process.spawn(body, monitor=True)
    assert process.receive(str, timeout=5) == "it waits"
    process.exit(pid, "enough")
    assert process.receive(Down, timeout=5) == Down(ref, pid, "enough")
    eventually(lambda: steps == ["ProcessExit", "over"])
    eventually(free)


def test_a_closed_coroutine_ends_the_function_which_cannot_wait_any_more(echo, recwarn):
    gc.collect()
    recwarn.clear()  # warnings about what other tests have left
    steps = []

    def work():
        try:
            gen_server.call(echo, "never", None)
        finally:
            steps.append("ends")
            gen_server.call(echo, "never")  # a quick reply could arrive without any wait
            steps.append("never comes here")

    async def main():
        async with aio.attached():
            waiting = run_sync(work)
            waiting.send(None)
            assert steps == []
            waiting.close()
            assert steps == ["ends"]
            assert await aio.call(echo, "goes on") == "goes on"

    asyncio.run(main())
    assert not recwarn.list  # such as of a coroutine that was never awaited


def test_what_it_raises_shows_the_function_in_its_traceback(echo):
    def fails():
        gen_server.call(echo, "raise")

    async def main():
        with pytest.raises(CallExit) as caught:
            await aio.global_.trans(LOCK, fails)
        names = [frame.name for frame in traceback.extract_tb(caught.value.__traceback__)]
        assert names[0] == "main"
        assert names.index("run_sync") < names.index("trans") < names.index("fails")

    process.unlink(echo)
    asyncio.run(main())


def test_nothing_of_it_is_kept(echo):
    class Big:
        """Something that the function has."""

    def work():
        big = Big()
        seen.append(weakref.ref(big))
        gen_server.call(echo, "x")
        if len(seen) == 2:
            raise ValueError("once")
        return "done"

    async def main():
        assert await aio.global_.trans(LOCK, work) == "done"
        with pytest.raises(ValueError, match="once"):
            await aio.global_.trans(LOCK, work)

    seen = []
    gc.collect()
    before = codes()  # what other tests have left on event loops that they closed
    gc.disable()
    try:
        asyncio.run(main())
        assert seen[0]() is None
    finally:
        gc.enable()
    gc.collect()
    assert seen[1]() is None
    assert codes() <= before


def test_functions_without_a_process_of_their_own_can_be_awaited(node, echo):
    async def main():
        assert await aio.global_.register_name("echo", echo)
        await aio.global_.sync()
        scope = await aio.pg.start("scope")
        await aio.pg.join("group", echo, scope="scope")
        assert pg.get_members("group", scope="scope") == [echo]
        assert await aio.cluster_ready(1, 5.0) == [node.name]
        assert await aio.process.await_coroutine(asyncio.sleep(0, "slept")) == "slept"
        assert (await aio.node.view()).whole
        await aio.stop(scope)

    asyncio.run(main())


def test_a_lock_belongs_to_the_task_until_it_ends(echo):
    async def main():
        assert await aio.global_.set_lock(LOCK)
        assert not await aio.blocking(free)

    asyncio.run(main())
    eventually(free)


def test_a_node_is_started_beside_the_event_loop():
    async def main():
        other = await aio.start_node("other@127.0.0.1", network=Network())
        try:
            async with aio.attached(other):
                assert self_pid().node == "other@127.0.0.1"
                assert await aio.global_.register_name("me", self_pid())
            async with aio.attached(other):  # the name was free at once
                await kit.eventually(lambda: global_.whereis_name("me") is None)
        finally:
            await asyncio.to_thread(other.stop)

    asyncio.run(main())


def test_a_green_process_that_runs_an_event_loop_is_not_its_tasks(echo):
    async def main(green):
        assert await aio.sys.get_state(echo) is None
        assert await aio.global_.trans(LOCK, self_pid) != green

    _, ref = process.spawn(lambda: asyncio.run(main(self_pid())), green=True, monitor=True)
    assert process.receive(Down, where=lambda down: down.ref == ref, timeout=5).reason == "normal"


# The reuse of greenlets.


class Payload:
    pass


def test_one_greenlet_runs_one_function_after_another():
    async def main():
        return {await run_sync(sync_code) for _ in range(10)}

    assert len(asyncio.run(main())) == 1


def test_an_idle_greenlet_keeps_no_context_argument_or_result():
    kept = weakref.WeakSet()

    def payload():
        kept.add(new := Payload())
        return new

    async def awaited():
        return payload()

    def work(argument, keyword):
        SEEN.set(payload())
        awaited_result(awaited())
        return payload()

    async def main():
        await run_sync(work, payload(), keyword=payload())

    asyncio.run(main())
    gc.collect()
    assert not kept
    assert asyncio.run(run_sync(SEEN.get)) == "nothing"


def test_only_some_greenlets_stay_after_a_burst():
    def work():
        awaited_result(asyncio.sleep(0))
        return sync_code()

    async def main():
        return await asyncio.gather(*(run_sync(work) for _ in range(3 * MAX_IDLE_GREENLETS)))

    assert sum(not one.dead for one in asyncio.run(main())) == MAX_IDLE_GREENLETS


def test_an_idle_greenlet_ends_with_its_thread():
    """Django's ``async_to_sync`` may start a thread with an event loop for each call."""
    used = []

    async def main():
        used.append(weakref.ref(await run_sync(sync_code)))

    thread = threading.Thread(target=asyncio.run, args=(main(),))
    thread.start()
    thread.join()
    eventually(lambda: used[0]() is None, 30)


def test_a_deep_caller_leaves_later_functions_their_room_for_recursion():
    def recurse(levels):
        return recurse(levels - 1) if levels else "bottom"

    async def from_depth(levels):
        return await (from_depth(levels - 1) if levels else run_sync(int))

    async def main():
        await from_depth(200)
        return await run_sync(recurse, sys.getrecursionlimit() - 150)

    with ThreadPoolExecutor() as pool:  # a new thread has no idle greenlets
        assert pool.submit(asyncio.run, main()).result() == "bottom"
