"""Start supervised processes on demand, such as a server for each open connection.

Put ``(DynamicSupervisor, {"name": "jobs"})`` in your list of children, and add children to it with
``dynamic_supervisor.start_child``. A dynamic supervisor identifies its children by pid and ignores
their ids, so you can start the same class many times. It corresponds to Elixir's
``DynamicSupervisor`` and Erlang's ``simple_one_for_one``.

The children stop in parallel. All of them get the exit signal "shutdown", and each then has its own
``shutdown`` time to end.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypedDict, Unpack

from msgspec.structs import replace

from otpy import gen_server, process
from otpy._behaviours._callback_module import SupervisorClass, name_of
from otpy._behaviours._internal_server import as_request, safe_get
from otpy._behaviours._machines.supervision import (
    Child,
    Dynamic,
    Pause,
    Shutdown,
    StartChild,
    Step,
    check_intensity,
    wrong_flag,
)
from otpy._behaviours._supervision.children import (
    TRIED_AGAIN,
    ChildCount,
    ChildInfo,
    accepted,
    ask,
    become_supervisor,
    child_info,
    failure_reason,
    note_failed_restart,
    note_surrender,
    report,
    report_stopped,
    start,
    start_or_stand_by,
    start_result,
    stop_children,
)
from otpy._behaviours._supervision.dropped_casts import DroppedCasts
from otpy._behaviours._supervision.pauses import begin_pause, forget_failures
from otpy._behaviours._supervision.server import SupervisorServer
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, keywords, of_class
from otpy._behaviours.child_spec import child_spec as checked
from otpy._behaviours.results import Ignore, Ok, Reply, Stop
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import check_flag
from otpy.process import Dest
from otpy.terms.backoff import backoff_of
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS
from otpy.terms.errors import BadArgument, BadChildSpec, BadFlags
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_whole

ID = "undefined"  # the id of every child in rows and reports, as in Elixir


@dataclass(frozen=True, slots=True)
class Flags:
    """The checked flags that ``dynamic_supervisor.init`` returns."""

    strategy: Literal["one_for_one"]
    max_restarts: int
    max_seconds: float
    max_children: int | None
    extra_arguments: tuple[Any, ...]


def init(
    *,
    strategy: Literal["one_for_one"] = "one_for_one",
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    max_children: int | None = None,
    extra_arguments: tuple[Any, ...] | list[Any] = (),
) -> Flags:
    """Return the result for ``DynamicSupervisor.init``, which holds the supervisor's options.

    ``dynamic_supervisor.start_link`` explains the options. Raises ``BadFlags`` for a wrong value.
    """
    max_seconds = in_seconds(max_seconds)
    if strategy != "one_for_one":
        raise wrong_flag("invalid_strategy", strategy, "the strategy one_for_one")
    check_intensity(max_restarts, max_seconds)
    if max_children is not None and not is_whole(max_children, 0):
        raise wrong_flag(
            "invalid_max_children", max_children, "max_children, an int of at least 0, or None"
        )
    if not isinstance(extra_arguments, (tuple, list)):
        raise wrong_flag(
            "invalid_extra_arguments", extra_arguments, "extra_arguments, a tuple or a list"
        )
    return Flags(strategy, max_restarts, max_seconds, max_children, tuple(extra_arguments))


class DynamicOptions(TypedDict, total=False):
    name: str | type | Global | Via | None
    strategy: Literal["one_for_one"]
    max_restarts: int
    max_seconds: Seconds
    max_children: int | None
    extra_arguments: tuple[Any, ...] | list[Any]
    green: bool


class DynamicSupervisor(SupervisorClass, kernel=True):
    """A supervisor to which you add children while it runs.

    List it as ``(DynamicSupervisor, {"name": "jobs"})``, and then call
    ``dynamic_supervisor.start_child``. The dict takes the options of
    ``dynamic_supervisor.start_link``. You can also write a subclass whose ``init`` returns
    ``dynamic_supervisor.init(...)``.
    """

    def init(self, arg: Any, /) -> Flags | Ignore:
        """Return ``dynamic_supervisor.init(...)`` or ``IGNORE``."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    if TYPE_CHECKING:  # a subclass may take other arguments, or require one

        @classmethod
        def start_link(cls, *args: Any, **kwargs: Any) -> Pid: ...

    else:

        @classmethod
        def start_link(cls, arg: Any = None, /) -> Pid:
            """Start the supervisor; ``DynamicSupervisor`` itself takes a dict of options."""
            if cls is DynamicSupervisor:
                return start_link(**_options(arg))
            return start_link(cls, arg)

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        """Return the child specification; the id is the name if there is one, else the class."""
        name = None
        if cls is DynamicSupervisor and arg is not None:
            arg = _options(arg)
            name = arg.get("name")
        return of_class(cls, arg, id=cls if name is None else name, type="supervisor")


