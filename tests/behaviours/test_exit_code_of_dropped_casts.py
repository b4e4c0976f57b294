"""A stop that drops casts exits with 4, unless their server has sent them to itself."""

import re
import sys
import threading
from pathlib import Path

import pykka
import pytest

from otpy import GenServer, Node, gen_server, process, pykka_child, supervisor
from tests.behaviours.stopped_with_casts import SERVERS
from tests.helpers.programs import PYTHON, own_home, run

PROGRAM = Path(__file__).with_name("stopped_with_casts.py")

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="sends SIGTERM")


def last_line(folder, code, *args):
    options = {"cwd": folder, "env": own_home(folder), "preload": ("otpy.horde",)}
    return run([PYTHON, *args], code=code, **options).stderr.splitlines()[-1]


@pytest.mark.parametrize("server", SERVERS)
def test_a_backlog_that_is_dropped_is_named_in_the_last_line(tmp_path, server):
    line = last_line(tmp_path, 4, PROGRAM, server, "backlog")
    assert re.search(r"\d+ (casts|unhandled messages)|casts: \d+", line)


@pytest.mark.parametrize("casts", ["few", "loop"])
@pytest.mark.parametrize("server", SERVERS)
def test_handled_casts_and_those_of_a_server_to_itself_are_no_loss(tmp_path, server, casts):
    last_line(tmp_path, 0, PROGRAM, server, casts)


FAREWELL = """
import os, signal
import otpy
from otpy import GenServer, Task, gen_server

class Audit(GenServer, name="audit"):
    def handle_cast(self, event, state):
        pass

class Shop(GenServer):
    def terminate(self, reason, state):
        gen_server.cast({to!r}, "closed")

otpy.run([{children}, (Task, lambda: os.kill(os.getpid(), signal.SIGTERM))])
"""


@pytest.mark.parametrize(
    ("children", "to", "code"),
    [("Shop, Audit", "audit", 4), ("Audit, Shop", "audit", 0), ("Shop, Audit", "never ran", 0)],
)
def test_a_cast_is_lost_if_the_stop_has_ended_its_server_before(tmp_path, children, to, code):
    (tmp_path / "shop.py").write_text(FAREWELL.format(children=children, to=to))
    line = last_line(tmp_path, code, "shop.py")
    assert ("dropped 1 cast to __main__.Audit" in line) == (code == 4)


def cast_twice_and_wait(cast, has_cast):
    cast()
    cast()
    has_cast.set()
    process.sleep(3600)


class Actor(pykka.ThreadingActor):
    def on_receive(self, has_cast):
        cast_twice_and_wait(lambda: self.actor_ref.tell("again"), has_cast)


class Broadcaster(GenServer, name="all"):
    def handle_cast(self, has_cast, state):
        here = process.self_pid().node
        cast_twice_and_wait(lambda: gen_server.abcast("all", "again", [here]), has_cast)


@pytest.mark.parametrize("others", [0, 1])
@pytest.mark.parametrize("child", [pykka_child(Actor), Broadcaster], ids=["pykka", "abcast"])
def test_other_ways_to_cast_tell_own_casts_apart_too(child, others):
    has_cast = threading.Event()
    with Node() as node, node.attached():
        tree = supervisor.start_link([supervisor.child_spec(child, shutdown="brutal_kill")])
        process.unlink(tree)
        (row,) = supervisor.which_children(tree)
        for _ in range(1 + others):
            if child is Broadcaster:
                gen_server.cast(row.pid, has_cast)
            else:
                process.actor_ref(row.pid).tell(has_cast)
        assert has_cast.wait(60)
    assert node.deadline.lost_casts.text().startswith("dropped 1 cast to") == bool(others)
    assert others or not node.deadline.lost_casts.text()
