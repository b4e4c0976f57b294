"""PostgreSQL on a host of its own. Other hosts need a password and TLS."""

import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import psycopg

from otpy._joining.roster import FRESH_TIME
from tests.helpers.servers import postgres
from tests.helpers.waiting import until

PASSWORD = "correct-horse"
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")
ACCESS = """\
local all,replication postgres trust
local all all scram-sha-256
hostssl all all all scram-sha-256
"""
SETTINGS = (
    "--listen_addresses=*",
    "--ssl=on",
    "--fsync=off",
    "--log_min_error_statement=panic",
    "--log_error_verbosity=terse",
    "--shared_buffers=16MB",
    "--dynamic_shared_memory_type=sysv",  # this kind vanishes with the host
)


class Database:
    """A server whose database ``shop`` belongs to the role ``app``; or a standby of ``primary``."""

    def __init__(self, network, primary=None):
        self.host = network.host()
        self.folder = network.folder / f"postgres-{self.host.address}"
        self.data = self.folder / "data"
        self.authorities = network.folder / "authorities.pem"
        self.connections = {}  # they are kept, because tests poll
        network.stack.callback(self._disconnect)
        self.folder.mkdir()
        shutil.chown(self.folder, **postgres.USER)
        if primary is None:
            subprocess.run(["cp", "-a", postgres.empty_data(), self.data], check=True)
        else:
            source = f"--dbname=host={primary.folder} user=postgres"
            postgres.run("pg_basebackup", "--no-sync", "-cfast", "-R", source, "-D", self.data)
        (self.data / "pg_hba.conf").write_text(ACCESS)
        self._certify()
        self.start()
        if primary is None:
            self.add_role("app")
            self.add_database("shop")

    def _certify(self):
        key, certificate = self.data / "server.key", self.data / "server.crt"
        command = [
            *("openssl", "req", "-x509", "-nodes", "-subj", f"/CN={self.host.address}"),
            *("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-addext", f"subjectAltName=IP:{self.host.address},IP:{self.host.address6}"),
            *("-keyout", key, "-out", certificate),
        ]
        subprocess.run(command, check=True, capture_output=True, **postgres.USER)
        with self.authorities.open("a") as file:
            file.write(certificate.read_text())

    def start(self):
        server = Path(postgres.INITDB).with_name("postgres")
        folders = ["-D", self.data, "-k", self.folder]
        self.program = self.host.start(*AS_POSTGRES, server, *folders, *SETTINGS)
        until(self._answers)

    def _answers(self):
        self.program.check_running()
        with suppress(psycopg.OperationalError):
            return self.sql("SELECT 1", database="postgres")

    def stop(self):
        self._disconnect()
        self.program.stop(signal.SIGINT)

    def _disconnect(self):
        while self.connections:
            self.connections.popitem()[1].close()

    @property
    def url(self):
        return self.url_of()

    def url_of(self, role="app", database="shop", address=None):
        tls = f"sslmode=verify-full&sslrootcert={self.authorities}"
        return f"postgresql://{role}:{PASSWORD}@{address or self.host.address}/{database}?{tls}"

    def operator_url(self, database="shop"):
        return f"postgresql://postgres@/{database}?host={self.folder}&port=5432"

    def sql(self, statement, database="shop"):
        """Run a statement as an operator; return the first column of its rows."""
        if database not in self.connections:
            url = self.operator_url(database)
            self.connections[database] = psycopg.connect(url, autocommit=True)
        cursor = self.connections[database].execute(statement)
        return [row[0] for row in cursor] if cursor.description else []

    def add_role(self, name):
        self.sql(f"CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'", database="postgres")

    def add_database(self, name):
        self.sql(f"CREATE DATABASE {name} OWNER app", database="postgres")

    def copy_to(self, name):
        self.add_database(name)
        dump = self.folder / "dump"
        postgres.run("pg_dump", "-Fc", "-f", dump, self.operator_url())
        postgres.run("pg_restore", "-d", self.operator_url(name), dump)

    def names(self):
        """Return the names of the listed nodes."""
        try:
            return set(self.sql("SELECT name FROM otpy_nodes"))
        except psycopg.errors.UndefinedTable:
            return set()

    def await_renewal(self, host):
        """Wait until the only node of a host has written its row, and then written it again."""
        written = f"SELECT seen_at FROM otpy_nodes WHERE host = '{host.address}'"
        first = until(lambda: self.sql(written))
        until(lambda: self.sql(written) > first)

    def keep_fresh(self, host, database="shop"):
        """Renew a host's rows whenever a node writes its own, however slow the machine is."""
        trigger = f"""
            CREATE FUNCTION renew() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                UPDATE otpy_nodes SET seen_at = now() WHERE host = '{host.address}';
                RETURN NULL;
            END $$;
            CREATE TRIGGER renew BEFORE INSERT ON otpy_nodes EXECUTE FUNCTION renew()
        """
        self.sql(trigger, database)

    def let_age(self, host, database="shop"):
        """Undo ``keep_fresh``, and skip all but a second of the time until the rows are stale."""
        self.sql("DROP FUNCTION renew CASCADE", database)
        earlier = f"now() - interval '{FRESH_TIME - 1} seconds'"
        self.sql(
            f"UPDATE otpy_nodes SET seen_at = {earlier} WHERE host = '{host.address}'", database
        )
