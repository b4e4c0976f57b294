"""What the terminal can do, and what happens when it is closed."""

import errno
import io
import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, TextIO

from otpy._system.signals import HANGUP

HAS_FULL_SCREEN = sys.platform != "win32"  # that needs ``termios``
VIRTUAL_TERMINAL_PROCESSING = 4


def takes_escapes(stream: TextIO) -> bool:
    """Return whether a stream is a terminal that shows colours. Windows must first be asked to."""
    if not stream.isatty():
        return False
    if sys.platform == "win32" and stream in (sys.__stdout__, sys.__stderr__):
        import ctypes
        import msvcrt

        kernel = ctypes.WinDLL("kernel32")
        handle = ctypes.c_void_p(msvcrt.get_osfhandle(stream.fileno()))
        mode = ctypes.c_ulong()
        if not kernel.GetConsoleMode(handle, ctypes.byref(mode)):
            return False  # the null device counts as a terminal, too
        return bool(kernel.SetConsoleMode(handle, mode.value | VIRTUAL_TERMINAL_PROCESSING))
    return True


# When a terminal is closed, the program gets SIGHUP, and its output fails from then on.


def stop_on_hangup(stop: Callable[[], object]) -> bool:
    """Install a handler that calls ``stop`` at the first SIGHUP; return whether it was installed.

    The handler is installed only if SIGHUP would otherwise kill the program. That is not the case
    under ``nohup``, or if the program has a handler of its own.
    """
    if HANGUP is None or threading.current_thread() is not threading.main_thread():
        return False
    if signal.getsignal(HANGUP) is not signal.SIG_DFL:
        return False
    owner, is_first = os.getpid(), True

    def hung_up(number: int, _frame: object) -> None:
        nonlocal is_first
        if os.getpid() != owner:  # a forked child has nothing to stop
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
        elif is_first:  # SIGHUP may arrive twice, from the shell and from the kernel
            is_first = False
            discard_failing_output(has_hung_up=True)
            stop()

    discard_failing_output(has_hung_up=False)  # a write may fail before the signal arrives
    signal.signal(HANGUP, hung_up)
    return True


def discard_failing_output(has_hung_up: bool) -> None:
    """Send stdout and stderr to the null device once their terminal is gone, so ``print`` works.

    After a hangup this includes pipes, because a reader such as ``tee`` ends with the terminal.
    """
    for stream in (sys.__stdout__, sys.__stderr__):
        with suppress(OSError, ValueError):  # the program may have closed the stream
            buffer = getattr(stream, "buffer", None)
            file: Any = getattr(buffer, "raw", buffer)
            if isinstance(file, io.FileIO) and (has_hung_up or file.isatty()):
                # The stream is changed in place, because log handlers refer to it.
                vars(file)["write"] = partial(_write, file)
                if has_hung_up:
                    # If this empty write fails, ``_write`` redirects the descriptor. C code and
                    # subprocesses need that, because they write to the descriptor directly.
                    file.write(b"")


def _write(file: io.FileIO, data: bytes) -> int:
    try:
        return io.FileIO.write(file, data)
    except OSError as error:
        if error.errno not in (errno.EIO, errno.EPIPE):
            raise
    with open(os.devnull, "wb") as null:
        os.dup2(null.fileno(), file.fileno())
    return len(data)
