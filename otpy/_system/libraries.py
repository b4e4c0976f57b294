"""Finds a shared library that an extension module uses."""

import sys
from pathlib import Path


def linked_library(extension: str, name: str) -> str:
    """Return the file in which ``ctypes`` finds the functions of the extension's library ``name``.

    Linux and macOS also search the libraries that a file is linked to, so the extension itself will
    do. Windows needs the DLL, which a wheel keeps in the folder ``PACKAGE.libs``.
    """
    if sys.platform == "win32":
        bundled = Path(extension).parent.with_suffix(".libs").glob(f"{name}*.dll")
        return str(next(bundled, f"{name}.dll"))
    return extension
