"""Each core behaviour beyond OTP's own contract has a test, or stands in the departures.

``core_ids.txt`` has a line for each subject, such as Horde or Raft: its prefix, and the numbers of
its core behaviours. Their tests are in the folders of these subjects.
"""

import re
from pathlib import Path

import pytest

from tests.across.conformance.contract import departures
from tests.helpers.paths import ROOT

HERE = Path(__file__).parent
SUBJECTS = [line.split() for line in (HERE / "core_ids.txt").read_text().splitlines()]
CORE = {f"{prefix}-{number}" for prefix, *numbers in SUBJECTS for number in numbers}


def ids_in(name):
    """Return the ids in the name of a test."""
    found = set()
    for prefix, numbers in re.findall(r"([a-z]+)((?:_(?:and_|to_)?\d{2,3}(?![^_]))+)", name):
        last = 0
        for to, number in re.findall(r"(to_)?(\d+)", numbers):
            first, last = last if to else int(number), int(number)
            found |= {f"{prefix.upper()}-{one:02}" for one in range(first, last + 1)}
    return found


@pytest.mark.parametrize(
    ("name", "ids"),
    [
        ("test_raft_21_22_votes", {"RAFT-21", "RAFT-22"}),
        ("test_bgs_01_to_03_calls", {"BGS-01", "BGS-02", "BGS-03"}),
        ("test_cli_01_and_03_and_met_03", {"CLI-01", "CLI-03", "MET-03"}),
        ("test_a_limit_of_1000_rows", set()),
    ],
)
def test_ids_are_read_from_a_name(name, ids):
    assert ids_in(name) == ids


def test_every_core_behaviour_has_a_test_or_is_a_departure():
    files = [*ROOT.glob("tests/**/*.py"), *ROOT.glob("examples/**/test_*.py")]
    files += ROOT.glob("otpy/testing/suites/*.py")
    names = [
        name
        for file in files
        for name in re.findall(r"(?m)^ *(?:async )?def (test_\w+)", file.read_text("utf-8"))
    ]
    on_purpose = departures()
    assert len(CORE) == 561
    assert sorted(CORE.difference(on_purpose, *map(ids_in, names))) == []
