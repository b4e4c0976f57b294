"""The steps for tables, ledgers and transactions in a database."""

import sqlite3
from contextlib import closing

import pytest

from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import step

CRON = """
import os

from otpy import Cron, cron, supervisor

def report(slot):
    pass

children = [(Cron, {"crontab": [("0 9 * * *", report)], "ledger": os.environ["URL"]})]

if __name__ == "__main__":
    supervisor.start_link(children)
    print("entries:", len(cron.entries()))
"""
LEADER = """
import os, threading

from otpy import Leader, election, supervisor

leads = threading.Event()

class Mailer(Leader, election=election.Postgres("mailer", os.environ["URL"]), every=60):
    def handle_tick(self, state):
        leads.set()

tree = supervisor.start_link([Mailer])
print("leads:", leads.wait(60))
supervisor.stop(tree)
"""
CART = """
import os

from otpy import GenServer, Ok, gen_server, horde, supervisor

class Cart(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items):
        items.append("tea")
        return len(items)

supervisor.start_link([horde.child_spec(name="shop", store=os.environ["URL"])])
print("items:", horde.call("shop", (Cart, 7), Cart.add()))
"""


def with_schema(postgres):
    """Return a new role that has a schema of its own."""
    role = postgres.role()
    postgres.sql(f"CREATE SCHEMA AUTHORIZATION {role}")
    return role


@pytest.mark.full_run
@step("search-path", error="already has the table")
def test_a_separate_application_has_a_search_path(release, postgres):
    shop, billing = with_schema(postgres), with_schema(postgres)
    release.runs(CART, prints="items: 1", URL=postgres.url(shop))
    release.breaks(CART, prints="items: 1", URL=postgres.url(billing))
    postgres.sql(f"ALTER ROLE {billing} SET search_path = {billing}, public")
    release.runs(CART, prints=f"items: {2 if release.is_old else 1}", URL=postgres.url(billing))


@pytest.mark.full_run
@step("second-table", warning="exists in the schema")
def test_the_roles_of_one_application_have_one_search_path(releases, postgres):
    old, new = releases
    web, worker = with_schema(postgres), with_schema(postgres)
    old.runs(LEADER, URL=postgres.url(web))
    # 0.9 makes a second table only if it does not see the first.
    postgres.sql(f"ALTER TABLE {web}.otpy_elections RENAME TO hidden")
    old.runs(LEADER, URL=postgres.url(worker))
    postgres.sql(f"ALTER TABLE {web}.hidden RENAME TO otpy_elections")
    old.runs(LEADER, URL=postgres.url(worker))
    assert "otpy_elections" not in new.runs(LEADER, URL=postgres.url(worker))

    postgres.sql(f"GRANT {web} TO {worker}; ALTER ROLE {worker} SET search_path = {web}")
    for release in releases:
        before = postgres.sql(f"SELECT last_value FROM {web}.otpy_election_tokens")
        release.runs(LEADER, prints="leads: True", URL=postgres.url(worker))
        assert postgres.sql(f"SELECT last_value FROM {web}.otpy_election_tokens") > before


@pytest.mark.full_run
@step(
    "missing-cron-table",
    error="lacks the right to create or use the table",
    warning="lacks the right to create or use the table",
)
def test_the_owner_creates_the_missing_table_of_cron(release, postgres):
    release.runs(CRON, URL=postgres.url())
    role = postgres.role()
    grant = f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
    postgres.sql(f"DROP TABLE otpy_cron_definition; {grant}")
    release.variables["URL"] = postgres.url(role)
    release.breaks(CRON, prints="entries: 1")

    script = release.runs(["-m", "otpy", "cron", "sql", "shop:children"])
    postgres.sql(script)
    assert "lacks the right" not in release.runs(CRON, prints="entries: 1")


@step(
    "damaged-ledger",
    error="so cron could repeat or miss a slot",
    warning="so cron may repeat or miss a slot",
)
def test_a_damaged_ledger_is_rebuilt(release):
    release.variables["URL"] = "sqlite:///cron.db"
    release.runs(CRON)
    file = release.folder / "cron.db"
    with closing(sqlite3.connect(file)) as database, database:
        columns = "name, slot, state, attempt, kept"
        database.execute(f"INSERT INTO otpy_cron_slot ({columns}) VALUES ('a', 'b', 'done', 1, 0)")
    file.write_bytes(file.read_bytes().replace(b"abdone", b"acdone"))
    release.breaks(CRON, prints="entries: 1")

    old, new = sqlite3.connect(file), sqlite3.connect(release.folder / "rebuilt.db")
    with closing(old), closing(new):
        new.executescript("\n".join(old.iterdump()))  # like .dump of the program sqlite3
    release.variables["URL"] = "sqlite:///rebuilt.db"
    assert "is damaged" not in release.runs(CRON, prints="entries: 1")


