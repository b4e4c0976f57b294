"""The programs in the latest release's manual run on the current version, or have an upgrade step.

The release's own tests run them, which takes minutes. To run some of those files again, name them:
``OTPY_LONG=1 OTPY_RELEASED_FILES="tests/across/docs/test_cron.py" pytest`` with this file.
"""

import json
import os
import re
import shutil

import pytest

from tests.across.released.members import HERE, environment_for
from tests.across.released.old_suite import run_suite, unpack_suite
from tests.across.upgrading.steps import steps_of_page
from tests.helpers import programs
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import LATEST, home_of, unpack_for_tests

PAGES, DJANGO = "tests/across/docs/test_", "tests/django/test_manual.py"
FILES = ("tests/across/docs", "tests/aio/test_notebook.py", "tests/beam/test_manual.py", DJANGO)
# It checks the release's own reference, and runs none of its programs.
OWN_TEST = f"{PAGES}reference.py::test_the_reference_is_current"
# The tests that fail, with the ids of their steps in docs/upgrading.md.
REFUSED: dict[str, str] = {}


def run_with(version, folders, script, *words, folder):
    """Return the JSON that a script of this folder prints with a version of otpy."""
    path = environment_for(home_of(version, folders))["PYTHONPATH"]
    env = own_home(folder, PYTHONPATH=path, DATABASE_URL="sqlite:///shop.db")
    return json.loads(programs.run([PYTHON, HERE / script, *words], env=env, cwd=folder).stdout)


def among(tests, files):
    return [test for test in tests if test.startswith((*files,))]


def failures(released, *words):
    """Run some of the release's tests, and return the names of those that fail."""
    code, output = run_suite(released, "-v", "--tb=short", "-p", "old_docstrings", *words)
    print(output)
    assert pytest.ExitCode(code).name in ("OK", "TESTS_FAILED", "NO_TESTS_COLLECTED")
    return re.findall(r"^(?:FAILED|ERROR) (tests/.*?)(?: - .*)?$", output, re.MULTILINE)


@pytest.mark.long
@pytest.mark.timeout(3600)  # it is a whole run of pytest
def test_the_programs_of_the_released_manual_run_or_have_a_step(tmp_path, tmp_path_factory):
    released = unpack_suite(tmp_path, "README.md", "docs", "examples")
    # The tests format docstrings with the code of the site, which imports internals of its version.
    shutil.copytree(DOCS / "site", released / "docs" / "site", dirs_exist_ok=True)
    docstrings = run_with(LATEST, tmp_path_factory, "old_docstrings.py", folder=released)
    (released / "docstrings.json").write_text(json.dumps(docstrings))
    shutil.copy(HERE / "old_docstrings.py", released)

    files = os.environ.get("OTPY_RELEASED_FILES", "").split() or FILES
    failed = failures(released, *files, f"--deselect={OWN_TEST}")
    assert sorted(failed) == sorted(among(REFUSED, files))
    assert {*REFUSED.values()} <= steps_of_page().keys()


@pytest.mark.long
def test_the_definitions_in_the_released_manual_are_accepted(tmp_path, tmp_path_factory):
    released = unpack_for_tests(tmp_path, "README.md", "docs")
    pages = sorted(page.relative_to(released) for page in released.rglob("*.md"))
    before, now = (
        run_with(version, tmp_path_factory, "old_definitions.py", *pages, folder=released)
        for version in (LATEST, "current")
    )
    accepted = [new for old, new in zip(before, now, strict=True) if old[-1] is None]
    assert len(accepted) > 0.8 * len(before)  # the others need a file of the reader's
    assert not [(page, code, error) for page, code, error in accepted if error]