def _options(arg: Any) -> dict[str, Any]:
    if arg is None:
        return {}
    return keywords(
        "DynamicSupervisor", "dynamic_supervisor.start_link, or None", arg, DynamicOptions
    )


class Driver(SupervisorServer[Dynamic]):
    title = "DynamicSupervisor"
    callback: type = DynamicSupervisor

    def init(self, arg: tuple[type[DynamicSupervisor] | None, Any]) -> Any:
        become_supervisor()
        module, given = arg
        self.callback = module or DynamicSupervisor
        flags = self.flags_of(module, given, Flags)
        if not isinstance(flags, Flags):
            return flags
        self.extra = flags.extra_arguments
        return Ok(Dynamic(flags.max_restarts, flags.max_seconds, flags.max_children))

    def _perform(
        self, steps: Sequence[Step], state: Dynamic, cause: Child, ended: Pid | None
    ) -> Any:
        for step in steps:
            match step:
                case StartChild(child):
                    ok, value = start_or_stand_by(child, self.extra)
                    if ok:
                        state.started(child, value[0])
                        continue
                    note_failed_restart(child, value)
                    state.failed(child)
                    why = failure_reason(value)
                    report(child, "start_error", why, "failed to start", self.extra, TRIED_AGAIN)
                    process.send(process.self_pid(), ("$retry", child.pid))
                case Pause(child):
                    begin_pause(step, child.pid)
                case Shutdown(why):
                    note_surrender(cause, ended, state)
                    report(cause, "shutdown", why, "caused shutdown", self.extra)
                    return Stop(SHUTDOWN)
                case _:
                    raise AssertionError(step)  # the other steps concern siblings
        return None

    def terminate(self, reason: Any, state: Dynamic) -> None:
        self.is_stopping = True
        self._stop(list(state.children.values()))

    def _stop(self, children: list[Child]) -> None:
        dropped: DroppedCasts = []
        try:
            for child, reason in stop_children(children, dropped):
                report(child, "shutdown_error", reason, "shut down abnormally", self.extra)
        finally:
            report_stopped(dropped)

    def handle_call(self, request: Any, from_: Any, state: Dynamic) -> Any:
        match as_request(request):
            case ("which_children",):
                return Reply([child_info(child) for child in reversed(state.children.values())])
            case ("count_children",):
                return Reply(_count(state))
            case ("start_child", spec):
                return Reply(self.start_one(spec, state))
            case ("terminate_child", pid):
                child = safe_get(state.children, pid)
                if child is None:
                    return Reply((False, "not_found"))
                self._stop([child])
                state.forget(child)
                forget_failures(child)
                return Reply((True, None))
            case _:
                return super().handle_call(request, from_, state)

    def start_one(self, spec: Any, state: Dynamic) -> tuple[bool, Any]:
        try:
            spec = _check_child(spec)  # any process may have sent it
        except BadChildSpec as bad:
            return False, ("bad_spec", bad.reason, str(bad))
        if state.full():
            return False, "max_children"
        child = Child(ID, spec.restart, spec=spec, is_one_of_many=True)
        if spec.backoff is not None:
            child.backoff = backoff_of(spec.backoff)
        ok, value = start(child, self.extra)
        if not ok:
            return False, ("start", failure_reason(value))
        if child.restart == "temporary" and spec.start[1]:
            # A temporary child is never restarted, so its arguments are released, as in Elixir.
            child.spec = replace(spec, start=(spec.start[0], ()))
        state.started(child, value[0])
        return True, value


class _GreenDriver(Driver, green=True):
    """A driver on the thread of its green children: a start or stop needs no thread switch."""


def _count(state: Dynamic) -> ChildCount:
    children = state.children.values()
    supervisors = sum(child.spec.type == "supervisor" for child in children)
    active = sum(not child.restarting for child in children)
    return ChildCount(len(children), active, supervisors, len(children) - supervisors)


# The public functions.


