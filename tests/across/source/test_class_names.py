"""A reader who meets a class of the horde need not ask which of two is meant."""

import re
from collections import Counter

from tests.helpers.paths import ROOT


def test_no_two_classes_of_the_horde_share_a_name():
    names = Counter(
        name
        for file in (ROOT / "otpy/horde").rglob("*.py")
        for name in re.findall(r"^class _?(\w+)", file.read_text("utf-8"), re.MULTILINE)
    )
    assert "DurableLoop" in names
    assert [name for name, count in names.items() if count > 1] == []
