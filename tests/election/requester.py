"""A real requester, for tests that take the place of its elector."""

import threading

from otpy import MySQL, Postgres, Redis, process, self_pid
from otpy._runtime._current import current
from otpy._runtime.marks import uninterrupted
from otpy.election._requests import Answer, serve
from otpy.terms.names import pid_to_stored
from otpy.testing.suites._elections import now

PATIENCE = 60.0  # seconds that no request or wait needs, even on a busy machine


class Requester:
    """Makes the requests of a candidate, which is the test's own process."""

    def __init__(self, election):
        process.flag(trap_exit=True)
        self.candidate = pid_to_stored(self_pid())
        self.has_stopped = threading.Event()  # a thread can run on after its process has ended
        self.pid = process.spawn(self.run, election, self_pid())

    @uninterrupted  # like a store that blocks in a library
    def run(self, election, owner):
        is_shared = isinstance(election, (MySQL, Postgres, Redis))  # an elector passes their stores
        store = election.store(self.candidate, now) if is_shared else None
        try:
            serve(election, owner, owner, store)
        finally:
            self.has_stopped.set()

    def send(self, what, session=None, timeout=PATIENCE):
        process.send(self.pid, (0, what, session, timeout))

    def ask(self, what, session=None, timeout=PATIENCE):
        self.send(what, session, timeout)
        return process.receive(Answer, timeout=PATIENCE).result

    def is_held_up(self):
        """Wait until the request is answered, or the test gets the message ``HeldUp``."""
        message = process.receive(Answer, HeldUp, timeout=PATIENCE)
        if isinstance(message, Answer) and isinstance(message.result, Exception):
            raise message.result
        return isinstance(message, HeldUp)

    def give_up(self):
        process.exit(self.pid, "kill")


class HeldUp:
    """The message that a request has reached an ``Obstacle``."""


class Obstacle:
    """Lets a number of steps pass, and holds up the next one until ``is_removed`` is set."""

    def __init__(self, steps):
        self.steps = steps
        self.test = current()
        self.is_removed = threading.Event()

    def step(self):
        """Return whether this step was held up. Any thread may call this."""
        self.steps -= 1
        if self.steps != -1:
            return False
        self.test.node.delivery.put_message(self.test.pid, HeldUp())
        assert self.is_removed.wait(PATIENCE)
        return True
