"""Raft refuses outdated nodes, and continues with the folders that they have written."""

import pytest

from otpy.distribution._outdated import refusal
from otpy.testing import eventually
from tests.helpers.releases import FOURTH, OUTDATED, SECOND, THIRD
from tests.ra.programs import NODES, Programs, programs  # noqa: F401 - a fixture

# ruff: noqa: F811

pytestmark = pytest.mark.full_run

A, B, C = NODES
SHOP = """
from dataclasses import dataclass
from unittest.mock import patch
from otpy import process, ra
from otpy.ra._requests import store_errors
from otpy.terms.errors import StoreError

@dataclass
class Order:
    number: int

class Shop(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, command, state):
        state.append(command)
        return state, len(state), [ra.ReleaseCursor()] if command.number == 1 else []

def paid(order):
    order.is_paid = True
    return order

def piped(member):
    ra.pipeline_command(member, Order(0), "tag")
    return process.receive(ra.Rejected, timeout=30.0).why

def pipe_before_connecting(member):
    with patch.multiple(ra, is_connected=lambda _: False, check_version=lambda _: None):
        ra.pipeline_command(member, Order(0))

def as_a_store(member):
    try:
        with store_errors("shop"):
            ra.process_command(member, Order(0), timeout=1.0)
    except StoreError as error:
        return str(error)

def in_a_batch(node, member):
    try:
        from otpy.ra._batcher import Batchers
    except ImportError:
        from otpy.ra._courier import Couriers as Batchers
    with patch.object(node.own(Batchers), "takes", lambda *_: True):
        ra.process_command(member, Order(0))
"""
NUMBERS = "[order.number for order in state]"
PROBLEM = "raft_member_outdated"
REFUSAL = refusal(B, "Raft")
CLUSTERS = {"a": "new", "b": "old"}


@pytest.fixture(scope="module", params=OUTDATED)
def pair(request, tmp_path_factory):
    """The node a of this version and an outdated b, each with a cluster of its own."""
    made = Programs(tmp_path_factory.mktemp("pair"), tmp_path_factory)
    try:
        for name, otpy in (("a", "current"), ("b", request.param)):
            made.start(name, SHOP, otpy)
            made.ask(name, f"ra.start_cluster({CLUSTERS[name]!r}, shop.Shop, [node.name])")
        eventually(lambda: made.ask("a", "list(node.peers)"))
        yield made
    finally:
        for name in list(made.running):
            made.stop(name, kill=True)


def assert_unharmed(pair):
    for name, cluster in CLUSTERS.items():
        metrics = pair.ask(name, f"ra.key_metrics({cluster!r})")
        assert (metrics["role"], metrics["last_index"]) == ("leader", 1)
        assert pair.metrics(name)["error"] == "NotDone"  # no member of "shop" was left behind
        assert "Traceback" not in pair.log(name)


@pytest.mark.parametrize(("caller", "other"), ["ab", "ba"])
@pytest.mark.parametrize(
    "call",
    [
        "ra.process_command({member}, shop.Order(0))",
        "ra.consistent_query({member}, len)",
        "ra.local_query({member}, len)",
        "ra.aux_command({member}, 1)",
        "ra.trigger_election({member})",
        "ra.force_delete_server({member})",
        "ra.delete_cluster({member})",
        "ra.add_member({own!r}, {other!r})",
        "ra.replace_member({own!r}, {other!r})",
        "ra.start_cluster('shop', shop.Shop, [node.name, {other!r}])",
        "shop.piped({member})",
        "shop.as_a_store({member})",
    ],
)
def test_a_request_between_the_versions_is_refused_and_changes_nothing(pair, caller, other, call):
    node, session = f"{other}@127.0.0.1", "node.connections.since"
    member, began = f"At({CLUSTERS[other]!r}, {node!r})", pair.ask("a", session)
    answer = pair.ask(caller, call.format(member=member, own=CLUSTERS[caller], other=node))
    assert REFUSAL in str(answer)
    assert pair.ask("a", session) == began
    assert_unharmed(pair)


@pytest.mark.parametrize(
    ("caller", "call"),
    [
        ("a", f"ra.cast_aux_command(At('old', {B!r}), 1)"),
        ("a", f"ra.transfer_leadership('new', {B!r})"),
        ("a", f"ra.leave_and_delete_server('new', {B!r})"),
        ("b", f"shop.in_a_batch(node, At('new', {A!r}))"),
    ],
)
def test_requests_that_take_other_ways_are_refused_too(pair, caller, call):
    assert REFUSAL in pair.ask(caller, call)["text"]
    assert_unharmed(pair)


