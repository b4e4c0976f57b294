"""Run your servers inside an ASGI application, or any other asyncio program.

You list the servers as *children*, and otpy starts them under a supervisor. The supervisor and its
children are the *tree*. It starts before the first request, and stops gracefully after the last.
FastAPI and Starlette take the tree as their lifespan::

    app = FastAPI(lifespan=asgi.lifespan([Counter], node="web"))

    @app.get("/next")
    async def next_number() -> int:
        return await aio.call(Global("counter"), Counter.next_number())

For another ASGI framework, wrap the application in ``Lifespan``. Without a web server, use
``running``. To give the workers' nodes an address, a port or other options, use ``worker_node``.
"""

import asyncio
import os
import signal
import sys
import threading
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Generator,
    Mapping,
    MutableMapping,
)
from contextlib import (
    AbstractAsyncContextManager,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from traceback import walk_stack
from typing import Any, Unpack

from otpy import process
from otpy import supervisor as plain
from otpy._distribution._listing import CLUSTER_VARIABLE, STOP_ASKED, cluster_options
from otpy._host import LEAST_STEP_TIME, WebHost
from otpy._inspection.overview import why_gave_up
from otpy._runtime._current import TASK_PROCESS, current_in_task
from otpy._runtime._default import check_node, default_or_none, set_default_node
from otpy._runtime.arguments import check_function, check_seconds
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.problems import REPEATS
from otpy._runtime.reports import shown_reason
from otpy._runtime.tasks import run_sync
from otpy._system import clocks
from otpy._system.signals import existing
from otpy._system.terminal import stop_on_hangup
from otpy.aio import _run, _wrap, receive, supervisor
from otpy.asgi._layers import InnerLayer, is_inner_layer, is_layer, is_same_layer
from otpy.asgi._server_exit import ServerExit
from otpy.asgi._worker_node import Starter, check_no_cluster, worker_node
from otpy.terms.errors import (
    BadArgument,
    ProcessExit,
)
from otpy.terms.messages import Exit
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.texts import shown, text_of
from otpy.terms.values import Seconds, all_in_seconds

LOG = logger("otpy.asgi")
# For ``on_end``: why the tree gave up. Its exit reason is only "shutdown".
_CAUSE: ContextVar[str | None] = ContextVar("otpy_asgi_cause", default=None)
_EXIT: ContextVar[ServerExit | None] = ContextVar("otpy_asgi_exit", default=None)
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[MutableMapping[str, Any], Receive, Send], Awaitable[None]]
Children = list[Any] | tuple[Any, ...] | type[plain.Supervisor]


def end_server(reason: Any) -> None:
    """Stop the web server gracefully, with exit code 1.

    This is the default ``on_end``, which otpy calls when the supervisor of your children has ended
    by itself. With several workers, uvicorn, gunicorn and hypercorn replace the worker, whereas
    granian exits. Without a web server, the program exits, or gets SIGTERM if it handles that
    signal.
    """
    cause = _CAUSE.get() or shown_reason(reason)
    LOG.critical("the supervision tree ended: %s; the server stops", cause)
    (_EXIT.get() or ServerExit()).begin()


class Flags(plain.FlagOptions, total=False):
    """The keywords of ``supervisor.start_link``."""

    name: str | type | Global | Via | None
    green: bool


class Options(Flags, total=False):
    """The options of ``running``, by keyword."""

    node: Node | str | Starter | None
    shutdown: Seconds
    on_end: Callable[[Any], None]


