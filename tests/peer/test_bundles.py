"""In a bundle such as PyInstaller's, ``sys.executable`` is the program itself, and not Python."""

import json
import sys
from pathlib import Path

import pytest

from otpy._system.executables import why_no_python
from otpy.tools.demo import Demo, DemoFailed
from tests.helpers.programs import PYTHON, own_home, run

PROGRAM = Path(__file__).with_name("bundled_program.py")
# Like a real bundle, this file ignores Python's options, and always runs the program.
BUNDLE = """#!{python}
import runpy, sys

sys.frozen, sys.executable = True, {executable!r}
sys.modules.update(dict.fromkeys({missing!r}))
runpy.run_path({program!r}, run_name="__main__")
"""
# By default, PyInstaller leaves out the modules that otpy imports by name.
IMPORTED_BY_NAME = [f"otpy.peer.{name}" for name in ("_server", "_functions", "_commands")]
REFUSAL = "this program is a bundle (sys.frozen is set)"


def outcomes_in_bundle(folder, *kinds, executable=None, missing=()):
    bundle = folder / "shop"
    executable = str(executable or bundle)
    bundle.write_text(
        BUNDLE.format(python=PYTHON, executable=executable, missing=missing, program=str(PROGRAM))
    )
    bundle.chmod(0o755)
    done = run([bundle, *kinds], cwd=folder, env=own_home(folder))
    assert (folder / "runs").read_text() == "one"
    return json.loads(done.stdout)


@pytest.mark.parametrize("missing", [[], IMPORTED_BY_NAME], ids=["all modules", "default"])
def test_each_kind_of_child_says_why_it_cannot_start(tmp_path, missing):
    outcomes = outcomes_in_bundle(tmp_path, missing=missing)
    assert {kind: text for kind, text in outcomes.items() if REFUSAL not in text} == {}
    for kind in ("server", "child", "pool", "peer"):
        assert outcomes[kind].startswith("StartError: ")


def test_a_bundle_that_names_an_interpreter_starts_its_children(tmp_path):
    assert outcomes_in_bundle(tmp_path, "server", executable=PYTHON) == {"server": "'hello'"}


@pytest.mark.parametrize(
    ("name", "is_python"),
    [
        *((name, True) for name in ("python", "python3.14t", "Python", "pythonw.exe", "pypy3")),
        *((name, False) for name in ("shop", "shop.exe", "python-shop", "my_python")),
    ],
)
def test_an_interpreter_is_recognised_by_its_name(tmp_path, monkeypatch, name, is_python):
    monkeypatch.setattr(sys, "executable", str(tmp_path / name))
    assert why_no_python() is None  # outside a bundle, any name will do
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    assert (why_no_python() is None) is is_python


def test_a_link_to_an_interpreter_may_have_any_name(tmp_path, monkeypatch):
    (tmp_path / "runtime").symlink_to(tmp_path / "python3")
    monkeypatch.setattr(sys, "executable", str(tmp_path / "runtime"))
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    assert why_no_python() is None


def test_the_demo_starts_no_nodes(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "shop"))
    monkeypatch.setattr(sys, "frozen", True, raising=False)
    with pytest.raises(DemoFailed, match="is a bundle"):
        Demo(str(tmp_path), timeline=None).start("a")
