"""Copies of the checkout, and runs of pytest in them that leave nothing behind."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from importlib.util import cache_from_source
from pathlib import Path

import psutil

PLUGINS = ["otpy.testing.plugin", "pytest_timeout", "pytest_asyncio.plugin"]


def scratch():
    return tempfile.TemporaryDirectory(prefix="", ignore_cleanup_errors=True)


@contextmanager
def snapshot(checkout):
    """Copy the checkout, which may then be edited while the run goes on."""
    with scratch() as folder:
        root = Path(folder).resolve()
        for name in ("otpy", "tests", "examples", "docs"):
            shutil.copytree(checkout / name, root / name)
        shutil.copy(checkout / "pyproject.toml", root)
        (root / ".git").write_text(f"gitdir: {checkout / '.git'}")  # for the code of the releases
        yield root


@contextmanager
def mutated(original, mutant):
    """Make a copy with the mutant, which shares the other files and their bytecode."""
    with scratch() as folder:
        root = Path(folder).resolve()
        unfinished = shutil.ignore_patterns("*.pyc.*", ".hypothesis")  # of runs in the original
        shutil.copytree(
            original, root, ignore=unfinished, copy_function=os.link, dirs_exist_ok=True
        )
        path = root / mutant.path
        Path(cache_from_source(path)).unlink(missing_ok=True)
        path.unlink()
        path.write_text(mutant.source)
        yield root


@contextmanager
def pytest_in(root, arguments, variables=(), **options):
    """Start pytest in a copy. At the end, kill it and the servers that it has started."""
    with scratch() as temporary, scratch() as runtime:
        os.chmod(temporary, 0o755)  # PostgreSQL may run as another user
        environment = {
            **os.environ,
            "PYTHONPATH": str(root),  # for the interpreters that tests start
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "TMPDIR": temporary,
            "XDG_RUNTIME_DIR": runtime,
            **dict(variables),
        }
        command = [sys.executable, "-m", "pytest", "-q", "--assert=plain"]
        command += [*(f"-p{name}" for name in PLUGINS), *arguments]
        with subprocess.Popen(
            command, cwd=root, env=environment, start_new_session=True, **options
        ) as program:
            try:
                yield program
            finally:
                kill_with_children(program)


def kill_with_children(program):
    if program.poll() is None:
        os.kill(program.pid, signal.SIGSTOP)
        for child in psutil.Process(program.pid).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                child.kill()  # a server has a process group of its own
    with suppress(ProcessLookupError):
        os.killpg(program.pid, signal.SIGKILL)