def running(
    children: Children,
    arg: Any = None,
    *,
    node: Node | str | Starter | None = None,
    shutdown: Seconds = 10.0,
    on_end: Callable[[Any], None] = end_server,
    **flags: Unpack[Flags],
) -> AbstractAsyncContextManager[Node]:
    """Run ``children`` under a supervisor for the length of an ``async with`` block.

    ::

        async with asgi.running([Fetcher]) as node:
            await aio.call("fetcher", Fetcher.get(url))

    ``children``, ``arg`` and ``flags`` are passed to ``supervisor.start_link``. Async servers run
    on your own event loop. While the block runs, your asyncio task is a process of the node. The
    node is also the program's default node, so other tasks and threads find its servers by name.

    The block installs no handler for SIGTERM, so that signal ends your program without a graceful
    stop. For a service, use ``otpy.run``.

    ``node`` says on which node the children run:

    - A name, such as "web", starts a node that joins a cluster. That is the cluster of
      ``OTPY_CLUSTER`` if the variable is set, and otherwise your nodes on this machine. To pass
      further options, write ``worker_node("web", ...)`` in place of the name.
    - A function is called on another thread, and must return a started node. That node stops after
      the children.
    - A ``Node`` of yours, which may be in a cluster, keeps running after the block.
    - None starts a node that belongs to no cluster. But if your asyncio task already is a process,
      or was started by an async process, the children run on that process's node.

    ``shutdown`` is the time in seconds for the whole stop, 10 by default. It covers the application
    that ``Lifespan`` wraps, then the children, and then the node. otpy kills a child that is late.

    ``on_end(reason)`` is called if the supervisor ends by itself, for example because a child keeps
    crashing. The default, ``end_server``, stops the web server with a failure, so that your
    platform can restart it.

    Raises ``BadArgument``. Entering the block raises what ``supervisor.start_link`` raises.
    """
    tree = _Tree(children, arg, node=node, shutdown=shutdown, on_end=on_end, **flags)
    return tree.running(WebHost(tree.shutdown, LOG))


class _Tree:
    def __init__(self, children: Children, arg: Any, **flags: Any) -> None:
        self.shutdown = check_seconds("shutdown", flags.pop("shutdown", 10.0))
        self.on_end: Callable[[Any], None] = flags.pop("on_end", end_server)
        check_function("on_end", self.on_end)
        node: Node | str | Starter | None = flags.pop("node", None)
        starter: Starter | None = None
        if isinstance(node, str):
            node = worker_node(node)
        if callable(node):
            starter, node = node, None
        elif node is not None:
            check_node("asgi", node)
        check_no_cluster(flags)
        unknown = sorted(set(flags) - Flags.__annotations__.keys())
        if unknown:
            *most, last = Options.__annotations__
            raise BadArgument(
                f"asgi: the option {shown(unknown[0])}; expected {', '.join(most)} or {last}"
            )
        self.node = node
        self.starter = starter
        self._start = partial(supervisor.start_link, children, arg, **all_in_seconds(flags))

    @asynccontextmanager
    async def running(self, host: WebHost) -> AsyncGenerator[Node]:
        """Run the tree while the block runs."""
        near = self.node
        if self.starter is not None:
            node = await _started(self.starter)
        else:
            near = _node_here() if near is None else near
            node = Node() if near is None else near
            if near is None and CLUSTER_VARIABLE in os.environ and cluster_options({}):
                LOG.warning(
                    "OTPY_CLUSTER is set, but this tree is in no cluster; to join it, write "
                    'asgi.lifespan(children, node="web")'
                )
        node.start()
        outer, default = node.outer_loop, default_or_none()
        node.outer_loop = outer or asyncio.get_running_loop()
        set_default_node(node)
        exit_ = ServerExit()
        if callable(signal.getsignal(signal.SIGTERM)):  # the server stops gracefully on it
            stop_on_hangup(partial(signal.raise_signal, signal.SIGTERM))
        try:
            async with _process_of(node):
                begun: asyncio.Future[Pid] = asyncio.get_running_loop().create_future()
                begin = partial(self._start, node=node)
                keeper = asyncio.create_task(_keep(node, begin, begun, self.on_end, exit_))
                try:
                    host.note_start(await begun)
                    async with _stopping_after(host, node, keeper, with_node=near is None):
                        yield node
                finally:
                    keeper.cancel()
                    await asyncio.wait({keeper}, timeout=LEAST_STEP_TIME)
        finally:
            _restore_default(node, default)
            if near is None:
                await _stop_node(host, node)
            else:
                node.outer_loop = outer  # the node may outlive this loop
            exit_.tree_stopped()


