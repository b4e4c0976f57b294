"""Nodes on loopback that meet through a database."""

import time

import pytest

from otpy import asgi, start_node
from otpy._distribution.transport import Timings

WAIT = 60.0
LOOPBACK = "127.0.0.1"
each_store = pytest.mark.parametrize("kind", ["postgres", "mariadb"])


class Database:
    """An empty database, and the nodes that a test starts with it."""

    def __init__(self, kind, server, stack):
        self.kind, self.server, self.stack = kind, server, stack
        self.name = f"nodes{time.monotonic_ns()}"
        server.sql(f"CREATE DATABASE {self.name}")
        self.timings = Timings()
        self.url = self.url_at(server.port)

    def url_at(self, port, user=None):
        scheme, owner = ("postgresql", "postgres") if self.kind == "postgres" else ("mysql", "root")
        return f"{scheme}://{user or owner}@{LOOPBACK}:{port}/{self.name}"

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def names(self, where="TRUE"):
        return {name for (name,) in self.sql(f"SELECT name FROM otpy_nodes WHERE {where}")}

    def script(self, name="script", **options):
        options = {"cluster": self.url, "host": LOOPBACK, **options}
        return self.stack.enter_context(start_node(name, **options))

    def service(self, name="web", **options):
        options = {"cluster": self.url, "host": LOOPBACK, **options}
        return self.stack.enter_context(asgi.worker_node(name, timings=self.timings, **options)())


def problems(node):
    return {one["kind"]: one["text"] for one in node.problems.current()}
