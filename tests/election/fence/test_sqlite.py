"""With SQLite the fence checks the lease, so that the same program runs in development."""

import sqlite3
from contextlib import closing

import pytest
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.ext.asyncio import create_async_engine

from otpy import election, gen_server
from otpy._runtime._current import current
from otpy.election import LeaseLost
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, AsyncJob, Job, inside, leads, write

pytestmark = pytest.mark.otpy_leaves_processes


@pytest.mark.parametrize("is_async", [False, True])
def test_a_leader_writes_until_its_lease_is_lost(node, tmp_path, caplog, is_async):
    path = tmp_path / "shop.db"
    database = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    database.execute("CREATE TABLE invoice (number int)")
    if is_async:
        pytest.importorskip("aiosqlite")
        engine = create_async_engine(f"sqlite+aiosqlite:///{path}", poolclass=NullPool).sync_engine
    else:
        engine = create_engine(f"sqlite:///{path}", poolclass=NullPool)
    election.fence(engine)

    class Billing(AsyncJob if is_async else Job, election=election.in_database("job", path, 300)):
        pass

    def outlast_the_lease():
        with engine.connect() as connection:
            connection.execute(text(INSERT))
            current().term.record.until = 0.0  # as after a freeze
            for refused in (
                connection.commit,
                lambda: write(engine),
                lambda: election.fence(database),
            ):
                with pytest.raises(LeaseLost):
                    refused()

    with closing(database):
        leader = gen_server.start(Billing, None)
        eventually(lambda: leads(leader))
        inside(leader, write, engine)
        inside(leader, outlast_the_lease)
        assert database.execute("SELECT count(*) FROM invoice").fetchall() == [(1,)]
    assert "fence" not in caplog.text
