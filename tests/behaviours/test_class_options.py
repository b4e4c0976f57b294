"""The class options ``name``, ``every`` and ``hide_state``, and the default ``init``."""

from datetime import timedelta
from traceback import walk_tb

import pytest

from otpy import (
    Agent,
    BadArgument,
    CallExit,
    ChildSpec,
    Cron,
    DynamicSupervisor,
    GenServer,
    GenStatem,
    Global,
    Leader,
    NoReply,
    Presence,
    Reply,
    Supervisor,
    Task,
    dynamic_supervisor,
    election,
    gen_server,
    gen_statem,
    horde,
    pool,
    process,
    supervisor,
    sys,
)
from otpy._simulation.cluster import ClusterSimulation
from otpy._simulation.scheduler import Simulation
from otpy.terms.texts import shown
from otpy.testing import eventually


class Counter(GenServer, name="counter"):
    def handle_call(self, request, from_, count):
        return Reply(count + 1, count + 1)


class Tree(Supervisor, name="tree"):
    def init(self, arg):
        return supervisor.init([])


class Pool(DynamicSupervisor, name="pool"):
    def init(self, arg):
        return dynamic_supervisor.init()


class Cache(Agent, name="cache"):
    pass


class Door(GenStatem, callback_mode="handle_event_function", name="door"):
    def init(self, data):
        return gen_statem.Ok("open", data)


def test_a_server_without_init_begins_with_its_argument(start_supervised):
    start_supervised((Counter, 41))
    assert gen_server.call("counter", "next") == 42


@pytest.mark.parametrize("child", [Counter, Tree, Pool, Cache, Door])
def test_a_child_starts_under_the_name_of_its_class(start_supervised, child):
    assert start_supervised((child, 0)) == process.whereis(child.__name__.lower())


@pytest.mark.usefixtures("node")
def test_a_start_function_takes_the_name_of_the_class_unless_it_gets_another():
    class Nameless(Counter, name=None):
        pass

    named, other = gen_server.start(Counter, 0), gen_server.start(Counter, 0, name="other")
    nameless = gen_server.start(Nameless, 0)
    assert (process.whereis("counter"), process.whereis("other")) == (named, other)
    for pid in (named, other, nameless):
        gen_server.stop(pid)


def test_a_name_may_depend_on_the_argument(start_supervised):
    class Cart(GenServer, name=lambda user: f"cart of {user}"):
        pass

    assert start_supervised((Cart, "ann")) == process.whereis("cart of ann")


@pytest.mark.parametrize("base", [Cron, Presence, Task])
def test_a_class_that_would_ignore_the_name_refuses_it(base):
    with pytest.raises(BadArgument, match="takes no option name="):
        type("Named", (base,), {}, name="x")


@pytest.mark.parametrize("option", [{"name": 5}, {"every": 0}, {"every": "1m"}, {"hide_state": 1}])
def test_a_bad_option_is_refused_with_its_class(option):
    with pytest.raises(BadArgument, match=f"class Wrong: {next(iter(option))}="):
        type("Wrong", (GenServer,), {}, **option)


# every=


def times(kind, seconds, durations=()):
    """Run a ticking server in virtual time; return when its ticks began."""
    began, durations = [], [*durations]

    def job(self, zero):
        began.append(round(process.monotonic_time() - zero, 1))
        return durations.pop(0) if durations else 0.0

    class Plain(GenServer, every=timedelta(seconds=10)):
        def handle_tick(self, zero):
            process.sleep(job(self, zero))

    class Async(GenServer, every=10):
        async def handle_tick(self, zero):
            import asyncio

            await asyncio.sleep(job(self, zero))

    def body():
        tree = supervisor.start_link(
            [(Plain if kind == "plain" else Async, process.monotonic_time())]
        )
        process.sleep(seconds)
        supervisor.stop(tree)
        return began

    return Simulation(0).run(body)


@pytest.mark.parametrize("kind", ["plain", "async"])
def test_ticks_keep_their_interval_and_do_not_pile_up_behind_a_long_job(kind):
    assert times(kind, 55.0, [3.0, 25.0]) == [0.0, 10.0, 40.0, 50.0]


def test_a_supervisor_waits_for_a_job_that_runs():
    done = []

    class Slow(GenServer, every=3600):
        def handle_tick(self, state):
            process.sleep(600.0)
            done.append(True)

    def body():
        tree = supervisor.start_link([Slow])
        process.sleep(1.0)
        supervisor.stop(tree)

    Simulation(0).run(body)
    assert done


