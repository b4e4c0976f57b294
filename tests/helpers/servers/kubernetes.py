"""The Kubernetes API: the fake, and the real one where ``kube-apiserver`` and ``etcd`` are found.

They are looked for in the folder that the variable ``OTPY_KUBERNETES`` names, and on the PATH.
"""

import json
import ssl
import sys
import time
from datetime import datetime
from pathlib import Path

from otpy._stores.http import Http, endpoints_of
from otpy.election._kubernetes import KubernetesLease
from otpy.terms.errors import StoreError
from tests.helpers import needs
from tests.helpers.ports import free_ports
from tests.helpers.servers.certificates import certificate, openssl
from tests.helpers.servers.daemon import Daemon, find

MISSING = None
FAKE = Path(__file__).with_name("fake_kubernetes.py")
PROGRAMS = {name: find(name, "OTPY_KUBERNETES") for name in ("kube-apiserver", "etcd")}
REAL_MISSING = (
    None
    if all(PROGRAMS.values())
    else "no kube-apiserver and etcd on the PATH or in the folder OTPY_KUBERNETES"
)
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
ADMIN = "secret-of-the-admin"


class Api:
    """What both servers have in common."""

    least_ttl = 1
    silent = 1.0
    needs_whole_seconds = True
    token = None
    ca = None

    def election(self, name, ttl, **options):
        name = name.replace("_", "-")  # no Lease may have one in its name
        options = {"token": self.token, "ca": self.ca, **options}
        return KubernetesLease(name, server=self.url, ttl=ttl, **options)

    def ask(self, method, path="", body=None, token=None, space="default"):
        """Make a request about Leases; return the status and the JSON."""
        headers = {"Authorization": f"Bearer {token or self.token}"}
        url = LEASES.replace("default", space) + path
        answer = self.http.ask(method, url, 10, body, headers)
        return answer.status, answer.json

    def delete_key(self, name):
        assert self.ask("DELETE", f"/{name}")[0] == 200

    def seconds_left(self, name):
        spec = self.ask("GET", f"/{name}")[1]["spec"]
        renewed = datetime.fromisoformat(spec["renewTime"]).timestamp()
        return renewed + spec["leaseDurationSeconds"] - time.time()

    def let_pass(self, name, seconds):
        """Only the clocks of the candidates decide when a Lease is over."""

    def answers(self, path=f"{LEASES}/none"):
        return answers(self.http, path, self.token)


def answers(http, path, token=None):
    try:
        answer = http.ask("GET", path, 1, None, {"Authorization": f"Bearer {token}"})
    except StoreError:
        return False
    return answer.status in (200, 404)


class Server(Api, Daemon):
    """The fake. With ``tls``, a file with a key and a certificate, it speaks HTTPS."""

    def __init__(self, directory, tls=None):
        self.directory = directory
        (port,) = free_ports(1)
        self.url = f"http{'s' if tls else ''}://127.0.0.1:{port}"
        context = None
        if tls is not None:
            (directory / "tls.pem").write_bytes(tls.read_bytes())
            self.ca = str(tls)
            context = ssl.create_default_context(cafile=tls)
        self.http = Http(endpoints_of("url", self.url, port, False), context)
        command = [sys.executable, "-P", "-S", FAKE, directory, port]
        super().__init__(command, directory / "output", self.answers)

    def allow(self, token, *verbs):
        """Let only this token in, for these verbs."""
        (self.directory / "rights.json").write_text(json.dumps({token: verbs}))

    def allow_all(self):
        (self.directory / "rights.json").unlink(missing_ok=True)


class RealServer(Api):
    """A ``kube-apiserver``, with an ``etcd`` of its own or that of another one ``beside`` it."""

    token = ADMIN
    api = None

    def __init__(self, directory, beside=None):
        needs.server(REAL_MISSING)
        (port,) = free_ports(1)
        self.url = f"https://127.0.0.1:{port}"
        self.etcd = start_etcd(directory) if beside is None else None
        self.store = self.etcd.url if beside is None else beside.store
        self.ca = str(certificate(directory)) if beside is None else beside.ca
        key = directory / "key.pem"
        if beside is None:  # else both have the same tokens and key
            openssl("ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", key)
            (directory / "tokens").write_text(f'{ADMIN},admin,1,"system:masters"\nother,other,2\n')
        api = [
            *(PROGRAMS["kube-apiserver"], f"--etcd-servers={self.store}", f"--secure-port={port}"),
            *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"),
            *("--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.0.0.0/24"),
            *(f"--tls-cert-file={self.ca}", f"--tls-private-key-file={self.ca}"),
            f"--token-auth-file={directory}/tokens",
            *(f"--service-account-issuer={self.url}", f"--service-account-key-file={key}"),
            *(f"--service-account-signing-key-file={key}", "--authorization-mode=RBAC"),
            "--disable-admission-plugins=ServiceAccount",
        ]
        self.http = Http(
            endpoints_of("url", self.url, port, False), ssl._create_unverified_context()
        )
        try:
            self.api = Daemon(api, directory / f"api-{port}.log", lambda: self.answers("/readyz"))
        except BaseException:
            self.kill()
            raise

    def kill(self):
        if self.api is not None:
            self.api.kill()
        if self.etcd is not None:
            self.etcd.kill()

    close = kill

    def start(self):
        if self.etcd is not None:
            self.etcd.start()
        self.api.start()

    def pause(self):
        self.api.pause()

    def resume(self):
        self.api.resume()


def start_etcd(directory):
    clients, peers = free_ports(2)
    store, peer = f"http://127.0.0.1:{clients}", f"http://127.0.0.1:{peers}"
    command = [
        *(PROGRAMS["etcd"], "--name=a", f"--data-dir={directory}/etcd", "--unsafe-no-fsync"),
        *(f"--listen-client-urls={store}", f"--advertise-client-urls={store}"),
        *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
        f"--initial-cluster=a={peer}",
    ]
    http = Http(endpoints_of("etcd", store, clients, False))
    etcd = Daemon(command, directory / "etcd.log", lambda: answers(http, "/health"))
    etcd.url = store
    return etcd
