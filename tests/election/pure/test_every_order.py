"""Exactly one leader, in every order of events. ``pytest -s`` prints the numbers of states."""

from dataclasses import replace

import pytest

from otpy.election._machine import FOREVER
from tests.election.pure.mistakes import MISTAKES
from tests.election.pure.orders import TTL, Bounds, check
from tests.helpers.every_order import Violation

FAULTS = ("resign", "stop", "crash", "drain", "notice")
SMALL = {
    "plain": Bounds(("resign", "stop", "crash", "drain")),
    "late-replies": Bounds(("late reply", "notice"), late_requests=0),
    "queue": Bounds(("drain",), has_queue=True, tick=TTL / 2),
    "stall-limit": Bounds(("resign", "stop"), stall_limit=1.0, late_requests=0),
    # With this fast clock, the third tick of a lease falls into the margin.
    "isolated-task": Bounds(
        ("resign", "notice"), has_isolated_task=True, tick=1.5, clock_rate=1.02, late_requests=0
    ),
    # Without a ttl, no request is given up.
    "no-ttl": Bounds(FAULTS, ttl=FOREVER, stall_limit=1.0, late_requests=0),
    "conflicts": Bounds(("conflict", "resign"), ttl=FOREVER, late_requests=0),
}
LARGE = {
    "two-candidates": Bounds(("resign", "crash"), candidates=2, late_requests=0),
    "two-with-late-requests": Bounds(("resign",), candidates=2, tick=TTL / 2),
    "two-without-ttl": Bounds(("resign", "crash"), candidates=2, ttl=FOREVER, late_requests=0),
    "five-ticks": replace(SMALL["plain"], tick=TTL / 5),
    "two-late-requests": Bounds(FAULTS, late_requests=2),
    "queue": Bounds(FAULTS, has_queue=True),
    "stall-and-margin": replace(SMALL["isolated-task"], faults=FAULTS, stall_limit=2.0),
}


@pytest.mark.always
@pytest.mark.parametrize("case", SMALL)
def test_the_rules_hold_in_every_order(case):
    print(f"{case}: {check(SMALL[case]):,} states")


@pytest.mark.full_run
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("case", LARGE)
def test_the_rules_hold_within_wider_bounds(case):
    print(f"{case}: {check(LARGE[case]):,} states")


@pytest.mark.full_run
@pytest.mark.parametrize("name", MISTAKES)
def test_the_small_form_finds_a_mistake(name):
    mistake = MISTAKES[name]
    with pytest.raises(Violation, match=mistake.violation):
        check(SMALL[mistake.bounds], mistake.planted())


def test_a_failure_tells_its_shortest_history():
    with pytest.raises(Violation) as raised:
        check(SMALL["plain"], MISTAKES["a grant counts from its answer"].planted())
    assert str(raised.value).splitlines() == [
        "A lease is valid without the key, after these events:",
        "  1. The elector of A runs. It sends 'acquire'.",
        "  2. The store gets 'acquire' from A. Now A has the key.",
        "  3. 1.67 s pass.",
        "  4. A gets the reply 'granted'. Its term begins.",
        "  5. 1.67 s pass.",
        "  6. 1.67 s pass, and the key expires.",
    ]
