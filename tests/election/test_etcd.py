"""Elections in etcd, on real servers: the lines ETCD-01 to 17 of the contract, by number."""

import os
import shutil
import subprocess
import threading
import time
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from otpy import gen_server
from otpy._runtime.ports import SystemClock
from otpy._stores.credentials import TlsFiles
from otpy.election._etcd import Etcd
from otpy.election.store import Acquired, Lost, Taken
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.testing import eventually
from tests.election.fixtures import Recording
from tests.helpers import needs, programs
from tests.helpers.servers.certificates import NEW_KEY, openssl
from tests.helpers.servers.etcd import Cluster, text
from tests.helpers.time_limits import within
from tests.helpers.waiting import until

now = SystemClock.boottime
VARIABLES = ("ENDPOINTS", "USER", "PASSWORD", "CACERT", "CERT", "KEY")


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    for name in VARIABLES:
        monkeypatch.delenv(f"ETCDCTL_{name}", raising=False)


@pytest.fixture(scope="module")
def server(servers):
    return servers("etcd")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    running = Cluster(tmp_path_factory.mktemp("etcd"))
    yield running
    running.close()


@pytest.fixture
def start(own_server):
    return partial(own_server, "etcd")


@pytest.fixture
def name(request):
    return f"{request.node.name[5:12]}-{time.monotonic_ns()}"


def elected(store, seconds=30.0, session=None):
    """Ask as the elector does until the candidate is elected."""
    deadline = now() + seconds
    while True:
        try:
            answer = store.acquire(session, 1.0)
        except StoreRefused:
            raise
        except StoreError:
            answer = Taken(0.1, session)
        if isinstance(answer, Acquired):
            return answer
        assert now() < deadline, f"not elected within {seconds} s"
        session = answer.session
        time.sleep(min(0.05, answer.again))


def renewed(store, session, seconds=30.0):
    """Renew until there is an answer; return it."""
    deadline = now() + seconds
    while True:
        try:
            return store.renew(session, 1.0)
        except StoreError:
            assert now() < deadline, f"no answer within {seconds} s"


class Waiting:
    """A watch in a thread of its own. It returns from ``enter`` when etcd has accepted it."""

    def __init__(self, election, seconds=20.0):
        self.watch = election.watch("watching", now)
        self.thread = threading.Thread(target=self.run, args=(seconds,))
        self.seen = None
        self.thread.start()
        eventually(lambda: self.watch.answers)

    def run(self, seconds):
        self.seen = self.watch.wait(seconds)

    def result(self):
        self.thread.join(30)
        return self.seen


def test_etcd_01_plain_http_is_enough(server, name):
    store = Etcd(name, server.url).store("node/1.2/3", now)
    held = store.acquire(None, 5.0)
    (key,) = server.keys(name)
    assert key["key"] == text(f"{name}/{held.session.lease:x}")  # to the last digit
    assert key["value"] == text("node/1.2/3")
    with pytest.raises(StoreError, match=r"400 .*key is not provided"):
        store.gateway.ask("/v3/kv/put", {}, time.monotonic() + 5)


def test_etcd_02_a_ttl_that_etcd_does_not_keep_is_refused_with_its_limit(start, name):
    server = start("--election-timeout", "1000")
    store = Etcd(name, server.url, ttl=1.0).store("one", now)
    with pytest.raises(StoreRefused, match="expected at least 2 seconds"):
        store.acquire(None, 5.0)
    assert isinstance(
        Etcd(name, server.url, ttl=1.5).store("one", now).acquire(None, 5.0), Acquired
    )


def test_etcd_03_a_lease_that_etcd_does_not_know_is_lost(server, name):
    store = Etcd(name, server.url).store("one", now)
    held = store.acquire(None, 5.0)
    server.post("/v3/lease/revoke", {"ID": held.session.lease})
    assert store.renew(held.session, 5.0) == Lost("key_gone")
    other = Etcd(name, server.url).store("two", now).acquire(None, 5.0)
    assert isinstance(other, Acquired)
    assert store.renew(held.session, 5.0) == Lost("other_holder")


