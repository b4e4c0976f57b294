"""The state that each member has beside the log."""

import pytest

from otpy import At, process, ra
from otpy.testing import eventually
from tests.ra.machines import Caching


@pytest.fixture
def caches(nodes):
    """A cluster whose machine sends to a process, and that process's view of its members."""
    with nodes["a"].attached() as me:
        ra.start_cluster("cache", Caching, nodes.names(), me)
        nodes.await_leader("cache")
        yield [At("cache", name) for name in nodes.names()]


def test_ra_36_each_member_has_a_state_of_its_own_which_a_restart_begins_anew(caches):
    _, follower, other = caches
    for count in (1, 2):
        assert ra.aux_command(follower, "hits")["hits"] == count
    ra.cast_aux_command(follower, "hits")
    eventually(lambda: ra.aux_command(follower, "look")["hits"] == 3)
    assert "hits" not in ra.aux_command(other, "look")
    ra.stop_server(follower)
    ra.restart_server(follower)
    assert "hits" not in ra.aux_command(follower, "look")


@pytest.mark.usefixtures("no_repeats")
def test_ra_36_an_effect_reaches_every_member_and_a_restart_does_not_repeat_it(caches, nodes):
    ra.process_command("cache", "miss")
    for member in caches:
        eventually(lambda member=member: "miss" in ra.aux_command(member, "look"))
    eventually(lambda: nodes.raft("b", "cache").commit_written == 2)
    ra.stop_server(caches[1])
    nodes.store(caches[1].node).checkpoints.forget("cache")  # so that it applies the command again
    ra.restart_server(caches[1])
    ra.local_query(caches[1], id, index=2)
    assert "miss" not in ra.aux_command(caches[1], "look")


def test_ra_36_a_member_knows_its_role_and_carries_its_effects_out(caches):
    leader, follower, _ = caches
    names = tuple(member.node for member in caches)
    assert ra.aux_command(leader, "facts")[:4] == ("cache", "leader", leader.node, names)
    assert ra.aux_command(follower, "facts")[:4] == ("cache", "follower", leader.node, names)
    ra.aux_command(follower, ("tell", "from a follower"))
    assert process.receive(str, timeout=10) == "from a follower"


def test_ra_35_and_ra_36_every_member_gets_a_tick_about_once_a_second(caches):
    for member in caches:
        eventually(lambda member=member: ra.aux_command(member, "look")["ticks"] > 1)


def test_ra_36_a_slow_command_runs_once_and_a_member_that_is_down_is_named(caches):
    ra.aux_command(caches[1], ("sleep", 1.0))
    assert ra.aux_command(caches[1], "look")["slept"] == 1
    with pytest.raises(ra.MaybeDone, match="timeout"):
        ra.aux_command(caches[1], ("sleep", 1.0), timeout=0.1)
    ra.stop_server(caches[2])
    with pytest.raises(ra.NotDone, match="noproc"):
        ra.aux_command(caches[2], "look")


def test_ra_36_a_mistake_is_its_callers_error_alone(caches):
    for bad, text in (("raise", "ValueError: as told"), ("wrong", "Caching.handle_aux returned")):
        with pytest.raises(ra.CommandFailed, match=text):
            ra.aux_command(caches[0], bad)
        ra.cast_aux_command(caches[0], bad)
    assert ra.aux_command(caches[0], "hits")["hits"] == 1
