"""A process for each key through deploys, outages of the database and kills, under traffic.

The long form has 1,000 keys and 50 clients that never pause.
"""

import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from otpy import NotHandled
from otpy.testing import eventually
from tests.across.drills.key_databases import DATABASES, database
from tests.across.drills.key_shop.store import TABLE

RELEASES = [Path(__file__).parent / "key_shop" / f"release_{number}" for number in (1, 2)]
PATIENT = 120.0  # seconds; for a busy machine


@dataclass(frozen=True)
class Form:
    keys: int
    clients: int
    interval: float  # seconds between two requests of a client
    outage: float  # seconds for which the database is away
    takeover_after: float
    kills: str  # the hosts


SHORT, LONG = Form(60, 9, 0.05, 0.0, 1.0, "a"), Form(1000, 50, 0.0, 30.0, 5.0, "abc")


def in_each_store(usual):
    """Run a drill with its usual way of saving, and on request also with each ``store=``."""
    cases = [
        pytest.param(
            form,
            saving,
            id=f"{size}-{saving}",
            marks=() if (form, saving) == (SHORT, usual) else pytest.mark.long,
        )
        for size, form in (("short", SHORT), ("long", LONG))
        for saving in (usual, *DATABASES)
    ]
    return pytest.mark.parametrize(("form", "saving"), cases, indirect=["saving"])


@pytest.fixture
def saving(request, tmp_path):
    """The drill's store, and the variables that tell the shop how to save."""
    if request.param == "unsaved":
        yield None, {}
    elif request.param == "callbacks":
        with database("postgres", tmp_path) as (store, url):
            store.server.sql(TABLE)
            yield store, {"URL": url}
    else:
        with database(request.param, tmp_path) as (store, url):
            yield store, {"STORE": url}


def open_shop(drill, form, saving, is_orderly=False):
    """Start the shop and its clients; return when every key has a process."""
    store, variables = saving
    env = {"KEYS": form.keys, "TAKEOVER": form.takeover_after, **variables}
    if is_orderly:  # a kill may lose a cast
        env["CASTS"] = "yes"
    d = drill(
        "key_shop:children", releases=RELEASES, env=env, store=store, min_nodes=3, new_names=True
    )
    clients = d.clients(
        "key_shop:request",
        form.clients,
        interval=form.interval,
        timeout=PATIENT,
        refusals=[] if is_orderly else [NotHandled],
    )
    clients.wait(form.keys, PATIENT)
    return d, clients


def count(d, clients):
    clients.stop()
    tally = clients.count(d.call("a", "key_shop:numbers", timeout=PATIENT))
    print(tally)
    return tally


@in_each_store("unsaved")
def test_a_deploy_to_changed_classes_and_back_loses_nothing_and_fails_no_call(drill, form, saving):
    d, clients = open_shop(drill, form, saving, is_orderly=True)
    d.deploy(2)
    d.settle()
    d.roll_back()
    d.settle()
    count(d, clients).check()
    texts = [one.text for one in d.notices() if "fsync = off" not in one.text]
    assert not [text for text in texts if "the horde carts" in text]


@in_each_store("callbacks")
def test_every_node_and_child_outlasts_an_outage_of_the_database(drill, form, saving):
    d, clients = open_shop(drill, form, saving)

    def outage():
        eventually(lambda: any("the store fails" in one.text for one in d.notices()), PATIENT)
        time.sleep(form.outage)

    d.restart_store(outage)
    d.settle()
    assert d.call("a", "tests.across.drills.key_shop.store:running") == form.keys
    count(d, clients).check(named="the store fails")


@in_each_store("callbacks")
def test_a_kill_loses_nothing_that_was_saved(drill, form, saving):
    d, clients = open_shop(drill, form, saving)
    for host in form.kills:
        d.kill(host, lambda: clients.wait(form.keys, PATIENT))
        d.settle()
    count(d, clients).check(failed=None)
    failures = {str(one.answer) for one in clients.requests if one.outcome != "answered"}
    # The other failures are those of clients whose own node was killed.
    assert all("MaybeHandled" in text or "noconnection" in text for text in failures), failures
