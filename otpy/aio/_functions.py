"""The functions of ``aio`` that are more than a wrapper.

``call`` and ``receive`` are called most. They avoid the greenlet of ``run_sync``, which would
double the cost of a ``receive``.
"""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, NoReturn, overload

from otpy import gen_server, gen_statem
from otpy._behaviours import _calls
from otpy._behaviours._calls import call_exit
from otpy._behaviours._requests import Request, Untyped
from otpy._behaviours._start import entered, entered_server
from otpy._behaviours.isolation import marked
from otpy._behaviours.results import UNSET
from otpy._runtime._default import check_node
from otpy._runtime._loop_timers import call_later
from otpy._runtime.arguments import check_function, check_number, check_timeout, check_wanted
from otpy._runtime.node import Node
from otpy._runtime.process_state import NO_REPLY, RECEIVE, REPLY, Call, From
from otpy._runtime.tasks import TaskProcess, await_step, required_loop, run_sync
from otpy._runtime.threads import NOTHING, LockedProcess, put_from
from otpy._runtime.traces import TRACING
from otpy._runtime.waiting import no_message, scan
from otpy._system.clocks import LONGEST_WAIT
from otpy.aio._run import own_process, persistent_process, process, receiver
from otpy.gen_server import GenServer
from otpy.gen_statem import Actions, GenStatem, Ok
from otpy.gen_statem._loop import StatemLoop
from otpy.process import Dest
from otpy.task import Task
from otpy.task import _process as _task
from otpy.terms.errors import BadArgument, CallExit, NotSendable, WouldBlockLoop, with_request
from otpy.terms.handover import Failure, Proof
from otpy.terms.pid import Pid
from otpy.terms.values import Seconds, in_seconds, type_of


