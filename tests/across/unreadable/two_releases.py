"""Nodes of the test kit that run different releases of a user's module ``shop``."""

import sys
import types

from otpy._runtime._current import current

HEAD = """
from dataclasses import dataclass, field
from otpy import GenServer, Ok, Reply, Via, gen_server, horde

@dataclass(frozen=True)
class Item:
    name: str
    count: int = 1
"""
CART = """
class Cart(GenServer):
    @classmethod
    def start_link(cls, item):
        return gen_server.start_link(cls, item, name=Via(horde.registry, ("users", item.name)))

    def init(self, item):
        return Ok(horde.dynamic_supervisor.handed_over([item]))

    def handle_call(self, items, from_, state):
        state += items
        return Reply(repr(state))

    def hand_off(self, state):
        return state
"""
COUPON = """
@dataclass(frozen=True)
class Coupon:
    name: str
"""
OLD = HEAD + CART
NEW = OLD + COUPON  # has a class that the old release lacks
# Its items have their fields in another order, and one more.
CHANGED = NEW.replace(
    "    name: str\n    count: int = 1\n",
    "    count: int = 1\n    name: str = ''\n    note: str = ''\n",
)
SEEN = []  # what the processes of a node have noted for the test


def install(source):
    """Load a release on this node."""
    sys.modules["shop"] = types.ModuleType("shop")
    exec(source, vars(sys.modules["shop"]))


def make(text):
    """Return the value of an expression of ``shop``."""
    return eval(text, vars(sys.modules["shop"]))


def deploying(cluster, module, *releases, **options):
    """Start a node for each release."""
    c = cluster(len(releases), modules=[module], **options)
    for name, source in zip(c.nodes, releases, strict=True):
        c.call(name, install, source)
    return c


def seen():
    return list(SEEN)


def problems():
    """The texts of this node's problems, by kind."""
    found = current().node.problems.current()
    return {
        kind: " ".join(one["text"] for one in found if one["kind"] == kind)
        for kind in {one["kind"] for one in found}
    }


def no_crash(c):
    """Check that no process of these nodes has crashed."""
    for name in c.nodes:
        assert "Traceback" not in c.logs(name)
