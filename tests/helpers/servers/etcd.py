"""etcd, as one server or as members of a cluster."""

import shutil
import time
from base64 import b64encode

from otpy._stores.http import Http, endpoints_of
from otpy.election._etcd import Etcd
from tests.helpers import needs
from tests.helpers.ports import free_ports
from tests.helpers.servers.daemon import Daemon
from tests.helpers.waiting import until

PROGRAM = shutil.which("etcd")
MISSING = None if PROGRAM else "there is no etcd on the PATH (apt-get install etcd-server)"
QUICK = ("--heartbeat-interval", "20", "--election-timeout", "100")  # ms; leases of 1 s
CALM = ("--heartbeat-interval", "50", "--election-timeout", "500")  # for several on a busy machine
READY = b"serving client traffic"


class Server(Daemon):
    """One process of etcd. ``members`` are the peer URLs by name, this one's included."""

    least_ttl = 1.0
    silent = 1.0

    def __init__(self, directory, *options, name="a", members=None, scheme="http", start=True):
        needs.server(MISSING)
        port, peer = free_ports(2)
        self.directory = directory
        self.url = f"{scheme}://127.0.0.1:{port}"
        self.name = name
        self.tls = None  # what ``post`` needs for a server that wants client certificates
        members = members or {name: f"http://127.0.0.1:{peer}"}
        command = [
            *(PROGRAM, "--name", name, "--data-dir", directory / name),
            *("--listen-client-urls", self.url, "--advertise-client-urls", self.url),
            *("--listen-peer-urls", members[name], "--initial-advertise-peer-urls", members[name]),
            *("--initial-cluster", ",".join(f"{one}={url}" for one, url in members.items())),
            *("--logger", "zap", "--bcrypt-cost", "4", *(options or QUICK)),
        ]
        super().__init__(command, directory / f"{name}.log", self.answers, start=start)

    def launch(self):
        self.log.unlink(missing_ok=True)
        super().launch()

    def answers(self):
        """Ask the log, not the port: that could belong to somebody else."""
        return READY in self.log.read_bytes()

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

    def lease_of(self, key):
        return self.post("/v3/lease/timetolive", {"ID": key["lease"]})[1]

    def seconds_left(self, name):
        """Wait until the whole seconds that etcd shows have just gone down."""
        keys = self.keys(name)
        first = left = int(self.lease_of(keys[0]).get("TTL", 0)) if keys else -1
        while left == first > 0:
            time.sleep(0.01)
            left = int(self.lease_of(keys[0]).get("TTL", 0))
        return left + 1

    def let_pass(self, name, seconds):
        """etcd cannot make a lease older, so this only ends those that would be over."""
        for key in self.keys(name):
            if seconds >= int(self.lease_of(key).get("grantedTTL", 0)):
                self.post("/v3/lease/revoke", {"ID": key["lease"]})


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
        leader = until(self.leader)
        return sorted(self.servers, key=lambda server: server is not leader)

    def leader(self):
        """Return the server that all members take for their leader, or None."""
        statuses = {one: one.post("/v3/maintenance/status", {})[1] for one in self.servers}
        leaders = {status.get("leader") for status in statuses.values()}
        if len(leaders) > 1 or None in leaders:
            return None
        return next(one for one in statuses if statuses[one]["header"]["member_id"] in leaders)

    def close(self):
        for server in self.servers:
            server.close()


def text(key):
    """Return a key as the gateway wants it."""
    return b64encode(key.encode()).decode()
