"""The entries of nodes whose discovery replaces the local directory."""

import time

import pytest

from otpy import start_node
from otpy._distribution._unlisted import UnlistedNodes, is_listed
from otpy._distribution.directory import NoDirectory
from otpy._inspection.cluster import inspecting
from otpy.testing import eventually

A = "a@127.0.0.1"


@pytest.fixture(autouse=True)
def _own_directories(tmp_path, monkeypatch):
    monkeypatch.setattr("otpy._distribution.directory.user_paths", lambda: [tmp_path / "nodes"])


def ports():
    return [entry.port for entry in UnlistedNodes(()).found()]


def test_the_entry_lasts_as_long_as_the_node(join, tmp_path):
    a = join(A, discovery=[])
    join("hidden@127.0.0.1", discovery=[], hidden=True)
    assert ports() == [a.router.port]
    assert not is_listed(())
    (file,) = tmp_path.glob("nodes-unlisted/*")
    file.unlink()
    eventually(ports)
    a.router.stop()
    assert not file.exists()


def test_nodes_of_two_clusters_may_still_have_one_name(join):
    first = join(A, discovery=[])
    join(A, discovery=[]).router.stop()
    assert ports() == [first.router.port]


def test_a_node_starts_without_a_writable_directory(join, monkeypatch):
    def refuse(suffix):
        raise NoDirectory("read-only file system")

    monkeypatch.setattr("otpy._distribution._unlisted.user_directories", refuse)
    assert join(A, discovery=[]).router.port


def test_a_command_waits_for_the_address_of_an_unlisted_node(monkeypatch):
    found = UnlistedNodes.found

    def slowly(strategy):
        time.sleep(0.1)  # as on a slow disk
        return found(strategy)

    monkeypatch.setattr(UnlistedNodes, "found", slowly)
    with start_node(A, cookie="c", discovery=[]), inspecting(cookie="c") as cluster:
        assert cluster.node.router.nodes("all") == [A]
