"""No short task runs twice in a rolling deploy of three nodes with PostgreSQL."""

import pytest

from otpy import NotHandled
from otpy.testing import eventually
from tests.across.drills import welcome_mails
from tests.across.drills.key_databases import database
from tests.across.drills.welcome_mails import PATIENT
from tests.helpers.waiting import until


@pytest.mark.parametrize(
    ("mails", "seconds"),
    [
        pytest.param(15, 0.4, id="short"),  # a busy machine prolongs the tasks
        pytest.param(175, 1.0, id="long", marks=pytest.mark.long),
    ],
)
def test_a_deploy_sends_no_mail_twice(drill, tmp_path, mails, seconds):
    def await_more_mails():
        wanted = len(d.records("mail")) + mails
        eventually(lambda: len(d.records("mail")) >= wanted, PATIENT)

    with database("postgres", tmp_path) as (store, url):
        env = {"STORE": url, "MAIL_TIME": seconds}
        d = drill(welcome_mails.children, env=env, store=store, min_nodes=3, new_names=True)
        clients = d.clients(
            welcome_mails.welcome, 3, interval=0.1, timeout=PATIENT, refusals=[NotHandled]
        )
        await_more_mails()
        d.deploy(2, between=await_more_mails)
        clients.stop()
        until(lambda: not d.call("a", welcome_mails.has_tasks, timeout=PATIENT), PATIENT)
        sent = d.call("a", welcome_mails.sent, timeout=PATIENT)
        attempts = [one.key for one in d.records("mail")]
        print(f"{len(attempts) - len(sent)} of {len(sent)} mails were sent twice")
        tally = clients.count(sent)
        assert tally.lost == tally.doubled == tally.unexpected == []
        assert sorted(attempts) == sorted(sent)