@pytest.mark.parametrize("pair", [SECOND], indirect=True)  # later releases read and apply it
def test_a_command_that_leaves_before_the_version_is_known_stays_out_of_the_log(pair):
    pair.ask("a", f"shop.pipe_before_connecting(At('old', {B!r}))")
    eventually(lambda: "Piping" in pair.log("b"))
    assert_unharmed(pair)


def test_no_second_cluster_is_founded_beside_an_outdated_node(pair):
    joining = "ra.Joining(ra.ClusterSpec('old', shop.Shop, 1), b'')"
    assert REFUSAL in str(pair.ask("a", f"{joining}.step()"))


@pytest.mark.parametrize("pair", [THIRD], indirect=True)  # the first release with ``ClusterSpec``
def test_an_outdated_node_founds_no_second_cluster(pair):
    joining = "ra.Joining(ra.ClusterSpec('new', shop.Shop, 1), b'')"
    assert REFUSAL in str(pair.ask("b", f"{joining}.step()"))


@pytest.mark.parametrize(
    ("release", "following", "too_new"),
    [
        (SECOND, THIRD, "__import__('collections').deque()"),
        (THIRD, FOURTH, "range(3)"),
    ],
    ids=OUTDATED,
)
def test_nodes_that_skip_a_release_are_refused_and_can_go_to_it_with_their_folders(
    programs, release, following, too_new
):
    programs.start("abc", SHOP, release)
    programs.found()
    programs.command("a", "shop.Order(1)")
    programs.deploy("a", SHOP)
    eventually(lambda: REFUSAL in programs.problems("a", PROBLEM))
    before = programs.metrics("a")
    eventually(lambda: programs.query("b", NUMBERS) == [1])
    assert programs.command("b", "shop.Order(2)") == 2
    assert REFUSAL in programs.ask("a", "shop.as_a_store('shop')")
    assert "a majority is there" in programs.ask("a", "ra.force_shrink_to('shop')")["text"]
    after = programs.metrics("a")
    assert (after["leader"], after["last_index"]) == (None, before["last_index"])

    programs.deploy("c", SHOP)  # now the majority runs this version
    programs.awaits("a", [1, 2], NUMBERS)
    assert programs.command("a", "shop.paid(shop.Order(3))") == 3
    eventually(lambda: REFUSAL in programs.command("b", "shop.Order(0)")["text"])
    assert "until all members" in programs.command("a", too_new)["text"]

    for name in "ac":
        programs.deploy(name, SHOP, otpy=following)
    programs.awaits("b", [1, 2, 3], NUMBERS)
    programs.deploy("b", SHOP, otpy=following)
    eventually(lambda: [programs.metrics(name)["format"] for name in "abc"] == [2, 2, 2])
    for name in "abc":  # no member has got an attribute that the outdated one could not read
        programs.awaits(name, [{"number": one} for one in (1, 2, 3)], "[*map(vars, state)]")
    assert not any("Traceback" in programs.log(name) for name in "abc")


def test_a_member_counts_again_when_it_is_upgraded(programs):
    programs.start("ab", SHOP, THIRD)
    programs.found("ab")
    programs.deploy("a", SHOP)
    eventually(lambda: REFUSAL in programs.problems("a", PROBLEM))
    programs.deploy("b", SHOP, otpy=FOURTH)
    programs.awaits("a", [], NUMBERS)
    programs.lead("b")
    programs.ask("a", f"shop.pipe_before_connecting(At('shop', {B!r}))")
    programs.awaits("a", [0], NUMBERS)
    eventually(lambda: not programs.problems("a", PROBLEM))


@pytest.mark.parametrize("release", OUTDATED)
def test_a_cluster_that_was_stopped_with_unequal_logs_continues_on_this_version(programs, release):
    programs.start("abc", SHOP, release)
    programs.found()
    programs.command("a", "shop.Order(0)")
    programs.stop("c", kill=True)
    programs.command("a", "shop.Order(1)")
    eventually(lambda: all(programs.metrics(name)["snapshot_index"] for name in "ab"))
    once = "shop.Order(2), once=('me', 1)"
    assert programs.command("a", once) == 3
    programs.lead("a")
    programs.stop("b")  # which leaves a checkpoint
    programs.ask("a", "ra.process_command('shop', shop.Order(99), timeout=0.2)")  # uncommitted
    programs.stop("a", kill=True)

    programs.start("bc", SHOP)
    programs.awaits("c", [0, 1, 2], NUMBERS)
    assert programs.command("c", once) == 3
    assert programs.command("c", "shop.Order(3)") == 4
    assert programs.metrics("c")["format"] == (1 if release == SECOND else 2)
    programs.start("a", SHOP)
    eventually(lambda: [programs.metrics(name)["format"] for name in "abc"] == [2, 2, 2])
    for name in "abc":
        programs.awaits(name, [0, 1, 2, 3], NUMBERS)
        assert not programs.problems(name)
