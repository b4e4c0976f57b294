"""Isolated code that is stopped with a signal. Each function writes what happens to a journal."""

import asyncio
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from otpy import Task, gen_server, process

# Shell scripts. Each takes the journal as ``$0``, and ends its clean-up when the test allows it.
CLEANS_UP = """
trap 'echo "signal" >> "$0"; until [ -e "$0.go" ]; do sleep 0.01; done
      echo clean >> "$0"; exit 0' TERM INT USR1
echo "ready $$" >> "$0"
while :; do sleep 0.01; done
"""
IGNORES = """trap '' TERM; echo "ready $$" >> "$0"; while :; do sleep 0.01; done"""
# Like a Celery worker, this one lets a helper finish the job. The helper would die of the signal.
HAS_HELPER = """
(until [ -e "$0.go" ]; do sleep 0.01; done; echo "job done" >> "$0") &
trap 'echo signal >> "$0"; wait; exit 0' TERM
echo "ready $$" >> "$0"
wait
"""
# This one notes every signal, also a repeated one, and ends only when the test allows it.
NOTES_SIGNALS = """
trap 'echo signal >> "$0"' TERM
echo "ready $$" >> "$0"
until [ -e "$0.go" ]; do sleep 0.01; done
"""


class Journal:
    """A file to which several OS processes append lines."""

    def __init__(self, path):
        self.path = Path(path)

    def __fspath__(self):
        return str(self.path)

    def write(self, line):
        with self.path.open("a") as file:
            file.write(f"{line}\n")

    def lines(self):
        return self.path.read_text().splitlines() if self.path.exists() else []

    def events(self):
        """Return the lines, without the pid that follows "ready"."""
        return ["ready" if line.startswith("ready") else line for line in self.lines()]

    def pids(self):
        return [int(line.split()[1]) for line in self.lines() if line.startswith("ready")]

    def ready(self):
        self.write(f"ready {os.getpid()}")

    def allow_end(self):
        Path(f"{self.path}.go").touch()

    def await_allowance(self):
        while not Path(f"{self.path}.go").exists():
            time.sleep(0.01)


class Runs(Task, isolated=True, shutdown=60):
    @classmethod
    def run(cls, arg):
        function, *args = arg
        return function(*args)


class Terminated(Runs, stop_signal=signal.SIGTERM):
    pass


class Interrupted(Runs, stop_signal=signal.SIGINT):
    pass


class Nudged(Runs, stop_signal=signal.SIGUSR1):
    pass


def await_signal(journal, number=signal.SIGTERM):
    signal.signal(number, lambda *_: journal.write("signal"))
    journal.ready()
    while "signal" not in journal.lines():
        time.sleep(0.01)


def finishes_its_job(journal, number=signal.SIGTERM):
    await_signal(journal, number)
    journal.await_allowance()
    journal.write("clean")


def finishes_in_a_coroutine(journal):
    """Like a coroutine function whose module installs a handler when it is imported."""

    async def main():
        journal.ready()
        await asyncio.to_thread(journal.await_allowance)

    signal.signal(signal.SIGTERM, lambda *_: journal.write("signal"))
    return main()


def calls_the_previous_handler(journal):
    def handle(*args):
        journal.write("signal")
        if callable(previous):
            previous(*args)

    previous = signal.signal(signal.SIGTERM, handle)
    journal.ready()
    journal.await_allowance()
    journal.write("clean")


def finishes_in_asyncio(journal):
    async def main():
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        journal.ready()
        await stop.wait()
        journal.write("signal")
        await asyncio.to_thread(journal.await_allowance)
        journal.write("clean")

    asyncio.run(main())


def finishes_with_its_program(journal):
    program = subprocess.Popen(["sh", "-c", HAS_HELPER.replace("trap", ": trap"), journal])
    signal.signal(signal.SIGTERM, lambda *_: journal.write("signal"))
    journal.ready()
    journal.write(f"exit code {program.wait()}")


def calls_after_the_signal(journal, server):
    await_signal(journal)
    journal.write(gen_server.call(server, "save", timeout=600))


def ends_in_its_handler(journal, way):
    def die_of_the_signal():
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)

    def interrupt():
        raise KeyboardInterrupt

    ways = {
        "exit": sys.exit,
        "exit 143": lambda: sys.exit(143),
        "exit 1": lambda: sys.exit(1),
        "os._exit": lambda: os._exit(0),
        "default": die_of_the_signal,
        "interrupt": interrupt,
    }
    signal.signal(signal.SIGTERM, lambda *_: ways[way]())
    waits(journal, time.sleep, 600)


def handles_in_a_sleep_of_otpy(journal):
    signal.signal(signal.SIGTERM, lambda *_: journal.write("signal"))
    waits(journal, process.sleep, 600)


def waits(journal, wait, *args):
    try:
        journal.ready()
        wait(*args)
    finally:
        journal.write("finally")


def calls_twice(journal, silent, other):
    try:
        gen_server.call(silent, "never answered", timeout=600)
    finally:
        journal.write(gen_server.call(other, "second"))


async def awaits(journal):
    try:
        journal.ready()
        await asyncio.Event().wait()
    finally:
        journal.write("finally")


def keeps_its_loop_busy(journal):
    async def compute():
        journal.ready()
        while True:
            time.sleep(0.01)

    async def main():
        _background = asyncio.create_task(compute())  # noqa: RUF006
        await asyncio.Event().wait()

    try:
        asyncio.run(main())
    finally:
        journal.write("finally")


def sleeps_in_a_destructor(journal):
    class Slow:
        def __del__(self):
            journal.ready()
            time.sleep(600)

    try:
        Slow()
        time.sleep(600)
    finally:
        journal.write("finally")


def expects_keyboard_interrupt(journal):
    try:
        waits(journal, time.sleep, 600)
    except KeyboardInterrupt:
        journal.write("interrupted")


def shares_a_lock(journal):
    """A lock of this context starts the resource tracker, which ignores SIGTERM."""
    waits(journal, lambda _lock: time.sleep(600), multiprocessing.get_context("spawn").Lock())


def forks(journal):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    child.start()
    child.terminate()
    child.join()
    journal.write(child.exitcode)


def runs_program(journal, args):
    try:
        subprocess.run(args, check=True)
    finally:
        journal.write("finally")


def runs_programs(commands):
    for program in [subprocess.Popen(args) for args in commands]:
        program.wait()


def runs_program_beside_a_sleep_of_otpy(journal, args):
    subprocess.Popen(args)
    process.sleep(600)


async def awaits_program(journal, args):
    program = await asyncio.create_subprocess_exec(*args)
    await program.wait()
    await asyncio.Event().wait()
