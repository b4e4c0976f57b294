"""Isolated code that signal handlers interrupt, for ``test_signal_handlers.py``."""

import asyncio
import ctypes
import gc
import itertools
import logging
import pickle
import random
import signal
import sys
import threading
import time
from contextlib import contextmanager, suppress

from otpy import Done, NoReply, Ok, ReceiveTimeout, Reply, Task, gen_server, process, self_pid, task
from tests.peer.servers import Plain

LARGE = 300_000  # bytes, which is more than a socket holds
SHARED = 2 << 20
PATIENCE = 20
# Python drops the exceptions of a destructor or a discarded generator, and asyncio an ``OSError``.
SWALLOWING = ("__del__", "<genexpr>", "_write_to_self")


class Alarm(TimeoutError):
    """It is an ``OSError``, which code around a socket is apt to catch."""


class Silent(Plain):
    """Answers a call of "wait" only when it gets a call of "release"."""

    def handle_call(self, request, from_, state):
        if request == "wait":
            return NoReply(from_)
        if request == "release":
            gen_server.reply(state, "released")
        return Reply(request)


def drain():
    messages = []
    with suppress(ReceiveTimeout):
        while True:
            messages.append(process.receive(timeout=0))
    return messages


# What a handler does.


def raises(_echo=None):
    raise Alarm


def calls(echo):
    assert gen_server.call(echo, ["handler"], PATIENCE) == ["handler"]


def calls_large(echo):
    assert gen_server.call(echo, b"h" * LARGE, PATIENCE) == b"h" * LARGE


def calls_and_raises(echo):
    calls(echo)
    raise Alarm


def handle_with(action, *args):
    signal.signal(signal.SIGUSR1, lambda *_: action(*args))


# A signal at each instant.


class Instant:
    """Sends a signal at the nth place where Python may run a handler."""

    def __init__(self, number):
        self.left = number
        self.has_raised = False
        self.place = None

    def profile(self, frame, event, _arg):
        if event in ("call", "c_return") and frame.f_code.co_name not in SWALLOWING:
            self.left -= 1
            if self.left == 0:
                self.place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
                signal.raise_signal(signal.SIGUSR1)

    def run(self, function, *args, **kwargs):
        """Return a list with the result, or an empty one if the handler has raised."""
        try:
            gc.disable()  # the signal must not meet the destructors of an earlier round
            sys.setprofile(self.profile)
            return [function(*args, **kwargs)]
        except Alarm:
            self.has_raised = True
            return []
        finally:
            sys.setprofile(None)
            gc.enable()


def at_each_instant(scenario, action, echo):
    """Repeat a scenario until its signal comes too late; return the number of rounds."""
    handle_with(action, echo)
    scenario(Instant(0), echo)  # it imports modules and fills caches
    for number in itertools.count(1):
        instant = Instant(number)
        scenario(instant, echo)
        if instant.left > 0:
            return number
        assert instant.has_raised == (action in (raises, calls_and_raises)), instant.place
        assert gen_server.call(echo, number, PATIENCE) == number
        assert drain() == [], instant.place


def a_call(instant, echo):
    assert instant.run(gen_server.call, echo, {"a": 1}, PATIENCE) in ([], [{"a": 1}])


