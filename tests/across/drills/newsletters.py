"""A newsletter that fills the queue of its function, while customers go on paying."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from otpy import GenServer, Ok, gen_server, horde
from otpy._distribution.codec import decode
from otpy.horde._storage.row_body import unpacked
from otpy.horde._storage.table import table_at
from otpy.testing import record

PATIENT = 120.0  # seconds; for a busy machine
READERS = 240  # more than the waker reads at a time
PARTS = 3
CONCURRENCY = 3
SENDING = []  # the mails that are under way on this node


@horde.task_options(concurrency=CONCURRENCY)
def mail(reader):
    """Wait until the test has released this part of the newsletter."""
    SENDING.append(reader)
    try:
        record("mail", reader, at_once=len(SENDING))
        while not Path(os.environ["SHARED"], f"part {reader * PARTS // READERS}").exists():
            time.sleep(0.05)
        time.sleep(0.05)
    finally:
        SENDING.remove(reader)
    return "mailed"


def charge(number):
    return number


class Reader(GenServer):
    def init(self, key):
        self.key = key
        return Ok([])

    @gen_server.request
    def subscribe(self, log):
        horde.start_task(mail, self.key, then=Reader.note)

    @gen_server.request
    def pay(self, log, number):
        horde.start_task(charge, number, then=Reader.note)

    @gen_server.request
    def note(self, log, result):
        log.append(result)


def children():
    limits = {"idle_timeout": 0.5, "max_running_keys": 10, "takeover_after": 0.5}
    return [horde.child_spec(name="shop", store=os.environ["STORE"], **limits)]


def send_newsletter():
    def subscribe(reader):
        horde.call("shop", (Reader, reader), Reader.subscribe(), PATIENT)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(subscribe, range(READERS)))


def pay(number):
    """Call one reader in ten, so that nothing but the waker starts the others."""
    reader = Reader, number * 10 % READERS
    horde.call("shop", reader, Reader.pay(number), PATIENT, request_id=number)


def running_keys():
    return horde.dynamic_supervisor.count_children("shop").active


def _bodies():
    with closing(table_at(os.environ["STORE"], "shop")) as table:
        rows = table.load(table.keys(Reader, None, READERS))
    return [unpacked(row.state, None) for row in rows]


def pending():
    """Return the functions that still have tasks, without waking any key."""
    return {task.name for body in _bodies() for task in body.books.tasks.values()}


def logs():
    return [decode(body.state) for body in _bodies()]
