"""Django projects in OS processes of their own, because Django's settings belong to a program."""

import os
import signal
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from otpy.testing import eventually
from tests.helpers.paths import ROOT
from tests.helpers.servers import module_of

pytest.importorskip("django")

EXAMPLE = ROOT / "examples" / "django_billing"
WAIT = 120.0  # seconds; for a busy machine


@pytest.fixture(scope="session")
def database_servers(tmp_path_factory):
    """Start each server when a test first needs it."""
    running = {}
    with ExitStack() as stack:

        def server(name):
            if name not in running:
                made = module_of(name).Server(tmp_path_factory.mktemp(name))
                running[name] = stack.enter_context(closing(made))
            return running[name]

        yield server


@pytest.fixture
def project(database_servers, tmp_path):
    """Return a function that makes a ``Project`` on a new database."""
    with ExitStack() as stack:
        yield lambda kind, folder=EXAMPLE, **env: stack.enter_context(
            closing(Project(kind, database_servers, folder, tmp_path, env))
        )


class Project:
    """A project with the example's variables for its database, and a cluster of its own."""

    def __init__(self, kind, servers, folder, home, env):
        self.folder, self.home, self.programs = folder, home, []
        self.name = f"billing{time.monotonic_ns()}"
        database = {"DB_ENGINE": "sqlite3", "DB_NAME": home / "billing.db"}
        if kind != "sqlite":
            self.server, is_postgres = servers(kind), kind == "postgres"
            self.server.sql(f"CREATE DATABASE {self.name}")
            database = {
                "DB_ENGINE": "postgresql" if is_postgres else "mysql",
                "DB_USER": "postgres" if is_postgres else "root",
                "DB_NAME": self.name,
                "DB_HOST": "127.0.0.1",
                "DB_PORT": self.server.port,
            }
        prefixes = ("OTPY_", "PYTEST_")
        self.env = {key: text for key, text in os.environ.items() if not key.startswith(prefixes)}
        own = {**dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), home), **database, **env}
        self.env |= {key: str(value) for key, value in own.items()}

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def run(self, *words, check=True, **env):
        """Run Python to its end; return its output."""
        done = subprocess.run(
            [sys.executable, *words],
            cwd=self.folder,
            env=self.env | env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=2 * WAIT,
            check=False,
        )
        assert (done.returncode == 0) == check, done.stdout
        return done.stdout

    def pytest(self, *words, **env):
        """Run tests with pytest-django, which must pass; return the output."""
        pytest.importorskip("pytest_django")
        plugins = ["-potpy.testing.plugin", "-ppytest_django.plugin", "-pno:cacheprovider"]
        options = ["-q", *plugins, "-c", "pytest.ini", "--noconftest", "--tb=short"]
        return self.run("-m", "pytest", *options, *words, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", **env)

    def start(self, command, **env):
        """Start Python in a process group of its own."""
        with (self.home / "log").open("a") as log:
            program = subprocess.Popen(
                [sys.executable, *command.split()],
                cwd=self.folder,
                env=self.env | env,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.programs.append(program)
        return program

    @property
    def log(self):
        return (self.home / "log").read_text()

    def close(self):
        for program in self.programs:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
            program.wait()
        if self.programs:
            print(self.log)


def fetch(port, path, method="GET"):
    """Return the body of a response, or None if there is no connection or it ends without one."""
    try:
        with urlopen(Request(f"http://127.0.0.1:{port}{path}", method=method), None, WAIT) as got:
            return got.read().decode()
    except HTTPError:
        raise
    except OSError:
        return None


def soon(condition):
    """Wait for a condition that is too costly to check every few milliseconds."""
    return eventually(lambda: condition() or time.sleep(0.1), WAIT)
