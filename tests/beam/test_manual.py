"""The examples of the page about Elixir, from top to bottom, with an Elixir node."""

import inspect
import re

import pytest

from otpy import beam
from tests.beam.nodes import Elixir
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.waiting import until

END_LINKED = """
{:links, before} = Process.get(:links)
{:links, now} = Process.info(self(), :links)
for pid <- now -- before do
  Process.unlink(pid)
  Process.exit(pid, :kill)
end"""


def check(elixir, text):
    """Run a block of Elixir, whose lines may tell what they give."""
    code = ""
    for line in text.splitlines():
        code += line.partition("  # => ")[0] + "\n"
        if "  # => " in line:
            assert elixir.run(code) == line.partition("  # => ")[2], code
            code = ""
    if code.strip():
        elixir.run(code)


def test_the_examples_of_the_manual_run(elixir, node):
    page = (DOCS / "beam.md").read_text()
    run(elixir, re.findall(r"```(python|elixir) beam\n(.*?)```", page, re.DOTALL))


@pytest.mark.parametrize("value", [beam, beam.tagged])
def test_the_examples_of_a_docstring_run(value, elixir, node):
    run(elixir, re.findall(r"```(python|elixir)\n(.*?)```", inspect.getdoc(value), re.DOTALL))


def run(elixir, blocks):
    """Run blocks of both languages in their order."""
    known = {"__name__": "manual"}
    assert {language for language, _ in blocks} == {"python", "elixir"}
    elixir.run("Process.put(:links, Process.info(self(), :links))")
    try:
        for language, text in blocks:
            if language == "python":
                exec(compile(text, "<example>", "exec"), known)
            else:
                check(elixir, text)
    finally:  # a supervisor that loses its child in Python would end the process that evaluates
        elixir.run(END_LINKED)


def test_the_first_program_of_the_manual_runs(epmd, tmp_path):
    page = (DOCS / "beam.md").read_text()
    ((_, program), (_, text)) = re.findall(r"```(python|elixir) program\n(.*?)```", page, re.DOTALL)
    elixir = Elixir(epmd, "first", tmp_path, cookie="secret")
    env = own_home(tmp_path, ERL_EPMD_PORT=epmd.port)
    with programs.running([PYTHON, "-c", program], preload=NODE, env=env):
        until(lambda: elixir.run(':sys.get_state({:counter, :"py@127.0.0.1"})') == "0")
        check(elixir, text)
    elixir.stop()
