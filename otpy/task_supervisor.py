"""Run tasks under a supervisor, which stops them when your application stops.

Put ``(TaskSupervisor, {"name": "jobs"})`` in your list of children. Use
``task_supervisor.start_child`` for a task whose result you do not need. ``task_supervisor.async_``
and ``task_supervisor.async_nolink`` return a ``Task``, which you pass to functions such as
``task.await_``.

The names and guarantees are those of Elixir's ``Task.Supervisor``.
"""

from collections.abc import Callable, Coroutine, Iterable
from contextvars import copy_context
from typing import Any, Literal, TypedDict, Unpack, overload

from otpy import dynamic_supervisor, gen_server, task
from otpy._behaviours._machines.supervision import Restart
from otpy._behaviours._supervision.children import ChildInfo
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, keywords, of_class
from otpy._behaviours.isolation import IsolatedFunction, functions, marked
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_flag, check_function, options_of
from otpy._runtime.process_state import Process
from otpy.dynamic_supervisor import DynamicSupervisor, Flags
from otpy.process import Dest
from otpy.task import _process as _task
from otpy.task._process import Origin, Task, adopt, origin
from otpy.task._stream import Options, Stream, StreamOptions
from otpy.terms.backoff import BackoffOption
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS
from otpy.terms.errors import BadArgument, ChildError
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_word
from otpy.terms.texts import shown
from otpy.terms.values import (
    ByName,
    CalledBack,
    CalledForEffect,
    Iterated,
    Seconds,
    all_in_seconds,
    in_seconds,
    is_list,
)

Name = str | type | Global | Via | None
Shutdown = Seconds | Literal["brutal_kill", "infinity"]
SHUTDOWN_TIMEOUT = 5.0  # seconds that a task has to end with its supervisor, unless given
FULL = (
    "reached the maximum number of tasks for this task supervisor; its max_children, given to "
    "task_supervisor.start_link, says how many run at the same time"
)
FULL_STREAM = (
    f"{FULL}. With async_stream max_concurrency must not be more than that, and other tasks under "
    "the same supervisor count too"
)


class TaskSupervisorOptions(TypedDict, total=False):
    name: Name
    max_children: int | None
    max_restarts: int
    max_seconds: Seconds
    green: bool


class TaskSupervisor(DynamicSupervisor):
    """A task supervisor as a child: ``(TaskSupervisor, {"name": "jobs", "max_children": 10})``."""

    _otpy_takes_name = False  # its name is in its argument

    def init(self, arg: Flags, /) -> Flags:
        return arg

    @classmethod
    def start_link(cls, arg: TaskSupervisorOptions | AnyOptions | None = None, /) -> Pid:
        """Start a task supervisor; ``arg`` has the keywords of ``task_supervisor.start_link``."""
        return start_link(**_options(arg))

    @classmethod
    def child_spec(cls, arg: TaskSupervisorOptions | AnyOptions | None, /) -> ChildSpec:
        """Return the child specification; the id is the name if there is one, else the class."""
        options = _options(arg, TaskSupervisorOptions if cls is TaskSupervisor else None)
        name = options.get("name")
        given = None if arg is None else options
        return of_class(cls, given, id=cls if name is None else name, type="supervisor")


def _options(arg: Any, known: type | None = TaskSupervisorOptions) -> dict[str, Any]:
    if arg is None:
        return {}
    return keywords("TaskSupervisor", "task_supervisor.start_link, or None", arg, known)


def start_link(
    *,
    name: Name = None,
    max_children: int | None = None,
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    green: bool = False,
) -> Pid:
    """Start a supervisor of tasks, linked to the caller, and return its pid.

    ``dynamic_supervisor.start_link`` explains the options. Raises ``BadFlags`` for a wrong option,
    and ``AlreadyStarted`` if the name is taken.
    """
    current_for_blocking("task_supervisor.start_link")
    flags = dynamic_supervisor.init(
        max_children=max_children, max_restarts=max_restarts, max_seconds=max_seconds
    )
    return dynamic_supervisor.start_link(TaskSupervisor, flags, name=name, green=green)


# Tasks as children.


