"""Specifications of applications, and a node's tables of loaded and running applications.

Any thread may read the tables without a message. Only the application controller changes
``running`` and ``starting``. Entries are added and removed under the lock, except when a new
controller clears the tables of the previous one.
"""

import inspect
import os
import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields, replace
from importlib import import_module
from importlib.metadata import entry_points
from pathlib import Path
from typing import Any, TypeGuard

from otpy._runtime._current import current_or_none
from otpy._runtime._default import surrounding_node
from otpy._runtime.marks import may_use_files
from otpy._system.thread_locks import RLock
from otpy.terms.errors import ApplicationError, BadArgument
from otpy.terms.pid import Pid
from otpy.terms.texts import shown, text_of
from otpy.terms.values import is_mapping, is_tuple

CALLBACKS = ("start", "start_phase", "prep_stop", "stop", "config_change")
NAMES = ("applications", "optional_applications", "included_applications", "registered", "modules")
GROUP = "otpy.applications"


class Application:
    """Base class of applications; a subclass defines ``start``. Elixir's ``use Application``.

    Each start makes a new object. Its callbacks, except ``config_change``, run in the application's
    master process. They may block, because this process has a thread of its own.
    """

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name in CALLBACKS:
            if inspect.iscoroutinefunction(getattr(cls, name)):
                raise BadArgument(
                    f"{cls.__name__}.{name} is async; an application's callbacks are plain "
                    "functions (process.await_coroutine runs a coroutine in them)"
                )

    def start(self, type: str, args: Any, /) -> Pid | tuple[Pid, Any]:
        """Start and link the top process; return its pid, or ``(pid, state)``.

        ``type`` is "normal"; ``args`` come from the specification's ``mod``. Raise ``StartError``
        to refuse the start, as with OTP's ``{error, Reason}``. Any other exception or result makes
        the start fail with ``("bad_return", ...)``.
        """
        raise NotImplementedError(f"{self.__class__.__name__} has no start")

    def start_phase(self, phase: str, type: str, args: Any, /) -> None:
        """Run one of the specification's ``start_phases``, after ``start``; return None.

        Raise ``StartError`` to make the start fail; the tree is then stopped.
        """
        raise NotImplementedError(
            f"{self.__class__.__name__} has no start_phase and was called for {shown(phase)}"
        )

    def prep_stop(self, state: Any, /) -> Any:
        """Prepare for the stop; return the state for ``stop``, or None to keep it.

        The tree still runs, unless its top process has ended by itself.
        """
        return state

    def stop(self, state: Any, /) -> None:
        """Clean up after the application has stopped."""

    def config_change(
        self, changed: dict[str, Any], new: dict[str, Any], removed: list[str], /
    ) -> None:
        """Handle the changes between ``prep_config_change`` and ``config_change``."""


@dataclass(frozen=True, slots=True)
class ApplicationSpec:
    """An application's specification, OTP's ``.app`` file.

    - ``mod`` is the callback class (also as "module:Class") or ``(class, args)``. Without it, the
      application is a library, which starts no process.
    - ``applications`` must be started before this one. Those that are also in
      ``optional_applications`` are skipped if they cannot be found.
    - ``included_applications`` are loaded with the application, which starts them itself.
    - ``start_phases`` are ``(phase, args)`` pairs, or phases alone.
    - ``modules`` are names of modules, for ``get_application``.
    """

    name: str
    mod: Any = None
    applications: tuple[str, ...] = ()
    optional_applications: tuple[str, ...] = ()
    included_applications: tuple[str, ...] = ()
    env: Mapping[str, Any] = field(default_factory=dict[str, Any])
    registered: tuple[Any, ...] = ()
    start_phases: tuple[Any, ...] = ()
    description: str = ""
    vsn: str = ""
    modules: tuple[str, ...] = ()


KEYS = tuple(part.name for part in fields(ApplicationSpec))


def is_sequence(value: object) -> TypeGuard[Sequence[Any]]:
    return isinstance(value, (list, tuple))


def checked(spec: ApplicationSpec) -> ApplicationSpec:
    """Check and normalize a specification. Raises ``BadArgument``, which names the key."""
    check_name(spec.name)
    for key in NAMES:
        _check_names(spec.name, key, getattr(spec, key))
    for name in spec.optional_applications:
        if name not in spec.applications:
            expected = f"names that stand in applications, as {shown(name)} does not"
            raise _wrong(spec.name, "optional_applications", spec.optional_applications, expected)
    for key in ("description", "vsn"):
        if not isinstance(getattr(spec, key), str):
            raise _wrong(spec.name, key, getattr(spec, key), "a str")
    names: dict[str, Any] = {key: tuple(getattr(spec, key)) for key in NAMES}
    mod, env = _mod(spec), check_env(spec.name, spec.env)
    return replace(spec, mod=mod, env=env, start_phases=_phases(spec), **names)


def check_name(name: object) -> str:
    if not isinstance(name, str) or not name:
        raise BadArgument(f"application: {shown(name)}; application name must be a str")
    return name


