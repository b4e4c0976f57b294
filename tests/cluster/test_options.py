"""Every way to start a node offers the options of ``NodeOptions``."""

import inspect
from functools import partial

import pytest
from msgspec.structs import fields

from otpy import BadArgument, Node, NodeError, asgi, node, start_node
from otpy._cluster.options import NAMES, NodeOptions
from otpy._distribution.directory import Directory, user_directories
from otpy._runtime._current import current
from otpy._simulation.cluster import ClusterSimulation
from otpy.terms.defaults import SWITCH_INTERVAL
from otpy.testing import Cluster, Drill, simulate
from otpy.tools.run.options import OPTIONS, node_arguments, parse

COOKIE = "the cookie of the tests of options"
DEFAULTS = {one.name: one.default for one in fields(NodeOptions) if one.name in NAMES}
CHANGED = {
    "net_ticktime": 40.0,
    "lease_time": 7.0,
    "orphan_grace": 2.0,
    "green_limit": float("inf"),
}


def keywords(function):
    found = inspect.signature(function).parameters.values()
    return {one.name: one.default for one in found if one.kind is one.KEYWORD_ONLY}


def settings():
    """The values of ``CHANGED`` with which the current node runs."""
    here = current().node
    return {
        "net_ticktime": here.router.tick,
        "lease_time": here.name_services["global"].leases.lease_time,
        "orphan_grace": here.orphan_grace,
        "green_limit": here.watchdog and here.watchdog.green_limit,
    }


def of_command(*words, **variables):
    return node_arguments(parse([*words], {"OTPY_COOKIE": COOKIE, **variables}))[1]


@pytest.fixture(autouse=True)
def _cookie(monkeypatch):
    monkeypatch.setenv("OTPY_COOKIE", COOKIE)
    monkeypatch.setattr("sys.getswitchinterval", lambda: 0.005)


def test_the_signatures_have_each_option_with_its_default():
    assert keywords(start_node) == DEFAULTS
    of_running_node = dict.fromkeys(("orphan_grace", "green_limit", "watchdog"))
    assert keywords(node.start) == DEFAULTS | of_running_node


@pytest.mark.parametrize(
    "make",
    [
        Cluster,
        partial(Drill, "app:tree"),
        partial(ClusterSimulation, 0),
        partial(simulate, lambda sim: sim.close(), seeds=1, faults=0),
    ],
    ids=["Cluster", "Drill", "ClusterSimulation", "simulate"],
)
def test_the_test_kit_takes_each_option_for_all_nodes_and_for_one(make):
    make(**DEFAULTS, per_node={"a": DEFAULTS})
    for options in ({"hiden": True}, {"per_node": {"a": {"hiden": True}}}):
        with pytest.raises(BadArgument, match=r"hiden=.*did you mean 'hidden'"):
            make(**options)


def test_otpy_run_has_a_flag_for_each_option_but_the_secrets_and_those_of_tests():
    assert {*NAMES} - {one.attribute for one in OPTIONS} == {
        "cluster",
        "cookie",
        "network",
        "refused",
    }


def test_start_node_applies_the_options():
    with start_node("a@127.0.0.1", cookie=COOKIE, discovery=[], **CHANGED) as started:
        assert started.run(settings) == CHANGED


def test_node_start_applies_the_options(tmp_path):
    with Node() as started, started.attached():
        node.start("a@127.0.0.1", cookie=COOKIE, discovery=[], state_dir=tmp_path, **CHANGED)
        assert settings() == CHANGED
        assert started.name_services["global"].leases.store is not None


def test_node_start_keeps_the_limits_that_the_node_has():
    with Node(green_limit=9.0, orphan_grace=3.0) as started, started.attached():
        node.start("a@127.0.0.1", cookie=COOKIE, discovery=[])
        assert (started.watchdog.green_limit, started.orphan_grace) == (9.0, 3.0)


def test_node_start_refuses_a_lease_time_that_it_would_ignore():
    with Node() as started, started.attached():
        for _ in range(2):
            node.start("a@127.0.0.1", cookie=COOKIE, discovery=[], lease_time=7.0)
            node.stop()
        with pytest.raises(NodeError, match="lease_time"):
            node.start("a@127.0.0.1", cookie=COOKIE, discovery=[], lease_time=8.0)
        assert not node.alive()


