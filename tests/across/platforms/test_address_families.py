"""Where ``AF_NETLINK`` is forbidden, a node raises an error instead of letting libzmq abort."""

import ctypes.util
import errno
import signal
from contextlib import ExitStack

import pytest

from tests.across.platforms.hardened import WAYS, service_in
from tests.helpers.ports import free_port
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal

pytestmark = pytest.mark.linux
REMEDY = "Add AF_NETLINK to RestrictAddressFamilies="
# The filter of systemd's RestrictAddressFamilies=, with any errno. It stays in force after exec.
FILTER = """
import ctypes, os, resource, socket, struct, sys

ALLOW, FAIL, EQUALS = 0x7FFF0000, 0x50000, 4
code, *command = sys.argv[1:]
seccomp = ctypes.CDLL("libseccomp.so.2")
seccomp.seccomp_init.restype = ctypes.c_void_p
rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
call = seccomp.seccomp_syscall_resolve_name(b"socket")
is_netlink = struct.pack("IiQQ", 0, EQUALS, socket.AF_NETLINK, 0)  # about the first argument
refused = seccomp.seccomp_rule_add_array(rules, FAIL | int(code), call, 1, is_netlink)
print("no filter" if refused or seccomp.seccomp_load(rules) else "filtered", flush=True)
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
os.execvp(command[0], command)
"""


@pytest.fixture
def start(tmp_path):
    if not ctypes.util.find_library("seccomp"):
        pytest.skip("it needs libseccomp")
    env = service_in(tmp_path)

    def start(command, code=errno.EAFNOSUPPORT):
        words = [PYTHON, "-S", "-c", FILTER, code, *command]
        program = Terminal(words, env=env, cwd=tmp_path, start_new_session=True)
        stack.enter_context(program).prints("filter")
        if "no filter" in program.text:
            pytest.skip("this machine refuses a seccomp filter")
        return program

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("way", ["run", "lead", "no-cluster", "static"])
def test_a_command_ends_with_one_line(start, way):
    _, line = start(WAYS[way]).ends(3).splitlines()
    assert "did not start: cannot listen on 127.0.0.1" in line
    assert REMEDY in line


@pytest.mark.parametrize("way", ["asgi", "start_node", "node.start", "ls"])
def test_the_error_reaches_the_user(start, way):
    program = start(WAYS[way]).prints(REMEDY)
    assert program.wait() > 0


@pytest.mark.parametrize("way", ["wsgi", "django"])
def test_a_wsgi_worker_reports_it_and_serves_on_a_local_node(start, way):
    start(WAYS[way]).prints(REMEDY, "the job runs on a local node")


def test_a_node_that_does_not_listen_starts(start):
    assert "the job runs" in start(WAYS["first-use"]).ends()


HOSTS = """
from otpy import AddressInUse, NodeError, asgi

for host in ("127.0.0.1", "localhost", "0.0.0.0", "*"):
    try:
        asgi.worker_node("web", host=host, port=PORT, cookie="long enough for any address")().stop()
        print(host, "starts")
    except NodeError as error:
        assert "AF_NETLINK" in str(error) and not isinstance(error, AddressInUse)
        print(host, "is refused")
"""
BARE = "import zmq; zmq.Context().socket(zmq.ROUTER).bind('tcp://127.0.0.1:0')"


@pytest.mark.parametrize("name", ["EAFNOSUPPORT", "EPERM", "ECONNREFUSED", "EINVAL", "EOPNOTSUPP"])
def test_a_node_is_refused_exactly_where_libzmq_aborts(start, name):
    code = getattr(errno, name)
    aborts = start([PYTHON, "-c", BARE], code).wait() == -signal.SIGABRT
    outcome = "is refused" if aborts else "starts"
    lines = start([PYTHON, "-c", HOSTS.replace("PORT", str(free_port()))], code).ends().splitlines()
    expected = [f"{host} {outcome}" for host in ("127.0.0.1", "localhost", "0.0.0.0")]
    assert lines[1:] == [*expected, "* starts"]
