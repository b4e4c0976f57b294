"""A lost term is blamed for the threads of its own code, and not for those of its siblings."""

import contextvars
import logging
import threading
from functools import partial

import pytest

from otpy import (
    GenServer,
    Global,
    Leader,
    Ok,
    Reply,
    Supervisor,
    Task,
    election,
    gen_server,
    process,
    start_node,
    supervisor,
    task,
)
from otpy._runtime._current import THREADS_INHERIT
from otpy._runtime._ending import leftovers
from otpy.testing import eventually
from tests.election.fixtures import lose
from tests.election.leftover_scene import LONG, forever, scene_on

pytestmark = pytest.mark.otpy_leaves_processes
NOTE = "during the start of a child outside the term"


class Threads:
    """Starts threads that last until the end of the test."""

    def __init__(self, is_recorded):
        self.is_recorded = is_recorded
        self.started = []
        self.may_end = threading.Event()

    def start(self, name, first=int):
        def run():
            first()
            self.may_end.wait()

        thread = threading.Thread(target=run, name=name)
        if not self.is_recorded:
            thread._context = contextvars.Context()
        elif not THREADS_INHERIT:  # do what a free-threaded build does
            thread._context = contextvars.copy_context()
        thread.start()
        self.started.append(thread)

    def wait_for(self, count):
        eventually(lambda: len(self.started) >= count)

    def end(self):
        self.may_end.set()
        for thread in self.started:
            thread.join()


@pytest.fixture(params=["recorded", "unrecorded"])
def threads(request):
    made = Threads(request.param == "recorded")
    yield made
    made.end()


@pytest.fixture
def scene(node, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "otpy.process")
    with scene_on(node, caplog, monkeypatch) as made:
        yield made


only_recorded = pytest.mark.parametrize("threads", ["recorded"], indirect=True)


class Sibling(GenServer):
    def init(self, function):
        function()
        return Ok(None)

    def handle_call(self, function, from_, state):
        return Reply(function())


def elected(kind, store, function):
    """Return a child that calls a function at the start of its term."""

    class Billing(Leader, election=store, green=kind == "green leader"):
        def elected(self, state, lease):
            function()

    def job():
        function()
        process.receive()

    def job_with_member():
        task.start_link(function)
        process.receive()

    async def async_job():
        function()
        await forever()

    if kind.endswith("leader"):
        return Billing
    jobs = {"task": job, "member": job_with_member, "coroutine": async_job}
    child = (Sibling, function) if kind == "server" else (Task, jobs[kind])
    return supervisor.child_spec(child, id=store.name, election=store)


def lead(scene, kind="leader", function=int):
    def begin():
        function()
        scene.started.set()

    tree = supervisor.start_link([elected(kind, scene.store, begin)])
    assert scene.started.wait(30)
    return tree


def record_origins():
    """Start an election, because until then a node does not mark the contexts of its processes."""
    supervisor.start_link([elected("leader", election.Memory("first", ttl=LONG), int)])


def warnings_after_loss(scene):
    lose(scene.store)
    return scene.warnings()


def notes(scene):
    return [one for one in scene.caplog.records if NOTE in one.getMessage()]


def warning_of(name, is_certain=True):
    text = leftovers.WARNING.format("lost") % ("'job'", f"the thread {name!r}", "")
    return text if is_certain else f"{text}. {leftovers.DOUBT}"


@pytest.mark.parametrize("kind", ["leader", "server", "task"])
def test_a_term_is_not_blamed_for_the_thread_that_a_sibling_starts_with(scene, threads, kind):
    def start_web():
        assert scene.started.wait(30)  # the term begins before or during this start
        threads.start("web")

    children = [elected(kind, scene.store, scene.started.set), (Sibling, start_web)]
    tree = supervisor.start_link(children)
    supervisor.terminate_child(tree, Sibling)
    supervisor.restart_child(tree, Sibling)
    assert warnings_after_loss(scene) == []
    assert [one.levelname for one in notes(scene)] == ([] if threads.is_recorded else ["INFO"])


@only_recorded
def test_a_term_is_not_blamed_for_the_later_threads_of_a_sibling(scene, threads):
    tree = lead(scene)
    start_web = partial(threads.start, "web", partial(threads.start, "request"))
    web = supervisor.start_child(tree, (Sibling, start_web))
    gen_server.call(web, partial(threads.start, "callback"))
    threads.wait_for(3)
    assert warnings_after_loss(scene) == []


