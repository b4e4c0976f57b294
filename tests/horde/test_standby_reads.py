"""Nothing is read from a standby to which PgBouncer leads while its clients stay connected."""

from contextlib import ExitStack, closing, suppress
from functools import partial

import pytest

from otpy import CallExit, GenServer, Ok, Postgres, gen_server, horde
from otpy._joining.table import PostgresTable
from otpy.cron._postgres import PostgresDatabase
from otpy.horde._routing.key_values import identity
from otpy.horde._storage import archive, browsing, task_rows
from otpy.horde._storage.table import LAST_TIME, table_at
from otpy.terms.errors import StoreError
from otpy.testing import eventually
from tests.helpers.servers import module_of

pytestmark = pytest.mark.usefixtures("node")


class Counter(GenServer):
    def init(self, key):
        return Ok({"count": 0})

    @gen_server.request
    def add(self, state):
        state["count"] += 1
        return state["count"]

    @gen_server.request(read_only=True)
    def count(self, state):
        return state["count"]


def call(key, request, **options):
    return horde.call("counters", (Counter, key), request, **options)


@pytest.fixture
def closed_later():
    with ExitStack() as stack:
        yield lambda resource: stack.enter_context(closing(resource))


@pytest.fixture
def primary(servers):
    """Not the shared server, because each standby would copy the databases of all other tests."""
    server = servers("postgres")
    server.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    return server


@pytest.fixture
def pooler(primary, closed_later):
    return closed_later(module_of("postgres").Pooler(primary))


@pytest.fixture
def new_standby(primary, own_server):
    """Return a function that starts a standby which receives no further changes."""
    settings = {**module_of("postgres").SETTINGS, "primary_conninfo": ""}
    return partial(own_server, "postgres", source=primary, settings=settings)


def test_keys_do_not_go_back_in_time(primary, pooler, new_standby, start_supervised):
    start_supervised(horde.child_spec(name="counters", store=pooler.url()))
    call("running", Counter.add())
    standby = new_standby()
    call("running", Counter.add())
    call("stopped", Counter.add())
    horde.stop("counters", (Counter, "stopped"))

    pooler.lead_to(standby)
    with pytest.raises((CallExit, StoreError)):
        call("stopped", Counter.count(), timeout=0.5)
    assert call("running", Counter.count()) == 2

    def count_of_stopped():
        with suppress(CallExit, StoreError):
            return [call("stopped", Counter.count())]

    pooler.lead_to(primary)
    assert eventually(count_of_stopped, 60) == [1]
    assert call("running", Counter.add()) == 3


@pytest.mark.parametrize("has_tables", [True, False])
def test_every_kind_of_read_is_refused(primary, pooler, new_standby, closed_later, has_tables):
    url = pooler.url()
    ann = identity((Counter, "ann"))

    def table():
        return closed_later(table_at(url, "counters"))

    standby = None if has_tables else new_standby()
    election = Postgres("job", url).store("one", lambda: 0.0)
    election.acquire(None, 30)
    ledger = closed_later(PostgresDatabase(url))
    ledger.open()
    reads = [
        partial(table().load, [ann]),
        partial(table().tags, [["0"]]),
        partial(table().due, LAST_TIME, None, 1),
        partial(archive.find, table(), [(ann, ["request"])]),
        partial(task_rows.request_ids, table(), [ann]),
        partial(browsing.first_rows, table()),
        partial(election.holder, 30),
        partial(closed_later(ledger.again()).read, "SELECT 1 FROM otpy_cron_slot"),
        closed_later(PostgresTable(url, "shop", creates=True)).read,
    ]
    for read in reads:
        read()
    standby = standby or new_standby()

    with pytest.raises(StoreError, match="read-only"), ledger.reading() as made:  # noqa: PT012
        pooler.lead_to(standby)
        made.rows("SELECT 1 FROM otpy_cron_slot")
    for read in 2 * reads:  # the second time, each has a new connection
        with pytest.raises(StoreError, match="read-only"):
            read()

    pooler.lead_to(primary)
    for read in reads:
        read()


def test_a_standby_is_used_once_it_is_promoted(pooler, new_standby, closed_later):
    """PgBouncer goes on greeting new clients with the settings that the standby had."""
    standby = new_standby()
    pooler.lead_to(standby)
    table = closed_later(table_at(pooler.url(), "counters"))
    with pytest.raises(StoreError, match="read-only"):
        table.tags([["0"]])
    standby.sql("SELECT pg_promote()")
    assert table.tags([["0"]]) == [[None]]
