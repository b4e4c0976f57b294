"""Cron on a ledger in a Raft cluster: the tests of each ledger, and three nodes."""

from contextlib import closing

import pytest

from otpy import gen_server, process, ra
from otpy.cron import Cron, RaftLedger
from otpy.cron._machines.raft_ledger import KEPT_TRANSACTIONS
from otpy.cron._scheduler import LAST_SECOND
from otpy.cron._urls import open_database
from otpy.ra._requests import store_errors
from otpy.terms.errors import StoreError
from otpy.testing import eventually
from otpy.testing.suites import LedgerSuite
from tests.cron.running import RARELY, database, ended, next_slot, start  # noqa: F401 - fixtures
from tests.cron.stored_suite import (  # noqa: F401 - tests of every ledger
    test_a_poll_and_a_question_do_not_wait_for_the_lock,
    test_a_program_without_cron_adds_entries_and_reads_their_runs,
    test_a_slot_keeps_its_definition_through_a_restart,
    test_a_stored_entry_is_paused_replaced_and_removed,
    test_a_stored_entry_outlives_a_restart,
    test_an_entry_whose_job_no_node_has_is_reported_and_waits,
    test_entries_that_are_over_are_deleted_with_their_runs,
    test_stored_entries_are_found_by_name,
)
from tests.helpers.nodes import cluster  # noqa: F401 - a fixture


@pytest.fixture
def ledger(node, start_supervised):
    """A cluster of one member, on the node of the test."""
    start_supervised(ra.child_spec(ra.MemoryStore()))
    ra.start_cluster("cron", RaftLedger, [node.name])
    return "raft"


class TestRaft(LedgerSuite):
    has_transactions = False


def put(database, value, fails=False):  # noqa: F811
    """Set a number in a transaction; return the rows before."""
    with database.transaction() as made:
        rows = made.rows("SELECT value FROM otpy_cron_number")
        made.change("INSERT OR REPLACE INTO otpy_cron_number VALUES ('x', ?)", value)
        if fails:
            raise LookupError
    return rows


def test_a_transaction_that_raises_changes_nothing_and_frees_the_ledger(database):  # noqa: F811
    other = database.again()
    with pytest.raises(LookupError):
        put(database, 7, fails=True)
    assert put(other, 1) == []
    assert put(database, 2) == [(1,)]
    assert put(other, 3) == [(2,)]
    other.close()


def test_a_node_without_a_member_hears_what_is_missing(node):
    with pytest.raises(StoreError, match=r"'cron'.*no member: see ra.start_cluster"):
        open_database("raft").open()


def test_a_ledger_without_a_majority_says_so(ledger, node):
    with pytest.raises(StoreError, match=r"^no majority of the Raft cluster 'cron' answers$"):  # noqa: SIM117
        with store_errors("cron"):
            raise ra.MaybeDone({node.name: "no_quorum"})


def test_the_text_of_a_failed_command_is_not_taken_for_a_reason():
    with pytest.raises(StoreError, match=r"^the Raft cluster 'cron': KeyError: noproc$"):  # noqa: SIM117
        with store_errors("cron"):
            raise ra.CommandFailed("KeyError: noproc")


def test_a_stop_without_jobs_waits_only_briefly_for_a_ledger_out_of_reach(ledger, monkeypatch):
    timeouts, send = [], ra.process_command

    def noted(*given, timeout=None):
        timeouts.append(timeout)
        return send(*given, timeout=timeout)

    monkeypatch.setattr(ra, "process_command", noted)
    # Not under a supervisor, whose next ``Cron`` would send requests too.
    pid = gen_server.start(Cron, {"crontab": [(RARELY, print, {"name": "job"})], "ledger": ledger})
    gen_server.stop(pid)
    assert timeouts[0] > timeouts[-1] == LAST_SECOND


def test_each_slot_runs_once_though_the_leader_dies(cluster, tmp_path):  # noqa: F811
    cluster.start("abc")
    with cluster.nodes["c"].attached() as me:

        def job(slot):
            process.send(me, ("ran", slot.at))  # a whole slot cannot leave its node

        crontab = [("* * * * * *", job, {"name": "job"})]
        options = {"crontab": crontab, "ledger": "raft", "claim_time": 3.0}
        for short, node in cluster.nodes.items():
            with node.attached():
                ra.start(tmp_path / short)
        ra.start_cluster("cron", RaftLedger, [node.name for node in cluster.nodes.values()])
        for node in cluster.nodes.values():
            with node.attached():
                gen_server.start(Cron, options)
        slots = [next_slot() for _ in range(3)]
        leader = ra.lookup_leader("cron")
        assert leader == "a@127.0.0.1"
        cluster.nodes["a"].stop()
        eventually(lambda: ra.lookup_leader("cron") not in (None, leader))
        slots += [next_slot() for _ in range(4)]
    assert len(set(slots)) == len(slots)


def test_a_commit_that_arrives_late_does_not_pass_for_a_later_one(database, monkeypatch):  # noqa: F811
    send, late = ra.process_command, []

    def unanswered(name, command, timeout):
        if command[0] == "commit":
            late.append(command)
            raise ra.MaybeDone("timeout")
        return send(name, command, timeout=timeout)

    with monkeypatch.context() as patched:
        patched.setattr(ra, "process_command", unanswered)
        with pytest.raises(StoreError):
            put(database, 1)
    with database.transaction():
        assert send("cron", late[0]).reply == "lost"
    assert put(database, 2) == []


def test_a_copy_that_falls_behind_again_is_brought_up_to_date(database, monkeypatch):  # noqa: F811
    query, other, counts = ra.consistent_query, database.again(), [KEPT_TRANSACTIONS + 1]
    with other.transaction() as made:
        made.change("INSERT INTO otpy_cron_number VALUES ('gone', 0)")

    def slow(*given, **options):
        answer = query(*given, **options)
        for value in range(counts.pop() if counts else 0):
            put(other, value)
            with other.transaction() as made:
                made.change("DELETE FROM otpy_cron_number WHERE name = 'gone'")
        return answer

    monkeypatch.setattr(ra, "consistent_query", slow)
    with closing(database.again()) as new:
        assert put(new, 0) == [(KEPT_TRANSACTIONS,)]
    other.close()
