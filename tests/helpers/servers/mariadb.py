"""MariaDB."""

import atexit
import getpass
import os
import shutil
import subprocess
import tempfile
import time
from contextlib import closing, suppress
from functools import cache
from pathlib import Path

from otpy.election import MySQL
from tests.helpers import needs
from tests.helpers.ports import free_port
from tests.helpers.servers.daemon import Daemon

try:
    import pymysql
except ImportError:
    pymysql = None

PROGRAM = shutil.which("mariadbd", path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")
MISSING = None if pymysql and PROGRAM else "there is no PyMySQL, or no mariadbd (mariadb-server)"


class Server(Daemon):
    """It has users and rights only with ``accounts``, because they take seconds to install."""

    program = PROGRAM
    missing = MISSING
    small = ("--innodb-log-file-size=4M", "--innodb-buffer-pool-size=32M", "--key-buffer-size=64K")
    least_ttl = 1.0
    silent = 1.0

    def __init__(self, directory, *options, accounts=False):
        needs.server(self.missing)
        self.port = free_port()
        self.data = directory / f"mysql{self.port}"
        self.socket = f"/tmp/otpy-mysql-{self.port}.sock"  # pytest's paths are too long for one
        empty, needed = self.empty_data(accounts)
        shutil.copytree(empty, self.data)
        own = [f"--port={self.port}", "--bind-address=127.0.0.1", f"--socket={self.socket}"]
        command = [self.program, *self.options_for(self.data), *own, *needed, *options]
        super().__init__(command, self.data.with_suffix(".log"), self.answers)
        self.sql("CREATE DATABASE jobs", database=None)

    @classmethod
    def options_for(cls, data):
        # A server that starts deletes all temporary tables in its tmpdir, also those of others.
        folders = [f"--datadir={data}", f"--tmpdir={tempfile.mkdtemp(dir=data.parent)}"]
        return ["--no-defaults", *folders, f"--user={getpass.getuser()}", *cls.small]

    @classmethod
    @cache
    def empty_data(cls, accounts):
        """Return the data that each new server copies, and the options that it needs for them."""
        data = Path(tempfile.mkdtemp(prefix="otpy-mysql-"), "data")
        atexit.register(shutil.rmtree, data.parent, ignore_errors=True)
        return data, cls.install(data, accounts)

    @classmethod
    def install(cls, data, accounts):
        """Make the folder of the data; return further options of the server."""
        data.mkdir()
        if not accounts:  # a server that has never stopped cannot recover from a kill
            command = [PROGRAM, *cls.options_for(data), "--bootstrap"]
            subprocess.run(command, check=True, capture_output=True, input=b"", timeout=200)
            return ["--skip-grant-tables"]
        options = ["--skip-test-db", "--auth-root-authentication-method=normal"]
        command = ["mariadb-install-db", *cls.options_for(data), *options]
        subprocess.run(command, check=True, capture_output=True, timeout=200)
        return []

    def kill(self):
        super().kill()
        # MySQL does not start while the lock names a process, even one that is only not reaped yet.
        for path in (self.socket, f"{self.socket}.lock"):
            with suppress(FileNotFoundError):
                os.unlink(path)

    def close(self):
        self.kill()
        shutil.rmtree(self.data)

    @property
    def url(self):
        return self.url_of("root", "jobs")

    def url_of(self, user, database):
        return f"mysql://{user}@127.0.0.1:{self.port}/{database}"

    def sql(self, statement, *values, database="jobs"):
        """Run a statement as an operator; return its rows."""
        options = {"user": "root", "database": database, "autocommit": True, "ssl_disabled": True}
        with closing(pymysql.connect(host="127.0.0.1", port=self.port, **options)) as connection:
            cursor = connection.cursor()
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())

    def answers(self):
        with suppress(pymysql.OperationalError):
            return self.sql("SELECT 1", database=None)

    def election(self, name, ttl):
        return MySQL(name, self.url, ttl=ttl)

    def delete_key(self, name):
        self.sql("DELETE FROM otpy_elections WHERE name = %s", name)

    def seconds_left(self, name):
        left = "`until` / 1e6 - UNIX_TIMESTAMP(NOW(6))"
        return self.sql(f"SELECT {left} FROM otpy_elections WHERE name = %s", name)[0][0]

    def let_pass(self, name, seconds):
        statement = "UPDATE otpy_elections SET `until` = `until` - %s WHERE name = %s"
        self.sql(statement, int(seconds * 1e6), name)

    def new_database(self):
        name = f"cron{time.monotonic_ns()}"
        self.sql(f"CREATE DATABASE {name}")
        return name

    def new_ledger(self):
        return self.url_of("root", self.new_database())
