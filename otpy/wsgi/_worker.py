"""When a process starts and stops the tree of its web application.

WSGI has no lifespan, so the callers on the stack tell whether this process will serve:

| the application is loaded by                         | the tree starts                  |
|------------------------------------------------------|----------------------------------|
| a worker of gunicorn, or its master (``--preload``)  | when each worker boots           |
| one of the ``SERVERS``, or ``flask run``             | at once                          |
| something else, such as uWSGI, a shell or a command  | with the first real request      |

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
from importlib import import_module
from types import FrameType
from typing import Any

from otpy._runtime._current import why_no_threads
from otpy._runtime._default import default_or_none, provide_default_node
from otpy._runtime._mistakes import warning_named
from otpy._runtime.handlers import HANDLERS_TIMEOUT
from otpy._runtime.logger import LOG_THREAD
from otpy._system.exit_hooks import call_before_executors_close
from otpy._system.forks import register_at_fork
from otpy._system.terminal import stop_on_hangup
from otpy.wsgi._tree import LOG, Host, Plan, Tree

# Relies on internals of gunicorn and Flask: the local variables of ``load_wsgi``, ``spawn_worker``
# and ``run_command``, and the module names of servers and test clients. If these change, the tree
# starts only with the first request, or starts in a test. A renamed variable raises KeyError. Check
# with tests/wsgi/test_flask.py and tests/django/test_servers.py.
#
# Relies on internals of uvicorn and hypercorn: how they handle SIGTERM, the modules of their tasks,
# and uvicorn's ``shutdown``. If these change, the tree is not stopped gracefully, or the program
# exits with 0 after a failure. Check with tests/django/test_servers.py and
# tests/asgi/test_web_server_exit.py.

SERVERS = (
    *("gunicorn.workers.", "uvicorn.", "hypercorn.asyncio.", "hypercorn.trio.", "granian."),
    *("daphne.", "waitress.", "django.core.management.commands.runserver."),
)
TEST_CLIENTS = ("werkzeug.test.", "webtest.", "httpx.", "falcon.testing.")
RECYCLED = (
    "with --max-requests this worker serves nothing while its tree stops, for up to %g s. Run the "
    'children with `otpy run` instead (in Django set "IN_WORKERS": False and use `manage.py otpy '
    "run`)"
)


class Worker:
    """This process, which may turn out to be a worker. It runs one tree at most."""

    def __init__(self) -> None:
        self.host: Host | None = None
        self._lock = threading.Lock()
        self._loaded: Plan | None = None
        self._is_hooked = False  # both the user and ``_add_hook`` may have set the hook
        self._seen: set[Plan] = set()  # by ``_start``

    def application_loaded(self, plan: Plan, is_complete: bool = False) -> None:
        """Start the tree if this is a worker of a known server, or else prepare for it.

        Unless the application ``is_complete``, the tree may need the rest of its import.
        """
        if self._loaded is None:
            register_at_fork(after_in_child=self._forked)
        self._loaded = plan
        if loading := _locals_of("gunicorn.workers.base", "load_wsgi"):
            self._add_hook(loading["self"].cfg)
        if is_complete and _is_called_by(SERVERS):
            self.request_started(plan)
        elif not loading and (_is_called_by(SERVERS) or _is_served_by_flask()):
            self._start(plan)

    def _forked(self) -> None:
        if forking := _locals_of("gunicorn.arbiter", "spawn_worker"):
            self._add_hook(forking["worker"].cfg)

    def _add_hook(self, config: Any) -> None:
        hook = config.post_worker_init

        def post_worker_init(worker: object) -> None:
            hook(worker)
            self.gunicorn_ready(worker)

        config.set("post_worker_init", post_worker_init)

    def gunicorn_ready(self, worker: Any) -> None:
        if (plan := self._loaded) is not None and not self._is_hooked:
            self._is_hooked = True
            plan.is_server_stopping = lambda: not worker.alive
            if worker.cfg.max_requests and plan.children:
                LOG.warning(RECYCLED, plan.shutdown, extra=warning_named("recycled_worker"))
            self.request_started(plan)

    def request_started(self, plan: Plan) -> None:
        """Start the tree unless a test client sends the request, and wait briefly for it."""
        if plan not in self._seen and not _is_called_by(TEST_CLIENTS):
            self._start(plan)
        if self.host is not None:
            self.host.wait()

    def _start(self, plan: Plan) -> None:
        with self._lock:
            node = default_or_none()
            is_in_test = node and node.owner and not isinstance(node.owner, Tree)
            if plan in self._seen or is_in_test:
                return
            refusal = "it has a tree already" if self.host else why_no_threads()
            if refusal is None:
                self.host = _install(Host(plan))
            self._seen.add(plan)
        if refusal and plan.children:
            LOG.error("this worker does not start the children of an application: %s", refusal)


WORKER = Worker()  # like the handlers of signals, it belongs to the whole program


def _install(host: Host) -> Host:
    provide_default_node(host.node)
    # At ``atexit`` it would be too late for new threads, and forked workers skip that.
    call_before_executors_close(host.stop)
    _stop_before_sigterm(host)
    stop_on_hangup(lambda: signal.raise_signal(signal.SIGTERM))
    if host.plan.children:
        host.start()
    return host


def _stop_before_sigterm(host: Host) -> None:
    """Stop the tree also if SIGTERM ends the process, which skips every exit handler.

    uvicorn raises the signal again after its last request, with the handler that it has found.
    """

    def terminate(number: int, _frame: object) -> None:
        signal.signal(number, signal.SIG_DFL)
        host.stop()
        LOG_THREAD.settle(HANDLERS_TIMEOUT)
        signal.raise_signal(number)

    handler = signal.getsignal(signal.SIGTERM)
    server: Any = getattr(handler, "__self__", None)
    if handler is signal.SIG_DFL and threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGTERM, terminate)
    elif any(kind.__module__ == "uvicorn.server" for kind in type(server).__mro__):
        host.plan.is_server_stopping = lambda: server.should_exit
        shutdown = server.shutdown  # it has looked for a handler already

        async def shutdown_with_tree(*args: Any, **options: Any) -> None:
            await shutdown(*args, **options)
            await asyncio.to_thread(host.stop)

        server.shutdown = shutdown_with_tree


def _is_served_by_flask() -> bool:
    """Return whether this is ``flask run``, and not the parent that only restarts it."""
    if not (options := _locals_of("flask.cli", "run_command")):
        return False
    if (reloads := options.get("reload")) is None:
        reloads = import_module("flask.helpers").get_debug_flag()
    return not reloads or "WERKZEUG_RUN_MAIN" in os.environ


def _is_called_by(packages: tuple[str, ...]) -> bool:
    return any(f"{module}.".startswith(packages) for module, _ in _callers())


def _locals_of(module: str, function: str) -> dict[str, Any] | None:
    frames = (frame for name, frame in _callers() if name == module)
    return next((frame.f_locals for frame in frames if frame.f_code.co_name == function), None)


def _callers() -> Iterator[tuple[object, FrameType]]:
    for frame, _ in traceback.walk_stack(sys._getframe()):
        yield frame.f_globals.get("__name__"), frame
