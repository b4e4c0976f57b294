"""``.ci/release`` tags a commit only if it is fit for a release.

Installing takes minutes and needs an index of packages, so a script replaces ``.ci/installs``.
"""

import shutil
import sys

import pytest

from tests.helpers import programs
from tests.helpers.paths import ROOT

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="the script needs bash")

CHANGELOG = """\
# Changelog

## 1.2.0 (tag v1.2.0)

### What you must do for 1.2

## 1.1.0 (commit 0123abcd)

### What you must do for 1.1
"""
FILES = {
    "CHANGELOG.md": CHANGELOG,
    "otpy/__init__.py": '__version__ = "1.2.0"\n',
    ".ci/installs": '#!/bin/sh\necho "installs with $*"\n',
}


class Repository:
    def __init__(self, folder):
        self.folder = folder
        self.environment = programs.own_home(folder, GIT_CONFIG_GLOBAL=None, XDG_CONFIG_HOME=None)

    def run(self, *command, code=0):
        return programs.run(command, cwd=self.folder, env=self.environment, code=code)

    def git(self, *words):
        return self.run("git", *words).stdout.strip()

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "--message", "A change")

    def refusal(self, *arguments):
        tags = self.git("for-each-ref", "refs/tags")
        done = self.run(".ci/release", *arguments, code=1)
        assert self.git("for-each-ref", "refs/tags") == tags
        return done.stderr


@pytest.fixture
def repository(tmp_path):
    folder = tmp_path / "clone"
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    (folder / ".ci/installs").chmod(0o755)
    shutil.copy(ROOT / ".ci/release", folder / ".ci")
    repository = Repository(folder)
    repository.git("init")
    repository.git("config", "user.name", "test")
    repository.git("config", "user.email", "test@example.org")
    repository.commit()
    return repository


def test_it_tries_the_package_and_tags_but_pushes_nothing(repository, tmp_path):
    repository.git("init", "--bare", tmp_path / "origin")
    repository.git("remote", "add", "origin", tmp_path / "origin")
    output = repository.run(".ci/release", sys.executable).stdout
    assert f"installs with {sys.executable}" in output
    assert repository.git("describe", "--exact-match") == "v1.2.0"
    assert repository.git("ls-remote", "origin") == ""


def test_it_builds_a_tagged_commit_again_but_never_moves_the_tag(repository):
    repository.run(".ci/release")
    assert "installs with" in repository.run(".ci/release").stdout
    repository.commit()
    assert "the tag of another commit" in repository.refusal()


@pytest.mark.parametrize("file", ["CHANGELOG.md", "otpy/forgotten.py"])
def test_it_refuses_a_change_that_is_not_committed(repository, file):
    (repository.folder / file).write_text(CHANGELOG + "\n")
    assert file in repository.refusal()


@pytest.mark.parametrize(
    ("file", "old", "new", "reason"),
    [
        ("otpy/__init__.py", "1.2.0", "1.2.0.dev0", "just three numbers"),
        ("otpy/__init__.py", "1.2.0", "1.2.1", "## 1.2.1 (tag v1.2.1)"),
        ("CHANGELOG.md", "tag v1.2.0", "unreleased", "## 1.2.0 (tag v1.2.0)"),
        ("CHANGELOG.md", "What you must do for 1.2", "New", "has no section"),
        ("CHANGELOG.md", "commit 0123abcd", "tag v1.1.0", "## 1.1.0 (tag v1.1.0)"),
        (".ci/installs", "echo", "false", "does not work"),
    ],
)
def test_it_refuses_a_commit_that_is_not_ready(repository, file, old, new, reason):
    (repository.folder / file).write_text(FILES[file].replace(old, new))
    repository.commit()
    assert reason in repository.refusal()


def test_it_shows_its_usage_if_it_is_given_a_version(repository):
    assert "Usage: .ci/release [PYTHON ...]" in repository.refusal("1.2.0")
