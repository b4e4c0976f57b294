"""A ``Cron`` holds one connection, however many entries it has and however their jobs end."""

from datetime import UTC, datetime
from urllib.parse import urlsplit

import pytest

from otpy import Cron, cron
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("quiet_log")


def write(number, slot):
    with slot.transaction():
        assert number % 2


@pytest.mark.parametrize("ledger", ["postgres"], indirect=True)
def test_jobs_leave_no_connection_behind(ledger, postgres, start_supervised):
    crontab = [("0 0 29 2 *", print, {"name": f"rare {n}"}) for n in range(100)]
    start_supervised((Cron, {"crontab": crontab, "jobs": [write], "ledger": ledger}))
    now = datetime.now(UTC)
    cron.add_many({"name": str(n), "job": write, "at": now, "args": [n]} for n in range(20))
    eventually(lambda: sum(row.finished is not None for row in cron.runs()) == 20, 60)
    clients = "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'client backend'"
    name = urlsplit(ledger).path[1:]
    eventually(lambda: postgres.sql(f"{clients} AND datname = %s", name) == [(1,)])
