"""Each mistake of ``mistakes.py`` fails its cells."""

import os
import shutil

import pytest

from tests.across.terms.cells import matching
from tests.across.terms.mistakes import MISTAKES
from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.servers import module_of


def planted(mistake):
    source = (ROOT / "otpy" / mistake.file).read_text()
    assert source.count(mistake.correct) == 1, mistake
    return source.replace(mistake.correct, mistake.mistaken)


def test_each_mistake_applies_to_the_source():
    for mistake in MISTAKES.values():
        compile(planted(mistake), mistake.file, "exec")
        assert matching(mistake.cells), mistake


@pytest.mark.long
@pytest.mark.linux
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_is_found(name, tmp_path):
    module_of("postgres")
    mistake = MISTAKES[name]
    shutil.copytree(ROOT / "otpy", tmp_path / "otpy")
    (tmp_path / "tests").symlink_to(ROOT / "tests")
    (tmp_path / "otpy" / mistake.file).write_text(planted(mistake))
    command = [programs.PYTHON, "-m", "tests.across.terms", mistake.cells]
    env = os.environ | {"PYTHONPATH": str(tmp_path)}
    output = programs.run(command, cwd=tmp_path, env=env, code=1, timeout=1100).stdout
    assert "cells hold" in output  # the check has come to its end
    print(output)
