"""PostgreSQL as the store of a drill."""

import signal
from contextlib import suppress

import psycopg

from otpy.testing import DrillStore, eventually
from tests.helpers.servers import postgres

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
            eventually(lambda: old.sql(STREAMING), 60.0)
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
        super().__init__()
        self.pooler = postgres.Pooler(self.server)

    def address(self):
        return "127.0.0.1", self.pooler.port

    def start(self):
        super().start()
        eventually(self._answers, 60.0)  # PgBouncer pauses after a failed connection

    def _answers(self):
        with suppress(psycopg.OperationalError):
            return self.pooler.sql("SELECT 1")

    def fail_over(self):
        super().fail_over()
        old, self.pooler = self.pooler, postgres.Pooler(self.server)
        old.close()

    def close(self):
        self.pooler.close()
        super().close()
