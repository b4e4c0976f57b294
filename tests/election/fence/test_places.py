"""The fence finds the connections that lead to its database, and leaves the others alone."""

from contextlib import closing

import pytest
from sqlalchemy import text

from otpy.election import LeaseLost
from tests.election.fence.shop import INSERT, Shop, inside, turn_off_watches, write
from tests.helpers.servers.postgres import Pooler, Server

LACKS = "lacks a right that the fence needs"


def scalar(engine, *statements):
    with engine.begin() as connection:
        return [connection.execute(text(one)) for one in statements][-1].scalar()


def test_another_database_of_the_server_is_left_alone(shop):
    shop.server.sql("CREATE DATABASE reports")
    engine, old = shop.engine(url=shop.server.url(database="reports")), shop.leader()
    shop.successor()
    assert inside(old, scalar, engine, "CREATE TABLE n AS SELECT 7", "SELECT * FROM n") == 7


def test_another_server_with_the_same_names_is_left_alone(shop):
    with closing(Server()) as server, closing(Shop(server)) as other:
        other.name = shop.name
        other.leader()
        old = shop.leader()
        shop.successor()
        inside(old, write, other.engine())
        assert other.invoices() == 1


def test_the_fence_finds_its_server_again_after_a_restart(shop):
    old = shop.leader()
    shop.server.sql("CHECKPOINT")
    shop.server.kill()
    shop.server.start()
    shop.expire()
    with pytest.raises(LeaseLost):
        inside(old, write, shop.engine())


def test_a_replica_is_left_alone(shop):
    old = shop.leader()
    with closing(Server(source=shop.server, settings=shop.server.settings)) as replica:
        shop.successor()
        engine = shop.engine(url=replica.url())
        assert inside(old, scalar, engine, "SELECT count(*) FROM invoice") == 0


def test_a_connection_to_a_replica_is_fenced_after_its_promotion(node, monkeypatch):
    turn_off_watches(monkeypatch)
    with closing(Server()) as primary, closing(Shop(primary)) as shop:
        servers = [primary]
        chosen = shop.election(lambda: servers[-1].url())
        first = shop.leader(chosen)
        with closing(Server(source=primary)) as replica:
            engine = shop.engine(url=replica.url(), pool_size=1)
            inside(first, scalar, engine, "SELECT 1")
            primary.kill()
            replica.sql("SELECT pg_promote()")
            servers.append(replica)
            shop.server = replica
            shop.expire()
            second = shop.leader(chosen)
            shop.expire()
            with pytest.raises(LeaseLost):
                inside(second, write, engine)
            shop.close()
        primary.start()
        shop.server = primary


def test_a_pooler_under_another_address_leads_to_the_same_database(shop):
    with closing(Pooler(shop.server)) as pooler:
        engine = shop.engine(url=pooler.url(), connect_args={"prepare_threshold": None})
        old = shop.leader()
        inside(old, write, engine)
        shop.successor()
        with pytest.raises(LeaseLost):
            inside(old, write, engine)
    assert shop.invoices() == 1


def test_a_role_that_the_transaction_has_assumed_needs_no_right_and_stays(shop):
    shop.server.sql("CREATE ROLE tenant")
    engine, old = shop.engine(), shop.leader()
    statements = ("SET LOCAL ROLE tenant", INSERT, "SELECT current_user")
    assert inside(old, scalar, engine, *statements) == "tenant"
    assert inside(old, scalar, engine, "SELECT current_user") == "postgres"
    shop.successor()
    with pytest.raises(LeaseLost):
        inside(old, scalar, engine, *statements)
    assert shop.invoices() == 1


@pytest.mark.parametrize("level", ["READ COMMITTED", "AUTOCOMMIT"])
def test_a_role_that_cannot_read_the_leases_is_fenced_all_the_same(shop, level):
    shop.server.sql(f'CREATE ROLE "{level}" LOGIN')
    engine = shop.engine(url=shop.server.url(level.replace(" ", "%20")), isolation_level=level)
    old = shop.leader()
    inside(old, write, engine)
    shop.successor()
    with pytest.raises(LeaseLost):
        inside(old, write, engine)
    assert shop.invoices() == 1


def start_follower(url):
    from otpy import election, gen_server
    from tests.election.fence.shop import TTL, Job

    gen_server.start(
        type("Billing", (Job,), {}, election=election.in_database("rights", url, TTL)), None
    )


def serve_request(url):
    from sqlalchemy import create_engine

    engine = create_engine(url.replace("postgresql", "postgresql+psycopg"))
    write(engine)
    write(engine)
    engine.dispose()


def test_a_follower_names_the_missing_rights_at_an_engines_first_connection(shop, cluster):
    sql, url = shop.server.sql, shop.server.url
    sql("CREATE ROLE keeper LOGIN; CREATE ROLE web LOGIN")
    shop.leader(shop.election(name="rights"))
    sql("GRANT ALL ON otpy_elections, otpy_election_tokens TO keeper")
    one = cluster(1)
    one.call("a", start_follower, url("keeper"))
    one.call("a", serve_request, url("web"))
    assert one.logs("a").count(LACKS) == 1
    grants = one.logs("a").partition("must run: ")[2].partition("\n")[0]
    assert 'TO "web"' in grants
    assert 'pg_signal_backend TO "keeper"' in grants
    sql(grants)
    one.call("a", serve_request, url("web"))
    assert one.logs("a").count(LACKS) == 1
    assert shop.invoices() == 4
