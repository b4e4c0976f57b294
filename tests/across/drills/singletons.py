"""The application of the drills of singletons: servers that each keep one database connection.

None of them catches an error or connects again by itself.
"""

import os

import psycopg

from otpy import GenServer, Global, Leader, Ok, Postgres, Reply, gen_server, process, self_pid
from otpy import election as elections

URL = f"postgresql://postgres@{os.environ.get('ADDRESS')}/postgres"
ELECTION_URL = os.environ.get("ELECTION", URL)
STORES = {"postgresql": Postgres, "redis": elections.Redis, "mysql": elections.MySQL}
ELECTION = STORES[ELECTION_URL.partition(":")[0]]("orders", ELECTION_URL, ttl=5)
TABLE = "CREATE TABLE orders (number bigint)"
TIMEOUT = 60.0  # seconds
BACKOFF = (0.1, 2.0)


class Writer(GenServer, backoff=BACKOFF):
    """It runs on every node, and uses its connection all the time."""

    def init(self, arg):
        process.send(self_pid(), "poll")
        return Ok(psycopg.connect(URL, autocommit=True))

    def handle_info(self, message, connection):
        connection.execute("SELECT 1")
        process.send_after(self_pid(), "poll", 0.2)

    def handle_call(self, number, from_, connection):
        connection.execute("INSERT INTO orders VALUES (%s)", [number])
        return Reply(None)


class Named(Writer):
    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg, name=Global("orders"))


class Elected(Writer, Leader, election=ELECTION):
    pass


def children():
    return [Writer, Named, Elected]


def order(number):
    if number % 2:
        gen_server.call(Global("orders"), number, TIMEOUT, wait=True)
    else:
        elections.call(ELECTION, number, TIMEOUT)