def _start_call(
    supervisor: Dest, origin: Origin, owner: Pid | None, fn: Any, args: tuple[Any, ...], green: bool
) -> tuple[Callable[..., Any], tuple[Any, ...]]:
    """Return the ``start`` of a task's child specification.

    The task belongs to ``owner``, which must ``adopt`` it. With None it replies to no process.
    """
    check_flag("green", green)
    given: tuple[Any, ...] = (origin.starter, owner, origin.callers, fn, args, green)
    if (context := copy_context()) and _is_local(supervisor):  # a context cannot be sent
        given += (context,)
    if isinstance(fn, IsolatedFunction):
        functions().check(fn.fn, args)  # here, because the supervisor will pack them
    return _task.start_child, given


def _is_local(supervisor: Dest) -> bool:
    found = gen_server.whereis(supervisor)
    return found is not None and current().node.is_here(found)


def _start(supervisor: Dest, child: ChildSpec, remedy: str = FULL) -> Pid:
    """Start a task; if the supervisor has no room for it, the error names the remedy."""
    try:
        pid: Pid = dynamic_supervisor.start_child(supervisor, child)
    except ChildError as refused:
        if is_word(refused.reason, "max_children"):
            raise ChildError(refused.reason, remedy) from None
        raise
    return pid


def _async[T](
    what: str,
    supervisor: Dest,
    fn: Callable[..., T],
    args: tuple[Any, ...],
    link: bool,
    shutdown: Shutdown,
    green: bool,
) -> Task[T]:
    called = f"task_supervisor.{what}"
    me = current_for_blocking(called)
    check_function(called, fn)
    start = _start_call(supervisor, origin(me), me.pid, fn, args, green)
    return adopt(me, _start(supervisor, ChildSpec(Task, start, "temporary", shutdown)), fn, link)


