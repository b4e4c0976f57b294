"""Elections by a key of Consul, on servers of their own."""

import os
import subprocess
import tempfile
import threading
import time
import urllib.request
from base64 import b64encode
from pathlib import Path

import pytest

from otpy._runtime.ports import SystemClock
from otpy.election._consul import Consul
from otpy.election.store import Acquired, Lost, Taken
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.testing import eventually
from tests.helpers import programs
from tests.helpers.ports import free_ports
from tests.helpers.servers import consul
from tests.helpers.servers.certificates import certificate
from tests.helpers.time_limits import within
from tests.helpers.waiting import until

now = SystemClock.boottime
UNKNOWN = "00000000-0000-0000-0000-000000000000"


@pytest.fixture(scope="module")
def server(servers):
    return servers("consul")


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    """A server with access rules, HTTPS for clients with a certificate, and the usual least ttl."""
    directory = tmp_path_factory.mktemp("strict")
    signed, (port,) = str(certificate(directory)), free_ports(1)
    running = consul.Server(
        directory,
        session_ttl_min="10s",
        acl={"enabled": True, "default_policy": "deny"},
        ports={"https": port},
        ca_file=signed,
        cert_file=signed,
        key_file=signed,
        verify_incoming_https=True,
    )
    running.https, running.signed = f"https://127.0.0.1:{port}", signed
    _, made = until(lambda: (got := running.ask("PUT", "acl/bootstrap"))[0] == 200 and got)
    running.token = made["SecretID"]
    yield running
    running.close()


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    for variable in [name for name in os.environ if name.startswith("CONSUL_")]:
        monkeypatch.delenv(variable)


@pytest.fixture
def name():
    return f"jobs/{time.monotonic_ns()}"


def acquired(store):
    return until(lambda: isinstance(got := store.acquire(None, 5.0), Acquired) and got)


def key(server, name):
    return server.ask("GET", f"kv/{name}?consistent")[1][0]


def session(server, **options):
    return server.ask("PUT", "session/create", {"TTL": "5s", "NodeChecks": [], **options})[1]["ID"]


def text(value):
    return b64encode(value.encode()).decode()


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


