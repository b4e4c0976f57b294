"""What the terminal can do."""

import sys
from typing import TextIO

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
