"""A node finds its own address; behind NAT or a firewall the user gives it."""

import json

import pytest

from tests.helpers import needs
from tests.helpers.servers import postgres
from tests.helpers.waiting import until
from tests.joining.hosts.checks import GAVE_UP, LS, address_in, formed, job_starts, shown_by
from tests.joining.hosts.database import AS_POSTGRES, PASSWORD

pytestmark = pytest.mark.linux

PORTS = "9100-9109"


def start_pooler(host, database):
    """Start PgBouncer on the loopback address of a host, and return its URL."""
    needs.server(postgres.NO_POOLER)
    users, settings = database.folder / "users", database.folder / "pgbouncer.ini"
    users.write_text(f'"app" "{PASSWORD}"\n')
    lines = [
        "[databases]",
        f"shop = host={database.host.address}",
        "[pgbouncer]",
        "listen_addr = 127.0.0.1",
        "listen_port = 6432",
        "unix_socket_dir =",
        "auth_type = scram-sha-256",
        f"auth_file = {users}",
        "server_tls_sslmode = verify-ca",
        f"server_tls_ca_file = {database.authorities}",
        "pool_mode = transaction",
        "default_pool_size = 1",
    ]
    settings.write_text("\n".join(lines))
    host.start(*AS_POSTGRES, postgres.PGBOUNCER, settings).await_log("process up")
    return f"postgresql://app:{PASSWORD}@127.0.0.1:6432/shop"


def two_workers(host, database, node):
    return host.gunicorn("--workers=2", OTPY_CLUSTER=database.url, NODE=json.dumps(node))


def ports_of(host, database):
    return sorted(database.sql(f"SELECT port FROM otpy_nodes WHERE host = '{host.address}'"))


def test_with_a_local_pooler_or_a_socket_file_the_default_route_counts(network, database):
    here, there = network.hosts(2)
    pooled = start_pooler(here, database)
    socket_file = f"postgresql://app:{PASSWORD}@/shop?host={database.folder}"
    services = [here.service(pooled), here.service(pooled), there.service(socket_file)]
    formed(*services)
    assert [address_in(one.name) for one in services] == [one.host.address for one in services]
    assert job_starts(*services) == 1


def test_nodes_with_ipv4_with_ipv6_and_on_fly_form_one_cluster(network, database):
    four, six, fly = network.hosts(3)
    for host in (four, six, fly, database.host):
        host.add_ipv6()
    names = formed(
        four.service(database.url),
        six.service(database.url_of(address=f"[{database.host.address6}]")),
        fly.service(database.url, FLY_PRIVATE_IP=fly.address6),
    )
    assert {address_in(name) for name in names} == {four.address, six.address6, fly.address6}


@pytest.mark.usefixtures("nftables")
def test_behind_nat_both_sides_report_it_and_their_remedy_works(network, database):
    outside = network.host().service(database.url).started()
    outer = network.host()
    container = network.container(outer, PORTS)
    inside = container.service(database.url)
    for service in (outside, inside):
        text = service.await_problem("cluster_apart")
        assert f"{outside.name} at {outside.host.address}:" in text
        assert f"{inside.name} at {container.address}:" in text
        assert "Behind NAT" in text
    assert GAVE_UP in inside.log
    assert job_starts(outside, inside) == 2

    inside.stop()
    remedy = [f"--name=app@{outer.address}", "--host=0.0.0.0", "--port=9100"]
    mapped = container.service(database.url, *remedy)
    formed(outside, mapped)
    until(lambda: outside.problems() == {})
    assert job_starts(mapped) == 0


@pytest.mark.usefixtures("nftables")
def test_web_workers_behind_nat_share_a_mapped_range_of_ports(network, database):
    outers = network.hosts(2)
    servers = []
    for outer in outers:
        node = {"name": f"web@{outer.address}", "host": "0.0.0.0", "port": 9100}
        servers.append(two_workers(network.container(outer, PORTS), database, node))
    formed(*servers, nodes=4)
    assert job_starts(*servers) == 1
    assert [ports_of(outer, database) for outer in outers] == [[9100, 9101]] * 2


@pytest.mark.usefixtures("nftables")
def test_workers_and_commands_keep_to_the_range_that_a_firewall_opens(network, database):
    web, worker, laptop = network.hosts(3)
    for host in (web, worker, laptop):
        host.open_only(PORTS)
    server = two_workers(web, database, {"name": "web", "port": 9100})
    service = worker.service(database.url, OTPY_PORT="9100")
    names = formed(server, service, nodes=3)
    assert job_starts(server, service) == 1
    assert ports_of(web, database) == [9100, 9101]
    for host in (web, laptop):
        assert shown_by(host.otpy(database.url, *LS, OTPY_PORT="9100")) == names

    outside_the_range = laptop.otpy(database.url, "ls", "--timeout=10")
    assert outside_the_range.wait() != 0
    assert "OTPY_PORT" in outside_the_range.log


def test_a_host_name_that_leads_to_loopback_is_refused_beside_another_host(network, database):
    here, there = network.hosts(2)
    # The resolver turns "127.1" into a loopback address, as it does a name in /etc/hosts.
    options = ["--host=127.1", "--sync-nodes-timeout=1"]
    alone = here.service(database.url, *options).started()
    formed(alone, here.service(database.url, "--host=127.1"))
    there.service(database.url, "--sync-nodes-timeout=1").started()
    refused = here.service(database.url, *options)
    assert refused.wait() != 0
    assert "its host name 127.1 resolves to a loopback address" in refused.log
