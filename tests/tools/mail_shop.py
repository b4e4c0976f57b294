"""A program whose saved tasks fail, get stuck and wait, for the tools of operators."""

import os
from collections import Counter

from tenacity import stop_after_attempt

from otpy import GenServer, Ok, gen_server, horde, process
from otpy.testing import eventually

REPAIRED = set()  # it has "provider" while mails can be sent
BROKEN = set()  # the keys that do not start
SENT = Counter()


@horde.task_options(stop=stop_after_attempt(1))
def send_mail(to, token):
    if not REPAIRED:
        raise ConnectionError("the <b>provider</b> does not answer")
    SENT[to] += 1


@horde.task_options(stop=stop_after_attempt(1))
def charge():
    raise TimeoutError("the bank is slow")


def linger():
    process.receive()


def ship():
    pass


class User(GenServer):
    def init(self, key):
        if key in BROKEN:
            raise RuntimeError("no start")
        self.key = key
        return Ok([])

    @gen_server.request
    def mail(self, notes, number=1, after=0):
        addresses = (f"{self.key}.{n}@example.com" for n in range(number))
        return [horde.start_task(send_mail, to, "hunter2", after=after) for to in addresses]

    @gen_server.request
    def start(self, notes, name, after=0):
        on_error = None if name == "charge" else User.refund
        return [horde.start_task(globals()[name], after=after, on_error=on_error)]

    @gen_server.request
    def start_without_code(self, notes):
        horde.start_task(ship, on_error=User.refund)
        del globals()["ship"]

    @gen_server.request
    def refund(self, notes, error):
        notes.append(type(error).__name__)

    @gen_server.request
    def pay(self, notes, receiver, number):
        for n in range(number):
            horde.tell("users", (User, receiver), User.deposit(n))

    @gen_server.request(raises=LookupError)
    def deposit(self, notes, amount):
        if not REPAIRED:
            raise LookupError("the account is closed")
        notes.append(amount)

    @gen_server.request
    def notes(self, notes):
        return notes


def call(key, name, *args):
    return horde.call("users", (User, key), getattr(User, name)(*args), 60)


def mail(keys, number=1, after=0):
    return [id_ for key in keys for id_ in call(key, "mail", number, after)]


def statuses():
    return dict(Counter(x.status for key in horde.stored_states("users", User) for x in key.tasks))


def await_statuses(**expected):
    """Wait until the table has exactly so many tasks with each status."""
    eventually(lambda: statuses() == expected, 50)


def repair():
    REPAIRED.add("provider")


def break_key(key):
    BROKEN.add(key)
    horde.stop("users", (User, key))


def clear():
    for collection in (REPAIRED, BROKEN, SENT):
        collection.clear()
    for key in horde.stored_keys("users", User):
        horde.delete("users", key)


children = [horde.child_spec(name="users", store=os.getenv("MAIL_STORE", "sqlite:///users.db"))]
