"""The tree in a worker process of a web server.

WSGI has no lifespan, and Django does not take part in that of ASGI. So the tree starts when a
server has Django load its middleware, which no other command does. The callers on the stack tell
whether this process will serve:

| the application is loaded by                         | the tree starts                  |
|------------------------------------------------------|----------------------------------|
| a worker of one of the ``SERVERS``                   | at once                          |
| the master of ``gunicorn --preload``                 | in each worker, after its setup  |
| something else, such as uWSGI, a shell or a command  | with the first real request      |
| a test                                               | never                            |

It stops when the interpreter begins to exit. A server that would end by SIGTERM stops it first.
A SIGHUP that would kill the worker is turned into SIGTERM.
"""

import asyncio
import os
import signal
import sys
import threading
import traceback
from collections.abc import Iterator
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from types import FrameType
from typing import Any

from django import db
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.core.signals import request_started

from otpy import asgi
from otpy.asgi._server_exit import FAILURE
from otpy.django._settings import EXAMPLE, Settings, is_testing, read_settings
from otpy.runtime._terminal import stop_on_hangup
from otpy.runtime.handlers import HANDLERS_TIMEOUT
from otpy.runtime.logger import LOG_THREAD, logger

LOG = logger("otpy.django")
SERVERS = (
    *("gunicorn.workers.", "uvicorn.", "hypercorn.asyncio.", "hypercorn.trio.", "granian."),
    *("daphne.", "waitress.", "django.core.management.commands.runserver."),
)
SPARE_TIME = 3.0  # seconds beyond SHUTDOWN for which the exit waits for the tree


class Worker:
    """This process, which may turn out to be a worker."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._tree: Tree | None = None
        self._is_waiting = False

    @property
    def has_node(self) -> bool:
        """True if this process is a worker whose tree has been started."""
        return self._tree is not None

    def application_loaded(self) -> None:
        """Start the tree if this is a worker of a known server, or else prepare for it."""
        if is_testing():
            return
        if any(f"{_module(frame)}.".startswith(SERVERS) for frame in _callers()):
            self.start()
        elif not self._is_waiting:
            self._is_waiting = True
            os.register_at_fork(after_in_child=self._forked)
            request_started.connect(self._request_started)

    def _forked(self) -> None:
        for frame in _callers():
            if (_module(frame), frame.f_code.co_name) == ("gunicorn.arbiter", "spawn_worker"):
                config = frame.f_locals["worker"].cfg
                config.set("post_worker_init", self._after(config.post_worker_init))

    def _after(self, hook: Any) -> Any:
        def post_worker_init(worker: object) -> None:
            hook(worker)
            self.start()

        return post_worker_init

    def _request_started(self, sender: Any, **_: object) -> None:
        is_real = isinstance(sender, type) and issubclass(sender, (WSGIHandler, ASGIHandler))
        if self._tree is None and is_real and not is_testing():
            self.start()

    def start(self) -> None:
        """Start the tree unless it runs, and return when it is up. Raises what its start raises."""
        with self._lock:
            if self._tree is not None:
                return
            settings = read_settings()
            if settings.children is None:
                LOG.warning("otpy runs nothing, because the settings have no %s", EXAMPLE)
                self._tree = Tree(settings)
                return
            tree = Tree(settings)
            tree.start()
            self._tree = tree
            # At ``atexit`` it would be too late for new threads, and forked workers skip that.
            # This runs before the handler of the executors, which the start has registered.
            threading._register_atexit(tree.stop)  # type: ignore[attr-defined]
            _stop_before_sigterm(tree)
            stop_on_hangup(lambda: signal.raise_signal(signal.SIGTERM))


class Tree:
    """A tree that runs as under ``asgi.running``, on a thread with an event loop of its own."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.has_failed = False  # whether it has ended by itself
        self._pid = os.getpid()
        self._started: Future[None] = Future()
        self._stopping: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, name="otpy-django", daemon=True)

    def start(self) -> None:
        """Start the node and the tree, and wait until they are up."""
        self._thread.start()
        self._started.result()

    def stop(self) -> None:
        """Stop the tree and the node, and wait for that."""
        if os.getpid() == self._pid:  # a forked child has no such thread
            with suppress(InvalidStateError):
                self._stopping.set_result(None)
            self._thread.join(self.settings.shutdown + SPARE_TIME)

    def _run(self) -> None:
        try:
            try:
                children: Any = self.settings.tree() if self.settings.in_workers else []
            finally:
                db.connections.close_all()  # the function that returns them may have used one
            asyncio.run(self._serve(children))
        except BaseException as error:
            if self._started.done():
                raise
            self._started.set_exception(error)

    async def _serve(self, children: Any) -> None:
        node, shutdown = asgi.worker_node(**self.settings.node), self.settings.shutdown
        flags: Any = {} if isinstance(children, type) else {"strategy": "one_for_one"}
        async with asgi.running(children, node=node, shutdown=shutdown, on_end=self._end, **flags):
            self._started.set_result(None)
            await asyncio.wrap_future(self._stopping)

    def _end(self, reason: Any) -> None:
        self.has_failed = True
        asgi.end_server(reason)


def _stop_before_sigterm(tree: Tree) -> None:
    """Stop the tree also if SIGTERM ends the process, which skips every exit handler.

    uvicorn raises the signal again after its last request, with the handler that it has found.
    """

    def terminate(number: int, _frame: object) -> None:
        signal.signal(number, signal.SIG_DFL)
        tree.stop()
        LOG_THREAD.settle(HANDLERS_TIMEOUT)
        if tree.has_failed:
            os._exit(FAILURE)
        signal.raise_signal(number)

    handler = signal.getsignal(signal.SIGTERM)
    server: Any = getattr(handler, "__self__", None)
    if handler is signal.SIG_DFL and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, terminate)
    elif any(kind.__module__ == "uvicorn.server" for kind in type(server).__mro__):
        shutdown = server.shutdown  # it has looked for a handler already

        async def shutdown_with_tree(*args: Any, **options: Any) -> None:
            await shutdown(*args, **options)
            await asyncio.to_thread(tree.stop)

        server.shutdown = shutdown_with_tree


def _callers() -> Iterator[FrameType]:
    return (frame for frame, _ in traceback.walk_stack(sys._getframe()))


def _module(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))
