"""Child specifications: how a supervisor starts, restarts and stops a child."""

from collections.abc import Callable, Mapping
from importlib import import_module
from itertools import islice
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, ClassVar, Literal, Protocol, TypedDict, Unpack, overload

import pykka
from msgspec.structs import asdict, astuple, force_setattr, replace

from otpy._behaviours._machines.supervision import Restart
from otpy._runtime._current import check_may_wait
from otpy.terms._nesting import check_depth
from otpy.terms.backoff import BackoffOption, backoff_of
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument, BadChildSpec
from otpy.terms.secrets import HIDDEN_STATE
from otpy.terms.texts import shown, suggestion
from otpy.terms.values import (
    Seconds,
    all_in_seconds,
    in_seconds,
    is_hashable,
    is_mapping,
    is_seconds,
    is_tuple,
    plain_number,
    type_of,
)

if TYPE_CHECKING:
    from otpy import _OptionsOfChild

RESTARTS = ("permanent", "transient", "temporary")
TYPES = ("worker", "supervisor")
OLD_FORM = ("id", "start", "restart", "shutdown", "type", "modules")  # OTP's old form: a tuple
SHUTDOWNS = ("brutal_kill", "infinity")
Modules = tuple[Any, ...] | Literal["dynamic"]
FORMS = "a class, (class, arg), a ChildSpec, or a dict with its keys"
CANDIDATE_TIME = 1.0  # seconds that a candidate gets for its stop, beyond those of its child
MAX_SEARCHED = 1_000  # parts of a start call that are searched for a class with ``hide_state``


class UnknownKeyOrWrongValue:
    """A type that only ``Any`` passes for. Its name is meant for the errors of type checkers."""


# Stands beside the ``TypedDict`` of some options. It accepts a ``dict[str, Any]``, whose keys
# cannot be checked, but no dict display, which would hide a misspelt key.
AnyOptions = Mapping[str, UnknownKeyOrWrongValue]


class Takes[A](Protocol):
    """A class that can be a child with an argument of some type."""

    def child_spec(self, arg: A, /) -> Any: ...


class ChildOptions(TypedDict, total=False):
    restart: Restart
    shutdown: Seconds | Literal["brutal_kill", "infinity"] | None
    significant: bool
    id: Any
    backoff: BackoffOption


class ChildFields(ChildOptions, total=False):
    start: tuple[Callable[..., Any], tuple[Any, ...]]
    type: Literal["worker", "supervisor"]
    modules: Modules | None
    election: Any


