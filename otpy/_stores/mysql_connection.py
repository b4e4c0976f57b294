"""Connections to the MySQL or MariaDB server that takes writes, whose every wait has a deadline.

PyMySQL has no public way to change a time limit, to learn whether a statement is under way, or to
say how secure a given socket is. So this module uses private names, and ``pyproject.toml`` gives
the package an upper bound.
"""

import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pymysql
from pymysql.constants import CLIENT

from otpy._stores.address import Changing
from otpy._stores.dialer import Dialer, seconds_until
from otpy._stores.mysql import IS_READ_ONLY, MySQLUrl
from otpy._stores.route import is_socket_path
from otpy._system.thread_locks import RLock
from otpy.terms.errors import StoreError, StoreRefused

# Relies on internals of PyMySQL: a connection's timeouts, ``_execute_command``,
# ``_read_query_result``, ``_read_ok_packet``, ``_result``, ``_secure`` and ``_ssl_required``. If
# these change, deadlines or the demand for TLS silently stop applying, or a heartbeat disturbs a
# job's query. Check with tests/election/test_mysql.py and tests/cron/test_mysql_ledger.py.

Row = tuple[Any, ...]

LOCK_TIMEOUT = 4  # seconds for which a statement waits for a lock
# Without NO_AUTO_VALUE_ON_ZERO, MySQL would replace the key 0 of a ``horde.Row`` with an
# AUTO_INCREMENT value.
MODES = "STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,PIPES_AS_CONCAT,NO_AUTO_VALUE_ON_ZERO"
SESSION = (
    f"SET SESSION sql_mode = '{MODES}', "
    f"innodb_lock_wait_timeout = {LOCK_TIMEOUT}, lock_wait_timeout = {LOCK_TIMEOUT}"
)
OFF = ("0", "OFF")
SETTINGS = """SHOW VARIABLES WHERE Variable_name IN ('innodb_flush_log_at_trx_commit', 'log_bin',
'sync_binlog', 'wsrep_on', 'group_replication_single_primary_mode')"""

# Numbers of errors.
CLIENT_ERRORS = range(2000, 3000)
READ_ONLY = (1290, 1792, 1836)
# The errors of a Galera or replication group without a quorum, and of a server that stops.
UNAVAILABLE = (1047, 3100, 1053)
# Errors about the user or password, the database, the client's host, the account and TLS.
LOGIN_REFUSED = (1044, 1045, 1049, 1130, 1251, 1698, 1820, 1862, 2026, 2059, 3118, 3159, 4151)
# Errors about a right, the syntax, a value, a column, a collation and the format of the binary log.
LASTING = (1044, 1142, 1143, 1227, 1064, 1406, 1054, 1273, 1665)


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one statement: its rows, and the number of those that it has matched."""

    rows: list[Row]
    count: int


class Connection(pymysql.Connection):  # type: ignore[type-arg,unused-ignore]
    """PyMySQL's connection, with a time limit that can change and a ping from another thread."""

    def __init__(self, **options: Any) -> None:
        self._busy = RLock()
        self._is_answered = True
        self._was_closed = False
        self._result: Any = None
        base: Any = super()
        base.__init__(defer_connect=True, **options)

    @property
    def is_lost(self) -> bool:
        return not self.open and not self._was_closed

    def limit(self, until: float | None) -> None:
        """Set the deadline of what follows."""
        self._read_timeout = self._write_timeout = None if until is None else seconds_until(until)

    def ask(self, statements: str, until: float) -> list[Result]:
        """Send statements as one message; return the result of each. Raises PyMySQL's errors."""
        self.limit(until)
        results: list[Result] = []
        cursor: Any = pymysql.cursors.Cursor(self)
        cursor.execute(statements)
        while True:
            results.append(Result(list(cursor.fetchall()), cursor.rowcount))
            if not cursor.nextset():
                return results

    def bound(self, statement: str, values: Sequence[Any] | dict[str, Any]) -> str:
        cursor: Any = pymysql.cursors.Cursor(self)
        text: str = cursor.mogrify(statement, values)
        return text

    # All traffic of a job passes these methods, so ``keep_alive`` never comes between.

    def _execute_command(self, command: int, sql: Any) -> None:
        with self._busy:
            self._is_answered = False
            base: Any = super()
            base._execute_command(command, sql)

    def _read_query_result(self, unbuffered: bool = False) -> Any:
        return self._answer("_read_query_result", unbuffered)

    def _read_ok_packet(self) -> Any:
        return self._answer("_read_ok_packet")

    def _answer(self, method: str, *args: Any) -> Any:
        with self._busy:
            try:
                return getattr(super(), method)(*args)
            finally:
                self._is_answered = True

    def keep_alive(self, until: float) -> None:
        """Ping the server, unless a statement is under way. Any thread may call this."""
        if self._busy.acquire(blocking=False):
            result = self._result
            try:
                is_read = result is None or not (result.unbuffered_active or result.has_next)
                if self._is_answered and is_read:
                    self.limit(until)
                    with suppress(pymysql.Error):  # the next statement fails, too
                        self.ping(reconnect=False)
                    self.limit(None)
            finally:
                self._result = result
                self._busy.release()

    def close(self) -> None:
        self._was_closed = True
        self.limit(0.0)
        with suppress(pymysql.Error):
            super().close()


