"""``import otpy.testing`` loads little, but leads to all that it has led to in a release."""

import json
import typing
from collections.abc import Iterator
from unittest import mock

import pytest

import otpy.testing
from otpy.testing import assertions, plugin
from tests.helpers import programs
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.releases import CURRENT, SEVENTH, home_of

LIST = """
import json, sys, otpy.testing
modules = [name for name in sys.modules if name.startswith("otpy.")]
names = [f"otpy.testing.{name}" for name in [*vars(otpy.testing), *otpy.testing.__all__]]
print(json.dumps(modules + names))
"""


def python(code, home, folder):
    env = own_home(folder, PYTHONPATH=home)
    return programs.run([PYTHON, "-c", code], cwd=folder, env=env).stdout


def test_all_that_the_last_eager_release_has_loaded_is_within_reach(tmp_path, tmp_path_factory):
    names = json.loads(python(LIST, home_of(SEVENTH, tmp_path_factory), tmp_path))
    assert {"otpy.runtime.node", "otpy.testing.assertions", "otpy.testing.disk"} <= {*names}
    python("\n".join(["import otpy.testing", *names]), CURRENT, tmp_path)


@pytest.mark.parametrize(
    "name",
    [
        "otpy._system.clocks",
        "otpy.runtime.node.Node",
        "otpy.runtime._ending.phases",
        "otpy.runtime._watch.vitals",
        "otpy.simulation.disk.Disk",
        "otpy.terms.pid.Pid",
        "otpy.testing.assertions.TIMEOUTS",
        "otpy.testing.logs.Log",
        "otpy.testing.records.record",
    ],
)
@pytest.mark.every_case
def test_a_module_can_be_the_first_thing_that_a_program_uses(tmp_path, name):
    python(f"import otpy.testing; {name}", CURRENT, tmp_path)


def test_a_name_that_is_no_module_is_missing_as_usual():
    for name in ("nothing", "node.Node", "__wrapped__", ""):
        assert not hasattr(otpy.runtime, name)
    with pytest.raises(ImportError, match="cannot import name 'nothing'"):
        from otpy.runtime import nothing  # noqa: F401


def test_a_lazy_name_can_be_patched_and_comes_back():
    with mock.patch("otpy.testing.eventually") as patched:
        assert otpy.testing.eventually is patched
    assert otpy.testing.eventually is assertions.eventually


def test_the_plugin_still_has_the_class_of_its_reports():
    assert plugin.Reports is otpy.testing.Reports
    assert typing.get_type_hints(plugin.capture_reports) == {"return": Iterator[plugin.Reports]}