def test_etcd_04_a_false_victory_is_noticed(server, name):
    one, two = (Etcd(name, server.url).store(candidate, now) for candidate in ("one", "two"))
    first = one.acquire(None, 5.0)
    waits = two.acquire(None, 5.0)
    server.post("/v3/lease/revoke", {"ID": waits.session.lease})
    one.release(first.session, 5.0)
    assert server.keys(name) == []
    held = two.acquire(waits.session, 5.0)
    (key,) = server.keys(name)
    assert isinstance(held, Acquired)
    assert (key["value"], int(key["create_revision"])) == (text("two"), held.token)


def test_etcd_05_a_waiting_candidate_keeps_its_place(server, name):
    ttls = {"1": 60.0, "2": 5.0, "3": 1.0}
    one, two, three = (Etcd(name, server.url, ttl=ttls[c]).store(c, now) for c in ttls)
    held = one.acquire(None, 5.0)
    second, third = two.acquire(None, 5.0), three.acquire(None, 5.0)
    place, deadline = second.session, now() + ttls["2"] + 1.5
    while now() < deadline:  # three is silent
        time.sleep(second.again / 2)
        one.renew(held.session, 5.0)
        second = two.acquire(second.session, 5.0)
        assert second == Taken(second.again, place)
    late = three.acquire(third.session, 5.0)
    assert late.session.lease != third.session.lease
    one.release(held.session, 5.0)
    assert isinstance(three.acquire(late.session, 5.0), Taken)
    assert two.acquire(second.session, 5.0).token == place.revision


def test_etcd_06_another_member_knows_the_place(cluster, name):
    one, two, three = (Etcd(name, server.url).store("me", now) for server in cluster.servers)
    first = Etcd(name, cluster.servers[0].url).store("first", now).acquire(None, 5.0)
    waits = one.acquire(None, 5.0)
    assert two.acquire(waits.session, 5.0).session == waits.session
    two.release(first.session, 5.0)
    assert three.acquire(waits.session, 5.0).token == waits.session.revision


def test_etcd_07_tokens_grow_over_a_kill_of_the_server(start, name):
    server = start()
    one, two = (Etcd(name, server.url, ttl=5.0).store(c, now) for c in ("one", "two"))
    first = one.acquire(None, 5.0)
    assert int(server.keys(name)[0]["create_revision"]) == first.token
    server.kill()
    server.start()
    assert elected(two).token > first.token


def test_etcd_08_a_write_to_etcd_is_guarded_by_the_token(server, name):
    store = Etcd(name, server.url).store("one", now)
    held = store.acquire(None, 5.0)
    revisions = dict.fromkeys(("min_create_revision", "max_create_revision"), held.token)
    queue = {"key": text(f"{name}/"), "range_end": text(f"{name}0"), **revisions}
    (mine,) = server.post("/v3/kv/range", queue)[1]["kvs"]
    leads = {"key": mine["key"], "target": "CREATE", "create_revision": held.token}
    put = {"request_put": {"key": text(f"report-{name}"), "value": text("written")}}
    write = {"compare": [leads], "success": [put]}
    assert server.post("/v3/kv/txn", write)[1]["succeeded"]
    store.release(held.session, 5.0)
    assert isinstance(Etcd(name, server.url).store("two", now).acquire(None, 5.0), Acquired)
    assert "succeeded" not in server.post("/v3/kv/txn", write)[1]


def test_etcd_09_a_late_release_deletes_nothing_of_the_successor(server, name):
    one, two = (Etcd(name, server.url).store(c, now) for c in ("one", "two"))
    first = one.acquire(None, 5.0)
    server.delete_key(name)
    second = two.acquire(None, 5.0)
    one.release(first.session, 5.0)
    assert two.holder(5.0).token == second.token
    assert isinstance(two.renew(second.session, 5.0), float)