def check_env(name: str, env: object) -> dict[str, Any]:
    """Return a copy of an environment: a mapping, or pairs, with strings as keys."""
    prefix = f"application: {name}; "
    pairs: Sequence[Any]
    if is_mapping(env):
        pairs = list(env.items())
    elif is_sequence(env):
        pairs = env
    else:
        raise BadArgument(f"{prefix}parameters must be a dict or a list of pairs, not {shown(env)}")
    made: dict[str, Any] = {}
    for pair in pairs:
        if not (is_tuple(pair) and len(pair) == 2):
            raise BadArgument(f"{prefix}invalid parameter {shown(pair)}; expected (key, value)")
        key, value = pair
        if not isinstance(key, str):
            raise BadArgument(f"{prefix}invalid parameter name {shown(key)}; expected a str")
        if key in made:
            raise BadArgument(f"{prefix}duplicate parameter: {key}")
        made[key] = value
    return made


def _wrong(name: str, key: str, value: object, expected: str) -> BadArgument:
    return BadArgument(f"application {shown(name)}: {key}={shown(value)}; expected {expected}")


def _check_names(name: str, key: str, value: object) -> None:
    if not is_sequence(value):
        raise _wrong(name, key, value, "a tuple of names")
    if key == "registered":
        return  # a name may be a class
    if not all(isinstance(one, str) and one for one in value):
        raise _wrong(name, key, value, "a tuple of names, each a str")
    if name in value and key != "modules":
        raise _wrong(name, key, value, "other applications than itself")


def _mod(spec: ApplicationSpec) -> tuple[type[Application], Any] | None:
    given = spec.mod
    if given is None:
        return None
    found, args = _with_args(given)
    if isinstance(found, str):
        found = resolved(spec.name, found)
    if not (isinstance(found, type) and issubclass(found, Application)):
        raise _wrong(
            spec.name, "mod", given, "an Application class, (class, args), or 'module:Class'"
        )
    return found, args


def resolved(name: str, path: str) -> Any:
    """Return the object that ``"module:attribute"`` names. Raises ``BadArgument``."""
    module, colon, attribute = path.partition(":")
    if not (module and colon and attribute):
        raise _wrong(name, "mod", path, "'module:Class'")
    try:
        found: Any = import_module(module)
        for part in attribute.split("."):
            found = getattr(found, part)
    except (ImportError, AttributeError) as error:
        raise BadArgument(
            f"application {shown(name)}: {shown(path)} cannot be loaded: {text_of(error)}"
        ) from error
    return found


def _phases(spec: ApplicationSpec) -> tuple[tuple[str, Any], ...]:
    given: object = spec.start_phases
    phases = tuple(map(_with_args, given)) if is_sequence(given) else None
    if phases is None or not all(isinstance(phase, str) for phase, _ in phases):
        raise _wrong(spec.name, "start_phases", given, "a tuple of phases or (phase, args)")
    return phases


def _with_args(given: Any) -> tuple[Any, Any]:
    return (given[0], given[1]) if is_tuple(given) and len(given) == 2 else (given, None)


def from_table(name: str, table: object, where: str) -> ApplicationSpec:
    """Return the specification in a table of a TOML file. Raises ``BadArgument``.

    ``mod`` is "module:Class" or ["module:Class", args]; a start phase is a name or [name, args].
    """
    if not is_mapping(table):
        raise BadArgument(f"{where}: {shown(table)}; expected a table")
    for key in table:
        if key == "name" or key not in KEYS:
            known = ", ".join(key for key in KEYS if key != "name")
            raise BadArgument(f"{where} has no key {shown(key)}; expected one of {known}")
    made: dict[str, Any] = dict(table)
    if is_sequence(mod := made.get("mod")):
        made["mod"] = tuple(mod)
    if is_sequence(phases := made.get("start_phases")):
        made["start_phases"] = [tuple(one) if is_sequence(one) else one for one in phases]
    return checked(ApplicationSpec(name, **made))


# The search for a specification by the application's name.
#
# First ``[tool.otpy.applications.NAME]`` is looked up in the files that ``load(..., path=)`` named
# on this node, then in every ``pyproject.toml`` from the current directory upwards. The installed
# entry points of the group ``otpy.applications`` come last; each is an ``ApplicationSpec`` or a
# function that returns one.


@may_use_files
def place(path: object) -> Path:
    """Return the file at ``path``; for a directory, the nearest ``pyproject.toml`` upwards."""
    if not isinstance(path, (str, Path)):
        raise BadArgument(f"path={shown(path)}; expected that of a file or directory")
    given = Path(path).absolute()
    if given.is_dir():
        given = next(iter(_project_files(given)), given)
    if not given.is_file():
        raise BadArgument(
            f"path={str(path)!r}: no such file, nor a directory under a pyproject.toml"
        )
    return given


def _project_files(directory: Path) -> list[Path]:
    files = [folder / "pyproject.toml" for folder in (directory, *directory.parents)]
    return [file for file in files if os.path.isfile(file)]


