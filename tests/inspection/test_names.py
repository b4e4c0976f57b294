"""Whatever has a name in the cluster is listed by its node (CLI-14)."""

import json
from datetime import datetime
from functools import partial

import pytest

from otpy import (
    ChildSpec,
    Cron,
    GenServer,
    Global,
    Leader,
    Node,
    Ok,
    Pg,
    Presence,
    PubSub,
    ets,
    gen_server,
    global_,
    pg,
    presence,
    process,
    pubsub,
    ra,
    self_pid,
    start_mesh,
    supervisor,
)
from otpy._distribution.memory import Network
from otpy._inspection.details import details
from otpy._inspection.merging import merged_names
from otpy._inspection.names import names
from otpy._inspection.overview import overview
from otpy.cron import MemoryLedger
from otpy.election import Memory, MemoryServer
from otpy.ets import Table
from otpy.horde import dynamic_supervisor, registry
from otpy.testing import eventually
from otpy.tools.look.names import _disputed
from tests.ra.machines import Counter

NAME = "a@127.0.0.1"


class Job(GenServer):
    def init(self, arg, /):
        return Ok(arg)


class Candidate(Leader, election=Memory("warmer", MemoryServer(), ttl=60.0)):
    def init(self, arg, /):
        return Ok(arg)


@pytest.fixture
def node(tmp_path):
    with Node(NAME) as made, made.attached():
        start_mesh(made, network=Network())
        global_.start(made, state_dir=tmp_path)
        yield made


def start_global():
    return gen_server.start(Job, None, name=Global("prices"))


def start_lease():
    return gen_server.start(Job, None, name=Global("invoices", quorum=[NAME]))


def start_election():
    return gen_server.start(Candidate, None)


def start_group():
    pg.start_link()
    pg.join("workers", [gen_server.start(Job, None) for _ in range(3)])


def start_horde():
    registry.start_link(name="names")
    dynamic_supervisor.start_link(name="jobs")
    dynamic_supervisor.start_child("jobs", (Job, None))


def start_registry():
    registry.start_link(name="names")
    registry.register("names", "key", "value")


def start_raft():
    ra.start(ra.MemoryStore())
    ra.start_cluster("counter", Counter, [NAME])


def start_table():
    Table.start_link({"name": "visits"})
    ets.insert("visits", [("a", 1), ("b", 2)])


def start_pubsub():
    PubSub.start_link({"name": "chat"})
    pubsub.subscribe("chat", "garden")
    pubsub.subscribe("chat", "kitchen")


def start_presence():
    Presence.start_link({"name": "users"})
    presence.track("users", self_pid(), "garden", "ann", None)


def start_cron():
    Cron.start_link({"crontab": [("0 9 * * *", do_nothing)], "ledger": MemoryLedger()})


def do_nothing():
    """The job."""


KINDS = {
    "global": (start_global, "prices", {"leads": True, "node": NAME}),
    "lease": (start_lease, "invoices", {"leads": True, "node": NAME}),
    "memory": (start_election, "warmer", {"leads": True, "token": 1, "silent": False}),
    "pg": (start_group, "workers", {"leads": False, "members": 3, "here": 3}),
    "horde": (start_horde, "jobs", {"members": [NAME], "children": 1, "here": 1}),
    "registry": (start_registry, "names", {"members": [NAME], "names": 1}),
    "raft": (start_raft, "counter", {"leads": True, "role": "leader", "members": [NAME]}),
    "table": (start_table, "visits", {"rows": 2, "type": "set", "access": "public"}),
    "pubsub": (start_pubsub, "chat", {"subscribers": 1, "topics": 2}),
    "presence": (start_presence, "users", {"entries": 1, "here": 1, "topics": 1}),
    "cron": (start_cron, "do_nothing", {"schedule": "0 9 * * *", "paused": False, "running": 0}),
}


