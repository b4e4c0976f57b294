"""Copies of the manual's unit in the host. What a test changes is in a drop-in file."""

import json
import time

from tests.across.recipes.manual import UNIT
from tests.helpers.waiting import until

FOLDER = "/etc/systemd/system"


class Service:
    def __init__(self, host, name, port, settings):
        self.host, self.name, self.address = host, name, f"127.0.0.1:{port}"
        self.since = time.time()
        host.write(f"{FOLDER}/{name}.service", UNIT)
        lines = ["[Service]", f"Environment=PORT={port}", *settings]
        host.write(f"{FOLDER}/{name}.service.d/test.conf", "\n".join(lines) + "\n")
        host.run("systemctl daemon-reload")

    def do(self, verb):
        self.host.run(f"systemctl {verb} {self.name}")
        return self

    def show(self, key):
        return self.host.run(f"systemctl show {self.name} --property={key} --value")

    def becomes(self, key, value):
        until(lambda: self.show(key) == value)
        return self

    def get(self, path):
        return self.host.get(self.address, path)

    def journal(self, options=""):
        """Return the service's own lines, without those that systemd writes about it."""
        command = f"journalctl -o json --all --since=@{self.since:f} {options}"
        entries = self.host.run(f"{command} _SYSTEMD_UNIT={self.name}.service").splitlines()
        return [json.loads(entry)["MESSAGE"] for entry in entries]

    def logs(self, text, times=1, options=""):
        """Wait until so many lines have this text, and return all of those."""

        def found():
            lines = [line for line in self.journal(options) if text in line]
            return lines if len(lines) >= times else None

        return until(found)

    def remove(self):
        print(self.host.run(f"journalctl --unit={self.name} --since=@{self.since:f}"))
        self.do("disable").do("stop")
        self.host.run(f"rm -r {FOLDER}/{self.name}.service*; systemctl daemon-reload")
        self.host.run("systemctl reset-failed")
