"""Elections by a Lease, on the fake API and on a real ``kube-apiserver`` where there is one.

KLEASE-01 to 03 ask both the same questions, so the fake cannot drift from the original.
"""

import json
import shutil
import threading
import time
from contextlib import closing, suppress
from datetime import UTC, datetime

import pytest

from otpy import gen_server
from otpy._runtime.ports import SystemClock
from otpy.election._kubernetes import TOKEN, KubernetesLease
from otpy.election._machine import Candidate
from otpy.election.store import Acquired, Lost, Taken
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.testing import Proxy, eventually
from tests.election.fixtures import Recording
from tests.helpers import needs
from tests.helpers.ports import free_ports
from tests.helpers.servers import kubernetes
from tests.helpers.servers.certificates import certificate
from tests.helpers.servers.daemon import Daemon, find
from tests.helpers.time_limits import within
from tests.helpers.waiting import until

now = SystemClock.boottime
OLD = "1999-12-31T23:59:59.000000Z"


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    with closing(kubernetes.RealServer(tmp_path_factory.mktemp("real"))) as running:
        yield running


@pytest.fixture(params=["fake", "real"])
def server(request, servers):
    return request.getfixturevalue("real") if request.param == "real" else servers("kubernetes")


@pytest.fixture
def fake(own_server):
    return own_server("kubernetes")


@pytest.fixture
def name():
    return f"job-{time.monotonic_ns()}"


class Clock:
    """A clock that stands still, so that waiting for the end of a lease takes no time."""

    def __init__(self):
        self.time = 1000.0

    def __call__(self):
        return self.time

    def sleep(self, seconds):
        """Let real time pass, and count it without the stalls of the machine."""
        time.sleep(seconds)
        self.time += seconds


def lease(name, version=None, uid=None, **spec):
    meta = {"name": name, "resourceVersion": version, "uid": uid}
    return {"metadata": {part: value for part, value in meta.items() if value}, "spec": spec}


def version(answer):
    return int(answer["metadata"]["resourceVersion"])


def recorded(store):
    """Return the list in which the methods of the store's further requests appear."""
    asked, ask = [], store.api.http.ask

    def record(method, *arguments):
        asked.append(method)
        return ask(method, *arguments)

    store.api.http.ask = record
    return asked


# The server, as the fake must play it.


def test_klease_01_get_and_create(server, name):
    status, answer = server.ask("GET", f"/{name}")
    assert (status, answer["reason"]) == (404, "NotFound")
    status, made = server.ask("POST", "", lease(name, holderIdentity="x"))
    assert status == 201
    status, answer = server.ask("POST", "", lease(name, holderIdentity="y"))
    assert (status, answer["reason"]) == (409, "AlreadyExists")
    status, answer = server.ask("GET", f"/{name}")
    assert (status, version(answer)) == (200, version(made))
    assert answer["spec"] == {"holderIdentity": "x"}


def test_klease_02_a_write_names_the_version_that_it_replaces(server, name):
    _, first = server.ask("POST", "", lease(name, holderIdentity="x"))
    old, uid = first["metadata"]["resourceVersion"], first["metadata"]["uid"]
    status, answer = server.ask("PUT", f"/{name}", lease(name, holderIdentity="y"))
    assert (status, answer["reason"]) == (422, "Invalid")
    status, second = server.ask("PUT", f"/{name}", lease(name, old, holderIdentity="y"))
    assert (status, second["metadata"]["uid"]) == (200, uid)
    status, answer = server.ask("PUT", f"/{name}", lease(name, old, holderIdentity="z"))
    assert (status, answer["reason"]) == (409, "Conflict")
    status, same = server.ask("PUT", f"/{name}", second)
    assert (status, version(same)) == (200, version(second)), "a write that changes nothing"
    # A deleted one is created anew by a late write, unless that names the uid.
    server.delete_key(name)
    status, answer = server.ask("PUT", f"/{name}", lease(name, old, uid, holderIdentity="z"))
    assert (status, answer["reason"]) == (409, "Conflict")
    status, third = server.ask("PUT", f"/{name}", lease(name, old, holderIdentity="z"))
    assert status == 201
    assert third["metadata"]["uid"] != uid


