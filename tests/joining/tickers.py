"""Ticking servers for the tests of their lease. Each tick reports to a queue of the test."""

import asyncio

from otpy import (
    GenServer,
    Global,
    Ok,
    Reply,
    Supervisor,
    gen_server,
    node,
    process,
    self_pid,
    supervisor,
)
from otpy._runtime._ending import origins

NAME = Global("report")


def tokens(terms=None):
    """Return the tokens of the elected terms for which the calling code works."""
    if terms is None:
        return origins.with_terms(tokens)
    return [term.lease.token for term in terms if term.is_leadership]


class Ticking(GenServer, every=0.05):
    def init(self, ticks):
        return Ok(ticks)

    def handle_tick(self, ticks):
        ticks.put((node.self_(), tokens()))

    def handle_call(self, request, from_, ticks):
        return Reply((self_pid(), tokens()))


class Report(Ticking, name=NAME):
    pass


class Jobs(Supervisor, name=NAME):
    def init(self, ticks):
        return supervisor.init([supervisor.child_spec((Ticking, ticks), id=one) for one in "ab"])


class Isolated(GenServer, name=NAME, every=0.05, isolated=True):
    def handle_tick(self, state):
        self.seen = tokens()

    def handle_call(self, request, from_, state):
        return Reply((getattr(self, "seen", None), tokens()))


class Linking(Ticking, name=NAME):
    """Its first tick links a process, which tells its terms whenever it is asked."""

    helper = None

    def handle_tick(self, ticks):
        self.helper = self.helper or process.spawn_link(tell_tokens)
        ticks.put((self.helper, tokens()))


class Teller(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(tokens())


class LinkingServer(Ticking, name=NAME):
    """Its first tick links a server, which each tick asks for its terms."""

    helper = None

    def handle_tick(self, ticks):
        self.helper = self.helper or gen_server.start_link(Teller, None)
        ticks.put((gen_server.call(self.helper, None), tokens()))


def tell_tokens():
    while True:
        process.receive().put(tokens())


class Async(Ticking, name=NAME):
    """A call and the first tick each start an asyncio task. Each tick asks for their terms."""

    def __init__(self):
        self.tasks, self.questions = [], {}

    def start_task(self, key):
        self.questions[key] = asyncio.Queue()
        self.tasks.append(asyncio.create_task(self.answer(self.questions[key])))

    async def answer(self, questions):
        while True:
            (await questions.get()).set_result(tokens())

    async def terminate(self, reason, ticks):
        for task in self.tasks:
            task.cancel()

    async def handle_call(self, request, from_, ticks):
        self.start_task("call")
        return Reply(tokens())

    async def handle_tick(self, ticks):
        if "tick" not in self.questions:
            self.start_task("tick")
        seen = {"own": tokens(), "thread": await asyncio.to_thread(tokens)}
        for key, questions in self.questions.items():
            questions.put_nowait(answer := asyncio.get_running_loop().create_future())
            seen[key] = await answer
        ticks.put(seen)