def a_large_call(instant, echo):
    data = bytes(range(250)) * (LARGE // 250)
    assert instant.run(gen_server.call, echo, data, PATIENCE) in ([], [data])


class Array:
    """Travels in shared memory, as an array of numpy does."""

    def __init__(self, memory):
        self.memory = memory

    def __reduce__(self):
        return Array, (pickle.PickleBuffer(self.memory),)


def a_shared_array(instant, echo):
    mark = instant.left % 256
    for array in instant.run(gen_server.call, echo, Array(bytearray([mark]) * SHARED), PATIENCE):
        assert array.memory[-1] == mark


def a_receive(instant, _echo):
    for message in "ab":
        process.send(self_pid(), [message])
    assert instant.run(process.receive) + drain() == [["a"], ["b"]]


def a_selective_receive(instant, _echo):
    for message in "abc":
        process.send(self_pid(), message)
    got = instant.run(process.receive, where=lambda message: message == "b")
    assert (got, drain()) in ((["b"], ["a", "c"]), ([], ["a", "b", "c"]))


def a_module_lookup(instant, _echo):
    child = logging.root.handlers[0]._notify.__self__
    process.send(self_pid(), raises)
    child._modules._loaded.discard(__name__)
    assert instant.run(process.receive) + drain() == [raises]


def an_await(instant, _echo):
    running = task.async_(int, "7")
    assert (instant.run(task.await_, running, PATIENCE) or [task.await_(running, PATIENCE)]) == [7]


def a_response(instant, echo):
    requests = gen_server.send_request(echo, "asked", "label", gen_server.reqids_new())
    receive = gen_server.receive_response
    [answer] = instant.run(receive, requests, PATIENCE) or [receive(requests, PATIENCE)]
    assert answer[:2] == (("reply", "asked"), "label")


def a_stream(instant, _echo):
    """An interrupted wait closes a stream, as without isolation. But no item may be skipped."""
    with task.async_stream("012", int, max_concurrency=4) as stream:
        next(stream)
        assert instant.run(stream.__next__) + list(stream) in ([Done(1), Done(2)], [])


def output(instant, _echo):
    instant.run(print, "printed")


def a_coroutine(instant, echo):
    async def work():
        from otpy import aio

        return await aio.call(echo, "coroutine", PATIENCE)

    assert instant.run(process.await_coroutine, work()) in ([], ["coroutine"])


def within_a_handler(scenario, action, echo):
    """Do as ``at_each_instant`` in a handler that has interrupted a receive."""

    def handler(*_):
        process.send(self_pid(), at_each_instant(scenario, action, echo))

    signal.signal(signal.SIGUSR2, handler)
    with once_waiting(signal_main, signal.SIGUSR2):
        return process.receive()


# A signal during a wait.


def signal_main(number=signal.SIGUSR1):
    signal.pthread_kill(threading.main_thread().ident, number)


def is_parked(pid):
    from otpy._runtime._current import current

    return bool(current().node.procs[pid].waiting)


@contextmanager
def once_waiting(action, *args):
    """Call a function on another thread, once this process waits in the parent."""
    me = self_pid()

    def watch():
        while not gen_server.call("probe", (is_parked, me), PATIENCE):
            time.sleep(0.001)
        action(*args)

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        thread.join()


def wait_in_coroutine(silent):
    from otpy import aio

    process.await_coroutine(aio.call(silent, "wait", None))


WAITS = {
    "receive": lambda _: process.receive(),
    "selective receive": lambda _: process.receive(where=bool),
    "sleep": lambda _: process.sleep(1_000),
    "call": lambda silent: gen_server.call(silent, "wait", None),
    "await": lambda _: task.await_(task.async_(process.receive), None),
    "response": lambda silent: gen_server.receive_response(gen_server.send_request(silent, "wait")),
    "coroutine": wait_in_coroutine,
}


def interrupt_wait(name, silent):
    handle_with(calls_and_raises, silent)
    with suppress(Alarm), once_waiting(signal_main):
        WAITS[name](silent)
    process.send(self_pid(), "later")
    return gen_server.call(silent, "next", PATIENCE), drain()


def wake_own_receive(is_async=False):
    handle_with(lambda: process.send(self_pid(), "woken"))
    with once_waiting(signal_main):
        if is_async:
            from otpy import aio

            return process.await_coroutine(aio.receive())
        return process.receive()


def release_own_call(silent):
    handle_with(gen_server.call, silent, "release")
    with once_waiting(signal_main):
        return gen_server.call(silent, "wait", None)


def take_message_during_response(silent):
    def handler():
        process.receive(str)
        gen_server.call(silent, "release")

    handle_with(handler)
    process.send(self_pid(), "older")
    request = gen_server.send_request(silent, "wait")
    with once_waiting(signal_main):
        return gen_server.receive_response(request)


def leave_message_to_loop():
    """Give up a receive whose message the parent has taken, and return at once."""
    me = self_pid()

    def send():
        process.send(me, "for the loop")
        while process.info(me).message_queue_len:
            time.sleep(0.001)

    def handler():
        thread = threading.Thread(target=send)
        thread.start()
        thread.join()
        raise Alarm

    handle_with(handler)
    with suppress(Alarm), once_waiting(signal_main):
        process.receive()


def report_signals(to):
    def handler():
        process.send(self_pid(), "own")
        print("in the handler")
        process.send(to, (self_pid(), process.receive(str, timeout=PATIENCE)))

    handle_with(handler)


class Idling(Plain, isolated=True):
    def handle_cast(self, to, state):
        signal.signal(signal.SIGALRM, lambda *_: process.alive(to))
        signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
        return NoReply(to, timeout=0.2)

    def handle_info(self, message, to):
        signal.setitimer(signal.ITIMER_REAL, 0)
        process.send(to, "timed out")
        return NoReply()


class Ticking(Plain, isolated=True):
    """Has a handler that logs and calls all the time, within and between its callbacks."""

    def init(self, echo):
        self.echo = echo
        self.ticks = 0
        signal.signal(signal.SIGALRM, self.tick)
        self.tick()
        return Ok(None)

    def tick(self, *_):
        self.ticks += 1
        logging.getLogger("ticks").warning("tick")
        random.choice([calls, calls_large])(self.echo)
        signal.setitimer(signal.ITIMER_REAL, random.uniform(2e-4, 1e-3))

    def handle_call(self, request, from_, state):
        return Reply((self.ticks, gen_server.call(self.echo, request, PATIENCE)))


class Stoppable(Task, isolated=True, stop_signal=signal.SIGTERM):
    @classmethod
    def run(cls, arg):
        to, silent = arg
        signal.signal(signal.SIGTERM, lambda *_: gen_server.call(silent, "release"))
        with once_waiting(process.send, to, "waiting"):
            process.send(to, gen_server.call(silent, "wait", None))


def interrupt_thread():
    """Raise an exception in a thread, which notices that when its message arrives."""

    def interrupt(ident, pid):
        kind = ctypes.py_object(Alarm)
        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(ident), kind)
        process.send(pid, "kept")

    def work():
        with suppress(Alarm), once_waiting(interrupt, threading.get_ident(), self_pid()):
            process.receive()
        return drain()

    return task.await_(task.async_(work), PATIENCE)


