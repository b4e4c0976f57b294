"""Prints the Python stack when a fatal signal, such as a segmentation fault, ends the program."""

import faulthandler
import signal
import sys
from contextlib import suppress


def show_stack_at_fatal_signal(all_threads: bool) -> None:
    """Enable ``faulthandler``, unless stderr is closed or the program handles faults itself.

    A dump of all threads stops after the newest 100, and so might omit the failing thread.
    """
    if sys.__stderr__ is None or faulthandler.is_enabled():
        return
    if _has_handler(signal.SIGSEGV) or callable(signal.getsignal(signal.SIGABRT)):
        return
    with suppress(OSError, ValueError):  # raised if the program has closed stderr
        faulthandler.enable(sys.__stderr__, all_threads=all_threads)


def _has_handler(number: int) -> bool:
    """Return whether a signal has a handler, including one that C code has installed.

    A script may have loaded a Java VM, for example, which needs SIGSEGV for its normal work.
    """
    try:
        import ctypes

        prototype = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)
        return prototype(("PyOS_getsig", ctypes.pythonapi))(number) is not None
    except ImportError, OSError, AttributeError:  # Python has no ctypes, or is linked statically
        return False
