"""A ``backoff`` on a child that is never restarted fails its start, unless otpy has implied it."""

from functools import partial

import pytest

from otpy import (
    Backoff,
    ChildSpec,
    Command,
    GenServer,
    StartError,
    Task,
    dynamic_supervisor,
    horde,
    process,
    supervisor,
    task,
    task_supervisor,
)
from otpy.election._memory import Memory, MemoryServer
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
def test_the_error_names_the_child_and_the_remedy(start_supervised, child, name):
    with pytest.raises(StartError, match=rf'{__name__}.{name} has backoff=.*restart="permanent"'):
        start_supervised(child)


def in_static():
    supervisor.start_child(supervisor.start_link([]), Listener)


def in_dynamic():
    dynamic_supervisor.start_child(dynamic_supervisor.start_link(), Listener)


def in_task_supervisor():
    task_supervisor.start_child(task_supervisor.start_link(), listen, backoff=True)


def in_horde():
    supervisor.start_link([horde.child_spec(name="feeds")])
    horde.dynamic_supervisor.start_child("feeds", Listener)


@pytest.mark.parametrize("start", [in_static, in_dynamic, in_task_supervisor, in_horde])
def test_every_supervisor_refuses_such_a_child(caplog, start):
    def refused():
        with pytest.raises(StartError, match=rf"{__name__}.(listen|Listener) has backoff="):
            start()

    warnings_of(caplog, refused)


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
def test_correct_children_start(caplog, child):
    assert warnings_of(caplog, lambda: supervisor.start_link([child])) == []


@pytest.mark.parametrize(
    ("child", "options"),
    [(Listener, {}), ((Task, listen), {"backoff": 2})],
)
def test_so_do_elected_tasks(caplog, child, options):
    def start():
        election = Memory("feed", server=MemoryServer(process.monotonic_time))
        supervisor.start_link([child_spec(child, election=election, **options)])

    assert warnings_of(caplog, start) == []


def test_the_backoff_of_a_horde_or_of_the_class_of_a_key_is_accepted(caplog):
    def start():
        supervisor.start_link([horde.child_spec(name="feeds", backoff=True)])
        horde.dynamic_supervisor.start_child("feeds", (Task, listen))
        for cls in (Relay, Job):
            horde.cast("feeds", (cls, 1), "start")

    assert not any("backoff" in text for text in warnings_of(caplog, start))
