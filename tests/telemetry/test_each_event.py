"""Each event of ``EVENTS`` is emitted by the part of otpy that it is about, with its data."""

import json
import signal
import threading

import msgspec
import pytest

from otpy import (
    CallTimeout,
    GenServer,
    GenStage,
    Global,
    Node,
    Ok,
    PubSub,
    Reply,
    dynamic_supervisor,
    gen_server,
    gen_stage,
    global_,
    process,
    pubsub,
    ra,
    start_node,
    supervisor,
    telemetry,
)
from otpy._distribution.memory import Network
from otpy._distribution.start import start_mesh
from otpy._runtime._watch import vitals
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._simulation.cluster import ClusterSimulation
from otpy.election import Leader, Memory, MemoryServer
from otpy.gen_stage import Emit, Producer
from otpy.horde import dynamic_supervisor as horde
from otpy.pubsub import _server as _pubsub_server
from otpy.terms.plain import pid_text
from otpy.testing import eventually
from tests.cluster.flooding import FAR, far, flood, freeze
from tests.cron.virtual import Ran, World
from tests.helpers.nodes import cluster
from tests.horde import children
from tests.ra.machines import Counter
from tests.runtime.clocks import ClockAhead
from tests.runtime.watched import spin_until

__all__ = ["cluster", "far"]
pytestmark = pytest.mark.usefixtures("quiet_log")
CASES = {}


def emits(*events):
    """Mark a test as the one of these events. It returns what ``seen`` has collected."""

    def add(test):
        CASES.update(dict.fromkeys(events, test.__name__))
        return test

    return add


class Seen(dict):
    """The data of the events of some nodes, by name."""

    def __init__(self, *nodes):
        super().__init__()
        for event in telemetry.EVENTS:
            for node in nodes:
                node.events.attach("seen", event, self.note)

    def note(self, event, data):
        self.setdefault(event, []).append(data)

    def check(self, *events):
        """Wait for these events; return the first data of each, which must be as listed."""
        found = []
        for event in events:
            eventually(lambda event=event: event in self)
            data = self[event][0]
            assert set(data) == set(telemetry.EVENTS[event].keys), event
            json.dumps(telemetry.plain(data), allow_nan=False)
            found.append(data)
        return found


@pytest.fixture
def node():
    with Node("a@127.0.0.1") as made, made.attached():
        yield made


def test_tel_01_each_event_has_a_case():
    assert set(CASES) == set(telemetry.EVENTS)


@emits("problem_began", "problem_changed", "problem_ended")
def test_tel_01_the_events_of_a_problem(node):
    seen = Seen(node)
    problem = Problem(node, logger("otpy.test"), "store", "orders")
    problem.report("connection refused")
    problem.report("no such database")
    began, changed = seen.check("problem_began", "problem_changed")
    problem.clear()
    (ended,) = seen.check("problem_ended")
    assert (began["text"], changed["text"]) == ("connection refused", "no such database")
    assert (ended["subject"], ended["reason"]) == ("orders", "resolved")


class Fragile(GenServer):
    def init(self, arg, /):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        if isinstance(request, threading.Event):
            request.wait(30)
            return Reply("late")
        raise KeyError(request)


@emits("child_started", "child_ended", "process_crashed", "supervisor_gave_up")
def test_tel_01_the_events_of_a_supervisor(node):
    seen = Seen(node)
    process.flag(trap_exit=True)
    top = supervisor.start_link(
        [(Fragile, None)], strategy="one_for_one", max_restarts=0, name="top"
    )
    (row,) = supervisor.which_children(top)
    gen_server.cast(row.pid, "no such cast")
    started, ended, crashed, gave_up = seen.check(
        "child_started", "child_ended", "process_crashed", "supervisor_gave_up"
    )
    name = f"{__name__}.Fragile"
    assert (started["supervisor"], started["child"], started["restart"]) == ("top", name, False)
    assert ended["reason"].startswith("otpy.terms.errors") or ":" in ended["reason"]
    assert (crashed["class"], crashed["callback"]) == (name, "handle_cast")
    assert crashed["message"] == "'no such cast'"
    assert (gave_up["restarts"], gave_up["reason"]) == (0, ended["reason"])
    assert (gave_up["pid"], gave_up["child_pid"]) == (pid_text(top), ended["pid"])


