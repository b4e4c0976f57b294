"""The names that one file has as a script and as a module, and the marks that identify a script.

All scripts are called ``__main__``. So the tag of a row that uses this name is
``VERSION-OWNER-WRITER``: it has the marks of the file that defines the key's class, and those of
the script that the state means by ``__main__``. A mark is a digest of a name by which that file is
imported. otpy 0.4 only compares tags, and writes no marks.
"""

import sys
from contextlib import suppress
from pathlib import Path
from zlib import crc32

MAIN = ("__main__", "__mp_main__")  # a script, and the same in a child of ``multiprocessing``
MARK_LENGTH = 8  # a tag has room for four marks
NO_MARKS = frozenset[str]()  # the rows of a backlog share this object


def import_names(module: str) -> list[str]:
    """Return the names of a loaded module's file in programs that import it or use ``-m``."""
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
    while (root / "__init__.py").exists() and root != root.parent:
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
    """Return the marks of a file with these names."""
    plain = (name.removesuffix(".__main__").encode(errors="replace") for name in names)
    return frozenset(f"{crc32(name):08x}" for name in plain)


def tag_suffix(owner: frozenset[str], writer: frozenset[str]) -> str:
    """Return the end of a tag."""
    return f"-{''.join(sorted(owner))}-{''.join(sorted(writer))}" if owner or writer else ""


def owner_marks(tag: str) -> frozenset[str]:
    """Return the marks of the file that defines the class of a row."""
    return _marks(tag, 1)


def writer_marks(tag: str) -> frozenset[str]:
    """Return the marks of the script that has saved a row."""
    return _marks(tag, 2)


def _marks(tag: str, position: int) -> frozenset[str]:
    text = f"{tag}--".split("-")[position]
    if not text:
        return NO_MARKS
    return frozenset(text[at : at + MARK_LENGTH] for at in range(0, len(text), MARK_LENGTH))
