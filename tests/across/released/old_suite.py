"""The tests of the latest release, run on the current version."""

import os
import subprocess
import sys
from pathlib import Path

from tests.helpers.releases import CURRENT, unpack_for_tests

# With the seeds of a search, a simulation would exceed the released time limit.
NOT_INHERITED = ("PYTEST_", "OTPY_SEEDS_TIMES")


def unpack_suite(folder: Path, *paths: str) -> Path:
    """Write the release's tests and these further paths into ``folder``."""
    return unpack_for_tests(folder, "tests", "pyproject.toml", *paths)


def run_suite(folder: Path, *words: str | Path, **variables: str) -> tuple[int, str]:
    """Run pytest in a folder that ``unpack_suite`` has filled. Return its exit code and output.

    You can follow the run in the folder's ``pytest.log``.
    """
    kept = {key: value for key, value in os.environ.items() if not key.startswith(NOT_INHERITED)}
    env = {**kept, **variables, "PYTHONPATH": f"{folder}{os.pathsep}{CURRENT}"}
    log = folder / "pytest.log"
    with log.open("w") as file:
        command = [sys.executable, "-m", "pytest", *words]
        code = subprocess.call(command, cwd=folder, env=env, stdout=file, stderr=file)
    return code, log.read_text()
