"""Applications: parts of a system that start and stop as a whole. Elixir's ``Application``.

A list of children is enough for most programs. But if yours has grown into several supervision
trees, an *application* gives each tree a name, settings and dependencies, so that otpy can start
and stop them in the right order.

You write a class whose ``start`` method starts the tree::

    # shop.py
    from otpy import Application, GenServer, application, supervisor

    class Till(GenServer, name="till"):
        pass

    class Shop(Application):
        def start(self, type, args):
            currency = application.get_env("shop", "currency")
            return supervisor.start_link([(Till, currency)])

Then you describe the application in ``pyproject.toml``, and start it with ``otpy run shop``.
``mod`` names your class, and ``env`` holds the settings that ``application.get_env`` returns:

```toml
[tool.otpy.applications.shop]
mod = "shop:Shop"
env = { currency = "eur" }
```

This table is the application's *specification*, and ``ApplicationSpec`` lists everything that you
can set in it. You can also give a specification in code, with ``application.load(spec)``, or let
otpy find it by name among the entry points of the group "otpy.applications".

If the shop depends on another application, add ``applications = ["stock"]``. otpy then starts the
stock before the shop, and stops it after the shop.

## Starting and stopping

To start the shop and its dependencies from your own code, call
``application.ensure_all_started("shop")``. ``application.stop("shop")`` stops the tree gracefully,
and then kills any other process that the application has started.

If the tree's top supervisor gives up, the application ends. Under ``otpy run``, the whole node then
stops. In your own code, the ``type`` of ``application.start`` decides that.

Each node has its own applications and settings. Functions that start or stop an application raise
``WouldBlockLoop`` in a coroutine. A refused request raises ``ApplicationError``, whose ``reason``
is OTP's. Before a node stops, it stops its applications in the reverse order of their start.
"""

import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Literal, NamedTuple

from otpy import gen_server
from otpy._runtime._current import current_for_blocking, ends_caller
from otpy._runtime.arguments import check_flag, check_timeout
from otpy._runtime.reports import reason_of
from otpy.application._controller import LOG, TYPES, controller, shown_end
from otpy.application._spec import (
    KEYS,
    Application,
    ApplicationSpec,
    check_env,
    check_name,
    checked,
    find,
    is_sequence,
    place,
    tables,
)
from otpy.terms.errors import ApplicationError, BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, is_mapping, is_tuple, same

Type = Literal["temporary", "transient", "permanent"]


class ApplicationInfo(NamedTuple):
    """A row of ``loaded_applications`` and ``started_applications``."""

    name: str
    description: str
    vsn: str


# Loading.


def load(app: str | ApplicationSpec, *, path: str | Path | None = None) -> None:
    """Load an application and those it includes: set their environments, but start nothing.

    ``path`` is a TOML file, or a directory, which stands for the nearest ``pyproject.toml`` from
    there upwards. This file is searched first, also by later loads on this node.

    Raises ``ApplicationError`` with ``("already_loaded", name)`` or
    ``("no such application", name)``, and ``BadArgument`` for an invalid specification.
    """
    ours = tables()
    if path is not None:
        file = place(path)
        with ours.lock:
            ours.places = [file, *(one for one in ours.places if one != file)]
    if isinstance(app, ApplicationSpec):
        spec = checked(app)
    else:
        spec = ours.loaded.get(check_name(app)) or find(app, ours.places)
    included = [
        find(name, ours.places) for name in spec.included_applications if name not in ours.loaded
    ]
    ours.load(spec)
    for one in included:
        _loaded(one.name, one)


def ensure_loaded(app: str) -> None:
    """Load an application unless it is loaded."""
    _loaded(check_name(app), app)


def _loaded(name: str, app: str | ApplicationSpec) -> None:
    if name in tables().loaded:
        return
    try:
        load(app)
    except ApplicationError as failed:
        if failed.reason != ("already_loaded", name):  # by another process meanwhile
            raise


def unload(app: str) -> None:
    """Unload an application, its environment and those it includes.

    Raises ``ApplicationError``: ("not_loaded", name), ("running", name).
    """
    tables().unload(check_name(app))


# Starting and stopping.


def start(app: str, type: Type = "temporary") -> None:
    """Load and start an application; return when its ``start`` and start phases have finished.

    ``type`` decides what happens when the application ends by itself or fails to start. With
    "temporary", otpy only logs that. With "permanent", the node stops. With "transient", the node
    stops unless the reason is "normal".

    Raises ``ApplicationError``: ("not_started", dependency), ("not_running", dependency),
    ("already_started", name), ("no such application", name),
    ``(why, (cls, "start", (type, args)))`` or ("bad_return", ...).

    If the application stops the node, ``Node.wait`` returns
    ``("application_terminated", name, why)`` or ``("application_start_failure", name, why)``.
    """
    _check_type(type)
    current_for_blocking("application.start")
    _loaded(check_name(app), app)
    _ask(app, "did not start", "start", app, type)