@may_use_files
def find(name: str, places: list[Path]) -> ApplicationSpec:
    """Find a specification. Raises ``ApplicationError(("no such application", name))``."""
    searched = list(dict.fromkeys([*places, *_project_files(Path.cwd())]))
    for file in searched:
        if (table := _applications(file).get(name)) is not None:
            return from_table(name, table, f"{file} [tool.otpy.applications.{name}]")
    installed = entry_points(group=GROUP)
    if name in installed.names:
        return _of_entry(name, installed[name].load())
    where = ", ".join(map(str, searched)) or f"no pyproject.toml from {Path.cwd()} upwards"
    others = ", ".join(sorted(entry.name for entry in installed)) or "none"
    raise ApplicationError(
        ("no such application", name),
        f"application {shown(name)} is not loaded and was not found; looked for "
        f"[tool.otpy.applications.{name}] in: {where}; among the entry points of the group "
        f"{GROUP!r}: {others}",
    )


@may_use_files
def name_of_class(module: type[Application]) -> str | None:
    """Return the name of the application that a ``pyproject.toml`` has with this ``mod``."""
    for file in _project_files(Path.cwd()):
        for name, table in _applications(file).items():
            mod = table.get("mod") if is_mapping(table) else None
            path = mod[0] if is_sequence(mod) and mod else mod
            same_name = isinstance(path, str) and path.endswith(module.__name__)
            if same_name and resolved(name, str(path)) is module:
                return name
    return None


def _applications(file: Path) -> Mapping[str, Any]:
    try:
        table: object = tomllib.loads(file.read_text(encoding="utf-8"))
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise BadArgument(f"{file} is no TOML: {error}") from error
    for key in ("tool", "otpy", "applications"):
        table = table.get(key) if is_mapping(table) else None
    return table if is_mapping(table) else {}


def _of_entry(name: str, found: Any) -> ApplicationSpec:
    if not isinstance(found, ApplicationSpec) and callable(found):
        found = found()
    if not isinstance(found, ApplicationSpec) or found.name != name:
        raise BadArgument(
            f"the entry point {shown(name)} of {GROUP!r} gave {shown(found)}; expected the "
            f"ApplicationSpec of {shown(name)}, or a function that returns it"
        )
    return checked(found)


class Tables:
    def __init__(self) -> None:
        self.lock = RLock()
        self.loaded: dict[str, ApplicationSpec] = {}
        self.env: dict[str, dict[str, Any]] = {}
        self.persistent: dict[str, dict[str, Any]] = {}
        self.places: list[Path] = []
        self.started: dict[str, str] = {}  # types, also of applications that have crashed since
        self.running: dict[str, Pid | None] = {}  # masters, in the order of start
        self.starting: dict[str, Pid | None] = {}
        self.hooked = False

    def load(self, spec: ApplicationSpec) -> None:
        name = spec.name
        with self.lock:
            if name in self.loaded:
                raise ApplicationError(
                    ("already_loaded", name), f"application {shown(name)} is loaded already"
                )
            self.loaded[name] = spec
            self.env[name] = {**self.env.get(name, {}), **spec.env, **self.persistent.get(name, {})}

    def unload(self, name: str) -> None:
        """Remove an application and those it includes. Raises ``ApplicationError``."""
        with self.lock:
            if name not in self.loaded and name not in self.running:
                raise ApplicationError(
                    ("not_loaded", name), f"application {shown(name)} is not loaded"
                )
            group = self._with_included(name)
            for one in group:  # before any is removed
                if one in self.running or one in self.starting:
                    raise ApplicationError(
                        ("running", one),
                        f"application {shown(one)} runs; stop it before it is unloaded",
                    )
            for one in group:
                for table in (self.loaded, self.env, self.started):
                    table.pop(one, None)

    def _with_included(self, name: str) -> list[str]:
        """Return a loaded application and, in any depth, those that it includes and are loaded."""
        found = [name]
        for one in found:  # the list grows meanwhile
            included = self.loaded[one].included_applications if one in self.loaded else ()
            found += [other for other in included if other in self.loaded and other not in found]
        return found

    def put(self, config: dict[str, dict[str, Any]], persistent: bool) -> None:
        with self.lock:
            for name, values in config.items():
                # A new dict, because other threads may be iterating over the old one.
                self.env[name] = {**self.env.get(name, {}), **values}
                if persistent:
                    self.persistent[name] = {**self.persistent.get(name, {}), **values}

    def delete(self, name: str, key: str, persistent: bool) -> None:
        tables = [self.env, self.persistent] if persistent else [self.env]
        with self.lock:
            for table in tables:
                table[name] = dict((k, v) for k, v in table.get(name, {}).items() if k != key)


def tables() -> Tables:
    """Return the tables of the node on which this code runs, else of the default node."""
    proc = current_or_none()
    if proc is not None and not proc.alive:
        proc.raise_dead()
    return surrounding_node().own(Tables)
