"""The application of the drills of elections: a leader that records each use of its lease."""

import os
import time

from otpy import Consul, Etcd, KubernetesLease, Leader, Ok, Postgres, process, ra, self_pid
from otpy.election import MySQL, Redis
from otpy.testing import record

TTL = 2
INTERVAL = 0.05  # seconds between two uses of the lease
NODES = [f"{host}@127.0.0.1" for host in "abc"]


def election():
    address = os.environ.get("ADDRESS")
    match os.environ["STORE"]:
        case "postgres" | "pgbouncer":
            return Postgres("job", f"postgresql://postgres@{address}/postgres", ttl=TTL)
        case "redis" | "valkey":
            return Redis("job", f"redis://{address}", ttl=TTL)
        case "mariadb" | "mysql":
            return MySQL("job", f"mysql://root@{address}/jobs", ttl=TTL)
        case "etcd":
            return Etcd("job", address, ttl=TTL)
        case "consul":
            return Consul("job", address, ttl=TTL)
        case "kubernetes":
            return KubernetesLease("job", server=f"http://{address}", ttl=TTL)
        case "kube-apiserver":
            options = {"token": os.environ["TOKEN"], "ca": os.environ["CA"]}
            return KubernetesLease("job", server=address, ttl=TTL, **options)
    return ra.Raft("job", ttl=TTL)


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def children():
    class Job(Leader, election=election()):
        lease = None

        def init(self, arg):
            process.send(self_pid(), "work")
            return Ok(None)

        def elected(self, state, lease):
            self.lease = lease
            self.work()

        def surrendered(self, state):
            record("surrender", token=self.lease.token, at=now())
            self.lease = None

        def handle_info(self, message, state):
            self.work()
            process.send_after(self_pid(), "work", INTERVAL)

        def work(self):
            if self.lease is not None:
                at, until = now(), self.lease.until
                if self.lease.valid():
                    record("lead", token=self.lease.token, at=at, until=until)

    if os.environ["STORE"] != "raft":
        return [(Job, None)]
    clusters = [ra.ClusterSpec("elections", ra.Elections, NODES)]
    return [ra.child_spec(os.environ["DATA"], clusters=clusters), (Job, None)]
