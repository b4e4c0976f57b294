"""The jobs of ``test_real_nodes.py``, which record their work in a file."""

import asyncio
import time
from contextlib import suppress
from functools import partial

import pykka

from otpy import (
    CallExit,
    GenServer,
    Global,
    Ok,
    Postgres,
    StartError,
    Supervisor,
    Task,
    election,
    process,
    pykka_child,
    self_pid,
    supervisor,
    task,
)
from otpy.supervisor import child_spec
from otpy.testing._cluster_node import start_tree
from otpy.testing._records import append

PERIOD = 0.1  # seconds between two pieces of work
TTL = 3.0  # seconds
ELECTED = ("isolated", "pykka", "coroutine", "nested tree")  # by PostgreSQL
NAMED = ("named isolated", "named pykka")  # by a Global name with a quorum
QUORUM = ("a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1")


def record(path, kind, key=None, at=None, **details):
    fields = {"kind": kind, "key": key, "at": at or time.monotonic(), "details": details}
    append(path, {**fields, "node": self_pid().node[0]})


def work(path, job, role):
    details = {"worker": repr(self_pid())}
    at = time.monotonic()  # before ``valid``, because the node may freeze at any line
    if job in ELECTED:
        lease = election.lease()
        details |= {"token": lease.token, "valid": lease.valid()}
    record(path, job, role, at, **details)


def keep_working(path, job):
    while True:
        work(path, job, "task")
        process.sleep(PERIOD)


async def listen(path, job, role):
    while True:
        work(path, job, role)
        await asyncio.sleep(PERIOD)


class Ticker(GenServer, every=PERIOD):
    def init(self, arg):
        task.async_(keep_working, *arg)
        return Ok(arg)

    def handle_tick(self, arg):
        work(*arg, "main")


class Isolated(Ticker, isolated=True):
    pass


class NamedIsolated(Isolated, name=lambda arg: Global(arg, quorum=QUORUM)):
    pass


class Actor(pykka.ThreadingActor):
    def __init__(self, *arg):
        super().__init__()
        self.arg = arg

    def on_start(self):
        task.async_(keep_working, *self.arg)
        process.send(self_pid(), "work")

    def on_receive(self, message):
        if message == "work":
            work(*self.arg, "main")
            process.send_after(self_pid(), "work", PERIOD)


class Feed(Task, restart="permanent"):
    @classmethod
    async def run(cls, arg):
        task.async_(listen, *arg, "task")
        await listen(*arg, "main")


class Tree(Supervisor):
    def init(self, children):
        return supervisor.init(children)


def start_jobs(path, url):
    """Start every job under an election of its own. ``path`` makes the names those of one test."""

    def elected(job, child):
        return child_spec(child, id=job, election=Postgres(f"{path} {job}", url, ttl=TTL))

    children = [
        elected("isolated", (Isolated, (path, "isolated"))),
        elected("pykka", pykka_child(Actor, path, "pykka")),
        elected("coroutine", (Feed, (path, "coroutine"))),
        elected("nested tree", (Tree, [(Tree, [(Ticker, (path, "nested tree"))])])),
        (NamedIsolated, (path, "named isolated")),
        pykka_child(Actor, path, "named pykka", name=Global(path, quorum=QUORUM)),
    ]
    start_tree(children, {"name": "top"})


def stop_tree():
    with suppress(CallExit):
        supervisor.stop("top")


def migrate(path):
    """Run until the test says how to end."""
    process.register(self_pid(), "migration")
    record(path, "migration", "begins")
    outcome = process.receive(str)
    process.unregister("migration")
    record(path, "migration", outcome)
    if outcome == "raises":
        raise RuntimeError("the column exists already")


def begin_start_with_migration(path, url):
    children = [
        election.once(Postgres(path, url, ttl=TTL), migrate, path),
        (Task, partial(record, path, "migration", "later child")),
    ]

    def start():
        process.flag(trap_exit=True)
        try:
            start_tree(children, {"name": "top"})
        except StartError as error:
            record(path, "migration", "start fails", text=str(error))

    process.spawn(start)
