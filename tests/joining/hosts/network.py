"""Hosts on a switch that leads nowhere else, and the programs that run on them.

Like a container, a host has its own network, process ids and home. Its namespaces have no names, so
tests cannot collide. Its first process ends with a pipe from the test, and the kernel then kills
all others. So no process and no namespace is left, even if the test is killed.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.paths import ROOT
from tests.helpers.waiting import until

PROGRAMS = "tests.joining.hosts.programs"
PATIENCE = 120  # seconds for any event; only a test that fails waits that long
NAMESPACES = ("--net", "--pid", "--ipc", "--mount")
UNSHARE = ("unshare", *NAMESPACES, "--fork", "--mount-proc", "--kill-child")
NFT = shutil.which("nft", path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")
GATEWAY = "10.77.0.254"
WEB_PORT = 8000
# Prefixes of the variables that a program gets, from the test or from ``own_home``.
KEPT = ("PATH", "PYTHON", "LANG", "LC_", "LD_", "HOME", "TMPDIR", "XDG_RUNTIME_DIR")
PRELOAD = (
    *NODE,
    *("otpy._joining.setting", "otpy.tools.run.program", "otpy.tools.run.guardian"),
    *("otpy._stores.postgres_connection", "otpy.aio", "otpy.asgi", "otpy.horde", "otpy.wsgi"),
    *("fastapi", "flask", "psycopg", "uvicorn"),
)


def child_of(process):
    """Return the pid, on this machine, of the program that ``unshare`` or ``nsenter`` runs."""
    children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
    return int(eventually(children.read_text, PATIENCE))


class Program:
    """A program on a host. Its folder has its log, and the reports of ``service.Reporter``."""

    def __init__(self, host, words, variables):
        self.host = host
        self.words = [str(word) for word in words]
        self.folder = host.home / f"program{len(host.programs)}"
        self.folder.mkdir()
        self.is_forked = self.words[0] == programs.PYTHON
        unset = {name: None for name in os.environ if not name.startswith(KEPT)}
        own = {"PYTHONPATH": ROOT, "PYTHONUNBUFFERED": 1, "REPORTS": self.folder}
        own["OTPY_COOKIE"] = programs.COOKIE
        options = {
            "env": programs.own_home(host.home, **unset | own | variables),
            "cwd": host.home,
            "log": self.folder / "log",
            "stdin": subprocess.PIPE,
            "start_new_session": True,
        }
        if self.is_forked:
            self.process = programs.start(words, preload=PRELOAD, namespaces_of=host.pid, **options)
        else:
            self.process = programs.start([*host.enter, *words], **options)

    @property
    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def check_running(self):
        if self.process.poll() is not None:
            pytest.fail(f"{self.words} has ended:\n{self.log}")

    def await_log(self, text):
        until(lambda: text in self.log or self.check_running())

    def proceed(self):
        """Let the program's ``input()`` return."""
        print(file=self.process.stdin, flush=True)

    def send_signal(self, number):
        os.kill(self.process.pid if self.is_forked else child_of(self.process), number)

    def wait(self):
        return self.process.wait(PATIENCE)

    def stop(self, number=signal.SIGTERM):
        self.send_signal(number)
        return self.wait()

    def output(self):
        """Wait for the program to succeed, and return what it has written."""
        assert self.wait() == 0, self.log
        return self.log

    def reports(self):
        """Return the latest report of each node whose children have started."""
        self.check_running()
        return [json.loads(path.read_text()) for path in self.folder.glob("*.json")]

    def started(self):
        until(self.reports)
        return self

    @property
    def name(self):
        """The name of the program's only node."""
        (report,) = until(self.reports)
        return report["name"]

    def problems(self):
        return {kind: text for one in self.reports() for kind, text in one["problems"].items()}

    def await_problem(self, kind):
        return until(lambda: self.problems().get(kind))


