"""The digest of a machine's release, by which a leader knows that an earlier one ran the same code.

A needless difference can only stop a member, while a missed one can lose an answered command. So
the digest covers whole files, whether ``apply`` uses them or not:

- the top-level package or module of the machine, and those of its base classes;
- the packages and modules beside them that they import, unless they are installed libraries;
- ``Machine.release_name``, the versions of Python and otpy, and whether ``assert`` is enabled.

The files are read when the machine is defined, because a deploy may replace them while it runs.
"""

import hashlib
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from weakref import WeakKeyDictionary

import otpy

SUFFIXES = (".py", ".pyc", ".so", ".pyd")
LIBRARY_FOLDERS = ("site-packages", "dist-packages")
_IMPORT = re.compile(r"from\s+(\w+)[\w.]*\s+import\b|import\s+([\w., ]+)")
# The digests of packages, or None for one without files. They belong to the loaded code, not to a
# node.
_packages: WeakKeyDictionary[ModuleType, bytes | None] = WeakKeyDictionary()
_THIS_PROGRAM = os.urandom(8)


def code_digest(machine: type) -> bytes:
    """Return eight bytes that change with the release of a machine.

    Code without files or a ``release_name`` differs from that of every other program.
    """
    name = str(getattr(machine, "release_name", ""))
    sources = source_digests(machine)
    unique = (_THIS_PROGRAM, os.getpid()) if None in sources and not name else None
    parts = (name, sources, unique, otpy.__version__, sys.version_info[:2], __debug__)
    return hashlib.blake2b(ascii(parts).encode(), digest_size=8).digest()


def source_digests(machine: type) -> list[bytes | None]:
    """Return the digests of the packages of a class and its bases, as they were first read."""
    digests: list[bytes | None] = []
    for base in machine.__mro__:
        # With ``python -m``, only the specification has the name of the package.
        spec = getattr(sys.modules.get(base.__module__), "__spec__", None)
        top = str(getattr(spec, "parent", "") or base.__module__).partition(".")[0]
        if top == "otpy" or (top in sys.stdlib_module_names and base is not machine):
            continue
        package = sys.modules.get(top)
        if package is not None and package not in _packages:
            _packages[package] = _package_digest(package)
        digests.append(None if package is None else _packages[package])
    return digests


def _package_digest(package: ModuleType) -> bytes | None:
    places: list[str | None] = list(vars(package).get("__path__", [vars(package).get("__file__")]))
    paths = [Path(place) for place in places if place]
    digest, is_empty = hashlib.sha256(), True
    try:
        for path in paths:  # the list grows by what the files import
            imported: set[str] = set()
            for name, data in _sources(path):
                digest.update(b"%a %d\n%b" % (name, len(data), data))
                imported.update(_imports(data))
                is_empty = False
            if path.parent.name not in LIBRARY_FOLDERS:
                paths += [one for one in _beside(path, imported - {"otpy"}) if one not in paths]
    except OSError:
        return None
    return None if is_empty else digest.digest()


def _sources(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield the relative name and the content of each file of a package or module."""
    if not path.is_dir():
        yield "", path.read_bytes()
    seen: set[str] = set()  # links can form a circle
    for folder, folders, files in os.walk(path, followlinks=True):
        seen.add(os.path.realpath(folder))
        importable = sorted(one for one in folders if one.isidentifier() and one != "__pycache__")
        folders[:] = [one for one in importable if os.path.realpath(Path(folder, one)) not in seen]
        place = Path(folder).relative_to(path).as_posix()
        for name in sorted(files):
            if name.endswith(SUFFIXES) and not name.startswith("."):
                yield f"{place}/{name}", Path(folder, name).read_bytes()


def _imports(source: bytes) -> Iterator[str]:
    """Yield the top-level names of all text that looks like an import."""
    lines = [line for line in source.decode(errors="replace").splitlines() if "import" in line]
    for package, modules in _IMPORT.findall("\n".join(lines)):
        yield from [package] if package else re.findall(r"(?:^|,) *(\w+)", modules)


def _beside(path: Path, names: set[str]) -> list[Path]:
    found = (one for one in path.parent.iterdir() if one.name.partition(".")[0] in names)
    return sorted(one for one in found if one.suffix in (("",) if one.is_dir() else SUFFIXES))