def test_klease_03_versions_grow_and_impossible_values_are_refused(server, name):
    one, two = f"{name}-1", f"{name}-2"
    versions = [version(server.ask("POST", "", lease(one, holderIdentity="x"))[1])]
    versions.append(version(server.ask("POST", "", lease(two, holderIdentity="x"))[1]))
    server.delete_key(one)
    versions.append(version(server.ask("POST", "", lease(one, holderIdentity="x"))[1]))
    assert versions == sorted(set(versions))
    assert versions[2] > versions[1] + 1, "the deletion has a version of its own"
    for spec, status in [
        ({"leaseDurationSeconds": 0}, 422),
        ({"leaseTransitions": -1}, 422),
        ({"leaseDurationSeconds": 1.5}, 400),
        ({"renewTime": "2026-12-23T12:00:00Z"}, 400),
        ({"renewTime": "2026-12-23T12:00:00.123456Z", "leaseDurationSeconds": None}, 201),
    ]:
        assert server.ask("POST", "", lease(name, **spec))[0] == status, spec
    assert server.ask("POST", "", lease("Not_a_name"))[0] == 422


# The elector.


@pytest.mark.parametrize("wall_time", [OLD, "2999-12-31T23:59:59.000000Z"])
def test_klease_04_only_an_unchanged_record_expires(server, name, wall_time):
    record = {"holderIdentity": "other", "leaseDurationSeconds": 3, "renewTime": wall_time}
    _, written = server.ask("POST", "", lease(name, **record))
    clock = Clock()
    store = server.election(name, 15).store("me", clock)
    first = store.acquire(None, 5.0)
    assert isinstance(first, Taken)
    assert first.again == 3, "the holder's duration counts, not the own one"
    clock.time += 2.5
    second = store.acquire(first.session, 5.0)
    assert isinstance(second, Taken)
    assert second.again == 0.5
    written["spec"]["renewTime"] = "1999-12-31T23:59:59.000001Z"
    assert server.ask("PUT", f"/{name}", written)[0] == 200
    clock.time += 0.5
    third = store.acquire(second.session, 5.0)
    assert isinstance(third, Taken)
    assert third.again == 3
    clock.time += 3
    assert isinstance(store.acquire(third.session, 5.0), Acquired)


def test_klease_05_a_newcomer_waits_once_and_never_for_a_free_lease(server, name):
    record = {"holderIdentity": "dead", "leaseDurationSeconds": 15, "renewTime": OLD}
    _, written = server.ask("POST", "", lease(name, **record))
    store = server.election(name, 15).store("me", Clock())
    assert store.acquire(None, 5.0).again == 15
    written["spec"]["holderIdentity"] = ""
    server.ask("PUT", f"/{name}", written)
    assert isinstance(store.acquire(None, 5.0), Acquired)


def test_klease_06_the_record_has_the_ttl_and_a_term_ends_before_it(fake, name):
    store = KubernetesLease(name, server=fake.url).store("me", now)
    held = store.acquire(None, 5.0)
    assert fake.ask("GET", f"/{name}")[1]["spec"]["leaseDurationSeconds"] == 15
    candidate = Candidate(15.0, held.sent)
    candidate.acquired(held.sent, held.token, held.session, held.sent)
    assert candidate.due - held.sent == 3
    assert 14 < candidate.term.until - held.sent < 15


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"ttl": 0}, "expected at least 1 seconds"),
        ({"ttl": 1.5}, "expected whole seconds"),
        ({"ttl": "15"}, "expected at least 1 seconds"),
        ({"name": "Cache_Warmer"}, "expected a name of lower case letters"),
        ({"namespace": "a/b"}, "expected a name of a namespace"),
        ({"server": "ftp://10.0.0.1"}, "expected a URL such as https://10.0.0.1:443"),
        ({"server": ["http://127.0.0.1:1", ""]}, "server='': expected a URL"),
        ({"server": []}, "expected at least one URL"),
        ({"token": ""}, "expected a str of one line"),
        ({"token": "two\nlines"}, "expected a str of one line"),
        ({"server": "https://127.0.0.1", "ca": "/none.pem"}, "there is no such file"),
    ],
)
def test_klease_06_options_that_cannot_work_are_refused(options, expected):
    with pytest.raises(BadArgument, match=expected):
        KubernetesLease(**{"name": "warmer", "server": "http://127.0.0.1:1", **options})


