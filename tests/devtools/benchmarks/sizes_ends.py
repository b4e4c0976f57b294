"""The servers of ``sizes.py``."""

import asyncio
import json
import logging
import time
from dataclasses import dataclass, field

import psycopg

from otpy import GenServer, Ok, Reply, aio, gen_server, horde, supervisor, sys, task

PATIENT = 300.0  # seconds


class Waiting(GenServer):
    def handle_cast(self, job, state):
        task.await_(task.async_(int), PATIENT)

    def handle_call(self, request, from_, state):
        return Reply(None)


class Awaiting(Waiting):
    async def handle_cast(self, job, state):
        await aio.task.await_(aio.task.async_(asyncio.sleep, 0), PATIENT)


# This constant makes each save search the state for it, as most programs' constants do.
SERVERS = {"thread": Waiting, "async": Awaiting}


class Jobs:
    def __init__(self):
        logging.disable(logging.WARNING)  # of the long mailbox

    def work_off(self, kind, jobs):
        server = gen_server.start(SERVERS[kind], None)
        sys.suspend(server)
        for _ in range(jobs):
            gen_server.cast(server, "job")
        began = time.process_time()
        sys.resume(server)
        gen_server.call(server, "done", PATIENT)
        used = time.process_time() - began
        gen_server.stop(server)
        return used


@dataclass
class Document:
    count: int = 0
    lines: list = field(default_factory=list)


class Thread(GenServer):
    def init(self, key):
        return Ok(Document())

    @gen_server.request
    def fill(self, document, lines):
        document.lines = lines

    @gen_server.request
    def add(self, document):
        document.count += 1


class Async(Thread):
    @gen_server.request
    async def add(self, document):
        document.count += 1


class Documents:
    """One document as the state of two durable servers, and as JSON in a row."""

    def __init__(self, url, dicts):
        logging.disable(logging.WARNING)  # of ``fsync``
        self.runner = asyncio.Runner()
        self.document = Document(0, [{"name": f"{n:064x}", "cents": n} for n in range(dicts)])
        self.connection = psycopg.connect(url, autocommit=True)
        self.connection.execute("CREATE TABLE documents AS SELECT '' AS json")
        supervisor.start_link([horde.child_spec(name="documents", store=url)])
        for cls in (Thread, Async):
            horde.call("documents", (cls, "a"), cls.fill(self.document.lines), PATIENT)

    def measure(self, method):
        began = time.process_time()
        getattr(self, method)()
        return time.process_time() - began

    def call(self):
        horde.call("documents", (Thread, "a"), Thread.add(), PATIENT)

    def async_call(self):
        self.runner.run(aio.horde.call("documents", (Async, "a"), Async.add(), PATIENT))

    def update(self):
        self.document.count += 1
        self.connection.execute("UPDATE documents SET json = %s", [json.dumps(vars(self.document))])
