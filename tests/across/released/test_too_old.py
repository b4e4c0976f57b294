"""A node never starts beside a release that is too old, because each side would elect a leader."""

import signal
from contextlib import ExitStack
from uuid import uuid4

import pytest

import otpy
from otpy._distribution._releases import OLDEST_RELEASE, is_too_old
from tests.across.released.members import COOKIE, environment_for
from tests.helpers.programs import PYTHON
from tests.helpers.releases import RELEASES, home_of
from tests.helpers.stopping import stop
from tests.helpers.terminal import Terminal

ADVICE = f"needs {OLDEST_RELEASE} or later. Upgrade one release at a time, or stop all old nodes"
# The node prints "leads" once it holds the name.
NODE = """
import logging, sys
import otpy
from otpy import global_

logging.basicConfig(level="WARNING", format="%(levelname)s %(message)s")
{prelude}
with otpy.start_node(sys.argv[1] + "@127.0.0.1", **{options}) as node, node.attached():
    print("leads" if global_.register_name("job", otpy.self_pid()) else "follows", flush=True)
    otpy.process.sleep(600)
"""
SERVICE = """
from otpy import GenServer, Global, Ok

class Job(GenServer, name=Global("job")):
    def init(self, arg):
        print("leads", flush=True)
        return Ok(None)

children = [Job]
"""
WEB = """
from otpy import asgi
from service import children
from starlette.applications import Starlette

app = Starlette(lifespan=asgi.lifespan(children, node="web"))
"""
WSGI = """
from otpy import wsgi
from service import children

app = wsgi.Lifespan(lambda environ, respond: [], children, strategy="one_for_one")
"""
# This turns the current version into a later release, which no longer connects to this one.
LATER = """
from otpy._distribution import _releases, mesh
mesh.__version__ = _releases.__version__ = "7.1.0"
_releases.OLDEST_RELEASE = "7.0"
"""


class Programs:
    """Programs of any version on one host."""

    def __init__(self, folder, folders, stack):
        self.folder, self.folders, self.stack = folder, folders, stack
        self.variables = {"OTPY_COOKIE": COOKIE, "OTPY_DIRECTORY": str(folder / "nodes")}
        (folder / "service.py").write_text(SERVICE)
        (folder / "web.py").write_text(WEB)
        (folder / "wsgi_web.py").write_text(WSGI)

    def start(self, version, *words):
        home = home_of(RELEASES.get(version, version), self.folders)
        env = environment_for(home) | self.variables
        return self.stack.enter_context(Terminal([PYTHON, *words], cwd=self.folder, env=env))

    def node(self, version, name, prelude="", **options):
        usual = {"cookie": COOKIE, "directory": "nodes", "sync_nodes_timeout": 60}
        code = NODE.format(prelude=prelude, options=usual | options)
        return self.start(version, "-c", code, name)

    def service(self, version):
        return self.start(version, "-m", "otpy", "run", "service:children")


@pytest.fixture
def programs(tmp_path, tmp_path_factory):
    with ExitStack() as stack:
        yield Programs(tmp_path, tmp_path_factory, stack)


@pytest.fixture
def in_database(programs, servers, kind):
    """The programs meet through ``OTPY_CLUSTER``."""
    url = servers(kind).url() if kind == "postgres" else servers(kind).url
    name = uuid4().hex
    programs.variables |= {"OTPY_CLUSTER": url, "OTPY_CLUSTER_NAME": name, "OTPY_HOST": "127.0.0.1"}
    return programs


def check_refusal(program, code=1):
    said = program.ends(code=code)
    assert ADVICE in said
    assert "leads" not in said
    return said


@pytest.mark.parametrize(
    "version",
    [
        pytest.param("0.9", marks=pytest.mark.every_case),
        *(pytest.param(one, marks=pytest.mark.full_run) for one in ("0.8", "0.6", "0.3", "0.1")),
    ],
)
def test_a_node_does_not_start_and_says_how_to_upgrade(programs, version):
    old = programs.node(version, "old").prints("leads")
    said = check_refusal(programs.node("current", "new"))
    assert "NodeError: old@127.0.0.1 runs otpy 0.9 or earlier, but new@127.0.0.1 runs" in said
    assert old.process.poll() is None