def test_etcd_10_a_lease_has_its_whole_ttl_again_after_a_restart(start, name):
    server = start()
    alive, dead = f"{name}-alive", f"{name}-dead"
    one = Etcd(alive, server.url, ttl=5.0).store("one", now)
    held = one.acquire(None, 5.0)
    Etcd(dead, server.url, ttl=5.0).store("one", now).acquire(None, 5.0)
    server.kill()
    killed = now()
    server.start()
    two, answer = Etcd(dead, server.url, ttl=5.0).store("two", now), Taken(0.1)
    while not isinstance(answer, Acquired):
        assert renewed(one, held.session) > killed, "a living holder stays the leader"
        time.sleep(0.05)
        answer = two.acquire(answer.session, 5.0)
    assert now() >= killed + 5.0, "a dead holder keeps the key for a whole ttl"


def test_etcd_11_nothing_is_renewed_without_a_quorum(cluster, name):
    leader, *others = cluster.leader_first()
    store = Etcd(name, leader.url, ttl=60.0).store("one", now)
    held = elected(store)
    for other in others:
        other.pause()
    try:
        paused = now()
        while now() < paused + 1.0:  # for so long the leader of the members answers keep-alives
            with pytest.raises(StoreError):
                store.renew(held.session, 0.3)
    finally:
        for other in others:
            other.resume()
    assert renewed(store, held.session) > paused


def test_etcd_11_a_member_that_was_replaced_as_the_leader_renews_nothing(server, name):
    store = Etcd(name, server.url).store("one", now)
    held = store.acquire(None, 5.0)
    ask, kept = store.gateway.ask, []

    def ask_a_member_that_does_not_know_it_yet(path, body, until):
        answer = ask(path, body, until)
        if path.endswith("keepalive"):
            kept.append(now())
            if len(kept) == 1:
                answer["result"]["header"]["raft_term"] = "1"
        return answer

    store.gateway.ask = ask_a_member_that_does_not_know_it_yet
    assert store.renew(held.session, 5.0) > kept[0]
    assert len(kept) == 2


def test_etcd_12_a_member_without_a_quorum_names_no_holder(cluster, name):
    one, *others = cluster.servers
    store = Etcd(name, one.url, ttl=60.0).store("one", now)
    elected(store)
    for other in others:
        other.pause()
    try:
        whole = {"key": text(f"{name}/"), "range_end": text(f"{name}0"), "serializable": True}
        assert one.post("/v3/kv/range", whole)[1]["count"] == "1"
        with pytest.raises(StoreError):
            store.holder(0.5)
    finally:
        for other in others:
            other.resume()


def test_etcd_13_a_member_that_hangs_costs_one_deadline(cluster, name):
    *others, hangs = cluster.leader_first()
    urls = [hangs.url, *(server.url for server in others)]
    store = Etcd(name, urls, ttl=60.0).store("one", now)
    held = elected(store)
    hangs.pause()
    try:
        with within(2.0):
            with pytest.raises(StoreError, match="no answer in time"):
                store.renew(held.session, 0.5)
            assert isinstance(store.renew(held.session, 5.0), float)
    finally:
        hangs.resume()


def test_etcd_14_a_watch_tells_that_etcd_has_revoked_a_renewed_lease(cluster, name):
    paused, *others = cluster.leader_first()
    election = Etcd(name, [server.url for server in others], ttl=5.0)
    store = election.store("one", now)
    held = elected(store)
    waiting = Waiting(election)
    paused.pause()
    try:
        deadline = now() + election.seconds + 1.0
        while now() < deadline:
            assert isinstance(renewed(store, held.session), float)
            time.sleep(0.2)
    finally:
        paused.resume()
    # Versions before 3.4.31 and 3.5.13 revoke the lease now, or not; this does it in any case.
    others[0].post("/v3/lease/revoke", {"ID": held.session.lease})
    with within(1.0):
        assert waiting.result() is True
    assert isinstance(renewed(store, held.session), Lost)


