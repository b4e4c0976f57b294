"""Connections to the primary of Redis or Valkey, whose every wait has a deadline.

redis-py speaks the protocol. Its own pools and retries are not used, because a request that is
repeated unseen could outlast its deadline.
"""

import re
import socket
import ssl
import time
from typing import Any, cast

import redis
from redis import exceptions

from otpy._stores.dialer import Dialer, seconds_until
from otpy._stores.redis import RedisUrl
from otpy.terms.errors import StoreError, StoreRefused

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
        try:
            self._socket.settimeout(seconds_until(until))
            if command:
                self._driver.send_command(*command)
            elif not self._driver.can_read(seconds_until(until)):
                return None
            return self._driver.read_response()
        except exceptions.TimeoutError:
            raise StoreError("no answer in time") from None
        except (exceptions.RedisError, OSError) as error:
            raise _error(error) from error

    def log_in(self, user: str, password: str, until: float) -> None:
        """Authenticate, if there is a user or a password."""
        if user or password:
            self.ask(until, "AUTH", *([user] if user else []), password)

    def inspect(self, until: float) -> None:
        """Read ``info`` anew, and check that the server takes writes."""
        lines = (line.partition(":") for line in self.ask(until, "INFO").splitlines())
        self.info = {name: value for name, _, value in lines}
        if "sentinel_masters" in self.info:
            raise StoreRefused("this is a sentinel; expected a URL that begins with sentinel://")
        if self.info.get("cluster_enabled") == "1":
            raise StoreRefused("Redis Cluster is not supported; use one primary, or Sentinel")
        if self.info.get("role", "master") != "master":
            raise StoreError("it is a replica, which takes no writes")

    def close(self) -> None:
        """Close the connection."""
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


def _error(error: Exception) -> StoreError:
    text = str(error)
    if isinstance(error, exceptions.NoPermissionError) or re.search(NO_RIGHT, text):
        return StoreRefused(f"{text}. An administrator must run: ACL SETUSER ... {RIGHTS}")
    if isinstance(error, exceptions.AuthenticationError):
        return StoreRefused(f"{text.rstrip('.')}; check the user and the password in the URL")
    return (StoreRefused if re.search(LASTING, text) else StoreError)(text)


