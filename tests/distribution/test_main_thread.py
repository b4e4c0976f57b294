"""The main thread and the tasks of an event loop send their calls themselves."""

import asyncio
import itertools
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial

import pytest

from otpy import At, GenServer, NoReply, Reply, aio, asgi, gen_server, start_node
from otpy._distribution import zeromq
from otpy._distribution._direct import Writer
from otpy._runtime.signal_handlers import finish_first, may_interrupt
from otpy.terms.signals import CallSignal
from otpy.testing import eventually
from tests.distribution.ways import await_switch
from tests.helpers.work import counted, uncounted

THERE = "b@127.0.0.1"
LOG = At("log", THERE)


class Log(GenServer, green=True):
    def handle_call(self, request, from_, seen):
        seen(request)
        return NoReply() if request == "wait" else Reply(request)

    def handle_cast(self, request, seen):
        seen(request)


class Pair:
    """A node, the threads that have sent its frames of signals, and what its peer has seen."""

    def __init__(self, node, other):
        self.node = node
        self.seen = []
        self.senders = []
        self.arrival = threading.Condition()
        with other.attached():
            gen_server.start(Log, self.note, name="log")
        self.call()
        self.link = node.router.routing.up[THERE]
        await_switch(self.link)
        self.link.send = partial(self.send, self.link.send)

    def note(self, request):
        with self.arrival:
            self.seen.append(request)
            self.arrival.notify()

    def send(self, send, frame):
        if b"hello" in frame:
            self.senders.append(threading.current_thread())
        send(frame)

    def call(self):
        with self.node.attached():
            return gen_server.call(LOG, "hello", 30)

    async def ask(self, request="hello"):
        return await aio.call(LOG, request, 30, node=self.node)


@pytest.fixture
def pair(tmp_path, both_ways):
    start = partial(start_node, cookie="cookie of the tests", directory=tmp_path)
    with start("a@127.0.0.1") as node, start(THERE) as other:
        yield Pair(node, other)


def on_another_thread(work):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


@pytest.fixture
def steady_calls(pair):
    """Let a call take the same steps, however slow the machine is.

    The clock stands still, because a call after a pause also looks for signal handlers and plans a
    poll of the links. And each reply arrives before its caller would begin to wait for it.
    """
    node = pair.node
    now, route = node.clock.now(), node.router.route

    def await_reply(caller):
        on_another_thread(partial(eventually, lambda: caller.reply))

    def route_and_wait(to, sent, *args):
        route(to, sent, *args)
        if type(sent) is CallSignal:
            uncounted(await_reply, node.procs[sent.sender])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node.clock, "now", lambda: now)
        patch.setattr(node.router, "route", route_and_wait)
        yield


@pytest.mark.usefixtures("steady_calls")
@pytest.mark.parametrize("is_async", [False, True])
def test_a_call_costs_the_main_thread_no_more_than_another(pair, is_async):
    def steps():
        with counted() as work:
            pair.call()
        return work.steps

    async def awaited_steps():
        pair.node.router.routing._next_check = 0.0
        await pair.ask()
        with counted() as work:
            await pair.ask()
        return work.steps

    def usual():
        return sorted(asyncio.run(awaited_steps()) if is_async else steps() for _ in range(15))[7]

    main = usual()
    assert pair.senders.count(threading.main_thread()) > len(pair.senders) / 2
    assert main < 1.1 * on_another_thread(usual)


def test_concurrent_calls_share_frames(pair):
    async def frames():
        waiting = asyncio.create_task(pair.ask("wait"))
        pair.senders.clear()
        await asyncio.gather(*(pair.ask() for _ in range(32)))
        waiting.cancel()
        return len(pair.senders)

    assert on_another_thread(lambda: min(asyncio.run(frames()) for _ in range(5))) <= 2


def test_calls_leave_in_order_even_if_a_task_blocks_the_loop(pair):
    async def send_and_block():
        async with aio.attached(pair.node):
            gen_server.send_request(LOG, 1)
            gen_server.cast(LOG, 2)
            for number in (3, 4):
                gen_server.send_request(LOG, number)
                with pair.arrival:
                    assert pair.arrival.wait_for(partial(pair.seen.count, number), 30)

    async def main():
        waiting = asyncio.create_task(pair.ask("wait"))
        await asyncio.create_task(send_and_block())
        waiting.cancel()

    asyncio.run(main())
    assert pair.seen[-4:] == [1, 2, 3, 4]


def test_ctrl_c_at_any_line_of_a_send_leaves_the_link_usable(pair):
    def interrupt(frame, event, arg):
        if frame.f_code not in (zeromq.ZeroLink.send_first.__code__, Writer.send.__code__):
            return None
        if event == "line" and next(lines) == at:
            raise KeyboardInterrupt
        return interrupt

    interrupts = 0
    for at in range(20):  # noqa: B007 - ``interrupt`` reads it
        lines = itertools.count()
        before = sys.gettrace()
        sys.settrace(interrupt)
        try:
            pair.call()
        except KeyboardInterrupt:
            interrupts += 1
        finally:
            sys.settrace(before)
        assert on_another_thread(pair.call) == "hello"
    assert interrupts > 5


@pytest.mark.parametrize("block", [nullcontext, asgi.running])
@pytest.mark.usefixtures("usual_ctrl_c")
def test_a_second_ctrl_c_under_asyncio_run_waits_for_the_end_of_a_send(block):
    sent = []

    def send():
        signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        sent.append("all")

    async def main():
        async with block([]):
            with pytest.raises(KeyboardInterrupt):
                finish_first(send)

    with pytest.raises(KeyboardInterrupt):
        asyncio.run(main())
    assert sent == ["all"]


def test_a_partial_of_the_user_counts_as_a_handler():
    before = signal.signal(signal.SIGINT, partial(gen_server.call, LOG))
    try:
        assert may_interrupt()
    finally:
        signal.signal(signal.SIGINT, before)
