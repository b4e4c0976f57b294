"""What a stored key does after its save: ``horde.start_task``, ``tell`` and ``after_save``."""

from collections.abc import Awaitable, Callable
from datetime import datetime
from functools import partial
from types import MethodType
from typing import Any, ParamSpec, TypeVar, TypeVarTuple, overload
from uuid import UUID

from otpy import process
from otpy.behaviours._methods import MethodCall, request_name
from otpy.behaviours._requests import Request, Untyped
from otpy.distribution.codec import decode, encode_stored
from otpy.distribution.codec._copying import copied
from otpy.horde._children.member import Name
from otpy.horde._hosting.durable_loop import DurableLoop
from otpy.horde._hosting.horde import Horde, Hordes
from otpy.horde._hosting.loop import KeyLoop
from otpy.horde._hosting.saving import LOG
from otpy.horde._key_alarms import timestamp
from otpy.horde._key_values import KeyedChild, has_callbacks
from otpy.horde._keys import checked_key
from otpy.horde._storage._machines.books import Task
from otpy.horde._storage.row_names import name_in, renamed
from otpy.horde._storage.store import digest_of
from otpy.horde._tasks._machines.schedule import MAX_BYTES, MAX_TASKS
from otpy.horde._tasks.attempts import TASK_ID, why_unfit
from otpy.horde._tasks.methods import method_of, saved_method, saved_request, unwrapped, why_unknown
from otpy.horde._tasks.traces import saved_trace
from otpy.runtime._current import current_or_none
from otpy.terms.awaitables import is_coroutine
from otpy.terms.errors import BadArgument, TooManyTasks
from otpy.terms.plain import sendable
from otpy.terms.texts import shown
from otpy.terms.values import CalledForEffect, Seconds, in_seconds, type_of

P = ParamSpec("P")
R = TypeVar("R")
Args = TypeVarTuple("Args")
Then = Callable[[R], Request[Any]] | Callable[[], Request[Any]] | None
MAX_NAME = 200  # characters of the name under which operators see a task


@overload
def start_task(
    function: Callable[[*Args], Awaitable[R]],
    *args: *Args,
    after: datetime | Seconds = 0,
    then: Then[R] = None,
    on_error: Then[Exception] = None,
) -> str: ...
@overload
def start_task(
    function: Callable[[*Args], R],
    *args: *Args,
    after: datetime | Seconds = 0,
    then: Then[R] = None,
    on_error: Then[Exception] = None,
) -> str: ...
@overload
def start_task(function: Request[Any], *, after: datetime | Seconds = 0) -> str: ...
def start_task(  # type: ignore[misc]  # mypy cannot match ``*Args`` to ``Any``
    function: Any, *args: Any, after: Any = 0, then: Any = None, on_error: Any = None
) -> str:
    """Save a task with the state of the current key, and return its id.

    ``function(*args)`` starts after that save, or at ``after``, which is a delay or a datetime with
    a time zone. It runs at least once, beside the key, and may block or be ``async def``. It must
    be a function of a module, and the arguments must be sendable. Use ``functools.partial`` for
    keyword arguments. ``task_options`` has the time limit and the repeats. Attempts can overlap
    after a timeout, a move or a split, because a thread cannot be stopped at once.

    The request method ``then`` of this key gets the result, or ``on_error`` gets the last error, as
    its first argument that a ``partial`` has not bound. Either is handled exactly once. Without
    ``on_error`` a failed task is kept, and is the problem ``horde_tasks``. So is a task whose
    method has crashed 10 times. If a result cannot be stored, the task runs again after each such
    crash. An attribute that cannot be stored, such as the response of an HTTP error, is missing if
    the key restarts just then. A task also fails if 10 attempts in a row end with their node.

    If a release lacks the function, or the saved arguments do not fit it, the task is kept and
    reported until another release can run it. The arguments of a decorated function, which has
    ``__wrapped__``, are not checked, so its ``TypeError`` is an ordinary failure.

    A request to this key in place of the function, such as ``Order.expire()``, makes a timer.

    In ``init`` a task counts only for a key that is not stored yet. A key can have 1,000 tasks,
    with 1 MiB of arguments in all. Raises ``TooManyTasks``, ``BadArgument`` and ``NotSendable``.
    """
    after = in_seconds(after)
    loop = _loop("start_task")
    cls = type_of(loop.module)
    at = timestamp(after, "horde.start_task(after={})")
    now = loop.proc.node.clock.wall()
    trace = saved_trace(is_delayed=at > now if isinstance(after, datetime) else after > 0)
    function, bound, keywords = unwrapped(function)
    args = (*bound, *args)
    if (method := method_of(cls, function)) is not None:
        function = method.build(*args, **keywords)
        args = ()
    if type(function) is not MethodCall:
        name = _checked_name(function, args, keywords)
        work = encode_stored((function, args, keywords), f"the task {name}")
        # A time in the past would jump the queue, and make the task look overdue.
        return _add(loop, name, work, then, on_error, at=max(at, now), trace=trace)
    is_own = any(base.__name__ == function.owner for base in cls.__mro__)
    if args or then or on_error or not is_own or why_unknown(cls, function):
        raise BadArgument(
            f"horde.start_task({request_name(function)}): a timer needs a request of "
            f"{cls.__qualname__}, and has no then= or on_error=; for another key, use horde.tell"
        )
    outcome = True, encode_stored(None)
    name = request_name(function)
    request = saved_request(function)
    timer = Task(_new_id(loop, request), name, b"", request, None, at, outcome=outcome, trace=trace)
    return _save(loop, timer)


