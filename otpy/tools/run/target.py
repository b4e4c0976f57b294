"""The target of ``otpy run MODULE:NAME``: finding it, and starting it as a supervision tree."""

import importlib
import inspect
import os
import sys
from contextlib import suppress
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, Any

from otpy import application, supervisor
from otpy._runtime.signatures import signature
from otpy.application import Application, ApplicationSpec
from otpy.application._spec import find as find_application
from otpy.application._spec import is_sequence, name_of_class
from otpy.supervisor import Supervisor
from otpy.terms.errors import ApplicationError, OtpyError
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._distribution.start import OtherNodes

EXPECTED = (
    "expected a list of children, a Supervisor or Application class, or a function without "
    "arguments that returns one of these"
)
SHOWN_NAMES = 5  # names that an error suggests


class NoTarget(OtpyError):
    """There is nothing to run under that name."""


def find(target: str) -> Any:
    """Return the tree, or the function that returns one, of ``MODULE:NAME``. Raises ``NoTarget``.

    A name without a module is that of an application. An exception that the module raises is not
    caught.
    """
    if ":" not in target:
        _look_here()
        with suppress(ApplicationError):
            return find_application(target, [])
    return checked(_part(*_loaded(target)), target)


def checked(found: Any, target: str) -> Any:
    """Return a tree, or a function that may return one. Raises ``NoTarget`` for anything else."""
    if not _is_tree(found) and not _is_maker(found):
        raise NoTarget(f"{target} is {shown(found, 60)}; {EXPECTED}")
    return found


def _look_here() -> str:
    """Let imports find the modules in the current directory, and return it."""
    here = os.getcwd()
    if here not in sys.path:
        sys.path.insert(0, here)
    return here


def find_beam(text: "str | OtherNodes") -> "OtherNodes":
    """Return the options for BEAM nodes, as ``find`` does a tree. Raises ``NoTarget``."""
    from otpy._distribution.start import OtherNodes

    found: Any = _part(*_loaded(text)) if isinstance(text, str) else text
    if _is_maker(found):
        found = found()
    if not isinstance(found, OtherNodes):
        what = shown(found, 60)
        raise NoTarget(f"--beam {text} is {what}; expected a Beam, or a function that returns one")
    return found


def _loaded(target: str) -> tuple[ModuleType, str]:
    """Import the module of ``MODULE:NAME``, which may be in the current directory."""
    if os.path.isabs(target):  # on Windows such a path has a colon of its own
        file, _, name = os.path.basename(target).partition(":")
        wanted = f"{Path(file).stem}:{name or 'NAME'}"
        raise NoTarget(f"{target!r} is a file; in its folder, give its module: {wanted}")
    module_name, _, name = target.partition(":")
    if module_name.endswith(".py") or os.sep in module_name:
        stem = Path(module_name).with_suffix("").as_posix().replace("/", ".").strip(".")
        raise NoTarget(f"{module_name!r} is a file; give its module: {stem}:{name or 'NAME'}")
    if not module_name or not name:
        raise NoTarget(f"{target!r}: expected MODULE:NAME, as in worker:children")
    here = _look_here()
    try:
        module = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        missing = error.name or ""
        if module_name != missing and not module_name.startswith(f"{missing}."):
            raise  # one that the module itself imports
        raise NoTarget(
            f"there is no module {missing!r} in {here} or among the installed packages"
        ) from None
    return module, name


def _part(module: ModuleType, name: str) -> Any:
    found: Any = module
    for part in name.split("."):
        if not hasattr(found, part):
            raise NoTarget(f"{module.__name__} has no {name!r}{_instead(module)}")
        found = getattr(found, part)
    return found


def _instead(module: ModuleType) -> str:
    names = [
        name
        for name, value in vars(module).items()
        if not name.startswith("_")
        and (_is_tree(value) or _is_maker(value))
        and getattr(value, "__module__", module.__name__) == module.__name__
    ]
    names.sort(key=lambda name: not _is_tree(vars(module)[name]))  # functions last
    more = f" and {len(names) - SHOWN_NAMES} more" if len(names) > SHOWN_NAMES else ""
    return f"; it has {', '.join(names[:SHOWN_NAMES])}{more}" if names else ""


def _is_tree(value: Any) -> bool:
    if isinstance(value, type):
        return issubclass(value, (Supervisor, Application))
    return isinstance(value, (list, tuple))


def _is_maker(value: Any) -> bool:
    if not inspect.isroutine(value):
        return False
    try:
        signature(value).bind()
    except TypeError, ValueError:
        return False
    return not inspect.iscoroutinefunction(value)


def start(target: Any, name: str, flags: dict[str, Any], pyproject: bool = True) -> Pid | str:
    """Start the tree, linked to the current process; return the pid of its supervisor.

    ``target`` comes from ``find``; ``flags`` are those of a list of children. An application has a
    master process of its own, so the result is its name; if it ends by itself, the node stops.
    Without ``pyproject`` an application class is not looked up in ``pyproject.toml``.

    Raises what the start raises, and ``NoTarget`` if the function returned something else.
    """
    tree: Any = target() if _is_maker(target) else target
    if is_sequence(tree):
        return supervisor.start_link(list(tree), **flags)
    if not (_is_tree(tree) or isinstance(target, ApplicationSpec)):
        raise NoTarget(f"{name}() returned {shown(tree, 60)}; {EXPECTED}")
    if flags:
        options = ", ".join(f"--{flag.replace('_', '-')}" for flag in flags)
        owner = tree.__name__ if isinstance(tree, type) else tree.name
        raise NoTarget(f"{options}: only for a list of children; {owner} sets it itself")
    if isinstance(tree, type) and not issubclass(tree, Application):
        assert issubclass(tree, Supervisor)
        return supervisor.start_link(tree)
    spec = tree if isinstance(tree, ApplicationSpec) else _spec_of(tree, pyproject)
    application.load(spec)
    application.ensure_all_started(spec.name, "permanent")
    return spec.name


def _spec_of(module: type[Application], pyproject: bool) -> ApplicationSpec:
    name = name_of_class(module) if pyproject else None
    if name is None:
        return ApplicationSpec(module.__name__, mod=(module, None))
    return find_application(name, [])
