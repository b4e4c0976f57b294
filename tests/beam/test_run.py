"""``otpy run --beam``: a supervision tree as a program, in a cluster with Elixir."""

import signal

import pytest

from tests.beam.nodes import COOKIE
from tests.tools.running import Running

MODULE = f"""
from otpy import GenServer, Ok, Reply, gen_server
from otpy.beam import Beam

class Counter(GenServer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name="counter")
    def init(self, arg):
        return Ok(arg)
    def handle_call(self, request, from_, number):
        return Reply(number, number + 1)

children = [(Counter, 7)]
beam = Beam(cookie={COOKIE!r})
def from_function():
    return beam
"""


@pytest.fixture
def run(tmp_path, epmd):
    started = []

    def start(*words):
        (tmp_path / "counting.py").write_text(MODULE)
        port = str(epmd.port)
        started.append(Running(tmp_path, "counting:children", *words, ERL_EPMD_PORT=port))
        return started[-1]

    yield start
    for one in started:
        one.close()


@pytest.mark.parametrize("beam", ["beam", "from_function"])
def test_elixir_calls_a_program_under_otpy_run(run, elixir, beam):
    program = run("--name", "counting@127.0.0.1", "--beam", f"counting:{beam}")
    program.until(" runs counting:children")
    assert elixir.run('GenServer.call({:counter, :"counting@127.0.0.1"}, :next)') == "7"
    assert program.end(signal.SIGTERM) == 0
    assert elixir.run("Node.list(:connected)") == "[]"


def test_what_is_no_beam_is_refused_in_one_line(run):
    for name, told in (
        ("counting:children", "--beam counting:children is [(<class 'counting.Counter'>, 7)]"),
        ("counting:other", "counting has no 'other'"),
        ("counting", "'counting': expected MODULE:NAME"),
    ):
        program = run("--beam", name)
        assert program.end() == 2
        (line,) = program.lines
        assert told in line