@pytest.mark.parametrize("way", ["killed", "paused", "canceled"])
def test_etcd_15_a_watch_that_ends_asks_for_a_fresh_read(start, name, way):
    server = start()
    election = Etcd(name, server.url, ttl=5.0)
    held = elected(Etcd(name, server.url, ttl=60.0).store("one", now))
    if way == "canceled":
        watch = election.watch("two", now)
        assert watch.wait(0.2) is False
        server.post("/v3/kv/put", {"key": text("x"), "value": text("y")})
        revision = server.post("/v3/kv/put", {"key": text("x")})[1]["header"]["revision"]
        server.post("/v3/kv/compaction", {"revision": revision})
        assert watch.wait(10.0) is True
    else:
        waiting = Waiting(election, 20.0 if way == "killed" else 1.0)
        watch = waiting.watch
        server.kill() if way == "killed" else server.pause()
        if way == "paused":  # a wait hears nothing then, and the next one finds out
            assert waiting.result() is False
        assert (waiting.result() or watch.wait(10.0)) is True
        with pytest.raises(StoreError):
            watch.wait(10.0)  # so that the caller pauses
        server.start() if way == "killed" else server.resume()
    server.post("/v3/lease/revoke", {"ID": held.session.lease})
    if way == "canceled":
        return
    assert watch.wait(10.0) is True, "a change in between is seen afterwards"