async def _started(starter: Starter) -> Node:
    """Return the node that ``starter`` starts. Stop it if the task is cancelled meanwhile."""
    stop_asked = threading.Event()

    def start() -> Node:
        # No reset is needed, because this thread has its own copy of the context.
        STOP_ASKED.set(stop_asked)
        return starter()

    starting = asyncio.ensure_future(asyncio.to_thread(start))
    notify = partial(asyncio.get_running_loop().call_soon_threadsafe, stop_asked.set)
    try:
        with _at_stop_signals(notify):
            return await asyncio.shield(starting)
    except asyncio.CancelledError:
        stop_asked.set()
        with suppress(Exception):  # a start that fails leaves no node
            await _stop_node(WebHost(LEAST_STEP_TIME, LOG), await starting)
        raise


# The stop runs on another thread, because async processes can end only while the event loop runs.
_stop_node = _wrap.on_thread(WebHost.stop_node)


def _node_here() -> Node | None:
    """Return the node of the current process; None without one, or if otpy made it implicitly."""
    me = current_in_task()
    return None if me is None or getattr(me, "implicit", False) else me.node


@asynccontextmanager
async def _process_of(node: Node, is_new: bool = False) -> AsyncGenerator[None]:
    """Make the task a process of ``node`` while the block runs, even if it is one elsewhere."""
    me = TASK_PROCESS.get()
    if me is not None and me.node is node and me.alive and not is_new:
        async with _run.process(node):
            yield
        return
    token = TASK_PROCESS.set(None)
    try:
        async with _run.process(node):
            yield
    finally:
        TASK_PROCESS.reset(token)


@asynccontextmanager
async def _stopping_after(
    host: WebHost, node: Node, keeper: asyncio.Task[None], with_node: bool
) -> AsyncGenerator[None]:
    """Stop the supervision tree after the block.

    As soon as the server gets the signal to stop, the tree takes over no more work. This matters
    because all workers get that signal, and each first finishes its requests. The worker that holds
    a global name may therefore end long before the others.
    """
    has_failed = True

    def drain() -> None:
        try:
            if not has_failed:
                host.await_successor(node)
        finally:
            keeper.cancel()  # from now on, the end of the tree does not count as a failure

    if node.router is not None:
        host.pause_takeovers(node)
    try:
        loop = asyncio.get_running_loop()
        with _at_stop_signals(lambda: loop.call_soon_threadsafe(host.leave, node)):
            yield
        has_failed = False
    finally:
        try:
            # The stop runs as a new process, because the block may have linked the old process to
            # others, whose crash would interrupt the stop.
            async with _process_of(node, is_new=True):
                await run_sync(host.stop_tree, node, drain, with_node)
        except ProcessExit:
            node.check()  # if the node has stopped meanwhile, raise ``NodeStopped`` instead
            raise


@contextmanager
def _at_stop_signals(notify: Callable[[], object]) -> Generator[None]:
    """Call ``notify`` on SIGTERM and SIGINT while the block runs, before the server's handlers."""
    handlers: dict[int, tuple[Any, Any]] = {}
    running = True

    def chained(before: Callable[[int, Any], object]) -> Callable[[int, Any], object]:
        def handle(number: int, frame: Any) -> object:
            if running:  # a handler that was set later may still call this one
                notify()
            return before(number, frame)

        return handle

    if threading.current_thread() is threading.main_thread():  # signals are handled only there
        for number in existing("SIGTERM", "SIGINT", "SIGBREAK"):
            before = signal.getsignal(number)
            if callable(before):
                handlers[number] = (chained(before), before)
                signal.signal(number, handlers[number][0])
    try:
        yield
    finally:
        running = False
        for handled, (own, before) in handlers.items():
            if signal.getsignal(handled) is own:
                signal.signal(handled, before)


def _restore_default(node: Node, before: Node | None) -> None:
    # Trees may end in any order, so a node that became the default later stays the default.
    if default_or_none() is node:
        stopped = before is None or before.state != "running"
        set_default_node(None if stopped else before)


