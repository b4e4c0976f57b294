"""Every store: the server that works is reached, and no connection stays behind."""

import os
import socket
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import urlsplit

import pytest

from otpy import Consul, Etcd, KubernetesLease, MySQL, Postgres, Redis, election
from otpy._runtime.ports import SystemClock
from otpy._stores.route import Name
from otpy.terms.errors import StoreError, StoreRefused
from otpy.testing import eventually
from tests.election.fixtures import Recording
from tests.helpers.servers.certificates import certificate

now = SystemClock.boottime
SILENT = "127.0.0.2"  # takes connections and never answers
DOWN = "127.0.0.3"


def election_at(store, name, hosts):
    match store:
        case "etcd":
            return Etcd(name, hosts, ttl=2.0)
        case "consul":
            return Consul(name, hosts, ttl=2.0)
        case "kubernetes":
            return KubernetesLease(name, server=[f"http://{host}" for host in hosts], ttl=2)
        case "redis":
            return Redis(name, f"redis://{','.join(hosts)}", ttl=2.0)
        case "mariadb":
            return MySQL(name, f"mysql://root@{','.join(hosts)}/jobs", ttl=2.0)
    return Postgres(name, f"postgresql://postgres@{','.join(hosts)}/postgres", ttl=2.0)


@pytest.fixture(params=["etcd", "consul", "postgres", "kubernetes", "redis", "mariadb"])
def store(request):
    return request.param


@pytest.fixture
def port(store_servers, store):
    server = store_servers(store)
    return getattr(server, "port", None) or urlsplit(server.url).port


@pytest.fixture
def resolver(monkeypatch):
    """The addresses of names that end with ".test". Other such names hang until the test ends."""
    real, names, over = socket.getaddrinfo, {}, threading.Event()

    def getaddrinfo(host, *args, **options):
        if not host.endswith(".test"):
            return real(host, *args, **options)
        if host not in names:
            over.wait()
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if isinstance(names[host], OSError):
            raise names[host]
        return [entry for one in names[host] for entry in real(one, *args, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield names
    over.set()


@pytest.fixture(
    params=[[DOWN, SILENT, "127.0.0.1"], ["all.test"], ["slow.test", "127.0.0.1"]],
    ids=["hosts", "addresses", "slow name"],
)
def hosts(request, port, resolver):
    """Ways to write a store of which only the last server works."""
    resolver["all.test"] = [DOWN, SILENT, "127.0.0.1"]
    with socket.create_server((SILENT, port)):
        yield [f"{host}:{port}" for host in request.param]


def test_a_candidate_and_a_lookup_reach_the_only_server_that_works(store, hosts, nodes, log, start):
    how = election_at(store, f"job-{time.monotonic_ns()}", hosts)
    pid = start(nodes[0], type("Job", (Recording,), {"log": log}, election=how), "one")
    with nodes[1].attached():  # this node knows nothing about the servers yet
        assert election.leader(how, timeout=10.0) in (None, pid)
        eventually(lambda: election.leader(how) == pid, 30.0)
    eventually(lambda: not nodes[0].problems.current(), 30.0)


def test_asking_who_leads_leaves_no_connection_open(store, port):
    def sockets():
        links = []
        for name in os.listdir("/proc/self/fd"):
            try:
                links.append(os.readlink(f"/proc/self/fd/{name}"))
            except OSError:
                continue  # it has been closed meanwhile
        return {link for link in links if link.startswith("socket:")}

    how, before = election_at(store, "nobody", [f"127.0.0.1:{port}"]), sockets()
    assert [election.leader(how) for _ in range(5)] == [None] * 5
    eventually(lambda: sockets() <= before)


def test_a_lookup_names_every_server_that_has_failed(store, port):
    hosts = [f"{DOWN}:{port}", f"127.0.0.4:{port}"]
    with pytest.raises(StoreError, match=f"(?s){DOWN}.*127.0.0.4"):
        election.leader(election_at(store, "job", hosts))


@pytest.mark.linux
def test_a_host_that_answers_at_its_second_address_stays_the_first_choice(node, resolver):
    asked = []

    class NobodyLeads(BaseHTTPRequestHandler):
        def do_GET(self):
            asked.append(self.headers["Host"])
            self.send_response(404)
            self.end_headers()

    resolver.update({"first.test": [DOWN, "127.0.0.1"], "second.test": ["127.0.0.1"]})
    with HTTPServer(("127.0.0.1", 0), NobodyLeads) as server, socket.socket() as refusing:
        refusing.bind((DOWN, server.server_port))
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        hosts = [f"{name}:{server.server_port}" for name in resolver]
        try:
            for _ in range(2):
                assert election.leader(Consul("job", hosts), timeout=30.0) is None
        finally:
            server.shutdown()
    assert asked == [hosts[0]] * 2


def test_a_name_keeps_its_addresses_while_the_resolver_fails_and_follows_it_otherwise(resolver):
    before = set(threading.enumerate())
    name = Name("db.test")

    def addresses():
        try:
            return name.addresses(time.monotonic() + 10)
        except OSError as error:
            return str(error)

    for answer, expected in (
        (["127.0.0.2"], ["127.0.0.2"]),
        (socket.gaierror(socket.EAI_AGAIN, "try again"), ["127.0.0.2"]),
        (
            socket.gaierror(socket.EAI_NONAME, "gone"),
            f"the name cannot be resolved: [Errno {socket.EAI_NONAME}] gone",
        ),
        (["127.0.0.3"], ["127.0.0.3"]),
    ):
        resolver["db.test"] = answer
        eventually(lambda expected=expected: addresses() == expected)
    del resolver["db.test"]
    assert [addresses(), addresses()] == [["127.0.0.3"]] * 2
    started = set(threading.enumerate()) - before
    assert [thread.name for thread in started].count("otpy-resolver") == 1


@pytest.mark.parametrize("make", [Etcd, Consul, KubernetesLease])
def test_a_replaced_certificate_is_used_from_the_next_request_on(make, tmp_path):
    """The server judges the certificate at each request, and keeps the connection."""
    seen = []

    class Refusing(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            seen.append(self.connection.getpeercert()["serialNumber"])
            self.send_response(404)
            self.send_header("Content-Length", "0")
            self.end_headers()

        do_POST = do_GET

        def log_message(self, *_):
            pass

    own, old, new = (tmp_path / name for name in ("own", "old", "new"))
    for path in (own, old, new):
        certificate(tmp_path).rename(path)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=old)
    tls.load_verify_locations(new)
    tls.load_cert_chain(own)
    tls.verify_mode = ssl.CERT_REQUIRED
    with HTTPServer(("127.0.0.1", 0), Refusing) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        urls = "server" if make is KubernetesLease else "endpoints"
        options = {urls: f"\ufeffHTTPS://127.0.0.1:{server.server_port}\n", "cert": old}
        store = make("job", **options, **{"cacert" if make is Etcd else "ca": own}).store("me", now)
        for change in (
            lambda: None,
            lambda: old.write_text("half a file"),
            lambda: new.rename(old),
        ):
            change()
            try:
                store.holder(10.0)
            except StoreRefused:
                assert make is Etcd  # to the others 404 means that nobody leads
        (store.gateway if make is Etcd else store.api).http.close()
        server.shutdown()
    assert seen[0] == seen[1] != seen[2]
