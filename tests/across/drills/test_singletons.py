"""A ``Global`` name and a ``Leader`` through a deploy and an outage, while clients call them."""

import pytest

from otpy.testing import eventually
from tests.helpers.waiting import until

WAIT = 90.0  # seconds
OTHER_STORES = ("redis", "valkey", "mariadb", "mysql")


@pytest.fixture
def election(request, own_server):
    """The variables for an election in another store than the application's database."""
    return {"ELECTION": own_server(request.param).url} if request.param else {}


@pytest.mark.parametrize(
    ("count", "interval", "seconds", "election"),
    [
        pytest.param(4, 0.1, None, None, id="short"),
        pytest.param(50, 0.02, 30.0, None, marks=pytest.mark.long, id="long"),
        *(pytest.param(4, 0.02, None, one, marks=pytest.mark.long, id=one) for one in OTHER_STORES),
    ],
    indirect=["election"],
)
def test_a_deploy_fails_no_call_and_an_outage_ends_no_node(
    store, election, drill, count, interval, seconds
):
    from tests.across.drills import singletons

    def written():
        return [int(row[0]) for row in store.server.sql("SELECT number FROM orders")]

    def until_every_node_reports_it():
        eventually(lambda: all("times in a row" in d.logs(host) for host in d.hosts), WAIT)
        until(lambda: "has failed" in " ".join(d.problems()), WAIT)

    def start_clients():
        return d.clients(singletons.order, count, interval=interval, timeout=WAIT)

    store.server.sql(singletons.TABLE)
    env = {"ADDRESS": "{store}", **election}
    d = drill(singletons.children, env=env, store=store, new_names=True)
    orders = start_clients()
    d.deploy(2)
    d.settle()
    orders.stop()
    orders.count(written()).check()

    orders, pids = start_clients(), [d.pid(host) for host in d.hosts]
    d.restart_store(seconds or until_every_node_reports_it)
    d.settle()
    until(lambda: "restarting" not in d.otpy("tree").stdout, WAIT)
    orders.stop()
    tally = orders.count(written())
    tally.check(failed=None)
    assert [one.answer for one in tally.failed if "psycopg" not in one.answer] == []
    assert [d.pid(host) for host in d.hosts] == pids
    assert d.otpy("tree").stdout.count("singletons.Writer") >= 3
