"""The released versions, taken out of git."""

import os
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

import pytest

import otpy
from tests.helpers import needs
from tests.helpers.paths import ROOT

RELEASES = (
    "26b2935",
    "f66ed9f3",
    "3b507f0f",
    "55a48abe",
    "4fdd99d1",
    "59ad14cd",
    "b5db1345",
    "2a7ba325",
)
FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH = RELEASES  # 0.1 to 0.8
LATEST = RELEASES[-1]
COMPATIBLE = (FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH)  # they share every subsystem with this version
OUTDATED = (SECOND, THIRD)  # they have Raft, hordes and stages, in which this version refuses them
CURRENT = Path(otpy.__file__).parents[1]  # the folder that has the otpy under test


class NoHistory(Exception):
    """The repository does not have the released commit."""


def git(*words: str) -> bytes:
    """The output of a command of git. Raises ``NoHistory``."""
    done = subprocess.run(["git", "-C", str(ROOT), *words], capture_output=True, check=False)
    if done.returncode:
        raise NoHistory(f"git {' '.join(words)}: {done.stderr.decode().strip()}")
    return done.stdout


@contextmanager
def needing_history() -> Iterator[None]:
    """Skip the test if the block finds no history. Under CI the test fails instead."""
    try:
        yield
    except (NoHistory, FileNotFoundError) as error:
        needs.lack(f"the released version cannot be taken out of git: {error}")


def unpack(folder: Path, *paths: str, commit: str = LATEST) -> Path:
    """Write these paths of a commit into ``folder``. Raises ``NoHistory``."""
    packed = git("archive", commit, *paths)
    subprocess.run(["tar", "-x", "-C", str(folder)], input=packed, check=True)
    return folder


def unpack_for_tests(folder: Path, *paths: str, commit: str = LATEST) -> Path:
    """As ``unpack``; without the history a test is skipped, and fails under CI."""
    with needing_history():
        return unpack(folder, *paths, commit=commit)


def home_of(version: str, folders: pytest.TempPathFactory) -> Path:
    """The folder that has the ``otpy`` of a release, or of "current".

    All workers of a run share it, so that Python compiles each module of a release only once.
    """
    if version == "current":
        return CURRENT
    own = folders.getbasetemp()
    is_worker = own.name == f"popen-{os.environ.get('PYTEST_XDIST_WORKER')}"
    home = (own.parent if is_worker else own) / version
    if not home.exists():
        unpacked = unpack_for_tests(Path(tempfile.mkdtemp(dir=own)), "otpy", commit=version)
        try:
            unpacked.rename(home)  # atomic, so no worker sees a part of the files
        except OSError:
            if not home.exists():  # otherwise another worker was faster
                raise
    return home


def long_unless_latest(*values: str):
    """Parameters of a test, with the mark ``long`` if one is a release before the latest."""
    return pytest.param(*values, marks=[pytest.mark.long] if {*values} & {*RELEASES[:-1]} else [])


each_compatible_release = pytest.mark.parametrize("release", [*map(long_unless_latest, COMPATIBLE)])
# All releases as parameters. A run with a budget takes one case, which must be the latest's.
ALL_RELEASES = [pytest.param(one, marks=pytest.mark.full_run) for one in RELEASES[:-1]]
ALL_RELEASES.append(pytest.param(LATEST))


def releases_since(release: str) -> tuple[str, ...]:
    """This release and all later ones."""
    return RELEASES[RELEASES.index(release) :]


def each_release_since(release: str):
    """Run a test with this ``release`` and each later one. All but the latest are ``long``."""
    return pytest.mark.parametrize("release", [*map(long_unless_latest, releases_since(release))])


def module_names(files: Iterable[Path]) -> set[str]:
    """The import paths of the Python files among these relative paths."""
    paths = (file.with_suffix("") for file in files if file.suffix == ".py")
    return {".".join(path.parts).removesuffix(".__init__") for path in paths}


@cache
def modules_of(commit: str) -> set[str]:
    """The modules that a release has files for. Raises ``NoHistory``."""
    listing = git("ls-tree", "-r", "--name-only", commit, "otpy").decode()
    return module_names(map(Path, listing.splitlines()))


def is_recorded(module: str) -> bool:
    """Whether a release freezes this path. After 0.3, an underscore marks one that may change."""
    return "._" not in module or any(module in modules_of(one) for one in (FIRST, SECOND, THIRD))
