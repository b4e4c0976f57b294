"""Nodes of ``spread_node.py`` in OS processes, which share nothing but their database."""

import json
import os
import signal
import tempfile
from pathlib import Path

from tests.election.partitions import Note, Witness
from tests.helpers.forking import NODE
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import CURRENT
from tests.helpers.stopping import stop
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

PROGRAM = Path(__file__).with_name("spread_node.py")
PRELOAD = (*NODE, "otpy.election", "psycopg")
WAIT = 60.0  # seconds; for a busy machine


class Hosts:
    """The ``settings`` are the arguments of the program's ``main``."""

    def __init__(self, folder, count, **settings):
        self.folder, self.count = folder, count
        notes = Path(tempfile.mkdtemp(dir=folder)) / "notes"
        notes.touch()
        self.file, self.unfinished = notes.open(), ""
        defaults = {"notes": str(notes), "count": count, "kinds": ["child", "leader"]}
        self.settings = defaults | settings
        self.witness = Witness(self.new_notes)
        self.nodes = {}

    def new_notes(self):
        *lines, self.unfinished = (self.unfinished + self.file.read()).split("\n")
        return [Note(*json.loads(line)) for line in lines]

    def start(self, hosts, release=CURRENT, **settings):
        """Start nodes all at once, and wait for their trees. ``release`` is a folder with otpy."""
        for host in hosts:
            command = [PYTHON, PROGRAM, json.dumps({**self.settings, **settings, "host": host})]
            home = tempfile.mkdtemp(dir=self.folder)
            env = own_home(home, PYTHONPATH=os.pathsep.join([str(release), str(ROOT)]))
            preload = PRELOAD if release == CURRENT else None
            self.nodes[host] = Terminal(command, preload=preload, env=env, cwd=home)
        for host in hosts:
            self.nodes[host].prints("started\n")

    def stop(self, host):
        """Stop a node as a deploy does, and return its log."""
        with self.nodes.pop(host) as node:
            node.process.terminate()
            return node.ends()

    def kill(self, host):
        self.nodes.pop(host).close()

    def freeze(self, host):
        stop(self.nodes[host].process.pid)

    def resume(self, host):
        self.nodes[host].process.send_signal(signal.SIGCONT)

    def become_even(self, hosts=None):
        until(lambda: self.witness.is_even(hosts or self.nodes, self.count), WAIT)

    def close(self):
        for node in self.nodes.values():
            node.close()
        self.file.close()