@pytest.mark.parametrize("dynamic", [False, True])
@pytest.mark.parametrize("restarts", [0, 2])
def test_a_supervisor_gives_up_over_the_last_end_or_failed_restart(
    node, monkeypatch, dynamic, restarts
):
    seen = Seen(node)
    process.flag(trap_exit=True)
    if dynamic:
        top = dynamic_supervisor.start_link(max_restarts=restarts)
        child = dynamic_supervisor.start_child(top, (Fragile, None))
    else:
        top = supervisor.start_link(
            [(Fragile, None)], strategy="one_for_one", max_restarts=restarts
        )
        child = supervisor.which_children(top)[0].pid
    monkeypatch.setattr(Fragile, "init", lambda self, arg: 1 / 0)
    process.exit(child, "boom")
    (gave_up,) = seen.check("supervisor_gave_up")
    assert (gave_up["pid"], gave_up["restarts"]) == (pid_text(top), restarts)
    assert gave_up["child_pid"] == (None if restarts else pid_text(child))
    assert ("ZeroDivisionError" if restarts else "boom") in gave_up["reason"]


@emits("stage_buffer_full")
def test_tel_01_the_event_of_a_stage(node):
    class Full(GenStage, green=True):
        def init(self, arg, /):
            return Producer(None, buffer_size=3)

        def handle_cast(self, request, state):
            return Emit(request)

    seen = Seen(node)
    stage = gen_stage.start(Full, None)
    gen_stage.cast(stage, [1, 2, 3])
    (data,) = seen.check("stage_buffer_full")
    assert data == {"pid": repr(stage)[1:-1], "partition": None, "limit": 3}


@emits("call_timed_out")
def test_tel_01_the_event_of_a_call(node):
    seen = Seen(node)
    server = gen_server.start(Fragile, None, name="server")
    go_on = threading.Event()
    gen_server.send_request(server, go_on)
    eventually(lambda: not node.procs[server].mailbox)  # it is being handled
    with pytest.raises(CallTimeout):
        gen_server.call("server", ("a", "question"), timeout=0.01)
    (data,) = seen.check("call_timed_out")
    go_on.set()
    assert (data["server"], data["request"], data["seconds"]) == ("server", "tuple", 0.01)
    assert data["class"] == f"{__name__}.Fragile"
    assert data["queued"] == 1


@emits("queue_long", "queue_short")
def test_tel_01_the_events_of_a_queue():
    clock = ClockAhead()
    with Node("a@127.0.0.1", clock=clock) as node, node.attached():
        seen = Seen(node)
        pid = process.spawn(take_all, green=True)
        for _ in range(1_200):
            process.send(pid, "message")
        clock.ahead += vitals.CHECK_INTERVAL
        (long,) = seen.check("queue_long")
        assert long["class"] == f"{__name__}.take_all"
        assert 1_000 <= long["length"] <= 1_200  # the node may look while they are being sent
        process.send(pid, go)
        clock.ahead += vitals.CHECK_INTERVAL
        (short,) = seen.check("queue_short")
        assert short["pid"] == long["pid"]


def go():
    """The message that ``take_all`` waits for."""


def take_all():
    process.receive(where=lambda message: message is go)


@pytest.mark.linux
@emits("scheduler_held", "scheduler_released", "orphan", "orphan_interrupted")
def test_tel_01_the_events_of_code_that_does_not_return():
    with Node("a@127.0.0.1", orphan_grace=0.05) as node, node.attached():
        seen = Seen(node)
        done = threading.Event()
        process.spawn(spin_until, done, green=True)
        seen.check("scheduler_held")
        done.set()
        begun = threading.Event()
        pid = process.spawn(spin, begun)
        assert begun.wait(10)
        process.exit(pid, "enough")
        seen.check("scheduler_released", "orphan", "orphan_interrupted")


def spin(begun):
    begun.set()
    while True:
        pass


