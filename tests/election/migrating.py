"""Migrations that block, for the tests of ``election.once`` on real threads."""

import asyncio
import threading
from contextlib import suppress

import pytest

from otpy import StartError, election, process, self_pid, supervisor
from otpy.testing import eventually


class Migration:
    """A function that blocks until the test lets it end, in each form that ``once`` takes."""

    FORMS = ("plain", "coroutine", "returning")

    def __init__(self):
        self.runs = 0
        self.task = None
        self.may_end = threading.Event()
        self.has_started = threading.Event()  # the supervisor has

    def plain(self):
        self.task = self_pid()
        self.runs += 1
        self.may_end.wait()

    async def coroutine(self):
        await asyncio.to_thread(self.plain)

    def returning(self):
        return self.coroutine()

    def start(self, node, chosen, form="plain"):
        """Begin to start a tree; return the process that waits for it."""

        def run():
            with suppress(StartError):
                supervisor.start_link([election.once(chosen, getattr(self, form))])
                self.has_started.set()

        with node.attached():
            return process.spawn(run)

    def kill(self, node, caplog):
        """Kill the task once its term is lost, as the node would do five seconds later."""
        eventually(lambda: "is stopped before its end" in caplog.text)
        with node.attached():
            process.exit(self.task, "kill")


@pytest.fixture
def migrations(nodes):
    """Two migrations, for nodes that hardly wait for the thread of a dead process."""
    for node in nodes:
        node.orphan_grace = 0.05
    both = Migration(), Migration()
    yield both
    for one in both:
        one.may_end.set()


def cause(node):
    """Return why a start waits, even before that has lasted long enough to be shown."""
    problems = node.problems.open.copy()
    return "".join(one.text for (kind, _), one in problems.items() if kind == "start_waits")
