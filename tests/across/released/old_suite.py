"""The tests of the latest release, run on the current version.

Their helpers import internal modules, of which some have moved behind an underscore since. That
breaks no user's program, so the copy of the tests gets the present names. The examples and the
pages stay as they were released.
"""

import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

from tests.helpers.releases import CURRENT, LATEST, git, unpack_for_tests

# The name of a logger is public, and stays even if it was also the name of a package.
DOTTED_NAME = re.compile(r'(?<![lL]ogger\(")(?<!logger=")\botpy(?:\.\w+)+')
FROM_IMPORT = re.compile(r"from (otpy(?:\.\w+)?) import (\([^)]*\)|.*)")
IMPORTED_NAME = re.compile(r"(?<!as )\b\w+\b(?! as )")
# The internals that have another name or are gone, and what the release's tests can use instead.
REPLACED = {
    "otpy.tools.run.command": "otpy.tools.run.program",
    'cluster.meshes["a"].disconnect(': "node.disconnect(",
}
# With the seeds of a search, a simulation would exceed the released time limit.
NOT_INHERITED = ("PYTEST_", "OTPY_SEEDS_TIMES")


def unpack_suite(folder: Path, *paths: str) -> Path:
    """Write the release's tests and these further paths into ``folder``."""
    unpack_for_tests(folder, "tests", "pyproject.toml", *paths)
    files = git("ls-tree", "-r", "--name-only", LATEST, "otpy").decode().split()
    modules = {file.removesuffix(".py").removesuffix("/__init__") for file in files}
    for file in folder.glob("tests/**/*.py"):
        text = FROM_IMPORT.sub(lambda found: _with_aliases(found, modules), file.read_text())
        for old, new in REPLACED.items():
            text = text.replace(old, new)
        file.write_text(DOTTED_NAME.sub(lambda name: _moved(name[0], modules), text))
    return folder


def _with_aliases(statement: re.Match[str], released_modules: set[str]) -> str:
    """Return an import in which each module that has moved keeps its old name as an alias."""
    package, names = statement.groups()

    def aliased(name: re.Match[str]) -> str:
        present = _moved(f"{package}.{name[0]}", released_modules).rpartition(".")[2]
        if present == name[0] or hasattr(import_module(package), name[0]):
            return name[0]
        return f"{present} as {name[0]}"

    return f"from {package} import {IMPORTED_NAME.sub(aliased, names)}"


def _moved(name: str, released_modules: set[str]) -> str:
    """Return a dotted name with an underscore before each module that has got one."""
    old, new = name.split("."), list[str]()
    for depth, part in enumerate(old, 1):
        was_module = "/".join(old[:depth]) in released_modules
        has_moved = was_module and not _is_module(*new, part) and _is_module(*new, f"_{part}")
        new.append(f"_{part}" if has_moved else part)
    return ".".join(new)


def _is_module(*parts: str) -> bool:
    path = CURRENT.joinpath(*parts)
    return path.with_suffix(".py").is_file() or (path / "__init__.py").is_file()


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
