"""Inspection and control of running behaviours: OTP's ``sys``.

Every function may raise ``CallExit``, and raises ``WouldBlockLoop`` in a coroutine. An invalid
argument raises ``BadArgument``. If a process cannot do what you ask, it keeps running, and you get
``CallExit``.

The following sections apply whenever you debug a process, with or without this module.

## Breakpoints

You can put ``breakpoint()`` into a callback, even under ``otpy run``, or set a breakpoint in VS
Code. While the program is paused in ``pdb`` or debugpy, otpy suspends the timeouts of calls, of
starts and of ``task.await_`` within the node. They begin again when you continue.

A call from another node times out as usual, and so does a call to an isolated server. Leases,
``stall_limit`` and the deadline of a stop do not wait for you either.

A prompt in a green process pauses all green processes, and a prompt in a coroutine pauses its event
loop.

## Secrets

otpy replaces secrets with ``***`` in its errors, log records, events and metrics, and in what the
commands and the observer show. It recognizes:

- passwords in URLs and connection strings, bearer tokens, and private keys in PEM format;
- values under a dict key, field, argument or URL parameter whose name contains ``password``,
  ``secret`` or ``private_key``;
- strings under such a name that ends in ``token``, ``cookie``, ``api_key`` or ``authorization``;
- the row that PostgreSQL quotes when a constraint is violated.

For example, ``{"api_token": "abc123"}`` appears as ``{'api_token': '***'}``. The same string in a
list or a tuple stays visible, because no name marks it as a secret.

A crash report has the state, the mailbox and the process dictionary only if otpy's logger is
enabled for ``DEBUG``. The last message is always in the report.

otpy does not filter your own log calls, and a record's ``exc_info`` is the real exception. So an
error tracker sees any secret in its text, and can read your local variables unless the class has
``hide_state=True``.

## Configuring the log

By default, ``logging.config.dictConfig`` disables every logger that your configuration does not
name. That would hide all crashes from you, so otpy's loggers go on logging warnings and errors. If
you do want to silence otpy, set a level on the logger ``otpy``.

## systemd's journal

Under systemd, ``otpy run``, ``otpy.run`` and ``otpy lead`` put a prefix such as ``<3>`` before each
warning and error. The journal takes the priority from that prefix.

In a web worker, or if you replace otpy's log handler, every record has the priority "info". So does
the output of the program that ``otpy lead`` runs, and so do the stacks of a program that hangs. To
see those lines, run ``journalctl`` without ``-p``.
"""

from collections.abc import Callable
from typing import Any, Literal

from otpy._behaviours._calls import system
from otpy._behaviours._sys_protocol import is_debug_function, is_log, is_path, is_statistics
from otpy._runtime.arguments import check_flag, check_function
from otpy.process import Dest
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, in_seconds, is_tuple


def _ask(server: Dest, what: str, timeout: Seconds | None, *args: Any, sent: Any = None) -> Any:
    """Send the request ``sent``, by default the only one of ``args``. Errors show ``args``."""
    timeout = in_seconds(timeout)
    request = args[0] if sent is None and args else sent
    return system(server, what, request, timeout, ("sys", what, (server, *args, timeout)))


def get_state(server: Dest, timeout: Seconds | None = 5.0) -> Any:
    """Return the state of a process, even if it is suspended."""
    return _ask(server, "get_state", timeout)


def replace_state(
    server: Dest, change: ByName[Callable[[Any], Any]], timeout: Seconds | None = 5.0
) -> Any:
    """Replace the state with ``change(state)``; return the new state.

    If ``change`` raises, the state stays and ``CallExit(("callback_failed", why))`` is raised.
    """
    timeout = in_seconds(timeout)
    check_function("sys.replace_state", change)
    return _ask(server, "replace_state", timeout, change)


def suspend(server: Dest, timeout: Seconds | None = 5.0) -> None:
    """Let a process handle only system messages until ``resume``; others wait in order."""
    _ask(server, "suspend", timeout)


def resume(server: Dest, timeout: Seconds | None = 5.0) -> None:
    """Let a suspended process continue."""
    _ask(server, "resume", timeout)


def get_status(server: Dest, timeout: Seconds | None = 5.0) -> dict[str, Any]:
    """Return a dict with pid, module, status, parent, dictionary, state and log.

    The status is "running" or "suspended". State and log are as the class's ``format_status`` shows
    them.
    """
    status: dict[str, Any] = _ask(server, "get_status", timeout)
    return status


