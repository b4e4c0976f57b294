"""After Ctrl-C at any step of a start or a call, each process either answers or ends."""

from pathlib import Path

import pytest

from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON

PROGRAM = Path(__file__).with_name("interrupting.py")
KINDS = ["thread", "green", "async"]


def interrupt_each_step(way, kind="thread"):
    ended = programs.run([PYTHON, PROGRAM, way, kind], code=None, preload=NODE)
    assert ended.returncode == 0, ended.stderr[-5000:]
    assert int(ended.stdout) > 10  # the number of steps


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("way", ["start", "start_link", "start_monitor"])
def test_ctrl_c_in_the_start_of_a_server(way, kind):
    interrupt_each_step(way, kind)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("way", ["spawn", "spawn_request", "task"])
def test_ctrl_c_in_the_start_of_a_function(way, kind):
    interrupt_each_step(way, kind)


def test_ctrl_c_in_the_start_of_a_supervisor():
    interrupt_each_step("supervisor")


def test_ctrl_c_in_the_start_of_a_child():
    interrupt_each_step("start_child")


@pytest.mark.parametrize("kind", KINDS)
def test_ctrl_c_in_a_call(kind):
    interrupt_each_step("call", kind)
