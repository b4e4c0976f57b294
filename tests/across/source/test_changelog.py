"""The changelog's headings and the manual's dependency line say which code each release is."""

import re

import pytest

import otpy
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.releases import LATEST, RELEASES, git, needing_history

NEWEST, *EARLIER = re.findall(r"(?m)^## (.+)", (ROOT / "CHANGELOG.md").read_text())
VERSION, IS_UNRELEASED, _ = otpy.__version__.partition(".dev")
# A release cannot contain its own commit's id, so it names a tag. The next commit names the id.
RELEASED = re.fullmatch(rf"{VERSION} \((?:tag (v{VERSION})|commit ([0-9a-f]{{7,}}))\)", NEWEST)


def test_the_newest_heading_has_the_version_of_the_package():
    if IS_UNRELEASED:
        assert f"{VERSION} (unreleased)" == NEWEST
    else:
        assert RELEASED is not None, NEWEST


def test_the_commit_in_the_newest_heading_is_the_one_that_was_released():
    if RELEASED is None or RELEASED[2] is None:
        pytest.skip("the newest heading names no commit")
    with needing_history():
        changelog = git("show", f"{RELEASED[2]}:CHANGELOG.md").decode()
    assert re.findall(r"(?m)^## (.+)", changelog)[0] == f"{VERSION} (tag v{VERSION})"


def test_the_earlier_headings_name_the_commits_that_the_tests_use():
    commits = [heading.partition(" ")[2] for heading in reversed(EARLIER)]
    assert commits == [f"(commit {commit})" for commit in RELEASES.values()]


def test_the_dependency_line_names_the_latest_release_as_the_changelog_does():
    revisions = re.findall(
        r'"otpy-actors\S* @ git\+\S+@([^"]+)"', (DOCS / "production.md").read_text()
    )
    assert revisions == [LATEST if RELEASED is None else RELEASED[1] or RELEASED[2]]
