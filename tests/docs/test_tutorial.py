"""The programs of the README, the tutorial and the pages after it do what their pages say."""

import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from otpy.testing import eventually
from tests.docs.terminal import Terminal

ROOT = Path(__file__).parents[2]
PAGES = [
    ROOT / "README.md",
    *sorted((ROOT / "docs" / "tutorial").glob("*.md")),
    *(ROOT / "docs" / f"{name}.md" for name in ("servers", "tasks", "state-machines")),
]
BLOCKS = [
    block
    for page in PAGES
    for block in re.findall(r"```python.*?\n(.*?)```", page.read_text(), re.DOTALL)
]
PRINTED = re.compile(r"print\(.*\)  # (.*)")


@pytest.fixture
def python(tmp_path, own_cluster):
    """Save the files of the pages; return a function that runs Python among them."""
    for block in BLOCKS:
        if named := re.match(r"# (\w+\.py)\n", block):
            (tmp_path / named[1]).write_text(block)

    def run(*words):
        command = [sys.executable, *words]
        done = subprocess.run(
            command, cwd=tmp_path, env=own_cluster, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


@pytest.fixture
def start(python, tmp_path, own_cluster):
    with ExitStack() as started:

        def start_one(target, name):
            terminal = Terminal(tmp_path, target, name, own_cluster)
            started.callback(terminal.end)
            terminal.prints(f"runs {target}")
            return terminal

        yield start_one


@pytest.mark.parametrize("block", [block for block in BLOCKS if PRINTED.search(block)], ids=len)
def test_a_program_prints_what_its_comments_say(python, block):
    assert python("-c", block).splitlines() == PRINTED.findall(block)


def test_the_durable_server_of_the_readme_continues_in_the_next_run(python):
    assert [python("cart.py"), python("cart.py")] == ["1\n", "2\n"]


def test_the_leader_of_the_readme_runs_on_one_node_and_then_on_the_next(start):
    a = start("report:children", "a")
    a.prints("only one node")
    b = start("report:children", "b")
    assert "only one node" not in b.log.read_text()
    a.process.send_signal(signal.SIGTERM)
    b.prints("only one node")
    assert a.process.wait(30) == 0
    shown = re.search(r"```text\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    printed = [re.sub(r"\d+", "0", line) for line in b.log.read_text().splitlines()]
    for line in re.sub(r"\d+", "0", shown).splitlines():
        assert any(one.endswith(line) for one in printed), printed


def test_the_supervisor_of_the_readme_restarts_its_workers(start, tmp_path):
    source = tmp_path / "service.py"
    source.write_text(source.read_text().replace("every=1", "every=0.1"))
    station = start("service:Station", "a")
    station.prints("Sensor.handle_tick raised ConnectionError")
    eventually(lambda: "degrees" in station.log.read_text().partition("and restarts in")[2])


def test_the_shop_survives_a_kill_and_a_deploy(start, python):
    a = start("shop:children", "a")
    b = start("shop:children", "b")
    assert python("buy.py") == "2 left\n"
    assert "keeps the stock" not in b.log.read_text()
    a.end()
    b.prints("b@127.0.0.1 keeps the stock")
    assert python("buy.py") == "1 left\n"
    start("shop:children", "c")
    b.process.send_signal(signal.SIGINT)
    assert b.process.wait(30) == 0
    assert python("buy.py") == "0 left\n"


def test_a_cart_survives_the_kill_of_all_nodes(start, python):
    nodes = [start("carts:children", name) for name in ("a", "b")]
    assert python("add.py", "lamp") == "['lamp']\n"
    for node in nodes:
        node.end()
    start("carts:children", "c")
    assert python("add.py", "desk") == "['lamp', 'desk']\n"
    assert "desk" in python("-m", "otpy", "inspect", "ann", "--timeout", "60")


def test_the_test_of_one_server_passes(python):
    assert "1 passed" in python("-m", "pytest", "-q", "-p", "no:randomly", "test_stock.py")


def test_the_test_of_the_tutorial_passes(python):
    assert "1 passed" in python("-m", "pytest", "-q", "-p", "no:randomly", "test_shop.py")
