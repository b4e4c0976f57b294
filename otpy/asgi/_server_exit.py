"""Stopping a web server so that its exit is a failure.

ASGI has no way to stop a server, so the server gets SIGTERM. But that alone looks like success:
uvicorn raises the signal again when it has stopped, hypercorn exits with 0, and systemd restarts a
service after neither. So a task waits on the server's event loop until the server has stopped, and
then raises ``SystemExit`` there. ``finally`` blocks and ``atexit`` functions run as usual.

gunicorn and granian watch their workers, and treat an exit after the signal as a failure anyway.
"""

import asyncio
import logging
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Iterator

from otpy._runtime._current import running_loop
from otpy._runtime.handlers import HANDLERS_TIMEOUT
from otpy._runtime.logger import LOG_THREAD
from otpy._system.signals import CAN_BLOCK, send_to_self

# Relies on internals of uvicorn and hypercorn: how they handle SIGTERM, the modules of their tasks,
# and uvicorn's ``shutdown``. If these change, the tree is not stopped gracefully, or the program
# exits with 0 after a failure. Check with tests/django/test_servers.py and
# tests/asgi/test_web_server_exit.py.

FAILURE = 1  # the same exit code that ``otpy run`` uses when its tree has ended
POLL_INTERVAL = 0.05  # seconds between two checks whether the server has raised the signal again


class ServerExit:
    def __init__(self) -> None:
        self._waiting: asyncio.Task[None] | None = None

    def begin(self) -> None:
        loop = running_loop()
        on_main = threading.current_thread() is threading.main_thread()
        servers = {"uvicorn", "hypercorn"}.intersection(_packages_of_tasks())
        if signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:  # it would kill the program
            # If a worker of hypercorn fails, the whole server exits with 0. It replaces a worker
            # that exits with 0.
            is_worker = multiprocessing.parent_process() is not None
            code = 0 if "hypercorn" in servers and is_worker else FAILURE
            if loop is None or not on_main:
                LOG_THREAD.settle(HANDLERS_TIMEOUT)
                logging.shutdown()
                os._exit(code)
            loop.call_soon(sys.exit, code)
            return
        if loop is not None and on_main and servers and CAN_BLOCK:
            self._waiting = loop.create_task(self._exit_after_server(loop))
        send_to_self(signal.SIGTERM)

    def tree_stopped(self) -> None:
        """Hold back the signal that the server may raise next, because it would end the program."""
        if self._waiting is not None:
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})

    async def _exit_after_server(self, loop: asyncio.AbstractEventLoop) -> None:
        """Exit when the signal is raised again, or when the loop closes and cancels this task."""
        try:
            while not _release_signal():
                await asyncio.sleep(POLL_INTERVAL)
        except asyncio.CancelledError:
            _release_signal()
        loop.call_soon(sys.exit, FAILURE)


def _release_signal() -> bool:
    """Return whether a SIGTERM is held back that would kill the program, and discard it.

    A program that has a handler of its own gets the signal, and goes on with its own shutdown.
    """
    if signal.SIGTERM not in signal.sigpending():
        return False
    kills = signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
    if kills:
        signal.sigwait({signal.SIGTERM})
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})
    return kills


def _packages_of_tasks() -> Iterator[str]:
    """Yield the top-level package of each task's coroutine on the running event loop."""
    for task in asyncio.all_tasks() if running_loop() is not None else ():
        frame = getattr(task.get_coro(), "cr_frame", None)
        if frame is not None:
            yield str(frame.f_globals.get("__name__")).partition(".")[0]
