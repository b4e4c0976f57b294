"""A struct may have ``gc=False`` only if it cannot be part of a cycle.

The garbage collector does not look into such a struct, so it would never free that cycle.
"""

import ast
import importlib
import pkgutil
from contextlib import suppress
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import msgspec
import pytest

import otpy
from otpy import Pid

SCALARS = (NoneType, bool, int, float, str, bytes)


def hides_from_collector(kind):
    is_struct = isinstance(kind, type) and issubclass(kind, msgspec.Struct)
    return is_struct and not kind.__struct_config__.gc


def is_scalar(kind):
    """Return whether a value of this type can refer only to scalars, now and later."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Literal:
        return all(type(value) in SCALARS for value in arguments)
    if origin in (Union, UnionType, tuple):
        return all(is_scalar(one) for one in arguments if one is not ...)
    return kind in SCALARS or (hides_from_collector(kind) and not other_fields(kind))


def other_fields(struct):
    return [field.name for field in msgspec.structs.fields(struct) if not is_scalar(field.type)]


def structs_of_otpy():
    """Return the classes themselves, because ``gc=False`` is inherited."""
    for module in pkgutil.walk_packages(otpy.__path__, "otpy."):
        if not module.name.endswith("__main__"):
            with suppress(ModuleNotFoundError):  # it needs an extra
                importlib.import_module(module.name)
    found = [msgspec.Struct]
    for one in found:
        found += one.__subclasses__()
    return {one for one in found if one.__module__.startswith("otpy.")}


@pytest.mark.always
def test_only_structs_of_scalars_hide_from_the_collector():
    hidden = [*filter(hides_from_collector, structs_of_otpy())]
    assert Pid in hidden
    assert {struct: fields for struct in hidden if (fields := other_fields(struct))} == {}


@pytest.mark.always
def test_the_option_is_given_only_to_classes_that_exist_after_the_import():
    """The test above would miss a class that a function creates, as with ``defstruct``."""
    wrong = []
    for path in Path(otpy.__file__).parent.rglob("*.py"):
        if "gc=" not in (source := path.read_text()):
            continue
        tree = ast.parse(source)
        classes = [one for one in tree.body if isinstance(one, ast.ClassDef)]
        allowed = {keyword for one in classes for keyword in one.keywords}
        wrong += [
            f"{path}:{one.lineno}"
            for one in ast.walk(tree)
            if isinstance(one, ast.keyword) and one.arg == "gc" and one not in allowed
        ]
    assert wrong == []


class Collected(msgspec.Struct):
    number: int


@pytest.mark.parametrize(
    "kind",
    [Any, object, list[int], tuple, tuple[Any, ...], int | Exception, Collected,
     msgspec.defstruct("Inner", [("value", Any)], gc=False)],
    ids=str,
)  # fmt: skip
def test_a_field_that_could_close_a_cycle_is_found(kind):
    struct = msgspec.defstruct("Planted", [("pid", Pid | None), ("value", kind)], gc=False)
    assert other_fields(struct) == ["value"]
