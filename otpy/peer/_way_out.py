"""The graceful end of a child, which does what the end of a process and of a program do."""

import atexit
import ctypes
import gc
import io
import os
import signal
import threading
from contextlib import suppress
from typing import Any

from otpy._runtime.logger import logger
from otpy.peer import _output
from otpy.peer._fork_server import IGNORED, LAST_SIGNAL, do_nothing
from otpy.peer._stop_signal import StopHandler

# Relies on internals of CPython: ``atexit._run_exitfuncs``, ``threading._shutdown``,
# ``gc.get_objects``, and C's ``fflush``. If these change, a child ends without running its exit
# handlers or writing its buffered output. Check with tests/peer/test_way_out.py.

LOG = logger("otpy.peer")
FILE = io.IOBase.__mro__[1]  # the real base of all files; a test for the abstract one is slow
# Files are closed from the outside in. Other classes, such as that of gzip, count as 1.
LAYERS: dict[Any, int] = {io.TextIOWrapper: 0, io.BufferedWriter: 2, io.BufferedRandom: 2}


def leave_stops_to_parent(stop: StopHandler | None) -> None:
    """Outlive SIGTERM, SIGINT and the stop signal. Processes that this one starts get defaults."""
    numbers = IGNORED if stop is None else (*IGNORED, stop.number)

    def restore() -> None:
        for number in numbers:
            handler = signal.getsignal(number)
            if handler is do_nothing or (stop is not None and handler == stop.handle):
                signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, kept.mask)

    for number in numbers:
        signal.signal(number, do_nothing)  # ``exec`` would pass ``SIG_IGN`` on
    kept = threading.local()
    os.register_at_fork(  # the mask holds back a signal that comes before ``restore``
        before=lambda: setattr(kept, "mask", signal.pthread_sigmask(signal.SIG_BLOCK, numbers)),
        after_in_parent=lambda: signal.pthread_sigmask(signal.SIG_SETMASK, kept.mask),
        after_in_child=restore,
    )


def leave(closes: list[Any], holder: object) -> None:
    """Call ``closes``, join the threads, run the exit functions, and empty ``holder``."""

    def finish() -> None:
        signal.signal(LAST_SIGNAL, do_nothing)
        vars(atexit)["_run_exitfuncs"]()
        # The list keeps the collector from closing a file before the buffer that writes to it.
        files = [one for one in gc.get_objects() if issubclass(type(one), FILE)]
        vars(holder).clear()
        gc.collect()
        for file in files:
            if isinstance(file, io.BufferedWriter):  # it may also be the outer layer
                with suppress(Exception):  # ``close`` reports the error
                    file.flush()
        for file in sorted(files, key=lambda one: LAYERS.get(one.__class__, 1)):
            _attempt(_close, file)
        ctypes.CDLL(None).fflush(None)  # the files of C libraries

    def give_up(*_: object) -> None:
        finish()
        _output.flush()
        signal.raise_signal(signal.SIGKILL)

    signal.signal(LAST_SIGNAL, give_up)  # files are closed even if a thread never ends
    for close in (*closes, vars(threading)["_shutdown"]):
        _attempt(close)
    finish()


def _close(file: Any) -> None:
    with suppress(ValueError):  # it is closed or detached
        is_output = getattr(file, "name", None) in ("<stdout>", "<stderr>")
        if isinstance(getattr(file, "buffer", file), io.BufferedRWPair):
            file.flush()  # ``close`` would wait for a daemon thread that reads from the socket
        elif not is_output and not isinstance(file, io.RawIOBase) and file.writable():
            file.close()


def _attempt(close: Any, *args: Any) -> None:
    try:
        close(*args)
    except BaseException:  # even after an exit, the other resources must be closed
        LOG.exception("OS process %d could not close %r", os.getpid(), args or close)
