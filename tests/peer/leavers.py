"""Isolated code that has something to lose at its end."""

import asyncio
import atexit
import gzip
import itertools
import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from otpy import process
from tests.peer.servers import KEPT, Server

ALL = dict.fromkeys(("owned", "thread", "executor", "exit", "cycle", "global.gz"), b"kept")


class Patient(Server, shutdown=60):
    pass


class Brief(Server, shutdown=2.5):
    pass


def written(folder):
    return {
        one.name: gzip.decompress(one.read_bytes()) if one.suffix else one.read_bytes()
        for one in Path(folder).iterdir()
    }


def prepare(folder):
    """Arrange for the files of ``ALL`` to be complete only after a graceful end."""
    closed = threading.Event()

    def write(name, wait=closed.wait):
        wait()
        Path(folder, name).write_text("kept")

    process.own(closed, lambda: write("owned", closed.set))
    threading.Thread(target=write, args=("thread", threading.main_thread().join)).start()
    ThreadPoolExecutor().submit(write, "executor")
    atexit.register(write, "exit")
    KEPT.append(gzip.open(Path(folder, "global.gz"), "wt"))  # noqa: SIM115
    KEPT[-1].write("kept")
    state = [Path(folder, "cycle").open("w")]  # noqa: SIM115
    state[0].write("kept")
    state.append(state)
    return state


def job(folder):
    KEPT.append(prepare(folder))


def sleep(to):
    process.send(to, "sleeps")
    time.sleep(600)


async def sleep_async(to, path):
    file = process.own(open(path, "w"))  # noqa: SIM115
    try:
        process.send(to, "sleeps")
        await asyncio.sleep(600)
    finally:
        file.write("cancelled")


def stick(to):
    process.send(to, ("sticks",))
    sum(itertools.repeat(0))  # no signal interrupts this


def never_end():
    threading.Thread(target=threading.Event().wait).start()


def ask_before_end(to):
    def close():
        process.send(to, ("closes", process.self_pid()))
        process.receive()

    process.own(close, close)


def orphan(seconds):
    command = f"env -i setsid sleep {seconds} >/dev/null & echo $!"
    return int(subprocess.check_output(command, shell=True))


def codes_after(number):
    """Return the exit codes of a program and of a fork that get a signal."""
    program, fork = subprocess.Popen(["sleep", "600"]), os.fork()
    while fork == 0:
        signal.pause()
    os.kill(fork, number)
    program.send_signal(number)
    return program.wait(), os.waitstatus_to_exitcode(os.waitpid(fork, 0)[1])
