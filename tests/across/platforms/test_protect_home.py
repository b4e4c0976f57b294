"""Under systemd's ``ProtectHome=yes``, a folder that otpy only looks for counts as missing.

The programs run as root without the right to ignore the modes of files, in a mount namespace where
``/run/user`` and ``/run/home`` have the mode 000.
"""

from contextlib import ExitStack, closing

import pytest

from tests.across.platforms.hardened import OTPY, RUN, WAYS, service_in
from tests.helpers import needs
from tests.helpers.mounts import Namespace
from tests.helpers.programs import COOKIE, PYTHON
from tests.helpers.releases import LATEST, home_of
from tests.helpers.servers.postgres import Server
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

pytestmark = pytest.mark.linux
RIGHTS = "-dac_override,-dac_read_search"
PROTECTED = ["setpriv", f"--bounding-set={RIGHTS}", f"--inh-caps={RIGHTS}"]
HOME = "/run/home/app"
FOLDERS = f"mkdir -p {HOME} /run/user/0 && chmod 000 /run/home /run/user"


class Machine:
    """Runs commands in the namespace. Keyword arguments are further environment variables."""

    def __init__(self, folder, stack, replacements):
        needs.program("setpriv")
        self.folder, self.stack, self.env = folder, stack, service_in(folder)
        self.namespace = stack.enter_context(closing(Namespace(folder, replacements)))
        self.start(["sh", "-c", FOLDERS], rights=[]).ends()

    def start(self, command, rights=PROTECTED, cwd=None, **variables):
        words = [*self.namespace.enter(cwd or self.folder), *rights, *command]
        env = self.env | {name: str(value) for name, value in variables.items()}
        return self.stack.enter_context(Terminal(words, env=env, start_new_session=True))


@pytest.fixture
def machine(tmp_path):
    with ExitStack() as stack:
        yield Machine(tmp_path, stack, {})


@pytest.mark.parametrize("way", [way for way in WAYS if way not in ("lead", "first-use", "ls")])
def test_each_way_to_start_gives_a_distributed_node(machine, way):
    assert "on a distributed node" in machine.start(WAYS[way]).prints("the job runs on").text


def test_a_command_finds_a_node(machine):
    machine.start([*RUN, "--name", "app"]).prints("the job runs")
    assert "app@127.0.0.1" in machine.start(WAYS["ls"]).ends()


@pytest.mark.parametrize("way", ["lead", "run", "no-cluster", "wsgi", "first-use"])
def test_what_needs_no_cookie_starts_in_a_denied_home(machine, way):
    denied = {"HOME": HOME, "XDG_RUNTIME_DIR": "/run/user/0", "PATH": f"{HOME}/bin:/usr/bin:/bin"}
    machine.start(WAYS[way], **denied).prints("the job runs")


def test_a_web_worker_in_a_denied_home_asks_for_a_cookie_and_starts_with_it(machine):
    refused = machine.start(WAYS["asgi"], HOME=HOME)
    refused.prints(f"{HOME}/.otpy/cookie cannot be used (Permission denied)", "set OTPY_COOKIE")
    assert refused.wait() != 0
    machine.start(WAYS["asgi"], HOME=HOME, OTPY_COOKIE="secret").prints("on a distributed node")


def test_a_cookie_that_cannot_be_read_is_neither_ignored_nor_replaced(machine):
    named = machine.start(RUN, OTPY_COOKIE_FILE=f"{HOME}/cookie").ends(2)
    assert f"OTPY_COOKIE_FILE={HOME}/cookie: Permission denied" in named
    own = machine.folder / ".otpy" / "cookie"
    own.parent.mkdir()
    own.write_text("secret")
    own.chmod(0)
    assert f"{own} cannot be used (Permission denied)" in machine.start(WAYS["start_node"]).ends(1)
    assert own.read_text() == "secret"


NAMED = f"""
from otpy import ra, start_node

def refused(start):
    try:
        start()
    except Exception as error:
        print(error)

refused(lambda: start_node("a@127.0.0.1", directory="{HOME}/nodes"))
refused(lambda: start_node("a@127.0.0.1", state_dir="{HOME}/leases"))
with start_node("a@127.0.0.1") as node, node.attached():
    refused(lambda: ra.start_link("{HOME}/raft"))
"""