@overload
async def call[T](
    server: Dest,
    request: Request[T],
    timeout: Seconds | None = 5.0,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> T: ...
@overload
async def call(
    server: Dest,
    request: Untyped,
    timeout: Seconds | None = 5.0,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any: ...
async def call(
    server: Dest,
    request: Any,
    timeout: Seconds | None = 5.0,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any:
    """Send a request, wait for the reply and return it, as ``gen_server.call`` does.

    Raises ``CallTimeout`` after ``timeout``, and ``CallExit`` if the server is missing or ends.
    With ``wait=True`` the call waits through a restart or a hand-over. ``node`` is the node from
    which a task without a process calls.
    """
    timeout = 5.0 if timeout == 5.0 else check_timeout(timeout)
    me = own_process()
    if me is None or node is not None:
        async with process(node):  # the task is a process now
            return await call(server, request, timeout, wait)
    if TRACING.tracer is not None or (wait and type_of(wait) is not Proof):
        return await run_sync(gen_server.call, server, request, timeout, wait)
    try:
        dest = server if type(server) is Pid else _calls.resolve(me, server, request, timeout, wait)
    except WouldBlockLoop:  # the registry of a ``Via`` name waits for its answer
        dest = await run_sync(_calls.resolve, me, server, request, timeout, wait)
    here = me.node
    target = here.procs.get(dest)  # type: ignore[arg-type]  # an At is simply not found
    if target is me:
        raise _calls.unsent("calling_self", server, request, timeout, wait)
    sent = request
    if target is not None and target.limit is not None and target.limit.only_seals:
        try:
            sent = target.limit.sealed(me, request)
        except NotSendable, WouldBlockLoop:  # the request's ``__getstate__`` may need to wait
            sent = NOTHING
        if sent is NOTHING:
            return await run_sync(gen_server.call, server, request, timeout, wait)
    elif here.delivery.is_limited(dest) or (target is None and here.connections.busy):
        return await run_sync(gen_server.call, server, request, timeout, wait)  # the send may wait
    if isinstance(target, LockedProcess):  # as ``ask``, in less time
        tag = me.call_tag = me.tag_for(dest, wait) if wait else next(here.numbers)
        me.reply, me.call_to = NO_REPLY, (tag, dest)
        if not put_from(me, target, Call(From(me.pid, tag, target.pid), sent)):
            me.call_tag = 0
            raise _calls.unsent("noproc", server, request, timeout, wait)
    else:
        tag = me.ask(dest, "call", request, None, wait)
    deadline = None if timeout is None else here.clock.now() + timeout
    try:
        while me.reply is None:
            await me.wait(REPLY, deadline)
            if me.reply is None and deadline is not None and here.clock.now() >= deadline:
                deadline = _calls.time_out(me, dest, tag, server, request, timeout)
    except asyncio.CancelledError:
        _calls.interrupted(me, dest, tag)
        raise
    ok, value = me.reply
    me.reply = None
    if ok and type(value) is not Failure:
        return value
    try:
        raise call_exit(value, server, request, timeout)
    finally:
        del value  # it may hold the error, whose traceback has this frame


@overload
async def multi_call[T](
    name: str | type,
    request: Request[T],
    nodes: list[str] | None = None,
    timeout: Seconds | None = 5.0,
    *,
    node: Node | None = None,
) -> tuple[list[tuple[str, T]], list[str]]: ...
@overload
async def multi_call(
    name: str | type,
    request: Untyped,
    nodes: list[str] | None = None,
    timeout: Seconds | None = 5.0,
    *,
    node: Node | None = None,
) -> tuple[list[tuple[str, Any]], list[str]]: ...
async def multi_call(
    name: str | type,
    request: Any,
    nodes: list[str] | None = None,
    timeout: Seconds | None = 5.0,
    *,
    node: Node | None = None,
) -> tuple[list[tuple[str, Any]], list[str]]:
    """Call the server registered as ``name`` on each node, as ``gen_server.multi_call`` does.

    Returns ``([(node, reply), ...], [node without a reply, ...])``.
    """
    async with process(node):
        return await run_sync(gen_server.multi_call, name, request, nodes, timeout)


async def receive(
    *types: type, where: Callable[[Any], bool] | None = None, timeout: Seconds | None = None
) -> Any:
    """Wait for a message to ``self_pid()``, as ``process.receive``. Raises ``ReceiveTimeout``.

    Raises ``BadArgument`` for a bad ``types`` or ``where``, and in a task that is not a process
    itself, even if it acts for the process that started it. ``async with aio.attached()`` makes
    the task a process.
    """
    check_wanted(types, where)
    timeout = check_timeout(timeout)
    me = receiver()
    now = me.node.clock.now
    deadline = None if timeout is None else now() + timeout
    seen, waited = 0, False
    if me.mailbox and me.turn_is_over():
        await me.yield_async()
    while True:
        found, item, seen = scan(me, seen, types, where) if me.mailbox else (False, None, seen)
        if found:
            return item
        if deadline is not None and now() >= deadline:
            if not waited:
                await me.yield_async()
            raise no_message(types, timeout)
        await me.wait(RECEIVE, deadline, seen)
        waited = True


async def sending[**P, T](fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function that sends a message, and wait if the receiver has no room.

    In a coroutine, a plain send raises ``Busy`` if the receiver's mailbox is full, or if too much
    data is queued for the receiver's node. To wait instead, write::

        await aio.sending(gen_server.cast, server, request)

    This also works with ``process.send``, ``send_request``, ``horde.cast`` and
    ``pubsub.broadcast``. If you cancel the wait just as it ends, the message may still be sent.
    """
    check_function("aio.sending", fn)
    me = persistent_process()
    if me.turn_is_over():
        await me.yield_async()
    return await run_sync(fn, *args, **kwargs)


@overload
async def call_statem[T](
    server: Dest,
    request: Request[T],
    timeout: Seconds | None = None,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> T: ...
@overload
async def call_statem(
    server: Dest,
    request: Untyped,
    timeout: Seconds | None = None,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any: ...
async def call_statem(
    server: Dest,
    request: Any,
    timeout: Seconds | None = None,
    wait: bool = False,
    *,
    node: Node | None = None,
) -> Any:
    """Send a request, wait for the reply and return it, as ``gen_statem.call`` does.

    Raises ``CallTimeout`` or ``CallExit``.
    """
    timeout = in_seconds(timeout)
    try:
        return await call(server, request, timeout, wait, node=node)
    except CallExit as ended:
        raise with_request(ended, ("gen_statem", "call", (server, request, timeout))) from None


@overload
def async_[T](
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
    node: Node | None = ...,
) -> Task[T]: ...
@overload
def async_[T](
    fn: Callable[..., T],
    *args: Any,
    green: bool = ...,
    isolated: bool = ...,
    max_memory: int | None = ...,
    node: Node | None = ...,
) -> Task[T]: ...
def async_(
    fn: Callable[..., Any],
    *args: Any,
    green: bool = False,
    isolated: bool = False,
    max_memory: int | None = None,
    node: Node | None = None,
) -> Task[Any]:
    """Start ``fn(*args)`` as a task of this coroutine's process. ``await_`` returns its result."""
    check_function("task.async_", fn)
    me = persistent_process(node)
    fn = marked("task.async_", fn, green, isolated, max_memory)
    return _task.start_async(me, fn, args, green, _task.origin(me))


def completed[T](result: T, *, node: Node | None = None) -> Task[T]:
    """Return a task that has this result and no process."""
    return _task.completed(persistent_process(node), result)


async def wait_for_node(node: Node, /, timeout: Seconds | None = None) -> Any:
    """Do as ``node.wait(timeout)``. It takes no thread, because that could not be cancelled."""
    timeout = in_seconds(timeout)
    check_node("Node.wait", node)
    if timeout is not None:
        check_number("wait", timeout)
        timeout = min(timeout, LONGEST_WAIT)
    loop, stopped = required_loop(), asyncio.Event()

    def wake() -> None:
        with suppress(RuntimeError):  # the loop is closed, so no task waits any more
            loop.call_soon_threadsafe(stopped.set)

    timer = None if timeout is None else call_later(node, loop, timeout, stopped.set)
    try:
        with node.stopping.waking(wake):
            await stopped.wait()
    finally:
        if timer is not None:
            timer.cancel()
    return node.wait(0)


async def enter_loop(
    module: type[GenServer[Any]],
    state: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    continue_: Any = UNSET,
) -> NoReturn:
    """Do as ``gen_server.enter_loop``, in a process whose body is a coroutine."""
    timeout = in_seconds(timeout)
    me = _entering()
    loop = entered_server(me, module, state, name, timeout)
    if continue_ is not UNSET:
        await await_step(loop.go_on, continue_)
    await me.serve_async(loop)
    me.raise_dead()


async def enter_statem_loop[S, D](
    module: type[GenStatem[S, D]], state: S, data: D, *, name: Any = None, actions: Actions = ()
) -> NoReturn:
    """Do as ``gen_statem.enter_loop``, in a process whose body is a coroutine."""
    me = _entering()
    gen_statem._check_module(module)
    loop = entered(me, StatemLoop, module, name)
    loop.is_async = True  # a later callback module may have coroutines
    await await_step(loop.enter, Ok(state, data, actions))
    await me.serve_async(loop)
    me.raise_dead()


def _entering() -> TaskProcess:
    """Return the process that enters a loop. Raises ``BadArgument`` in a task that is not one."""
    me = own_process()
    if me is None:
        raise BadArgument("enter_loop: this task is not a process; start one with process.spawn")
    return me
