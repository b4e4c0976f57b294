"""The module names of a script's file, and the *marks* that tell scripts apart.

Every script is called ``__main__``, so a row that uses this name must also say which file it means.
A mark is a digest of a name by which a file can be imported. The tag of such a row has the form
``VERSION-OWNER-WRITER``. ``OWNER`` has the marks of the file that defines the server's class, and
``WRITER`` has the marks of the script to which ``__main__`` refers inside the state. Rows that
otpy 0.4 has saved have no marks.
"""

import os
import sys
from contextlib import suppress
from glob import glob
from pathlib import Path
from zlib import crc32

# The module name of a script, and its name in a child of ``multiprocessing``.
MAIN = ("__main__", "__mp_main__")
MARK_LENGTH = 8  # hexadecimal digits in a file's digest; the column ``tag`` has room for four
NO_MARKS = frozenset[str]()  # shared, to save memory when many due rows are read at once


def import_names(module: str) -> list[str]:
    """Return the module names that a loaded file has when it is imported or run with ``-m``."""
    names = [module]
    if module in MAIN:
        script = sys.modules.get(module)
        spec = getattr(script, "__spec__", None)
        is_module = spec is not None and spec.name not in MAIN
        names = [spec.name] if spec and is_module else _names_of(getattr(script, "__file__", ""))
    return [*dict.fromkeys(x for name in names for x in (name.removesuffix(".__main__"), name))]


def _names_of(file: str | None) -> list[str]:
    if not file or not file.endswith(".py"):
        return []
    path = Path(file).resolve()
    root = path.parent
    while os.path.exists(root / "__init__.py") and root != root.parent:
        root = root.parent
    relative = [path.relative_to(root)]
    with suppress(ValueError, OSError):  # a folder without ``__init__.py`` is a package, too
        relative.append(path.relative_to(Path.cwd()))
    names = [".".join(one.with_suffix("").parts) for one in relative]
    return [x for x in names if x not in MAIN and x.isprintable() and not _is_other_file(x, path)]


def _is_other_file(module: str, path: Path) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None)
    return file is not None and Path(file).resolve() != path


def marks_of(*names: str) -> frozenset[str]:
    """Return the marks that identify a file: a short digest of each of its module names."""
    plain = (name.removesuffix(".__main__").encode(errors="replace") for name in names)
    return frozenset(f"{crc32(name):08x}" for name in plain)


def scripts_with(marks: frozenset[str]) -> list[str]:
    """Return the files with these marks that are beside this program or in its working folder."""
    program = getattr(sys.modules.get("__main__"), "__file__", None) or ""
    folders = {"", os.path.dirname(program)}
    files = [os.path.join(x, name) for x in folders for name in glob("*.py", root_dir=x or None)]
    return [file for file in files if marks & marks_of(*_names_of(file))]


def tag_suffix(owner: frozenset[str], writer: frozenset[str]) -> str:
    return f"-{''.join(sorted(owner))}-{''.join(sorted(writer))}" if owner or writer else ""


def owner_marks(tag: str) -> frozenset[str]:
    return _marks(tag, 1)


def writer_marks(tag: str) -> frozenset[str]:
    return _marks(tag, 2)


def _marks(tag: str, position: int) -> frozenset[str]:
    text = f"{tag}--".split("-")[position]
    if not text:
        return NO_MARKS
    return frozenset(text[at : at + MARK_LENGTH] for at in range(0, len(text), MARK_LENGTH))
