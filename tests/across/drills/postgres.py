"""PostgreSQL as the store of a drill."""

import signal

import psycopg

from otpy.testing import DrillStore
from tests.helpers import needs
from tests.helpers.servers import postgres
from tests.helpers.waiting import until

STREAMING = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"


class PostgresStore(DrillStore):
    """A server of its own; ``server.sql`` reaches the one that takes writes. Call ``close``."""

    def __init__(self, **options):
        self.server = postgres.Server(**options)

    def address(self):
        return "127.0.0.1", self.server.port

    def stop(self):
        self.server.kill()

    def start(self):
        self.server.start()

    def fail_over(self):
        """Promote a standby on another port. It has every commit, as a synchronous one would."""
        old, new = self.server, postgres.Server(source=self.server)
        try:
            until(lambda: old.sql(STREAMING))
            old.process.send_signal(signal.SIGINT)  # it sends the rest of its log before it ends
            old.process.wait(60)
            new.sql("SELECT pg_promote()")
        finally:
            self.server = new
            old.close()

    def close(self):
        self.server.close()


class PooledStore(PostgresStore):
    """A server behind PgBouncer in transaction mode. It is back when PgBouncer reaches it."""

    def __init__(self):
        needs.server(postgres.NO_POOLER)  # before a server starts that nobody would close
        super().__init__()
        self.pooler = postgres.Pooler(self.server)

    def address(self):
        return "127.0.0.1", self.pooler.port

    def start(self):
        super().start()
        # PgBouncer pauses after a failed connection.
        until(lambda: self.pooler.sql("SELECT 1"), ignoring=psycopg.OperationalError)

    def fail_over(self):
        super().fail_over()
        old, self.pooler = self.pooler, postgres.Pooler(self.server)
        old.close()

    def close(self):
        self.pooler.close()
        super().close()
