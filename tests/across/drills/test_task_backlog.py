"""Tasks whose keys have stopped while they wait for room are not forgotten when nodes change."""

from functools import partial

from otpy import NotHandled
from otpy.testing import eventually
from tests.across.drills import newsletters
from tests.across.drills.key_databases import database
from tests.across.drills.newsletters import CONCURRENCY, PATIENT, READERS
from tests.helpers.waiting import until


def test_a_backlog_drains_through_a_kill_and_a_deploy(drill, tmp_path):
    with database("postgres", tmp_path) as (store, url):
        env = {"STORE": url, "SHARED": "{shared}"}
        d = drill(newsletters.children, 2, env=env, store=store, min_nodes=2, new_names=True)
        call = partial(d.call, "a", timeout=PATIENT)
        call(newsletters.send_newsletter)
        until(lambda: call(newsletters.running_keys) == 2 * CONCURRENCY, PATIENT)
        clients = d.clients(
            newsletters.pay, 2, interval=0.2, timeout=PATIENT, refusals=[NotHandled]
        )
        until(lambda: any(call(newsletters.logs)), PATIENT)  # a payment has passed all mails

        (d.shared / "part 0").touch()
        d.kill("b")
        d.settle()
        (d.shared / "part 1").touch()
        d.deploy(2)
        d.settle()
        (d.shared / "part 2").touch()
        eventually(lambda: len({one.key for one in d.records("mail")}) == READERS, PATIENT)
        clients.stop()
        until(lambda: not call(newsletters.pending), PATIENT)

        logs = call(newsletters.logs)
        assert [log.count("mailed") for log in logs] == [1] * READERS
        assert max(one.details["at_once"] for one in d.records("mail")) == CONCURRENCY
        tally = clients.count([result for log in logs for result in log if result != "mailed"])
        assert tally.lost == tally.doubled == tally.unexpected == []
        assert d.exits == []