def statistics(server: Dest, flag: bool | Literal["get"], timeout: Seconds | None = 5.0) -> Any:
    """Switch counting on (True) or off (False); "get" returns the counts, or "no_statistics".

    The counts are messages_in and messages_out (replies), without system messages.
    """
    timeout = in_seconds(timeout)
    if not is_statistics(flag):
        raise BadArgument(f"statistics: {shown(flag)}; expected True, False or 'get'")
    return _ask(server, "statistics", timeout, flag)


def log(
    server: Dest, keep: int | bool | Literal["get", "print"], timeout: Seconds | None = 5.0
) -> Any:
    """Keep the last ``keep`` events (True: 10); 0 or False stops that.

    "get" returns the events in order, "print" prints them. An event is ``("in", message)`` or
    ``("out", reply, pid)``. As a message, a call is ``("$gen_call", pid, request)`` and a cast
    ``("$gen_cast", request)``.
    """
    timeout = in_seconds(timeout)
    if not is_log(keep):
        raise BadArgument(
            f"log: {shown(keep)}; expected how many events to keep, True, False, 'get' or 'print'"
        )
    return _ask(server, "log", timeout, keep)


def trace(server: Dest, flag: bool, timeout: Seconds | None = 5.0) -> None:
    """Print every event on the server's node, as ``log(server, "print")`` does; False ends it."""
    timeout = in_seconds(timeout)
    check_flag("trace", flag)
    _ask(server, "trace", timeout, flag)


def log_to_file(server: Dest, path: str | Literal[False], timeout: Seconds | None = 5.0) -> None:
    """Empty a file on the server's node and write every event to it; False ends that.

    Raises ``CallExit(("open_file", why))`` if it cannot be written.
    """
    timeout = in_seconds(timeout)
    if not is_path(path):
        raise BadArgument(f"log_to_file: {shown(path)}; expected the name of a file, or False")
    _ask(server, "log_to_file", timeout, path)


def install(server: Dest, function: ByName[Any], timeout: Seconds | None = 5.0) -> None:
    """Call a function with every event: ``(fn, state)`` or ``(id, fn, state)``.

    ``fn(state, event, server's name or pid)`` runs in the server and returns its next state, or
    "done" to be removed. If it raises, the server logs the error and removes the function. Without
    an id, the function itself is the id. If the id is installed already, nothing changes.
    """
    timeout = in_seconds(timeout)
    parts: tuple[Any, ...] = function if is_tuple(function) else ()
    if len(parts) == 2:
        parts = (parts[0], *parts)
    if not is_debug_function(parts):
        raise BadArgument(f"install: {shown(function)}; expected (fn, state) or (id, fn, state)")
    _ask(server, "install", timeout, function, sent=parts)


def remove(server: Dest, function: ByName[Any], timeout: Seconds | None = 5.0) -> None:
    """Remove a debug function, given itself or its id; it is no error if it is not installed."""
    _ask(server, "remove", timeout, function)


def no_debug(server: Dest, timeout: Seconds | None = 5.0) -> None:
    """End trace, log, log file, statistics and debug functions."""
    _ask(server, "no_debug", timeout)


def change_code(
    server: Dest, module: type[Any], old_vsn: Any, extra: Any, timeout: Seconds | None = 5.0
) -> None:
    """Let a class take over the state of a suspended server, through its ``code_change``.

    A supervisor calls ``init`` of the new class instead. It takes over the flags and
    specifications, keeps children that are not among them, and starts and stops none.

    Raises ``CallExit`` with the reason of a refusal, or ("EXIT", why) if ``code_change`` raised;
    class and state then stay. If the server is not suspended, the reason is
    ("unknown_system_msg", ("change_code", ...)).
    """
    timeout = in_seconds(timeout)
    if not isinstance(module, type):
        raise BadArgument(f"change_code: {shown(module)}; expected the class that takes over")
    request = (module, old_vsn, extra)
    _ask(server, "change_code", timeout, *request, sent=request)


def terminate(server: Dest, reason: Any, timeout: Seconds | None = None) -> None:
    """Stop a process with ``reason``."""
    _ask(server, "terminate", timeout, reason)


__all__ = [
    "change_code",
    "get_state",
    "get_status",
    "install",
    "log",
    "log_to_file",
    "no_debug",
    "remove",
    "replace_state",
    "resume",
    "statistics",
    "suspend",
    "terminate",
    "trace",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
