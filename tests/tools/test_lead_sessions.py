"""A new leader ends the statement that the command of a killed one has left in PostgreSQL."""

import pytest

from tests.helpers.programs import PYTHON
from tests.helpers.waiting import until

pytestmark = pytest.mark.linux

SLEEP = "SELECT pg_sleep(600)"
RUNNING = f"SELECT application_name FROM pg_stat_activity WHERE query = '{SLEEP}'"
ASKS = """
import os, sys, psycopg
with psycopg.connect(os.environ["URL"], autocommit=True) as db:
    print("found", [name.split()[-1] for name, in db.execute(sys.argv[1])], flush=True)
"""


@pytest.mark.parametrize("once", [["--once"], []], ids=["once", "service"])
def test_a_successor_does_not_begin_beside_the_statement_of_a_killed_command(hosts, servers, once):
    server = servers("postgres")
    hosts.elect_in(server)

    def lead(host, election, statement):
        words = [election, *once, "--ttl=2", "--", PYTHON, "-c", ASKS, statement]
        return hosts.lead(host, *words, variables={"URL": hosts.url, "PGAPPNAME": host})

    first = lead("a", "migration", SLEEP)
    lead("other", "report", SLEEP)
    try:
        until(lambda: len(server.sql(RUNNING)) == 2)
        first.process.kill()
        assert "found ['other']" in lead("b", "migration", RUNNING).prints("found").text
    finally:
        server.sql(RUNNING.replace("application_name", "pg_terminate_backend(pid)"))
