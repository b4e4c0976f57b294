"""Drills of the README's leader, a ticking server with a ``Global`` name, with ``OTPY_CLUSTER``."""

import pytest

from otpy import GenServer, Global, global_
from otpy.testing import recording
from tests.helpers.waiting import until

URL = "postgresql://postgres@{store}/postgres"
WAIT = 60.0


class Report(GenServer, name=Global("report"), every=0.05):
    def handle_tick(self, state):
        with recording("report"):
            pass


def children():
    return [Report]


def holder():
    pid = global_.whereis_name("report")
    return pid and pid.node


def holders(d):
    return {d.call(host, holder) for host in d.hosts}


def settled_holder(d, reports):
    """Wait until all hosts agree on a holder that ticks, and return its host."""

    def find():
        host = reports.records[-1].host
        return host if holders(d) == {d.node(host)} else None

    reports.wait(2)
    return until(find, WAIT)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("splits", [2, pytest.param(20, marks=pytest.mark.long)])
def test_in_a_split_only_the_side_that_had_the_leader_ticks(drill, store, splits):
    d = drill(children, env={"OTPY_CLUSTER": URL}, store=store)
    reports = d.watch("report")

    def both_sides_have_a_holder():
        until(lambda: len(holders(d) - {None}) == 2, WAIT)
        reports.wait(20)

    for number in range(splits):
        leader = settled_holder(d, reports)
        earlier = len(reports.records)

        def during(leader=leader, earlier=earlier):
            both_sides_have_a_holder()
            assert {one.host for one in reports.records[earlier:]} == {leader}

        d.split(d.hosts[number % len(d.hosts)], during)


@pytest.mark.timeout(300)
def test_the_ticks_go_on_after_a_stop_and_a_kill_and_never_overlap(drill, store):
    d = drill(children, env={"OTPY_CLUSTER": URL}, store=store)
    reports = d.watch("report")
    for fault in (d.restart, d.kill):
        fault(settled_holder(d, reports), lambda: reports.wait(3))
    reports.count().check(failed=1, pause=WAIT)
