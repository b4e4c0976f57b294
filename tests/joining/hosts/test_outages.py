"""The table only adds connections: a cluster outlives its database."""

import pytest

from tests.helpers.waiting import until
from tests.joining.hosts.checks import LS, formed, job_starts, shown_by
from tests.joining.hosts.database import PASSWORD

pytestmark = pytest.mark.linux


def test_a_dropped_table_comes_back(network, database):
    services = [host.service(database.url) for host in network.hosts(2)]
    names = formed(*services)
    database.sql("DROP TABLE otpy_nodes")
    until(lambda: database.names() == names)
    assert not any("is down" in one.log for one in services)


def test_connections_outlive_the_database_and_a_new_node_waits_for_it(network, database):
    old = [host.service(database.url) for host in network.hosts(2)]
    formed(*old)
    database.stop()
    for service in old:
        assert "Its connections stay up" in service.await_problem("cluster_table")
    new = network.host().service(database.url)
    new.await_log("the node waits for the cluster's database")
    assert new.reports() == []

    database.start()
    services = [*old, new]
    formed(*services)
    until(lambda: not any(one.problems() for one in services))
    assert job_starts(*services) == 1
    for service in services:
        assert "is down" not in service.log
        assert PASSWORD not in service.log


def test_connections_are_made_again_without_the_database(network, database):
    first, *others = [host.service(database.url) for host in network.hosts(3)]
    formed(first, *others)
    database.stop()
    first.await_problem("cluster_table")
    earlier = len(first.log)
    (first.folder / "disconnect").touch()
    until(lambda: all(f"{other.name} is up" in first.log[earlier:] for other in others))
    formed(first, *others)


@pytest.mark.usefixtures("nftables")
def test_a_node_that_has_lost_the_database_is_shown_and_meets_a_new_one(network, database):
    leader = network.host().service(database.url).started()
    other = network.host().service(database.url)
    names = formed(leader, other)
    leader.host.drop("tcp sport 5432")
    leader.await_problem("cluster_table")
    laptop = network.host()
    assert shown_by(laptop.otpy(database.url, *LS), exit_code=1) == names

    database.sql(f"DELETE FROM otpy_nodes WHERE name = '{leader.name}'")
    new = network.host().service(database.url)
    names = formed(leader, other, new)
    assert job_starts(leader, other, new) == 1
    assert shown_by(laptop.otpy(database.url, *LS), exit_code=1) == names
    assert leader.name not in database.names()
