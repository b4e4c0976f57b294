"""The round trips that the fence adds, as counted on the network between driver and server."""

import select
import socket
import socketserver
import threading
from contextlib import nullcontext, suppress
from functools import partial
from itertools import product
from operator import sub

import pytest
from sqlalchemy import text

from otpy import election, gen_server
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, TTL, Clerk, Job, inside, leads

DRIVERS = ["psycopg", "psycopg2", "psycopg_async", "asyncpg"]
STATEMENTS = (1, 5)  # the lengths of the transactions
WARM_UP = 8  # statements after which a driver has connected, and has prepared what it wants to


class Relay(socketserver.ThreadingTCPServer):
    """Forwards connections to a port, and counts how often an answer follows a request."""

    daemon_threads = True

    def __init__(self, target):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.target = target
        self.port = self.server_address[1]
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        self.round_trips = 0

    def finish_request(self, client, _address):
        has_asked = False
        with socket.create_connection(("127.0.0.1", self.target)) as server, suppress(OSError):
            while True:
                (source, *_), _, _ = select.select([client, server], [], [])
                if not (data := source.recv(1 << 16)):
                    return
                if has_asked and source is server:
                    self.round_trips += 1
                has_asked = source is client
                (server if has_asked else client).sendall(data)

    def count(self, write):
        """Return the round trips of ``write(statements)`` for each of ``STATEMENTS``."""
        write(WARM_UP)
        counts = []
        for statements in STATEMENTS:
            before = self.round_trips
            write(statements)
            counts.append(self.round_trips - before)
            assert counts[-1] >= statements
        return counts

    def added(self, write, job, stranger):
        """Return how many more round trips ``write`` takes in a job than in another server."""
        plain = self.count(partial(write, stranger))
        return [*map(sub, self.count(partial(write, job)), plain)]


@pytest.fixture
def relay(postgres):
    with Relay(postgres.port) as made:
        serving = threading.Thread(target=made.serve_forever, args=(0.01,))
        serving.start()
        yield made
        made.shutdown()
        serving.join()


def expected(is_in_term, has_autocommit=False, added=2):
    if not is_in_term:
        return [0 for _ in STATEMENTS]
    return [added * statements if has_autocommit else 1 for statements in STATEMENTS]


def leader_or_follower(shop, is_in_term):
    leader = shop.leader()
    return leader if is_in_term else shop.candidate()


def write_with_engine(engine, statements):
    with engine.begin() as connection:
        for _ in range(statements):
            connection.execute(text(INSERT))


in_and_outside_terms = pytest.mark.parametrize("is_in_term", [True, False], ids=["term", "no_term"])


@in_and_outside_terms
@pytest.mark.parametrize("isolation", ["READ COMMITTED", "AUTOCOMMIT"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_the_round_trips_of_an_engine(relay, shop, driver, isolation, is_in_term):
    engine = shop.engine(driver, relay.url, isolation_level=isolation)

    def write(job, statements):
        inside(job, write_with_engine, engine, statements)

    stranger = shop.stranger()
    alone = relay.count(partial(write, stranger))
    added = relay.added(write, leader_or_follower(shop, is_in_term), stranger)
    assert added == expected(is_in_term, isolation == "AUTOCOMMIT", 3 if driver == "asyncpg" else 2)
    assert relay.count(partial(write, stranger)) == alone


@in_and_outside_terms
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_the_round_trips_of_a_plain_connection(relay, shop, driver, is_in_term):
    connection = shop.closing(pytest.importorskip(driver).connect(relay.url))

    def write(statements):
        election.fence(connection)
        with connection.cursor() as cursor:
            for _ in range(statements):
                cursor.execute(INSERT)
        connection.commit()

    job = leader_or_follower(shop, is_in_term)
    added = relay.added(lambda job, count: inside(job, write, count), job, shop.stranger())
    assert added == expected(is_in_term)


def test_without_asyncpgs_caches_the_fence_costs_as_much_as_any_other_statement(relay, shop):
    """The driver then needs further round trips to prepare each statement."""
    uncached = {"statement_cache_size": 0, "prepared_statement_cache_size": 0}
    engine = shop.engine("asyncpg", relay.url, connect_args=uncached)
    plain = partial(inside, shop.stranger(), write_with_engine, engine)
    with_one_more = relay.count(lambda statements: plain(statements + 1))
    assert relay.count(partial(inside, shop.leader(), write_with_engine, engine)) == with_one_more


def start_django(port, url):
    """Set Django up on a node, and return a leader, a follower and another server."""
    import django
    from django.conf import settings

    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": port}
    database |= {"NAME": "postgres", "USER": "postgres", "CONN_MAX_AGE": None}
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["otpy.django"])
    django.setup()

    class Billing(Job, election=election.in_database("django", url, TTL)):
        pass

    leader = gen_server.start(Billing, None)
    eventually(lambda: leads(leader), 30)
    return leader, gen_server.start(Billing, None), gen_server.start(Clerk, None)


def write_with_django(has_autocommit, job, statements):
    from django.db import connection, transaction

    def write():
        block = nullcontext() if has_autocommit else transaction.atomic()
        with block, connection.cursor() as cursor:
            for _ in range(statements):
                cursor.execute(INSERT)

    inside(job, write)


def test_the_round_trips_of_django(relay, shop, cluster):
    pytest.importorskip("django")
    nodes = cluster(1)  # Django's settings belong to a whole OS process
    call = partial(nodes.call, "a")
    leader, follower, stranger = call(start_django, relay.port, shop.server.url())
    for job, has_autocommit in product((leader, follower), (False, True)):
        added = relay.added(partial(call, write_with_django, has_autocommit), job, stranger)
        assert added == expected(job == leader, has_autocommit)
