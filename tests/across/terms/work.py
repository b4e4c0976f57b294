"""The work of a child, written once for all executors.

The methods are coroutines. They suspend only on an event loop, so ``now`` runs them elsewhere.

The test directs a worker through files. A *cue* is a file that one worker takes by deleting it.
A *gate* is a lock that the test holds, on a file or in the database.
"""

import asyncio
import fcntl
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from itertools import count
from math import inf

from otpy import election, global_, process, self_pid, task, timer
from otpy.terms.names import pid_to_stored
from tests.across.terms.cells import Cell, name_of
from tests.across.terms.witness import Record, write, writer

PERIOD = 0.5  # seconds between two pieces of work
PAUSE = 4.0  # seconds without work, in which a rival may have had the lease
POLL_INTERVAL = 0.2  # seconds between two tries of a gate, by code that may not block
CLEANUP_TIME = 0.2  # seconds that ``terminate`` and ``surrendered`` take
INSERT = "INSERT INTO work VALUES (%s, %s, %s, %s, %s, %s)"
LAST_NUMBER = "SELECT coalesce(max(number), 0) FROM work WHERE cell = %s"
PASS_GATE = "SELECT pg_advisory_xact_lock_shared(%s, %s)"
POOL = {"pool_size": 3, "max_overflow": 0, "pool_timeout": None}
SERIALS = count()


class Crash(Exception):
    pass


def now(coroutine):
    try:
        coroutine.send(None)
    except StopIteration as returned:
        return returned.value
    raise AssertionError("the coroutine has suspended")


@cache
def engine(url, is_async, is_held):
    """Return an engine. Transactions that are held have connections of their own."""
    from sqlalchemy import NullPool, create_engine

    make = create_engine
    if is_async:
        from sqlalchemy.ext.asyncio import create_async_engine as make
    options = {"poolclass": NullPool} if is_held else POOL
    return make(url.replace(":", "+psycopg:", 1), **options)


@cache
def executor():
    return ThreadPoolExecutor(max_workers=1000)


