"""Each mistake of ``mistakes.py`` fails a test that no budget leaves out."""

import os
import shutil

import pytest

from tests.election.mistakes import MISTAKES
from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.servers import module_of

pytestmark = pytest.mark.full_run

# The parts that the README's command must cover, and the files in which a test is expected to fail.
WITHOUT_SERVERS = {
    "elector": [
        *("election/test_overlaps", "election/test_elector", "election/test_late_threads"),
        "global_/test_lease_ends",
    ],
    "sqlite": ["election/test_late_threads", "election/test_sqlite"],
    "django": ["django/test_inside"],
    "memory": ["election/test_stores"],
    "raft": ["ra/test_election", "ra/test_takeovers"],
}
OWN_FILES = {"mariadb": "mysql"}


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    copy = tmp_path_factory.mktemp("checkout")
    for folder in ("otpy", "tests", "examples"):
        shutil.copytree(ROOT / folder, copy / folder)
    shutil.copy(ROOT / "pyproject.toml", copy)
    return copy


def run_tests(checkout, part, code):
    """Run what the README's command runs of a part whatever its budget, or else what CI does."""
    if part in WITHOUT_SERVERS:
        files, options = WITHOUT_SERVERS[part], ["--without-servers"]
    else:
        module_of(part)
        own = f"test_{OWN_FILES.get(part, part)}"
        files = ["election/test_stores", f"election/{own}"]
        options = ["--every-test", "-k", f"{part} or {own}.py"]
    command = [programs.PYTHON, "-B", "-m", "pytest", "-qx", "-pno:randomly", "--budget=0"]
    command += [*options, *(f"tests/{file}.py" for file in files)]
    env = os.environ | {"PYTHONPATH": str(checkout)}
    return programs.run(command, cwd=checkout, env=env, code=code, timeout=280).stdout


@pytest.mark.parametrize("part", MISTAKES)
def test_the_copy_passes_without_a_mistake(checkout, part):
    run_tests(checkout, part, code=0)


@pytest.mark.parametrize(
    ("part", "name"), [(part, name) for part, mistakes in MISTAKES.items() for name in mistakes]
)
def test_a_mistake_is_found(checkout, part, name):
    mistake = MISTAKES[part][name]
    file = checkout / "otpy" / mistake.file
    source = file.read_text()
    assert source.count(mistake.correct) == 1
    mistaken = source.replace(mistake.correct, mistake.mistaken)
    compile(mistaken, file, "exec")
    file.write_text(mistaken)
    try:
        output = run_tests(checkout, part, code=1)
    finally:
        file.write_text(source)
    (failure,) = (line for line in output.splitlines() if line.startswith("FAILED tests/"))
    print(failure)
