"""What the stores that speak HTTP make of answers that a real server gives only now and then."""

import json
from base64 import b64encode
from itertools import count

import pytest

from otpy._stores.http import Answer, Http
from otpy.election._consul import Consul
from otpy.election._etcd import Etcd, Place
from otpy.election._kubernetes import KubernetesLease, OwnTerm
from otpy.election.store import Acquired, Holder, Lost, Taken
from otpy.terms.errors import StoreError, StoreRefused

URL, NOW, TTL, LONG = "http://127.0.0.1:1", 100.0, 15, 3600.0


class Server:
    """Prepared answers in place of a connection: each is a body, or a status and a body."""

    def __init__(self):
        self.answers, self.paths, self.bodies, self.headers = [], [], [], []
        self.is_left = False

    def ask(self, method, path, timeout, body=None, headers=None):
        assert 0 < timeout < 2 * LONG
        self.paths.append(path)
        self.bodies.append(body)
        self.headers.append(headers)
        answer = self.answers.pop(0)
        status, body = answer if isinstance(answer, tuple) else (200, answer)
        return Answer(status, json.dumps(body).encode(), {"X-Consul-Index": len(self.paths)})

    def lines(self, *request, **limits):
        answer = self.ask(*request)
        yield from (json.dumps(line).encode() for line in [answer.status, *answer.json])

    def next_endpoint(self):
        self.is_left = True


@pytest.fixture
def server(monkeypatch):
    server = Server()
    for name in ("ask", "lines", "next_endpoint"):
        monkeypatch.setattr(Http, name, getattr(server, name))
    yield server
    assert server.answers == []


def election_of(kind, **options):
    urls = {"server" if kind is KubernetesLease else "endpoints": URL}
    return kind("job", **{"ttl": TTL, **urls, **options})


def store_of(kind, **options):
    return election_of(kind, **options).store("me", lambda: NOW)


def watch_of(kind):
    return election_of(kind).watch("me", lambda: NOW)


def encoded(text):
    return b64encode(text.encode()).decode()


@pytest.mark.parametrize(
    ("kind", "refusals", "failures"),
    [
        (Consul, [400, 401, 403, 499], [408, 429, 500, 503]),
        (KubernetesLease, [400, 401, 403, 422], [408, 429, 500, 503]),
        (Etcd, [404], [200, 400, 429, 500, 503]),
    ],
)
def test_a_bad_status_leads_to_the_next_server_and_only_some_are_refusals(
    server, kind, refusals, failures
):
    for status in refusals + failures:
        server.answers, server.is_left = [(status, "no")], False
        with pytest.raises(StoreError, match=URL) as raised:
            store_of(kind).holder(LONG)
        assert isinstance(raised.value, StoreRefused) == (status in refusals), status
        assert server.is_left
        assert "clientAuth" not in str(raised.value)


@pytest.mark.parametrize(("kind", "status"), [(Consul, 401), (Consul, 403), (KubernetesLease, 401)])
def test_a_refused_token_is_replaced_once_and_is_not_quoted(server, kind, status):
    numbers = count()
    server.answers = [(status, "no"), (status, {"message": "sesame1 is unknown"})]
    with pytest.raises(StoreRefused, match="is unknown") as raised:
        store_of(kind, token=lambda: f"sesame{next(numbers)}").holder(LONG)
    assert "sesame1" in str(server.headers[-1])
    assert "sesame" not in str(raised.value)


# etcd.

HEADER = {"revision": "20", "raft_term": "2"}
ALIVE, EXPIRED = {"result": {"TTL": 1, "header": HEADER}}, {"result": {"header": HEADER}}
GRANT = {"header": HEADER, "ID": 1, "TTL": TTL}
CREATED = {"result": {"created": True, "header": HEADER}}


def entry(candidate, lease, revision):
    key, value = encoded(f"job/{lease}"), encoded(candidate)
    return [{"key": key, "value": value, "lease": lease, "create_revision": revision}]


def queue(*first_and_own):
    reads = [{"response_range": {"kvs": keys}} for keys in first_and_own]
    return {"header": HEADER, "responses": reads}


MINE, REWRITTEN, RIVAL = entry("me", 1, 7), entry("me", 1, 9), entry("rival", 2, 5)


