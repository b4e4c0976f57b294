"""A ``backoff`` on a child that is never restarted gets a warning, unless otpy has implied it."""

import re
from functools import partial

import pytest

from otpy import (
    Backoff,
    ChildSpec,
    Command,
    GenServer,
    Task,
    dynamic_supervisor,
    horde,
    process,
    supervisor,
    task,
    task_supervisor,
)
from otpy.election.memory import Memory, MemoryServer
from otpy.supervisor import child_spec
from otpy.testing import Simulation
from tests.helpers.logs import warnings_in


def listen(url=None):
    process.sleep(3600)


class Listener(Task, backoff=True):
    @classmethod
    def run(cls, arg):
        listen()


class Heir(Listener):
    pass


class Server(GenServer):
    pass


class Relay(GenServer, backoff=True):
    pass


class RelayForOneUse(Relay, restart="temporary"):
    pass


class Session(GenServer, restart="temporary", backoff=2):
    pass


class Job(GenServer, every=60, restart="temporary"):
    def handle_tick(self, state):
        pass


class JobWithBackoff(Job, backoff=True):
    pass


class Migration(Command, restart="temporary"):
    @classmethod
    def start_link(cls, arg):
        return task.start_link(listen)


def warnings_of(caplog, start):
    def body():
        start()
        process.sleep(10)

    Simulation(seed=1).run(body)
    return warnings_in(caplog)


@pytest.mark.parametrize(
    ("child", "name"),
    [
        (child_spec((Task, listen), backoff=True), "listen"),
        (child_spec((Task, partial(listen, "broker")), backoff=Backoff(1), id=7), "listen"),
        (ChildSpec("feed", (task.start_link, (listen,)), "temporary", backoff=True), "listen"),
        (Listener, "Listener"),
        (Heir, "Heir"),
        (Session, "Session"),
        (child_spec(Server, restart="temporary", backoff=True), "Server"),
        (JobWithBackoff, "JobWithBackoff"),
        (child_spec(Job, backoff=(1, 60)), "Job"),
    ],
)
def test_the_warning_names_the_child_and_the_remedy(caplog, child, name):
    (text,) = warnings_of(caplog, lambda: supervisor.start_link([child]))
    assert f"The child {__name__}.{name} has backoff=" in text
    assert 'restart="permanent"' in text


def in_static():
    tree = supervisor.start_link([])
    for number in range(3):
        supervisor.start_child(tree, child_spec(Listener, id=number))


def in_dynamic():
    tree = dynamic_supervisor.start_link()
    for _ in range(3):
        dynamic_supervisor.start_child(tree, Listener)


def in_task_supervisor():
    tree = task_supervisor.start_link()
    for url in "abc":
        task_supervisor.start_child(tree, listen, url, backoff=True)


def in_horde():
    supervisor.start_link([horde.child_spec(name="feeds")])
    for url in "abc":
        horde.dynamic_supervisor.start_child("feeds", (Listener, url))


@pytest.mark.parametrize("start", [in_static, in_dynamic, in_task_supervisor, in_horde])
def test_every_supervisor_warns_once_for_many_such_children(caplog, start):
    (text,) = warnings_of(caplog, start)
    assert re.match(rf"The child {__name__}.(listen|Listener) has backoff=", text)


@pytest.mark.parametrize(
    "child",
    [
        (Task, listen),
        child_spec((Task, listen), backoff=False),
        child_spec((Task, listen), backoff=True, restart="permanent"),
        child_spec((Task, listen), backoff=True, restart="transient"),
        child_spec(child_spec((Task, listen), backoff=True), restart="permanent"),
        child_spec(Listener, restart="permanent"),
        child_spec(Listener, backoff=False),
        Relay,
        child_spec(Relay, restart="temporary"),
        RelayForOneUse,
        Job,
        child_spec(Job, restart="temporary"),
        (Migration, ["migrate"]),
    ],
)
def test_correct_children_get_no_warning(caplog, child):
    assert warnings_of(caplog, lambda: supervisor.start_link([child])) == []


@pytest.mark.parametrize(
    ("child", "options"),
    [(Listener, {}), ((Task, listen), {"backoff": 2})],
)
def test_nor_do_elected_tasks(caplog, child, options):
    def start():
        election = Memory("feed", server=MemoryServer(process.monotonic_time))
        supervisor.start_link([child_spec(child, election=election, **options)])

    assert warnings_of(caplog, start) == []


def test_nor_does_the_backoff_of_a_horde_or_the_class_of_a_key(caplog):
    def start():
        supervisor.start_link([horde.child_spec(name="feeds", backoff=True)])
        horde.dynamic_supervisor.start_child("feeds", (Task, listen))
        for cls in (Relay, Job):
            horde.cast("feeds", (cls, 1), "start")

    assert not any("backoff" in text for text in warnings_of(caplog, start))