def test_klease_07_taking_over_and_renewing_leave_other_parts_alone(server, name):
    given = lease(name, holderIdentity="", leaseTransitions=4, acquireTime=OLD)
    given["metadata"]["labels"] = {"team": "blue"}
    server.ask("POST", "", given)
    store = server.election(name, 15).store("me", now)
    held = store.acquire(None, 5.0)
    _, taken = server.ask("GET", f"/{name}")
    assert taken["metadata"]["labels"] == {"team": "blue"}
    assert taken["spec"]["holderIdentity"] == "me"
    assert taken["spec"]["leaseTransitions"] == 5
    assert taken["spec"]["acquireTime"] > OLD
    store.renew(held.session, 5.0)
    _, renewed = server.ask("GET", f"/{name}")
    assert renewed["metadata"]["labels"] == {"team": "blue"}
    assert renewed["metadata"]["annotations"] == {TOKEN: f"{held.token} 5"}
    assert renewed["spec"].pop("renewTime") > taken["spec"].pop("renewTime")
    assert renewed["spec"] == taken["spec"]


def test_klease_08_a_renewal_is_one_write(server, name):
    store = server.election(name, 15).store("me", now)
    held = store.acquire(None, 5.0)
    asked = recorded(store)
    for _ in range(3):
        assert isinstance(store.renew(held.session, 5.0), float)
    assert asked == ["PUT"] * 3
    _, present = server.ask("GET", f"/{name}")
    present["metadata"]["labels"] = {"team": "blue"}  # an operator's hand
    server.ask("PUT", f"/{name}", present)
    assert isinstance(store.renew(held.session, 5.0), float)
    assert asked == ["PUT"] * 4 + ["GET", "PUT"]
    present = server.ask("GET", f"/{name}")[1]
    present["spec"]["holderIdentity"] = "other"
    server.ask("PUT", f"/{name}", present)
    assert store.renew(held.session, 5.0) == Lost("other_holder")


def test_klease_08_a_deleted_lease_is_not_created_anew_by_a_renewal(server, name):
    store = server.election(name, 15).store("me", now)
    held = store.acquire(None, 5.0)
    server.delete_key(name)
    assert store.renew(held.session, 5.0) == Lost("key_gone")
    assert server.ask("GET", f"/{name}")[0] == 404


def test_klease_09_giving_back_leaves_an_empty_holder(server, name):
    store = server.election(name, 15).store("me", now)
    held = store.acquire(None, 5.0)
    _, present = server.ask("GET", f"/{name}")
    present["metadata"]["labels"] = {"team": "blue"}
    server.ask("PUT", f"/{name}", present)
    store.release(held.session, 5.0)
    _, freed = server.ask("GET", f"/{name}")
    assert (freed["spec"]["holderIdentity"], freed["spec"]["leaseDurationSeconds"]) == ("", 1)
    assert freed["metadata"]["labels"] == {"team": "blue"}


