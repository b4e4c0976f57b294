"""A node with very many processes, and the looks at it."""

from contextlib import contextmanager

from otpy import Down, Node, process
from otpy._inspection.overview import overview
from otpy._inspection.processes import processes
from otpy._inspection.tree import tree
from otpy._runtime._watch.sampling import Sampling
from tests.inspection import shop

LOOKS = {
    "by queue": lambda node: processes(node, sort="queued"),
    "by name": lambda node: processes(node, sort="name"),
    "filtered": lambda node: processes(node, match="orders"),
    "overview": overview,
    "tree": tree,
}


@contextmanager
def crowded(count):
    """Run a block on a node with ``count`` idle servers."""
    with Node("a@127.0.0.1") as node:
        with node.attached():
            process.unlink(shop.dynamic_supervisor.start_link(name="sessions", green=True))
            _, ref = process.spawn_monitor(shop.open_sessions, count, green=True)
            assert process.receive(Down, where=lambda down: down.ref == ref).reason == "normal"
        with node.attached():  # the process that looks is the newest, as that of a command is
            node.own(Sampling).interval(node)  # the first look takes longer
            yield node
