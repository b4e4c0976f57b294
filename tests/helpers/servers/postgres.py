"""PostgreSQL, and PgBouncer in front of it, on ports of their own."""

import atexit
import os
import re
import shutil
import signal
import subprocess
import tempfile
from contextlib import closing, suppress
from functools import cache
from pathlib import Path

import psycopg

from otpy.election._postgres import Postgres
from tests.helpers import needs
from tests.helpers.ports import free_port
from tests.helpers.servers.certificates import certificate
from tests.helpers.servers.daemon import Daemon
from tests.helpers.stopping import await_stopped, stop

PROGRAMS = [*sorted(Path("/usr/lib/postgresql").glob("*/bin"), reverse=True)]
INITDB = shutil.which("initdb", path=os.pathsep.join([*map(str, PROGRAMS), os.environ["PATH"]]))
PGBOUNCER = shutil.which("pgbouncer", path=os.environ["PATH"] + os.pathsep + "/usr/sbin")
MISSING = None if INITDB else "there is no PostgreSQL server (Debian: apt-get install postgresql)"
NO_POOLER = None if PGBOUNCER else "there is no PgBouncer (Debian: apt-get install pgbouncer)"
IS_ROOT = os.name == "posix" and os.geteuid() == 0
USER = {"user": "postgres", "group": "postgres"} if IS_ROOT else {}  # it refuses root
SETTINGS = {
    "dynamic_shared_memory_type": "mmap",  # a killed server would leave files in /dev/shm
    "fsync": "off",
    "listen_addresses": "127.0.0.1",
    "max_connections": "120",  # a benchmark has 100 workers
    "wal_writer_delay": "10s",  # a crash then loses what nobody has waited for
}
DEFAULTS = {"listen_addresses": "127.0.0.1"}  # the settings for measurements


def run(program, *args):
    command = [Path(INITDB).parent / program, *args]
    subprocess.run(command, check=True, capture_output=True, timeout=60, cwd="/", **USER)


def new_directory():
    """Return a directory for a server, because pytest's are closed to other users."""
    directory = Path(tempfile.mkdtemp(prefix="otpy-postgres-"))
    if USER:
        shutil.chown(directory, **USER)
    return directory


@cache
def empty_data():
    """Return the data of a new server, which is quicker to copy than to make again."""
    directory = new_directory()
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    run("initdb", "--no-sync", "-A", "trust", "-U", "postgres", directory / "data")
    return directory / "data"


class Endpoint(Daemon):
    """A program that speaks PostgreSQL's protocol, in a directory of its own."""

    def __init__(self):
        self.directory = new_directory()
        self.port = free_port()
        super().__init__(self.install(), self.directory / "log", self.answers, cwd="/", **USER)

    def install(self):
        """Write the program's files, and return its command."""
        raise NotImplementedError

    def answers(self):
        with suppress(psycopg.OperationalError):
            return self.sql("SELECT 1")

    def signal(self, number):
        """Send a signal to all processes of the server, and return them."""
        pids = self.pids() if self.is_running else []
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)
        return pids

    def pids(self):
        """Return the first process and its children, PostgreSQL's backends.

        Each backend has a session of its own.
        """
        pids = [self.process.pid]
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                parent = int(stat.read_text().rpartition(")")[2].split()[1])
            except OSError:
                continue  # it has ended meanwhile
            if parent == self.process.pid:
                pids.append(int(stat.parent.name))
        return pids

    def kill(self):
        killed = self.signal(signal.SIGKILL)
        super().kill()
        for pid in killed:  # no new server starts while a backend still has the shared memory
            await_stopped(pid)

    def close(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)

    def pause(self):
        stop(self.process.pid)  # first, so that no backend is started or reaped meanwhile
        stop(*self.pids())

    def resume(self):
        self.signal(signal.SIGCONT)

    def url(self, user="postgres", database="postgres", **options):
        given = "&".join(f"{name}={value}" for name, value in options.items())
        return f"postgresql://{user}@127.0.0.1:{self.port}/{database}?{given}"

    def sql(self, statement, *values, **options):
        """Run a statement as an operator; return its rows."""
        with closing(psycopg.connect(self.url(**options), autocommit=True)) as connection:
            cursor = connection.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else []


class Server(Endpoint):
    least_ttl = 1.0
    silent = 1.0

    def __init__(self, directory=None, source=None, settings=SETTINGS):
        needs.server(MISSING)
        self.source, self.settings = source, settings
        super().__init__()

    def install(self):
        self.data = self.directory / "data"
        if self.source is None:
            subprocess.run(["cp", "-a", empty_data(), self.data], check=True)
        else:
            source = self.source.url()
            run("pg_basebackup", "--no-sync", "-cfast", "-R", "-d", source, "-D", self.data)
        settings = {**self.settings, "port": self.port, "unix_socket_directories": self.directory}
        options = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
        return [Path(INITDB).parent / "postgres", "-D", self.data, *options]

    def kill(self):
        super().kill()
        (self.data / "postmaster.pid").unlink(missing_ok=True)  # its number may be in use again

    def add_certificate(self):
        """Put a certificate and its key where the server reads them; return a file with both."""
        both = certificate(self.directory)
        for path in (self.data / "server.key", self.data / "server.crt"):
            shutil.copy(both, path)
            path.chmod(0o600)
            if USER:
                shutil.chown(path, **USER)
        return both

    def election(self, name, ttl):
        return Postgres(name, self.url(), ttl=ttl)

    def delete_key(self, name):
        self.sql("DELETE FROM otpy_elections WHERE name = %s", name)

    def seconds_left(self, name):
        left = "extract(epoch FROM until - clock_timestamp())::float8"
        return self.sql(f"SELECT {left} FROM otpy_elections WHERE name = %s", name)[0][0]

    def let_pass(self, name, seconds):
        earlier = "until - %s * interval '1 second'"
        self.sql(f"UPDATE otpy_elections SET until = {earlier} WHERE name = %s", seconds, name)


class Pooler(Endpoint):
    """PgBouncer."""

    def __init__(self, server, mode="transaction", settings=""):
        needs.server(NO_POOLER)
        self.server, self.mode, self.settings = server, mode, settings
        super().__init__()

    def install(self):
        (self.directory / "pgbouncer.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={self.server.port} user=postgres\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\n"
            f"unix_socket_dir =\npool_mode = {self.mode}\nauth_type = any\n"
            f"admin_users = postgres\ndefault_pool_size = 3\n{self.settings}\n"
        )
        return [PGBOUNCER, "-q", self.directory / "pgbouncer.ini"]

    def lead_to(self, server):
        """Give further transactions to another server. Clients keep their connections."""
        settings = self.directory / "pgbouncer.ini"
        settings.write_text(re.sub(r"port=\d+", f"port={server.port}", settings.read_text()))
        self.sql("RELOAD", database="pgbouncer")
        self.sql("WAIT_CLOSE", database="pgbouncer")
