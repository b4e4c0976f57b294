"""The tests, for pytest-django. Jobs and servers have connections of their own, so tests commit."""

import json
from urllib.request import urlopen

import pytest

import otpy.django
from billing.models import Invoice, Subscription
from otpy import cron
from otpy.testing import eventually

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture
def tree(start_supervised):
    for child in otpy.django.children():
        start_supervised(child)


def test_a_view_schedules_the_end_of_a_trial(client):
    client.post("/subscribe/ada/14")
    assert [(one.name, one.args) for one in cron.find()] == [("trial ada", ["ada"])]


def test_customers_are_billed_and_mailed_after_their_trial(client, tree):
    client.post("/subscribe/bo/0")
    client.post("/subscribe/cy/14")
    assert len(cron.find()) == 2
    eventually(Subscription.objects.filter(in_trial=False).exists)
    run = cron.run_now("invoices")
    eventually(Invoice.objects.filter(mails=1).exists)
    assert [*Invoice.objects.values_list("subscription__customer", "run")] == [("bo", run)]
    assert client.get("/status").json() == {"billing": "done", "mails": 1}


def test_a_view_of_the_live_server_reaches_the_servers_of_the_test(live_server, tree):
    with urlopen(f"{live_server.url}/status") as response:
        assert json.load(response) == {"billing": None, "mails": 0}
