"""What a durable server does after its save: ``horde.start_task``, ``tell`` and ``after_save``."""

from collections.abc import Awaitable, Callable
from functools import partial
from types import MethodType
from typing import Any, TypeVar, overload
from uuid import UUID

from otpy import process
from otpy._behaviours._methods import MethodCall, request_name, unmarked
from otpy._behaviours._requests import Request, Untyped
from otpy._distribution.codec import decode, encode_hashed, encode_stored, encode_whole
from otpy._distribution.codec._copying import copied
from otpy._runtime._current import current_or_none
from otpy._system.dates import datetime
from otpy.horde._api.alarms import timestamp
from otpy.horde._api.frozen_dates import time_for_date
from otpy.horde._api.requests import checked_key
from otpy.horde._children.member import Name
from otpy.horde._key.durable_loop import DurableLoop
from otpy.horde._key.horde import Hordes, LocalHorde
from otpy.horde._key.loop import KeyLoop
from otpy.horde._key.saving import LOG
from otpy.horde._routing.key_values import KeyedChild, has_callbacks
from otpy.horde._storage._machines.books import Task
from otpy.horde._storage.row_names import name_in, renamed
from otpy.horde._storage.store import digest_of
from otpy.horde._tasks._machines.schedule import MAX_BYTES, MAX_TASKS
from otpy.horde._tasks.attempts import TASK_ID, why_unfit
from otpy.horde._tasks.methods import method_of, saved_method, saved_request, unwrapped, why_unknown
from otpy.horde._tasks.traces import saved_trace
from otpy.terms.awaitables import is_coroutine
from otpy.terms.errors import BadArgument, TooManyTasks
from otpy.terms.plain import sendable
from otpy.terms.texts import shown
from otpy.terms.values import CalledForEffect, Seconds, in_seconds, type_of

R = TypeVar("R")
Then = Callable[[R], Request[Any]] | Callable[[], Request[Any]] | None
MAX_NAME = 200  # characters of the name under which operators see a task