def token_for(strict, rules):
    """Return a new token with these rights."""
    rights = {"Name": f"p{time.monotonic_ns()}", "Rules": rules}
    _, policy = strict.ask("PUT", "acl/policy", rights, strict.token)
    _, made = strict.ask("PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]}, strict.token)
    return made["SecretID"]


def test_cons_01_a_ttl_that_the_server_does_not_accept_is_refused(strict, name):
    assert Consul(name).ttl == 10, "what every server accepts"
    store = strict.election(name, 9, token=strict.token).store("me", now)
    with pytest.raises(StoreRefused, match=r"Invalid Session TTL.*10s.*session_ttl_min"):
        store.acquire(None, 5.0)


def test_cons_02_a_silent_holder_is_replaced_after_its_term_and_within_three_ttls(server, name):
    one, two = (server.election(name, 1).store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    watch = server.election(name, 1).watch("two", now)
    until(lambda: watch.wait(5.0))
    taken = acquired(two)
    assert 2 <= taken.sent - held.sent < 5


def test_cons_03_answers_of_the_server(server, name):
    one, two = session(server), session(server)
    assert server.ask("PUT", f"kv/{name}?acquire={one}", "x") == (200, True)
    assert server.ask("PUT", f"kv/{name}?acquire={two}", "x") == (200, False)
    assert server.ask("PUT", f"kv/{name}?acquire={UNKNOWN}", "x")[0] == 500
    assert server.ask("PUT", f"session/renew/{UNKNOWN}")[0] == 404
    store = server.election(name, 1).store("me", now)
    assert isinstance(store.acquire(None, 5.0), Taken)
    assert store.renew(UNKNOWN, 5.0) == Lost("key_gone")


def test_cons_03_a_refusal_names_the_rights_that_are_enough(strict, name):
    key_rights = f'key "{name}" {{ policy = "write" }}'
    session_rights = 'session_prefix "" { policy = "write" }'
    for rules in ("", key_rights, session_rights):
        store = strict.election(name, 10, token=token_for(strict, rules)).store("me", now)
        with pytest.raises(StoreRefused) as caught:
            store.acquire(None, 5.0)
        assert key_rights in str(caught.value)
        assert session_rights in str(caught.value)
    token = token_for(strict, f"{key_rights} {session_rights}")
    store = strict.election(name, 10, token=token).store("me", now)
    held = store.acquire(None, 5.0)
    assert isinstance(store.renew(held.session, 5.0), float)
    store.release(held.session, 5.0)
    store = strict.election(name, 10, token=UNKNOWN.replace("0", "1")).store("me", now)
    with pytest.raises(StoreRefused):
        store.acquire(None, 5.0)


def test_cons_04_the_token_is_the_index_of_the_write_that_took_the_key(server, name):
    one, two = (server.election(name, 1).store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    assert held.token == key(server, name)["ModifyIndex"]
    assert isinstance(one.renew(held.session, 5.0), float)
    assert two.holder(5.0).token == held.token
    assert server.ask("PUT", f"kv/{name}", "anybody's") == (200, True)
    assert key(server, name)["LockIndex"] == 0
    assert isinstance(one.renew(held.session, 5.0), float), "the session holds the key as before"
    one.release(held.session, 5.0)
    assert two.acquire(None, 5.0).token > held.token


def test_cons_05_a_write_of_a_deposed_leader_is_refused(server, name):
    one, two = (server.election(name, 1).store(candidate, now) for candidate in ("one", "two"))

    def write(held):
        """Write to Consul if the key is still as it was when this leader took it."""
        check = {"Verb": "check-index", "Key": name, "Index": held.token}
        own = {"Verb": "check-session", "Key": name, "Session": held.session}
        change = {"Verb": "set", "Key": f"{name}/data", "Value": text("x")}
        both = [server.ask("PUT", "txn", [{"KV": way}, {"KV": change}])[0] for way in (check, own)]
        assert both[0] == both[1]
        return both[0]

    first = one.acquire(None, 5.0)
    assert write(first) == 200
    server.ask("PUT", f"session/destroy/{first.session}")
    second = acquired(two)
    assert write(first) == 409
    assert write(second) == 200


@pytest.mark.parametrize("hand", ["destroys the session", "deletes the key"])
def test_cons_06_the_leader_sees_at_once_that_an_operator(server, name, hand):
    one = server.election(name, 5).store("one", now)
    watch = server.election(name, 5).watch("one", now)
    held = one.acquire(None, 5.0)
    result = waiting(watch)
    if hand == "deletes the key":
        server.delete_key(name)
    else:
        server.ask("PUT", f"session/destroy/{held.session}")
    with within(1):
        assert result() is True
    assert one.renew(held.session, 5.0) == Lost("key_gone")
    server.election(name, 5).store("two", now).acquire(None, 5.0)
    assert one.renew(held.session, 5.0) == Lost(
        "other_holder" if hand == "deletes the key" else "key_gone"
    )


def test_cons_07_a_wait_without_a_change_ends_in_time(server, name):
    one = server.election(name, 5).store("one", now)
    held = one.acquire(None, 5.0)
    watch = server.election(name, 5).watch("two", now)
    for _ in range(2):
        with within(1, at_least=0.4):
            assert watch.wait(0.5) is False
    one.renew(held.session, 5.0)
    result = waiting(watch)
    one.release(held.session, 5.0)
    assert result() is True


def test_cons_07_a_wait_at_an_agent_that_hangs_ends_in_time(server, name):
    server.election(name, 60).store("one", now).acquire(None, 5.0)
    watch = server.election(name, 1).watch("two", now)
    assert watch.wait(1.0) is False
    server.pause()
    try:
        before = now()
        with pytest.raises(StoreError, match="no answer in time"):
            watch.wait(300.0)
        assert now() - before < 60
    finally:
        server.resume()


def test_cons_07_a_restored_server_with_a_smaller_index_is_watched_from_the_start(server, name):
    one = server.election(name, 5).store("one", now)
    held = one.acquire(None, 5.0)
    with urllib.request.urlopen(f"{server.url}/v1/snapshot") as answer:
        snapshot = answer.read()
    for number in range(5):
        server.ask("PUT", f"kv/{name}", f"{number}")
    watch = server.election(name, 5).watch("two", now)
    result = waiting(watch)
    restore = urllib.request.Request(f"{server.url}/v1/snapshot", data=snapshot, method="PUT")
    urllib.request.urlopen(restore).close()
    time.sleep(0.2)  # the watch has no event for "I wait again"
    with within(1):
        one.release(held.session, 5.0)
        assert result() is True


def test_cons_08_a_clean_hand_over_takes_milliseconds(server, name):
    one, two = (server.election(name, 5).store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    one.release(held.session, 5.0)
    with within(0.5):
        assert isinstance(two.acquire(None, 5.0), Acquired)


def test_cons_08_the_lock_delay_of_another_maker_is_waited_for(server, name):
    theirs = session(server, LockDelay="4s")
    assert server.ask("PUT", f"kv/{name}?acquire={theirs}", "theirs") == (200, True)
    store = server.election(name, 1).store("me", now)
    server.ask("PUT", f"session/destroy/{theirs}")
    answer = store.acquire(None, 5.0)
    assert isinstance(answer, Taken)
    assert 0 < answer.again < 1
    sessions = [one["Name"] for one in server.ask("GET", "session/list")[1]]
    assert f"otpy election {name}" not in sessions, "nothing is left of a vain attempt"
    until(lambda: isinstance(store.acquire(None, 5.0), Acquired))


def test_cons_08_consul_lock_and_ours_exclude_each_other(server, name, tmp_path):
    store = server.election(f"{name}/.lock", 5).store("ours", now)
    held = store.acquire(None, 5.0)
    mark, stop = tmp_path / "mark", tmp_path / "stop"
    work = f"touch {mark}; while [ ! -e {stop} ]; do sleep 0.05; done"
    command = [consul.CONSUL, "lock", "-verbose", f"-http-addr={server.url}", name, work]
    with programs.running(command, stdout=subprocess.PIPE) as theirs:
        try:
            assert any("Attempting lock" in line for line in theirs.stdout)
            assert not mark.exists()
            store.release(held.session, 5.0)
            eventually(mark.exists)
            assert isinstance(store.acquire(None, 5.0), Taken)
        finally:
            stop.touch()
            theirs.wait(20)
    until(lambda: isinstance(store.acquire(None, 5.0), Acquired))


def test_cons_08_a_key_of_an_earlier_term_is_taken_anew_without_the_lock_delay(server, name):
    one = server.election(name, 60).store("one", now)
    first = one.acquire(None, 5.0)
    assert one.acquire(None, 5.0).token > first.token


def test_cons_08_no_term_outlasts_the_longest_lock_delay(server, name):
    election = server.election(name, 600)
    held = election.store("me", now).acquire(None, 5.0)
    ((made,),) = (server.ask("GET", f"session/info/{held.session}")[1],)
    assert election.seconds == made["LockDelay"] / 10**9 == 60


def test_cons_09_nobody_is_elected_within_the_term_of_a_holder_whose_agent_leaves(
    server, name, own_server
):
    agent = own_server("consul", servers=0, join=[f"127.0.0.1:{server.lan}"])
    until(lambda: server.ask("GET", f"catalog/node/n{agent.port}")[1])
    one, two = agent.election(name, 3).store("one", now), server.election(name, 3)
    held = one.acquire(None, 5.0)
    server.ask("PUT", "catalog/deregister", {"Node": f"n{agent.port}"})  # as its leaving does
    assert server.ask("GET", f"session/info/{held.session}")[1] == []
    acquired(two.store("two", now))
    assert now() > held.sent + 3


def test_cons_09_the_session_has_no_health_checks(server, name):
    held = server.election(name, 5).store("me", now).acquire(None, 5.0)
    ((made,),) = (server.ask("GET", f"session/info/{held.session}")[1],)
    assert (made["NodeChecks"], made["ServiceChecks"], made.get("Checks")) == ([], None, None)
    assert (made["TTL"], made["LockDelay"], made["Behavior"]) == ("5000ms", 5 * 10**9, "release")


def test_cons_10_a_restart_starts_the_time_of_each_session_anew(server, name):
    one, two = (server.election(name, 2).store(candidate, now) for candidate in ("one", "two"))
    held = one.acquire(None, 5.0)
    server.kill()
    server.start()
    back = now()
    assert isinstance(one.renew(held.session, 5.0), float)
    assert isinstance(two.acquire(None, 5.0), Taken)
    until(lambda: isinstance(two.acquire(None, 5.0), Acquired))
    assert 3.9 < now() - back < 9


def test_cons_11_without_a_quorum_nobody_is_shown_as_the_holder(own_server, name):
    running = []
    for _ in range(3):
        join = [f"127.0.0.1:{one.lan}" for one in running]
        running.append(own_server("consul", servers=3, join=join))
    first = running[0]
    until(first.has_leader)
    urls = [one.url for one in running]
    store = Consul(name, urls, ttl=5).store("me", now)
    held = until(lambda: store.acquire(None, 5.0))
    until(lambda: first.ask("GET", f"kv/{name}?stale")[0] == 200)  # it has the key as well
    running[2].kill()
    running[1].kill()
    # The first one may have been the leader, and then it takes a moment to notice.
    until(lambda: not first.has_leader())
    store = Consul(name, first.url, ttl=5).store("me", now)
    with pytest.raises(StoreError):
        store.renew(held.session, 1.0)
    with pytest.raises(StoreError):
        store.holder(1.0)
    assert first.ask("GET", f"kv/{name}?stale")[1][0]["Session"] == held.session


# Options.


def test_the_next_agent_is_asked_when_one_does_not_answer(server, name):
    (nobody,) = free_ports(1)
    store = Consul(name, [f"127.0.0.1:{nobody}", server.url], ttl=1).store("me", now)
    assert isinstance(store.acquire(None, 5.0), Acquired)


def test_consuls_own_variables_are_enough(strict, name, monkeypatch):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", strict.https.replace("https://", "http://"))
    monkeypatch.setenv("CONSUL_HTTP_SSL", "true")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", strict.token)
    monkeypatch.setenv("CONSUL_CACERT", strict.signed)
    with pytest.raises(StoreError):  # no certificate of the client
        Consul(name).store("me", now).acquire(None, 5.0)
    monkeypatch.setenv("CONSUL_CLIENT_CERT", strict.signed)
    election = Consul(name)
    assert strict.token not in repr(election)
    assert isinstance(election.store("me", now).acquire(None, 5.0), Acquired)
    monkeypatch.setenv("CONSUL_TLS_SERVER_NAME", "server.dc1.consul")
    with pytest.raises(StoreError, match=r"not valid for 'server\.dc1\.consul'"):
        Consul(name).store("me", now).acquire(None, 5.0)


def test_a_setting_for_tls_that_would_have_no_effect_is_refused(monkeypatch):
    with pytest.raises(BadArgument, match="begin it with https://"):
        Consul("job", "127.0.0.1:1", ca="ca.pem")
    monkeypatch.setenv("CONSUL_CACERT", "ca.pem")
    assert Consul("job", "127.0.0.1:1").ca == "ca.pem"
    monkeypatch.delenv("CONSUL_CACERT")
    monkeypatch.setenv("CONSUL_CAPATH", "authorities")
    with pytest.raises(BadArgument, match=r"CONSUL_CAPATH.*CONSUL_CACERT"):
        Consul("job", "https://127.0.0.1:1")
    monkeypatch.setenv("CONSUL_HTTP_SSL", "yes")
    with pytest.raises(BadArgument, match="CONSUL_HTTP_SSL='yes': expected true or false"):
        Consul("job")


def test_a_token_file_is_read_again_when_its_token_is_refused(strict, name, monkeypatch, tmp_path):
    rights = f'key "{name}" {{ policy = "write" }} session_prefix "" {{ policy = "write" }}'
    file, first = tmp_path / "token", token_for(strict, rights)
    file.write_text(f"\ufeff{first}\r\n")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN_FILE", str(file))
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", UNKNOWN)  # the file comes first
    store = strict.election(name, 10).store("me", now)
    held = store.acquire(None, 5.0)
    accessor = strict.ask("GET", "acl/token/self", token=first)[1]["AccessorID"]
    assert strict.ask("DELETE", f"acl/token/{accessor}", token=strict.token) == (200, True)
    file.write_text(token_for(strict, rights))
    assert isinstance(store.renew(held.session, 5.0), float)


def test_an_agent_is_reached_by_its_unix_socket(name, monkeypatch):
    with tempfile.TemporaryDirectory() as directory:  # pytest's are too long for a socket
        address = f"unix://{directory}/consul.sock"
        agent = consul.Server(Path(directory), addresses={"http": f"127.0.0.1 {address}"})
        try:
            monkeypatch.setenv("CONSUL_HTTP_ADDR", address)
            assert acquired(Consul(name).store("me", now)).token == key(agent, name)["ModifyIndex"]
        finally:
            agent.close()


def test_a_namespace_is_named_in_every_request(server, name, monkeypatch):
    """So are a partition and a login. Only Consul Enterprise or a proxy would notice them."""
    monkeypatch.setenv("CONSUL_NAMESPACE", "blue")
    monkeypatch.setenv("CONSUL_PARTITION", "east")
    monkeypatch.setenv("CONSUL_HTTP_AUTH", "me:pw")
    store, asked = Consul(name, server.url, ttl=1).store("me", now), []
    ask, scope = store.api.http.ask, "ns=blue&partition=east"

    def record(method, path, timeout, body, headers):
        asked.append((path, body))
        assert headers == {"Authorization": f"Basic {b64encode(b'me:pw').decode()}"}
        return ask(method, path.replace(scope, ""), timeout, _without_scope(body), headers)

    store.api.http.ask = record
    held = store.acquire(None, 5.0)
    store.renew(held.session, 5.0)
    store.release(held.session, 5.0)
    assert len(asked) == 7
    assert all(scope in path for path, _ in asked)
    steps = [step for path, body in asked if "/txn" in path for step in body]
    assert [(one["KV"]["Namespace"], one["KV"]["Partition"]) for one in steps] == [
        ("blue", "east")
    ] * 3


def _without_scope(body):
    if not isinstance(body, list):
        return body
    scope = ("Namespace", "Partition")
    return [{"KV": {k: v for k, v in step["KV"].items() if k not in scope}} for step in body]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"name": "/warmer"}, "expected a key such as 'jobs/warmer'"),
        ({"name": ""}, "expected a str as name"),
        ({"ttl": 0.5}, "expected at least 1 seconds"),
        ({"endpoints": "unix://consul.sock"}, "expected a URL such as http://10.0.0.1:8500"),
        ({"endpoints": []}, "expected at least one URL"),
        ({"endpoints": 8500}, "expected URLs"),
        ({"token": 5}, "expected a str of one line"),
        ({"token": "two\nlines"}, r"token=\.\.\.\): expected a str of one line"),
        ({"endpoints": "https://127.0.0.1", "ca": "/none.pem"}, "there is no such file"),
    ],
)
def test_options_that_cannot_work_are_refused(options, expected):
    with pytest.raises(BadArgument, match=expected):
        Consul(**{"name": "warmer", **options})
