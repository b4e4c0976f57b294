"""The headings of the changelog say which code each release is."""

import re

import otpy
from tests.helpers.paths import ROOT
from tests.helpers.releases import RELEASES

NEWEST, *EARLIER = re.findall(r"(?m)^## (.+)", (ROOT / "CHANGELOG.md").read_text())


def test_the_newest_heading_has_the_version_of_the_package():
    version, is_unreleased, _ = otpy.__version__.partition(".dev")
    expected = f"{version} (unreleased)" if is_unreleased else f"{version} (tag v{version})"
    assert expected == NEWEST


def test_the_earlier_headings_name_the_commits_that_the_tests_use():
    commits = [heading.partition(" ")[2] for heading in reversed(EARLIER)]
    assert commits == [f"(commit {commit})" for commit in RELEASES]