def with_authentication(server, name):
    """Turn authentication on; ``worker`` may use the keys of this election only."""
    for path, body in (
        ("user/add", {"name": "root", "password": "secret"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("user/add", {"name": "worker", "password": "pass:word"}),
        ("role/add", {"name": "work"}),
        (
            "role/grant",
            {
                "name": "work",
                "perm": {
                    "permType": "READWRITE",
                    "key": text(f"{name}/"),
                    "range_end": text(f"{name}0"),
                },
            },
        ),
        ("user/grant", {"user": "worker", "role": "work"}),
        ("enable", {}),
    ):
        status, answer = server.post(f"/v3/auth/{path}", body)
        assert status == 200, (path, answer)


def test_etcd_16_a_user_with_a_password(start, name, monkeypatch):
    server = start()
    before = Etcd(name, server.url, user="worker", password="pass:word")
    early = before.store("early", now)  # etcd wants no authentication yet
    early.release(early.acquire(None, 5.0).session, 5.0)
    with_authentication(server, name)
    assert early.holder(5.0) is None

    store = before.store("one", now)
    held = store.acquire(None, 5.0)
    waiting = Waiting(before)
    server.kill()
    server.start()  # it has forgotten its tokens
    assert isinstance(renewed(store, held.session), float)
    assert waiting.result() is True
    again = Waiting(before)
    store.release(held.session, 5.0)
    assert again.result() is True

    monkeypatch.setenv("ETCDCTL_USER", "worker:pass:word")
    assert isinstance(Etcd(name, server.url).store("two", now).acquire(None, 5.0), Acquired)
    monkeypatch.delenv("ETCDCTL_USER")
    for password in ("\ufeffpass:word\n", lambda: "pass:word"):
        given = Etcd(name, server.url, user="worker\n", password=password)
        assert given.store("three", now).holder(5.0).candidate == "two"
    for options, text_of_error in (
        ({}, "wants a user"),
        ({"user": "worker", "password": "wrong"}, "does not know user 'worker'"),
    ):
        with pytest.raises(StoreRefused, match=text_of_error):
            Etcd(name, server.url, **options).store("two", now).acquire(None, 5.0)
    other = Etcd("other", server.url, user="worker", password="pass:word")
    with pytest.raises(StoreRefused, match="role grant-permission ROLE readwrite other/ --prefix"):
        other.store("two", now).acquire(None, 5.0)
    with pytest.raises(StoreError):
        other.watch("two", now).wait(5.0)


class Authority:
    """Certificates for loopback, made by openssl."""

    def __init__(self, directory):
        self.directory = directory
        self.ca = self.path("ca.crt")
        made = ("-days", "2", "-out", self.ca)
        openssl("req", "-x509", *self.new("ca"), "-subj", "/CN=test", *made)

    def path(self, name):
        return str(self.directory / name)

    def new(self, name):
        return (*NEW_KEY, "-keyout", self.path(f"{name}.key"))

    def certificate(self, name, subject, usage):
        """Return the paths of a certificate and its key."""
        request, made, extensions = (self.path(f"{name}.{end}") for end in ("csr", "crt", "ext"))
        with open(extensions, "w") as file:
            file.write(f"subjectAltName=IP:127.0.0.1\nextendedKeyUsage={usage}\n")
        openssl("req", "-new", *self.new(name), "-subj", subject, "-out", request)
        signer = ("-CA", self.ca, "-CAkey", self.path("ca.key"), "-CAcreateserial")
        openssl(
            *("x509", "-req", "-in", request, *signer, "-days", "2"),
            *("-extfile", extensions, "-out", made),
        )
        return made, self.path(f"{name}.key")


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates"))


def tls(authority, certificate):
    """Return the options of a server that wants client certificates."""
    cert, key = certificate
    files = ("--cert-file", cert, "--key-file", key, "--trusted-ca-file", authority.ca)
    return (*files, "--client-cert-auth")


def test_etcd_17_client_certificates(start, authority, name, monkeypatch):
    both = authority.certificate("both", "/O=servers", "serverAuth,clientAuth")
    named = authority.certificate("named", "/CN=worker", "clientAuth")
    nameless = authority.certificate("nameless", "/O=workers", "clientAuth")
    server = start(*tls(authority, both), scheme="https")

    def election(certificate, **more):
        cert, key = certificate
        return Etcd(name, server.url, cacert=authority.ca, cert=cert, key=key, **more)

    store = election(named).store("one", now)
    store.release(store.acquire(None, 5.0).session, 5.0)
    with pytest.raises(StoreError):
        Etcd(name, server.url, cacert=authority.ca).store("one", now).acquire(None, 5.0)
    for variable, value in zip(("CACERT", "CERT", "KEY"), (authority.ca, *nameless), strict=True):
        monkeypatch.setenv(f"ETCDCTL_{variable}", value)
    from_variables = Etcd(name, server.url.removeprefix("https://"))
    waiting = Waiting(from_variables)
    store = from_variables.store("one", now)
    store.release(store.acquire(None, 5.0).session, 5.0)
    assert waiting.result() is True

    server.tls = TlsFiles(authority.ca, *nameless).context()
    with_authentication(server, name)
    worker = {"user": "worker", "password": "pass:word"}
    assert isinstance(election(nameless, **worker).store("one", now).acquire(None, 5.0), Acquired)
    with pytest.raises(StoreRefused, match="no client certificate that has a CommonName"):
        election(named, **worker).store("two", now).acquire(None, 5.0)


def test_etcd_17_a_server_certificate_that_is_no_good_for_clients(start, authority, name):
    only_server = authority.certificate("only", "/O=servers", "serverAuth")
    server = start(*tls(authority, only_server), scheme="https")
    cert, key = authority.certificate("client", "/O=workers", "clientAuth")
    store = Etcd(name, server.url, cacert=authority.ca, cert=cert, key=key).store("one", now)
    with pytest.raises(StoreError, match=r"503 .* must also be valid for clients"):
        store.acquire(None, 5.0)


def test_a_waiting_candidate_makes_one_request_while_nothing_changes(start, name):
    server = start()
    one, two = (Etcd(name, server.url).store(c, now) for c in ("one", "two"))
    held, waits = one.acquire(None, 5.0), two.acquire(None, 5.0)
    ask, asked = two.gateway.ask, []
    two.gateway.ask = lambda path, *more: asked.append(path) or ask(path, *more)
    assert two.acquire(waits.session, 5.0) == waits
    assert asked == ["/v3/lease/keepalive"]
    one.release(held.session, 5.0)
    assert isinstance(two.acquire(waits.session, 5.0), Acquired)


def test_a_leader_is_warned_when_etcd_has_lost_its_data_and_tokens_go_back(start, name, caplog):
    server, log = start(), []
    for _ in range(5):
        server.post("/v3/kv/put", {"key": text("other")})
    job = type("Job", (Recording,), {"log": log}, election=Etcd(name, server.url, ttl=2.0))
    pid = gen_server.start(job, "one")
    eventually(lambda: log, 30.0)
    server.kill()
    shutil.rmtree(server.directory / server.name)
    server.start()
    eventually(lambda: "its store has lost data" in caplog.text, 30.0)
    gen_server.stop(pid)


def test_a_server_that_is_not_etcd_gives_no_answer(name):
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'{"hello": "world"}')

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as other:
        threading.Thread(target=other.serve_forever).start()
        try:
            store = Etcd(name, f"http://127.0.0.1:{other.server_port}").store("one", now)
            with pytest.raises(StoreError, match="expected an answer of etcd"):
                store.acquire(None, 5.0)
        finally:
            other.shutdown()


def test_candidates_of_etcdctl_take_part(server, name):
    program = needs.program("etcdctl")
    store = Etcd(name, server.url).store("otpy", now)
    held = store.acquire(None, 5.0)
    command = [program, "--endpoints", server.url, "elect", name, "theirs"]
    variables = {**os.environ, "ETCDCTL_API": "3"}
    with programs.running(command, stdout=subprocess.PIPE, env=variables) as theirs:
        until(lambda: len(server.keys(name)) >= 2)
        store.release(held.session, 5.0)
        assert theirs.stdout.readline().startswith(f"{name}/")
        assert store.holder(5.0).candidate == "theirs"
        waits = store.acquire(None, 5.0)
        assert isinstance(waits, Taken)
        theirs.terminate()  # it resigns
        theirs.wait(programs.TIMEOUT)
    assert elected(store, session=waits.session).token == waits.session.revision


def test_an_election_below_another_one_does_not_disturb_it(server, name):
    below = Etcd(f"{name}/below", server.url).store("below", now).acquire(None, 5.0)
    store = Etcd(name, server.url).store("above", now)
    assert store.holder(5.0) is None
    held = store.acquire(None, 5.0)
    assert isinstance(held, Acquired)
    assert held.token > below.token
    assert isinstance(store.renew(held.session, 5.0), float)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"ttl": 0.5}, "expected at least 1 seconds"),
        ({"ttl": "5"}, "expected at least 1 seconds"),
        ({"endpoints": "ftp://127.0.0.1"}, "expected a URL such as http://10.0.0.1:2379"),
        ({"endpoints": 5}, "expected URLs"),
        ({"endpoints": []}, "expected at least one URL"),
        ({"endpoints": ["http://127.0.0.1", None]}, "expected a URL"),
        ({"user": "me"}, "expected password= as well"),
        ({"password": "secret"}, "expected user= as well"),
        ({"user": 5, "password": "secret"}, r"Etcd\(user=5\): expected a str"),
        ({"cacert": "/nowhere"}, "cacert='/nowhere': there is no such file"),
        ({"key": __file__}, "key= without cert="),
        ({"cert": __file__}, "TLS files cert="),
    ],
)
def test_bad_options_are_refused_at_once(options, expected):
    with pytest.raises(BadArgument, match=expected):
        Etcd("warmer", **options)


