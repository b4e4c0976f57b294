"""The folders of the tests mirror otpy, and each helper exists once."""

import re

import pytest

from tests.helpers.paths import ROOT

TESTS = ROOT / "tests"
NO_SUBJECTS = {"across", "devtools", "formats", "helpers", "typing"}
# The packages of otpy that have no folder of their own, and where their tests are.
ELSEWHERE = {
    **dict.fromkeys(("application", "gen_statem", "registry", "task"), "behaviours"),
    "stores": "election",
    "system": "across/platforms",
}
# These files contain programs under test that start children of their own.
START_CHILDREN = {"peer/leavers.py", "peer/servers.py", "peer/stoppers.py"}


def packages_in(folder):
    return {file.parent.name.strip("_") for file in folder.glob("*/__init__.py")}


def files_with(pattern):
    return {
        file.relative_to(TESTS).as_posix()
        for file in TESTS.rglob("*.py")
        if file.relative_to(TESTS).parts[0] not in ("helpers", "devtools")
        and re.search(pattern, file.read_text("utf-8"), re.MULTILINE)
    }


def test_each_folder_is_named_after_a_part_of_otpy():
    parts = {path.stem.strip("_") for path in (ROOT / "otpy").iterdir()}
    assert packages_in(TESTS) - parts - NO_SUBJECTS == set()


def test_each_package_of_otpy_has_a_folder():
    assert packages_in(ROOT / "otpy") - packages_in(TESTS) == set(ELSEWHERE)
    assert all((TESTS / folder).is_dir() for folder in ELSEWHERE.values())


@pytest.mark.parametrize("folder", [".", "across", "devtools/**", "helpers/**"])
def test_no_test_file_lies_outside_a_subject_or_a_kind(folder):
    assert list(TESTS.glob(f"{folder}/test_*.py")) == []


def test_programs_are_started_by_the_shared_helper():
    assert files_with(r"\bPopen\(") - START_CHILDREN == set(), "use tests/helpers/programs.py"


def test_no_folder_has_its_own_copy_of_a_shared_helper():
    assert files_with(r"^(def (until|eventually|database_servers)|class Terminal)\b") == set()