def test_the_node_of_a_web_worker_applies_the_options(tmp_path):
    with asgi.worker_node("web", directory=tmp_path, **CHANGED)() as started:
        assert started.run(settings) == CHANGED
        assert any(started.name in path.name for path in tmp_path.iterdir())


def test_a_web_worker_is_in_the_usual_directory_and_in_that_of_the_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("OTPY_DIRECTORY", str(tmp_path / "named"))
    for variable in ("XDG_RUNTIME_DIR", "TMPDIR"):
        monkeypatch.setenv(variable, str(tmp_path))
    with asgi.worker_node("web", cookie=COOKIE)() as started:
        assert Directory(tmp_path / "named").get(started.name)
        assert any(one.get(started.name) for one in user_directories())


def test_a_test_cluster_applies_the_options(otpy_fork_server):
    with Cluster(1, modules=[__name__], forks=otpy_fork_server, **CHANGED) as nodes:
        assert nodes.call("a", settings, timeout=30) == CHANGED


@pytest.mark.otpy_node(**CHANGED)
def test_the_node_of_a_test_applies_the_options_and_stays_apart(otpy_case):
    assert settings() == CHANGED
    assert not any(one.get(otpy_case.node.name) for one in user_directories())


def test_a_simulation_applies_the_options():
    simulated = {name: value for name, value in CHANGED.items() if name != "green_limit"}
    sim = ClusterSimulation(0, ("a@sim",), **simulated)
    assert sim.call("a@sim", settings) == simulated | {"green_limit": None}


def test_a_simulated_node_has_options_of_its_own():
    sim = ClusterSimulation(0, lease_time=7.0, per_node={"c": {"hidden": True, "lease_time": 8.0}})
    sim.let_pass(5.0)
    assert [sim.call(one, node.list_) for one in sim.names] == [["b@sim"], ["a@sim"], []]
    assert [sim.call(one, settings)["lease_time"] for one in sim.names] == [7.0, 7.0, 8.0]


def test_a_simulated_node_that_is_refused_is_cut_off_until_the_network_heals():
    sim = ClusterSimulation(0, refused=["c"])
    sim.let_pass(5.0)
    assert [sim.call(one, node.list_) for one in sim.names] == [["b@sim"], ["a@sim"], []]
    sim.heal()
    sim.wait(sim.meshed)


def test_a_simulation_refuses_what_needs_sockets():
    with pytest.raises(BadArgument, match="discovery= cannot be simulated"):
        ClusterSimulation(0, discovery=[])


def test_flags_and_variables_set_the_options():
    options = of_command(
        *("--hidden", "app:tree", "--net-ticktime", "40", "--no-watchdog", "--green-limit=inf"),
        OTPY_LEASE_TIME="7\r",
        OTPY_NAMES_PER_MINUTE="none",
        OTPY_AUTO_CONNECT="Never",
        OTPY_PREVENT_OVERLAPPING_PARTITIONS="False",
    )
    assert options == NodeOptions(
        cookie=COOKIE,
        hidden=True,
        net_ticktime=40.0,
        watchdog=False,
        green_limit=float("inf"),
        lease_time=7.0,
        names_per_minute=None,
        auto_connect="never",
        prevent_overlapping_partitions=False,
        switch_interval=SWITCH_INTERVAL,
    )


def test_a_command_without_flags_has_the_defaults():
    assert of_command("app:tree") == NodeOptions(cookie=COOKIE, switch_interval=SWITCH_INTERVAL)


def test_a_command_keeps_the_switch_interval_that_the_program_has_set(monkeypatch):
    monkeypatch.setattr("sys.getswitchinterval", lambda: 0.001)
    assert of_command("app:tree").switch_interval is None
    assert of_command("app:tree", "--switch-interval", "0.002").switch_interval == 0.002


def test_an_abbreviation_keeps_its_meaning_beside_newer_flags():
    options = parse(["app:tree", "--na", "shop", "--p=9100", "--di", "local", "--o", "h:1"], {})
    assert (options.name, options.port, options.ops) == ("shop", 9100, ("h", 1))
    assert options.discovery


@pytest.mark.parametrize("name", sorted(CHANGED))
def test_a_bad_value_is_refused_before_anything_is_opened(name):
    with pytest.raises(BadArgument, match=name):
        NodeOptions(**{name: -1}).checked("a@127.0.0.1")
