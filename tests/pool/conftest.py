"""The fixtures that the tests of this folder get without an import."""

from tests.helpers.peer_forks import fork_server, forks

__all__ = ["fork_server", "forks"]
