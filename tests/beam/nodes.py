"""Real BEAM nodes on loopback, with an EPMD of their own."""

import atexit
import base64
import shutil
import socket
import subprocess
import tempfile
import threading
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path

from otpy import start_node
from otpy.beam import Beam
from otpy.beam._options import BeamTimings
from otpy.testing import eventually
from tests.helpers import cpu_time, needs, programs
from tests.helpers.ports import free_port
from tests.helpers.programs import own_home

COOKIE = "loopback-only"
SOURCE = Path(__file__).with_name("node.ex")
STEP_TIMEOUT = 60.0  # seconds that anything may take on an overloaded machine
PATIENT = BeamTimings(handshake_timeout=STEP_TIMEOUT)


class Epmd:
    """An EPMD on a free port, so that test runs do not disturb each other."""

    def __init__(self):
        self.port = free_port()
        self.start()

    def start(self):
        self.process = programs.start(
            [needs.program("epmd"), "-port", self.port, "-address", "127.0.0.1"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        eventually(self.answers, STEP_TIMEOUT)

    def answers(self):
        try:
            socket.create_connection(("127.0.0.1", self.port), 1).close()
        except OSError:
            return False
        return True

    def stop(self):
        programs.end(self.process)


@cache
def compiled_modules():
    """Return a folder with the modules of ``node.ex``, so that no node has to compile them."""
    folder = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    with cpu_time.not_charged():
        programs.run([needs.program("elixirc"), "-o", folder, SOURCE])
    return folder


class Elixir:
    """An Elixir node, which runs ``node.ex``."""

    def __init__(self, epmd, name, home, *kernel, cookie=COOKIE):
        self.name = f"{name}@127.0.0.1"
        self.log = Path(home, f"{name}.log")
        patient = ["net_setuptime", str(int(STEP_TIMEOUT))]  # for its handshakes
        options = " ".join(["inet_dist_use_interface", "{127,0,0,1}", *patient, *kernel])
        command = [needs.program("elixir"), "--name", self.name, "--cookie", cookie]
        command += ["--erl", f"-kernel {options}", "-pa", compiled_modules()]
        self.process = programs.start(
            [*command, "-e", "Evaluate.main()"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            log=self.log,
            env=own_home(home, ERL_EPMD_PORT=epmd.port, LC_ALL="C.UTF-8"),
            text=False,
        )
        self.lock = threading.Lock()
        assert self._line() == "up"

    def _line(self):
        while True:
            line = self.process.stdout.readline().decode()
            assert line, f"{self.name} has ended: {self.log.read_text()[-2000:]}"
            if line.startswith(("=> ", "up")):
                return line.strip()

    def run(self, code):
        """Return what a piece of Elixir gives, as ``inspect`` shows it."""
        with self.lock:
            self.process.stdin.write(base64.b64encode(code.encode()) + b"\n")
            self.process.stdin.flush()
            return base64.b64decode(self._line()[3:]).decode()

    def stop(self):
        programs.end(self.process)


def join(nodes):
    """Connect Elixir nodes, and wait until ``global`` has made one cluster of them."""
    for one in nodes[1:]:
        nodes[0].run(f'Node.connect(:"{one.name}")')
    for one in nodes:
        eventually(
            lambda one=one: one.run("length(Node.list())") == f"{len(nodes) - 1}", STEP_TIMEOUT
        )
        one.run(":global.sync()")


def python(epmd, name="py", timings=None, **options):
    """Start an otpy node that is connected with BEAM nodes. ``timings``: see ``BeamTimings``."""
    beam = {"cookie": COOKIE, "epmd_port": epmd.port, **options.pop("beam", {})}
    options.setdefault("discovery", [])
    kind = type("Beam", (Beam,), {"timings": replace(PATIENT, **(timings or {}))})
    return start_node(f"{name}@127.0.0.1", beam=kind(**beam), cookie="x" * 40, **options)


@contextmanager
def changed_timings(node, **fields):
    """Give a running node other timings, for the waits that begin within the block."""
    before = node.router.beams.timings
    node.router.beams.timings = replace(before, **fields)
    try:
        yield
    finally:
        node.router.beams.timings = before
