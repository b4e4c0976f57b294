"""The death of a process in a term is always announced, so that somebody can lead again."""

import threading

import pytest

from otpy import GenServer, Global, Ok, election, gen_server, global_, process, supervisor, task
from otpy.testing import eventually


def test_an_elected_server_that_loses_its_term_with_a_backlog_is_replaced(node):
    working, may_return = threading.Event(), threading.Event()

    class Mailer(GenServer, name="mailer"):
        def handle_cast(self, mail, state):
            working.set()
            may_return.wait(60)

    store = election.Memory("mailer", ttl=60)
    tree = supervisor.start_link([supervisor.child_spec(Mailer, election=store)])
    first = eventually(lambda: process.whereis("mailer"))
    for mail in range(3):
        gen_server.cast(first, mail)
    assert working.wait(60)
    store.server.delete("mailer")
    eventually(lambda: node.interruptions.has_armed(first))
    may_return.set()
    eventually(lambda: process.whereis("mailer") not in (None, first))
    supervisor.stop(tree)


@pytest.fixture
def stuck(nodes):
    """A server with a ``Global`` name, whose linked task blocks until the test is over."""
    is_over = threading.Event()

    class Report(GenServer, name=Global("report")):
        def init(self, arg):
            has_begun = threading.Event()
            task.start_link(lambda: has_begun.set() or is_over.wait(120))
            has_begun.wait(60)
            return Ok(None)

    nodes[0].orphan_grace = 0.05
    with nodes[0].attached():
        yield Report
    is_over.set()
    eventually(lambda: not nodes[0].orphans)


def test_a_supervisor_without_a_limit_gives_up_on_the_code_of_a_dead_child(stuck):
    tree = supervisor.start_link([supervisor.child_spec(stuck, shutdown="infinity")])
    process.spawn(supervisor.terminate_child, tree, stuck)
    eventually(lambda: global_.whereis_name("report") is None)


def test_a_name_is_freed_if_the_supervisor_that_waits_for_its_holder_is_killed(stuck, nodes):
    tree = supervisor.start_link([supervisor.child_spec(stuck, shutdown=2)])
    process.unlink(tree)
    holder = nodes[0].procs[global_.whereis_name("report")]
    process.spawn(supervisor.stop, tree)
    eventually(lambda: not holder.alive)
    process.exit(tree, "kill")
    eventually(lambda: global_.whereis_name("report") is None)