def ensure_started(app: str, type: Type = "temporary") -> None:
    """Start an application unless it runs."""
    _check_type(type)
    current_for_blocking("application.ensure_started")
    _ensure(check_name(app), type)


def _ensure(app: str, type: Type) -> bool:
    try:
        start(app, type)
    except ApplicationError as failed:
        if failed.reason != ("already_started", app):
            raise
        return False
    return True


def ensure_all_started(
    app: str | list[str] | tuple[str, ...], type: Type = "temporary"
) -> list[str]:
    """Start applications, each after those it needs; return the names that this call started.

    If an application does not start, those that this call started are stopped again and
    ``ApplicationError((name, why))`` is raised.
    """
    _check_type(type)
    current_for_blocking("application.ensure_all_started")
    wanted = list(app) if isinstance(app, (list, tuple)) else [app]
    order: list[str] = []
    for name in wanted:
        _add_in_order(order, check_name(name), (), is_optional=False)
    done: list[str] = []
    for name in order:
        try:
            if _ensure(name, type):
                done.append(name)
        except ApplicationError as failed:
            for started in reversed(done):
                try:
                    stop(started)
                except ApplicationError as gone:
                    text = "application %s had ended before it was stopped again: %s"
                    LOG.info(text, started, gone)
            raise ApplicationError((name, failed.reason), str(failed)) from failed
    return done


def _add_in_order(order: list[str], name: str, above: tuple[str, ...], is_optional: bool) -> None:
    """Load an application, and append it to ``order`` behind all those that it needs.

    ``above`` are the applications whose needs have led to this one.
    """
    if name in order:
        return
    if name in above:
        path = (*above[above.index(name) :], name)
        text = f"circular: {' needs '.join(path)}"
        raise ApplicationError((name, ("circular_dependency", path)), text)
    try:
        _loaded(name, name)
    except ApplicationError as failed:
        if failed.reason != ("no such application", name):
            raise
        if is_optional:
            return
        raise ApplicationError((name, failed.reason), str(failed)) from failed
    spec = tables().loaded[name]
    for needed in spec.applications:
        _add_in_order(order, needed, (*above, name), needed in spec.optional_applications)
    order.append(name)


def stop(app: str, timeout: Seconds | None = None) -> None:
    """Stop an application; return when it has ended.

    It calls ``prep_stop``, sends "shutdown" to the top process and waits for its end, and calls
    ``stop``. Then it kills the other processes that the application has started, down to nine
    generations. If a callback raises, the error is logged and the stop goes on. Both callbacks also
    run if the top process ends by itself.

    After ``timeout`` seconds, if given, whatever is left is killed, in any step. Raises
    ``ApplicationError(("not_started", name))``.
    """
    timeout = check_timeout(timeout)
    check_name(app)
    me = current_for_blocking("application.stop")
    with me.node.deadlocks.awaiting_end(me, tables().running.get(app)):
        _ask(app, "was not stopped", "stop", app, timeout)


def _check_type(type: object) -> None:
    if type not in TYPES:
        raise BadArgument(f"type={shown(type)}; expected one of {', '.join(TYPES)}")


def _ask(app: str, what: str, *request: Any) -> None:
    ok, why = gen_server.call(controller(), request, timeout=None)
    if not ok:
        raise ApplicationError(why, f"application {shown(app)} {what}: {shown_end(why)}")


# The environment.


def get_env(app: str, key: str, default: Any = None) -> Any:
    """Return a value of the environment, or ``default``."""
    return tables().env.get(check_name(app), {}).get(_check_key(key), default)


def fetch_env(app: str, key: str) -> tuple[Literal["ok"], Any] | Literal["error"]:
    """Return ``("ok", value)``, or "error" if there is no value."""
    values = tables().env.get(check_name(app), {})
    return ("ok", values[key]) if _check_key(key) in values else "error"


def fetch_env_(app: str, key: str) -> Any:
    """Return a value of the environment, as Elixir's ``fetch_env!`` does.

    Raises ``BadArgument`` if there is none.
    """
    if (found := fetch_env(app, key)) != "error":
        return found[1]
    ours = tables()
    prefix = f"could not fetch application environment {shown(key)} for application {shown(app)}"
    if app in ours.loaded or ours.env.get(app):
        raise BadArgument(f"{prefix} because configuration at {shown(key)} was not set")
    raise BadArgument(f"{prefix} because the application was not loaded nor configured")


def get_all_env(app: str) -> dict[str, Any]:
    """Return a copy of the environment; empty if there is none."""
    return dict(tables().env.get(check_name(app), {}))


def put_env(app: str, key: str, value: Any, *, persistent: bool = False) -> None:
    """Set a value of the environment.

    When the application is loaded, its specification replaces values that were set before, except
    ``persistent`` ones. Those also survive ``unload``.
    """
    check_flag("persistent", persistent)
    tables().put({check_name(app): {_check_key(key): value}}, persistent)


