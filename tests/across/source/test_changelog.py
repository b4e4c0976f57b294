"""The changelog's headings and the manual's dependency line say which code each release is."""

import re

import otpy
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.releases import LATEST, RELEASES

NEWEST, *EARLIER = re.findall(r"(?m)^## (.+)", (ROOT / "CHANGELOG.md").read_text())


def test_the_newest_heading_has_the_version_of_the_package():
    version, is_unreleased, _ = otpy.__version__.partition(".dev")
    expected = f"{version} (unreleased)" if is_unreleased else f"{version} (tag v{version})"
    assert expected == NEWEST


def test_the_earlier_headings_name_the_commits_that_the_tests_use():
    commits = [heading.partition(" ")[2] for heading in reversed(EARLIER)]
    assert commits == [f"(commit {commit})" for commit in RELEASES]


def test_the_dependency_line_names_the_latest_release():
    """Only the commit that is being released names a tag, because it cannot contain its own id."""
    revisions = re.findall(
        r'"otpy-actors\S* @ git\+\S+@([^"]+)"', (DOCS / "production.md").read_text()
    )
    assert revisions == [LATEST if ".dev" in otpy.__version__ else f"v{otpy.__version__}"]
