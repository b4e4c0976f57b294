"""A singleton that would run too often, or never, is refused when it starts, on every node."""

from contextlib import closing, contextmanager

import pytest

from otpy import (
    BadArgument,
    BadChildSpec,
    GenServer,
    Global,
    Leader,
    Node,
    Ok,
    OtpyError,
    StartError,
    Supervisor,
    election,
    formerly,
    gen_server,
    global_,
    node,
    process,
    start_node,
    supervisor,
)
from otpy._simulation.cluster import ClusterSimulation

A, B = "a@sim", "b@sim"
NAME = Global("report")
STORED = election.Memory("report")
DAY = 86400


class Ticking(GenServer, every=1):
    def init(self, ticks):
        return Ok([] if ticks is None else ticks)

    def handle_tick(self, ticks):
        ticks.append(node.self_())


class Report(Ticking, name=NAME):
    pass


class Daily(Ticking, every=DAY):
    pass


class DailyReport(Report, every=DAY):
    pass


class DailyLeader(Leader, election=STORED, every=DAY):
    def handle_tick(self, state):
        pass


class Jobs(Supervisor, name=NAME):
    def init(self, child):
        return supervisor.init([child])


@contextmanager
def simulation(**options):
    with closing(ClusterSimulation(1, (A, B), **options)) as sim:
        sim.let_pass(5)  # the nodes connect
        yield sim


def start(sim, name, child):
    def begin():
        process.flag(trap_exit=True)
        process.unlink(supervisor.start_link([child]))

    sim.call(name, begin)


def named(kind):
    return {"id": kind, "start": (lambda: gen_server.start_link(kind, None, name=NAME), ())}


@pytest.mark.parametrize("child", [DailyReport, named(Daily), DailyLeader])
def test_an_interval_above_an_hour_is_refused_also_on_a_standby(child):
    with simulation() as sim:
        start(sim, A, Report)
        with pytest.raises(OtpyError, match=r"timedelta\(seconds=86400\), job.*every=3600"):
            start(sim, B, child)


def test_it_is_refused_for_an_elected_child_and_below_a_global_supervisor():
    with pytest.raises(BadChildSpec, match="at most an hour"):
        supervisor.child_spec(Daily, election=STORED)
    with simulation() as sim, pytest.raises(OtpyError, match="at most an hour"):
        start(sim, A, (Jobs, Daily))


def test_a_local_server_may_have_any_interval_and_a_singleton_an_hour():
    class Hourly(DailyReport, every=3600):
        pass

    with simulation() as sim:
        start(sim, A, Daily)
        start(sim, A, Hourly)


@pytest.mark.parametrize("child", [Report, named(Ticking), (Jobs, Ticking)])
def test_with_none_a_ticking_global_is_refused(child):
    advice = "each would run it.*election.in_database.* stop the old nodes first"
    with simulation(cluster="none") as sim, pytest.raises(OtpyError, match=advice):
        start(sim, A, child)


def test_with_none_an_elected_child_may_tick_under_a_global_name():
    ticks = []
    with simulation(cluster="none") as sim:
        for name in (A, B):
            start(sim, name, supervisor.child_spec((Report, ticks), election=STORED))
        sim.let_pass(10)
        assert set(ticks) == {A}


def test_a_node_without_a_mesh_refuses_a_ticking_global():
    with Node("alone@127.0.0.1").start() as alone, alone.attached():
        global_.start(alone)
        gen_server.start(GenServer, None, name=Global("stock"))
        with pytest.raises(BadArgument, match="connected to no other program"):
            gen_server.start(Report, None)


def test_a_node_that_ignores_the_clusters_database_refuses_a_ticking_global(monkeypatch, tmp_path):
    monkeypatch.setenv("OTPY_CLUSTER", "postgresql://127.0.0.1:1/shop")
    options = {"cookie": "the cookie of this test", "directory": tmp_path}
    with start_node("apart@127.0.0.1", **options) as apart, apart.attached():
        gen_server.start(GenServer, None, name=Global("stock"))
        with pytest.raises(BadArgument, match="was started without the value of OTPY_CLUSTER"):
            gen_server.start(Report, None)


@pytest.mark.parametrize(("cluster", "tickers"), [("postgresql://db/shop", {A}), (None, {A, B})])
def test_a_simulated_split_has_one_ticker_if_the_cluster_has_a_database(cluster, tickers):
    pytest.importorskip("psycopg")
    ticks = []
    with simulation(cluster=cluster) as sim:
        for name in (A, B):
            start(sim, name, (Report, ticks))
        sim.partition([A], [B])
        sim.let_pass(60)
        assert sim.whereis(B, "report").node == B
        assert set(ticks) == tickers


def job(module, name, *former):
    made = type(name, (GenServer,), {"__module__": module}, name=NAME)
    return formerly(*former)(made) if former else made


@pytest.mark.parametrize(
    ("holder", "standby"),
    [
        (("shop", "Report"), ("shop", "Report")),
        (("shop.jobs", "Report"), ("shop.reports", "Report")),
        (("jobs", "Report"), ("shop.jobs", "Report")),
        (("shop", "Before"), ("shop", "After", "shop:Before")),
        (("shop", "Newer", "shop:Older"), ("shop", "Older")),
    ],
)
def test_another_release_of_the_job_stands_by(holder, standby):
    with simulation() as sim:
        start(sim, A, job(*holder))
        start(sim, B, job(*standby))


@pytest.mark.parametrize("other", [("blog", "Sales"), ("shop", "Visits")])
def test_another_job_with_the_same_name_is_refused(other):
    with simulation() as sim:
        start(sim, A, job("shop", "Sales"))
        with pytest.raises(StartError, match=r'OTPY_COOKIE.*@formerly\("shop:Sales"\)'):
            start(sim, B, job(*other))


def test_two_classes_of_one_node_cannot_share_a_name():
    with simulation() as sim:
        start(sim, A, job("shop", "Sales"))
        with pytest.raises(StartError, match=r"shop\.Sales and shop\.Visits have the same name"):
            start(sim, A, job("shop", "Visits"))
