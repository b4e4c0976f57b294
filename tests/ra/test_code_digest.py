"""The digest by which members know whether they run the same release."""

import importlib
import itertools
import os
import sys
import types

import pytest

from otpy.ra._code_digest import code_digest

MACHINE = """
import abc, taxes.rates as rates
from otpy import ra

class Shop(ra.Machine, abc.ABC):
    def apply(self, meta, command, state):
        from prices import PRICES
"""
FILES = {
    "market/__init__.py": "",
    "market/machine.py": MACHINE,
    "market/plans/gold.py": "",
    "single.py": MACHINE,
    "prices.py": "import currencies",
    "currencies.py": "",
    "taxes/rates.py": "",
}


@pytest.fixture
def load(tmp_path):
    """Return a function that imports a release from a new folder, with text added to its files."""
    numbers, before = itertools.count(), sys.path[:]

    def unload():
        sys.path[:] = before
        for name in [*sys.modules]:
            if name.partition(".")[0] in ("market", "single", "taxes"):
                del sys.modules[name]

    def load(added=(), module="market.machine", folder="app"):
        unload()
        home, added = tmp_path / str(next(numbers)) / folder, dict(added)
        for name in FILES | added:
            (home / name).parent.mkdir(parents=True, exist_ok=True)
            (home / name).write_text(FILES.get(name, "") + added.get(name, ""))
        sys.path.insert(0, str(home))
        return importlib.import_module(module).Shop

    yield load
    unload()


@pytest.mark.parametrize("file", [*sorted({*FILES} - {"single.py"}), "market/new.py"])
def test_any_edit_of_the_package_or_of_what_it_imports_is_a_new_release(load, file):
    assert code_digest(load({file: "\nGOLD = {}"})) != code_digest(load())


@pytest.mark.parametrize("file", ["single.py", "currencies.py"])
def test_a_machine_in_a_single_module_has_releases_too(load, file):
    first = code_digest(load(module="single"))
    assert code_digest(load(module="single")) == first
    assert code_digest(load({file: "\nGOLD = {}"}, "single")) != first


@pytest.mark.parametrize(
    "file",
    ["script.py", "prices.log", "market/raft.db", "market/__pycache__/a.pyc", "market/.#a.py"],
)
def test_the_folder_and_the_files_that_differ_between_nodes_do_not_count(load, file):
    assert code_digest(load({file: "x"})) == code_digest(load())


def test_an_installed_package_counts_without_the_libraries_beside_it(load):
    first, library, own = (
        code_digest(load(dict.fromkeys(files, "\n"), folder="site-packages"))
        for files in ([], ["prices.py"], ["market/plans/gold.py"])
    )
    assert first == library != own


def test_files_that_a_deploy_replaces_after_the_import_do_not_count(load, tmp_path):
    running = load()
    (tmp_path / "0/app/currencies.py").write_text("EUR = 1")
    assert code_digest(running) == code_digest(load())


def test_a_name_tells_releases_apart_and_hides_no_edit(load):
    digests = set()
    for name, text in itertools.product("12", ("", "EUR = 1")):
        machine = load({"currencies.py": text})
        machine.release_name = name
        digests.add(code_digest(machine))
    assert len(digests) == 4


def test_another_python_is_a_new_release(load, monkeypatch):
    machine = load()
    with monkeypatch.context() as patch:
        patch.setattr(sys, "version_info", (3, 99, 0))
        other = code_digest(machine)
    assert other != code_digest(machine)


@pytest.mark.parametrize("name", ["", "1"])
def test_code_without_files_differs_in_each_program_unless_it_has_a_name(monkeypatch, name):
    monkeypatch.setitem(sys.modules, "notebook", types.ModuleType("notebook"))
    machine = type("Shop", (), {"__module__": "notebook", "release_name": name})
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: 0)
        other = code_digest(machine)
    assert (other == code_digest(machine)) == bool(name)
