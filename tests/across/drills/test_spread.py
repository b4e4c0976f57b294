"""``spread=True`` on real nodes and databases. No two terms of a partition ever overlap.

``tests/election/test_spread.py`` tests the decisions in simulations, where times are exact.
"""

from contextlib import ExitStack, closing
from uuid import uuid4

import pytest

from tests.across.drills.spreading import WAIT, Hosts
from tests.election.partitions import OTHER_KINDS
from tests.helpers import releases
from tests.helpers.waiting import until

pytestmark = pytest.mark.linux
SHORT_TTL = 2.0  # seconds; for the drills that wait for leases to expire
each_database = pytest.mark.parametrize("kind", ["postgres", "mariadb"])


class Database:
    """An empty database on a shared server."""

    def __init__(self, server, kind):
        self.server, self.name = server, f"spread_{uuid4().hex}"
        server.sql(f"CREATE DATABASE {self.name}")
        if kind == "postgres":
            self.url, engine, user = server.url(database=self.name), "postgresql", "postgres"
        else:
            self.url, engine, user = server.url_of("root", self.name), "mysql", "root"
        self.for_django = {
            "ENGINE": f"django.db.backends.{engine}",
            "NAME": self.name,
            "USER": user,
            "HOST": "127.0.0.1",
            "PORT": server.port,
        }

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)


@pytest.fixture
def database(database_servers, kind):
    return Database(database_servers(kind), kind)


@pytest.fixture
def make_hosts(tmp_path):
    with ExitStack() as stack:
        made = []

        def make(count, **settings):
            made.append(stack.enter_context(closing(Hosts(tmp_path, count, **settings))))
            return made[-1]

        yield make
        for hosts in made:
            print(*(node.text for node in hosts.nodes.values()))
            assert hosts.witness.overlaps() == []


@each_database
def test_32_partitions_are_even_after_a_start_and_after_a_rolling_deploy(make_hosts, database):
    hosts = make_hosts(32, url=database.url, spread=True, lone=2, ttl=WAIT)
    hosts.start("a")
    hosts.become_even()
    hosts.start("b")
    hosts.become_even()
    hosts.start("c")
    hosts.become_even()
    assert hosts.witness.count_moves() <= 16 + 10 + 10  # the last ten in case the machine stalls
    assert hosts.witness.count_terms("lone") == 2
    for host in "abc":
        log = hosts.stop(host)
        assert "Traceback" not in log
        assert "asks for no more" not in log
        hosts.start(host)
    hosts.become_even()
    assert sorted(hosts.witness.shares().values()) == [10, 11, 11]
    assert all(term.has_ended for *past, _ in hosts.witness.histories().values() for term in past)


@each_database
def test_partitions_are_even_after_freezes_and_a_kill(make_hosts, database):
    hosts = make_hosts(12, url=database.url, by_function=True, spread=True, ttl=SHORT_TTL)
    hosts.start("ab")
    hosts.become_even()
    hosts.start("c")
    until(lambda: hosts.witness.shares()["c"], WAIT)  # it still bids for the rest of its share
    hosts.freeze("c")
    hosts.become_even("ab")
    hosts.resume("c")
    hosts.become_even()
    hosts.freeze("a")
    hosts.become_even("bc")
    hosts.resume("a")
    hosts.kill("b")
    hosts.become_even()


@pytest.mark.parametrize("kind", ["postgres"])
def test_the_work_returns_from_a_broken_node_in_another_schema(make_hosts, database):
    database.sql("CREATE SCHEMA jobs")
    hosts = make_hosts(6, url=database.url, spread=True, schema="jobs", ttl=WAIT)
    hosts.start("a")
    hosts.become_even()
    hosts.start("b", is_broken=True)
    hosts.nodes["b"].prints("asks for no more elections")
    hosts.become_even("a")
    hosts.start("c")
    hosts.become_even("ac")
    assert hosts.witness.count_moves() == 3
    tables = "SELECT schemaname FROM pg_tables WHERE tablename = 'otpy_elections'"
    assert database.sql(tables) == [("jobs",)]


@each_database
def test_the_elections_spread_in_a_deploy_and_a_rollback(make_hosts, database, tmp_path_factory):
    old = releases.home_of(releases.LATEST, tmp_path_factory)
    hosts = make_hosts(4, url=database.url, spread=True, ttl=WAIT)
    hosts.start("o", release=old)
    hosts.become_even()
    hosts.start("a")  # the released node makes way for the bids of this one
    hosts.become_even()
    hosts.stop("o")
    hosts.become_even()
    hosts.start("p", release=old)  # and the other way round
    hosts.become_even()


@each_database
def test_the_elections_of_django_spread(make_hosts, database):
    pytest.importorskip("django")
    hosts = make_hosts(6, database=database.for_django, spread=True, lone=2, ttl=WAIT)
    hosts.start("a")
    hosts.become_even()
    hosts.start("b")
    hosts.become_even()
    assert hosts.witness.count_moves() == 3
    assert hosts.witness.count_terms("lone") == 2


@each_database
def test_the_elections_of_django_share_their_connections(make_hosts, database, kind):
    pytest.importorskip("django")
    hosts = make_hosts(20, database=database.for_django)
    hosts.start("a")
    hosts.become_even()
    sessions = {
        "postgres": f"pg_stat_activity WHERE datname = '{database.name}'",
        "mariadb": f"information_schema.processlist WHERE db = '{database.name}'",
    }
    ((count,),) = database.server.sql(f"SELECT count(*) FROM {sessions[kind]}")
    assert 1 <= count <= 4


@pytest.mark.parametrize("kind", ["postgres"])
@pytest.mark.parametrize("child", OTHER_KINDS)
def test_every_kind_of_child_makes_way_long_before_its_lease_ends(make_hosts, database, child):
    hosts = make_hosts(2, url=database.url, kinds=[child], spread=True, ttl=10 * WAIT)
    hosts.start("a")
    hosts.become_even()
    hosts.start("b")
    hosts.become_even()
    assert hosts.witness.count_moves() == 1