async def cancel_yield(is_answered):
    from otpy import aio

    me = self_pid()
    running = task.async_(process.receive)
    waiter = asyncio.current_task()

    def cancel():
        if is_answered:  # this blocks the loop, so the answer waits for the cancellation
            process.send(running.pid, "result")
            while gen_server.call("probe", (is_parked, me), PATIENCE):
                time.sleep(0.001)
        waiter.cancel()

    soon = waiter.get_loop().call_soon_threadsafe
    with once_waiting(soon, cancel), suppress(asyncio.CancelledError):
        await aio.task.yield_(running, None)
    process.send(running.pid, "result")
    return await aio.task.yield_(running, PATIENCE)


async def cancel_before_request(silent):
    from otpy import aio

    for wait in (lambda: aio.call(silent, "wait", None), aio.receive):
        process.send(self_pid(), "kept")
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await wait()
    return drain()


def call_in_destructors(echo, rounds):
    answers = []

    class Garbage:
        def __init__(self):
            self.cycle = self

        def __del__(self):
            answers.append(gen_server.call(echo, "destructor", PATIENCE))

    for number in range(1, rounds + 1):
        gc.collect(0)
        Garbage()
        gc.set_threshold(number)
        assert gen_server.call(echo, [number], PATIENCE) == [number]
    gc.collect()
    return answers


def storm(echo, signals):
    """Receive numbers and make calls while a timer's handler raises and calls, also in itself."""
    chance = random.Random(1)
    count = depth = 0
    is_armed = False

    def handler(_number, frame):
        nonlocal count, depth
        count += 1
        if is_armed and depth < 3:
            try:
                depth += 1
                chance.choice([raises, calls, calls_large, calls_and_raises])(echo)
            except Alarm:
                if chance.random() < 0.7:
                    raise
            finally:
                depth -= 1

    signal.signal(signal.SIGALRM, handler)
    while count < signals:
        sent = [(number, b"x" * chance.choice([1, 1, LARGE])) for number in range(5)]
        got = []
        for message in sent:
            process.send(self_pid(), message)
        while len(got) < len(sent):
            where = chance.choice([None, bool])
            try:
                is_armed = True
                signal.setitimer(signal.ITIMER_REAL, *(chance.uniform(5e-5, 2e-3) for _ in "12"))
                got += [process.receive(where=where, timeout=0)]
                assert gen_server.call(echo, got[-1], PATIENCE) == got[-1]
                process.sleep(0.0003)
            except Alarm:
                pass
            finally:
                is_armed = False
                signal.setitimer(signal.ITIMER_REAL, 0)
        assert got + drain() == sent
    return True
