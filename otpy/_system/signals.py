"""The signals of OS processes. Windows has only a few, and ``os.kill`` runs no handler there."""

import os
import signal
import sys
from queue import Empty, Queue, SimpleQueue
from typing import Any

CAN_BLOCK = hasattr(signal, "pthread_sigmask")
HANGUP: int | None = getattr(signal, "SIGHUP", None)
QUIT: int | None = getattr(signal, "SIGQUIT", None)
USER_1: int | None = getattr(signal, "SIGUSR1", None)
KILL_COMMAND = "taskkill /F /PID" if sys.platform == "win32" else "kill -9"
CREATE_NEW_PROCESS_GROUP = 0x200
# The options of ``Popen`` for a child that Ctrl-C does not reach.
OWN_GROUP: dict[str, Any] = (
    {"creationflags": CREATE_NEW_PROCESS_GROUP} if sys.platform == "win32" else {"process_group": 0}
)


def existing(*names: str) -> tuple[int, ...]:
    return tuple(getattr(signal, name) for name in names if hasattr(signal, name))


def spare_signals() -> tuple[int, ...]:
    """Return two signals that programs hardly use; on Windows, none."""
    first: int | None = getattr(signal, "SIGRTMIN", None)
    # Sockets and Go's runtime send SIGURG, so it serves only where real-time signals are missing.
    return (first + 17, first + 18) if first else existing("SIGURG", "SIGWINCH")


def fault_signals() -> tuple[int, ...]:
    """Return the signals of which a program dies when it crashes."""
    return existing("SIGSEGV", "SIGBUS", "SIGFPE", "SIGILL", "SIGABRT")


def stop_signals() -> set[int]:
    """Return the signals that can ask isolated code to stop."""
    of_system = existing("SIGKILL", "SIGSTOP", "SIGCONT", "SIGCHLD", "SIGPIPE")
    of_fork_server = (*existing("SIGVTALRM"), *spare_signals())
    return set(map(int, signal.valid_signals())) - {*of_system, *fault_signals(), *of_fork_server}


def described(number: int) -> tuple[str, str | None]:
    names = {one.value: one.name for one in signal.Signals}
    return names.get(number, f"SIG{number}"), signal.strsignal(number)


def interruptible_get[T](items: Queue[T] | SimpleQueue[T]) -> T:
    """Wait for the next item. On Windows, Ctrl-C takes effect only between two waits."""
    while True:
        try:
            return items.get(timeout=0.25 if sys.platform == "win32" else None)
        except Empty:
            pass


def send_to_self(number: int) -> None:
    if sys.platform == "win32":
        signal.raise_signal(number)
    else:
        os.kill(os.getpid(), number)


def process_exists(pid: int) -> bool:
    try:
        if sys.platform == "win32":  # where signal 0 is Ctrl-C
            import _winapi

            handle = _winapi.OpenProcess(_winapi.SYNCHRONIZE, False, pid)
            try:
                return _winapi.WaitForSingleObject(handle, 0) == _winapi.WAIT_TIMEOUT
            finally:
                _winapi.CloseHandle(handle)
        os.kill(pid, 0)
    except PermissionError:
        pass  # it exists and belongs to another user
    except OSError:
        return False
    return True