class ChildSpec(DataClass, frozen=True):
    """A child's specification: how it is started, restarted and stopped.

    Set the fields as class options, as in ``class Job(GenServer, restart="transient")``, or with
    ``supervisor.child_spec``.

    - ``id`` identifies the child within its supervisor.
    - ``start`` is ``(function, args)``. The function must start a process that is linked to the
      supervisor. It returns the pid or ``(pid, info)``, or raises ``StartError``.
    - ``restart`` says when the child is restarted. A "permanent" child always is, and a "temporary"
      child never is. A "transient" child is restarted unless it has ended with "normal", "shutdown"
      or ``("shutdown", anything)``.
    - ``shutdown`` is the number of seconds that the child has to stop, "brutal_kill" to kill it at
      once, or "infinity". The default is 5 seconds for a worker, and "infinity" for a supervisor.
    - ``type`` is "supervisor" if the child is a supervisor itself, and otherwise "worker".
    - ``modules`` names the child's code. The default is the class or module of the start function.
    - ``significant=True`` lets the child's end stop the supervisor; see ``auto_shutdown`` in
      ``supervisor.start_link``.
    - ``backoff`` asks for a growing pause before each restart. Pass True, the seconds of the first
      pause, ``(first, longest)``, a ``Backoff``, or one of tenacity's wait policies. Such restarts
      do not count towards ``max_restarts``. False means no pause, and None leaves the choice to the
      supervisor. A "temporary" child with a ``backoff`` is refused.

    If a permanent child ends normally, its supervisor logs an error, as in OTP. If you have given
    the child a ``backoff`` yourself, such ends are expected, and get only a warning.

    **During a shutdown,** the child has ``shutdown`` seconds before the supervisor kills it.
    Whether its code can use that time depends on what the code is doing:

    - A callback finishes if it computes, or if it waits for a reply, a task, a lock or anything
      outside otpy. An async callback is not cancelled.
    - A server then handles its waiting casts and runs ``terminate``, as ``GenServer.terminate``
      describes. A server that has neither ends as soon as it waits in ``process.sleep`` or
      ``process.receive``, unless it traps exits, has ``every=``, or is a ``Leader`` or the server
      of a key.
    - A ``Task`` or a plain function ends as soon as it waits in any otpy function. If it is a
      coroutine, it is cancelled. An isolated ``Task`` can get a ``stop_signal`` instead.
    """

    id: Any
    start: tuple[Callable[..., Any], tuple[Any, ...]]
    restart: Restart = "permanent"
    shutdown: Seconds | Literal["brutal_kill", "infinity"] | None = None
    type: Literal["worker", "supervisor"] = "worker"
    modules: Modules | None = None
    significant: bool = False
    backoff: BackoffOption = None
    __released_fields__: ClassVar[int] = 7  # the encoding by position has only these

    def __post_init__(self) -> None:
        if self.shutdown is not None:
            force_setattr(self, "shutdown", in_seconds(self.shutdown))
        if (backoff := self.backoff) is not None:
            pauses = (
                tuple(in_seconds(one) for one in backoff)
                if is_tuple(backoff)
                else in_seconds(backoff)
            )
            force_setattr(self, "backoff", pauses)

    def __repr__(self) -> str:
        fields = {name: getattr(self, name) for name in self.__struct_fields__}
        if hides_arguments(self.start) and is_tuple(self.start):
            fields["start"] = (self.start[0], HIDDEN_STATE)
        text = ", ".join(f"{name}={value!r}" for name, value in fields.items())
        return f"{type(self).__name__}({text})"

    @property
    def shutdown_timeout(self) -> float | None:
        """Seconds to wait for the child to stop; None forever, 0 for brutal_kill."""
        if self.shutdown == "brutal_kill":
            return 0.0
        if self.shutdown == "infinity" or (self.shutdown is None and self.type == "supervisor"):
            return None
        return 5.0 if self.shutdown is None else float(in_seconds(self.shutdown))

    @property
    def code(self) -> Modules:
        """``modules``, or their default."""
        if self.modules == "dynamic":
            return "dynamic"
        if self.modules is not None:
            return tuple(self.modules)
        function = self.start[0]
        owner = getattr(function, "__self__", None)
        return (owner if isinstance(owner, type) else getattr(function, "__module__", None),)

    def _otpy_start(self, extra: tuple[Any, ...]) -> Any:
        """Call the start function; ``extra`` comes before the child's own arguments."""
        function, args = self.start
        return function(*extra, *args)


class ElectedSpec(ChildSpec, frozen=True):
    """The specification of a child with ``election=``.

    It is a class of its own, so that a node which does not know the option refuses the child. That
    node would ignore a new field, and run the child without an election.
    """

    election: Any = None
    __released_fields__: ClassVar[int] = 9

    @property
    def plain(self) -> ChildSpec:
        return ChildSpec(*astuple(self)[:-1])

    @property
    def shutdown_timeout(self) -> float | None:
        """Seconds to wait for the candidate, which stops the child within the child's own time."""
        seconds = self.plain.shutdown_timeout
        return None if seconds is None else seconds + CANDIDATE_TIME

    def _otpy_start(self, extra: tuple[Any, ...]) -> Any:
        return _candidates().start_link(self.election, self.plain, *extra)


def _candidates() -> Any:
    """Return the module that runs children under elections; the core does not import it."""
    return import_module("otpy.election._child")


def check_not_elected(spec: ChildSpec, why: str) -> None:
    """Raise ``BadChildSpec`` for ``election=`` under a supervisor where it cannot work."""
    if isinstance(spec, ElectedSpec):
        text = f"child {shown(spec.id)} cannot have election=, because {why}"
        raise BadChildSpec(("bad_combination", ["election"]), text)


def _with_fields(spec: ChildSpec, fields: dict[str, Any]) -> ChildSpec:
    """Return a specification with some fields replaced, which may include ``election``."""
    if "election" not in fields:
        return replace(spec, **fields)
    spec = spec.plain if isinstance(spec, ElectedSpec) else spec
    election = fields.pop("election")
    if election is None:
        return replace(spec, **fields)
    if spec.restart == "temporary":  # the default of a task, which would leave nobody to take over
        backoff = True if spec.backoff is None else spec.backoff
        fields = {"restart": "permanent", "backoff": backoff, **fields}
    return ElectedSpec(**asdict(replace(spec, **fields)), election=election)


