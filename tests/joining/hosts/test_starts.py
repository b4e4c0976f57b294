"""A node that starts does not become a second leader, and does not wait for the dead."""

import itertools
import re
import signal

import pytest

from tests.helpers.waiting import until
from tests.joining.hosts.checks import (
    GAVE_UP,
    NEVER_GIVE_UP,
    formed,
    job_starts,
)
from tests.joining.hosts.network import PROGRAMS

pytestmark = pytest.mark.linux


def leaders_of_rounds(network, database, kind, rounds):
    """Start four nodes at once in each round. Return how often the job has started in each."""
    programs = [
        host.python(f"{PROGRAMS}.together", kind, OTPY_CLUSTER=database.url)
        for host in network.hosts(4)
    ]
    steps = itertools.count()

    def starts_at_next_step():
        text = f"at step {next(steps)}."
        for program in programs:
            program.await_log(text)
        starts = job_starts(*programs)
        for program in programs:
            program.proceed()
        return starts

    leaders = []
    for _ in range(rounds):
        before = starts_at_next_step()  # the job has moved while the previous nodes stopped
        leaders.append(starts_at_next_step() - before)
    assert not any(GAVE_UP in program.log for program in programs)
    return leaders


@pytest.mark.parametrize("rounds", [5, pytest.param(80, marks=pytest.mark.long)])
@pytest.mark.parametrize("kind", ["script", "service"])
def test_four_hosts_that_start_at_once_have_one_leader(network, database, kind, rounds):
    assert leaders_of_rounds(network, database, kind, rounds) == [1] * rounds


def test_scripts_do_not_take_their_own_stall_for_the_silence_of_the_others(network, database):
    assert leaders_of_rounds(network, database, "stalled script", 3) == [1] * 3


@pytest.mark.full_run
def test_nodes_that_read_before_they_commit_would_all_lead(network, database):
    assert leaders_of_rounds(network, database, "mutant", 1) == [4]


def test_a_start_does_not_wait_for_the_fresh_row_of_a_killed_node(network, database):
    killed = network.host().service(database.url).started()
    killed.stop(signal.SIGKILL)
    database.keep_fresh(killed.host)
    new = network.host().service(database.url, NEVER_GIVE_UP).started()
    assert job_starts(new) == 1
    assert len(database.names()) == 2


@pytest.mark.usefixtures("nftables")
def test_after_a_power_cut_a_start_waits_until_the_row_is_stale(network, database):
    dead = network.host().service(database.url).started()
    dead.stop(signal.SIGKILL)
    dead.host.drop("ip protocol tcp")
    database.keep_fresh(dead.host)
    new = network.host().service(database.url, NEVER_GIVE_UP)
    database.await_renewal(new.host)
    assert job_starts(new) == 0

    database.let_age(dead.host)
    new.started()
    later = network.host().service(database.url, NEVER_GIVE_UP)
    formed(new, later)
    assert job_starts(new, later) == 1


def test_a_row_from_the_future_is_deleted(network, database):
    network.host().service(database.url).started().stop(signal.SIGKILL)
    database.sql("UPDATE otpy_nodes SET seen_at = now() + interval '1 day'")
    new = network.host().service(database.url)
    until(lambda: database.names() == {new.name})


def test_a_new_node_leaves_the_job_to_the_only_old_one_while_that_drains(network, database):
    old = network.host().service(database.url, "--shutdown=3600", children="service:draining")
    old.started().send_signal(signal.SIGTERM)
    old.await_log("the node drains")
    new = network.host().service(database.url, NEVER_GIVE_UP)
    database.await_renewal(new.host)
    assert job_starts(new) == 0

    old.proceed()
    assert old.wait() == 0
    new.await_log("the job starts")


@pytest.mark.parametrize("reloads", [1, pytest.param(6, marks=pytest.mark.long)])
def test_a_reload_of_gunicorn_replaces_the_rows_without_a_warning(network, database, reloads):
    server = network.host().gunicorn("--workers=2", OTPY_CLUSTER=database.url)
    earlier = formed(server, nodes=2)

    def new_names():
        new = {one["name"]: one["sees"] for one in server.reports() if one["name"] not in earlier}
        assert len(new) == 2
        assert all({name, *seen} == set(new) for name, seen in new.items())
        assert database.names() == set(new)
        return set(new)

    for _ in range(reloads):
        server.send_signal(signal.SIGHUP)
        earlier |= until(new_names)
    assert re.findall(f"refused|cookie|this one's key|{GAVE_UP}", server.log) == []
    assert server.problems() == {}
