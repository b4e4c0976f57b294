"""Who sends a command, as the members tell clients apart."""

from otpy import Node
from otpy._runtime._current import current
from otpy.ra._requests import next_number


def first_of(name):
    with Node(name) as node, node.attached() as pid:
        return pid, next_number(current()), next_number(current())


def test_rbet_09_a_restarted_node_is_another_client():
    """Its processes and numbers look the same; a command must not get an old one's reply."""
    (before, one, two), (after, other, _) = first_of("a@127.0.0.1"), first_of("a@127.0.0.1")
    assert repr(before) == repr(after)
    assert one[0] == two[0]
    assert one[1] < two[1]
    assert other[0] != one[0]