def hides_arguments(start: Any) -> bool:
    """Return whether a start call involves a class with ``hide_state``.

    The class may own the function, or be among the arguments, as for a pool or in the children of
    a further supervisor.
    """
    parts = [start]
    for part in parts:  # breadth first: the loop appends to this list
        kind, room = type_of(part), MAX_SEARCHED - len(parts)
        if kind is MethodType:
            parts.append(part.__self__)
        elif kind is tuple or kind is list or kind is dict:
            parts += islice(part.values() if kind is dict else part, max(0, room))
        elif issubclass(kind, type) and getattr(part, "_otpy_hides_state", False) is True:
            return True
    return False


def check(spec: ChildSpec) -> ChildSpec:
    """Check a specification and return it; raise ``BadChildSpec`` with OTP's reason."""
    start, shutdown, modules = spec.start, spec.shutdown, spec.modules
    is_pair = isinstance(start, tuple) and len(start) == 2
    if not (is_pair and callable(start[0]) and isinstance(start[1], tuple)):
        raise _invalid("invalid_mfa", "start", start, "(function, tuple of arguments)")
    if not (isinstance(spec.restart, str) and spec.restart in RESTARTS):
        expected = f"one of {', '.join(RESTARTS)}"
        raise _invalid("invalid_restart_type", "restart", spec.restart, expected)
    if not (isinstance(spec.type, str) and spec.type in TYPES):
        raise _invalid("invalid_child_type", "type", spec.type, "worker or supervisor")
    if shutdown is not None:
        if not ((isinstance(shutdown, str) and shutdown in SHUTDOWNS) or is_seconds(shutdown)):
            expected = "seconds, 'brutal_kill' or 'infinity'"
            raise _invalid("invalid_shutdown", "shutdown", shutdown, expected)
        _check_time_for_signal(spec)
    dynamic = isinstance(modules, str) and modules == "dynamic"
    if modules is not None and not dynamic and not isinstance(modules, (tuple, list)):
        raise _invalid("invalid_modules", "modules", modules, "a tuple or 'dynamic'")
    if not isinstance(spec.significant, bool):
        raise _invalid("invalid_significant", "significant", spec.significant, "True or False")
    if spec.backoff is not None:
        try:
            backoff_of(spec.backoff)
        except BadArgument as bad:
            raise BadChildSpec(("invalid_backoff", spec.backoff), str(bad)) from None
    if isinstance(spec, ElectedSpec):
        _candidates().check_child(spec)
    return spec


def _invalid(reason: str, field: str, value: object, expected: str) -> BadChildSpec:
    return BadChildSpec((reason, value), f"{field}={shown(value)}; expected {expected}")


def _check_time_for_signal(spec: ChildSpec) -> None:
    """Raise ``BadChildSpec`` if a task with a ``stop_signal`` would be killed at once."""
    owner = getattr(spec.start[0], "__self__", None)
    has_signal = isinstance(owner, type) and getattr(owner, "_otpy_stop_signal", None) is not None
    if has_signal and spec.shutdown in ("brutal_kill", 0):
        raise BadChildSpec(
            ("bad_combination", ["stop_signal", ("shutdown", spec.shutdown)]),
            f"shutdown={shown(spec.shutdown)} leaves no time for the stop_signal; give shutdown= "
            "some seconds, or give the class stop_signal=None",
        )


def keyed(spec: Any) -> ChildSpec:
    """Return ``spec``; raise ``BadChildSpec`` unless it is a ``ChildSpec`` with a hashable id."""
    if not isinstance(spec, ChildSpec):
        raise BadChildSpec(
            ("invalid_child_spec", spec), f"{shown(spec)} is not a child; expected a ChildSpec"
        )
    check_depth(spec.id, "id of the child")
    if not is_hashable(spec.id):
        raise _invalid("invalid_id", "id", spec.id, "a value that has a hash")
    return spec


def of_class(cls: Any, arg: Any, **defaults: Any) -> ChildSpec:
    base: dict[str, Any] = {"id": cls, "start": (cls.start_link, (arg,))}
    return ChildSpec(**{**base, **defaults, **cls._otpy_child_options})


def check_may_start(cls: type, base: type, path: str) -> None:
    """Raise ``WouldBlockLoop`` if ``cls.start_link`` cannot wait here.

    ``aio`` has the class ``base`` at ``path``. It has no subclass, so a supervisor must start that.
    """
    if cls is base:
        check_may_wait(f"{path}.start_link")
    else:
        check_may_wait(f"{cls.__name__}.start_link", "aio.supervisor.start_link")


class UnknownOption(BadArgument, TypeError):
    """The dict of a child has an unknown key, for which a function raises ``TypeError``."""


