"""Connections to the primary of Redis or Valkey, whose every wait has a deadline.

redis-py speaks the protocol. Its own pools and retries are not used, because a request that is
repeated unseen could outlast its deadline.
"""

import re
import socket
import ssl
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from typing import Any, cast

import redis
from redis import exceptions

from otpy._stores.address import Changing
from otpy._stores.dialer import Dialer, seconds_until
from otpy._stores.redis import RedisUrl
from otpy._stores.route import Host
from otpy._system import clocks
from otpy.terms.errors import StoreError, StoreRefused

# Relies on internals of redis-py: a connection's ``_connect``, ``_host_error`` and ``_parser``. If
# these change, no connection opens. Check with tests/election/test_redis.py.

RIGHTS = "~otpy:* &otpy:* +@read +@write +@pubsub +eval +info +select +time"
NO_RIGHT = r"NOPERM|no permissions|ACL failure|can't (run|access)"
LASTING = r"WRONGTYPE|unknown command|DB index|cluster mode|AUTH |later version of otpy"


class Connection:
    """A connection over a socket. Its methods raise ``StoreError``."""

    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self._driver = cast("Any", _OverSocket(connected))
        self._driver.connect()
        self.info: dict[str, str] = {}

    def ask(self, until: float, *command: object) -> Any:
        """Return the answer to a command. Without a command, wait for a message."""
        with _translated_errors():
            self._socket.settimeout(seconds_until(until))
            if command:
                self._driver.send_command(*command)
            elif not self._driver.can_read(seconds_until(until)):
                return None
            return self._driver.read_response()

    def ask_each(self, until: float, commands: Sequence[Sequence[object]]) -> list[Any]:
        """Send commands in a pipeline. Return the answer to each, or its ``StoreError``."""
        answers: list[Any] = []
        with _translated_errors():
            self._socket.settimeout(seconds_until(until))
            self._driver.send_packed_command(self._driver.pack_commands(commands))
            for _ in commands:
                try:
                    answers.append(self._driver.read_response())
                except exceptions.ResponseError as error:
                    answers.append(_error(error))
        return answers

    def log_in(self, user: str, password: str, until: float) -> None:
        if user or password:
            self.ask(until, "AUTH", *([user] if user else []), password)

    def inspect(self, until: float) -> None:
        """Read ``info`` anew, and check that the server takes writes."""
        lines = (line.partition(":") for line in self.ask(until, "INFO").splitlines())
        self.info = {name: value for name, _, value in lines}
        if "sentinel_masters" in self.info:
            raise StoreRefused("this is a sentinel; expected a URL that begins with sentinel://")
        if self.info.get("role", "master") != "master":
            raise StoreError("it is a replica, which takes no writes")

    def close(self) -> None:
        self._driver.disconnect()


class _OverSocket(redis.Connection):
    """redis-py's connection over a socket that is open already. It never connects again.

    redis-py has no public way to take a socket, or to leave out its own greeting, so
    ``pyproject.toml`` gives the package an upper bound.
    """

    def __init__(self, connected: socket.socket) -> None:
        base: Any = super()
        base.__init__(protocol=2, decode_responses=True, redis_connect_func=_attach_parser)
        self._given = [connected]

    def _connect(self) -> socket.socket:
        if not self._given:
            raise OSError("the connection is closed")
        return self._given.pop()

    def _host_error(self) -> str:
        return "the server"


def _attach_parser(connection: Any) -> None:
    connection._parser.on_connect(connection)


@contextmanager
def _translated_errors() -> Generator[None]:
    try:
        yield
    except exceptions.TimeoutError:
        raise StoreError("no answer in time") from None
    except (exceptions.RedisError, OSError) as error:
        raise _error(error) from error


def _error(error: Exception) -> StoreError:
    text = str(error)
    if isinstance(error, exceptions.MovedError) or text.startswith("MOVED"):
        return StoreRefused(
            f"another server of this Redis Cluster has otpy's keys ({text}); use a cluster of one "
            "shard and name all its servers in the URL, or use Redis without cluster mode"
        )
    if isinstance(error, exceptions.NoPermissionError) or re.search(NO_RIGHT, text):
        return StoreRefused(f"{text}. An administrator must run: ACL SETUSER ... {RIGHTS}")
    if isinstance(error, exceptions.AuthenticationError):
        return StoreRefused(f"{text.rstrip('.')}; check the user and the password in the URL")
    return (StoreRefused if re.search(LASTING, text) else StoreError)(text)