@pytest.mark.parametrize(
    ("answers", "result"),
    [
        ([ALIVE, queue(MINE, MINE)], NOW),
        ([EXPIRED, queue(MINE, MINE)], Lost("key_gone")),
        ([ALIVE, queue(REWRITTEN, REWRITTEN)], Lost("key_gone")),
        ([ALIVE, queue([], [])], Lost("key_gone")),
        ([ALIVE, queue(RIVAL, [])], Lost("other_holder")),
        ([ALIVE, queue(RIVAL, MINE)], Lost("other_holder")),
    ],
)
def test_etcd_renews_only_a_live_lease_whose_original_key_is_first(server, answers, result):
    server.answers += answers
    assert store_of(Etcd).renew(Place(1, 7), LONG) == result


def test_a_candidate_of_etcd_whose_lease_has_expired_takes_a_new_one(server):
    server.answers = [EXPIRED, queue([], []), GRANT, queue(MINE, MINE)]
    assert store_of(Etcd).acquire(Place(3, 4), LONG) == Acquired(NOW, 7, Place(1, 7))


def test_a_candidate_of_etcd_does_not_wait_behind_its_own_forgotten_key(server):
    server.answers = [GRANT, queue(entry("me", 3, 4), MINE), (404, {"code": 5}), queue(MINE, MINE)]
    assert store_of(Etcd).acquire(None, LONG) == Acquired(NOW, 7, Place(1, 7))
    assert server.bodies[server.paths.index("/v3/lease/revoke")] == {"ID": 3}


def test_a_key_of_etcd_that_is_deleted_at_once_elects_nobody(server):
    server.answers = [GRANT, queue([], [])]
    with pytest.raises(StoreError, match="deleted"):
        store_of(Etcd).acquire(None, LONG)


@pytest.mark.parametrize(("code", "is_left"), [(2, True), (3, False), (16, False)])
def test_a_user_of_etcd_logs_in_again_when_its_token_is_refused(server, code, is_left):
    old, new = ({"header": HEADER, "token": token} for token in ("old", "new"))
    server.answers = [old, (401, {"code": code}), new, queue(RIVAL, [])]
    assert store_of(Etcd, user="ann:a:b").holder(LONG) == Holder("rival", 5)
    assert server.bodies[0] == {"name": "ann", "password": "a:b"}
    assert (server.headers[-1], server.is_left) == ({"Authorization": "new"}, is_left)


def test_a_user_does_no_harm_where_etcd_has_no_authentication(server):
    server.answers = [(400, {"code": 9}), queue([], [])]
    assert store_of(Etcd, user="ann:a").holder(LONG) is None
    assert not server.headers[-1]


@pytest.mark.parametrize(
    ("results", "revision"),
    [
        ([], 21),
        ([{"events": [{"kv": {"mod_revision": number}} for number in ("99", "100")]}], 101),
        ([{"created": True, "canceled": True}], 0),
    ],
    ids=["closed", "deletions", "history lost"],
)
def test_a_watch_of_etcd_goes_on_after_the_last_revision_that_it_saw(server, results, revision):
    server.answers = [[CREATED, *({"result": one} for one in results)], [CREATED], []]
    watch = watch_of(Etcd)
    assert watch.wait(LONG)
    assert watch.wait(LONG)
    assert [body["create_request"]["start_revision"] for body in server.bodies] == [0, revision]
    with pytest.raises(StoreError):  # a watch that no member accepts is not a change
        watch.wait(LONG)


# Consul.

MISSING, SESSION, BROKEN = (404, ""), {"ID": "of me"}, (500, "no")


def key(holder):
    return [
        {"Session": holder and f"of {holder}", "Value": encoded(holder or ""), "ModifyIndex": 7}
    ]


@pytest.mark.parametrize(
    ("answers", "result"),
    [
        ([{}, key("me")], NOW),
        ([MISSING], Lost("key_gone")),
        ([{}, MISSING], Lost("key_gone")),
        ([{}, key(None)], Lost("key_gone")),
        ([{}, key("rival")], Lost("other_holder")),
    ],
)
def test_consul_renews_only_a_live_session_that_holds_the_key(server, answers, result):
    server.answers += answers
    assert store_of(Consul).renew("of me", 1.0) == result


def test_the_loser_of_a_race_in_consul_ends_its_session_and_asks_again_soon(server):
    server.answers = [MISSING, SESSION, (409, ""), True]
    assert 0 < store_of(Consul).acquire(None, 1.0).again < TTL
    assert (server.bodies[1]["TTL"], server.bodies[1]["LockDelay"]) == ("15000ms", "15000ms")
    assert server.paths[-1].startswith("/v1/session/destroy/of me")


