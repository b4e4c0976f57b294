"""Who gets into a cluster: those who can write to its table, and have its cookie."""

import re

import pytest

import otpy
from tests.helpers.waiting import until
from tests.joining.hosts.checks import LS, NEVER_GIVE_UP, formed, job_starts
from tests.joining.hosts.database import PASSWORD

pytestmark = pytest.mark.linux

COOKIE = "the cookie of production"
REFUSAL = "its key is not in the table otpy_nodes"


def test_a_copy_of_the_database_with_fresh_rows_makes_another_cluster(network, database):
    production = network.host().service(database.url).started()
    database.copy_to("staging")
    database.keep_fresh(production.host, "staging")
    staging = [host.service(database.url_of(database="staging")) for host in network.hosts(2)]
    production.await_log(REFUSAL)
    database.let_age(production.host, "staging")

    formed(*staging)
    assert job_starts(*staging) == 1
    assert "is up" not in production.log
    assert production.problems() == {}
    until(lambda: not any(one.problems() for one in staging))


def test_a_name_separates_two_applications_in_one_database(network, database):
    here, there = network.hosts(2)
    shop = here.service(database.url).started()
    blogs = [
        host.service(database.url, NEVER_GIVE_UP, OTPY_CLUSTER_NAME="blog")
        for host in (here, there)
    ]
    formed(*blogs)
    assert "is up" not in shop.log
    assert job_starts(shop) == job_starts(*blogs) == 1


def test_a_role_that_only_reads_stays_out(network, database):
    service = network.host().service(database.url).started()
    database.add_role("reader")
    database.sql("GRANT SELECT ON otpy_nodes TO reader")
    laptop = network.host()

    command = laptop.otpy(database.url_of("reader"), *LS)
    assert command.wait() != 0
    assert "permission denied" in command.log
    assert service.name not in command.log

    unlisted = laptop.script(database.url_of("reader"), "skip_the_row")
    service.await_log(REFUSAL)
    unlisted.proceed()
    assert "it sees []" in unlisted.output()
    assert "is up" not in service.log


def test_a_laptop_with_the_url_and_a_cookie_of_its_own_neither_joins_nor_runs(network, database):
    first = network.host().service(database.url, OTPY_COOKIE=COOKIE)
    second = network.host().service(database.url, OTPY_COOKIE=f"{COOKIE}\n")
    formed(first, second)
    laptop = network.host()
    service = laptop.service(database.url)
    assert service.wait() == 3
    assert "the same OTPY_COOKIE" in service.log
    command = laptop.otpy(database.url, "eval", first.name, "6 * 7000")
    assert command.wait() != 0
    assert "it has another cookie" in command.log
    assert job_starts(first, second) == 1
    assert COOKIE not in "".join(database.sql("SELECT otpy_nodes::text FROM otpy_nodes"))


def test_two_nodes_with_one_name_are_reported(network, database):
    host = network.host()
    twins = [host.service(database.url, f"--name=app@{host.address}") for _ in range(2)]
    for twin in twins:
        assert "two nodes have the same name" in twin.await_problem("cluster_apart")


@pytest.mark.parametrize(
    ("right", "wrong", "cause"),
    [
        (PASSWORD, f"not-{PASSWORD}", "password authentication failed"),
        ("verify-full", "disable", "no pg_hba.conf entry"),
    ],
    ids=["password", "tls"],
)
def test_a_node_that_the_database_refuses_does_not_start(network, database, right, wrong, cause):
    service = network.host().service(database.url.replace(right, wrong))
    assert service.wait() == 3
    assert cause in service.log
    assert "OTPY_CLUSTER" in service.log
    assert PASSWORD not in service.log


def test_a_role_that_cannot_create_the_table_joins_after_the_sql_of_its_error(network, database):
    database.add_role("plain")
    database.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT CREATE ON SCHEMA public TO app")
    here, there = network.hosts(2)
    refused = here.service(database.url_of("plain"))
    assert refused.wait() == 3
    assert PASSWORD not in refused.log

    grant, create = re.search(r"(GRANT .*?;) Its owner can run:(.*)", refused.log).groups()
    database.sql(f"SET ROLE app; {create} {grant.replace('your_role', 'plain')}")
    formed(here.service(database.url_of("plain")), there.service(database.url))


def test_the_table_is_closed_to_a_public_api_and_hidden_from_alembic(network, database):
    from alembic.autogenerate import compare_metadata
    from alembic.migration import MigrationContext
    from sqlalchemy import MetaData, NullPool, create_engine

    database.add_role("anon")
    database.sql("ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON TABLES TO anon")
    network.host().service(database.url).started()
    has_any = "SELECT has_table_privilege('anon', 'otpy_nodes', 'SELECT, INSERT, UPDATE, DELETE')"
    assert database.sql(has_any) == [False]

    def changes(**options):
        url = database.operator_url().replace("postgresql:", "postgresql+psycopg:")
        with create_engine(url, poolclass=NullPool).connect() as connection:
            context = MigrationContext.configure(connection, opts=options)
            return [change[0] for change in compare_metadata(context, MetaData())]

    no_plugin = {"autogenerate_plugins": ["alembic.autogenerate.*", "~alembic.autogenerate.otpy"]}
    assert changes() == []
    assert changes(**no_plugin) == ["remove_table"]
    assert changes(**no_plugin, include_name=otpy.alembic_filter) == []
