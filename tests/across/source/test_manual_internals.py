"""The comments on other projects' internals are a checklist: see ``docs/internals.md``."""

import re

from tests.helpers.paths import ROOT

COMMENT = re.compile(r"^ *# Relies on internals of .*\n(?: *# .*\n)*", re.MULTILINE)
MAX_COMMENTS = 91  # lower this number when a comment goes


def test_the_tests_that_these_comments_name_exist():
    named = [
        (file.name, path)
        for file in (ROOT / "otpy").rglob("*.py")
        for comment in COMMENT.findall(file.read_text(encoding="utf-8"))
        for path in re.findall(r"tests/[\w/.-]*\w", comment)
    ]
    assert named
    assert [(name, path) for name, path in named if not (ROOT / path).exists()] == []


def test_otpy_relies_on_internals_in_no_more_places():
    count = sum(
        file.read_text(encoding="utf-8").count("Relies on internals of")
        for file in (ROOT / "otpy").rglob("*.py")
    )
    assert count <= MAX_COMMENTS, "use a public way, or a function that has this reliance already"
