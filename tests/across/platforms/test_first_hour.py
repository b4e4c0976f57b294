"""What a new user tries first, on macOS and Windows. Other tests do the same for Linux."""

import re
import subprocess
import sys
from contextlib import closing

import pytest

from otpy.testing import eventually
from tests.across.platforms.laptop import IS_WINDOWS, Laptop, shows
from tests.helpers.paths import ROOT
from tests.helpers.ports import free_port

pytestmark = [
    pytest.mark.skipif(sys.platform == "linux" and not IS_WINDOWS, reason="tox -e windows,macos"),
]
on_windows = pytest.mark.skipif(not IS_WINDOWS, reason="it is about Windows")
REFUSAL = "needs Linux or macOS; on Windows, use WSL"


@pytest.fixture(scope="module", autouse=True)
def _running_system(tmp_path_factory):
    """Keep one program running. Otherwise Wine boots for each, and keeps its output open."""
    with closing(Laptop(tmp_path_factory.mktemp("idle"))) as laptop:
        laptop.python("-c", "print('up'); input()").prints("up")
        yield


@pytest.fixture
def laptop(tmp_path):
    folder = tmp_path / "José's shop"
    folder.mkdir()
    with closing(Laptop(folder)) as laptop:
        yield laptop


def test_the_demo(laptop):
    demo = laptop.otpy("demo --keep").prints("healed").prints("joins")
    assert "Traceback" not in demo.ctrl_c().ends()


def test_the_programs_of_the_readme(laptop):
    laptop.save("README.md")
    assert [laptop.python("cart.py").ends() for _ in range(2)] == ["1\n", "2\n"]
    first = laptop.python("report.py").prints("only one node")
    second = laptop.otpy("run report:children").prints("runs report")
    assert "only one node" not in second.text
    assert "stopped after" in first.ctrl_c().ends()
    assert "stopped after" in second.prints("only one node").ctrl_c().ends()
    laptop.python("service.py").prints("degrees").ctrl_c().ends()


def test_the_first_pages_of_the_tutorial(laptop):
    pages = sorted(ROOT.glob("docs/tutorial/[1-4]-*.md"))
    programs = [program for page in pages for program in laptop.save(page)]
    assert len(programs) >= len(pages) == 4
    for program in programs:
        laptop.write("page.py", program)
        printed = laptop.python("page.py").ends().splitlines()
        assert set(re.findall(r"print\(.*\)  # (.*)", program)) <= set(printed)


def test_the_shop_of_the_tutorial_fails_over(laptop):
    laptop.save("docs/tutorial/5-nodes.md")
    a = laptop.otpy("run shop:children --name a").prints("keeps the stock")
    b = laptop.otpy("run shop:children --name b").prints("runs shop")
    assert laptop.python("buy.py").ends() == "2 left\n"
    a.close()
    b.prints("keeps the stock")
    assert laptop.python("buy.py").ends() == "1 left\n"
    laptop.otpy("run shop:children --name a").prints("runs shop")
    assert "runs already" in laptop.otpy("run shop:children --name a").ends(3)


def test_the_tests_of_the_tutorial(laptop):
    laptop.save("docs/tutorial/5-nodes.md")
    laptop.save("docs/tutorial/6-test.md")
    laptop.env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    tests = laptop.python("-m", "pytest", "-q", "-p", "otpy.testing.plugin")
    if IS_WINDOWS:
        tests.prints(REFUSAL).prints("1 passed, 1 error")
    else:
        assert "2 passed" in tests.ends()


def test_the_commands_show_the_carts_of_the_tutorial(laptop):
    laptop.save("docs/tutorial/7-durable.md")
    # Under Wine on a busy machine, the commands take so long that the idle cart would stop.
    carts = (laptop.folder / "carts.py").read_text("utf-8")
    laptop.write("carts.py", carts.replace("idle_timeout=60", "idle_timeout=3600"))
    laptop.otpy("run carts:children --name a").prints("runs carts")
    assert laptop.python("add.py", "lamp").ends() == "['lamp']\n"
    for command, text in {
        "ls": "ready",
        "tree": "`- " if IS_WINDOWS else "└─ ",
        "top --all": "Cart",
        "inspect ann": "lamp",
        "keys carts Cart": "ann",
    }.items():
        assert text in laptop.otpy(f"{command} --timeout 60").ends()
    assert "no Raft cluster" in laptop.otpy("backup carts carts.backup").ends(1)
    observer = laptop.otpy("observer --port 0").prints("token=")
    link = re.search(r"http://\S+", observer.text)[0]
    assert shows(link, "otpy observer")
    assert shows(link.replace("/?", "/live/cluster?"), "a@127.0.0.1")
    trace = laptop.otpy("trace ann --timeout 60")
    eventually(lambda: laptop.python("add.py", "desk").ends() and "desk" in trace.text)
    assert "no longer traced" in trace.ctrl_c().ends()
    observer.ctrl_c().ends()


STORED = """
from datetime import timedelta
from otpy import GenServer, Ok, Postgres, gen_server, horde, supervisor
from otpy.cron import Cron

class Counter(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, runs):
        runs.append(1)
        return len(runs)

class Report(GenServer, every=60):
    def handle_tick(self, state):
        print("elected")

def job():
    print(f"run {horde.call('counters', (Counter, 1), Counter.add())};")

crontab = [("* * * * * *", job, {"zone": "Europe/Berlin"})]
children = [
    horde.child_spec(name="counters", store=URL),
    (Cron, {"crontab": crontab, "ledger": URL}),
    supervisor.child_spec(Report, election=Postgres("report", URL)),
]
"""


