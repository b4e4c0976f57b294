"""What a stored key has begun gets done exactly once, through deploys, kills and outages."""

import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from otpy import NotHandled
from otpy.testing import eventually
from tests.across.drills import task_shop
from tests.across.drills.key_databases import DATABASES, database
from tests.across.drills.task_shop import PATIENT, POPULAR
from tests.helpers.waiting import until

# The clients' functions, with the word that shows each in a log.
REQUESTS = {
    task_shop.transfer: "debit",
    task_shop.order: "placed",
    task_shop.question: "question",
    task_shop.code: "expired",
}


def deploy(d, seconds):
    d.deploy(2, between=seconds)


def restart_all(d, seconds):
    d.restart(None, seconds)


def outage(d, seconds):
    d.restart_store(2 * seconds)


def kill(d, seconds):
    for host in "bc":
        d.kill(host, seconds)
        d.settle()


def kill_in_outage(d, seconds):
    def during():
        end = time.monotonic() + seconds
        eventually(lambda: time.monotonic() > end, PATIENT)  # unsaved changes pile up
        d.kill("a")

    d.restart_store(during)


# Kills come first, because the tasks that they interrupt wait for 10 seconds.
FAULTS = (kill_in_outage, kill, outage, deploy, restart_all)


def finished_logs(d):
    """Wait until no row has a task and all issued codes are gone; return the logs by key."""

    def logs():
        rows = d.call("a", task_shop.rows, timeout=PATIENT)
        assert not {key: tasks for key, (_, tasks) in rows.items() if tasks}
        assert not [key for key, (log, _) in rows.items() if key[0] == "Code" and log]
        return {key: log for key, (log, _) in rows.items()}

    return until(logs, PATIENT)


def audit(logs, *drills):
    """Check the logs against each other and the records; return the numbers for each word."""
    entries = Counter(entry for log in logs.values() for entry in log)
    assert [entry for entry, count in entries.items() if count > 1] == []
    done = defaultdict(set)
    for word, number in entries:
        done[word].add(number)

    assert done["debit"] == done["credit"]
    for sender in range(POPULAR):
        sent = [number for word, number in logs.get(("Account", sender), ()) if word == "debit"]
        for receiver in range(POPULAR):
            log = logs.get(("Account", receiver), ())
            received = [number for word, number in log if word == "credit" and number in sent]
            assert received == sorted(received, key=sent.index)

    charges = {(one.key, one.details["id"]) for d in drills for one in d.records("charged")}
    assert sorted(number for number, _ in charges) == sorted(done["paid"])
    assert done["placed"] == done["reserved"] == done["paid"]

    # A new key saves its first state before a call with an id. If the caller is killed before it
    # can repeat a failed call, that row stays. But a code that has expired must not come back.
    blank = {number for cls, number in logs if cls == "Code"}
    print(f"{len(blank)} codes were created but never issued")
    assert blank.isdisjoint(done["expired"])

    assert done["question"] == done["answer"]
    heard = [one.details["line"] for d in drills for one in d.records("heard")]
    assert heard
    for chat, position, word, number in heard:
        assert logs["Chat", chat][position] == (word, number)
    return done


def run(drill, folder, name, faults, seconds, clients=3):
    with database(name, folder) as (store, url):
        env = {"STORE": url, "TAKEOVER": 2 * seconds}
        d = drill(task_shop.children, env=env, store=store, min_nodes=3, new_names=True)
        start = partial(d.clients, interval=0.4, timeout=PATIENT, refusals=[NotHandled])
        traffic = {function: start(function, clients) for function in REQUESTS}
        for fault in faults:
            fault(d, seconds)
            d.settle()
        for one in traffic.values():
            one.stop()

        logs = finished_logs(d)
        done = audit(logs, d)
        print(f"{len(d.records('charged')) - len(done['paid'])} charges were repeated")
        for function, word in REQUESTS.items():
            tally = traffic[function].count(done[word])
            print(tally)
            assert tally.lost == tally.doubled == tally.unexpected == []
            d.call("b", task_shop.repeat, function, sorted(done[word])[::8], timeout=PATIENT)
        assert finished_logs(d) == logs
        assert d.exits == []


@pytest.mark.parametrize("name", DATABASES)
@pytest.mark.parametrize("clients", [1, pytest.param(3, marks=pytest.mark.full_run)])
def test_begun_work_gets_done_through_all_faults(drill, tmp_path, name, clients):
    run(drill, tmp_path, name, FAULTS, seconds=0.3, clients=clients)


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", DATABASES)
def test_begun_work_gets_done_without_the_help_of_a_later_fault(drill, tmp_path, name, fault):
    run(drill, tmp_path, name, [fault], seconds=2.5)


@pytest.mark.parametrize(
    "name", [pytest.param(x, marks=() if x == "postgres" else pytest.mark.long) for x in DATABASES]
)
@pytest.mark.parametrize("count", [12, pytest.param(30, marks=pytest.mark.full_run)])
def test_two_programs_without_a_cluster_handle_the_same_requests_once(drill, tmp_path, name, count):
    numbers = [*range(count)]
    with database(name, tmp_path) as (store, url), ThreadPoolExecutor(8) as threads:
        env = {"STORE": url, "TAKEOVER": 1.0}
        both = [drill(task_shop.children, 1, env=env, store=store) for _ in range(2)]
        calls = [
            threads.submit(d.call, "a", task_shop.repeat, function, numbers, timeout=PATIENT)
            for function in REQUESTS
            for d in both
        ]
        for call in calls:
            call.result()
        done = audit(finished_logs(both[0]), *both)
        for word in REQUESTS.values():
            assert sorted(done[word]) == numbers
        for d in both:
            assert d.call("a", "otpy.node:list_") == []
            d.stop()
            assert d.exits == []
