"""The programs of the README, the tutorial and the pages after it do what their pages say."""

import re
import signal
from contextlib import ExitStack

import pytest

from otpy.testing import eventually
from tests.across.docs.output import shows
from tests.across.docs.terminal import OtpyRun, run_pytest, run_python
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.waiting import until

PAGES = [
    ROOT / "README.md",
    *sorted((DOCS / "tutorial").glob("*.md")),
    *(DOCS / f"{name}.md" for name in ("servers", "tasks")),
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

    def run(*words, stream="stdout", **options):
        return getattr(run_python(*words, env=own_cluster, **options), stream)

    return run


@pytest.fixture
def start(python, tmp_path, own_cluster):
    with ExitStack() as started:

        def start_one(target, name):
            terminal = started.enter_context(OtpyRun(tmp_path, target, name, own_cluster))
            terminal.prints(f"runs {target}")
            return terminal

        yield start_one


@pytest.mark.parametrize("block", [block for block in BLOCKS if PRINTED.search(block)], ids=len)
def test_a_program_prints_what_its_comments_say(python, block):
    assert python("-c", block).splitlines() == PRINTED.findall(block)


def program_of(page):
    text = (DOCS / "tutorial" / f"{page}.md").read_text()
    return re.search(r"```python run\n(.*?)```", text, re.DOTALL)[1]


def test_the_first_pages_show_what_their_programs_print(python):
    def printed(page):  # the test above compares these comments with a run
        return "\n".join(PRINTED.findall(program_of(page)))

    shows("server", printed("1-server"))
    shows("timers", printed("2-timers"))
    shows("first-crash", python("-c", program_of("3-supervisors"), stream="stderr"))
    shows("carts", printed("4-names"))


def test_the_durable_server_of_the_readme_continues_in_the_next_run(python):
    assert [python("cart.py", preload=None), python("cart.py")] == ["1\n", "2\n"]


def test_the_leader_of_the_readme_runs_on_one_node_and_then_on_the_next(start):
    a = start("report:children", "a")
    a.prints("only one node")
    b = start("report:children", "b")
    assert "only one node" not in b.text
    a.process.send_signal(signal.SIGTERM)
    b.prints("only one node")
    assert a.process.wait(30) == 0
    shown = re.search(r"```text\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)[1]
    endings = re.sub(r"\d+", "0", shown).splitlines(keepends=True)
    b.satisfies(lambda log: all(ending in re.sub(r"\d+", "0", log) for ending in endings))


def test_the_supervisor_of_the_readme_restarts_its_workers(start, tmp_path):
    source = tmp_path / "service.py"
    source.write_text(source.read_text().replace("every=1", "every=0.1"))
    station = start("service:Station", "a")
    station.prints("Sensor.handle_tick raised ConnectionError")
    eventually(lambda: "degrees" in station.text.partition("and restarts in")[2])


def test_the_shop_survives_a_kill_and_a_deploy(start, python):
    a = start("shop:children", "a")
    b = start("shop:children", "b")
    a.shows("leader")
    b.shows("standby")
    shows("buy", python("buy.py"))
    assert "keeps the stock" not in b.text
    a.close()
    b.shows("takeover")
    until(lambda: shows("ls-after-kill", python("-m", "otpy", "ls", code=1)))
    assert python("buy.py") == "1 left\n"
    start("shop:children", "c")
    b.process.send_signal(signal.SIGINT)
    assert b.process.wait(30) == 0
    assert python("buy.py") == "0 left\n"


def test_a_cart_survives_the_kill_of_all_nodes(start, python):
    nodes = [start("carts:children", name) for name in ("a", "b")]
    assert python("add.py", "lamp") == "['lamp']\n"
    for node in nodes:
        node.close()
    start("carts:children", None)
    assert python("add.py", "desk") == "['lamp', 'desk']\n"
    shows("inspect-cart", python("-m", "otpy", "inspect", "ann", "--timeout", "60"))


def test_the_tests_of_the_tutorial_pass(python, own_cluster):
    shows("pytest", run_pytest("-q", env=own_cluster))
