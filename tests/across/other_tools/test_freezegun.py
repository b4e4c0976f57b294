"""otpy works in tests that use freezegun, whichever of the two was there first."""

import os
from pathlib import Path

import pytest

import otpy
from tests.helpers import programs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON

CASES = Path(__file__).with_name("frozen_cases.py")
LOAD_OTPY = """
import importlib, pkgutil, otpy
for package in ("cron", "_distribution", "horde", "peer", "ra", "_simulation"):
    path = importlib.import_module(f"otpy.{package}").__path__
    for found in pkgutil.walk_packages(path, f"otpy.{package}."):
        if not found.name.endswith("__main__"):
            importlib.import_module(found.name)
"""
ORDERS = {
    "otpy first": LOAD_OTPY,
    "otpy inside a freeze": f"""
import freezegun
with freezegun.freeze_time("2001-01-01"):
    exec({LOAD_OTPY!r})
""",
}
RUN_PYTEST = "import sys, pytest; sys.exit(pytest.main(sys.argv[1:]))"


def python(code, *arguments, **options):
    return programs.run([PYTHON, "-c", code, *arguments], cwd=ROOT, **options).stdout


@pytest.mark.every_case
@pytest.mark.parametrize("order", ORDERS)
def test_the_frozen_cases_pass(order, tmp_path):
    plugins = ("-p", "otpy.testing.plugin", "-p", "pytest_timeout")
    options = ("-c", os.devnull, "--rootdir", tmp_path, "--basetemp", tmp_path / "t", *plugins)
    settings = ("-o", "otpy_eventually_timeout=30", "-o", "timeout=90", "-p", "no:cacheprovider")
    env = programs.own_home(tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", PYTHONPATH=ROOT)
    python(
        f"{ORDERS[order]}\n{RUN_PYTEST}", "-xq", *options, *settings, CASES, env=env, timeout=280
    )


def test_a_freeze_loads_no_more_of_otpy():
    code = """
import sys, freezegun, otpy, otpy.aio, otpy.election, otpy.testing
before = {*sys.modules}
with freezegun.freeze_time("2020-01-01"):
    pass
print([name for name in {*sys.modules} - before if name.startswith("otpy")])
"""
    assert python(code) == "[]\n"


def test_tab_completion_lists_every_name_in_a_freeze():
    code = """
import freezegun, otpy, rlcompleter
completer = rlcompleter.Completer({"otpy": otpy})
with freezegun.freeze_time("2020-01-01"):
    print(*(name.rstrip("()") for name in completer.attr_matches("otpy.")))
"""
    assert {f"otpy.{name}" for name in otpy.__all__} <= {*python(code).split()}


def test_otpy_does_not_import_freezegun():
    assert python(f"{LOAD_OTPY}\nimport sys; print('freezegun' in sys.modules)") == "False\n"


@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
def test_a_database_is_used_while_freezes_begin_and_end(kind, servers, tmp_path):
    if kind == "sqlite":
        url = f"sqlite:///{tmp_path}/shop.db"
    else:
        url = servers(kind).url() if kind == "postgres" else servers(kind).new_ledger()
    command = [PYTHON, "-m", "tests.across.other_tools.frozen_stores", url]
    done = programs.run(command, cwd=ROOT, env=programs.own_home(tmp_path))
    assert done.stdout == "[] 1 [2020, 2140]\n", done.stderr


def test_a_failure_of_eventually_says_that_delays_take_real_seconds():
    code = """
import traceback, freezegun
from otpy.testing import eventually

def asserts():
    assert 1 == 2

def is_explained(probe):
    try:
        eventually(probe, 0)
    except AssertionError as error:
        return "delays take real seconds" in "".join(traceback.format_exception_only(error))

with freezegun.freeze_time("2040-01-01"):
    print(is_explained(bool), is_explained(asserts))
print(is_explained(bool), is_explained(asserts))
"""
    assert python(code) == "True True\nFalse False\n"
