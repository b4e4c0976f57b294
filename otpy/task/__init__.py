"""Run a function in a process of its own, and collect its result.

``task.async_`` starts a task, and ``task.await_`` waits for the result. The process that has
started a task is its *owner*. The result reaches the owner as the message ``(task.ref, result)``,
so a server can take it in ``handle_info`` instead of waiting. A ``Down`` message then follows.
Functions that wait raise ``WouldBlockLoop`` in a coroutine, so write ``await aio.task.await_(...)``
there.

- If the owner ends, its tasks end. The tasks of ``task_supervisor.async_nolink`` and
  ``task_supervisor.async_stream_nolink`` are not linked, and go on.
- A task begins with a copy of its starter's context variables, unless it runs on another node. An
  isolated task gets only the variables that can be copied.
- No message from a task arrives after ``task.await_`` has timed out, or after ``task.shutdown`` or
  ``task.ignore``.
- When a supervisor stops a task, a coroutine is cancelled at once. A plain function that is blocked
  on a socket is woken if it has passed the socket to ``process.own``.

The names and guarantees are those of Elixir's Task. ``Done(value)`` stands for Elixir's
``{:ok, value}``, ``Exited(reason)`` for ``{:exit, reason}``, and None for nil.

## Letting tasks finish

Suppose that a server starts a task to answer a call. A linked task ends with its server, so a
deploy can interrupt it halfway, and the call fails. To prevent that, keep track of the tasks, and
wait for them in ``terminate``:

```python
from otpy import Down, GenServer, NoReply, Ok, gen_server, process, supervisor, task


def look_up(caller, item):
    process.sleep(0.1)
    gen_server.reply(caller, 30)


class Prices(GenServer, name="prices"):
    def init(self, arg):
        self.tasks = []
        return Ok(None)

    @gen_server.request
    def price(self, state, item):
        started = task.start_link(look_up, gen_server.caller(), item)
        self.tasks = [*filter(process.alive, self.tasks), started]
        return NoReply()

    def terminate(self, reason, state):
        refs = [process.monitor(pid) for pid in self.tasks]
        for _ in refs:
            process.receive(Down, where=lambda down: down.ref in refs)


tree = supervisor.start_link([Prices])
asked = gen_server.send_request("prices", Prices.price("lamp"))
supervisor.stop(tree)
assert gen_server.receive_response(asked) == ("reply", 30)
```

The tasks must finish within the server's time to stop. In a durable server, use a saved task
(``horde.start_task``) instead, which runs again if it is interrupted.
"""

from collections.abc import Callable, Collection, Coroutine, Iterable
from contextlib import suppress
from typing import Any, Literal, overload

from otpy import process
from otpy._behaviours.child_spec import ChildSpec
from otpy._behaviours.isolation import marked
from otpy._behaviours.results import Done, Exited
from otpy._runtime import waiting
from otpy._runtime._answer_index import Cursor
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime._watch.debugger import postponed
from otpy._runtime.arguments import check_function, check_timeout
from otpy._runtime.limits import Overflow, limit_options
from otpy._runtime.process_state import Process
from otpy._runtime.waiting import active_monitor
from otpy.task import _process as _task
from otpy.task._process import Task, end, own
from otpy.task._stream import OnTaskTimeout, Options, Stream
from otpy.terms.errors import BadArgument, CallExit, CallTimeout, ProcessExit
from otpy.terms.messages import Down
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, KILLED, NOCONNECTION, NOPROC, SHUTDOWN, is_word, same_reason
from otpy.terms.texts import shown
from otpy.terms.values import (
    CalledBack,
    CalledForEffect,
    Iterated,
    Seconds,
    in_seconds,
    is_whole,
)

OUTCOMES = (tuple, Down)  # the types of a task's reply and of the message about its end
OnTimeout = Literal["nothing", "ignore", "kill_task"]
ON_TIMEOUT = ("nothing", "ignore", "kill_task")


