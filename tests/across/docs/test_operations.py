"""Real nodes print what the pages on operations show."""

import re
import shlex
import shutil
import subprocess
import urllib.request
from contextlib import ExitStack

import pytest

from tests.across.docs import troubled_shop
from tests.across.docs.output import command_of, shows
from tests.across.docs.terminal import OtpyRun
from tests.helpers.paths import DOCS
from tests.helpers.ports import free_port
from tests.helpers.waiting import until
from tests.tools.looking import CALL, CAST, LOOK, Shop

TIMEOUT = 120  # seconds, for a busy machine


class Troubled(Shop):
    """Nodes that run ``troubled_shop.py``."""

    def __init__(self, folder, cleanup):
        super().__init__(folder)
        self.cleanup = cleanup
        shutil.copy(troubled_shop.__file__, folder / "shop.py")

    def node(self, name, target="shop:children", **variables):
        terminal = OtpyRun(self.folder, target, name, self.environment | variables, LOOK)
        self.cleanup.enter_context(terminal)
        terminal.prints(f"runs {target}")
        return terminal

    def do(self, expression, code=0):
        return self.look("eval", "a", expression, "--timeout", str(TIMEOUT), code=code)

    def shows(self, name, code=0):
        """Repeat the command of a block until it prints what the block shows."""
        until(lambda: shows(name, self.look(*command_of(name)[1:], code=code)))


@pytest.fixture
def shop(tmp_path):
    with ExitStack() as cleanup:
        yield Troubled(tmp_path, cleanup)


def test_two_nodes_of_which_one_falls_behind(shop):
    shop.shows("no-node", code=3)
    shop.node("a")
    shop.node("b")
    shop.shows("names")
    shop.do(f"[{CAST}('stock', shop.Stock.recount()) for _ in range(1501)][0]")
    shop.shows("ls", code=1)
    shop.shows("top")
    with shop.begin("observer", "--port", "0", stdin=subprocess.DEVNULL) as observer:
        shows("observer", observer.stdout.readline() + observer.stdout.readline())


def test_a_crash_and_a_failed_task(shop):
    address = f"127.0.0.1:{free_port()}"
    a = shop.node("a", OTPY_OPS=address)

    def scrape():
        with urllib.request.urlopen(f"http://{address}/metrics", timeout=TIMEOUT) as answer:
            return answer.read().decode()

    crashed = until(lambda: shop.pid("stock"))
    shop.do(f"{CALL}('stock', shop.Stock.buy('sofa'), None)", code=1)
    a.shows("crash-log")
    shop.shows("tree")
    shop.shows("events")
    until(lambda: shows("inspect-crash", shop.look("inspect", crashed, code=1)))
    until(lambda: shows("scrape", scrape()))

    shop.do("shop.call('ann', shop.Cart.add('lamp'))")
    shop.shows("stored")
    task = re.search(r"'(.+)'", shop.do("shop.call('ann', shop.Cart.mail())"))[1]
    shop.do("shop.call('bob', shop.Cart.mail(after=9000))")
    a.shows("task-failed")
    shop.shows("task-counts", code=1)
    shop.shows("tasks", code=1)
    arguments = "  arguments: to='ann@example.com', token=***"
    until(lambda: arguments in shop.look("tasks", "--show", task).splitlines())
    series = 'otpy_task_attempts_total{function="shop.send_mail",horde="carts",outcome="failed"}'
    until(lambda: f"{series} 1.0" in scrape().splitlines())


def test_eval_calls_a_server_and_has_the_limits_that_the_page_gives(shop):
    a = shop.node("a")
    shows("eval", shop.do(command_of("eval")[-1]))
    shop.shows("eval-state")
    assert "SyntaxError" in shop.do("import shop", code=1)
    assert "NameError" in shop.do("gen_server", code=1)
    assert shop.do("print('hello'.upper(), flush=True)") == "None\n"
    a.prints("HELLO")


def test_tracemalloc_finds_the_line_that_leaks(shop):
    page = (DOCS / "troubleshooting.md").read_text("utf-8")
    start, look = (shlex.split(line)[3] for line in re.findall(r"(?m)^otpy eval .*", page))
    shop.node("a")
    shop.do(start)
    shop.do("shop.leak()")
    assert "shop.py" in shop.do(look)


def test_an_unrelated_program_and_a_stop_that_cuts_off_a_job(shop):
    a = shop.node("a", "shop:hanging", OTPY_SHUTDOWN="2")
    shop.node("blog", "shop:hanging", OTPY_COOKIE="the cookie of another program")
    a.shows("wrong-cookie")
    a.prints("the report hangs")
    a.process.terminate()
    assert a.process.wait(TIMEOUT) == 4
    a.shows("cut-off")
