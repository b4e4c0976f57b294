"""etcd, as one server or as members of a cluster."""

import os
import shutil
import signal
import subprocess
import time
from base64 import b64encode

from otpy._stores.http import Http, endpoints_of
from otpy.election.etcd import Etcd
from tests.helpers import needs
from tests.helpers.ports import free_ports
from tests.helpers.stopping import stop_group

PROGRAM = shutil.which("etcd")
MISSING = None if PROGRAM else "there is no etcd on the PATH (apt-get install etcd-server)"
QUICK = ("--heartbeat-interval", "10", "--election-timeout", "100")  # ms; leases of 1 s
CALM = ("--heartbeat-interval", "50", "--election-timeout", "500")  # for several on a busy machine
READY = b"serving client traffic"
# Runs a program that is killed when the standard input ends: when the tests' process has died.
LEASHED = 'exec 3<&0; (cat <&3 >/dev/null; kill -9 0) & exec "$@" 3<&- </dev/null'


class Server:
    """One process of etcd. ``members`` are the peer URLs by name, this one's included."""

    least_ttl = 1.0
    silent = 1.0

    def __init__(self, directory, *options, name="a", members=None, scheme="http", start=True):
        needs.server(MISSING)
        port, peer = free_ports(2)
        self.directory = directory
        self.url = f"{scheme}://127.0.0.1:{port}"
        self.name = name
        self.members = {name: f"http://127.0.0.1:{peer}"} if members is None else members
        self.options = options or QUICK
        self.tls = None  # what ``post`` needs for a server that wants client certificates
        self.process = None
        if start:
            self.start()

    @property
    def log(self):
        return self.directory / f"{self.name}.log"

    def start(self):
        try:
            self.launch()
            self.wait_until_ready()
        except BaseException:
            self.close()
            raise

    def launch(self):
        peer = self.members[self.name]
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [
                    *("sh", "-c", LEASHED, "sh", PROGRAM),
                    *("--name", self.name, "--data-dir", self.directory / self.name),
                    *("--listen-client-urls", self.url, "--advertise-client-urls", self.url),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                    *("--initial-cluster", ",".join(f"{n}={u}" for n, u in self.members.items())),
                    *("--logger", "zap", *self.options),
                ],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_until_ready(self):
        """Wait for the log, not for the port: that could belong to somebody else."""
        until = time.monotonic() + 30
        while READY not in self.log.read_bytes():
            if self.process.poll() is not None or time.monotonic() > until:
                raise RuntimeError(f"etcd did not start: {self.log.read_text()[-2000:]}")
            time.sleep(0.02)

    def signal(self, number):
        if self.process is not None and self.process.poll() is None:
            os.killpg(self.process.pid, number)

    def pause(self):
        stop_group(self.process.pid)

    def resume(self):
        self.signal(signal.SIGCONT)

    def kill(self):
        self.signal(signal.SIGKILL)
        if self.process is not None:
            self.process.stdin.close()
            self.process.wait()

    def close(self):
        self.kill()
        shutil.rmtree(self.directory / self.name, ignore_errors=True)  # etcd reserves 120 MB

    def election(self, name, ttl):
        return Etcd(name, self.url, ttl=ttl)

    def post(self, path, body):
        """Ask the server without the code under test; return status and answer."""
        http = Http(endpoints_of("url", self.url, 0, False), self.tls)
        try:
            answer = http.ask("POST", path, 10.0, body)
            return answer.status, answer.json
        finally:
            http.close()

    def keys(self, name):
        """Return the queue as etcd has it, the oldest first."""
        whole = {"key": text(f"{name}/"), "range_end": text(f"{name}0"), "sort_target": "CREATE"}
        return self.post("/v3/kv/range", whole)[1].get("kvs", [])

    def delete_key(self, name):
        self.post("/v3/kv/deleterange", {"key": self.keys(name)[0]["key"]})


class Cluster:
    """Three members. ``servers`` are in no order; the members elect their leader themselves."""

    def __init__(self, directory):
        names = ("a", "b", "c")
        urls = [f"http://127.0.0.1:{port}" for port in free_ports(3)]
        members = dict(zip(names, urls, strict=True))
        self.servers = [
            Server(directory, *CALM, name=name, members=members, start=False) for name in names
        ]
        try:
            for server in self.servers:
                server.launch()
            for server in self.servers:
                server.wait_until_ready()
        except BaseException:
            self.close()
            raise

    def leader_first(self):
        """Return the servers, the one that leads the others first."""
        until = time.monotonic() + 30
        while time.monotonic() < until:
            all_of_them = [server.post("/v3/maintenance/status", {})[1] for server in self.servers]
            leaders = {status.get("leader") for status in all_of_them}
            if len(leaders) == 1 and None not in leaders:
                break
            time.sleep(0.05)
        (leader,) = leaders
        follows = [status["header"]["member_id"] != leader for status in all_of_them]
        return [server for _, server in sorted(zip(follows, self.servers, strict=True), key=first)]

    def close(self):
        for server in self.servers:
            server.close()


def first(pair):
    return pair[0]


def text(key):
    """Return a key as the gateway wants it."""
    return b64encode(key.encode()).decode()