@emits("elected", "surrendered", "renewal_failed")
def test_tel_01_the_events_of_an_election(node):
    server = MemoryServer()

    class Job(Leader, election=Memory("job", server, ttl=1.0)):
        def init(self, arg, /):
            return Ok(arg)

    seen = Seen(node)
    pid = gen_server.start(Job, None)
    (elected,) = seen.check("elected")
    assert (elected["election"], elected["token"]) == ("job", 1)
    server.keep = broken
    seen.check("renewal_failed")
    (over,) = seen.check("surrendered")
    assert over["reason"] == "expired"
    del server.keep
    gen_server.stop(pid)


def broken(*_):
    raise OSError("the store is away")


@emits("name_conflict")
def test_tel_01_the_event_of_two_holders():
    nodes = A, B = "a@sim", "b@sim"
    sim = ClusterSimulation(1, nodes, prevent_overlapping_partitions=False)
    sim.wait(sim.meshed)
    sim.partition([A], [B])
    sim.wait(lambda: not sim.meshes[A].nodes())
    seen = Seen(*sim.nodes.values())
    for name in nodes:
        sim.call(name, hold)
    sim.heal()
    sim.wait(lambda: "name_conflict" in seen)
    (data,) = seen.check("name_conflict")
    assert (data["name"], data["resolver"]) == ("prices", "default")
    assert {data["kept"].partition("@")[0], data["lost"].partition("@")[0]} == {"a", "b"}
    sim.close()


class Standby(GenServer, green=True):
    @classmethod
    def start_link(cls, name):
        return gen_server.start_link(cls, None, name=Global(name))


@emits("name_taken_over")
def test_the_event_of_a_takeover():
    sim = ClusterSimulation(1, ["a@sim"])
    seen = Seen(*sim.nodes.values())
    sim.call("a@sim", hold)
    sim.call("a@sim", stand_by_and_kill_the_holder)
    sim.wait(lambda: "name_taken_over" in seen)
    (data,) = seen.check("name_taken_over")
    assert data["name"] == "prices"
    sim.close()


def stand_by_and_kill_the_holder():
    process.unlink(supervisor.start_link([(Standby, "prices")]))
    process.exit(global_.whereis_name("prices"), "kill")


def hold():
    pid = process.spawn(process.sleep, float("inf"), green=True)
    assert global_.register_name("prices", pid)


@emits("names_registered_often", "node_ready", "node_draining", "node_stopped")
def test_tel_01_the_events_of_a_node(tmp_path):
    options = {"cookie": "the cookie of the tests, long enough", "directory": tmp_path}
    with start_node("a@127.0.0.1", names_per_minute=1, **options) as node, node.attached():
        seen = Seen(node)
        ready = node.events.kept.since(event="node_ready")
        for name in "ab":
            pid = process.spawn(process.sleep, float("inf"), green=True)
            global_.register_name(name, pid)
        (often,) = seen.check("names_registered_often")
        assert often["count"] == 2
    seen["node_ready"] = [ready[0].data]
    told = seen.check("node_ready", "node_draining", "node_stopped")
    assert [data["reason"] for data in told] == ["started", "normal", "normal"]
    assert [data["seconds"] for data in told] == sorted(data["seconds"] for data in told)


@emits("child_moved", "child_refused")
def test_tel_01_the_events_of_a_horde():
    nodes = A, B = "a@sim", "b@sim"
    sim = ClusterSimulation(1, nodes, start=children.start)
    seen = Seen(*sim.nodes.values())
    sim.wait(lambda: all(len(sim.call(one, horde.members, "jobs")) == 2 for one in nodes))
    for n in range(10):
        sim.call(A, horde.start_child, "jobs", (children.Nameless, n))
    sim.kill(B)
    sim.wait(lambda: "child_moved" in seen)
    sim.call(A, horde.start_child, "jobs", (children.Crashing, None))
    sim.wait(lambda: "child_refused" in seen)
    moved, refused = seen.check("child_moved", "child_refused")
    assert (moved["from_node"], moved["to_node"], moved["reason"]) == (B, A, "node_lost")
    assert "RuntimeError: crash" in refused["reason"]
    sim.close()


@emits("raft_role_changed")
def test_tel_01_the_event_of_a_raft_member(node):
    start_mesh(node, network=Network())
    seen = Seen(node)
    ra.start(ra.MemoryStore())
    ra.start_cluster("counter", Counter, [node.name])
    eventually(lambda: any(data["role"] == "leader" for data in seen["raft_role_changed"]))
    seen.check("raft_role_changed")
    assert seen["raft_role_changed"][-1]["reason"] == "elected"