class Primary(Dialer[RedisUrl, Connection]):
    """The server that takes writes. Its methods raise ``StoreError``.

    Sentinels are asked before each request, because a primary that they have replaced goes on
    taking writes for a while. If none answers, the primary is the one that they named last.
    """

    def __init__(self, url: RedisUrl | Changing[RedisUrl]) -> None:
        super().__init__("Redis", url, self._greet)
        self._sentinels = Dialer[RedisUrl, Connection]("Sentinel", url, self._greet_sentinel)
        self._has_one_login = False  # whether the sentinels get the password of the primary
        self._master = ""
        self._named: list[Host] = []  # the primary that a sentinel has named last

    @property
    def server_count(self) -> int:
        return (self._sentinels if self._named else self).route.servers

    def connected(self, until: float) -> Connection:
        if self._named and self.connection is not None and self._follow(until) != self.hosts:
            self.close()
        return super().connected(until)

    def _connect(self, until: float) -> Connection:
        self._named = self._follow(until) if self.url.has_sentinels else []
        self.hosts, has_answered = self._named or self.hosts, self._sentinels.is_open
        try:
            return super()._connect(until)
        except StoreError as error:
            if has_answered:
                self._sentinels.failed(error)  # it may be cut off from news of a failover
            raise

    def ask(self, connection: Connection, until: float, *command: object) -> Any:
        with self._failing_over():
            return connection.ask(until, *command)

    def ask_each(
        self, connection: Connection, until: float, commands: Sequence[Sequence[object]]
    ) -> list[Any]:
        """Do what ``Connection.ask_each`` does, and give up the connection after an error."""
        with self._failing_over():
            answers = connection.ask_each(until, commands)
        return [
            type(one)(self.failed(one)) if isinstance(one, StoreError) else one for one in answers
        ]

    def subscribe(self, pattern: str, until: float) -> bool:
        """Subscribe to channels. Return False if Redis refuses that, or is out of memory."""
        connection = self.connected(until)
        with self._failing_over():
            (answer,) = connection.ask_each(until, [("PSUBSCRIBE", pattern)])
        return not isinstance(answer, StoreError)

    def inspected(self, until: float) -> Connection:
        """Return a connection whose ``info`` is fresh."""
        kept, connection = self.connection, self.connected(until)
        if connection is kept:
            with self._failing_over():
                connection.inspect(until)
        return connection

    @contextmanager
    def _failing_over(self) -> Generator[None]:
        try:
            yield
        except StoreError as error:
            raise type(error)(self.failed(error)) from error.__cause__

    def setting(self, connection: Connection, name: str, until: float) -> str | None:
        """Return a setting of the server, or None if it does not tell, as managed ones do not."""
        try:
            found = connection.ask(until, "CONFIG", "GET", name)
        except StoreError as error:
            if not isinstance(error.__cause__, exceptions.ResponseError):
                raise StoreError(self.failed(error)) from None
            return None
        return found[1] if found else None

    def check_eviction(self, connection: Connection) -> None:
        """Raise ``StoreRefused`` if the server may evict keys that never expire."""
        policy = connection.info.get("maxmemory_policy", "")
        if policy.startswith("allkeys") and connection.info.get("maxmemory") != "0":
            raise StoreRefused(
                f"{self.where}: with maxmemory-policy {policy} it may evict otpy's keys, so a job "
                "could run twice; set noeviction or one of the volatile policies"
            )

    def risks(self, connection: Connection, until: float) -> list[str]:
        """Return the settings with which the server could lose keys in a failover."""
        risks: list[str] = []
        has_replicas = self.url.has_sentinels or connection.info.get("connected_slaves", "0") != "0"
        if has_replicas and self.setting(connection, "min-replicas-to-write", until) == "0":
            risks.append(
                "with min-replicas-to-write 0 it goes on taking writes when it is cut off and a "
                "replica has taken over; set it to 1"
            )
        return risks

    def close(self) -> None:
        super().close()
        self._sentinels.close()

    def _follow(self, until: float) -> list[Host]:
        """Return the primary that the sentinels name within half of the time, or else the last."""
        try:
            self._named = [self._ask_sentinel((clocks.monotonic() + until) / 2)]
        except StoreError:
            if not self._named:
                raise
        return self._named

    def _ask_sentinel(self, until: float) -> Host:
        sentinel, url = self._sentinels.connected(until), self._sentinels.url
        try:
            self._master = url.master or self._master or _only(_masters(sentinel, until))
            found = sentinel.ask(until, "SENTINEL", "get-master-addr-by-name", self._master)
            if not found:
                names = ", ".join(_masters(sentinel, until))
                raise StoreRefused(f"it knows no master {self._master!r}; expected one of {names}")
        except StoreError as error:
            why = self._sentinels.failed(error)
            wants_login = isinstance(error.__cause__, exceptions.AuthenticationError)
            if self._has_one_login or not wants_login:
                raise type(error)(why) from None
            self._has_one_login = True
            return self._ask_sentinel(until)
        return found[0], int(found[1])

    def _greet(self, address: str, until: float) -> Connection:
        connection = _secured(self, address, until)
        connection.log_in(self.url.user, self.url.password, until)
        connection.inspect(until)
        if self.url.db:
            connection.ask(until, "SELECT", self.url.db)
        return connection

    def _greet_sentinel(self, address: str, until: float) -> Connection:
        connection, url = _secured(self._sentinels, address, until), self._sentinels.url
        if url.sentinel_user or url.sentinel_password:
            connection.log_in(url.sentinel_user, url.sentinel_password, until)
        elif self._has_one_login:
            connection.log_in(url.user, url.password, until)
        return connection


def _secured(dialer: Dialer[RedisUrl, Connection], address: str, until: float) -> Connection:
    """Return a new connection, which the dialer closes if the greeting fails."""
    tls = dialer.url.tls.context() if dialer.url.tls else None
    try:
        dialer.connection = Connection(dialer.socket_to(address, until, tls))
    except ssl.SSLCertVerificationError as error:
        raise StoreRefused(
            f"its certificate is not accepted ({error.verify_message}); name the file of its "
            "authority with ?ssl_ca_certs="
        ) from None
    return dialer.connection


def _masters(sentinel: Connection, until: float) -> list[str]:
    found = sentinel.ask(until, "SENTINEL", "masters")
    return sorted(fields[fields.index("name") + 1] for fields in found)


def _only(names: list[str]) -> str:
    if len(names) != 1:
        raise StoreRefused(f"it watches the masters {names}; name one with ?master_name=")
    return names[0]