def test_a_job_that_fails_for_a_minute_does_not_end_its_supervisor():
    done = []

    class Report(GenServer, every=1):
        def handle_tick(self, back):
            if process.monotonic_time() < back:
                raise ConnectionError("the database is away")
            done.append(True)

    def body():
        tree = supervisor.start_link([(Report, process.monotonic_time() + 60.0)])
        process.sleep(120.0)
        return process.alive(tree)

    assert Simulation(0).run(body)
    assert len(done) > 20


def test_class_options_win_over_the_defaults_of_every():
    class Base(GenServer, shutdown=7.0):
        pass

    class Job(Base, every=1, backoff=False):
        pass

    spec = supervisor.child_spec(Job)
    assert (spec.shutdown, spec.backoff) == (7.0, False)


class Ticking:
    def handle_tick(self, ticks):
        ticks.append(process.self_pid().node)
        return NoReply(ticks)


class Named(Ticking, GenServer, name=Global("job"), every=1):
    pass


class Elected(Ticking, Leader, election=Global("job"), every=1):
    pass


@pytest.mark.parametrize("kind", [Named, Elected])
def test_only_the_leader_ticks_and_its_successor_goes_on(kind):
    ticks = []
    sim = ClusterSimulation(0, start=lambda: supervisor.start_link([(kind, ticks)]))
    sim.let_pass(10.0)
    ticks.clear()
    sim.let_pass(10.0)
    (first,) = set(ticks)
    assert len(ticks) == 10
    sim.kill(first)
    sim.let_pass(20.0)
    ticks.clear()
    sim.let_pass(10.0)
    assert len(ticks) == 10
    assert len(set(ticks) - {first}) == 1


def test_a_leader_that_resigns_and_leads_again_ticks_once_in_each_interval():
    ticks, pids = [], []
    sim = ClusterSimulation(0, ("a@sim",), start=lambda: pids.append(Elected.start_link(ticks)))
    for _ in range(3):
        sim.let_pass(5.5)
        sim.call("a@sim", election.resign, pids[0])
    sim.let_pass(30.0)
    ticks.clear()
    sim.let_pass(10.0)
    assert len(ticks) == 10


# hide_state=

PASSWORD = "hunter" + "2"  # so that the source lines of a traceback do not have it


class Vault(GenServer, hide_state=True, restart="transient"):
    def handle_call(self, request, from_, state):
        return ("reply", state) if request == "wrong shape" else 1 / 0


class Safe(Agent, hide_state=True):
    pass


class Lock(GenStatem, callback_mode="handle_event_function", hide_state=True):
    def init(self, data):
        return gen_statem.Ok("locked", data)

    def handle_event(self, kind, request, state, data):
        return ("next", data) if request == "wrong shape" else 1 / 0


@pytest.mark.parametrize("request_", ["crash", "wrong shape"])
@pytest.mark.parametrize("child", [Vault, Safe, Lock])
def test_reports_show_neither_a_hidden_state_nor_its_argument(node, caplog, child, request_):
    tree = supervisor.start_link([(child, {"key": PASSWORD})])
    pid = supervisor.which_children(tree)[0].pid
    status = repr(sys.get_status(pid))
    with pytest.raises(CallExit) as failed:
        gen_server.call(pid, request_)
    supervisor.stop(tree)
    assert "<hidden>" in status
    assert "<hidden>" in caplog.text
    reports = [getattr(record, "otpy", None) for record in caplog.records]
    frames = [
        frame for one in caplog.records if one.exc_info for frame, _ in walk_tb(one.exc_info[2])
    ]
    variables = [dict(frame.f_locals) for frame in frames]  # which error trackers send
    assert PASSWORD not in f"{status} {caplog.text} {reports} {failed.value} {variables}"


@pytest.mark.parametrize(
    "child",
    [
        (Vault, PASSWORD),
        pool.child_spec(Vault, PASSWORD, size=1),
        ChildSpec("vault", (gen_server.start_link, (Vault, PASSWORD))),
        ChildSpec("tree", (supervisor.start_link, ([(Vault, PASSWORD)],)), type="supervisor"),
    ],
    ids=["class", "pool", "function", "supervisor"],
)
@pytest.mark.parametrize("kind", [supervisor, dynamic_supervisor, horde.dynamic_supervisor])
def test_no_supervisor_shows_a_hidden_argument(node, caplog, kind, child):
    if kind is supervisor:
        tree = supervisor.start_link([child], name="tree")
    else:
        tree = kind.start_link(name="tree")
        kind.start_child("tree", child)
    pid = kind.which_children("tree")[0].pid
    status = [sys.get_status(one) for one in (tree, pid)]
    texts = [repr(status), shown(status), shown(status, 100_000)]
    process.exit(pid, "kill")
    eventually(lambda: "killed" in caplog.text)
    kind.stop("tree")
    assert PASSWORD not in f"{texts} {caplog.text}"