@overload
def async_[T](
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
@overload
def async_[T](
    fn: Callable[..., T],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
) -> Task[T]: ...
def async_(
    fn: CalledBack[Callable[..., Any]],
    *args: Any,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Task[Any]:
    """Start ``fn(*args)`` in the background, and return a ``Task`` for ``task.await_``.

    The task is linked to the caller. If the function raises an exception, or the task fails in
    another way, the caller ends with the same reason unless it traps exits.

    A plain function runs on a thread, and an ``async def`` function on the node's event loop. With
    ``green=True``, a plain function runs as a green process, and must not block.

    With ``isolated=True``, the function runs in an OS process of its own, so a kill stops it
    whatever it is doing. ``max_memory`` limits the resident memory of that process, in bytes. The
    function must be defined at the top level of a module, and its arguments and result are copied.

    Raises ``BadArgument`` if ``fn`` is not a function, and ``NotSendable`` if the function or the
    arguments of an isolated task cannot be sent.
    """
    check_function("task.async_", fn)
    fn = marked("task.async_", fn, green, isolated, max_memory)
    me = current()
    return _task.start_async(me, fn, args, green, _task.origin(me))


def start(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Pid:
    """Start ``fn(*args)`` in the background, and return its pid. The result is discarded.

    The task is not linked to the caller, so either survives a failure of the other. ``max_queue``
    and ``overflow`` are as in ``process.limit_mailbox``, and the other options are as in
    ``task.async_``.
    """
    fn = marked("task.start", fn, green, isolated, max_memory)
    return _task.start("start", fn, args, green, limit_options(max_queue, overflow))


def start_link(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Pid:
    """Start ``fn(*args)`` as ``task.start`` does, but linked to the caller."""
    fn = marked("task.start_link", fn, green, isolated, max_memory)
    return _task.start("start_link", fn, args, green, limit_options(max_queue, overflow))


def await_[T](task: Task[T], timeout: Seconds | None = 5.0) -> T:
    """Wait for the result of a task, and return it. You can do this only once for each task.

    If ``timeout`` passes, the function raises ``CallTimeout``. The task then goes on, but its
    result is dropped. Pass None to wait forever, or use ``task.yield_`` if you may want to wait
    again.

    Raises ``CallExit`` with the task's exit reason if the task ends without a result, and
    ``BadArgument`` if another process has started the task.
    """
    timeout = check_timeout(timeout)
    own(task, current_for_blocking("task.await_"))
    request = ("task", "await_", (task, timeout))
    got = _receive_or_postpone([task.ref], timeout, timeout, [task])
    if got is None:
        _forget(task.ref)
        raise CallTimeout("timeout", request)
    if isinstance(got, Down):
        raise CallExit(_why(got), request)
    process.demonitor(task.ref, flush=True)
    result: T = got[1]
    return result


def await_many[T](tasks: Iterable[Task[T]], timeout: Seconds | None = 5.0) -> list[T]:
    """Wait for several tasks, and return their results in the order of ``tasks``.

    ``timeout`` covers all tasks together. As soon as one task fails, the function raises the error
    that ``task.await_`` would, and the results of the other tasks are dropped.
    """
    timeout = check_timeout(timeout)
    me = current_for_blocking("task.await_many")
    given = _checked(tasks, me)
    request = ("task", "await_many", (given, timeout))
    now = me.node.clock.now
    deadline = None if timeout is None else now() + timeout
    waiting = {task.ref: number for number, task in enumerate(given)}
    results: dict[int, T] = {}
    cursor = Cursor()
    try:
        while waiting:
            left = None if deadline is None else max(0.0, deadline - now())
            got = _receive_or_postpone(waiting, left, timeout, given, cursor)
            if got is None:
                raise CallTimeout("timeout", request)
            if isinstance(got, Down):
                raise CallExit(_why(got), request)
            results[waiting.pop(got[0])] = got[1]
            process.demonitor(got[0], flush=True)
    finally:
        with suppress(ProcessExit):  # the process was ended, and its monitors with it
            for ref in waiting:
                _forget(ref)
    return [results[number] for number in range(len(given))]


def yield_[T](task: Task[T], timeout: Seconds | None = 5.0) -> Done[T] | Exited | None:
    """Wait up to ``timeout`` for a task, and return None if it is still running.

    After None, you can wait for the same task again. Otherwise the result is ``Done(result)``, or
    ``Exited(reason)`` if the task has failed. A linked task that fails still ends a caller that
    does not trap exits.

    Raises ``CallExit`` with the reason ``("nodedown", node)`` if the task's node is lost, and
    ``BadArgument`` if another process has started the task.
    """
    timeout = check_timeout(timeout)
    own(task, current_for_blocking("task.yield_"))
    got = _receive([task.ref], timeout)
    return None if got is None else _result(got, ("task", "yield_", (task, timeout)))


def yield_many[T](
    tasks: Iterable[Task[T]],
    timeout: Seconds | None = 5.0,
    *,
    limit: int | None = None,
    on_timeout: OnTimeout = "nothing",
) -> list[tuple[Task[T], Done[T] | Exited | None]]:
    """Wait up to ``timeout`` for several tasks, and return a ``(task, outcome)`` pair for each.

    Each outcome is what ``task.yield_`` would return. With a ``limit``, the function returns as
    soon as that many tasks have ended.

    ``on_timeout`` says what happens to the unfinished tasks when the time has passed or the
    ``limit`` is reached. With "nothing" they keep running, with "ignore" they are passed to
    ``task.ignore``, and with "kill_task" they are killed.
    """
    timeout = check_timeout(timeout)
    me = current_for_blocking("task.yield_many")
    given = _checked(tasks, me)
    if limit is not None and not is_whole(limit, 1):
        raise BadArgument(f"limit={shown(limit)}; expected a whole number of at least 1, or None")
    if on_timeout not in ON_TIMEOUT:
        raise BadArgument(
            f"on_timeout={shown(on_timeout)}; expected one of {', '.join(ON_TIMEOUT)}"
        )
    now = me.node.clock.now
    deadline = None if timeout is None else now() + timeout
    waiting = {task.ref: number for number, task in enumerate(given)}
    results: dict[int, Any] = {}
    cursor = Cursor()
    while waiting and (limit is None or len(results) < limit):
        left = None if deadline is None else max(0.0, deadline - now())
        got = _receive(waiting, left, cursor)
        if got is None:
            break
        number = waiting.pop(got.ref if isinstance(got, Down) else got[0])
        results[number] = _result(got, ("task", "yield_many", (given, timeout)))
    for number in sorted(waiting.values()):
        if on_timeout == "kill_task":
            results[number] = shutdown(given[number], "brutal_kill")
        elif on_timeout == "ignore":
            results[number] = ignore(given[number])
    return [(task, results.get(number)) for number, task in enumerate(given)]


def shutdown[T](
    task: Task[T], timeout: Seconds | Literal["brutal_kill"] | None = 5.0
) -> Done[T] | Exited | None:
    """Stop a task without ending the caller, and return the task's outcome if it has one.

    The task is unlinked, and gets the exit signal "shutdown". It is killed if it has not ended
    within ``timeout``, or at once if you pass "brutal_kill".

    Returns ``Done(result)`` if the task had already sent its result, ``Exited(reason)`` if it has
    ended for another reason, and otherwise None.

    Raises ``BadArgument`` if another process has started the task, or if the task comes from
    ``task.completed``.
    """
    timeout = in_seconds(timeout)
    own(task, current_for_blocking("task.shutdown"))
    brutal = timeout == "brutal_kill"
    shutdown_timeout = None if timeout == "brutal_kill" else timeout
    check_timeout(shutdown_timeout)
    if task.pid is None:
        raise BadArgument(f"task {shown(task)} does not have an associated task process")
    watch = process.monitor(task.pid)
    end(task.pid, KILL if brutal else SHUTDOWN)
    down = _receive([watch], shutdown_timeout)
    if down is None:
        process.exit(task.pid, KILL)
        down = _receive([watch], None)
    expected = KILLED if brutal else SHUTDOWN
    reason = down.reason
    if is_word(reason, NOPROC) and _is_active(task.ref):
        # It has just ended, and its reply or the ``Down`` of its own monitor is still on the way.
        last = _receive([task.ref], None)
        if type(last) is not Down:
            process.demonitor(task.ref, flush=True)
            return Done(last[1])
        reason = last.reason
    elif is_word(reason, NOPROC):
        # It had ended before. The task's own monitor has the reason, unless that was taken already.
        reason = (waiting.take_answer(current(), (task.ref,), (Down,)) or down).reason
    process.demonitor(task.ref, flush=True)
    got = _in_mailbox(task.ref)
    if got is not None:
        return Done(got[1])
    if same_reason(reason, expected):
        return None
    if is_word(reason, NOCONNECTION):
        raise CallExit(("nodedown", task.pid.node), ("task", "shutdown", (task, timeout)))
    return Exited(reason)


def ignore[T](task: Task[T]) -> Done[T] | Exited | None:
    """Let a task run on by itself: remove the link to it, and drop its future result.

    The function does not wait. It returns ``Done(result)`` or ``Exited(reason)`` if the task's
    outcome has already arrived, and otherwise None. It raises ``BadArgument`` in the same cases as
    ``task.shutdown``.
    """
    own(task, current())
    if task.pid is None:
        raise BadArgument(f"task {shown(task)} does not have an associated task process")
    got = _in_mailbox(task.ref)
    if got is not None:
        return _result(got, ("task", "ignore", (task,)))
    process.unlink(task.pid)
    process.demonitor(task.ref, flush=True)
    return None


def completed[T](result: T) -> Task[T]:
    """Return a ``Task`` that already has this result, without starting a process.

    For example, you can pass a cached value to ``task.await_many`` together with real tasks.
    """
    return _task.completed(current(), result)


def async_stream[A, T](
    enumerable: Iterated[Iterable[A]],
    fn: CalledBack[Callable[..., T]],
    *args: Any,
    max_concurrency: int | None = None,
    ordered: bool = True,
    timeout: Seconds | None = 5.0,
    on_timeout: OnTaskTimeout = "exit",
    zip_input_on_exit: bool = False,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
) -> Stream[A, T]:
    """Run ``fn(item, *args)`` in a task for each item, and return an iterator over the results::

        for done in task.async_stream(urls, download, max_concurrency=10, timeout=30):
            print(done.value)

    Each result is a ``Done``, whose ``value`` is what the function has returned. A task that fails
    ends the caller. If the caller traps exits, it gets ``Exited(reason)`` as the result instead.

    - ``max_concurrency`` is the number of tasks that run at once, by default the number of CPUs. An
      item is taken from ``enumerable`` only when its task can start.
    - ``ordered=False`` yields each result as soon as it is ready, instead of in the order of the
      items.
    - ``timeout`` limits each task, and keeps running while your loop is busy.
    - ``on_timeout`` says what happens when that time has passed. With "exit", the iterator raises
      ``CallTimeout``. With "kill_task", the task is killed, and its result is
      ``Exited("timeout")``.
    - ``zip_input_on_exit=True`` tells you which item has failed, by yielding
      ``Exited((item, reason))``.
    - ``green``, ``isolated`` and ``max_memory`` are as in ``task.async_``. Isolated tasks share
      ``max_concurrency`` OS processes, each of which handles one item after another. The imports of
      a new OS process do not count towards ``timeout``.

    Unlike ``executor.map``, this function starts no task by itself: the tasks start as you iterate.
    A line that throws the iterator away raises ``TypeError``.

    The process that takes the first result must take all the others, too.

    If you stop early, the running tasks are killed. To wait for their end, use the iterator in a
    ``with`` block, or call its ``close()``.

    Raises ``BadArgument`` for a wrong option.
    """
    return Stream(
        enumerable,
        Options(
            called="task.async_stream",
            fn=fn,
            args=args,
            max_concurrency=max_concurrency,
            ordered=ordered,
            timeout=in_seconds(timeout),
            on_timeout=on_timeout,
            zip_input_on_exit=zip_input_on_exit,
            green=green,
            isolated=isolated,
            max_memory=max_memory,
        ),
    )


def child_spec(arg: Callable[[], Any]) -> ChildSpec:
    """Return the child specification that ``(Task, fn)`` stands for in a list of children."""
    return Task.child_spec(arg)


# Helpers for waiting.


def _receive(refs: Collection[Ref], timeout: float | None, cursor: Cursor | None = None) -> Any:
    """Return the next reply or ``Down`` of these tasks, or None if none comes in time."""
    with waiting.Awaiting(current(), refs):
        return waiting.receive_answer(refs, OUTCOMES, timeout, cursor)


def _receive_or_postpone(
    refs: Collection[Ref],
    left: float | None,
    timeout: float | None,
    tasks: list[Task[Any]],
    cursor: Cursor | None = None,
) -> Any:
    """Do as ``_receive``, but let the timeout for tasks of this node wait for a debugger."""
    while (got := _receive(refs, left, cursor)) is None:
        me = current()
        is_local = all(one.pid is None or me.node.is_here(one.pid) for one in tasks)
        if not is_local or (deadline := postponed(me, timeout)) is None:
            break
        left = max(0.0, deadline - me.node.clock.now())
    return got


def _why(down: Down) -> Any:
    """Return the reason for ``CallExit``: OTP's ``{nodedown, Node}`` for a lost connection."""
    return ("nodedown", down.pid.node) if is_word(down.reason, NOCONNECTION) else down.reason


def _checked(tasks: Iterable[Task[Any]], me: Process) -> list[Task[Any]]:
    if not isinstance(tasks, Iterable):
        raise BadArgument(f"{shown(tasks)}: expected a list of tasks")
    given = list(tasks)
    for task in given:
        own(task, me)
    if len({task.ref for task in given}) < len(given):
        raise BadArgument(f"{shown(given)}: the same task stands there twice")
    return given


def _forget(ref: Ref) -> None:
    """Drop the reply and the ``Down`` of a task, now and later."""
    process.demonitor(ref, flush=True)
    _in_mailbox(ref)


def _in_mailbox(ref: Ref) -> Any:
    return waiting.take_answer(current(), (ref,), OUTCOMES)


def _result(got: Any, request: tuple[Any, ...]) -> Done[Any] | Exited:
    if not isinstance(got, Down):
        process.demonitor(got[0], flush=True)
        return Done(got[1])
    if is_word(got.reason, NOCONNECTION):
        raise CallExit(_why(got), request)
    return Exited(got.reason)


def _is_active(monitor: Ref) -> bool:
    me = current()
    with me.owned:
        return active_monitor(me, monitor) is not None


__all__ = [
    "Done",
    "Exited",
    "Task",
    "async_",
    "async_stream",
    "await_",
    "await_many",
    "child_spec",
    "completed",
    "ignore",
    "shutdown",
    "start",
    "start_link",
    "yield_",
    "yield_many",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