def check_keys(what: str, given: Mapping[Any, Any], options: type) -> None:
    """Raise ``UnknownOption`` for a key that the ``TypedDict`` of a child's options lacks."""
    known = options.__annotations__
    for key in given:
        if key not in known:
            raise UnknownOption(
                f"{what} got the option {shown(key)}{suggestion(key, known)}; "
                f"expected {', '.join(known)}"
            )


def keywords(what: str, of: str, arg: object, options: type | None) -> dict[str, Any]:
    """Return the keywords of a child ``(Class, {...})``, as a dict. Raises ``BadArgument``.

    ``options`` is their ``TypedDict``, or None for a subclass, which may take further keys.
    """
    if not is_mapping(arg):
        raise BadArgument(f"{what} got {shown(arg)}; expected a dict with the keywords of {of}")
    if options is not None:
        check_keys(what, arg, options)
        return all_in_seconds(arg)
    # ``all_in_seconds`` turns NumPy numbers into Python's, but a subclass may expect its own
    # options to keep their types. So restore them all, except for otpy's option ``max_seconds``.
    numbers = {name: one for name, one in arg.items() if plain_number(one) is not one}
    numbers.pop("max_seconds", None)
    return all_in_seconds(arg) | numbers


@overload
def child_spec(
    child: "tuple[type[Any], _OptionsOfChild]", **overrides: Unpack[ChildFields]
) -> ChildSpec: ...
@overload
def child_spec[A](child: tuple[Takes[A], A], **overrides: Unpack[ChildFields]) -> ChildSpec: ...
@overload
def child_spec(
    child: type[Any] | ChildSpec | Mapping[str, Any] | tuple[Any, Any, Any, Any, Any, Any],
    **overrides: Unpack[ChildFields],
) -> ChildSpec: ...
def child_spec(child: Any, **overrides: Unpack[ChildFields]) -> ChildSpec:
    """Return the ``ChildSpec`` of a child, with the fields that you name replaced.

    ``child`` is anything that you can put in a list of children. For example, two children of the
    same class need different ids, so you can list the second as
    ``supervisor.child_spec((Counter, 5), id="second")``.

    With ``election=``, such as ``Postgres("feed", url)``, the child runs only on the node that
    leads. The supervisor then runs a *candidate* in the child's place. The candidate starts the
    child whenever it is elected, passes calls and casts on to the child, and ends when the child
    does. With an election, a ``Task`` is "permanent" with ``backoff=True``, instead of "temporary".

    Type checkers find a misspelt option in ``(Class, {...})`` if you pass the pair to this
    function, but not in a plain list of children.

    Raises ``BadChildSpec``. In Elixir, this is ``Supervisor.child_spec/2``.
    """
    spec = child if type(child) is ChildSpec else _made(child)
    if not overrides:
        return check(spec)
    _check_fields(overrides)
    return check(_with_fields(spec, dict(all_in_seconds(overrides))))


def _made(child: Any) -> ChildSpec:
    if isinstance(child, ChildSpec):
        return child
    if is_mapping(child):
        _check_fields(child)
        for key in ("id", "start"):
            if key not in child:
                raise BadChildSpec(
                    f"missing_{key}", f"the child spec {shown(dict(child))} has no {shown(key)}"
                )
        return _with_fields(ChildSpec(child["id"], child["start"]), dict(child))
    if is_tuple(child) and len(child) == len(OLD_FORM):
        return ChildSpec(*child)
    module, arg = child if is_tuple(child) and len(child) == 2 else (child, None)
    make = getattr(module, "child_spec", None)
    if not isinstance(module, type) or make is None:
        hint = "; for a function give (Task, fn)" if type(module) is FunctionType else ""
        if isinstance(module, type) and issubclass(module, pykka.ThreadingActor):
            hint = f"; for a Pykka actor give pykka_child({module.__name__}, ...)"
        raise BadChildSpec(
            ("invalid_child_spec", child), f"{shown(child)} is not a child; expected {FORMS}{hint}"
        )
    spec = _made(make(arg))
    backoff = getattr(module, "_otpy_child_options", {}).get("backoff")
    if backoff is not None and spec.backoff is None:  # the class has a ``child_spec`` of its own
        return replace(spec, backoff=backoff)
    return spec


def _check_fields(given: Mapping[Any, Any]) -> None:
    known = ElectedSpec.__struct_fields__
    for key in given:
        if key not in known:
            text = f"a child spec has no key {shown(key)}{suggestion(key, known)}"
            raise BadChildSpec(("unknown_key", key), f"{text}; expected {', '.join(known)}")
