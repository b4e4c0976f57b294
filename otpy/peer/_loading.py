"""The modules of a child: it imports one when a value needs it, if its parent has loaded it too.

So a message can make a child import nothing but code that its program already runs. The program's
script is loaded under the name ``__mp_main__``, so that its ``if __name__ == "__main__"`` is false.
"""

import ast
import importlib
import importlib.util
import os
import re
import sys
import threading
from importlib.machinery import ModuleSpec, SourceFileLoader
from pathlib import Path
from types import ModuleType
from typing import Any

from otpy.behaviours.isolation import pinned_file
from otpy.distribution.codec import DecodeError
from otpy.peer import _output, _surroundings
from otpy.peer._conversation import MAIN_IN_CHILD, Conversation, Gone, Result
from otpy.peer._wire import Packed, pack
from otpy.terms.errors import ProcessExit
from otpy.terms.names import module_of_program
from otpy.terms.reasons import Crash
from otpy.terms.released_names import current_name

NOT_LOADED = re.compile(r"([\w.-]+)(?::(\S+))? is not loaded on this node")
GUARD = 'put the code that starts the program under `if __name__ == "__main__":`'


class Unguarded(BaseException):
    """The import of a module in a child would run the program a second time."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} while it is imported; {GUARD}")


class _Importing(threading.local):
    active = False


IMPORTING = _Importing()


def loaded(module: str, name: str) -> Any:
    """Return what a loaded module has under a qualified name, or None."""
    found: Any = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, part, None)
    return found


# In the parent.


def locate(_talk: Conversation, _value: Packed, name: str) -> Result:
    """Return the modules that may have the classes of ``name``: the name, file and spec of each."""
    names = [name, "__main__"] if name == module_of_program() else [name]
    found: list[tuple[str, bytes | None, str | None]] = []
    for one in names:
        if (module := sys.modules.get(one)) is not None:
            file, spec = getattr(module, "__file__", None), getattr(module, "__spec__", None)
            found.append((one, file and os.fsencode(pinned_file(file)), spec and spec.name))
    return (), pack(found)


# In the child.


class Modules:
    """Loads the modules of a child."""

    def __init__(self, plan: dict[str, Any]) -> None:
        self._command: bytes | None = plan["command"]
        self._django = plan["django"]  # None once it is set up; its models need that
        self._lock = threading.RLock()
        self._loaded: set[str] = set()

    def open(self, talk: Conversation, value: Packed) -> Any:
        """Return a value of the parent. Raises ``DecodeError`` if a module cannot be loaded."""
        while True:
            before = len(self._loaded)
            try:
                return value.open()
            except DecodeError as error:
                missing = NOT_LOADED.match(str(error))
                if missing is None:
                    raise
                module = current_name(missing[1], missing[2] or "")[0]
                with self._lock:
                    if len(self._loaded) == before and not self._load_next(talk, module):
                        raise _missing(str(error).split()[0]) from None

    def find(self, talk: Conversation, module: str, name: str) -> Any:
        """Return what a module of the parent has under a name. Raises ``DecodeError``."""
        with self._lock:
            if module not in self._loaded:
                self._load_next(talk, module)
        found = loaded(module, name)
        if found is None:
            raise _missing(f"{module}:{name}")
        return found

    def _load_next(self, talk: Conversation, wanted: str) -> bool:
        for name, file, spec in talk.ask("module", (wanted,)).value.open():
            if name not in self._loaded:
                self._load(talk, name, file and os.fsdecode(file), spec)
                self._loaded.add(name)
                return True
        return False

    def _load(self, talk: Conversation, name: str, file: str | None, spec: str | None) -> None:
        outer, IMPORTING.active = IMPORTING.active, True
        try:
            with _output.without_new_handlers():
                if self._django is not None:
                    databases, self._django = self._django, None
                    _surroundings.set_up_django(talk, databases)
                if name == "__main__":
                    _load_script(file, spec, self._command)
                else:
                    load(name, file)
        except (Gone, ProcessExit):
            raise
        except BaseException as error:  # noqa: BLE001 - a module may raise anything, or exit
            crash = Crash.of(error)
            own = isinstance(error, (Unguarded, DecodeError))
            why = crash.message if own else f"{crash}\n{crash.traceback_text.rstrip()}"
            what = file if name == "__main__" and file else name
            raise DecodeError(f"{what} cannot be imported in the new OS process: {why}") from None
        finally:
            IMPORTING.active = outer


def _missing(name: str) -> DecodeError:
    return DecodeError(
        f"{name} does not exist in the new OS process; define it at the top level of a module, and "
        'not under `if __name__ == "__main__":`'
    )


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
    if spec is not None:  # of ``python -m``: relative imports work, and so do the parent's names
        module.__spec__ = ModuleSpec(spec, SourceFileLoader(spec, file), origin=file)
        module.__package__ = module.__spec__.parent
    sys.modules["__main__"] = sys.modules[MAIN_IN_CHILD] = module
    exec(compile(source, file, "exec", dont_inherit=True), vars(module))


def _has_guard(script: ast.Module) -> bool:
    """Return whether a script compares its ``__name__`` with anything."""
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
    return (
        spec is not None
        and spec.origin is not None
        and Path(spec.origin).resolve() == Path(file).resolve()
    )
