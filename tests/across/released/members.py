"""Clusters of nodes of released versions and of the current one, each an OS process."""

import json
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.logs import without_watchdog
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.helpers.releases import CURRENT, home_of
from tests.helpers.terminal import Terminal

Version = str  # "current", or the commit of a release
HERE = Path(__file__).parent
COOKIE = "the cookie of both versions"
SHOWN = 4000  # characters of a node's log that a failure shows
PRELOAD = (*NODE, "mixed_node")
# The option ``imports`` of the nodes that load hordes, and of those that load every subsystem.
WITH_KEYS = (
    "first_use",
    "mixed_keys",
    "mixed_links",
    "mixed_queues",
    "mixed_watches",
    "racing_keys",
)
WITH_SHOP = ("mixed_auctions", "mixed_orders", "mixed_shelves", "stored_shop")


def preload_for(imports: str) -> tuple[str, ...]:
    """The large modules that a node imports anyway. Each distinct result costs an interpreter."""
    if imports in WITH_SHOP:
        return (*PRELOAD, "mixed_shop")
    return (*PRELOAD, "otpy.horde") if imports in WITH_KEYS else PRELOAD


def environment_for(otpy_home: Path) -> dict[str, str]:
    """The environment of a program that runs the ``otpy`` in this folder."""
    return {
        **os.environ,
        "PYTHONPATH": os.pathsep.join(map(str, (otpy_home, HERE, ROOT))),
        "PYTHONSAFEPATH": "1",  # not the otpy of the present directory
    }


def running_with(otpy_home: Path, *words: Any, **options: Any) -> AbstractContextManager[Any]:
    """Run Python with the ``otpy`` in this folder during a block. Input and output are pipes."""
    usual = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "env": environment_for(otpy_home)}
    return programs.running([PYTHON, *words], preload=PRELOAD, **usual | options)


def leading_with(otpy_home: Path, short: str, database: Path) -> Terminal:
    """Start ``otpy lead warmer`` with an election in SQLite. Its program prints ``token=N``."""
    options = ["--name", f"{short}@127.0.0.1", "--directory", str(database.with_name(short))]
    program = ["sh", "-c", "echo token=$OTPY_TOKEN; exec sleep 600"]
    variables = {"OTPY_ELECTION": f"sqlite:///{database}", "OTPY_COOKIE": COOKIE}
    return Terminal(
        [PYTHON, "-m", "otpy", "lead", "warmer", *options, "--", *program],
        preload=PRELOAD,
        cwd=database.parent,
        env=environment_for(otpy_home) | variables,
    )


class Member:
    """One node, which runs ``mixed_node``."""

    def __init__(self, short: str, otpy_home: Path, folder: Path, options: dict[str, Any]) -> None:
        self.name = f"{short}@127.0.0.1"
        self.version = "current" if otpy_home == CURRENT else otpy_home.name
        self.folder = folder
        self._log = folder / f"{short}.log"
        told = {"cookie": COOKIE, "directory": str(folder / "nodes")}
        if options.pop("durable", False):
            told["state_dir"] = str(folder / f"state-{short}")
        imports = options.pop("imports", "mixed_node")
        program = f"import {imports}, mixed_node; mixed_node.main()"
        self._process = programs.start(
            [PYTHON, "-c", program, self.name, json.dumps(told | options)],
            preload=preload_for(imports),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            log=self._log,
            cookie=COOKIE,
            env=environment_for(otpy_home),
        )
        self._home = otpy_home

    def started(self) -> None:
        """Wait until it runs, and check that it has the right version."""
        assert self.answer() == str(self._home / "otpy" / "__init__.py")

    def ask(self, function: str, *args: Any) -> Any:
        """The value of a function of ``mixed_node``, run by this node."""
        self.tell(function, *args)
        return self.answer()

    def tell(self, function: str, *args: Any) -> None:
        """Have the node run a function; ``answer`` gives the value."""
        assert self._process.stdin is not None
        print(json.dumps([function, *args]), file=self._process.stdin, flush=True)

    def answer(self) -> Any:
        """The value of what was told. Raises ``AssertionError`` with what went wrong there."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        good, value = json.loads(line) if line else (False, "the program has ended")
        assert good, f"{self.name}: {value}\n{self._log.read_text()[-SHOWN:]}"
        return value

    def complaints(self) -> str:
        """The warnings and errors that the node has logged."""
        return without_watchdog(self._log.read_text())

    def stop(self) -> None:
        """Stop the node gracefully, and wait for its end."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        assert self._process.wait(30) == 0, self._log.read_text()[-SHOWN:]

    def kill(self) -> None:
        """End the OS process at once."""
        programs.end(self._process)


Start = Callable[..., list[Member]]


def ask_all(members: list[Member], function: str, *args: Any) -> list[Any]:
    """The values of a function that all these nodes run at the same time."""
    for member in members:
        member.tell(function, *args)
    return [member.answer() for member in members]


@pytest.fixture(scope="module")
def start_members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Start]]:
    """Begin a cluster: gives ``start(options of start_node, a=LATEST, b="current")``."""
    with clusters_in(tmp_path_factory) as new_cluster:
        yield new_cluster


@contextmanager
def clusters_in(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[], Start]]:
    """Give a function that begins a cluster, and kill all nodes after the block."""
    started: list[Member] = []

    def new_cluster() -> Start:
        folder = tmp_path_factory.mktemp("mixed")

        def start(options: dict[str, Any] | None = None, **versions: Version) -> list[Member]:
            members = [
                Member(short, home_of(version, tmp_path_factory), folder, dict(options or {}))
                for short, version in versions.items()
            ]
            started.extend(members)
            for member in members:
                member.started()
            return members

        return start

    yield new_cluster
    for member in started:
        member.kill()
