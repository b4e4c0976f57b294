"""What ``test_busy_links.py`` has its nodes do."""

import mixed_keys

from otpy import At, gen_server, node, self_pid
from otpy._runtime._current import current

CALLS = 150  # to each peer in one round


def start_server():
    gen_server.start(mixed_keys.Moving, None, name="items")


def load(turn):
    """Use the keys and the peers' servers; return the answers of the keys."""
    answers = []
    for number in range(CALLS):
        for peer in node.list_():
            item = self_pid().node, turn * CALLS + number, bytes(0 if number else 200_000)
            gen_server.cast(At("items", peer), item)
            assert gen_server.call(At("items", peer), "node", mixed_keys.TIMEOUT) == peer
        if number % 25 == 0:
            answers += mixed_keys.use_keys(f"{self_pid().node} {turn} {number}")
    return answers


def check_order(turns):
    items = gen_server.call("items", "items")
    for peer in node.list_():
        assert [number for sender, number, _ in items if sender == peer] == [*range(turns * CALLS)]


def offers():
    """The peers that were offered a Unix socket, and whether the link has moved to it."""
    links = current().node.router.routing.up
    return {name: link.is_direct for name, link in links.items() if link.listener is not None}
