"""Beside a node of 0.6, the servers of a killed worker move only after ``takeover_after``."""

import time

import pytest

from tests.across.released.members import ask_all
from tests.helpers.releases import SIXTH

TAKEOVER_AFTER = 2.0


@pytest.mark.parametrize("victim", [0, 2], ids=["the released node", "a current node"])
def test_a_kill_is_treated_as_before(start_members, victim):
    members = start_members()({"imports": "mixed_keys"}, a=SIXTH, b="current", c="current")
    ask_all(members, "sees", [one.name for one in members])
    folder = str(members[0].folder)
    options = {"store": f"sqlite:///{folder}/store.db", "takeover_after": TAKEOVER_AFTER}
    ask_all(members, "mixed_keys:open_horde", folder, options)
    ask_all(members, "mixed_keys:has_members", 3)
    killed = members.pop(victim)
    keys = range(100)
    key = next(x for x in keys if killed.ask("mixed_keys:call", "Moving", x, "node") == killed.name)
    killed.ask("mixed_keys:append", "Moving", key, "tea")
    began = time.monotonic()
    killed.kill()
    ask_all(members, "mixed_keys:has_members", 2)
    assert ask_all(members, "mixed_keys:call", "Moving", key, "items") == [["tea"], ["tea"]]
    assert time.monotonic() - began >= TAKEOVER_AFTER
    assert not any("Traceback" in one.complaints() for one in members)