@pytest.mark.parametrize(
    "program", [CRON, edited(LEADER, ("Postgres", "Redis"))], ids=["cron", "election"]
)
@step("redis-eviction", error="it may evict otpy's keys", warning="it may evict otpy's keys")
def test_redis_evicts_none_of_the_keys(release, own_server, program):
    server = own_server("redis")
    release.variables["URL"] = server.url
    server.ask("CONFIG", "SET", "maxmemory", "50mb", "maxmemory-policy", "allkeys-lru")
    release.breaks(program)
    server.ask("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
    assert "evict" not in release.runs(program)


FENCED = """
import os, queue, time

import psycopg

from otpy import Leader, election, supervisor

connection, outcomes = psycopg.connect(os.environ["URL"]), queue.Queue()

def write():
    with connection.transaction():
        election.fence(connection)
        connection.execute("INSERT INTO mails VALUES (1)")

class Mailer(Leader, election=election.Postgres("mailer", os.environ["URL"]), every=60):
    def handle_tick(self, state):
        try:
            outcomes.put(write())
        except Exception as error:
            outcomes.put(error)

supervisor.start_link([Mailer])
if error := outcomes.get():
    raise error
print("has written", flush=True)
input()
"""
OTHER_ELECTION = ('"mailer"', '"first"')  # so that the next leader need not wait for this lease
FENCE = "        election.fence(connection)\n"


def has_written(release, postgres, program, *words):
    """Run a leader until it has written and has logged these words. Return its committed rows."""
    postgres.sql("DROP TABLE IF EXISTS mails; CREATE TABLE mails (id int)")
    release.start(program, URL=postgres.url()).prints("has written", *words).close()
    return postgres.sql("SELECT id FROM mails")


@step(
    "fence-at-module-level",
    error=("BadArgument", "covers only the present transaction"),
    warning="covers only the present transaction",
)
def test_a_connection_is_fenced_in_each_transaction(release, postgres):
    once = edited(FENCED, (FENCE, ""), ("def write", "election.fence(connection)\n\ndef write"))
    if release.is_old:
        assert has_written(release, postgres, edited(once, OTHER_ELECTION))
    else:
        release.fails(once, URL=postgres.url())
    assert has_written(release, postgres, FENCED)


@step(
    "uncommitted-block",
    error=("BadArgument", "would be only a savepoint"),
    warning="block was only a savepoint",
)
def test_the_fence_stands_inside_the_block(release, postgres):
    block = "    with connection.transaction():\n"
    before = edited(FENCED, (block + FENCE, FENCE[4:] + block), OTHER_ELECTION)
    if release.is_old:
        assert not has_written(release, postgres, before, "only a savepoint")
    else:
        release.fails(before, URL=postgres.url())
    assert has_written(release, postgres, FENCED)


BURST = """
import functools, time

from otpy import Cron, supervisor
from otpy.cron import MemoryLedger
from otpy.testing import ClusterSimulation

running = []

def digest(tenant):
    running.append(tenant)
    time.sleep(3000)

crontab = [("0 * * * *", functools.partial(digest, one), {"name": f"t{one}"}) for one in range(12)]
children = [(Cron, {"crontab": crontab, "ledger": MemoryLedger()})]
sim = ClusterSimulation(1, ("a@sim",), start=lambda: supervisor.start_link(children))
while not running:
    sim.let_pass(60)
sim.let_pass(60)
print("at once:", len(running), "jobs")
"""


@pytest.mark.full_run
@step("ten-jobs")
def test_a_queue_lets_more_than_ten_jobs_run(release):
    release.runs(BURST, prints=f"at once: {12 if release.is_old else 10} jobs")
    queued = edited(BURST, ('"crontab": crontab', '"crontab": crontab, "queues": {"default": 100}'))
    release.runs(queued, prints="at once: 12 jobs")
