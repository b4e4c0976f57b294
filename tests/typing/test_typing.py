"""The type checkers are tested like code: what must check, and what must not."""

import json
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
# Each file, with the number of its mistakes.
FILES = {
    "leases.py": 0,
    "must_check.py": 0,
    "must_not_check.py": 59,
    "options_that_check.py": 0,
    "options_that_do_not.py": 36,
    "request_methods.py": 10,
    "saved_tasks.py": 14,
}
Lines = dict[str, set[int]]


def mypy() -> Lines:
    """The lines of each file in which mypy finds an error."""
    command = [sys.executable, "-m", "mypy", "--strict", "--no-error-summary"]
    found = subprocess.run(
        [*command, *(str(HERE / name) for name in FILES)], cwd=ROOT, capture_output=True, text=True
    )
    lines: Lines = {name: set() for name in FILES}
    for name, line in re.findall(r"(\w+\.py):(\d+): error", found.stdout):
        lines[name].add(int(line))
    return lines


def pyright() -> Lines:
    """The lines of each file in which pyright finds an error."""
    where = ["--project", str(HERE / "strict.json"), "--pythonpath", sys.executable]
    command = [sys.executable, "-m", "pyright", "--outputjson", *where]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    lines: Lines = {name: set() for name in FILES}
    for error in json.loads(found.stdout)["generalDiagnostics"]:
        if error["severity"] == "error":
            lines[Path(error["file"]).name].add(error["range"]["start"]["line"] + 1)
    return lines


@pytest.mark.parametrize("checker", [mypy, pyright], ids=["mypy", "pyright"])
def test_what_must_check_does_and_every_mistake_is_found(checker: Callable[[], Lines]) -> None:
    pytest.importorskip(checker.__name__, reason="it needs the type checkers: tox -m checks")
    found = checker()
    for name, count in FILES.items():
        marked = enumerate((HERE / name).read_text().splitlines(), 1)
        wrong = {number for number, line in marked if line.endswith("# wrong")}
        assert len(wrong) == count
        assert found[name] == wrong, name
