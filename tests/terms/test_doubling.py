"""One class doubles all of otpy's own pauses."""

import re
from pathlib import Path

import pytest

import otpy
from otpy.terms._doubling import Doubling

PAUSE = r"(?:pause|wait|delay|interval|backoff)"
BY_HAND = re.compile(
    rf"{PAUSE} (?:\*=? 2|<<)"  # pause *= 2
    rf"|(?:= |min\(|max\(\w+, |min\(\w+, )2(?:\.0)? \* [\w.]*{PAUSE}\b"  # min(2 * pause, ...)
    r"|\b2(?:\.0)? ?\*\* ?[a-z(]"  # 2**failures
)


def test_pauses_double_from_the_first_to_the_longest():
    pauses, pause = Doubling(0.5, 3.0), 0.0
    for times, expected in enumerate([0.5, 1.0, 2.0, 3.0, 3.0]):
        pause = pauses.after(pause)
        assert pause == pauses.doubled(times) == expected


@pytest.mark.parametrize("first", [1e-9, 1.0, 1e9])
def test_a_million_failures_give_the_longest_pause(first):
    assert Doubling(first, 60.0).doubled(10**6) == 60.0


def test_no_other_module_doubles_a_pause():
    found = {
        path.name
        for path in Path(otpy.__file__).parent.rglob("*.py")
        for line in path.read_text("utf-8").splitlines()
        if ("*" in line or "<<" in line) and BY_HAND.search(line)
    }
    assert found == {"_doubling.py"}