def test_klease_10_the_token_is_the_version_of_the_write_that_took_over(server, name):
    one, two = (server.election(name, 15).store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    assert held.token == version(server.ask("GET", f"/{name}")[1])
    assert two.holder(5.0).token == held.token
    one.renew(held.session, 5.0)
    assert version(server.ask("GET", f"/{name}")[1]) > held.token
    assert two.holder(5.0).token == held.token
    server.delete_key(name)
    next_one = two.acquire(None, 5.0)
    assert server.ask("GET", f"/{name}")[1]["spec"]["leaseTransitions"] == 0
    assert next_one.token > held.token


def test_klease_11_a_missing_right_is_named(server, name):
    if isinstance(server, kubernetes.Server):
        server.allow("other", "watch")
    try:
        store = server.election(name, 15, token="other").store("me", now)
        with pytest.raises(StoreRefused, match=r"cannot get resource .*get, create and update"):
            store.acquire(None, 5.0)
        if isinstance(server, kubernetes.Server):
            server.allow("other", "get")
            with pytest.raises(StoreRefused, match="cannot create resource"):
                store.acquire(None, 5.0)
        store = server.election(name, 15, token="unknown").store("me", now)
        with pytest.raises(StoreRefused, match="does not accept the token"):
            store.acquire(None, 5.0)
    finally:
        if isinstance(server, kubernetes.Server):
            server.allow_all()


def test_klease_11_a_replaced_token_is_read_again(fake, name, tmp_path):
    rights = ("get", "create", "update")
    token = tmp_path / "token"
    token.write_text("first\n")
    fake.allow("first", *rights)
    clock = Clock()
    store = fake.election(name, 15, token=token).store("me", clock)
    held = store.acquire(None, 5.0)
    token.write_text("second\n")
    fake.allow("second", *rights)
    assert isinstance(store.renew(held.session, 5.0), float), "after a 401"
    token.write_text("third\n")
    clock.time += 59
    assert store.api.headers() == {"Authorization": "Bearer third"}, "before it is a minute old"


def test_klease_11_a_function_is_asked_for_a_token_again_when_that_is_refused(fake, name):
    tokens = iter(["\ufefffirst\n", "second"])
    store = fake.election(name, 15, token=lambda: next(tokens)).store("me", now)
    try:
        fake.allow("first", "get", "create", "update")
        held = store.acquire(None, 5.0)
        fake.allow("second", "get", "create", "update")
        assert isinstance(store.renew(held.session, 5.0), float)
        fake.allow("third", "get", "create", "update")
        with pytest.raises(StoreError, match="the token cannot be read: StopIteration"):
            store.renew(held.session, 5.0)
    finally:
        fake.allow_all()


def test_klease_11_a_pod_needs_no_options(name, tmp_path, monkeypatch):
    """Its service account has the token, the authority of the server, and the namespace."""
    signed = certificate(tmp_path)
    account = tmp_path / "account"
    account.mkdir()

    class InPod(KubernetesLease):
        _account = account

    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(BadArgument, match=r"KUBERNETES_SERVICE_HOST and the file .*/token"):
        InPod(name)
    server = kubernetes.Server(tmp_path, tls=signed)
    try:
        server.allow("secret", "get", "create", "update")
        monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        monkeypatch.setenv("KUBERNETES_SERVICE_PORT", server.url.rpartition(":")[2])
        with pytest.raises(BadArgument, match=r"missing: the file .*/token"):
            InPod(name)
        shutil.copy(signed, account / "ca.crt")
        (account / "token").write_text("secret")
        (account / "namespace").write_text("blue\n")
        election = InPod(name)
        assert "secret" not in repr(election)
        assert isinstance(election.store("me", now).acquire(None, 5.0), Acquired)
        assert server.ask("GET", f"/{name}", token="secret", space="blue")[0] == 200
    finally:
        server.close()


# Several API servers.


@pytest.fixture(params=["fake", pytest.param("real", marks=pytest.mark.long)])
def pair(request, tmp_path):
    """Two ways to one cluster: the options for both, and a function that ends the first."""
    if request.param == "real":
        one = kubernetes.RealServer(tmp_path)
        ways = [one, kubernetes.RealServer(tmp_path, beside=one)]
        end = one.api.kill
    else:
        one = kubernetes.Server(tmp_path)
        ways = [Proxy(("127.0.0.1", int(one.url.rpartition(":")[2]))) for _ in range(2)]
        for way in ways:
            way.url = f"http://127.0.0.1:{way.port}"
        end = ways[0].cut
    urls = [way.url for way in ways]
    yield {"server": urls, "token": one.token, "ca": one.ca}, end
    for server in (*ways, one):
        server.close()


def test_elec_14_another_api_server_renews(pair, name, request):
    options, end_the_first = pair
    election = KubernetesLease(name, **{**options, "server": ",".join(options["server"])})
    one, two = (election.store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    assert isinstance(two.acquire(None, 5.0), Taken)
    end_the_first()
    # The fake takes the connection and hangs up, so the request must fail. A real server mostly
    # refuses it by now, and then the same request goes to the other one.
    is_fake = request.node.callspec.params["pair"] == "fake"
    with pytest.raises(StoreError, match=options["server"][0]) if is_fake else suppress(StoreError):
        one.renew(held.session, 5.0)
    assert isinstance(one.renew(held.session, 5.0), float)
    # The stores of a node share what they learn about servers, so this one must not fail even once.
    assert two.holder(5.0).token == held.token


def test_elec_14_leader_and_follower_go_on_at_another_api_server(pair, name, nodes, log, start):
    options, end_the_first = pair
    # Only a watch at the living server can notice the hand-over before the test gives up.
    Job = type(
        "Job", (Recording,), {"log": log}, election=KubernetesLease(name, ttl=300, **options)
    )
    a, b = nodes
    one = start(a, Job, "one")
    eventually(lambda: log, timeout=30.0)
    start(b, Job, "two")
    end_the_first()
    with a.attached():
        gen_server.stop(one)
    eventually(lambda: len(log) == 3, timeout=60.0)
    assert log == [("one", "elected"), ("one", "surrendered"), ("two", "elected")]


# Waiting for a change.


def waiting(watch, seconds=10.0):
    """Start to wait; return a function that returns the answer."""
    answers = []
    thread = threading.Thread(target=lambda: answers.append(watch.wait(seconds)))
    thread.start()
    time.sleep(0.2)  # a wait has no event for "I wait now"

    def result():
        thread.join(seconds + 5)
        return answers[0]

    return result


def test_a_watch_sees_another_holder_and_not_the_own_renewals(server, name):
    one = server.election(name, 15).store("one", now)
    watch = server.election(name, 15).watch("one", now)
    held = one.acquire(None, 5.0)
    result = waiting(watch, 1.0)
    one.renew(held.session, 5.0)
    assert result() is False
    result = waiting(watch)
    server.delete_key(name)
    with within(1):
        assert result() is True
    result = waiting(watch)
    server.election(name, 15).store("two", now).acquire(None, 5.0)
    assert result() is True


def test_a_watch_at_a_server_that_hangs_ends_in_time(fake, name):
    fake.election(name, 60).store("one", now).acquire(None, 5.0)
    result = waiting(watch := fake.election(name, 1).watch("two", now), 0.5)
    assert result() is False
    for hang in (lambda: None, fake.pause):  # the holder renews seldom; the server hangs
        hang()
        before = now()
        with pytest.raises(StoreError, match="no answer in time"):
            watch.wait(300.0)
        assert now() - before < 60
    fake.resume()


@pytest.mark.parametrize("may_watch", [True, False])
def test_klease_04_a_watching_candidate_takes_over_one_duration_after_the_last_renewal(
    fake, name, may_watch
):
    """Its own requests are one for each duration; without the watch it would see that too late."""
    fake.allow("None", "get", "create", "update", "delete", *(["watch"] if may_watch else []))
    fake.token = "None"
    ttl, clock = 10, Clock()
    one, election = fake.election(name, ttl).store("one", now), fake.election(name, ttl)
    held = one.acquire(None, 5.0)
    two, watch = election.store("two", clock), election.watch("two", clock)
    asked = recorded(two)
    answer = two.acquire(None, 5.0)
    due = clock.time + answer.again
    result = waiting(watch, 30.0)
    try:
        clock.time = last = clock.time + 3
        one.renew(held.session, 5.0)
        eventually(lambda: election.seen.holder[1] > due)
        clock.time = due
        while isinstance(answer := two.acquire(answer.session, 5.0), Taken):
            clock.time += answer.again
    finally:
        fake.delete_key(name)  # which ends the wait
        result()
    assert answer.sent == last + ttl
    assert len(asked) <= 4


def test_a_candidate_without_the_watch_right_reads_at_intervals(fake, name):
    one = fake.election(name, 1).store("one", now)
    held = one.acquire(None, 5.0)
    fake.allow("None", "get", "create", "update")
    fake.token = "None"
    result = waiting(fake.election(name, 1).watch("two", now))
    one = fake.election(name, 1).store("one", now)
    one.renew(held.session, 5.0)
    one.release(held.session, 5.0)
    with within(1):
        assert result() is True


# Electors of another make.


class ClientGo:
    """The rules of client-go's ``leaderelection``, written from its source and without ours."""

    def __init__(self, server, name, identity, clock):
        self.server, self.name, self.identity, self.clock = server, name, identity, clock
        self.observed, self.since = None, 0.0

    def try_acquire_or_renew(self):
        time_now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        record = {"holderIdentity": self.identity, "leaseDurationSeconds": 1}
        record |= {"acquireTime": time_now, "renewTime": time_now, "leaseTransitions": 0}
        status, old = self.server.ask("GET", f"/{self.name}")
        if status == 404:
            return self.server.ask("POST", "", lease(self.name, **record))[0] == 201
        spec = old["spec"]
        seen = {**spec, "renewTime": spec["renewTime"][:19]}  # it compares whole seconds
        if seen != self.observed:
            self.observed, self.since = seen, self.clock()
        duration = spec.get("leaseDurationSeconds", 1)
        holder = spec.get("holderIdentity")
        if holder and holder != self.identity and self.clock() < self.since + duration:
            return False
        if holder == self.identity:
            record["acquireTime"] = spec["acquireTime"]
            record["leaseTransitions"] = spec["leaseTransitions"]
        else:
            record["leaseTransitions"] = spec.get("leaseTransitions", 0) + 1
        old["spec"] = record
        return self.server.ask("PUT", f"/{self.name}", old)[0] == 200


def test_klease_12_one_leader_beside_an_elector_of_another_make(server, name):
    clock = Clock()
    ours = server.election(name, 1).store("ours", clock)
    theirs = ClientGo(server, name, "theirs", clock)
    held = ours.acquire(None, 5.0)
    for _ in range(25):  # longer than the ttl
        assert isinstance(ours.renew(held.session, 5.0), float)
        assert not theirs.try_acquire_or_renew()
        clock.sleep(0.05)
    eventually(lambda: theirs.try_acquire_or_renew() or clock.sleep(0.05))  # we are silent
    assert ours.renew(held.session, 5.0) == Lost("other_holder")
    answer = ours.acquire(None, 5.0)
    for _ in range(25):
        assert theirs.try_acquire_or_renew()
        answer = ours.acquire(answer.session, 5.0)
        assert isinstance(answer, Taken)
        clock.sleep(0.05)

    def take():
        nonlocal answer
        answer = ours.acquire(answer.session, 5.0)
        return isinstance(answer, Acquired)

    eventually(lambda: take() or clock.sleep(0.05))  # they are silent
    assert answer.token > held.token
    assert ours.holder(5.0).token == answer.token
    assert not theirs.try_acquire_or_renew()


@pytest.mark.parametrize("ttl", [1, 2, 5, 15])
def test_klease_12_no_term_outlasts_the_wait_of_an_elector_that_sees_whole_seconds(fake, name, ttl):
    ours = fake.election(name, ttl).store("ours", now)
    sent = (held := ours.acquire(None, 5.0)).sent
    seen, free, hidden = None, 0.0, 0
    while hidden < 3:
        spec = fake.ask("GET", f"/{name}")[1]["spec"]
        record = (spec["renewTime"][:19], spec["leaseDurationSeconds"])
        if record == seen:
            hidden += 1
        else:
            seen, free = record, max(free, sent + record[1])
        assert sent + ttl <= free
        sent = ours.renew(held.session, 5.0)


@pytest.mark.parametrize("server", ["real"], indirect=True)
def test_klease_12_kubernetes_own_controller_manager_takes_turns_with_us(server, name, tmp_path):
    program = find("kube-controller-manager", "OTPY_KUBERNETES")
    needs.server(None if program else "there is no kube-controller-manager")
    config = {
        "clusters": [
            {"name": "a", "cluster": {"server": server.url, "certificate-authority": server.ca}}
        ],
        "users": [{"name": "a", "user": {"token": server.token}}],
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "current-context": "a",
    }
    (tmp_path / "config").write_text(json.dumps(config))
    (port,) = free_ports(1)
    options = {
        "kubeconfig": tmp_path / "config",
        "controllers": "ttl-after-finished-controller",
        "bind-address": "127.0.0.1",
        "secure-port": port,
        "cert-dir": tmp_path,
        "leader-elect-resource-name": name,
        "leader-elect-resource-namespace": "default",
        "leader-elect-lease-duration": "5s",
        "leader-elect-renew-deadline": "4500ms",
        "leader-elect-retry-period": "300ms",
    }
    ours = server.election(name, 5).store("ours", now)
    command = [program, *(f"--{option}={value}" for option, value in options.items())]
    theirs = Daemon(command, tmp_path / "log", lambda: ours.holder(5.0) is not None)
    try:
        theirs_token = ours.holder(5.0).token
        answer, end = ours.acquire(None, 5.0), now() + 6
        while now() < end:
            assert isinstance(answer, Taken)
            time.sleep(0.1)
            answer = ours.acquire(answer.session, 5.0)
        theirs.kill()
        held = until(lambda: isinstance(got := ours.acquire(answer.session, 5.0), Acquired) and got)
        assert held.token > theirs_token
        theirs.answers = lambda: "leaderelection" in (tmp_path / "log").read_text()
        theirs.start()
        end = now() + 7
        while now() < end:
            assert isinstance(ours.renew(held.session, 5.0), float)
            time.sleep(0.2)
        ours.release(held.session, 5.0)
        until(lambda: ours.holder(5.0) is not None)
        assert ours.holder(5.0).candidate != "ours"
    finally:
        theirs.kill()
