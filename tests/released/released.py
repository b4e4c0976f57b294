"""The released versions, taken out of git."""

import os
import subprocess
from pathlib import Path

import pytest

FIRST, SECOND, LATEST = RELEASES = ("26b2935", "f66ed9f3", "3b507f0f")  # 0.1, 0.2 and 0.3
REPOSITORY = Path(__file__).parents[2]


class NoHistory(Exception):
    """The repository does not have the released commit."""


def unpack(folder: Path, *paths: str, commit: str = LATEST) -> Path:
    """Write these paths of a commit into ``folder``. Raises ``NoHistory``."""
    archive = ["git", "-C", str(REPOSITORY), "archive", commit, *paths]
    packed = subprocess.run(archive, capture_output=True, check=False)
    if packed.returncode:
        raise NoHistory(f"{' '.join(archive)}: {packed.stderr.decode().strip()}")
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed.stdout, check=True)
    return folder


def unpack_for_tests(folder: Path, *paths: str, commit: str = LATEST) -> Path:
    """As ``unpack``; without the history a test is skipped, and fails under CI."""
    try:
        return unpack(folder, *paths, commit=commit)
    except (NoHistory, FileNotFoundError) as error:
        if os.environ.get("CI"):
            raise
        pytest.skip(f"the released version cannot be taken out of git: {error}")
