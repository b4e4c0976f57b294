"""What users read describes today's otpy. Remarks on other versions belong in the changelog."""

import re

import pytest

from tests.helpers.paths import DOCS, ROOT

GUIDES = sorted({*DOCS.rglob("*.md")} - {DOCS / "upgrading.md"})
# "An older release" alone is allowed, because it usually means one of the user's own program.
REMARK = re.compile(
    r"\b(?:otpy|versions?|releases?|since|before|until|as in|nodes? of) 0\.[1-9]\b"
    r"(?! ?(?:m?s|seconds)\b)"
    r"|\b(?:earlier|older|previous) (?:(?:versions?|releases?) of )?otpy\b",
    re.IGNORECASE,
)


def remarks(text):
    text = " ".join(text.split())
    return [text[max(0, one.start() - 60) : one.end() + 40] for one in REMARK.finditer(text)]


def test_a_version_is_told_from_a_duration():
    assert remarks("a node before otpy\n0.3")
    assert remarks("as in earlier versions of otpy")
    assert not remarks("not before 0.2 seconds")


@pytest.mark.parametrize("page", [ROOT / "README.md", *GUIDES], ids=lambda page: page.name)
def test_a_guide_has_no_remark_on_other_versions(page):
    assert remarks(page.read_text()) == []
