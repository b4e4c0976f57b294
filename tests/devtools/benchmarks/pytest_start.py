"""The CPU time of a small run of pytest in a project that has installed otpy's wheel.

A checkout would hide most of the cost, because pytest compiles only installed packages again. So
the runs take place in a new environment, which has ordinary bytecode but none of pytest's own.
"""

import compileall
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
import zipfile
from functools import partial
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge, show_peer
from tests.helpers.paths import ROOT

OURS, OFF, ABSENT = "otpy", "plugin off", "not installed"
UNRELATED, DURABLE, FREEZE = "pytest, other test", "pytest, durable test", "first freeze_time"
LIMIT = 1.15  # the target, as a multiple of the time without otpy
INSTALLED = ("pytest", "freezegun", "greenlet", "msgspec", "pykka", "pyzmq", "tenacity")
TESTS = {
    "test_unrelated.py": """
def test_sum():
    assert 1 + 1 == 2
""",
    "test_durable.py": """
from otpy import GenServer, Ok, gen_server, horde


class Counter(GenServer):
    def init(self, key):
        return Ok([0])

    @gen_server.request
    def add(self, state):
        state[0] += 1
        return state[0]


def test_add(start_supervised, tmp_path):
    start_supervised(horde.child_spec(name="keys", store=f"sqlite:///{tmp_path}/keys.db"))
    assert horde.call("keys", (Counter, 1), Counter.add(), 60) == 1
""",
    "test_freeze.py": """
import time

from freezegun import freeze_time


def test_freeze():
    began = time.process_time()
    with freeze_time("2020-01-01"):
        pass
    print("\\nSECONDS", time.process_time() - began)
""",
}


def _copy_with_dependencies(name: str, site: Path) -> None:
    """Install a distribution by copying its files, so that no index of packages is needed."""
    distribution = metadata.distribution(name)
    for file in distribution.files or ():
        if ".." not in file.parts and file.suffix != ".pyc":
            (site / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(str(file.locate()), site / file)
    for needed in map(Requirement, distribution.requires or ()):
        if needed.marker is None or needed.marker.evaluate({"extra": ""}):
            _copy_with_dependencies(needed.name, site)


def _install_wheel(site: Path) -> Path:
    """Build the wheel of the checkout, and install it into the folder ``site`` as pip would."""
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(site)]
    subprocess.run(build, cwd=ROOT, capture_output=True, check=True)
    (wheel,) = site.glob("*.whl")
    with zipfile.ZipFile(wheel) as files:
        files.extractall(site)
    wheel.unlink()
    compileall.compile_dir(site, quiet=2)
    return site


class Project:
    """A folder with the tests, and an environment that has everything except otpy."""

    def __init__(self, folder: Path) -> None:
        self._tests = folder / "project"
        self._tests.mkdir()
        for name, text in TESTS.items():
            (self._tests / name).write_text(text)
        home = folder / "venv"
        venv.create(home, symlinks=True)
        places = sysconfig.get_paths("venv", {"base": str(home), "platbase": str(home)})
        self._python = Path(places["scripts"], "python")
        for name in INSTALLED:
            _copy_with_dependencies(name, Path(places["purelib"]))
        compileall.compile_dir(places["purelib"], quiet=2)

    def _run(self, site: Path | None, *arguments: str) -> str:
        """Run pytest with the otpy in ``site``, or without any, and return its output."""
        own = ("PYTEST_", "OTPY_", "COVERAGE_")
        env = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        env |= {"PYTHONPATH": str(site or ""), "PYTHONDONTWRITEBYTECODE": "1"}
        command = [self._python, "-m", "pytest", "-qs", "-p", "no:cacheprovider", *arguments]
        done = subprocess.run(command, cwd=self._tests, env=env, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def whole_run(self, site: Path, *arguments: str) -> float:
        """Return the CPU time of a run."""
        import resource  # Windows lacks it, and can still list the rows

        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        self._run(site, *arguments)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime

    def first_freeze(self, site: Path | None) -> float:
        """Return the CPU time of the first ``freeze_time`` of a run."""
        return float(self._run(site, "test_freeze.py").split("SECONDS")[1].split()[0])


def _compared(row: str, with_otpy, peer: str, without_otpy, plan: Plan) -> list[Figure]:
    made = figures(row, "s", alternate({OURS: with_otpy, peer: without_otpy}, plan.many))
    judge(made, OURS, Reach(f"<= {LIMIT} x {peer}", LIMIT, peer))
    show_peer(made, OURS, peer)
    return made


def runs(plan: Plan) -> list[Figure]:
    """Runs with a single test, which uses either nothing of otpy or a durable server in SQLite."""
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as name:
        folder = Path(name)
        project = Project(folder)
        ours = _install_wheel(folder / "site")
        unrelated = partial(project.whole_run, ours, "test_unrelated.py")
        plugin_off = partial(unrelated, "-p", "no:otpy")
        durable = partial(project.whole_run, ours, "test_durable.py")
        freeze = project.first_freeze
        return [
            *_compared(UNRELATED, unrelated, OFF, plugin_off, plan),
            *figures(DURABLE, "s", alternate({OURS: durable}, plan.rounds)),
            *_compared(FREEZE, partial(freeze, ours), ABSENT, partial(freeze, None), plan),
        ]
