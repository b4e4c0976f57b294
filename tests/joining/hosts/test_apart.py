"""Hosts that reach the database but not each other, as on Heroku and Cloud Run."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.across.docs.output import shows
from tests.helpers.waiting import until
from tests.joining.hosts.checks import NEVER_GIVE_UP, formed, job_starts
from tests.joining.hosts.network import WEB_PORT

pytestmark = pytest.mark.linux

OPS_PORT = 9000
OPS = f"--ops=127.0.0.1:{OPS_PORT}"


@pytest.fixture
def dynos(network, nftables):
    hosts = network.hosts(2)
    for host in hosts:
        host.open_only(WEB_PORT)
    return hosts


def start_web_servers(dynos, cluster, database):
    servers = [host.uvicorn(cluster, STORE=database.url) for host in dynos]
    for server in servers:
        until(server.started().host.serves)
    return servers


def write_in_turns(dynos):
    for host in dynos * 3:
        host.request("POST", "/add/1")


def slots_of(*services):
    return [slot for one in services for slot in re.findall(r"the slot <(.*?)> runs", one.log)]


def test_a_service_out_of_reach_fails_the_probe_but_a_script_does_not(network, database, dynos):
    laptop, walled = dynos
    laptop.script(database.url, "stay").await_log("the script runs")
    (script,) = database.names()
    service = network.host().service(database.url, NEVER_GIVE_UP, OPS).started()
    assert service.host.request("GET", "/problemz", OPS_PORT) == (200, "ok\n")

    # The script has been out of reach for longer, so its report would not come after this one.
    apart = walled.service(database.url)
    text = service.await_problem("cluster_apart")
    assert apart.name in text
    shows("apart", text)
    assert "OTPY_CLUSTER=none" in text
    assert 'cluster="none"' in text
    assert script in database.names()
    assert script not in text + service.log
    status, reason = service.host.request("GET", "/problemz", OPS_PORT)
    assert status == 503
    assert "cluster_apart" in reason


def test_with_the_url_web_servers_report_each_other_and_their_writes(database, dynos):
    servers = start_web_servers(dynos, database.url, database)
    for server in servers:
        server.await_problem("cluster_apart")

    def notice_the_other_writer():
        write_in_turns(dynos)
        return any("horde_other_writer" in server.problems() for server in servers)

    until(notice_the_other_writer)


def test_with_none_simultaneous_writes_with_ids_count_once(database, dynos):
    servers = start_web_servers(dynos, "none", database)

    def add(number):
        return dynos[number % 2].request("POST", "/add/1", key=f"request-{number}")

    with ThreadPoolExecutor(8) as clients:
        answers = list(clients.map(add, range(200)))
    assert set(answers) == {(200, str(count)) for count in range(1, 201)}
    assert dynos[1].request("POST", "/add/1", key="request-0") == answers[0]
    assert [host.request("POST", "/add/0") for host in dynos] == [(200, "200")] * 2
    assert [server.problems() for server in servers] == [{}, {}]
    assert database.names() == set()


def test_with_none_an_election_and_a_shared_ledger_do_their_work_once(database, dynos):
    services = [
        host.service("none", OPS, children="scheduled:children", STORE=database.url)
        for host in dynos
    ]
    for service in services:
        formed(service)
    earlier = len(slots_of(*services))
    until(lambda: len(slots_of(*services)) >= earlier + 3)
    for service in services:
        assert service.host.request("GET", "/problemz", OPS_PORT) == (200, "ok\n")
        assert job_starts(service) == 1

    (leader,) = until(lambda: [one for one in services if "the elected child starts" in one.log])
    (standby,) = [one for one in services if one is not leader]
    leader.stop()
    standby.await_log("the elected child starts")
    earlier = len(slots_of(standby))
    until(lambda: len(slots_of(standby)) > earlier)
    slots = slots_of(*services)
    assert len(slots) == len(set(slots))