async def _keep(
    node: Node,
    begin: Callable[[], Awaitable[Pid]],
    begun: asyncio.Future[Pid],
    on_end: Callable[[Any], None],
    exit_: ServerExit,
) -> None:
    """Start the tree, and call ``on_end`` if it ends by itself.

    This task is a process of its own that is linked to the tree from the start. So it notices
    every end of the tree, and none interrupts the lifespan.
    """
    async with _run.process(node):
        process.flag(trap_exit=True)
        try:
            top_supervisor = await begin()
        except BaseException as error:  # noqa: BLE001 - whatever it is, ``running`` raises it
            if not begun.done():
                begun.set_exception(error)
            return
        if begun.done():
            return  # ``running`` was cancelled, so the tree ends with this process
        begun.set_result(top_supervisor)
        try:
            end: Exit = await receive(Exit, where=lambda one: one.pid == top_supervisor)
        finally:
            # The tree is stopped gracefully, not by the end of this process.
            process.unlink(top_supervisor)
        _CAUSE.set(why_gave_up(node, top_supervisor))
        _EXIT.set(exit_)
        on_end(end.reason)


def lifespan(
    children: Children, arg: Any = None, **options: Unpack[Options]
) -> Callable[[Any], AbstractAsyncContextManager[dict[str, Any]]]:
    """Return a ``lifespan=`` that runs ``children`` in a FastAPI or Starlette application.

    ::

        app = FastAPI(lifespan=asgi.lifespan(children, node="web"))

    Each worker of the web server starts the children under a supervisor before its first request.
    If they cannot start, the worker does not start either. After the worker's last request, they
    stop in reverse order. Your handlers can call the children by name, and find the node itself in
    ``request.state.otpy_node``.

    The options are those of ``running``. With ``node="web"``, the workers form a cluster, in which
    a child with a ``Global`` name runs only once. Without ``node``, each worker runs alone, even if
    ``OTPY_CLUSTER`` is set.

    The web server must run the lifespan. Daphne and ``uvicorn --lifespan off`` do not, so your
    children would never start there.

    When you reload gunicorn with ``kill -HUP`` on Linux, an old worker keeps its jobs until a new
    worker has imported the application, for at most half of ``shutdown``.

    Raises ``BadArgument`` for an unknown or invalid option.
    """
    tree = _Tree(children, arg, **options)

    @asynccontextmanager
    async def span(_app: Any) -> AsyncGenerator[dict[str, Any]]:
        async with tree.running(WebHost(tree.shutdown, LOG)) as node:
            yield {"otpy_node": node}

    return span


