"""Two nodes run for a long time beside a third, which keeps coming back under new names.

``OTPY_SOAK_MINUTES`` is the length of the measurement, which follows ``WARM_UP``.
"""

import json
import os
import time
from collections import Counter

import pytest

from otpy._runtime.dead_pids import DeadPids
from otpy.testing import Drill
from tests.across.drills import soak  # noqa: F401 - an error of a node may name its classes
from tests.across.drills.census import census, growing

# Replicas forget a node in several steps, and each waits ten minutes for nodes killed meanwhile.
WARM_UP = 2700.0  # seconds
# They forget nodes in bursts, so a count may rise for minutes and then fall. A leak must therefore
# also exceed its peak in this last part of the warm-up. Without that, a vector that falls from 216
# to 192 items and rises to 212 again fails the test. A steady leak still exceeds every peak, unless
# it is smaller than such a swing; a longer ``OTPY_SOAK_MINUTES`` finds that one.
PEAK_TIME = 1200.0  # seconds
PAUSE = 4.0  # seconds between two replacements
# Deleted entries are kept for a time, so their number would rise if the rounds became faster.
ROUND = 30.0  # seconds; a round needs about 17 on an idle machine
ENV = {"RAFT": "{disk}/raft", "LEDGER": "sqlite:///{shared}/cron.db"}
# A constant bounds each of these, and the run may be too short to reach it.
BOUNDED = {
    "Children.tombstones": "MAX_TOMBSTONES",
    "DeadPids.pids": "MAX_UNHELD_PIDS",
    "Departures.left": "MAX_LEFT",
    "EventHistory._of": "MAX_EVENTS",
    "events.KeptEvent": "MAX_EVENTS",
    "events.LateEvent": "MAX_EVENTS",
    "Exchange.unmet": "WRITTEN_OFF_TIME",
    "Liveness.absent": "WRITTEN_OFF_TIME",
    "MemberState.proposed": "KEPT_SOURCES",
    "MemberState.sources": "KEPT_SOURCES",
    "Names.ended": "MAX_FREED_NAMES",
    "Peer.seen": "MAX_DROPPED_REPLICAS",
    "Replicated.sessions": "KEPT_CLIENTS",
    "Replicated.sources": "KEPT_SOURCES",
    "ReplicatedMap.dropped": "MAX_DROPPED_REPLICAS",
    "Targets.known": "MAX_KNOWN",
    "Vitals.records": "KEPT_RECORDS",
    "vitals.Record": "KEPT_RECORDS",
}


def leaks(samples, peaks):
    """Return what grows beyond its peak, among otpy's objects, the threads and the files."""
    return {
        name: counts
        for name, counts in growing(samples).items()
        if name.startswith(("otpy.", "OS ")) and not name.endswith(tuple(BOUNDED))
        if counts[-1] > peaks[name]
    }


def census_of(drill, host):
    return drill.call(host, "tests.across.drills.census:census", timeout=120)


def replace_three_times(drill):
    time.sleep(-time.monotonic() % ROUND)
    for replace in (drill.restart, drill.restart, drill.kill):
        for host in drill.hosts:
            drill.call(host, "tests.across.drills.soak:visit", 5, timeout=120)
        replace("c")
        time.sleep(PAUSE)
    drill.otpy("ls")


@pytest.mark.long
@pytest.mark.timeout(0)
def test_nothing_grows_beside_a_node_that_is_replaced_again_and_again(otpy_fork_server, tmp_path):
    samples = {"a": [], "b": []}
    peaks = {host: Counter() for host in samples}
    warm = time.monotonic() + WARM_UP
    end = warm + 60 * float(os.environ.get("OTPY_SOAK_MINUTES", "10"))
    options = {"new_names": True, "env": ENV, "timeout": 120, "forks": otpy_fork_server}
    with Drill("tests.across.drills.soak:children", **options) as drill:
        pids = list(map(drill.pid, samples))
        while time.monotonic() < warm:
            replace_three_times(drill)
            if time.monotonic() > warm - PEAK_TIME:
                for host in samples:
                    peaks[host] |= census_of(drill, host)
        while time.monotonic() < end or len(samples["a"]) < 12:
            replace_three_times(drill)
            for host, taken in samples.items():
                taken.append(census_of(drill, host))
            (tmp_path / "samples.json").write_text(json.dumps(samples))
        assert list(map(drill.pid, samples)) == pids
    for host, taken in samples.items():
        for name, counts in sorted(growing(taken).items()):
            print(host, name, *counts, "after a peak of", peaks[host][name])
    assert {host: leaks(samples[host], peaks[host]) for host in samples} == {"a": {}, "b": {}}


@pytest.mark.long
def test_a_planted_leak_is_found_with_its_owner():
    owner, samples = DeadPids(bool), []
    owner.planted = {"inner": []}
    for number in range(4):
        owner.planted["inner"].append(number)
        samples.append(census())
    name = "otpy._runtime.dead_pids.DeadPids.planted"
    assert name in leaks(samples, Counter(samples[0]))
    assert name not in leaks(samples, Counter(samples[-1]))
