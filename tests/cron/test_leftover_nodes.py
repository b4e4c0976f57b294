"""Rows about nodes that a ledger has kept, although no running node renews them."""

import pytest

from tests.cron.ledger_faults import change
from tests.cron.virtual import Ran, World

# The row of a node without a crontab, and the probe that otpy 0.9 adds when it sees such a row.
NO_CRONTAB = "INSERT INTO otpy_cron_node VALUES ('old@sim/1.1/7', 1, 1)"
PROBE_LINK = "INSERT INTO otpy_cron_number VALUES ('node @probe', 0)"
PROBE = "INSERT INTO otpy_cron_node VALUES ('@probe', 0, NULL)"


@pytest.mark.parametrize("statements", [(NO_CRONTAB, PROBE_LINK, PROBE), (PROBE_LINK,)])
def test_leftover_rows_delay_no_job_and_are_removed(statements):
    job, world = Ran(), World()
    world.start([], "b@sim")
    world.stop("b@sim")
    change(world, *statements)
    world.start([("* * * * * *", job)])
    for seconds in range(1, 25):
        world.let_pass(1.0)
        assert (len(job.runs), world.problems()) == (seconds, {})
    with world.ledger.transaction() as made:
        holders = made.rows("SELECT holder FROM otpy_cron_node")
        links = made.rows("SELECT substr(name, 6) FROM otpy_cron_number WHERE name LIKE 'node %'")
    assert [holder.partition("/")[0] for (holder,) in holders + links] == ["a@sim"] * 2
