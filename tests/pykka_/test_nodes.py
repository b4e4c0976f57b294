"""The node on which a reference looks for its process."""

from concurrent.futures import ThreadPoolExecutor

import pykka
import pytest

from otpy import Node, process, pykka_child, supervisor
from tests.helpers import programs
from tests.pykka_.actors import WAIT, Library

LIBRARY = process.actor_ref("library")  # made at the import, when no test has a node yet
PROGRAM = """
import os, signal
import pykka
import otpy
from otpy import process, pykka_child

PLAYER = process.actor_ref("player")

class Player(pykka.ThreadingActor):
    title = "So What"

class Remote(pykka.ThreadingActor):
    def on_start(self):
        print(PLAYER.proxy().title.get(), flush=True)
        os.kill(os.getpid(), signal.SIGTERM)

otpy.run([pykka_child(Player, name="player"), pykka_child(Remote)])
"""


def test_a_reference_may_be_made_before_otpy_run(tmp_path):
    done = programs.run([programs.PYTHON, "-c", PROGRAM], env=programs.own_home(tmp_path))
    assert done.stdout == "So What\n"


@pytest.mark.parametrize("_round", [1, 2])
def test_a_reference_of_a_module_serves_each_test(start_supervised, _round):
    start_supervised(pykka_child(Library, name="library"))
    assert LIBRARY.proxy().add().get(timeout=WAIT) == 4


def test_a_reference_does_not_move_to_another_running_node(node):
    with ThreadPoolExecutor(1) as pool:
        free = pool.submit(process.actor_ref, "library").result()
    fixed = process.actor_ref("library")
    with Node("other@127.0.0.1") as other, other.attached():
        tree = supervisor.start_link([pykka_child(Library, name="library")])
        assert free.is_alive()
        assert not fixed.is_alive()
        supervisor.stop(tree)
        with node.attached():
            tree = supervisor.start_link([pykka_child(Library, name="library")])
            assert fixed.is_alive()
            with pytest.raises(pykka.ActorDeadError, match="'library' of other@"):
                free.tell(1)
            supervisor.stop(tree)


def test_a_plain_thread_finds_what_it_has_started_on_a_former_default_node(tmp_path):
    program = """
from otpy import GenServer, gen_server, process
from otpy._runtime._default import set_default_node

pid = gen_server.start(GenServer, None, name="server")
set_default_node(None)  # as at the end of a test that has a node of its own
print(process.actor_ref("server").is_alive(), process.actor_ref(pid).is_alive())
"""
    done = programs.run([programs.PYTHON, "-c", program], env=programs.own_home(tmp_path))
    assert done.stdout == "True True\n"