@overload
def start_task[*Args, R](
    function: Callable[[*Args], Awaitable[R]],
    *args: *Args,
    after: datetime | Seconds = 0,
    then: Then[R] = None,
    on_error: Then[Exception] = None,
) -> str: ...
@overload
def start_task[*Args, R](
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
    """Save a task with the state of the current durable server, and return the task's id::

        horde.start_task(charge, card, cents, then=Order.paid, on_error=Order.not_paid)

    Call this in one of the server's callbacks. It returns at once. If the callback crashes, the
    task is dropped with its other changes. In ``init``, it adds a task only to a server that has
    not been saved yet. The horde needs ``store=``, without a ``save_interval`` or ``save_state``.

    **The function.** ``function(*args)`` starts after the save, or at ``after``, which is a delay
    or a datetime with a time zone. It runs in a process of its own, and may block or be ``async
    def``. It must belong to a module that the nodes import, and gets copies of its arguments, which
    must be sendable. Use ``functools.partial`` for keyword arguments. In an async function, use
    ``aio.blocking`` instead of ``asyncio.to_thread``, whose thread would hold up a stop.

    The function runs at least once, and two attempts can overlap after a timeout, a move or a
    network split. ``task_options`` sets its time limit and its retries. A task also fails if its
    node dies during 10 attempts in a row.

    **Timers.** In place of a function you can pass a request to the same server, as in
    ``horde.start_task(Order.close(), after=900)``.

    **The outcome.** ``then`` and ``on_error`` are request methods of the same server. ``then`` gets
    the result, or ``on_error`` gets the last exception, after any arguments from
    ``functools.partial``. The method may be called again after a crash, but its changes to the
    state count exactly once. Return plain data, because a result that cannot be saved makes the
    function run again whenever ``then`` crashes.

    **Tasks that are kept.** In three cases otpy keeps a task, and reports this as ``horde_tasks``:

    - The task has failed, and has no ``on_error``.
    - Its ``then`` or ``on_error`` has crashed 10 times.
    - The deployed code lacks the function, or does not accept the saved arguments. So give each new
      parameter a default, and rename a function or method only with ``formerly``.

    **Order.** The due tasks of one server begin in the order in which you added them, unless a
    function's ``concurrency`` holds one back. A retry does not keep its place, so use [an
    outbox](../outbox.md) for work that must stay in order.

    **In a graceful stop,** running tasks get the time that the
    [deadline](../deploy.md#saved-tasks-in-a-stop) can spare, which is at least a quarter of it.
    Without a deadline, as in ``supervisor.stop(tree)``, they get 2 s. They get no time at the end
    of a script, after a lost leadership or in a redistribution. A task that does not finish runs
    again on the next node, and the interrupted attempt does not count.

    **Limits.** A server can have 1,000 pending tasks, timers and requests from ``tell``, with 1 MiB
    of arguments in all. Each step saves all of them again, so aim for tens.

    Raises ``TooManyTasks``, ``BadArgument`` and ``NotSendable``.
    """
    after = in_seconds(after)
    loop = _loop("start_task")
    cls = type_of(loop.module)
    at = timestamp(after, "horde.start_task(after={})")
    if isinstance(after, datetime):
        at = time_for_date(loop, at)
    now = loop.proc.node.clock.wall()
    trace = saved_trace(is_delayed=at > now if isinstance(after, datetime) else after > 0)
    function, bound, keywords = unwrapped(function)
    args = (*bound, *args)
    if (method := method_of(cls, function)) is not None:
        function = method.build(*args, **keywords)
        args = ()
    if type(function) is not MethodCall:
        name = _checked_name(function, args, keywords)
        work = encode_hashed((function, args, keywords), f"the task {name}")
        id_ = _new_id(loop, lambda: work)
        # A time in the past would jump the queue, and make the task look overdue.
        return _add(loop, id_, name, work, then, on_error, at=max(at, now), trace=trace)
    is_own = any(base.__name__ == function.owner for base in cls.__mro__)
    if args or then or on_error or not is_own or why_unknown(cls, function):
        raise BadArgument(
            f"horde.start_task({request_name(function)}): a timer needs a request of "
            f"{cls.__qualname__}, and has no then= or on_error=; for another server, "
            "use horde.tell"
        )
    outcome = True, encode_stored(None)
    name = request_name(function)
    request = saved_request(function)
    id_ = _new_id(loop, lambda: encode_hashed((unmarked(function), None), name))
    timer = Task(id_, name, b"", request, None, at, outcome=outcome, trace=trace)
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
def tell[R](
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
    """Save a request to another durable server with the state of the current one::

        horde.tell("shop", (Wallet, "ann"), Wallet.deposit(500), then=Order.refunded)

    The request survives a crash of either server, unlike a cast or Pykka's ``tell``. The receiver
    handles it exactly once, as a call, and after anything that the same sender has told it before.
    Neither server waits for the other.

    ``then`` gets the reply, and ``on_error`` gets an exception that the receiver's method has
    declared with ``raises=``. They work as in ``start_task``, whose conditions and limits apply
    here too.

    A request that crashes its receiver, or during which the receiver's node is lost, is retried
    like a task. It holds up the sender's later requests to that receiver meanwhile, and its effects
    outside the state are repeated. When otpy gives up, ``on_error`` gets ``TaskFailed``, which
    means that the request has not been handled and never will be.

    If the receiver cannot be reached, does not start or lacks the method, otpy keeps trying, and
    reports this as ``horde_tasks``.

    Raises the errors of ``start_task``, and ``NotRegistered`` on a node without a cluster.
    """
    loop = _loop("tell")
    name, identity = checked_key(loop.proc, horde, child)
    cls, key = child = decode(identity)
    why = why_unknown(cls, request) if type(request) is MethodCall else None
    if method_of(cls, request) is not None:
        why = f"call {request.__qualname__}(...) to make its request"
    if why := why or _why_unsaved(cls, loop.proc.node.own(Hordes).by_name.get(name)):
        raise BadArgument(f"horde.tell cannot send this to {cls.__qualname__}: {why}")
    title = f"{request_name(request)} to {shown(key, MAX_NAME // 2)}"
    work = encode_whole((name, child, request), f"the request {title}")
    at = loop.proc.node.clock.wall()
    receiver = _digest_of_key(name, identity)
    trace = saved_trace(is_delayed=False)
    id_ = _new_id(loop, lambda: encode_hashed((name, child, unmarked(request)), title))
    fields: dict[str, Any] = {"at": at, "receiver": receiver, "is_unhandled": True, "trace": trace}
    _add(loop, id_, title, work, then, on_error, **fields)


def _digest_of_key(horde: str, identity: bytes) -> bytes:
    # The module is left out, because its name depends on how the program was started.
    anywhere = renamed(identity, name_in(identity).partition(":")[2])
    return digest_of(encode_stored((horde, anywhere))) or b""


def cancel_task(id: str | None) -> bool:
    """Remove a saved task or timer of the current durable server.

    ``id`` is what ``start_task`` has returned, so keep that in the state::

        order.timer = horde.start_task(Order.close(), after=900)
        horde.cancel_task(order.timer)  # in a later request

    Neither ``then`` nor ``on_error`` is called. An attempt that is under way is killed after the
    save, but may already have had its effect. Returns False if there is no such task any more.

    Raises ``BadArgument``.
    """
    loop = _loop("cancel_task")
    if not (id is None or isinstance(id, str)):
        raise BadArgument(f"horde.cancel_task({shown(id):.80}); expected the result of start_task")
    is_removed = id is not None and loop.saved_tasks().schedule.remove(id) is not None
    loop.save_if_beside_callbacks()
    return is_removed


def task_id() -> str:
    """Return the id of the saved task that calls this, which is the same in all of its attempts.

    Give the id to other services as an idempotency key. A key that you make from your own data,
    such as the number of an order, is safer still, because it also covers a second task for the
    same order.

    If ``then``, ``on_error``, a timer or a request from ``tell`` has started the task, the id even
    survives the restore of an earlier backup. Other tasks have random ids.

    Raises ``BadArgument`` outside a saved task.
    """
    if (id_ := TASK_ID.get()) is None:
        raise BadArgument("horde.task_id works only in a function that horde.start_task runs")
    return id_


def after_save[**P](
    function: CalledForEffect[Callable[P, object]], *args: P.args, **keywords: P.kwargs
) -> None:
    """Call a function once the changes of the current callback are saved, and not if they are lost.

    A broadcast in a callback goes out at once, so it could announce a change that a crash then
    loses. Write this instead::

        horde.after_save(pubsub.broadcast, "news", "orders", order.status)

    The function runs at most once, so use ``start_task`` for an effect that must survive a kill. It
    runs in the server's process, before the reply, so it should be quick. It may be ``async def``,
    and must not change the server. Its arguments are copied now, and an exception from it is
    logged.

    ``after_save`` itself returns at once, and needs the same kind of horde as ``start_task``.
    Raises ``BadArgument``.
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
        text = "a function of horde.after_save has failed in %s"
        LOG.error(text, loop.local.title, exc_info=error)
    if loop.life.books is not loop.life.gate.saved_books or loop.life.effects:
        loop.saved_tasks().notify()


def _loop(function: str) -> DurableLoop:
    me = current_or_none()
    loop: object = me and me.server
    if not isinstance(loop, KeyLoop):
        raise BadArgument(
            f"horde.{function} works only in a callback of a server in a horde with store="
        )
    if (why := _why_unsaved(loop.child[0], loop.horde)) is not None:
        raise BadArgument(f"horde.{function} does not work in {loop.local.title}: {why}")
    if loop.life.ending is not None:
        raise BadArgument(f"horde.{function} comes too late in terminate: the last save is over")
    assert isinstance(loop, DurableLoop)
    return loop


def _why_unsaved(cls: type, horde: LocalHorde | None) -> str | None:
    """Return why a class's servers can save neither tasks nor receipts, or None if they may.

    ``horde`` is None if this node does not run the horde, whose options are then unknown.
    """
    if has_callbacks(cls):
        return "its class has save_state, so otpy cannot save anything beside its state"
    if horde is not None and horde.key_options.table is None:
        return "its horde has no store=, so nothing is saved"
    if horde is not None and horde.key_options.save_interval is not None:
        return "its horde has a save_interval, so a change can be lost after its reply"
    return None


def _new_id(loop: DurableLoop, encode_work: Callable[[], bytes]) -> str:
    if loop.ids is None:
        return str(UUID(int=loop.proc.node.entropy.getrandbits(128), version=4))
    key = _digest_of_key(loop.horde.name, loop.table.identity)
    work = encode_work()
    while (id_ := loop.ids.next(key, work)) in loop.life.books.tasks:
        pass  # a new task must never replace one that the key still has
    return id_


def _add(
    loop: DurableLoop, id_: str, name: str, work: bytes, then: Any, on_error: Any, **more: Any
) -> str:
    cls = type_of(loop.module)
    methods = saved_method(cls, "then", then), saved_method(cls, "on_error", on_error)
    return _save(loop, Task(id_, sendable(name)[:MAX_NAME], work, *methods, **more))


def _save(loop: DurableLoop, task: Task) -> str:
    if loop.life.counts_changes and not loop.saved_tasks().schedule.add(task):
        raise TooManyTasks(
            f"{loop.local.title} cannot save {task.name}: a server can have {MAX_TASKS:,} tasks "
            f"with {MAX_BYTES:,} bytes in all. Spread the work over more keys, or pass smaller "
            "arguments"
        )
    loop.save_if_beside_callbacks()
    return task.id
