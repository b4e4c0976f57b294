"""The cells of a notebook, run by a real kernel."""

import re

import pytest

from tests.helpers.paths import ROOT
from tests.helpers.programs import own_home

jupyter_client = pytest.importorskip("jupyter_client.manager")
pytest.importorskip("ipykernel")
COUNTER = """
from otpy import GenServer, Ok, Reply
from otpy import aio, gen_server, process, self_pid, supervisor

class Counter(GenServer):
    @classmethod
    def start_link(cls, start):
        return gen_server.start_link(cls, start, name="counter")
    def init(self, start):
        return Ok(start)
    def handle_call(self, request, from_, count):
        return Reply(count + 1, count + 1)
"""


@pytest.fixture(scope="module")
def cell(tmp_path_factory):
    manager, client = jupyter_client.start_new_kernel(
        kernel_name="python3", cwd=str(ROOT), env=own_home(tmp_path_factory.mktemp("user"))
    )

    def run(code):
        """What the cell prints; its exception is raised."""
        printed = []

        def note(message):
            if message["msg_type"] == "stream":
                printed.append(message["content"]["text"])

        answer = client.execute_interactive(code, timeout=60, output_hook=note)["content"]
        if answer["status"] == "error":
            raise AssertionError(f"{answer['ename']}: {answer['evalue']}")
        return "".join(printed)

    yield run
    client.stop_channels()
    manager.shutdown_kernel(now=True)


def test_what_a_cell_starts_is_there_in_the_next(cell):
    cell(COUNTER)
    cell("supervisor.start_link([(Counter, 41)], strategy='one_for_one')\nme = self_pid()")
    assert cell("print(gen_server.call('counter', 'next'))") == "42\n"
    assert cell("print(await aio.call('counter', 'next'))") == "43\n"
    assert cell("print(gen_server.call('counter', 'next'), self_pid() == me)") == "44 True\n"


def test_a_coroutine_in_a_notebook_must_still_await(cell):
    cell(COUNTER)
    with pytest.raises(AssertionError, match="WouldBlockLoop"):
        cell("async def main():\n    process.sleep(0.1)\nawait main()")


def test_the_leader_of_the_readme_runs_in_a_cell(cell):
    (text,) = re.findall(
        r"```python leader\n(.*?)if __name__", (ROOT / "README.md").read_text(), re.DOTALL
    )
    run = """
from otpy import start_node, supervisor, sys
with start_node("a@127.0.0.1") as node, node.attached():
    tree = supervisor.start_link(children)
    sys.get_state(Global("report"))  # answered after the first tick
    supervisor.stop(tree)
"""
    assert cell(text + run).count("only one node of the cluster does this") == 1
