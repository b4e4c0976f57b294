"""When a caller may send to the process of a key directly, and not through its node's router."""

from otpy import self_pid
from otpy._runtime._current import current
from otpy.horde._routing.targets import Targets
from tests.horde.carts import Cart

KEY, CHILD = ("carts", b"ann"), (Cart, "ann")


def test_a_call_cannot_overtake_a_cast_that_the_process_has_not_taken(node):
    targets, pid = Targets(), self_pid()
    targets.remember(KEY, CHILD, pid)
    targets.cast(current(), KEY, CHILD, b"cast", is_own=False)
    assert not targets.known
    targets.remember(KEY, CHILD, pid)  # the router has not seen the cast
    assert not targets.known
    targets.take(targets.backlogs[KEY])
    targets.update(node, KEY, routed=1)
    targets.remember(KEY, CHILD, pid)
    assert not targets.known
    targets.update(node, KEY, routed=0)
    targets.remember(KEY, CHILD, pid)
    assert targets.known == {("carts", CHILD): pid}
