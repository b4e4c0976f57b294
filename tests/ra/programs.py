"""Nodes as OS processes, each with its own code of the module ``shop`` and its own otpy."""

import json
import os
import subprocess
import zlib

import pytest

from otpy.testing import eventually
from tests.helpers import forking
from tests.helpers.programs import PYTHON, start
from tests.helpers.releases import home_of

NODES = [f"{name}@127.0.0.1" for name in "abc"]
NODE = """
import json, sys
import shop
from otpy import At, ra, start_node, supervisor

name, folder = sys.argv[1:]
with start_node(f"{name}@127.0.0.1", cookie="x" * 32, directory=folder) as node, node.attached():
    tree = supervisor.start_link([ra.child_spec(f"{folder}/{name}")], strategy="one_for_one")
    for line in sys.stdin:
        try:
            print(json.dumps(eval(line)), flush=True)
        except ra.RaftError as error:
            print(json.dumps({"error": type(error).__name__, "text": str(error)}), flush=True)
    supervisor.stop(tree)
"""


class Programs:
    """The nodes by their short names. They evaluate expressions, and have a cluster "shop"."""

    def __init__(self, folder, folders):
        self.folder, self.folders, self.running = folder, folders, {}
        self.hash_seed = 0

    def start(self, names, code, otpy="current", prelude=""):
        release = self.folder / f"release-{zlib.crc32(code.encode())}"
        if not release.exists():
            release.mkdir()
            (release / "shop.py").write_text(code)
        program = f"import sys; sys.path.append({str(release)!r})\n{prelude}{NODE}"
        env = {**os.environ, "PYTHONPATH": home_of(otpy, self.folders), "PYTHONSAFEPATH": "1"}
        for name in names:
            self.running[name] = start(
                [PYTHON, "-c", program, name, self.folder],
                preload=(*forking.NODE, "otpy.ra"),
                env=env | {"PYTHONHASHSEED": self.hash_seed + ord(name) % 2},  # must not matter
                cookie="x" * 32,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                log=self.folder / f"{name}.log",
            )
        for name in names:
            self.ask(name, "None")

    def ask(self, name, expression):
        program = self.running[name]
        print(expression, file=program.stdin, flush=True)
        line = program.stdout.readline()
        assert line, self.log(name)
        return json.loads(line)

    def stop(self, name, kill=False):
        program = self.running.pop(name)
        if kill:
            program.kill()
        program.communicate(timeout=60)

    def deploy(self, names, code, kill=False, **options):
        for name in names:
            self.stop(name, kill)
            self.start(name, code, **options)

    def log(self, name):
        return (self.folder / f"{name}.log").read_text()

    def found(self, names="abc", config="None"):
        nodes = [f"{name}@127.0.0.1" for name in names]
        answer = self.ask(names[0], f"ra.start_cluster('shop', shop.Shop, {nodes}, {config})")
        assert answer == [nodes, []]

    def lead(self, name):
        def leads():
            self.ask(name, f"ra.transfer_leadership('shop', '{name}@127.0.0.1')")
            return self.metrics(name).get("role") == "leader"

        eventually(leads)

    def metrics(self, name):
        return self.ask(name, "ra.key_metrics('shop')")

    def command(self, name, command):
        return self.ask(name, f"ra.process_command('shop', {command}, timeout=30.0).reply")

    def query(self, name, expression="state"):
        query = f"ra.consistent_query('shop', lambda state: {expression}, timeout=10.0).value"
        return self.ask(name, query)

    def awaits(self, name, value, expression="state"):
        def has_it():
            assert self.query(name, expression) == value
            return True

        eventually(has_it)

    def problems(self, name, kind="raft_stopped"):
        found = self.ask(name, "node.problems.current()")
        return " ".join(one["text"] for one in found if one["kind"] == kind)


@pytest.fixture
def programs(tmp_path, tmp_path_factory):
    made = Programs(tmp_path, tmp_path_factory)
    yield made
    for name in list(made.running):
        made.stop(name, kill=True)
