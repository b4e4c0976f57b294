"""A program that reads the stacks of a green process and a task while they change."""

import asyncio
import faulthandler
import gc
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from greenlet import getcurrent, greenlet

from otpy._runtime._watch.frames import frames, frames_of_job, frames_of_task
from otpy._runtime._watch.interrupt import frames_of
from otpy._runtime.scheduler import GreenProcess

DEPTH, READS = 60, 300


def descend(depth):
    if depth:
        descend(depth - 1)
    else:
        getcurrent().parent.switch()
        getcurrent().parent.switch()


async def descend_async(depth):
    await (descend_async(depth - 1) if depth else asyncio.sleep(0))


class Changing:
    """A thread that keeps creating and leaving frames."""

    def __init__(self):
        self.proc = GreenProcess.__new__(GreenProcess)
        self.started, self.over = threading.Event(), threading.Event()

    def body(self):
        while True:
            descend(DEPTH)

    async def run(self):
        self.thread, self.task = threading.current_thread(), asyncio.current_task()
        self.proc.body = greenlet(self.body)
        self.started.set()
        while not self.over.is_set():
            for _ in range(20):
                self.proc.body.switch()
            await descend_async(DEPTH)
        self.proc.body.throw()


def collect_in_hook(event, arguments):
    """Hang, if the hook is called for a coroutine while the other threads are paused."""
    if event == "object.__getattr__" and arguments[1] == "cr_frame":
        gc.collect()


def main(hook):
    faulthandler.enable()
    changing, seen = Changing(), set()
    wanted = {"thread", "green", "job"}
    if hook == "audited":
        sys.addaudithook(collect_in_hook)
    else:
        wanted.add("task")
    with ThreadPoolExecutor() as pool:
        job = pool.submit(asyncio.run, changing.run())
        changing.started.wait()
        try:
            reads = 0
            while reads < READS or not seen >= wanted:
                reads += 1
                stacks = {
                    "thread": frames_of(changing.thread),
                    "green": list(frames(changing.proc)),
                    "task": frames_of_task(changing.task),
                    "job": frames_of_job(job),
                }
                for kind, stack in stacks.items():
                    places = {(frame.f_code.co_name, frame.f_lineno) for frame in stack}
                    if len(places) > 1:
                        seen.add(kind)
        finally:
            changing.over.set()
    job.result()


if __name__ == "__main__":
    main(sys.argv[1])
