"""Blocking loops under an election in PostgreSQL gain no copies when their leases are lost."""

import os
import signal
from itertools import groupby

import pytest

from otpy.testing import eventually
from tests.helpers.waiting import until

WAIT = 90.0  # seconds
JOBS = ("sleeping", "scheduled", "isolated")
QUICK = {"ADDRESS": "{store}", "TTL": "2", "SLEEP": "0.4", "SHUTDOWN": "0.1"}


def turns(d, job):
    """Return the copies of a job in the order of their work; one that overlaps is there twice."""
    steps = sorted(d.records(job), key=lambda one: one.at)
    return [copy for copy, _ in groupby(one.key for one in steps)]


def only_a_new_copy_works(d, job, old):
    latest = [one.key for one in d.records(job)[-4:]]
    return len(latest) == 4 and len(set(latest)) == 1 and latest[0] not in old


@pytest.mark.parametrize(
    ("env", "options"),
    [
        pytest.param(QUICK, {"orphan_grace": 0.2}, id="short"),
        pytest.param({"ADDRESS": "{store}"}, {}, id="defaults", marks=pytest.mark.long),
    ],
)
def test_one_copy_of_each_job_works_after_three_outages(drill, store, env, options):
    def ended_terms():
        return sum(d.logs(host).count("no longer leads") for host in d.hosts)

    def until_all_terms_have_ended():
        eventually(lambda: ended_terms() >= before + len(JOBS), WAIT)

    d = drill("tests.across.drills.blocking_jobs:children", 2, env=env, store=store, **options)
    eventually(lambda: all(map(d.records, JOBS)), WAIT)
    for _ in range(3):
        before, old = ended_terms(), {copy for job in JOBS for copy in turns(d, job)}
        d.restart_store(until_all_terms_have_ended)
        eventually(lambda old=old: all(only_a_new_copy_works(d, job, old) for job in JOBS), WAIT)
    until(lambda: not any("still runs" in one for one in d.problems()), WAIT)
    print({job: (len(d.records(job)), len(set(turns(d, job)))) for job in JOBS})
    assert len(set(isolated := turns(d, "isolated"))) == len(isolated)
    assert d.exits == []


def test_an_isolated_job_ends_before_its_successor_when_its_node_is_cut_off_or_frozen(drill, store):
    def until_a_successor_works():
        eventually(lambda: only_a_new_copy_works(d, "isolated", old), WAIT)

    def leader():
        return d.records("isolated")[-1].host

    d = drill("tests.across.drills.blocking_jobs:isolated", 2, env=QUICK, store=store)
    old = eventually(lambda: turns(d, "isolated"), WAIT)
    d.silence_store(until_a_successor_works, leader())

    old, frozen = turns(d, "isolated"), leader()
    ended = d.logs(frozen).count("no longer leads")
    os.kill(d.pid(frozen), signal.SIGSTOP)  # only the node, not the job
    try:
        until_a_successor_works()
    finally:
        os.kill(d.pid(frozen), signal.SIGCONT)
    eventually(lambda: d.logs(frozen).count("no longer leads") > ended, WAIT)
    assert len(set(copies := turns(d, "isolated"))) == len(copies)
    assert "has lost its OS process" not in d.logs(frozen)