@pytest.mark.parametrize("kind", KINDS)
def test_cli_14_each_kind_of_name_is_listed(node, kind):
    start, name, wanted = KINDS[kind]
    assert names(node, kind=kind)["items"] == []
    pid = start()

    def found():
        items = names(node, kind=kind, match=f"*{name}")["items"]
        return items if items and wanted.items() <= items[0].items() else None

    (item,) = eventually(found)
    json.dumps(item, allow_nan=False)
    assert {"name", "kind", "holder", "class", "node", "leads", "seconds", "token"} <= set(item)
    if pid is not None:
        assert item["holder"] == f"{NAME}.{pid.number}"
        assert 0 <= item["seconds"] < 60
    assert (item["name"] in overview(node)["leads"]) is item["leads"]
    assert names(node)["failed"] == {}


def test_cli_13_the_owner_of_a_table_is_found_by_its_name_and_shows_all_its_tables(node):
    start_table()
    about = details(node, "visits")["process"]
    assert (about["class"], about["name"]) == ("Table", "visits")
    assert process.whereis("visits") is None
    assert about["tables"] == [{"name": "visits", "rows": 2, "type": "set", "access": "public"}]

    def own_two():
        ets.new("own", type="bag")
        ets.new("own", access="private")
        process.receive()

    pid = process.spawn(own_two)
    own = eventually(lambda: details(node, f"{NAME}.{pid.number}")["process"]["tables"][1:])
    assert own == [{"name": "own", "rows": 0, "type": "set", "access": "private"}]


@pytest.mark.parametrize(
    ("start", "name", "state"),
    [
        (start_pubsub, "chat", "topics: 2, subscribers: 1"),
        (start_presence, "users", "topics: 1, entries: 1, of this node: 1"),
    ],
)
def test_cli_13_the_server_of_a_pubsub_or_tracker_shows_how_many_use_it(node, start, name, state):
    start()
    assert details(node, name)["process"]["state"] == state


def test_cli_14_the_groups_of_otpys_own_servers_are_not_listed(node):
    start_pubsub()
    assert [one["kind"] for one in names(node)["items"]] == ["pubsub"]


class Boss(Leader, election=Pg("boss")):
    def init(self, arg, /):
        return Ok(arg)


def test_tel_02_a_term_without_an_end_has_no_seconds_left(node):
    gen_server.start(Boss, None)
    (elected,) = eventually(lambda: node.events.kept.since(event="elected"))
    assert elected.data["seconds_left"] is None


def test_cli_14_a_lease_has_its_fencing_token(node):
    start_lease()
    (item,) = names(node, kind="lease")["items"]
    assert item["token"] == global_.lease("invoices").token > 0


def test_cli_14_a_lease_without_a_majority_says_what_it_lacks(node):
    name = Global("billing", quorum=[NAME, "b@127.0.0.1", "c@127.0.0.1"])
    start = partial(gen_server.start_link, Job, None, name=name)
    supervisor.start_link([ChildSpec("billing", (start, ()))], strategy="one_for_one")
    items = merged_names([{"node": NAME, **names(node, kind="lease")}])
    assert _disputed(items) == ["Nobody leads billing: its quorum needs 2 nodes, and has 1."]


def test_cli_14_a_cron_entry_has_its_next_slot(node):
    start_cron()
    (item,) = eventually(lambda: names(node, kind="cron")["items"])
    assert datetime.fromisoformat(item["next"]).hour == 9
    assert item["last"] is None  # it has not run yet


def test_names_fit_a_part_or_a_pattern_and_are_cut(node):
    for number in range(20):
        pid = process.spawn(process.sleep, float("inf"), green=True)
        global_.register_name(f"job {number}", pid)
    assert names(node, match="job 1")["total"] == 11
    assert names(node, match="job 1*")["total"] == 11
    assert names(node, match="*1")["total"] == 2
    found = names(node, most=5)
    assert (found["total"], len(found["items"])) == (20, 5)


def test_a_listing_that_fails_hides_no_other(node):
    def broken(own):
        raise RuntimeError("it has just ended")

    node.listings = {"broken": broken, **node.listings}
    start_global()
    found = names(node)
    assert [one["name"] for one in found["items"]] == ["prices"]
    assert found["failed"] == {"broken": "RuntimeError: it has just ended"}
    assert overview(node)["leads"] == ["prices"]
