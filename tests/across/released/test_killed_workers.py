"""The servers of a killed worker move at once, unless the cluster has a node of 0.6."""

import pytest

from tests.across.released.members import ask_all
from tests.helpers.releases import SEVENTH, SIXTH, each_release_since
from tests.helpers.time_limits import within

TAKEOVER_AFTER = 5.0  # seconds; with more than this default, a horde always waits
EACH_VICTIM = pytest.mark.parametrize("victim", [0, 2], ids=["the released node", "a current node"])


def check_takeover(start, release, victim, time_limit):
    """Kill one of three nodes. Within the limit, both others must reach a key that ran there."""
    members = start({"imports": "mixed_keys"}, a=release, b="current", c="current")
    ask_all(members, "sees", [one.name for one in members])
    folder = str(members[0].folder)
    options = {"store": f"sqlite:///{folder}/store.db", "takeover_after": TAKEOVER_AFTER}
    ask_all(members, "mixed_keys:open_horde", folder, options)
    ask_all(members, "mixed_keys:has_members", 3)
    killed = members.pop(victim)
    keys = range(100)
    key = next(x for x in keys if killed.ask("mixed_keys:call", "Moving", x, "node") == killed.name)
    killed.ask("mixed_keys:append", "Moving", key, "tea")
    with time_limit:
        killed.kill()
        ask_all(members, "mixed_keys:has_members", 2)
        assert ask_all(members, "mixed_keys:call", "Moving", key, "items") == [["tea"], ["tea"]]
    assert not any("Traceback" in one.complaints() for one in members)


@pytest.mark.linux
@each_release_since(SEVENTH)
@EACH_VICTIM
def test_the_servers_of_a_killed_worker_do_not_wait(start_members, release, victim):
    check_takeover(start_members(), release, victim, within(TAKEOVER_AFTER - 1))


@pytest.mark.long
@EACH_VICTIM
def test_beside_06_they_wait_for_takeover_after(start_members, victim):
    check_takeover(start_members(), SIXTH, victim, within(60.0, at_least=TAKEOVER_AFTER))
