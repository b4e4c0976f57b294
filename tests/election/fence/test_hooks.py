"""The hooks exist only where they are needed, and work beside those of other libraries."""

import sys
from pathlib import Path

import pytest

from tests.helpers import programs

PROGRAM = Path(__file__).with_name("hooked.py")
PATCHES = {"sentry": "sentry_sdk", "opentelemetry": "opentelemetry.instrumentation.threading"}


@pytest.fixture
def run(tmp_path):
    def run(url, *steps):
        command = [sys.executable, PROGRAM, url, *steps]
        return programs.run(command, env=programs.own_home(tmp_path)).stdout.strip()

    return run


def test_a_program_with_sqlite_has_no_hooks(run, tmp_path):
    assert run(f"sqlite:///{tmp_path}/shop.db", "elect", "schedule", "report") == "unchanged"


def test_a_url_alone_installs_no_hooks(run, postgres):
    assert run(postgres.url(), "report", "elect", "report").split() == ["unchanged", "hooked"]


def test_a_library_that_a_job_imports_is_fenced(run, postgres):
    assert run(postgres.url(), "elect", "work") == "[[1], [1]]"


@pytest.mark.parametrize("steps", ["{} elect", "elect {}"])
@pytest.mark.parametrize("library", PATCHES)
def test_other_patches_of_threads_may_come_before_or_after(run, postgres, library, steps):
    pytest.importorskip(PATCHES[library])
    assert run(postgres.url(), *steps.format(library).split(), "work") == str([[1, library]] * 2)