def test_cron_keys_and_an_election_in_postgresql(laptop, own_server):
    postgres = own_server("postgres")
    laptop.write("jobs.py", f"URL = {postgres.url()!r}{STORED}")
    first = laptop.otpy("run jobs:children").prints("elected").prints("run 1;")
    assert "jobs:job" in laptop.otpy("cron list jobs:children").ends()
    first.ctrl_c().ends()
    second = laptop.otpy("run jobs:children").prints("elected")
    eventually(lambda: re.search(r"run \d+;", second.text))
    assert "run 1;" not in second.text


RAFT = """
import os
from otpy import GenServer, ra

class Counter(ra.Machine):
    def init(self, config):
        return 0

    def apply(self, meta, command, state):
        return state + command, state + command

class Client(GenServer, every=600):
    def handle_tick(self, state):
        print(f"counted {ra.process_command('hits', 10, timeout=60).reply}")

spec = ra.ClusterSpec("hits", Counter, ["a@127.0.0.1"])
children = [ra.child_spec(os.environ["DATA"], clusters=[spec]), Client]
"""


def test_raft_survives_a_kill_and_is_restored_from_a_backup(laptop):
    laptop.write("hits.py", RAFT)
    laptop.env["DATA"] = "data"
    run = "run hits:children --name a"
    killed = laptop.otpy(run).prints("counted 10")
    killed.close()
    killed.wait()
    node = laptop.otpy(run).prints("counted 20")
    laptop.otpy("backup hits hits.backup").ends()
    node.ctrl_c().ends()
    laptop.otpy("restore hits.backup restored --name a@127.0.0.1").ends()
    laptop.env["DATA"] = "restored"
    laptop.otpy(run).prints("counted 30")


def test_fastapi(laptop):
    laptop.save("docs/from-asyncio.md")
    port = free_port()
    server = laptop.python("-m", "uvicorn", "app:app", "--port", str(port)).prints("running on")
    assert shows(f"http://127.0.0.1:{port}/runs", r"\d")
    server.ctrl_c().prints("Application shutdown complete")


SETTINGS = """
SECRET_KEY = "key"
DEBUG = True
ROOT_URLCONF = "views"
INSTALLED_APPS = ["otpy.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}}
OTPY = {"CHILDREN": "views.children"}
"""
VIEWS = """
from datetime import timedelta
from django.http import HttpResponse
from django.urls import path
from otpy import GenServer, Global, gen_server
from otpy.cron import Cron

class Greeter(GenServer, name=Global("greeter")):
    @gen_server.request
    def greet(self, state):
        return "hello"

def job():
    print("the job ran")

def index(request):
    return HttpResponse(gen_server.call(Global("greeter"), Greeter.greet(), wait=True))

children = [(Cron, {"crontab": [(timedelta(seconds=1), job)]}), Greeter]
urlpatterns = [path("", index)]
"""


def test_django(laptop):
    laptop.write("settings.py", SETTINGS)
    laptop.write("views.py", VIEWS)
    port = free_port()
    server = laptop.python(*f"-m django runserver --noreload --settings settings {port}".split())
    server.prints("the job ran").prints("Quit the server")
    assert shows(f"http://127.0.0.1:{port}/", "^hello$")
    server.ctrl_c().ends()


FORKING = """
import os
from otpy import GenServer, OtpyError, gen_server, peer, pool, task
from otpy.testing import Cluster

class Worker(GenServer, isolated=True):
    pass

def cluster():
    with Cluster(1):
        pass

if __name__ == "__main__":
    for start in (
        lambda: task.await_(task.async_(os.getpid, isolated=True), 60),
        lambda: gen_server.start(Worker, None),
        lambda: pool.start_link(Worker, name="workers", size=1),
        peer.start,
        cluster,
    ):
        try:
            start()
            print("started")
        except OtpyError as error:
            print(error)
"""


def test_what_needs_fork_runs_or_is_refused_in_a_sentence(laptop):
    laptop.write("forking.py", FORKING)
    lines = laptop.python("forking.py").ends().splitlines()
    assert [line.endswith(REFUSAL if IS_WINDOWS else "started") for line in lines] == [True] * 5
    laptop.save("README.md")
    laptop.otpy("run report:children --nodes 2").prints(REFUSAL if IS_WINDOWS else "only one")


ENDLESS = """
import threading
from otpy import GenServer
threading.Thread(target=threading.Event().wait, name="the uploader").start()
children = [type("Idle", (GenServer,), {})]
"""


@on_windows
def test_a_stop_has_a_time_limit_without_a_guardian(laptop):
    laptop.write("endless.py", ENDLESS)
    node = laptop.otpy("run endless:children --shutdown 2").prints("runs endless")
    assert "because the uploader did not end" in node.ctrl_c().ends(4)


SLOW = """
import time
from otpy import GenServer

class Slow(GenServer, every=1):
    def handle_tick(self, state):
        print("busy")
        time.sleep(1000)

children = [Slow]
"""


def test_a_second_ctrl_c_ends_a_slow_stop(laptop):
    laptop.write("slow.py", SLOW)
    node = laptop.otpy("run slow:children --shutdown 500").prints("busy").prints("runs slow")
    node.ctrl_c().prints("stopping")
    with pytest.raises(subprocess.TimeoutExpired):  # a signal that is repeated at once counts once
        node.process.wait(2)
    node.ctrl_c()
    assert "the second signal" in node.ends(130)