def test_a_term_is_blamed_for_the_thread_of_a_child_in_its_own_tree(scene, threads):
    class Jobs(Supervisor):
        def init(self, arg):
            return supervisor.init([(Sibling, partial(threads.start, "scheduler"))])

    scene.elect(Jobs)
    threads.wait_for(1)
    assert warnings_after_loss(scene) == [warning_of("scheduler", threads.is_recorded)]


@only_recorded
def test_a_term_is_not_blamed_for_the_thread_of_another_election(scene, threads):
    lead(scene)
    other = election.Memory("other", ttl=LONG)
    supervisor.start_link([elected("server", other, partial(threads.start, "other"))])
    threads.wait_for(1)
    assert warnings_after_loss(scene) == []


@only_recorded
def test_once_is_not_blamed_for_the_thread_of_other_code(scene, threads):
    def migrate():
        gen_server.call(sibling, partial(threads.start, "web"))
        lose(scene.store)
        process.receive()

    record_origins()
    sibling = gen_server.start_link(Sibling, int)
    process.spawn(supervisor.start_link, [election.once(scene.store, migrate)])
    assert scene.warnings() == []


@pytest.mark.parametrize(
    "kind", ["leader", "green leader", "server", "task", "member", "coroutine"]
)
def test_the_warning_names_only_the_thread_of_the_term(scene, threads, kind):
    tree = lead(scene, kind, partial(threads.start, "scheduler"))
    supervisor.start_child(tree, (Sibling, partial(threads.start, "web")))
    assert warnings_after_loss(scene) == [warning_of("scheduler", threads.is_recorded)]


@only_recorded
def test_a_thread_of_the_term_does_not_hide_one_of_unknown_origin(scene, threads):
    lead(scene, function=partial(threads.start, "scheduler"))
    threads.is_recorded = False
    threads.start("unknown")
    [text] = warnings_after_loss(scene)
    assert "the thread 'unknown', the thread 'scheduler'" in text


@only_recorded
def test_a_thread_passes_its_term_on(scene, threads):
    lead(scene, function=partial(threads.start, "otpy-like", partial(threads.start, "job")))
    threads.wait_for(2)
    assert warnings_after_loss(scene) == [warning_of("job")]


@only_recorded
def test_a_thread_from_the_init_of_a_leader_belongs_to_no_term(scene, threads):
    class Billing(Leader, election=scene.store):
        def init(self, arg):
            threads.start("web", lambda: scene.started.wait(30) and threads.start("request"))
            return Ok(None)

        def elected(self, state, lease):
            scene.started.set()

    record_origins()
    supervisor.start_link([Billing])
    threads.wait_for(2)
    assert warnings_after_loss(scene) == []


def test_the_node_forgets_a_term_that_is_over(scene):
    tree = lead(scene)
    assert len(scene.node.threads_beside) == 1
    supervisor.stop(tree)
    eventually(lambda: not scene.node.threads_beside)


def test_a_thread_may_have_an_attribute_with_the_name_of_its_context(scene):
    has_begun, may_end = threading.Event(), threading.Event()
    lead(scene)
    thread = threading.Thread(target=lambda: (has_begun.set(), may_end.wait()), name="odd")
    thread.start()
    assert has_begun.wait(30)
    context, thread._context = getattr(thread, "_context", None), "of a library"
    try:
        assert warnings_after_loss(scene) == [warning_of("odd", is_certain=False)]
    finally:
        thread._context = context
        may_end.set()
        thread.join()


def test_a_name_with_a_quorum_is_blamed_only_for_its_own_thread(
    tmp_path, caplog, monkeypatch, threads
):
    class Jobs(GenServer, name=Global("job", quorum=["a@127.0.0.1"])):
        async def init(self, arg):
            threads.start("scheduler")
            return Ok(None)

    options = {"cookie": "of this test", "directory": str(tmp_path), "lease_time": 1.0}
    with (
        start_node("a@127.0.0.1", **options) as node,
        node.attached(),
        scene_on(node, caplog, monkeypatch) as scene,
    ):
        tree = supervisor.start_link([Jobs])
        threads.wait_for(1)
        supervisor.start_child(tree, (Sibling, partial(threads.start, "web")))
        process.exit(gen_server.whereis(Global("job")), ("lease_lost", "job"))
        assert scene.warnings() == [warning_of("scheduler", threads.is_recorded)]
