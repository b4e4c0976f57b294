"""Alarms come due during each kind of fault, while bids arrive. Each fires, and none early.

All alarms are set at the beginning. Each fault has a period in which its share of them is due.
"""

import random
import statistics
import time
from dataclasses import dataclass
from functools import partial

import pytest

from otpy import NotHandled
from otpy.testing import eventually
from tests.across.drills import auctions
from tests.across.drills.auctions import PATIENT
from tests.across.drills.key_databases import DATABASES, database
from tests.helpers.servers import postgres
from tests.helpers.waiting import until


@dataclass(frozen=True)
class Form:
    alarms: int
    lead: float  # seconds until the first period
    period: float  # seconds; a fault lasts for the first half
    takeover_after: float


SHORT, LONG = Form(60, 1.0, 2.0, 1.0), Form(10_000, 60.0, 16.0, 5.0)


def await_time(timestamp):
    eventually(lambda: time.time() >= timestamp, PATIENT)


def lateness(d, numbers):
    """Wait until these alarms have fired; return by how many seconds each was late."""
    eventually(lambda: {one.key for one in d.records("closed")} >= {*numbers}, PATIENT)
    first = {one.key: one.details["late"] for one in reversed(d.records("closed"))}
    return [first[number] for number in numbers]


@pytest.mark.parametrize(
    ("form", "name"),
    [
        pytest.param(SHORT, "postgres", id="short-postgres"),
        *(pytest.param(LONG, one, id=f"long-{one}", marks=pytest.mark.long) for one in DATABASES),
    ],
)
def test_each_alarm_fires_through_every_fault_and_none_early(drill, tmp_path, form, name):
    settings = postgres.DEFAULTS if form is LONG else postgres.SETTINGS
    with database(name, tmp_path, settings) as (store, url):
        env = {"STORE": url, "TAKEOVER": form.takeover_after}
        d = drill(auctions.children, env=env, store=store, min_nodes=3, new_names=True)
        faults = {
            "no fault": lambda during: during(),
            "a deploy": lambda _: d.deploy(2),
            "a kill": partial(d.kill, "a"),
            "an outage": d.restart_store,
            "a restart of all": partial(d.restart, None),
        }
        pause = 0.1 if form is LONG else 0.25
        bids = d.clients(auctions.bid, 3, interval=pause, timeout=PATIENT, refusals=[NotHandled])

        starts = [time.time() + form.lead + at * form.period for at in range(len(faults))]
        offset = partial(random.Random(1).uniform, 0, form.period)
        ends = [round(starts[one % len(faults)] + offset(), 3) for one in range(form.alarms)]
        d.call("a", auctions.open_all, ends, timeout=PATIENT)
        for at, (title, fault) in enumerate(faults.items()):
            await_time(starts[at])
            behind = time.time() - starts[at]
            fault(partial(await_time, starts[at] + form.period / 2))
            await_time(starts[at] + form.period)
            late = lateness(d, range(at, form.alarms, len(faults)))
            print(
                f"{title}, begun after {behind:.1f} s: alarms were late by "
                f"{statistics.median(late):.3f} s in the median, and {max(late):.2f} s at most"
            )
            d.settle()

        bids.stop()
        # A kill may repeat a handler, but the state has the change of only one run.
        closings = partial(d.call, "a", auctions.closings, form.alarms, timeout=PATIENT)
        until(lambda: closings() == {1}, PATIENT)
        assert min(one.details["late"] for one in d.records("closed")) >= 0
        tally = bids.count(d.call("a", auctions.bids, timeout=PATIENT))
        print(f"{len(d.records('closed')) - form.alarms} handlers ran again; {tally}")
        assert tally.lost == tally.doubled == tally.unexpected == []
        assert form is SHORT or not tally.exits  # a stalled machine may cut a stop short