class Host:
    """A host, at first without a cable."""

    def __init__(self, home, address, address6=None):
        self.home = home
        self.address = address
        self.address6 = address6
        self.programs = []
        home.mkdir()
        self.first = programs.start(
            [*UNSHARE, "sh", "-c", "echo; cat; exit"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            process_group=0,
        )
        with self.first.stdout as ready:
            assert ready.readline(), "the namespaces were not made"
        self.pid = child_of(self.first)
        self.enter = ["nsenter", f"--target={self.pid}", *NAMESPACES, "env", f"--chdir={home}"]

    def close(self):
        self.first.stdin.close()
        self.first.wait(PATIENCE)
        for program in self.programs:
            program.wait()
            program.process.stdin.close()

    # Programs.

    def start(self, *words, **variables):
        self.programs.append(Program(self, words, variables))
        return self.programs[-1]

    def python(self, module, *words, **variables):
        return self.start(programs.PYTHON, "-m", module, *words, **variables)

    def otpy(self, url, *words, **variables):
        return self.python("otpy", *words, OTPY_CLUSTER=url, **variables)

    def service(self, url, *options, children="service:children", **variables):
        return self.otpy(url, "run", f"{PROGRAMS}.{children}", *options, **variables)

    def script(self, url, action):
        return self.python(f"{PROGRAMS}.script", action, OTPY_CLUSTER=url)

    def uvicorn(self, url, *options, app=f"{PROGRAMS}.fastapi_app:app", **variables):
        usual = ["--host=0.0.0.0", f"--port={WEB_PORT}", "--no-access-log"]
        return self.python("uvicorn", app, *usual, *options, OTPY_CLUSTER=url, **variables)

    def gunicorn(self, *options, app=f"{PROGRAMS}.flask_app:app", **variables):
        usual = ["--bind=127.0.0.1:0", f"--timeout={PATIENCE}"]
        return self.python("gunicorn", app, *usual, *options, **variables)

    # Its network.

    def configure(self, *words, lines=()):
        command = ["nsenter", f"--target={self.pid}", "--net", *words]
        text = "".join(f"{line}\n" for line in lines)
        done = subprocess.run(command, input=text, text=True, capture_output=True, timeout=PATIENCE)
        assert done.returncode == 0, done.stderr

    def ip(self, *lines):
        self.configure("ip", "-batch", "-", lines=lines)

    def connect(self, gateway):
        self.ip(
            "link set lo up",
            f"address add {self.address}/24 dev eth0",
            "link set eth0 up",
            f"route add default via {gateway}",
        )

    def add_ipv6(self):
        if not Path("/proc/net/if_inet6").exists():
            pytest.skip("the kernel has no IPv6")
        self.ip(f"address add {self.address6}/64 dev eth0 nodad")

    def add_rule(self, kind, hook, rule):
        """Add a rule to the firewall. The test needs the fixture ``nftables``."""
        lines = [
            "add table ip test",
            f"add chain ip test {hook} {{ type {kind} hook {hook} priority 0; }}",
            f"add rule ip test {hook} {rule}",
        ]
        self.configure(NFT, "; ".join(lines))

    def drop(self, packets):
        self.add_rule("filter", "input", f"iifname eth0 {packets} drop")

    def open_only(self, ports):
        """Drop the attempts of other hosts to connect to any other port."""
        self.drop(f"tcp flags & (syn | ack) == syn tcp dport != {ports}")

    def http(self, port=WEB_PORT):
        """Return a context with a connection to a web server of this host."""
        with ThreadPoolExecutor(1) as thread:
            inside = thread.submit(self._socket_inside).result()
        try:
            inside.settimeout(PATIENCE)
            inside.connect(("127.0.0.1", port))
        except OSError:
            inside.close()
            raise
        connection = HTTPConnection("127.0.0.1", port)
        connection.sock = inside
        connection.auto_open = False  # a socket of its own would be in the machine's network
        return closing(connection)

    def _socket_inside(self):
        """Move the calling thread into the host's network for good, and make a socket there."""
        with open(f"/proc/{self.pid}/ns/net") as namespace:
            os.setns(namespace)
        return socket.socket()

    def serves(self):
        """Return whether a web server listens."""
        with suppress(ConnectionRefusedError), self.http():
            return True
        return False

    def request(self, method, path, port=WEB_PORT, key=None):
        """Ask a web server of this host. Return the status and the text of its answer."""
        with self.http(port) as connection:
            connection.request(method, path, headers={"Idempotency-Key": key} if key else {})
            with connection.getresponse() as answer:
                return answer.status, answer.read().decode()


class Network:
    """The hosts of one test. The ``ExitStack`` ends them."""

    def __init__(self, folder, stack):
        self.folder = folder
        self.stack = stack
        self.all = []
        self.switch = self._new(GATEWAY)
        self.switch.ip(
            "link add br0 type bridge", f"address add {GATEWAY}/24 dev br0", "link set br0 up"
        )

    def _new(self, *addresses):
        host = Host(self.folder / f"host{len(self.all)}", *addresses)
        self.stack.callback(host.close)
        self.all.append(host)
        return host

    def host(self):
        number = 10 + len(self.all)  # no address is the beginning of another one
        host = self._new(f"10.77.0.{number}", f"fd77::{number}")
        self.switch.ip(
            f"link add port{number} type veth peer name eth0 netns {host.pid}",
            f"link set port{number} master br0 up",
        )
        host.connect(GATEWAY)
        return host

    def hosts(self, count):
        return [self.host() for _ in range(count)]

    def container(self, outer, ports):
        """Return a host behind the NAT of ``outer``, which maps these ports to the same numbers."""
        inner = self._new("172.17.0.2")
        outer.ip(
            f"link add docker0 type veth peer name eth0 netns {inner.pid}",
            "address add 172.17.0.1/24 dev docker0",
            "link set docker0 up",
        )
        inner.connect("172.17.0.1")
        outer.start("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward").output()
        mapped = f"ip daddr {outer.address} tcp dport {ports}"
        outer.add_rule("nat", "prerouting", f"{mapped} dnat to {inner.address}")
        outer.add_rule("nat", "postrouting", f"ip saddr {inner.address} masquerade")
        return inner

    def print_logs(self):
        for host in self.all:
            for program in host.programs:
                print(f"--- {host.address}: {' '.join(program.words)}\n{program.log[-8000:]}")
