"""Django projects in OS processes of their own, because Django's settings belong to a program."""

import os
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.paths import ROOT

pytest.importorskip("django")

EXAMPLE = ROOT / "examples" / "django_billing"
WAIT = 120.0  # seconds; for a busy machine
HERE = Path(__file__).parent
# All projects have the same path, because each other one would need its own forking server.
PATH = os.pathsep.join(map(str, [HERE / "probe", HERE / "rows", ROOT]))
PRELOAD = (
    *NODE,
    *("otpy.aio", "otpy.asgi", "otpy.cron", "otpy.horde", "otpy.tools.run.program", "otpy.wsgi"),
    *("django.core.wsgi", "django.db.migrations", "psycopg", "pytest"),
)


@pytest.fixture
def project(database_servers, tmp_path):
    """Return a function that makes a ``Project`` on a new database."""
    with ExitStack() as stack:

        def make(kind, folder=EXAMPLE, servers=database_servers, **env):
            return stack.enter_context(closing(Project(kind, servers, folder, tmp_path, env)))

        yield make


class Project:
    """A project with the example's variables for its database, and a cluster of its own.

    ``run`` and ``start`` take further variables, and another ``home``. They fork the program,
    unless you pass ``fresh=True`` because its imports or its exit matter.
    """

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
        unset = {name: None for name in os.environ if name.startswith(prefixes)}
        self.variables = {**unset, "PYTHONPATH": PATH, **database, **env}

    def sql(self, statement):
        return self.server.sql(statement, database=self.name)

    def _options(self, home=None, fresh=False, **variables):
        env = programs.own_home(home or self.home, **self.variables | variables)
        return {"cwd": self.folder, "env": env, "preload": None if fresh else PRELOAD}

    def run(self, *words, check=True, **options):
        """Run Python to its end; return its output."""
        done = programs.run(
            [programs.PYTHON, *words],
            code=None,
            timeout=2 * WAIT,
            stderr=subprocess.STDOUT,
            **self._options(**options),
        )
        assert (done.returncode == 0) == check, done.stdout
        return done.stdout

    def pytest(self, *words, **env):
        """Run tests with pytest-django, which must pass; return the output."""
        pytest.importorskip("pytest_django")
        plugins = ["-potpy.testing.plugin", "-ppytest_django.plugin", "-pno:cacheprovider"]
        options = ["-q", *plugins, "-c", "pytest.ini", "--noconftest", "--tb=short"]
        return self.run("-m", "pytest", *options, *words, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", **env)

    def start(self, command, **options):
        """Start Python in a process group of its own."""
        program = programs.start(
            [programs.PYTHON, *command.split()],
            log=self.home / "log",
            start_new_session=True,
            **self._options(**options),
        )
        self.programs.append(program)
        return program

    @property
    def log(self):
        return (self.home / "log").read_text()

    def close(self):
        for program in self.programs:
            programs.end(program)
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
