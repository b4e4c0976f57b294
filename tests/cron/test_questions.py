"""What a node tells the observer about its entries, and what it does on its behalf."""

import pytest

from otpy import process, sys
from otpy._inspection.answers import Subjects
from tests.cron.virtual import HOUR, World, at

pytestmark = pytest.mark.usefixtures("quiet_log")


@pytest.fixture
def world():
    """A node whose entry "mail" has failed once, and which has a stored entry "report"."""
    errors = [OSError("no server")]

    def mail():
        process.sleep(2.0)
        if errors:
            raise errors.pop()

    world = World()
    world.start([("1 * * * *", mail, {"name": "mail"})], jobs={"export": lambda: None})
    world.ask("add", "report", "export", every=HOUR)
    world.until("2026-01-01T00:01:10")
    return world


def ask(world, question, *args, cron="otpy_cron", **options):
    node = world.sim.nodes["a@sim"]
    return world.sim.run(
        lambda: node.own(Subjects).questions[question](node, cron, *args, **options)
    )


def entry(world, name):
    (found,) = ask(world, "cron", entry=name)["items"]
    return found


def test_the_overview_has_the_job_the_next_slot_and_the_runs_of_each_entry(world):
    mail, report = ask(world, "cron")["items"]
    assert (mail["job"], report["job"]) == (None, "export()")
    assert mail["next"] == at("2026-01-01T01:01:00").isoformat()
    began = pytest.approx(at("2026-01-01T00:01:00").timestamp(), abs=0.5)
    assert mail["runs"] == [{"state": "failed", "at": began, "seconds": pytest.approx(2, abs=0.5)}]
    assert ask(world, "cron", match="rep")["items"] == [report]


def test_a_single_entry_has_the_details_of_its_runs(world):
    (run,) = entry(world, "mail")["runs"]
    assert (run["attempt"], run["node"], "no server" in run["reason"]) == (1, "a@sim", True)
    assert ask(world, "cron", entry="unknown") == {"items": [], "total": 0}


def test_an_entry_shows_its_error_until_a_later_run_has_succeeded(world):
    assert ask(world, "cron_action", "mail", "run") == {"failed": None}
    world.let_pass(1.0)
    assert "no server" in entry(world, "mail")["error"]
    world.let_pass(5.0)
    assert entry(world, "mail")["error"] is None


def test_an_entry_is_paused_and_resumed(world):
    for action, paused in (("pause", True), ("resume", False)):
        ask(world, "cron_action", "mail", action)
        assert entry(world, "mail")["paused"] is paused


def test_a_question_that_fails_says_why(world):
    assert "unknown" in ask(world, "cron_action", "unknown", "run")["failed"]
    assert "expected one of" in ask(world, "cron_action", "mail", "delete")["failed"]
    assert ask(world, "cron", cron="other") == {"error": "its Cron has ended"}
    world.sim.run(sys.suspend, "otpy_cron")
    assert ask(world, "cron") == {"error": "its Cron has not answered in time"}


def test_the_names_of_a_node_include_its_entries_which_nobody_leads(world):
    listing = world.sim.nodes["a@sim"].listings["cron"]
    (mail,) = listing(False)
    assert (mail["last"][11:16], mail["next"][11:16], mail["running"]) == ("00:01", "01:01", 0)
    assert list(listing(True)) == []


def test_the_names_of_a_node_do_not_include_the_entries_of_a_cron_that_has_ended(world):
    uncollected = world.sim.run(sys.get_state, "otpy_cron")
    world.stop()
    assert list(uncollected.node.listings["cron"](False)) == []


def test_the_overview_counts_all_entries_and_has_unhealthy_stored_ones_first(world):
    world.ask("add", "weekly", "gone", every=HOUR, args=[1], kwargs={"to": "me", "password": "pw"})
    answer = ask(world, "cron")
    assert [one["name"] for one in answer["items"]] == ["mail", "weekly", "report"]
    assert answer["total"] == 3
    shown = answer["items"][1]["job"]
    assert shown.startswith("gone(1, to='me', password=")
    assert "pw" not in shown
