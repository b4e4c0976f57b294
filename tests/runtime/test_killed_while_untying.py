"""A process killed at any instant of ``unlink`` or ``demonitor`` leaves nothing at the other."""

import sys
from functools import partial

import pytest

from otpy import process
from otpy.testing import eventually
from tests.runtime.halting import killed_at_each_instant

TIES = ("links", "monitored_by")


def trap():
    process.flag(trap_exit=True)
    process.sleep(float("inf"))


def unlinks(target, halt):
    process.link(target)
    sys.setprofile(halt)
    process.unlink(target)


def demonitors(target, halt):
    ref = process.monitor(target)
    sys.setprofile(halt)
    process.demonitor(ref)


@pytest.mark.parametrize("untie", [unlinks, demonitors])
def test_a_process_killed_while_it_unties_itself_leaves_nothing(node, untie):
    target = process.spawn(trap)
    instants = 0
    for _ in killed_at_each_instant(partial(untie, target)):
        eventually(lambda: process.info(target, *TIES) == {"links": [], "monitored_by": []})
        instants += 1
    assert instants > 5  # so many times it was halted and killed
    process.exit(target, "kill")
