"""The warning about a supervisor that stops because the plain code that started it has returned.

A plain thread or asyncio task becomes a process when it first uses otpy, and a supervisor stops
with the process that started it. That is OTP's rule, but the user has not asked for a process.
"""

import threading
from functools import partial
from typing import TYPE_CHECKING

from otpy._runtime._current import THREAD, current_or_none
from otpy._runtime._mistakes import warn_once
from otpy._runtime._test_program import is_test_program
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process, is_task

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.supervisor")
# Seconds for which the program must go on. Most programs end right after ``asyncio.run(main())``.
DELAY = 1.0
WARNING = (
    "{supervisor} has stopped, because {starter}, which started it with start_link, has returned. "
    "To keep it running, start it from code that lasts as long as the program, or call "
    "process.unlink(pid) after start_link. If it is meant to end there, stop it before returning, "
    "as with supervisor.stop(pid)"
)


def plain_starter() -> str | None:
    """Describe the calling plain thread or task; return None in any other kind of process."""
    me = current_or_none() or THREAD.implicit
    if me is not None and is_task(me):
        coroutine = me.task.get_coro() if me.implicit and me.task is not None else None
        name = getattr(coroutine, "__qualname__", "?")
        return None if coroutine is None else f"the asyncio task {name}()"
    thread = threading.current_thread()
    if me is not THREAD.implicit or thread is threading.main_thread():
        return None
    return f"the thread {thread.name!r}"


class Pending(dict[str, str]):
    """The starter of each supervisor that has just stopped, until the warning is due."""


def note_returned_starter(node: "Node", supervisor: str, starter: str) -> None:
    """Warn a moment later that a supervisor has stopped, if the program still goes on then."""
    # In a test program, the warning would land in the next test.
    if not node.simulated and not is_test_program():
        node.own(Pending).setdefault(supervisor, starter)
        node.timers.call_later(DELAY, partial(_warn, node, supervisor))


def note_missing_server(caller: Process) -> None:
    """Give the pending warnings at once if plain code finds no server, since that may end it."""
    if caller.fn is None and caller.server is None:
        for supervisor in list(caller.node.own(Pending)):
            _warn(caller.node, supervisor)


def _warn(node: "Node", supervisor: str) -> None:
    starter = node.own(Pending).pop(supervisor, None)
    # The main thread no longer counts as alive while the program runs its exit handlers.
    goes_on = any(one.is_alive() and not one.daemon for one in threading.enumerate())
    if starter is not None and goes_on and node.readiness.phase != "stopping":
        text = WARNING.format(supervisor=supervisor, starter=starter)
        warn_once(node, "returned_starter", text, LOG, subject=supervisor)