def start_link(
    module: type[DynamicSupervisor] | None = None,
    arg: Any = None,
    *,
    name: str | type | Global | Via | None = None,
    strategy: Literal["one_for_one"] = "one_for_one",
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    max_children: int | None = None,
    extra_arguments: tuple[Any, ...] | list[Any] = (),
    green: bool = False,
) -> Pid:
    """Start a dynamic supervisor without children, linked to the caller, and return its pid.

    - ``strategy`` can only be "one_for_one", which restarts just the child that has failed.
    - ``name``, ``green``, ``max_restarts`` and ``max_seconds`` are as in ``supervisor.start_link``.
    - ``max_children`` limits the number of children, including those that are being restarted. By
      default there is no limit.
    - ``extra_arguments`` are passed to every child's start function before the child's own
      arguments, at restarts too.

    As ``module`` you can pass a subclass of ``DynamicSupervisor``, whose ``init`` gets ``arg``.
    That ``init`` then chooses all options except ``name`` and ``green``, so you cannot pass them
    here.

    Raises ``BadFlags`` for a wrong option, ``AlreadyStarted`` if the name is taken, and
    ``StartError`` if the start fails. In a coroutine it raises ``WouldBlockLoop``, like every
    function of this module that calls a supervisor.
    """
    current_for_blocking("dynamic_supervisor.start_link")
    check_flag("green", green)
    flags = init(
        strategy=strategy,
        max_restarts=max_restarts,
        max_seconds=max_seconds,
        max_children=max_children,
        extra_arguments=extra_arguments,
    )
    if module is not None:
        _check_class(module, flags)
        green = green or module._otpy_kind == "green"
        name = name_of(module, arg, name)
    start_arg = (module, flags if module is None else arg)
    return gen_server.start_link(_GreenDriver if green else Driver, start_arg, name=name)


def _check_class(module: type[DynamicSupervisor], flags: Flags) -> None:
    if not (isinstance(module, type) and issubclass(module, DynamicSupervisor)):
        raise BadFlags(
            ("not_a_dynamic_supervisor", module),
            f"{shown(module)} is not a DynamicSupervisor class",
        )
    if flags != init():
        raise BadFlags(
            ("flags_of_a_class", module),
            f"{module.__qualname__}.init gives the flags; start_link takes none beside it",
        )


def child_spec(
    arg: DynamicOptions | AnyOptions | None = None, /, **options: Unpack[DynamicOptions]
) -> ChildSpec:
    """Return the child specification of a dynamic supervisor, to put in a list of children.

    ``dynamic_supervisor.start_link`` explains the options. The child's id is its name. If you list
    several dynamic supervisors without a name, give each an id with ``supervisor.child_spec``.
    """
    return DynamicSupervisor.child_spec({**_options(arg), **options})


def _check_child(child: Any) -> ChildSpec:
    spec = checked(child)
    if spec.significant:
        raise BadChildSpec(
            ("invalid_significant", True),
            f"child {shown(spec.id)} is significant, which means nothing to a dynamic supervisor",
        )
    return spec


_ask = partial(ask, "dynamic_supervisor")


def which_children(supervisor: Dest) -> list[ChildInfo]:
    """Return a ``ChildInfo`` for each child, the newest first. Every ``id`` is "undefined"."""
    rows: list[ChildInfo] = _ask(supervisor, "which_children")
    return rows


def count_children(supervisor: Dest) -> ChildCount:
    """Return the numbers of children, live children, supervisors and workers."""
    count: ChildCount = _ask(supervisor, "count_children")
    return count


def start_child(supervisor: Dest, child: Any) -> Any:
    """Start a child under a dynamic supervisor, and return the child's pid::

        pid = dynamic_supervisor.start_child("jobs", (Upload, "report.pdf"))

    ``child`` and the result are as in ``supervisor.start_child``.

    Raises ``StartError`` if the start fails, or its subclass ``AlreadyStarted`` if the child's name
    is taken. Raises ``ChildError("max_children")`` if the supervisor is full, and ``BadChildSpec``
    if ``child`` is not valid.
    """
    return start_result(accepted(_ask(supervisor, "start_child", _check_child(child))))


def _check_pid(pid: Any) -> Pid:
    if not isinstance(pid, Pid):
        raise BadArgument(f"terminate_child({shown(pid)}): expected the Pid of a child")
    return pid


def terminate_child(supervisor: Dest, pid: Pid) -> None:
    """Stop the child that has this pid, and remove it from the supervisor.

    To remove a child that is waiting to be restarted, pass the pid that it last had. Raises
    ``ChildError("not_found")`` for an unknown pid, and ``BadArgument`` for a value that is not a
    pid.
    """
    accepted(_ask(supervisor, "terminate_child", _check_pid(pid)))


def stop(supervisor: Dest, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop a dynamic supervisor and its children, and wait until they have ended.

    The children stop in parallel, and get the exit reason "shutdown". The supervisor itself then
    ends with ``reason``.
    """
    current_for_blocking("dynamic_supervisor.stop")
    gen_server.stop(supervisor, reason, timeout)


__all__ = [
    "ChildCount",
    "ChildInfo",
    "ChildSpec",
    "DynamicSupervisor",
    "Flags",
    "child_spec",
    "count_children",
    "init",
    "start_child",
    "start_link",
    "stop",
    "terminate_child",
    "which_children",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