class Worker:
    """One run of ``init`` or ``elected``. It never looks at its lease to decide anything."""

    def __init__(self, number, cell, folder, url):
        self.number, self.cell, self.folder = number, Cell(*cell), folder
        self.url = None if self.cell.family == "quorum" else url
        self.pid = pid_to_stored(self_pid())
        self.node = self_pid().node[0]
        self.name = f"{self.node}{os.getpid()}.{next(SERIALS)}"
        self.lease = None if self.cell.family == "global" else election.lease()
        self.term = str(self.lease.token) if self.cell.family == "elected" else self.name
        self.mode = self.cell.executor
        self.last = 0  # the number of the latest row, as a ``Global`` server remembers it
        self.worked_at = {}

    def record(self, kind, role):
        is_valid = True
        if self.lease is not None:
            # ``valid`` also ends when a task is asked to stop, but isolated code has nothing else.
            is_valid = self.lease.valid() if self.mode == "isolated" else self.lease._lasts()
        elif (kind, role, self.cell.ending) == ("callback", "beat", "lost_name"):
            holder = global_.whereis_name(name_of(self.number))
            is_valid = holder is not None and holder.node[0] == self.node
        pid = pid_to_stored(self_pid()) if kind in ("begin", "start") else self.pid
        fields = self.name, self.term, self.node, pid, os.getpid(), is_valid
        write(self.folder, Record(self.number, kind, role, *fields))

    def note_held(self, role):
        """Record that code is held, and return the function that records its next step."""
        self.record("held", role)
        fields = self.name, self.term, self.node, self.pid, os.getpid()
        return writer(self.folder, Record(self.number, "step", role, *fields, at=0))

    def take(self, cue, of_anybody=False):
        """Take a cue, and return its text; None if it is not there."""
        path = f"{self.folder}/{self.number}.{cue}" + ("" if of_anybody else f".{self.name}")
        with suppress(FileNotFoundError):
            text = os.readlink(path)
            os.unlink(path)
            return text

    def must_quit(self):
        return os.path.exists(f"{self.folder}/{self.number}.quit.{self.name}")

    # Waiting.

    async def sleep(self, seconds, mode):
        if mode == "async":
            await asyncio.sleep(seconds)
        elif mode == "plain":
            time.sleep(seconds)
        else:
            process.sleep(seconds)

    async def hold(self, gate, role, mode):
        """Wait at a gate. A thread does that in one call, which nothing can interrupt."""
        with open(f"{self.folder}/{self.number}.gate.{gate}") as file:
            note_step = self.note_held(role)
            while True:
                with suppress(BlockingIOError):
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB * (mode in ("green", "async")))
                    break
                await self.sleep(POLL_INTERVAL, mode)
        note_step()

    # The database.

    async def transact(self, function, mode, is_held=False):
        """Call a function in a transaction, and pass it a function that runs a statement."""
        if self.mode == "isolated":  # each would spend half a second on importing SQLAlchemy
            import psycopg

            with psycopg.connect(self.url) as connection:
                if function != self.read_last:
                    election.fence(connection)
                return function(connection.execute)
        if mode == "async":
            async with engine(self.url, True, is_held).begin() as connection:
                return await connection.run_sync(lambda plain: function(plain.exec_driver_sql))

        def run():
            with engine(self.url, False, is_held).begin() as connection:
                return function(connection.exec_driver_sql)

        return process.blocking(run) if mode == "green" else run()

    def read_last(self, execute):
        (self.last,) = execute(LAST_NUMBER, (self.number,)).fetchone()

    async def commit(self, role, mode, gate=None):
        """Write a row, unless no fence is promised for this code."""
        is_global = self.cell.family == "global"
        if self.url is None or (is_global and role not in ("beat", "job", "offloaded")):
            return
        number = self.last + 1 if is_global and role == "beat" else None

        def insert(execute):
            row = self.number, self.term, self.name, self.pid, role, number
            execute(INSERT, row)
            if gate is not None:
                note_step = self.note_held(role)
                execute(PASS_GATE, (self.number, int(gate)))
                note_step()

        try:
            await self.transact(insert, mode, gate is not None)
        except Exception:
            self.record("refused", role)
            raise
        self.last = number or self.last
        self.record("commit", role)

    async def commit_if_telling(self, role, mode):
        """Commit at first, after a pause and after the lease. More commits would only cost time."""
        has_paused = time.monotonic() > self.worked_at.get(role, -inf) + PAUSE
        if self.lease is None and has_paused:
            await self.commit(role, mode)
        elif self.lease is not None and (has_paused or not self.lease.valid()):
            with suppress(election.LeaseLost):  # else the fence would end this code in otpy's place
                await self.commit(role, mode)
        self.worked_at[role] = time.monotonic()

    # What the holder's own process does.

    async def begin(self):
        self.record("begin", "init")
        if self.cell.family == "global":
            await self.transact(self.read_last, self.mode)
        match self.cell.doing:
            case "timers":
                process.send_after(self_pid(), ("timer", self.name), PERIOD)
                timer.send_interval(PERIOD, ("interval", self.name))
            case "thread":
                threading.Thread(target=self.thread, daemon=True).start()
            case "task" | "trapping_task" | "held_task":
                mode = "thread" if self.mode == "isolated" else self.mode
                if mode == "async":
                    task.start_link(self.task, mode)
                else:
                    task.start_link(lambda: now(self.task(mode)), green=mode == "green")
            case "listener" | "hanging":
                task.start_link(self.listen)
        if gate := self.take("init", of_anybody=True):
            await self.late_work(gate, "init")

    async def late_work(self, gate, role):
        await self.hold(gate, role, self.mode)
        await self.commit(role, self.mode)
        self.crash_on_cue()

    def crash_on_cue(self):
        if self.take("crash"):
            raise Crash

    async def beat(self, kind="callback"):
        """Do the regular work. Return False if the process is to stop."""
        self.record(kind, "beat")
        self.crash_on_cue()
        await self.commit_if_telling("beat", self.mode)
        doing = self.cell.doing
        if doing in ("callback", "hanging") and (gate := self.take("hold")):
            await self.late_work(gate, "beat")
        elif doing == "offloaded" and (gate := self.take("hold")):
            if self.mode == "async":
                await asyncio.to_thread(self.job, gate, "offloaded")
            else:
                process.blocking(self.job, gate, "offloaded")
        elif doing == "query" and (gate := self.take("hold")):
            await self.commit("beat", self.mode, gate)
        elif doing == "job" and (gate := self.take("hold")):
            executor().submit(self.job, gate)
        return not (doing == "terminate" and self.take("stop"))

    async def handle(self, role, gate=None):
        self.record("callback", role)
        if gate is not None:  # it returns without a further call, in which it could be interrupted
            await self.hold(gate, role, self.mode)
        elif role in ("cast", "call"):
            await self.commit(role, self.mode)

    async def clean_up(self):
        self.record("step", "cleanup")
        if self.cell.doing == "terminate" and (gate := self.take("hold")):
            await self.late_work(gate, "cleanup")
        else:
            await self.sleep(CLEANUP_TIME, self.mode)
            self.record("step", "cleanup")

    # What it has started.

    async def task(self, mode):
        process.flag(trap_exit=self.cell.doing == "trapping_task")
        self.record("start", "task")
        while not self.must_quit():
            self.record("step", "task")
            await self.commit_if_telling("task", mode)
            if self.cell.doing == "held_task" and (gate := self.take("hold")):
                await self.hold(gate, "task", mode)
                await self.commit("task", mode)
            await self.sleep(PERIOD, mode)

    def listen(self):
        self.record("start", "listener")
        while not self.must_quit():
            self.record("step", "listener")
            time.sleep(PERIOD)

    def job(self, gate, role="job"):
        now(self.hold(gate, role, "plain"))
        with suppress(Exception):  # it is recorded
            now(self.commit(role, "plain"))

    def thread(self):
        while self.lease.valid():
            if gate := self.take("hold"):
                return self.job(gate, "thread")
            time.sleep(POLL_INTERVAL)
        return None