def put_all_env(
    config: Mapping[str, Any] | Sequence[tuple[str, Any]], *, persistent: bool = False
) -> None:
    """Set many values: ``{app: {key: value}}``, or pairs.

    If any part of ``config`` is invalid, it raises ``BadArgument`` and sets nothing.
    """
    check_flag("persistent", persistent)
    tables().put(_config(config), persistent)


def _config(config: object) -> dict[str, dict[str, Any]]:
    if not (is_mapping(config) or is_sequence(config)):
        raise BadArgument(f"configuration {shown(config)}; expected a dict of dicts, or pairs")
    pairs = list(config.items()) if is_mapping(config) else config
    made: dict[str, dict[str, Any]] = {}
    for pair in pairs:
        if not (is_tuple(pair) and len(pair) == 2):
            raise BadArgument(f"configuration {shown(pair)}; expected (application, parameters)")
        name, values = pair
        if check_name(name) in made:
            raise BadArgument(f"duplicate application config: {name}")
        made[name] = check_env(name, values)
    return made


def delete_env(app: str, key: str, *, persistent: bool = False) -> None:
    """Delete a value, with ``persistent`` also a persistent one."""
    check_flag("persistent", persistent)
    tables().delete(check_name(app), _check_key(key), persistent)


def _check_key(key: object) -> str:
    if not isinstance(key, str):
        raise BadArgument(f"key={shown(key)}; expected a str")
    return key


def prep_config_change() -> dict[str, dict[str, Any]]:
    """Return the environments of the running applications, for a later ``config_change``."""
    ours = tables()
    return {name: dict(ours.env.get(name, {})) for name in list(ours.running)}


def config_change(before: dict[str, dict[str, Any]]) -> None:
    """Notify running applications of changes in their environments since ``prep_config_change``.

    For each application whose environment differs, this process calls its
    ``config_change(changed, new, removed)``. If any of these raise, then after the last one
    ``ApplicationError([("config_change", name, why), ...])`` is raised.
    """
    ours = tables()
    failed: list[tuple[str, str, Any]] = []
    for name in list(ours.running):
        spec = ours.loaded.get(name)
        old, now = before.get(name, {}), get_all_env(name)
        if spec is None or spec.mod is None or same(old, now):
            continue
        changed = {
            key: value for key, value in now.items() if key in old and not same(old[key], value)
        }
        new = {key: value for key, value in now.items() if key not in old}
        removed = [key for key in old if key not in now]
        try:
            spec.mod[0]().config_change(changed, new, removed)
        except BaseException as error:  # the other applications must be notified, too
            if ends_caller(error):
                raise
            LOG.exception("config_change of application %s raised", name)
            failed.append(("config_change", name, reason_of(error)))
    if failed:
        raise ApplicationError(failed)


# Information about applications.


def spec(app: str, key: str | None = None) -> Any:
    """Return an application's ``ApplicationSpec``, or one key of it; None if it is not loaded.

    Raises ``BadArgument`` for a key that no specification has.
    """
    if key is not None and key not in KEYS:
        raise BadArgument(
            f"a specification has no key {shown(key)}; expected one of {', '.join(KEYS)}"
        )
    found = tables().loaded.get(check_name(app))
    return found if found is None or key is None else getattr(found, key)


def get_key(app: str, key: str) -> Any:
    """Return a key of an application's specification, as ``spec``: ``application:get_key/2``."""
    return spec(app, key)


def get_application(module: ByName[str | ModuleType | type | Callable[..., Any]]) -> str | None:
    """Return the loaded application that a module, class or function belongs to, or None.

    An application consists of its ``modules`` and the module of its callback class.
    """
    if isinstance(module, str):
        name = module
    elif inspect.ismodule(module):
        name = module.__name__
    elif callable(module):
        name = module.__module__
    else:
        raise BadArgument(f"get_application({shown(module)}): expected a module, or its name")
    for found in list(tables().loaded.values()):
        if name in found.modules or (found.mod and found.mod[0].__module__ == name):
            return found.name
    return None


def _rows(names: Iterable[str]) -> list[ApplicationInfo]:
    specs = filter(None, map(tables().loaded.get, reversed(list(names))))
    return [ApplicationInfo(one.name, one.description, one.vsn) for one in specs]


def loaded_applications() -> list[ApplicationInfo]:
    """Return a row for each loaded application, the latest first."""
    return _rows(tables().loaded)


def started_applications() -> list[ApplicationInfo]:
    """Return a row for each running application, the latest first."""
    return _rows(tables().running)


def which_applications() -> list[ApplicationInfo]:
    """Return ``started_applications()``; this is Erlang's name for it."""
    return started_applications()


__all__ = [
    "Application",
    "ApplicationInfo",
    "ApplicationSpec",
    "config_change",
    "delete_env",
    "ensure_all_started",
    "ensure_loaded",
    "ensure_started",
    "fetch_env",
    "fetch_env_",
    "get_all_env",
    "get_application",
    "get_env",
    "get_key",
    "load",
    "loaded_applications",
    "prep_config_change",
    "put_all_env",
    "put_env",
    "spec",
    "start",
    "started_applications",
    "stop",
    "unload",
    "which_applications",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
