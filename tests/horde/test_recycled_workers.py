"""Idle keys stop although no OS process lives for a whole ``idle_timeout``.

``test_idle_moves.py`` checks the exact times in the simulator.
"""

from contextlib import suppress
from itertools import cycle, islice

import pytest

from otpy import horde
from otpy.horde import dynamic_supervisor
from tests.horde.carts import AsyncCart, Cart, ThreadCart

IDLE_TIMEOUT = 5.0
LIFETIME = 1.5  # seconds for which a worker hosts the keys
MAX_REPLACEMENTS = 12
CHILDREN = [(cls, key) for cls in (Cart, ThreadCart, AsyncCart) for key in range(3)]


def call_all(request):
    return [horde.call("carts", child, request, 30) for child in CHILDREN]


def running():
    return dynamic_supervisor.count_children("carts").active


def members():
    return len(dynamic_supervisor.members("carts"))


@pytest.mark.parametrize("options", [{}, {"max_children": 100}], ids=["keys", "entries"])
def test_idle_keys_of_each_kind_stop_and_keep_their_state(cluster, tmp_path, options):
    store = f"sqlite:///{tmp_path}/carts.db"
    carts = horde.child_spec(name="carts", store=store, idle_timeout=IDLE_TIMEOUT, **options)
    c = cluster(2)
    c.start("a", [carts])
    c.call("a", call_all, 1)

    def replace(old, new):
        """Move the keys, and return whether they all stop within the new worker's lifetime."""
        c.start(new, [carts])
        c.wait_for(lambda: c.call(old, members) == c.call(new, members) == 2)
        c.restart(old)
        with suppress(AssertionError):
            return c.wait_for(lambda: c.call(new, running) == 0, LIFETIME)
        return False

    assert any(replace(old, new) for old, new in islice(cycle(["ab", "ba"]), MAX_REPLACEMENTS))
    assert c.call("a", call_all, "items") == [[1]] * len(CHILDREN)