@overload
def async_[T](
    supervisor: Dest,
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    shutdown: Shutdown = ...,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
@overload
def async_[T](
    supervisor: Dest,
    fn: Callable[..., T],
    *args: Any,
    shutdown: Shutdown = ...,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
def async_(
    supervisor: Dest,
    fn: CalledBack[Callable[..., Any]],
    *args: Any,
    shutdown: Shutdown = SHUTDOWN_TIMEOUT,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Task[Any]:
    """Start a task as ``task.async_`` does, but as a child of ``supervisor``.

    The task is linked to both the supervisor and the caller, and is never restarted. ``shutdown``
    is the time that the task has to end when the supervisor stops, as in ``ChildSpec``.

    Raises ``ChildError("max_children")`` if the supervisor is full, ``CallExit`` if it cannot be
    reached, and ``BadArgument`` for a wrong argument.
    """
    fn = marked("task_supervisor.async_", fn, green, isolated, max_memory)
    return _async("async_", supervisor, fn, args, True, shutdown, green)


@overload
def async_nolink[T](
    supervisor: Dest,
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    shutdown: Shutdown = ...,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
@overload
def async_nolink[T](
    supervisor: Dest,
    fn: Callable[..., T],
    *args: Any,
    shutdown: Shutdown = ...,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
def async_nolink(
    supervisor: Dest,
    fn: CalledBack[Callable[..., Any]],
    *args: Any,
    shutdown: Shutdown = SHUTDOWN_TIMEOUT,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Task[Any]:
    """Start a task as ``task_supervisor.async_`` does, but without a link to the caller.

    If the task fails, the caller survives, and receives a ``Down`` message. If the caller ends, the
    task goes on. So avoid this function in a singleton, whose task could still be running after
    another node has taken over.
    """
    fn = marked("task_supervisor.async_nolink", fn, green, isolated, max_memory)
    return _async("async_nolink", supervisor, fn, args, False, shutdown, green)


def start_child(
    supervisor: Dest,
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    restart: Restart = "temporary",
    shutdown: Shutdown = SHUTDOWN_TIMEOUT,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
    backoff: ByName[BackoffOption] = None,
) -> Pid:
    """Start ``fn(*args)`` as a child of ``supervisor``, and return the task's pid.

    The function's result is discarded. ``restart``, ``shutdown`` and ``backoff`` are as in
    ``ChildSpec``, but by default the task is never restarted. The other options are as in
    ``task.async_``.

    Raises ``ChildError("max_children")`` if the supervisor is full, ``CallExit`` if it cannot be
    reached, and ``BadChildSpec`` or ``BadArgument`` for a wrong argument.
    """
    called = "task_supervisor.start_child"
    fn = marked(called, fn, green, isolated, max_memory)
    me = current_for_blocking(called)
    check_function(called, fn)
    start = _start_call(supervisor, origin(me), None, fn, args, green)
    return _start(supervisor, ChildSpec(Task, start, restart, shutdown, backoff=backoff))


def _stream[A, T](
    what: str,
    supervisor: Dest,
    enumerable: Iterable[A],
    fn: Callable[..., T],
    args: tuple[Any, ...],
    link: bool,
    shutdown: Shutdown,
    given: StreamOptions,
) -> Stream[A, T]:
    called = f"task_supervisor.{what}"

    def start(
        me: Process, fn: Callable[..., Any], args: tuple[Any, ...], green: bool, origin: Origin
    ) -> Task[Any]:
        call = _start_call(supervisor, origin, me.pid, fn, args, green)
        child = ChildSpec(Task, call, "temporary", shutdown)
        return adopt(me, _start(supervisor, child, FULL_STREAM), fn, link)

    is_local = not given.get("isolated") or _is_local(supervisor)
    options = Options(
        called=called, fn=fn, args=args, start=start, is_local=is_local, **all_in_seconds(given)
    )
    return Stream(enumerable, options)


@options_of(task.async_stream)
def async_stream[A, T](
    supervisor: Dest,
    enumerable: Iterated[Iterable[A]],
    fn: CalledBack[Callable[..., T]],
    *args: Any,
    shutdown: Shutdown = SHUTDOWN_TIMEOUT,
    **options: Unpack[StreamOptions],
) -> Stream[A, T]:
    """Run a task for each item as ``task.async_stream`` does, as children of ``supervisor``.

    ``shutdown`` is as in ``task_supervisor.async_``. The iterator raises
    ``ChildError("max_children")`` if the supervisor has no room for a further task.
    """
    shutdown = in_seconds(shutdown)
    return _stream("async_stream", supervisor, enumerable, fn, args, True, shutdown, options)


@options_of(task.async_stream)
def async_stream_nolink[A, T](
    supervisor: Dest,
    enumerable: Iterated[Iterable[A]],
    fn: CalledBack[Callable[..., T]],
    *args: Any,
    shutdown: Shutdown = SHUTDOWN_TIMEOUT,
    **options: Unpack[StreamOptions],
) -> Stream[A, T]:
    """Run tasks as ``task_supervisor.async_stream`` does, but without links to the caller.

    A task that fails does not end the caller, which gets ``Exited(reason)`` as that task's result.
    If the caller ends, its tasks go on.
    """
    shutdown = in_seconds(shutdown)
    return _stream(
        "async_stream_nolink", supervisor, enumerable, fn, args, False, shutdown, options
    )


def children(supervisor: Dest) -> list[Pid]:
    """Return the pids of the supervisor's tasks."""
    current_for_blocking("task_supervisor.children")
    rows: object = dynamic_supervisor.which_children(supervisor)
    if not is_list(rows) or not all(isinstance(row, ChildInfo) for row in rows):
        raise BadArgument(
            f"{shown(supervisor)} is not a task supervisor: it answered {shown(rows):.80}"
        )
    return [row.pid for row in rows if isinstance(row.pid, Pid)]


def terminate_child(supervisor: Dest, pid: Pid) -> None:
    """Stop the task that has this pid. Raises ``ChildError("not_found")`` for an unknown pid."""
    current_for_blocking("task_supervisor.terminate_child")
    dynamic_supervisor.terminate_child(supervisor, pid)


def stop(supervisor: Dest, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop a task supervisor, and all its tasks at once."""
    current_for_blocking("task_supervisor.stop")
    dynamic_supervisor.stop(supervisor, reason, timeout)


def child_spec(
    arg: TaskSupervisorOptions | AnyOptions | None = None,
    /,
    **options: Unpack[TaskSupervisorOptions],
) -> ChildSpec:
    """Return the child specification of a task supervisor, to put in a list of children.

    The options are those of ``task_supervisor.start_link``.
    """
    merged: dict[str, Any] = {**_options(arg), **options}
    return TaskSupervisor.child_spec(merged)


__all__ = [
    "Task",
    "TaskSupervisor",
    "async_",
    "async_nolink",
    "async_stream",
    "async_stream_nolink",
    "child_spec",
    "children",
    "start_child",
    "start_link",
    "stop",
    "terminate_child",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
