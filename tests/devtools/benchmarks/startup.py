"""Rows about what one pays before anything runs: the import, and the disk."""

import os
import subprocess
import sys
from functools import partial
from importlib import metadata
from pathlib import Path

import otpy
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_floor

IMPORTS = {
    "import otpy": "import otpy",
    "otpy, a server": "from otpy import GenServer, gen_server, supervisor",
    "otpy, a node and a mesh": (
        "from otpy import GenServer, Node, gen_server, supervisor, global_; "
        "from otpy._distribution.start import start_mesh"
    ),
    "otpy, a started node": (
        "from otpy import GenServer, gen_server, start_node, supervisor; "
        "start_node('a@127.0.0.1', cookie='x' * 32, discovery=[])"
    ),
    "the key of a cookie": (
        "import hashlib; hashlib.scrypt(bytes(32), salt=bytes(16), n=2**14, r=8, p=1)"
    ),
    "its dependencies": "import greenlet, msgspec, pykka, zmq",
    "Pykka": "import pykka",
}
CORE = ("otpy-actors", "greenlet", "msgspec", "pykka", "pyzmq", "tenacity")


def _import(code: str) -> float:
    timed = f"import time; t = time.perf_counter(); {code}; print(time.perf_counter() - t)"
    done = subprocess.run(
        [sys.executable, "-c", timed],
        env={**os.environ, "PYTHONDONTWRITEBYTECODE": ""},  # an installed package is compiled
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    return float(done.stdout)


def installed_size(name: str) -> int:
    """Bytes of a distribution's files, without the bytecode that Python compiles from them."""
    if name == "otpy-actors":  # the checkout is what runs, even if a wheel is installed too
        files = set(Path(otpy.__file__).parent.rglob("*"))
    else:
        files = {Path(str(file.locate())).resolve() for file in metadata.files(name) or ()}
    return sum(file.stat().st_size for file in files if file.is_file() and file.suffix != ".pyc")


def import_(plan: Plan) -> list[Figure]:
    """Seconds of an import in a fresh interpreter, and the installed size."""
    candidates = {name: partial(_import, code) for name, code in IMPORTS.items()}
    made = figures("import", "s", alternate(candidates, plan.rounds))
    judge(made, "import otpy", Reach("< 150 ms", 0.150))
    show_floor(made, "otpy, a started node", "its dependencies", "the key of a cookie")
    sizes = [float(installed_size(name)) for name in CORE]
    disk = [
        Figure("installed", name, "B", size, [size]) for name, size in zip(CORE, sizes, strict=True)
    ]
    disk.append(Figure("installed", "otpy and all it needs", "B", sum(sizes), [sum(sizes)]))
    judge(disk, "otpy and all it needs", Reach("< 15 MB", 15e6))
    return made + disk
