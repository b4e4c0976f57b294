"""The names of classes and functions, and how a node finds them without importing anything.

A name is ``module:qualname``. Former names follow it, each behind a "|", the oldest last. A reader
takes the first that it has, so it also finds a class that only the writer has renamed.
"""

import sys
import types
from collections.abc import Callable
from typing import Any

from otpy._distribution.codec.format import NEWER, DecodeError, Unfit
from otpy.terms.names import FORMER_NAMES, module_of_program
from otpy.terms.released_names import current_name, present_module, released_name, stable_module
from otpy.terms.texts import shown

_FUNCTIONS = (type, types.FunctionType, types.BuiltinFunctionType)
LIBRARY_ADVICE = (
    "If the class belongs to another library, keep its objects in that library's own stored form, "
    "such as its JSON"
)
_renamed: dict[str, tuple[str, str]] = {}  # by former name: module and qualname of today


def is_named(value: Any) -> bool:
    if isinstance(value, types.MethodType):
        return isinstance(value.__self__, type)
    return isinstance(value, _FUNCTIONS)


def add_former_names(value: Any, names: list[str]) -> None:
    """Let a class or function be found under the names that it had, the oldest last."""
    setattr(value, FORMER_NAMES, tuple(names))
    _renamed.update(dict.fromkeys(names, (value.__module__, value.__qualname__)))


def former_names(value: Any) -> tuple[str, ...]:
    """The names that a class or function had, the oldest last. A subclass inherits none."""
    names: tuple[str, ...] = getattr(value, "__dict__", {}).get(FORMER_NAMES, ())
    return names


def former_modules() -> list[str]:
    return [name.partition(":")[0] for name in list(_renamed)]


def names_of(value: Any) -> str:
    """The name of a class or function, with its former names. Raises ``Unfit``."""
    module, name = value.__module__, value.__qualname__
    owner: Any = value
    method = ""
    if isinstance(value, types.MethodType):  # a class method, which is named by its class
        owner, method = value.__self__, f".{value.__name__}"
        module, name = owner.__module__, f"{owner.__qualname__}{method}"
    found = find(module, name)
    if found is not value and type(value) is types.FunctionType:
        value = getattr(value, "travels_as", {}).get(value, value)  # see ``waits_as``
    if "<" in name or not (found is value or (method and found == value)):
        raise Unfit(f"{shown(value)} cannot be named from another node; move it to a module")
    former = former_names(owner)
    text = ":".join(released_name(module_name(module), name))
    return "|".join((text, *(old + method for old in former))) if former else text


def oldest(names: str) -> str:
    """The oldest of some names, for the forms that have room for only one."""
    mark = NEWER if names.startswith(NEWER) and "|" in names else ""
    return mark + names.rpartition("|")[2]


def newest(names: str) -> str:
    """The name that the writer uses."""
    return names.partition("|")[0]


def module_name(module: str) -> str:
    """The name by which other programs import a module of this one."""
    return (module_of_program() or module) if module == "__main__" else module


def loaded_module(name: str) -> types.ModuleType | None:
    """The module that other programs know by this name, if it is loaded."""
    return sys.modules.get(present_module(name)) or (
        sys.modules["__main__"] if name == module_of_program() else None
    )


def find(module: str, qualname: str) -> Any:
    """Look up a qualified name in the loaded modules; None if it does not exist."""
    found: Any = sys.modules.get(module)
    for part in qualname.split("."):
        owner = found
        found = getattr(owner, "__dict__", {}).get(part)
        if found is None and isinstance(owner, type):
            inherited = (base.__dict__[part] for base in owner.__mro__ if part in base.__dict__)
            found = next(inherited, None)
            if not isinstance(found, classmethod):
                return None
        if isinstance(found, staticmethod):
            return None
        if isinstance(found, classmethod):
            found = getattr(owner, part) if isinstance(owner, type) else None
    return found


def _find_text(text: str) -> Any:
    module, qualname = current_name(*text.split(":"))
    found = find(module, qualname)
    if found is None and module == module_of_program():
        found = find("__main__", qualname)
    return found


def _find_renamed(text: str) -> Any:
    """Look up a former name, or a name inside of a class that had it."""
    if text in _renamed:
        return find(*_renamed[text])
    owner, _, member = text.rpartition(".")
    if owner in _renamed:
        module, qualname = _renamed[owner]
        return find(module, f"{qualname}.{member}")
    return None


def loaded(names: Any, stored: bool = False) -> Any:
    """Return what has one of these names on this node. Raises ``DecodeError``.

    ``stored`` says that the names are those of a stored object's class, so the error adds advice.
    """
    texts = names.split("|") if isinstance(names, str) else []
    if not texts or any(text.count(":") != 1 for text in texts):
        raise DecodeError(f"{shown(names):.80} is not a qualified name")
    for text in texts:
        if (found := _find_text(text)) is not None or (found := _find_renamed(text)) is not None:
            return found
    remedy = "import its module here as well"
    if texts[0].partition(":")[0] in sys.modules:
        remedy = "its module lacks it: deploy it here, or declare a renaming with @formerly"
    if stored and not texts[0].startswith("otpy."):
        remedy += f". {LIBRARY_ADVICE}"
    raise DecodeError(f"{texts[0]} is not loaded on this node; {remedy}")


def function_of(names: Any) -> Callable[..., Any]:
    """Return the class or function that has one of these names. Raises ``DecodeError``."""
    found: Callable[..., Any] = loaded(names)
    if not is_named(found):
        raise DecodeError(f"{newest(names)} is neither a class nor a function")
    return found


class LateModule(types.ModuleType):
    """Stands for the registry of a ``Via`` whose module this node has not imported yet.

    An error that names the ``Via`` can be read without it, and the name works after the import.
    """

    def __getattr__(self, name: str) -> Any:
        module = loaded_module(self.__name__)
        if module is None:
            raise AttributeError(f"{self.__name__} is not loaded on this node")
        return getattr(module, name)

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, types.ModuleType) and stable_module(other.__name__) == self.__name__
        )

    def __hash__(self) -> int:
        return hash(loaded_module(self.__name__) or self.__name__)