def _checked_name(function: Any, args: tuple[Any, ...], keywords: dict[str, Any]) -> str:
    """Return the name of a function that can be a task with these arguments."""
    name: str = getattr(function, "__qualname__", "<")
    is_bound = isinstance(function, MethodType) and not isinstance(function.__self__, type)
    if not callable(function) or is_bound or "<" in name:
        if is_coroutine(function):
            function.close()
        raise BadArgument(
            f"horde.start_task({shown(function):.80}): a task must be found again after a restart; "
            "expected a function of a module and its arguments, as in start_task(charge, order)"
        )
    if (why := why_unfit(function, args, keywords)) is not None:
        raise BadArgument(f"horde.start_task({name}, ...): {why}")
    return name


@overload
def tell(
    horde: Name,
    child: KeyedChild,
    request: Request[R],
    *,
    then: Then[R] = None,
    on_error: Then[Exception] = None,
) -> None: ...
@overload
def tell(
    horde: Name,
    child: KeyedChild,
    request: Untyped,
    *,
    then: Then[Any] = None,
    on_error: Then[Exception] = None,
) -> None: ...
def tell(
    horde: Name, child: KeyedChild, request: Any, *, then: Any = None, on_error: Any = None
) -> None:
    """Save a request to another stored key with the state of the current key.

    The receiver handles it exactly once, as a call, and after this key's earlier saved requests to
    it. Neither key waits for the other. ``then`` gets the reply, and ``on_error`` an exception that
    the method has declared with ``raises=``, as for ``start_task``.

    A request that crashes its receiver is repeated like a task. So is one whose receiver waits to
    delete itself. If ``on_error`` then gets a ``TaskFailed``, the request has not been handled and
    never will be. A request whose receiver cannot be reached, does not start or lacks the method is
    kept and repeated, and is the problem ``horde_tasks``.

    If the receiver's node is lost before it answers, the request may be what has killed it. So it
    is repeated only after a pause that grows from ten seconds to five minutes, and fails with
    ``TaskFailed`` after ten such losses in a row.

    Raises as ``start_task``, and ``NotRegistered`` on a node without a cluster.
    """
    loop = _loop("tell")
    name, identity = checked_key(loop.proc, horde, child)
    cls, key = child = decode(identity)
    why = why_unknown(cls, request) if type(request) is MethodCall else None
    if method_of(cls, request) is not None:
        why = f"call {request.__qualname__}(...) to make its request"
    if why := why or _why_unsaved(cls, loop.proc.node.own(Hordes).table.get(name)):
        raise BadArgument(f"horde.tell cannot send this to {cls.__qualname__}: {why}")
    title = f"{request_name(request)} to {shown(key, MAX_NAME // 2)}"
    work = encode_stored((name, child, request), f"the request {title}")
    at = loop.proc.node.clock.wall()
    receiver = _digest_of_key(name, identity)
    trace = saved_trace(is_delayed=False)
    _add(
        loop, title, work, then, on_error, at=at, receiver=receiver, is_unhandled=True, trace=trace
    )


def _digest_of_key(horde: str, identity: bytes) -> bytes:
    # The module is left out, because its name depends on how the program was started.
    anywhere = renamed(identity, name_in(identity).partition(":")[2])
    return digest_of(encode_stored((horde, anywhere))) or b""


def cancel_task(id: str | None) -> bool:
    """Remove a task of the current key, so that no method gets its outcome.

    Returns False if there is no such task any more. An attempt that is under way is killed after
    the save, but may have had its effect. Raises ``BadArgument``.
    """
    loop = _loop("cancel_task")
    if not (id is None or isinstance(id, str)):
        raise BadArgument(f"horde.cancel_task({shown(id):.80}); expected the result of start_task")
    is_removed = id is not None and loop.saved_tasks().schedule.remove(id) is not None
    loop.save_if_beside_callbacks()
    return is_removed


