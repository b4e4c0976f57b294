"""No output in the tutorial or in the pages on operations goes unchecked."""

import re

import pytest

from tests.across.docs.output import BLOCKS, matches
from tests.helpers.paths import ROOT


def test_a_test_checks_each_block_of_output():
    sources = (file.read_text("utf-8") for file in (ROOT / "tests").rglob("test_*.py"))
    checking = "".join(source for source in sources if "tests.across.docs.output" in source)
    checked = set(re.findall(r'shows\(\s*"([\w-]+)"', checking))
    assert sorted(name for name, _ in BLOCKS) == sorted(checked)


@pytest.mark.parametrize(
    ("block", "printed", "expected"),
    [
        ("INFO <a@10.0.0.5.7> leads\n  for 2 s", "x\nINFO <a@127.0.0.1.12> leads for 31 s", True),
        ("INFO <a@10.0.0.5.7> leads", "INFO <b@10.0.0.5.7> leads", False),
        ("2 left", "1 left", False),
        ("2 left", "12 left", False),
        ("2 left", "2 left over", False),
        ("True\nFalse", "False\nTrue", False),
        ("$ ls\none", "one\ntwo", False),
        ("$ ls\none\n...", "one\ntwo", True),
    ],
)
def test_only_what_varies_between_runs_is_ignored(block, printed, expected):
    assert matches(block, printed) == expected
