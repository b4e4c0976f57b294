"""Keys pass between the latest release and this version in each way that a key can change its node.

``test_deploys.py`` moves them while requests arrive.
"""

import pytest

from tests.released.members import ask_all
from tests.released.mixed_keys import BUSY_KEYS
from tests.released.released import LATEST


def answers(member, function, *args, kinds=("Moving", "Saved")):
    """The different answers of all keys."""
    name = f"mixed_keys:{function}"
    return {member.ask(name, kind, key, *args) for kind in kinds for key in BUSY_KEYS}


@pytest.mark.parametrize(("one", "other"), [(LATEST, "current"), ("current", LATEST)])
def test_the_other_version_starts_stops_inherits_and_takes_over_keys(start_members, one, other):
    a, b = both = start_members()({"imports": "mixed_keys"}, a=one, b=other)
    ask_all(both, "sees", [a.name, b.name])
    a.ask("mixed_keys:open_horde", str(a.folder))

    # A node without the horde starts and stops the keys.
    assert answers(b, "append", "first") == {1}
    answers(b, "stop")
    assert answers(b, "append", "first", kinds=["Moving"]) == {1}
    assert answers(a, "append", "second") == {2}

    # A new member finds the running keys, and gets them in a graceful stop.
    b.ask("mixed_keys:open_horde", str(b.folder))
    assert answers(b, "append", "third") == {3}
    ask_all(both, "mixed_keys:has_members", 2)
    a.ask("mixed_keys:close_horde")
    assert answers(a, "append", "fourth") == {4}
    assert answers(a, "call", "node") == {b.name}
    assert a.complaints() == b.complaints() == ""

    # After a kill, the saved keys go on with the next version of their state.
    a.ask("mixed_keys:open_horde", str(a.folder))
    ask_all(both, "mixed_keys:has_members", 2)
    b.kill()
    a.ask("sees", [])
    assert answers(a, "append", "fifth", kinds=["Saved"]) == {5}
    assert a.ask("mixed_keys:saved", "ann") == [["first", "second", "third", "fourth", "fifth"], 5]
    a.kill()
