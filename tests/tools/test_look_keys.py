"""The commands show the children of a horde with their keys."""

import re

from tests.helpers.waiting import until

ROOMS = """
from otpy import GenServer, Ok, Reply, Via, gen_server, horde

class Room(GenServer, green=True):
    def init(self, key):
        return Ok(f"the state of {key}")
    def handle_call(self, request, from_, state):
        return Reply(None)

class Hall(Room):
    @classmethod
    def start_link(cls, key):
        return gen_server.start_link(cls, key, name=Via(horde.registry, ("halls", key)))

def fill():
    for number in range(12):
        horde.call("rooms", (Room, f"r{number}"), None)
    horde.dynamic_supervisor.start_child("rooms", (Hall, "lobby"))

children = [(horde.registry.Registry, {"name": "halls"}), horde.child_spec(name="rooms")]
"""


def test_tree_top_and_inspect_show_keys(alone):
    (alone.folder / "game.py").write_text(ROOMS)
    alone.start("a", target="game:children")
    alone.eval("a", "__import__('game').fill()")
    tree = alone.look("tree")
    assert re.search(r"─ 12 × game.Room +keys r0, r1, r2, r3, r4, \.\.\.", tree), tree
    assert re.search(r"─ game.Hall lobby +\.\d+ +waiting", tree), tree
    assert len(re.findall(r"─ game.Room r\d+ ", alone.look("tree", "--all"))) == 12
    everything = alone.look("top", "--once", "--all")
    assert ("game.Room r11" in everything, everything.count(" Runner ")) == (True, 1)
    until(lambda: " Runner " not in alone.look("top", "--once"), timeout=60.0)
    assert "the state of r3" in alone.look("inspect", "r3")
    assert "the state of lobby" in alone.look("inspect", "lobby")