@pytest.mark.parametrize(
    ("ttl", "later", "is_refused"),
    [(10, [], False), (9, [BROKEN], False), (9, [SESSION, True, BROKEN], True)],
)
def test_the_ttl_is_blamed_only_if_consul_grants_the_usual_one(server, ttl, later, is_refused):
    server.answers = [MISSING, BROKEN, *later]
    with pytest.raises(StoreError) as raised:
        store_of(Consul, ttl=ttl).acquire(None, 1.0)
    assert isinstance(raised.value, StoreRefused) == is_refused


@pytest.mark.parametrize(
    "holders", [[None], ["rival", "rival", None], ["rival", "me", "me", "third"], ["me", None]]
)
@pytest.mark.parametrize("kind", [Consul, KubernetesLease])
def test_a_watch_waits_until_the_key_is_free_or_passes_to_a_rival(server, kind, holders):
    first, *later = holders
    if kind is Consul:
        server.answers = [key(holder) for holder in holders]
    else:
        events = [{"type": "MODIFIED", "object": lease(holder)} for holder in later]
        server.answers = [lease(first), events] if events else [lease(first)]
    assert watch_of(kind).wait(LONG)


def test_a_follower_of_consul_asks_once_and_then_relies_on_its_watch(server):
    election = election_of(Consul)
    store, watch = election.store("me", lambda: NOW), election.watch("me", lambda: NOW)
    server.answers = [key("rival"), key("third"), key("third")]
    watch.wait(LONG)
    assert store.acquire(None, 1.0) == Taken(TTL)
    assert store.acquire(None, 1.0).again >= TTL
    server.answers += [MISSING, MISSING, SESSION, {"Results": [{}, {"KV": key("me")[0]}]}]
    watch.wait(LONG)
    assert store.acquire(None, 1.0) == Acquired(NOW, 7, "of me")


# Kubernetes.

TERM, CONFLICT = OwnTerm("uid", 3, 7), (409, "")


def lease(holder, uid="uid", transitions=3, seconds=None, notes=None):
    return {
        "metadata": {"uid": uid, "resourceVersion": "20", "annotations": notes},
        "spec": {
            "holderIdentity": holder,
            "leaseTransitions": transitions,
            "leaseDurationSeconds": seconds,
        },
    }


@pytest.mark.parametrize(
    ("found", "why"),
    [
        (MISSING, "key_gone"),
        (lease(""), "key_gone"),
        (lease("rival"), "other_holder"),
        (lease("me", uid="new"), "other_holder"),
        (lease("me", transitions=4), "other_holder"),
    ],
)
def test_after_a_conflict_the_lease_of_another_term_is_left_alone(server, found, why):
    server.answers = [lease("me"), CONFLICT, found] * 2
    store = store_of(KubernetesLease)
    assert store.renew(TERM, 1.0) == Lost(why)
    store.release(TERM, 1.0)


@pytest.mark.parametrize(
    ("seconds", "note", "wait"),
    [(None, "", TTL), (4, "", 4), (4, "3 rival", 3), (4, "3 earlier", 4), (4, "2 rival", 4)],
)
def test_a_lease_is_taken_when_it_has_not_changed_for_its_holders_ttl(server, seconds, note, wait):
    now = NOW
    store = election_of(KubernetesLease).store("me", lambda: now)
    held = lease("rival", seconds=seconds, notes={"otpy/ttl": note})
    server.answers = [held, held, held, lease("me", transitions=4)]
    assert store.acquire(None, 1.0) == Taken(wait)
    now += wait - 0.5
    assert store.acquire(None, 1.0) == Taken(0.5)
    now += 0.5
    assert store.acquire(None, 1.0) == Acquired(now, 20, OwnTerm("uid", 4, 20))
    assert server.bodies[-1]["spec"]["leaseTransitions"] == 4


@pytest.mark.parametrize(("note", "token"), [("7 3", 7), ("7 2", 20), ("x 3", 20), ("", 20)])
def test_the_token_noted_in_a_lease_counts_only_for_its_own_term(server, note, token):
    server.answers = [lease("rival", notes={"otpy/token": note})]
    assert store_of(KubernetesLease).holder(1.0) == Holder("rival", token)