class Primary(Dialer[MySQLUrl, Connection]):
    """The server that takes writes. Its methods raise ``StoreError``.

    A connection ``for_jobs`` has the server's own settings, and takes one statement at a time.
    """

    def __init__(self, url: MySQLUrl | Changing[MySQLUrl], for_jobs: bool = False) -> None:
        self.for_jobs = for_jobs
        super().__init__("MySQL", url, self._greet)

    def ask(self, statements: str, values: dict[str, Any], until: float) -> list[Result]:
        """Run statements, each as a transaction, on a server that takes writes."""
        connection = self.connected(until)
        try:
            *results, flags = connection.ask(
                f"{connection.bound(statements, values)}; {IS_READ_ONLY}", until
            )
        except pymysql.Error as error:
            raise self.error(error) from error
        self.check(flags)
        return results

    def check(self, flags: Result) -> None:
        """Disconnect and raise ``StoreError`` if the result of ``IS_READ_ONLY`` shows a replica."""
        if _is_read_only(flags):  # a replica may have returned outdated rows
            raise StoreError(self.failed("it is read-only"))

    def error(self, error: Exception) -> StoreError:
        """Return what to raise for an error of PyMySQL, and leave a server that has failed."""
        code = error_code(error)
        if not code or code in CLIENT_ERRORS or code in READ_ONLY or code in UNAVAILABLE:
            return StoreError(self.failed(_text(error)))
        kind = StoreRefused if code in LASTING else StoreError
        return kind(f"{self.where}: {_text(error)}")

    def risks(self, until: float) -> list[str]:
        """Return the settings with which the server could lose or contradict a commit."""
        settings: dict[str, str] = dict(self.ask(SETTINGS, {}, until)[0].rows)
        risks: list[str] = []
        durable = {"innodb_flush_log_at_trx_commit": ["1", "3"]}
        if settings.get("log_bin") == "ON":
            durable["sync_binlog"] = ["1"]
        for name, safe in durable.items():
            if (value := settings.get(name, "1")) not in safe:
                risks.append(f"with {name} = {value} a crash may undo commits; set it to 1")
        is_group = settings.get("group_replication_single_primary_mode") == "OFF"
        if is_group or settings.get("wsrep_on") == "ON":
            risks.append("several servers take writes; let all nodes use the same one at a time")
        return risks

    def _greet(self, address: str, until: float) -> Connection:
        url, is_local = self.url, is_socket_path(address)
        tls = None if is_local and not url.needs_tls else url.tls
        connection = Connection(
            host=url.hosts[self.index][0],
            user=url.user or None,
            password=url.password.encode(),
            database=url.database,
            charset="utf8mb4",
            autocommit=not self.for_jobs,  # so a job stays in a transaction after DDL
            client_flag=0 if self.for_jobs else CLIENT.FOUND_ROWS | CLIENT.MULTI_STATEMENTS,
            init_command=None if self.for_jobs else SESSION,
            program_name="otpy",
            ssl=None if tls is None else tls.context(),
            ssl_disabled=tls is None,
        )
        # What PyMySQL sets only for a socket and for TLS settings that it has made itself.
        vars(connection).update(_secure=is_local, _ssl_required=url.needs_tls)
        if not url.needs_tls:
            connection.client_flag &= ~CLIENT.SSL
        plain = self.socket_to(address, until)
        connection.limit(until)
        try:
            connection.connect(plain)
            (flags,) = connection.ask(IS_READ_ONLY, until)
        except (pymysql.Error, RuntimeError) as error:
            connection.close()
            raise _login_error(error) from None
        if _is_read_only(flags):
            connection.close()
            raise StoreError("it is read-only")
        return connection


def error_code(error: BaseException | None) -> int:
    code = error.args[0] if isinstance(error, pymysql.Error) and error.args else 0
    return code if isinstance(code, int) else 0


def _text(error: Exception) -> str:
    if isinstance(error.__context__, TimeoutError):
        return "no answer in time"
    return str(error.args[-1]) if error_code(error) else str(error) or "the connection is closed"


def _login_error(error: Exception) -> StoreError:
    if isinstance(error, RuntimeError):  # the password must be encrypted
        return StoreRefused(f"{error}; install it with: pip install 'otpy-actors[mysql]'")
    if isinstance(cause := error.__context__, ssl.SSLCertVerificationError):
        return StoreRefused(
            f"its certificate is not accepted ({cause.verify_message}); name the file of its "
            "authority with the option ssl_ca="
        )
    if error_code(error) in LOGIN_REFUSED:
        return StoreRefused(f"{_text(error)}; check the user, its password and its rights")
    return StoreError(_text(error))


def _is_read_only(flags: Result) -> bool:
    return any(str(flag) not in OFF for flag in flags.rows[0])
