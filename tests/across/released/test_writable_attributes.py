"""A test can assign the properties that the reference shows as attributes."""

import time

from otpy import election
from otpy.election._messages import TermRecord
from otpy.runtime.logger import logger


def test_a_test_can_give_a_lease_a_stale_token(monkeypatch):
    term = TermRecord(7, float("inf"))
    lease = election.Lease("job", term, time.monotonic)
    monkeypatch.setattr(lease, "token", 0)
    assert (lease.token, term.token) == (0, 7)


def test_a_test_can_forget_the_reports_so_far(capture_reports):
    log = logger("otpy.gen_server")
    log.warning("before")
    capture_reports.records = []
    log.warning("after")
    assert capture_reports.texts == ["after"]
