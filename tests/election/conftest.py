"""The fixtures that the tests of this folder get without an import."""

from tests.election.fixtures import election, leader_class, log, nodes, start, store_servers

__all__ = ["election", "leader_class", "log", "nodes", "start", "store_servers"]