def task_id() -> str:
    """Return the id of the saved task that calls this, which is the same in all of its attempts.

    Give it to other services as an idempotency key. If ``then``, ``on_error``, a timer or a saved
    request has started the task, its id even survives the restore of an earlier backup: that step
    runs again, and the same function with the same arguments gets the same id. Tasks that ``init``,
    an alarm, a cast or a call starts have random ids, also if the call has a ``request_id``.

    Raises ``BadArgument`` outside of such a task.
    """
    if (id_ := TASK_ID.get()) is None:
        raise BadArgument("horde.task_id works only in a function that horde.start_task runs")
    return id_


def after_save(
    function: CalledForEffect[Callable[P, object]], *args: P.args, **keywords: P.kwargs
) -> None:
    """Call a function once the changes of the current callback are saved, and not if they are lost.

    It runs at most once, in the process of the key and before the reply, so it should be quick, as
    ``pubsub.broadcast`` is. It may be ``async def``, and must not change the key. The arguments are
    copied now, and an exception is logged. For an effect that must survive a kill, use
    ``start_task``. Raises ``BadArgument``.
    """
    loop = _loop("after_save")
    if not callable(function):
        raise BadArgument(
            f"horde.after_save({shown(function):.80}); expected a function and then its arguments"
        )
    copy = partial(copied, module=loop.child[0].__module__)
    given: Callable[..., object] = function
    effect = partial(given, *map(copy, args), **{name: copy(x) for name, x in keywords.items()})
    loop.life.effects.append(partial(_run_effect, loop, effect))
    loop.save_if_beside_callbacks()


def _run_effect(loop: DurableLoop, effect: Callable[[], object]) -> None:
    try:
        if is_coroutine(result := effect()):
            process.await_coroutine(result)
    except Exception as error:  # noqa: BLE001 - the change is saved, so the key goes on
        LOG.error(
            "a function of horde.after_save has failed in %s", loop.local.title, exc_info=error
        )
    if loop.life.books is not loop.life.gate.saved_books or loop.life.effects:
        loop.saved_tasks().notify()


def _loop(function: str) -> DurableLoop:
    me = current_or_none()
    loop: object = me and me.server
    if not isinstance(loop, KeyLoop):
        raise BadArgument(
            f"horde.{function} works only in a callback of a key of a horde with store="
        )
    if (why := _why_unsaved(loop.child[0], loop.horde)) is not None:
        raise BadArgument(f"horde.{function} does not work in {loop.local.title}: {why}")
    if loop.life.ending is not None:
        raise BadArgument(f"horde.{function} comes too late in terminate: the last save is over")
    assert isinstance(loop, DurableLoop)
    return loop


def _why_unsaved(cls: type, horde: Horde | None) -> str | None:
    """Return why the keys of a class can save neither tasks nor receipts, as far as is known."""
    if has_callbacks(cls):
        return "its class has save_state, so otpy cannot save anything beside its state"
    if horde is not None and horde.key_options.table is None:
        return "its horde has no store=, so nothing is saved"
    if horde is not None and horde.key_options.save_interval is not None:
        return "its horde has a save_interval, so a change can be lost after its reply"
    return None


def _new_id(loop: DurableLoop, work: bytes) -> str:
    if loop.ids is None:
        return str(UUID(int=loop.proc.node.entropy.getrandbits(128), version=4))
    key = _digest_of_key(loop.horde.name, loop.store.identity)
    while (id_ := loop.ids.next(key, work)) in loop.life.books.tasks:
        pass  # a new task must never replace one that the key still has
    return id_


def _add(loop: DurableLoop, name: str, work: bytes, then: Any, on_error: Any, **more: Any) -> str:
    cls = type_of(loop.module)
    methods = saved_method(cls, "then", then), saved_method(cls, "on_error", on_error)
    return _save(loop, Task(_new_id(loop, work), sendable(name)[:MAX_NAME], work, *methods, **more))


def _save(loop: DurableLoop, task: Task) -> str:
    if loop.life.counts_changes and not loop.saved_tasks().schedule.add(task):
        raise TooManyTasks(
            f"{loop.local.title} cannot save {task.name}: a key can have {MAX_TASKS:,} tasks with "
            f"{MAX_BYTES:,} bytes in all. Spread the work over more keys, or pass smaller arguments"
        )
    loop.save_if_beside_callbacks()
    return task.id