class Grumpy(msgspec.Struct):
    """A message that no other node can read."""

    text: str

    def __post_init__(self):
        if threading.current_thread() is not threading.main_thread():
            raise ValueError("not here")


@emits("node_up", "node_down", "message_unreadable", "send_unreachable", "handler_detached")
def test_tel_01_the_events_of_a_connection():
    network = Network()
    with Node("a@127.0.0.1") as a, Node("b@127.0.0.1") as b:
        seen = Seen(a)
        for node in (a, b):
            start_mesh(node, network=network)
        seen.check("node_up")
        with b.attached(), a.attached():
            a.events.attach("broken", "node_down", broken)
            here = process.self_pid()
            with b.attached():
                process.send(here, Grumpy("text"))
            seen.check("message_unreadable")
        network.partition([a.name], [b.name])
        down, detached = seen.check("node_down", "handler_detached")
        assert 0 < down["connected_seconds"] < 60
        assert detached == {"id": "broken", "event": "node_down", "error": "OSError"}
        with a.attached():
            process.send(b.new_pid(), "lost")
        seen.check("send_unreachable")


@emits("overlapping_partitions")
def test_tel_01_the_event_of_overlapping_partitions():
    nodes = A, B, C = "a@sim", "b@sim", "c@sim"
    sim = ClusterSimulation(1, nodes)
    sim.wait(sim.meshed)
    seen = Seen(sim.nodes[B])
    sim.partition([A], [C])
    sim.wait(lambda: "overlapping_partitions" in seen)
    seen.check("overlapping_partitions")
    sim.close()


@emits("connection_refused")
def test_tel_01_the_event_of_a_refused_connection(tmp_path):
    with (
        start_node("a@127.0.0.1", cookie="the cookie of one cluster", directory=tmp_path) as a,
        start_node("b@127.0.0.1", cookie="the cookie of another one", discovery=[]) as b,
    ):
        seen = Seen(a)
        b.router.join(a.name, f"tcp://127.0.0.1:{a.router.port}")
        assert seen.check("connection_refused")[0]["reason"] == "wrong cookie"


@emits("busy_peer", "peer_overloaded")
def test_tel_01_the_events_of_a_slow_peer(cluster, far):
    seen = Seen(cluster.nodes["a"])
    freeze(cluster, far)
    assert seen.check("busy_peer")[0]["peer"] == FAR
    node = cluster.nodes["a"]
    node.make("kernel", flood, (10_000,)).start()  # one of otpy's own processes does not wait
    assert seen.check("peer_overloaded") == [{"peer": FAR}]
    far.send_signal(signal.SIGCONT)


@pytest.mark.always
@emits("broadcast_missed")
def test_tel_01_the_event_of_a_node_that_misses_broadcasts(cluster, far):
    seen = Seen(cluster.nodes["a"])
    supervisor.start_link([(PubSub, {"name": "news"})], strategy="one_for_one")
    _pubsub_server.find(cluster.nodes["a"], "news").backlog_limit = 10_000
    freeze(cluster, far)
    for _ in range(3):
        pubsub.direct_broadcast(FAR, "news", "weather", b"x" * 6_000)
    assert seen.check("broadcast_missed")[0]["pubsub"] == "news"
    eventually(lambda: sum(event["count"] for event in seen["broadcast_missed"]) == 2)
    far.send_signal(signal.SIGCONT)


@emits("cron_ran", "cron_skipped")
def test_tel_01_the_events_of_a_crontab():
    world = World()
    seen = Seen(*world.sim.nodes.values())
    world.start([("* * * * *", Ran(), {"overlap": "skip"})])
    world.until("2026-01-01T00:01:30")
    world.kill()
    world.until("2026-01-01T00:20:30")
    world.start([("* * * * *", Ran())])
    world.until("2026-01-01T00:21:30")
    ran, skipped = seen.check("cron_ran", "cron_skipped")
    assert (ran["outcome"], ran["reason"]) == ("done", None)
    assert 0 <= ran["late_seconds"] < 1
    assert skipped["reason"].startswith("missed")