@pytest.mark.parametrize("kind", ["postgres", "mariadb"])
@pytest.mark.every_case
def test_a_service_does_not_start_in_a_cluster_that_meets_in_a_database(in_database):
    old = in_database.service("0.9").prints("leads")
    said = check_refusal(in_database.service("current"), code=3)
    assert "the start goes on" not in said
    old.process.terminate()
    old.ends(code=0)
    in_database.service("current").prints("leads")


@pytest.mark.parametrize("kind", ["postgres"])
def test_nor_does_it_start_beside_an_old_service_without_a_cookie(in_database):
    cookie = in_database.variables.pop("OTPY_COOKIE")
    in_database.service("0.9").prints("leads")
    in_database.variables["OTPY_COOKIE"] = cookie
    said = in_database.service("current").ends(code=3)
    assert "it has no cookie; stop all nodes" in said
    assert "leads" not in said


@pytest.mark.parametrize("kind", ["postgres"])
def test_a_web_worker_does_not_start_either(in_database):
    pytest.importorskip("uvicorn")
    in_database.service("0.9").prints("leads")
    uvicorn = ("-m", "uvicorn", "--app-dir", ".", "--port", "0", "--lifespan", "on", "web:app")
    check_refusal(in_database.start("current", *uvicorn), code=3)


@pytest.mark.linux
@pytest.mark.every_case
def test_a_wsgi_worker_starts_its_children_only_once_the_old_node_is_gone(programs):
    pytest.importorskip("gunicorn")
    old = programs.service("0.9").prints("leads")
    web = programs.start("current", "-m", "gunicorn", "-b", "127.0.0.1:0", "wsgi_web:app")
    web.prints("runs no children", ADVICE)
    assert "leads" not in web.text
    old.process.terminate()
    old.ends(code=0)
    web.prints("leads")
    web.process.terminate()
    assert web.ends(code=0).count("leads") == 1


@pytest.mark.linux
def test_a_node_stops_if_the_old_one_did_not_answer_during_its_start(programs):
    old = programs.node("0.9", "old").prints("leads")
    stop(old.process.pid)
    new = programs.service("current").prints("leads")
    old.process.send_signal(signal.SIGCONT)
    said = new.ends(code=1)
    assert "stops, so that no job runs twice" in said
    assert ADVICE in said
    assert old.process.poll() is None


def test_an_old_node_that_comes_later_stops_nobody_and_both_logs_say_why(programs):
    new = programs.node("current", "new").prints("leads")
    programs.node("0.9", "old").prints(ADVICE)
    new.prints("ERROR while old@127.0.0.1 runs, it may repeat this cluster's jobs")
    assert new.process.poll() is None


def test_a_hidden_old_node_keeps_nobody_from_starting(programs):
    programs.node("0.9", "old", hidden=True).prints("leads")
    programs.node("current", "new").prints("leads")


def test_a_command_says_why_it_cannot_connect(programs):
    programs.node("0.9", "old").prints("leads")
    assert ADVICE in programs.start("current", "-m", "otpy", "ls").ends(code=3)


@pytest.mark.parametrize("preludes", [(LATER, ""), ("", LATER)], ids=["a rollback", "an upgrade"])
@pytest.mark.every_case
def test_beside_a_much_later_release_the_second_node_does_not_start(programs, preludes):
    first = programs.node("current", "first", preludes[0]).prints("leads")
    said = programs.node("current", "second", preludes[1]).ends(code=1)
    assert f"runs otpy {otpy.__version__}, but" in said
    assert "runs 7.1.0 and needs 7.0 or later" in said
    assert "leads" not in said
    assert first.process.poll() is None


def test_the_oldest_release_that_a_node_accepts_is_the_latest_one_before_its_own():
    own = otpy.__version__.split(".")[:2]
    minors = [one.split(".")[:2] for one in RELEASES]
    assert OLDEST_RELEASE.split(".") == [one for one in minors if one != own][-1]


@pytest.mark.parametrize(
    ("version", "is_refused"),
    [("0.10.5", True), ("1.0.0", False), ("1.10.0.dev0", False), ("", True), ("what?", True)],
)
def test_versions_are_compared_by_their_numbers(version, is_refused):
    assert is_too_old(version) == is_refused
