"""The step for the machines of Raft."""

import pytest

from tests.across.upgrading.edits import edited
from tests.across.upgrading.steps import PRELOAD, step

SHOP = """
import os, time

from otpy import ra, start_node

class Orders(ra.Machine):
    def init(self, config):
        return []

    def apply(self, meta, item, orders):
        orders.append((item, time.time()))
        return orders, len(orders)

with start_node("a@127.0.0.1") as node, node.attached():
    ra.start_link("clock", clusters=[ra.ClusterSpec("orders", Orders, ["a@127.0.0.1"])])
    print("orders:", ra.process_command("orders", "tea").reply, flush=True)
    os._exit(0)  # as in a crash
"""
WITH_RAFT = (*PRELOAD, "otpy.ra")


@pytest.mark.full_run
@step("raft-replay", error="the old commands give a different state")
def test_a_machine_takes_the_time_from_its_command(release):
    release.runs(SHOP, prints="orders: 1", preload=WITH_RAFT)
    release.breaks(SHOP, prints="orders: 2", preload=WITH_RAFT)
    mended = edited(SHOP, ("time.time()", "meta.time"), ('"clock"', '"meta"'))
    release.runs(mended, prints="orders: 1", preload=WITH_RAFT)
    release.runs(mended, prints="orders: 2", preload=WITH_RAFT)