class Primary:
    """The server that takes writes. Its methods raise ``StoreError``.

    Sentinels are asked before each request, because a primary that they have replaced goes on
    taking writes for a while. If none answers, the primary is the one that they named last.
    """

    def __init__(self, url: RedisUrl) -> None:
        self.url = url
        self._master = url.master
        self._sentinel_login = url.sentinel_user, url.sentinel_password
        self._sentinels: Dialer[Connection] | None = None
        if url.has_sentinels:
            self._sentinels = Dialer("Sentinel", url.hosts, self._greet_sentinel)
        self.dialer = Dialer("Redis", [] if url.has_sentinels else url.hosts, self._greet)

    @property
    def server_count(self) -> int:
        """The number of servers that a request may begin with."""
        return (self._sentinels or self.dialer).route.servers

    def connected(self, until: float) -> Connection:
        """Return a connection to the primary."""
        sentinels = self._sentinels
        if sentinels is not None:
            try:
                self._follow(sentinels, (time.monotonic() + until) / 2)
            except StoreError:
                if not self.dialer.hosts:
                    raise
        try:
            return self.dialer.connected(until)
        except StoreError as error:
            if sentinels is not None and sentinels.connection is not None:
                sentinels.failed(error)  # it may be cut off from those that know of a failover
            raise

    def ask(self, connection: Connection, until: float, *command: object) -> Any:
        """Do what ``Connection.ask`` does, and give up the connection after an error."""
        try:
            return connection.ask(until, *command)
        except StoreError as error:
            raise type(error)(self.dialer.failed(error)) from error.__cause__

    def inspected(self, until: float) -> Connection:
        """Return a connection whose ``info`` is fresh."""
        kept, connection = self.dialer.connection, self.connected(until)
        if connection is kept:
            try:
                connection.inspect(until)
            except StoreError as error:
                raise type(error)(self.dialer.failed(error)) from error.__cause__
        return connection

    def setting(self, connection: Connection, name: str, until: float) -> str | None:
        """Return a setting of the server, or None if it does not tell, as managed ones do not."""
        try:
            found = connection.ask(until, "CONFIG", "GET", name)
        except StoreError as error:
            if not isinstance(error.__cause__, exceptions.ResponseError):
                raise StoreError(self.dialer.failed(error)) from None
            return None
        return found[1] if found else None

    def risks(self, connection: Connection, until: float) -> list[str]:
        """Return the settings with which the server could lose keys while it runs."""
        info, risks = connection.info, list[str]()
        policy = info.get("maxmemory_policy", "")
        if policy.startswith("allkeys") and info.get("maxmemory") != "0":
            risks.append(
                f"with maxmemory-policy {policy} it may evict otpy's keys; set noeviction or one "
                "of the volatile policies"
            )
        has_replicas = self.url.has_sentinels or info.get("connected_slaves", "0") != "0"
        if has_replicas and self.setting(connection, "min-replicas-to-write", until) == "0":
            risks.append(
                "with min-replicas-to-write 0 it goes on taking writes when it is cut off and a "
                "replica has taken over; set it to 1"
            )
        return risks

    def close(self) -> None:
        """Close the connections."""
        self.dialer.close()
        if self._sentinels is not None:
            self._sentinels.close()

    def _follow(self, sentinels: Dialer[Connection], until: float) -> None:
        """Lead the dialer to the primary that a sentinel names."""
        sentinel = sentinels.connected(until)
        try:
            self._master = self._master or _only(_masters(sentinel, until))
            found = sentinel.ask(until, "SENTINEL", "get-master-addr-by-name", self._master)
            if not found:
                names = ", ".join(_masters(sentinel, until))
                raise StoreRefused(f"it knows no master {self._master!r}; expected one of {names}")
        except StoreError as error:
            why, login = sentinels.failed(error), (self.url.user, self.url.password)
            wants_login = isinstance(error.__cause__, exceptions.AuthenticationError)
            if not (wants_login and any(login)) or any(self._sentinel_login):
                raise type(error)(why) from None
            self._sentinel_login = login  # it may have the password of the primary
            self._follow(sentinels, until)
            return
        hosts = [(found[0], int(found[1]))]
        if hosts != self.dialer.hosts:
            self.dialer.close()
            self.dialer.hosts = hosts

    def _secured(self, plain: socket.socket, host: str) -> Connection:
        if self.url.tls is None:
            return Connection(plain)
        try:
            return Connection(self.url.tls.context().wrap_socket(plain, server_hostname=host))
        except ssl.SSLCertVerificationError as error:
            raise StoreRefused(
                f"its certificate is not accepted ({error.verify_message}); name the file of its "
                "authority with ?ssl_ca_certs="
            ) from None

    def _greet(self, plain: socket.socket, host: str, until: float) -> Connection:
        connection = self._secured(plain, host)
        try:
            connection.log_in(self.url.user, self.url.password, until)
            connection.inspect(until)
            if self.url.db:
                connection.ask(until, "SELECT", self.url.db)
        except BaseException:
            connection.close()
            raise
        return connection

    def _greet_sentinel(self, plain: socket.socket, host: str, until: float) -> Connection:
        connection = self._secured(plain, host)
        try:
            connection.log_in(*self._sentinel_login, until)
        except BaseException:
            connection.close()
            raise
        return connection


def _masters(sentinel: Connection, until: float) -> list[str]:
    found = sentinel.ask(until, "SENTINEL", "masters")
    return sorted(fields[fields.index("name") + 1] for fields in found)


def _only(names: list[str]) -> str:
    if len(names) != 1:
        raise StoreRefused(f"it watches the masters {names}; name one with ?master_name=")
    return names[0]
