"""What an editor shows: the names that it completes, and where it finds a function of ``aio``."""

import gc
import inspect
from pathlib import Path
from typing import is_typeddict

import pytest

import otpy
from otpy.registry._server import RegistryOptions
from otpy.terms.released_names import released_name
from tests.across.released.signatures import RECORD
from tests.across.released.surface import public_modules

ROOT = Path(otpy.__file__).parents[1]
MODULES = {
    path: module
    for path, module in public_modules().items()
    if path not in ("otpy", "otpy.tools.leader_worker")  # the latter is a program
}


def functions_in(path, holder):
    for name in (name for name in dir(holder) if name[0] != "_"):
        value = getattr(holder, name)
        if inspect.isroutine(value):
            yield f"{path}.{name}"
        else:
            yield from functions_in(f"{path}.{name}", value)


def test_dir_of_a_public_module_gives_its_public_names():
    assert [path for path, one in MODULES.items() if dir(one) != sorted(one.__all__)] == []


def test_a_public_module_defines_no_helper_under_a_public_name():
    """Editors read the file, so they would offer it. What released nodes call keeps its name."""
    helpers = [
        f"{path}.{name}"
        for path, module in MODULES.items()
        for name, value in vars(module).items()
        if (inspect.isfunction(value) or inspect.isclass(value))
        and value.__module__ == module.__name__
        and name[0] != "_"
        and name not in module.__all__
        and not is_typeddict(value)  # signatures name these
        and ":".join(released_name(value.__module__, value.__name__)) not in RECORD
    ]
    assert helpers == []


@pytest.fixture
def script(tmp_path, monkeypatch):
    jedi = pytest.importorskip("jedi")
    monkeypatch.setattr(jedi.settings, "cache_directory", str(tmp_path))
    where = {"project": jedi.Project(ROOT), "environment": jedi.api.environment.SameEnvironment()}
    yield lambda line: jedi.Script(f"from otpy import aio\n{line}", **where)
    where.clear()
    gc.collect()  # jedi ends its OS process in a finalizer


def test_each_function_of_aio_has_a_definition_with_a_text(script):
    paths = [*functions_in("aio", otpy.aio)]
    assert {"aio.call", "aio.supervisor.start_link", "aio.Cron.start_link"} <= {*paths}
    for path in paths:
        (found,) = script(path).goto(follow_imports=True)
        assert found.docstring(raw=True), path
        # jedi takes any module named ``sys`` for a built-in one, which has no file.
        assert path.startswith("aio.sys.") or str(found.module_path).endswith(".py"), path


def test_completion_on_a_module_of_aio_offers_its_public_names(script):
    offered = {one.name for one in script("aio.supervisor.").complete() if one.name[0] != "_"}
    assert offered == {*otpy.aio.supervisor.__all__}


@pytest.mark.parametrize(
    ("options", "function"),
    [
        (otpy.dynamic_supervisor.DynamicOptions, otpy.dynamic_supervisor.start_link),
        (otpy.horde.dynamic_supervisor.HordeOptions, otpy.horde.dynamic_supervisor.start_link),
        (otpy.horde.registry.HordeRegistryOptions, otpy.horde.registry.start_link),
        (otpy.partition_supervisor.PartitionOptions, otpy.partition_supervisor.start_link),
        (otpy.task_supervisor.TaskSupervisorOptions, otpy.task_supervisor.start_link),
        (RegistryOptions, otpy.registry.start_link),
    ],
)
def test_the_dict_of_a_child_has_the_keywords_of_its_start_function(options, function):
    assert options.__annotations__.keys() == function.__annotations__.keys() - {
        "module",
        "arg",
        "return",
    }
