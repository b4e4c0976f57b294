"""The options of ``start_node`` that say where a node is, and which nodes it meets."""

import pytest

from otpy import BadArgument, NotSendable, node, start_node
from otpy._distribution.directory import Directory
from otpy._distribution.memory import Network
from otpy.discovery import Entry, LocalDirectory, Static
from otpy.testing import Cluster, eventually
from tests.helpers.ports import free_port
from tests.testing import drill_program as shop

A, B, C = (f"{letter}@127.0.0.1" for letter in "abc")
COOKIE = "the cookie of the tests of a cluster's options"
LONG = 30.0  # seconds; for a busy machine


class Catalog:
    """A strategy of the user's."""

    def __init__(self, name, port):
        self.name, self.port = name, port

    def found(self):
        return [Entry(self.name, "127.0.0.1", self.port)]


def views(c):
    return [c.call(name, node.list_, timeout=LONG) for name in c.nodes]


def address(c, name):
    entry = Directory(c.directory).get(name)
    return entry.host, entry.port


def test_a_node_of_the_test_joins_with_the_cookie_and_directory_that_were_given(cluster, tmp_path):
    c = cluster(1, cookie=COOKIE, directory=tmp_path)
    assert (c.cookie, c.directory) == (COOKIE, tmp_path)
    with start_node("test@127.0.0.1", cookie=COOKIE, directory=tmp_path) as mine:
        eventually(lambda: mine.run(node.list_) == [A], LONG)
    c.close()
    assert cluster(1).cookie != COOKIE
    assert c.open().cookie == COOKIE


def test_the_nodes_listen_on_the_host_and_count_up_from_the_port(cluster):
    # No other test uses this address, so the port after a free one is free there, too.
    host, first = "127.0.0.77", free_port()
    c = cluster(3, host=host, port=first, per_node={"c": {"host": "127.0.0.78", "port": first}})
    found = [address(c, name) for name in c.nodes]
    assert found == [(host, first), (host, first + 1), ("127.0.0.78", first)]
    assert views(c) == [[B, C], [A, C], [A, B]]
    c.restart("b")
    assert address(c, B) == (host, first + 1)


def test_nodes_find_each_other_by_their_discovery_and_not_by_the_directory(cluster):
    port = free_port()
    own = {"a": {"port": port}, "b": {"discovery": [Catalog(A, port)]}}
    c = cluster(3, discovery=[], per_node=own | {"c": {"hidden": True}})
    assert views(c) == [[B], [A], []]
    assert c.call("c", node.connect, A, timeout=LONG) is False
    assert address(c, A) == ("127.0.0.1", port)


def test_the_strategies_of_otpy_reach_the_nodes(cluster, tmp_path):
    port = free_port()
    own = {"a": {"port": port}, "c": {"discovery": [Static([f"{A}:{port}"])]}}
    c = cluster(3, discovery=[LocalDirectory(tmp_path)], per_node=own)
    assert views(c) == [[B, C], [A, C], [A, B]]
    assert sorted(entry.name for entry in Directory(tmp_path).all()) == [A, B]


def test_a_hidden_node_connects_when_it_is_asked_and_can_be_cut_off(cluster):
    c = cluster(2, per_node={"b": {"hidden": True}})
    assert c.call("b", node.connect, A, timeout=LONG)
    assert (views(c), c.call("b", node.list_, "hidden")) == ([[], []], [A])
    c.partition({"a"}, {"b"})
    assert c.call("b", node.list_, "hidden") == []


@pytest.mark.parametrize("option", ["cookie", "directory"])
def test_a_node_with_another_cookie_or_directory_stays_alone(cluster, tmp_path, option):
    c = cluster(2, per_node={"b": {option: str(tmp_path)}})
    assert c.call("b", node.connect, A, timeout=LONG) is False


def test_a_node_that_is_refused_is_cut_off_until_the_network_heals(cluster):
    c = cluster(3, refused=["c"])
    assert views(c) == [[B], [A], []]
    c.heal()
    assert views(c) == [[B, C], [A, C], [A, B]]


def test_the_commands_of_a_drill_find_nodes_with_options_of_their_own(drill, tmp_path):
    env = {"SHARED": "{shared}", "DISK": "{disk}", "RELEASE": "{release}"}
    d = drill(shop.children, 1, env=env, cookie=COOKIE, directory=tmp_path, discovery=[])
    assert A in d.otpy("ls", "--timeout", str(LONG)).stdout


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"cookie": 1}, "the cookie is of type int"),
        ({"network": Network()}, "ClusterSimulation has one"),
        ({"discovery": [Static]}, "or an object with found"),
        ({"refused": ["d"]}, "node='d'; expected one of"),
        ({"per_node": {"d": {}}}, "node='d'; expected one of"),
        ({"per_node": {"hidden": True}}, "expected a dict of dicts"),
        ({"per_node": {"a": {"network": "netns"}}}, "for the whole cluster"),
    ],
)
def test_a_bad_option_is_refused_before_a_node_starts(options, text):
    with pytest.raises(BadArgument, match=text):
        Cluster(**options)


def test_a_strategy_that_cannot_be_copied_is_refused_before_a_node_starts():
    with pytest.raises(NotSendable, match="discovery"):
        Cluster(discovery=[Catalog(A, object())])