class Lifespan:
    """Wraps any ASGI application, and runs ``children`` during its lifespan.

    ::

        app = asgi.Lifespan(app, children, node="web")

    This works like ``lifespan``, and takes the options of ``running``. Use it for a framework that
    has no ``lifespan=``.

    The wrapped application's lifespan starts after the children and stops before them, so it can
    call them. If the children depend on your application's start-up instead, for example on a
    migration, use ``running`` inside your own lifespan.

    You can read, set and delete the application's public attributes through the wrapper. For
    example, ``app.dependency_overrides = {}`` in a test reaches FastAPI, and
    ``app.app = Auth(app.app)`` adds a middleware behind the outermost one.

    A value stays on the wrapper if the application lacks the attribute or has it read-only, or if
    your subclass defines the name or assigns it first. So does a value that is an inner layer
    already, as in ``app.app = api``, because requests would otherwise skip the layers in between.

    If the web server runs no lifespan, the children do not start. The wrapper then logs an error.

    Raises ``BadArgument``.
    """

    # For each deleted name, whether it was the application's. ``mock.patch`` and ``monkeypatch``
    # restore a deleted attribute by setting it, and the value must return to the same object.
    _was_of_app: Mapping[str, bool] = {}
    # The layers that assignments have replaced. A test may put one back, to remove its own layer.
    _replaced: tuple[object, ...] = ()
    # The inner layers that assignments have left on the wrapper, by name.
    _kept_layers: Mapping[str, InnerLayer] = {}

    def __init__(
        self, app: App, children: Children, arg: Any = None, **options: Unpack[Options]
    ) -> None:
        check_function("Lifespan", app)
        self._app = app
        self._tree = _Tree(children, arg, **options)
        self._next_complaint = 0.0  # about a request without a lifespan; never, once there is one
        self._interval = REPEATS.first

    def __getattr__(self, name: str) -> Any:
        if self._is_of_app(name):
            if type(self.__dict__) is dict:  # not in ``__init__``, which a copy does not run
                self.__dict__ = _Attributes(self)
            return getattr(self._app, name)
        # A subclass may have a further base with ``__getattr__``. Else this raises the usual error.
        return getattr(super(), "__getattr__", super().__getattribute__)(name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name in self._kept_layers:
            self._replace_inner_layer(name, value)
            return
        is_of_app = self._is_of_app(name) and not _is_called_by_subclass(type(self))
        if not (is_of_app and self._set_on_app(name, value)):
            super().__setattr__(name, value)

    def _set_on_app(self, name: str, value: Any) -> bool:
        """Set an attribute of the application, unless that is read-only or would lose a layer."""
        old = getattr(self._app, name, None)
        if is_layer(old) and is_layer(value):
            if value is self._app:
                return False
            is_undo = any(is_same_layer(value, one) for one in self._replaced)
            if not is_undo and is_inner_layer(value, old):
                self._kept_layers = {**self._kept_layers, name: InnerLayer(self._app, name, value)}
                return False
            self._replaced = (*self._replaced, old)
        try:
            setattr(self._app, name, value)
        except AttributeError:
            return False
        return True

    def _replace_inner_layer(self, name: str, value: Any) -> None:
        """Put a value in place of the inner layer that the wrapper has kept under this name."""
        kept = self._kept_layers[name]
        if kept.replace(value):
            super().__setattr__(name, value)
            return
        outer = getattr(self._app, name, None)
        is_safe = is_inner_layer(outer, value) or is_inner_layer(value, outer)
        if not (is_safe or is_same_layer(value, outer)):
            raise BadArgument(
                f"Lifespan.{name} was set to an inner layer, so after this assignment requests "
                f"would skip {shown(outer)}. Add your middleware before you assign the inner layer"
            )
        delattr(self, name)
        setattr(self, name, value)

    def __delattr__(self, name: str) -> None:
        is_of_app = self._is_of_app(name) and not _is_called_by_subclass(type(self))
        if is_of_app:
            delattr(self._app, name)
        else:
            super().__delattr__(name)
        others = dict(self._kept_layers)
        if (kept := others.pop(name, None)) is not None:
            kept.replace(kept.layer)  # a patch that ends must leave no layer behind
            self._kept_layers = others
        self._was_of_app = {**self._was_of_app, name: is_of_app or kept is not None}

    def _is_of_app(self, name: str) -> bool:
        """Return whether a name is a public attribute of the application and not the wrapper's."""
        if name.startswith("_") or any(name in vars(one) for one in (self, *type(self).__mro__)):
            return False
        app = getattr(self, "_app", None)  # a subclass may set attributes before ``__init__`` runs
        return self._was_of_app.get(name, hasattr(app, name))

    def _complain(self) -> None:
        """Log that requests arrive without a lifespan: at the first one, then ever more rarely."""
        self._next_complaint = clocks.monotonic() + self._interval
        self._interval = REPEATS.after(self._interval)
        program = Path(sys.argv[0] if sys.argv else "")
        LOG.error(
            "the supervision tree does not run, because the server (%s) has sent a request but no "
            "lifespan event. Daphne has no lifespan, uvicorn has none with --lifespan off, and a "
            "mounted application gets none: wrap the outermost application in asgi.Lifespan, and "
            "serve it with uvicorn, hypercorn or granian",
            program.parent.name if program.stem == "__main__" else program.name,
        )

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        if scope["type"] != "lifespan":
            if clocks.monotonic() >= self._next_complaint:
                self._complain()
            await self._app(scope, receive, send)
            return
        self._next_complaint = float("inf")
        await receive()
        phase = "startup"
        host = WebHost(self._tree.shutdown, LOG)
        try:
            async with self._tree.running(host) as node:
                if "state" in scope:
                    scope["state"]["otpy_node"] = node
                with closing(_Inner(self._app, scope)) as inner:
                    answer = await inner.ask("lifespan.startup")
                    if answer["type"] == "lifespan.startup.complete":
                        phase = "shutdown"
                        await send(answer)
                        await receive()
                        answer = await inner.ask("lifespan.shutdown", host)
        except Exception as error:  # whatever it is, the server must be notified
            LOG.exception("the application failed in its %s", phase)
            answer = {"type": f"lifespan.{phase}.failed", "message": text_of(error)}
        # Sent only after the tree has stopped, because the server may then end the program.
        await send(answer)


# Relies on internals of pytest: ``monkeypatch.setattr`` reads ``__dict__.get``. If that changes,
# undoing a patch may delete the attribute. Check with tests/asgi/test_wrapper_attributes.py.
class _Attributes(dict[str, Any]):
    """The ``__dict__`` of a ``Lifespan``, whose ``get`` also finds the application's attributes.

    So does ``[]``, which ``mock.patch`` uses to find the value that it must restore.
    """

    def __init__(self, wrapper: Lifespan) -> None:
        super().__init__(vars(wrapper))
        self._wrapper = wrapper

    def get(self, name: str, default: Any = None, /) -> Any:
        if self._wrapper._is_of_app(name):
            return getattr(self._wrapper, name, default)
        return super().get(name, default)

    def __missing__(self, name: str) -> Any:
        if self._wrapper._is_of_app(name):
            return getattr(self._wrapper._app, "__dict__", {})[name]
        raise KeyError(name)


def _is_called_by_subclass(kind: type[Lifespan]) -> bool:
    """Return whether a method of a subclass of ``Lifespan``, or of its mixins, is on the stack.

    Only the caller distinguishes a subclass's ``self.state = ...``, which must not replace the
    application's state, from a test's ``app.state = ...``, which must.
    """
    classes = [one for one in kind.__mro__ if one not in Lifespan.__mro__]
    return any(
        frame.f_code.co_qualname.startswith(f"{one.__qualname__}.")
        and frame.f_globals.get("__name__") == one.__module__
        for one in classes
        for frame, _ in walk_stack(sys._getframe())
    )


class _Inner:
    def __init__(self, app: App, scope: MutableMapping[str, Any]) -> None:
        self._in: asyncio.Queue[Message] = asyncio.Queue()
        self._out: asyncio.Queue[Message] = asyncio.Queue()
        self._answered = False
        self._task = asyncio.ensure_future(self._run(app, scope))

    async def _run(self, app: App, scope: MutableMapping[str, Any]) -> BaseException | None:
        try:
            await app(scope, self._in.get, self._send)
        except (Exception, ProcessExit) as error:  # whatever it is, the application has ended
            if self._answered:
                LOG.exception("the inner application failed in its lifespan")
                return error
            # By the ASGI specification this means that the application has no lifespan.
            LOG.debug("the inner application has no lifespan: %r", error)
        return None

    async def _send(self, message: Message) -> None:
        self._answered = True
        await self._out.put(message)

    async def ask(self, what: str, host: WebHost | None = None) -> Message:
        """Send a lifespan event to the application; return its answer, or one in its place."""
        await self._in.put({"type": what})
        answer = asyncio.create_task(self._out.get())
        try:
            await asyncio.wait(
                {answer, self._task},
                timeout=None if host is None else host.time_left(),
                return_when=asyncio.FIRST_COMPLETED,
            )
            if answer.done():
                return answer.result()
        finally:
            answer.cancel()
        if self._task.done() and not self._task.cancelled():
            error = self._task.result()
            if error is None:
                # An application without a lifespan may raise or return.
                return {"type": f"{what}.complete"}
            return {"type": f"{what}.failed", "message": text_of(error) or shown(error)}
        text = "the inner application was cancelled"
        if host is not None and not self._task.done():
            text = f"the inner application did not stop within {host.shutdown} s; it is cancelled"
        LOG.error(text)
        return {"type": f"{what}.failed", "message": text}

    def close(self) -> None:
        self._task.cancel()


__all__ = ["Lifespan", "end_server", "lifespan", "running", "worker_node"]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
