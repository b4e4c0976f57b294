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
from tests.helpers import programs
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.programs import COOKIE, PYTHON, own_home
from tests.helpers.releases import LATEST, home_of, unpack_for_tests

PAGES, DJANGO = "tests/across/docs/test_", "tests/django/test_manual.py"
TELEGRAM = "tests/across/docs/telegram.py"
FILES = ("tests/across/docs", "tests/aio/test_notebook.py", "tests/beam/test_manual.py", DJANGO)
# It checks the release's own reference, and runs none of its programs.
OWN_TEST = f"{PAGES}reference.py::test_the_reference_is_current"
# The clusters of these tests meet in PostgreSQL, so they run after the step "cookie".
WITH_COOKIE = (
    f"{PAGES}deploy.py::test_run_18_each_command_line_runs_and_stops_within_its_time",
    f"{PAGES}mistakes.py::test_hosts_without_a_cluster_on_postgres[right]",
    f"{PAGES}shop.py::test_two_hosts_share_the_orders_and_repeat_a_killed_charge",
    f"{PAGES}two_hosts.py::test_two_hosts_sell_no_fourth_lamp_through_a_deploy",
    DJANGO,
)
FILTER = f"{PAGES}warnings.py::test_the_filter_drops_one_kind_and_keeps_the_others"
# The tests that fail, with the ids of their steps in docs/upgrading.md.
REFUSED = {
    f"{PAGES}mistakes.py::test_a_daily_job_in_a_deploy[wrong]": "long-interval",
    f"{PAGES}mistakes.py::test_a_rebound_state[wrong]": "assigned-state",
    f"{PAGES}mistakes.py::test_a_request_that_is_not_sent[wrong]": "discarded-result",
    f"{PAGES}mistakes.py::test_attributes_of_self[wrong]": "data-on-self",
    f"{PAGES}operations.py::test_a_crash_and_a_failed_task": "crash-report",
    f"{PAGES}tutorial.py::test_the_first_pages_show_what_their_programs_print": "crash-report",
    f"{FILTER}[run]": "unused-backoff",
    f"{FILTER}[script]": "unused-backoff",
    f"{FILTER}[uvicorn]": "unused-backoff",
    f"{PAGES}warnings.py::test_without_the_filter_the_json_log_has_the_name_of_each_warning": (
        "unused-backoff"
    ),
}
# These are left out, because they wait for a duplicate write, which the fence now prevents.
FENCED = (
    f"{PAGES}cron.py::test_a_frozen_job_commits_to_postgres_unless_cron_is_elected[False",
    f"{PAGES}mistakes.py::test_a_cron_job_on_postgres[wrong]",
    f"{PAGES}mistakes.py::test_a_second_engine_on_postgres[wrong]",
    f"{PAGES}mistakes.py::test_a_thread_pool_on_postgres[wrong]",
    f"{PAGES}one_job.py::test_the_test_of_a_freeze_passes_only_with_the_fence[-len([1, 1])]",
)


def run_with(version, folders, script, *words, folder):
    """Return the JSON that a script of this folder prints with a version of otpy."""
    path = environment_for(home_of(version, folders))["PYTHONPATH"]
    env = own_home(folder, PYTHONPATH=path, DATABASE_URL="sqlite:///shop.db")
    return json.loads(programs.run([PYTHON, HERE / script, *words], env=env, cwd=folder).stdout)


def among(tests, files):
    return [test for test in tests if test.startswith((*files,))]


def failures(released, *words, **variables):
    """Run some of the release's tests, and return the names of those that fail."""
    code, output = run_suite(
        released, "-v", "--tb=short", "-p", "old_docstrings", *words, **variables
    )
    print(output)
    assert pytest.ExitCode(code).name in ("OK", "TESTS_FAILED", "NO_TESTS_COLLECTED")
    return re.findall(r"^(?:FAILED|ERROR) (tests/.*?)(?: - .*)?$", output, re.MULTILINE)


def test_each_expected_failure_has_its_step():
    page = (DOCS / "upgrading.md").read_text()
    assert not [id for id in ("cookie", *REFUSED.values()) if f"<!--{id}-->" not in page]


@pytest.mark.long
@pytest.mark.timeout(3600)  # it is a whole run of pytest
def test_the_programs_of_the_released_manual_run_or_have_a_step(tmp_path, tmp_path_factory):
    released = unpack_suite(tmp_path, "README.md", "docs", "examples")
    # The tests format docstrings with the code of the site, which imports internals of its version.
    shutil.copytree(DOCS / "site", released / "docs" / "site", dirs_exist_ok=True)
    # The mock of Telegram must satisfy the version of aiogram that is installed.
    shutil.copy(ROOT / TELEGRAM, released / TELEGRAM)
    # Django's projects inherit none of otpy's variables, so their fixture must pass the cookie.
    django = (released / DJANGO).read_text()
    (released / DJANGO).write_text(
        django.replace("OTPY_HOST=", f"OTPY_COOKIE={COOKIE!r}, OTPY_HOST=")
    )
    docstrings = run_with(LATEST, tmp_path_factory, "old_docstrings.py", folder=released)
    (released / "docstrings.json").write_text(json.dumps(docstrings))
    shutil.copy(HERE / "old_docstrings.py", released)

    files = os.environ.get("OTPY_RELEASED_FILES", "").split() or FILES
    left_out = [f"--deselect={test}" for test in (OWN_TEST, *WITH_COOKIE, *FENCED)]
    failed = failures(released, *files, *left_out)
    if clusters := among(WITH_COOKIE, files):
        failed += failures(released, *clusters, OTPY_COOKIE=COOKIE)
    assert sorted(failed) == sorted(among(REFUSED, files))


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
