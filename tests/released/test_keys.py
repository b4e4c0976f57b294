"""Keys in a horde that also has a released node, which cannot run them."""

from tests.released.members import ask_all
from tests.released.released import SECOND


def test_keys_start_and_move_past_a_released_node(start_members):
    start = start_members()
    first, old = both = start({"imports": "mixed_keys"}, a="current", b=SECOND)
    ask_all(both, "mixed_keys:open_horde")
    ask_all(both, "mixed_keys:has_members", 2)
    assert first.ask("mixed_keys:count_all") == [[1, first.name]]
    (later,) = start({"imports": "mixed_keys"}, c="current")
    later.ask("mixed_keys:open_horde")
    assert later.ask("mixed_keys:count_all") == [[2, first.name]]
    first.ask("mixed_keys:close_horde")
    assert first.ask("mixed_keys:count_all") == [[3, later.name]]
    assert old.complaints() == ""
