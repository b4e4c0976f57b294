"""Elixir as a program: tests ask it what a term is."""

import subprocess

from otpy._runtime._current import current
from tests.helpers import needs


def elixir(code, given=""):
    """Run a piece of Elixir with ``given`` as its standard input; return what it prints."""
    command = [needs.program("elixir"), "-e", code]
    done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return done.stdout


def code_of(value):
    """Return the Elixir code for a value of the current otpy node."""
    data = current().node.router.beams.codec.encode(value)
    return f":erlang.binary_to_term(<<{', '.join(map(str, data))}>>)"
