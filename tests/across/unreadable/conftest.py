"""The fixtures that the tests of this folder get without an import."""

from tests.helpers.loaded_nodes import otpy_fork_server

__all__ = ["otpy_fork_server"]
