"""The modules of a child: it imports one when a value needs it, from the same file as its parent.

The program's script is loaded as ``__mp_main__``, so its ``if __name__ == "__main__"`` is false.
"""

import ast
import importlib
import importlib.util
import sys
import threading
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

from otpy._behaviours.isolation import pinned_file
from otpy._distribution.codec import DecodeError
from otpy._runtime.framework import has_django_settings
from otpy._system.thread_locks import RLock
from otpy.peer import _output, _surroundings
from otpy.peer._conversation import MAIN_IN_CHILD, Conversation, Gone, Result
from otpy.peer._pickling import loaded
from otpy.peer._wire import Packed, pack
from otpy.terms.errors import ProcessExit
from otpy.terms.reasons import Crash

GUARD = 'put the code that starts the program under `if __name__ == "__main__":`'


class Unguarded(BaseException):
    """The import of a module in a child would run the program a second time."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} while it is imported; {GUARD}")


class _Importing(threading.local):
    active = False


IMPORTING = _Importing()


# In the parent.


def locate(_talk: Conversation, _value: Packed, name: str) -> Result:
    module = sys.modules.get(name)
    file, spec = getattr(module, "__file__", None), getattr(module, "__spec__", None)
    return (), pack((file and pinned_file(file), spec and spec.name))


# In the child.


class Modules:
    def __init__(self, plan: dict[str, Any]) -> None:
        self._command: bytes | None = plan["command"]
        self._django = plan["django"]  # None once it is set up; its models need that
        self._lock = RLock()
        self._loaded = sys.modules.keys() - {"__main__"}

    def find(self, talk: Conversation, module: str, name: str) -> Any:
        """Return what a module of the parent has under a name. Raises ``DecodeError``."""
        if module not in self._loaded:
            with self._lock:
                if module not in self._loaded:
                    self._load(talk, module, *talk.value("module", (module,)))
                    self._loaded.add(module)
        try:
            return loaded(module, name)
        except AttributeError:
            raise DecodeError(
                f"{module}:{name} does not exist in the new OS process; define it at the top level "
                'of a module, and not under `if __name__ == "__main__":`'
            ) from None

    def _set_up_django(self, talk: Conversation) -> None:
        if self._django is not None and has_django_settings():
            databases, self._django = self._django, None
            _surroundings.set_up_django(talk, databases)

    def _load(self, talk: Conversation, name: str, file: str | None, spec: str | None) -> None:
        before, IMPORTING.active = IMPORTING.active, True
        try:
            with _output.WithoutNewHandlers():
                self._set_up_django(talk)
                if name == "__main__":
                    _load_script(file, spec, self._command)
                else:
                    load(name, file)
                self._set_up_django(talk)  # the module may have called ``settings.configure``
        except Gone, ProcessExit:
            raise
        except BaseException as error:  # noqa: BLE001 - a module may raise anything, or exit
            crash = Crash.of(error)
            own = isinstance(error, (Unguarded, DecodeError))
            why = crash.message if own else f"{crash}\n{crash.traceback_text.rstrip()}"
            what = file if name == "__main__" and file else name
            raise DecodeError(f"{what} cannot be imported in the new OS process: {why}") from None
        finally:
            IMPORTING.active = before


def _load_script(file: str | None, spec: str | None, source: bytes | None) -> None:
    if file is not None and Path(file).is_file():
        source = Path(file).read_bytes()
    if source is None:
        raise DecodeError(
            "the program has no file, as at a prompt or in a notebook; move the class or function "
            "to a module"
        )
    file = file or "<string>"
    if not _has_guard(ast.parse(source, file)):
        raise Unguarded("the whole program would run again")
    module = ModuleType(MAIN_IN_CHILD)
    module.__file__ = file
    if spec is not None:  # with ``python -m`` relative imports work, and so do the parent's names
        module.__spec__ = ModuleSpec(spec, SourceFileLoader(spec, file), origin=file)
        module.__package__ = module.__spec__.parent
    sys.modules["__main__"] = sys.modules[MAIN_IN_CHILD] = module
    exec(compile(source, file, "exec", dont_inherit=True), vars(module))


def _has_guard(script: ast.Module) -> bool:
    return any(
        isinstance(one, ast.Name) and one.id == "__name__"
        for node in ast.walk(script)
        if isinstance(node, ast.Compare)
        for one in (node.left, *node.comparators)
    )


def load(module: str, file: str | None) -> ModuleType:
    """Import a module by name, or else from its file. Raises what its import raises.

    pytest's import mode "importlib" loads test files that are not on the path.
    """
    if module in sys.modules:
        return sys.modules[module]
    if file is None or _leads_to(module, file):
        return importlib.import_module(module)
    spec = importlib.util.spec_from_file_location(module, file)
    if spec is None or spec.loader is None:
        raise ImportError(f"{file}, the file of {module}, is no Python module", name=module)
    made = sys.modules[module] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(made)
    except BaseException:
        del sys.modules[module]
        raise
    return made


def _leads_to(module: str, file: str) -> bool:
    try:
        spec = importlib.util.find_spec(module)
    except ModuleNotFoundError:
        return False  # its package is not found either
    origin = spec.origin if spec is not None else None
    return origin is not None and Path(origin).resolve() == Path(file).resolve()