def test_the_variables_of_etcdctl_may_demand_tls_or_other_members(monkeypatch):
    monkeypatch.setenv("ETCDCTL_INSECURE_TRANSPORT", "false")
    assert str(*Etcd("warmer").access.endpoints) == "https://127.0.0.1:2379"
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", "example.test")
    with pytest.raises(BadArgument, match=r"ETCDCTL_DISCOVERY_SRV.*endpoints="):
        Etcd("warmer")


def test_what_is_not_given_comes_from_the_variables_of_etcdctl(monkeypatch):
    assert str(*Etcd("warmer").access.endpoints) == "http://127.0.0.1:2379"
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "10.0.0.1:2379,https://10.0.0.2")
    monkeypatch.setenv("ETCDCTL_USER", "me")
    monkeypatch.setenv("ETCDCTL_PASSWORD", "secret")
    election = Etcd("warmer")
    assert [str(one) for one in election.access.endpoints] == [
        "http://10.0.0.1:2379",
        "https://10.0.0.2:2379",
    ]
    assert (election.access.user, election.access.password) == ("me", "secret")
    assert "secret" not in repr(Etcd("warmer", user="me", password="secret"))
    assert hash(Etcd("warmer", ["http://a", "http://b"])) == hash(
        Etcd("warmer", ("http://a", "http://b"))
    )
