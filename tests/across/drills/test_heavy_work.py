"""Isolated workers crash, hang and leak memory under traffic, on the node that holds a lease.

No other request fails, and the lease never changes hands.
"""

import pytest

from tests.across.drills import heavy_work

WAIT = 120.0  # seconds after which a drill gives up
REASONS = {
    "crash": "SIGSEGV",
    "hang": ("worker_timeout", heavy_work.TIME_LIMIT),
    "leak": "MaxMemory",
}


@pytest.mark.parametrize("rounds", [1, pytest.param(10, marks=pytest.mark.long)])
def test_workers_fail_under_traffic_and_the_node_keeps_its_lease(drill, rounds):
    d = drill(
        heavy_work.children,
        env={"DONE": "{shared}/done"},
        min_nodes=3,
        lease_time=heavy_work.LEASE_TIME,
        timeout=WAIT,
    )
    requests = d.clients(heavy_work.work, count=3, interval=0.05, timeout=WAIT)
    leading = d.watch("lead")
    leading.wait()
    first = leading.records[-1]
    for _ in range(rounds):
        for how, reason in REASONS.items():
            assert d.call(first.host, heavy_work.harm, how) == reason
            requests.wait(10)
    leading.wait()
    requests.count(heavy_work.done).check()
    since = [one for one in d.records("lead") if one.at >= first.at]
    assert {(one.host, one.details["token"]) for one in since} == {
        (first.host, first.details["token"])
    }
    assert not [one for one in d.records("surrender") if one.at >= first.at]
    for command in ("tree", "top"):
        assert " s CPU" in d.otpy(command).stdout