def test_a_denied_folder_that_the_user_has_named_is_an_error(machine):
    lines = machine.start([PYTHON, "-c", NAMED]).ends().splitlines()
    for name in ("nodes", "leases", "raft"):
        assert [one for one in lines if f"{HOME}/{name}" in one and "Permission denied" in one]


SEARCHES = f"""
import os, types, sys
from pathlib import Path
from otpy import GenServer, Reply, application, election, gen_server, start_node
from otpy.horde._storage.class_sources import module_may_define
from otpy.horde._storage.scripts import _names_of
from otpy.testing._own_cluster import keep_apart

class Isolated(GenServer, isolated=True):
    def handle_call(self, request, from_, state):
        return Reply(os.getcwd())

class Lease(election.KubernetesLease):
    _account = Path("{HOME}/account")

if __name__ == "__main__":
    application.load("shop")
    start_node("a@127.0.0.1", state_dir="~/leases").stop()
    assert gen_server.call(gen_server.start_link(Isolated, None), "where", 120) == os.getcwd()
    assert Lease("job", token="secret").ca is None
    assert _names_of("{HOME}/script.py") == ["script"]
    sys.modules["shop"] = types.ModuleType("shop")
    sys.modules["shop"].__spec__ = types.SimpleNamespace(submodule_search_locations=["{HOME}"])
    assert not module_may_define("shop.carts", "Cart")
    keep_apart()()
"""


def test_searches_pass_over_denied_folders_such_as_the_current_one(machine):
    folder = machine.folder
    (folder / "searches.py").write_text(SEARCHES)
    (folder / "pyproject.toml").write_text("[tool.otpy.applications.shop]\n")
    (folder / "denied").mkdir(0)
    command = [PYTHON, folder / "searches.py"]
    machine.start(command, cwd=folder / "denied", KUBERNETES_SERVICE_HOST="127.0.0.1").ends()
    assert (folder / "leases").is_dir()


def test_postgres_is_reached_with_tls_from_a_denied_home(machine):
    with closing(Server()) as server:
        authority = server.add_certificate()
        server.sql("ALTER SYSTEM SET ssl = on")
        server.sql("SELECT pg_reload_conf()")
        until(lambda: server.sql("SHOW ssl") == [("on",)])
        variables = {"HOME": HOME, "OTPY_CLUSTER": server.url(sslmode="require")}
        variables["OTPY_COOKIE"] = COOKIE
        variables["OTPY_HOST"] = "127.0.0.1"
        variables["OTPY_COOKIE"] = "secret"
        machine.start(RUN, **variables).prints(f"{HOME}/.postgresql/root.crt", "sslrootcert=")
        variables["PGSSLROOTCERT"] = authority
        program = machine.start(RUN, **variables)
        program.satisfies(lambda text: "the job runs" in text or "Permission denied" in text)
        assert "the job runs on a distributed node" in program.text
        machine.start(RUN, **variables, PGSSLCERT=f"{HOME}/own.crt").prints("Permission denied")


@pytest.mark.parametrize("session", [{}, {"XDG_RUNTIME_DIR": "/run/user/0"}], ids=["cron", "login"])
def test_it_meets_an_unprotected_node_of_the_latest_release(tmp_path, tmp_path_factory, session):
    (release := tmp_path / "release").mkdir()
    with ExitStack() as stack:
        machine = Machine(tmp_path, stack, {release: home_of(LATEST, tmp_path_factory)})
        old = {"rights": [], "PYTHONPATH": f"{release}:{tmp_path}", **session}
        released = machine.start([*RUN, "--name", "old"], **old).prints("the job runs")
        machine.start([*RUN, "--name", "new"]).prints("old@127.0.0.1 is up")
        released.prints("new@127.0.0.1 is up")
        assert "new@127.0.0.1" in machine.start([*OTPY, "ls"], **old).ends()
