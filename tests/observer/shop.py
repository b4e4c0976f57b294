"""What the nodes of the tests run."""

import itertools
import logging
import time

from otpy import (
    GenServer,
    Global,
    NoReply,
    Ok,
    Reply,
    Supervisor,
    gen_server,
    node,
    process,
    supervisor,
)
from otpy._inspection import answers
from otpy._inspection.answers import Subjects
from otpy._runtime._current import current
from otpy.cron import Cron
from otpy.observer._poller import POLL_INTERVAL

MARKUP = "<img src=x onerror=document.title='broken'>"
QUESTIONS = []


class Orders(GenServer):
    """Crashes, waits or answers, as it is told."""

    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, name, name=name)

    def init(self, name):
        return Ok({"left": 4, "html": MARKUP})

    def handle_call(self, message, from_, state):
        return Reply(message, state)

    def handle_cast(self, message, state):
        if message == "crash":
            raise KeyError("sku")
        return NoReply(state)


class Leader(GenServer):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, name, name=Global(name))

    def init(self, name):
        return Ok(name)


class Jobs(Supervisor):
    """Has a crontab."""

    @classmethod
    def start_link(cls, arg):
        return supervisor.start_link(cls, arg)

    def init(self, arg):
        crontab = [("0 9 * * *", port, {"name": "report"})]
        jobs = (Cron, {"crontab": crontab, "ledger": arg})
        return supervisor.init([jobs], strategy="one_for_one")


def children(ledger=None):
    """The tree of a node. All nodes need the same ledger, or they report that."""
    names = ("orders", MARKUP)
    servers = [supervisor.child_spec((Orders, name), id=name) for name in names]
    return [*servers, (Leader, "CacheWarmer"), (Jobs, ledger)]


def port():
    """The port of this node."""
    return current().node.router.port


def pid_of(name):
    """The text of a process's pid; None while nobody has the name."""
    pid = process.whereis(name)
    return None if pid is None else f"{node.self_()}.{pid.number}"


def crash(name):
    gen_server.cast(name, "crash")


def forbid(question):
    """Make this node refuse a question."""
    answers.QUESTIONS.pop(question)


def fail_to_read_cron_runs():
    """Make this node answer about the runs of cron as it does while its ledger is away."""
    current().node.own(Subjects).questions["cron"] = lambda node: {"error": "the ledger is away"}


def count_questions():
    """Keep the name of each question that this node is asked."""

    answer = answers.answer

    def counted(question, options):
        QUESTIONS.append(question)
        return answer(question, options)

    answers.answer = counted


def questions():
    """The questions since the last call."""
    found = list(QUESTIONS)
    QUESTIONS.clear()
    return found


def quiet(cluster, node):
    """Whether a node is asked nothing for longer than a page waits between two looks."""
    cluster.call(node, questions)
    time.sleep(1.5 * POLL_INTERVAL)  # no event says that nothing happens
    return not cluster.call(node, questions)


def log_level():
    return logging.getLevelName(logging.getLogger().level)


def idle():
    process.receive()


def spawn_many(count):
    for _ in itertools.repeat(None, count):
        process.spawn(idle, green=True)
    return len(current().node.procs)


def spawn_one():
    return f"{node.self_()}.{process.spawn(idle, green=True).number}"


def ask(name, message):
    return gen_server.call(name, message)


def is_traced(name):
    """Whether a debug function is installed in a server."""
    proc = current().node.procs[process.whereis(name)]
    return proc.server.debug is not None
