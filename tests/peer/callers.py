"""Code for isolated servers that uses otpy."""

import asyncio
import os
import threading

from otpy import (
    CallExit,
    NotRegistered,
    aio,
    ets,
    gen_server,
    process,
    pubsub,
    registry,
    self_pid,
    task,
    timer,
)


def errors():
    found = []
    try:
        gen_server.call("nobody", 1)
    except CallExit as error:
        found.append(error.reason)
    try:
        process.send("nobody", 1)
    except NotRegistered:
        found.append("not registered")
    return found


def helpers():
    lock = threading.Lock()  # stays in this OS process, as the closures do
    one = task.await_(task.async_(lambda held: (os.getpid(), held is lock, self_pid()), lock))
    squares = [done.value for done in task.async_stream(range(3), lambda number: number**2)]
    return one, squares


def spawn_sleeper():
    started = process.spawn(process.sleep, float("inf"))
    waiting = process.spawn(lambda to: (process.send(to, "up"), process.receive()), self_pid())
    process.receive(where=lambda message: message == "up")
    return started, waiting


def from_a_thread(server):
    found = []
    thread = threading.Thread(target=lambda: found.append(gen_server.call(server, "of a thread")))
    thread.start()
    thread.join()
    return found


def tables():
    table = ets.new("own")
    ets.insert(table, ("pages", 1))
    ets.update(table, "pages", lambda row: (row[0], row[1] + 1))
    try:
        ets.update(table, "pages", lambda row: row[5])
    except IndexError as error:
        own = type(error) is IndexError
    return ets.lookup(table, "pages"), ets.lookup("prices", "tea"), own


def join_in():
    registry.register("names", "ocr", None)
    pubsub.subscribe("bus", "pages")


def tick():
    timer.send_after(0.0, "tick")
    return process.receive(where=lambda message: message == "tick", timeout=30)


def several_requests(server):
    requests = gen_server.reqids_new()
    for number in range(2):
        gen_server.send_request(server, number, f"label {number}", requests)
    return [gen_server.receive_response(requests)[:2] for _ in range(2)]


async def with_aio(server):
    answers = await asyncio.gather(aio.call(server, 1), aio.gen_server.call(server, 2))
    process.send(self_pid(), "note")
    return answers, await aio.receive(str, timeout=30), await asyncio.create_task(own_pid())


async def own_pid():
    return self_pid()


async def cancelled(server):
    """Cancel a call that gets no answer, and a receive; then use the process again."""
    for wait in (lambda: aio.call(server, "never", None), lambda: aio.receive(float)):
        try:
            async with asyncio.timeout(0.01):
                await wait()
        except TimeoutError:
            pass
    return process.alive(server)
