"""Elections that Redis or Valkey decides: ``Redis("warmer", "redis://host")``.

Each election is a hash, ``otpy:election:NAME``, which one script reads and changes. These rules
make it safe, although Redis may lose what it has answered:

- The hash has no expiry, so the volatile policies never evict it. Only the server's clock judges
  whether a term is over.
- A token is greater than the one in the hash, than any that the candidate has seen, and at least
  the server's time in microseconds. So tokens grow when the data is lost, too.
- If a term may have been forgotten, nobody is elected for one ttl. That is so if the hash was
  written by another run of the server (a restart or a failover), if it is missing although the
  candidate has seen it, and if it is missing and the server has just started.

A server that has reached ``maxmemory`` refuses ``HSET``, unless the script has written before,
because a script must not stop halfway. So the script first deletes a field that does not exist.
That is harmless, because the hash is small and never grows. The flag ``allow-oom`` would have the
same effect, but needs Redis 7.

In each ttl, a leader sends the server 5 requests, and a follower sends 2.
"""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from otpy._stores.address import Url, plain_url
from otpy._stores.redis_driver import primary_of
from otpy._system import clocks
from otpy.election.store import (
    TTL,
    Acquired,
    Delayed,
    Holder,
    Lost,
    Now,
    ServerElection,
    Store,
    Taken,
    Watch,
)
from otpy.runtime._mistakes import warning_named
from otpy.runtime.logger import logger
from otpy.terms.errors import StoreRefused
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from otpy._stores.redis_connection import Connection

LOG = logger("otpy.election")
PREFIX = "otpy:election:"  # the beginning of the names of the key and of the channel
MICROSECONDS = 1_000_000
POLL_INTERVAL = 0.5  # seconds between polls of the key while Redis refuses subscriptions

# Returns whether the request was granted, the holder, the token, and the time until a take-over.
SCRIPT: Final = """
local key, what, candidate, server = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
local ttl, given, uptime = tonumber(ARGV[4]), tonumber(ARGV[5]), tonumber(ARGV[6])
local clock = redis.call('TIME')
local now = clock[1] * 1000000 + clock[2]
local row = redis.call('HMGET', key, 'format', 'candidate', 'token', 'until', 'server', 'blocked')
if (tonumber(row[1]) or 1) > 1 then
    return redis.error_reply('ERR a later version of otpy has made ' .. key)
end
local token, ends, blocked = tonumber(row[3]) or 0, tonumber(row[4]) or 0, tonumber(row[6]) or 0
local holder = ends > now and row[2] or ''
local granted = 0
local function set(...)
    redis.pcall('HDEL', key, '') -- for a full server; a user without this right goes on
    redis.call('HSET', key, ...)
end
local function text(number) return string.format('%.0f', number) end
if what == 'acquire' then
    if row[5] ~= server then
        blocked = now + ttl - ((row[5] or given > 0) and 0 or uptime)
        set('format', 1, 'server', server, 'blocked', text(blocked))
    end
    if blocked <= now and (holder == '' or holder == candidate) then
        granted, holder, token = 1, candidate, math.max(token + 1, given + 1, now)
        set('candidate', candidate, 'token', text(token), 'until', text(now + ttl))
    end
elseif what == 'renew' and token == given and ends > now then
    granted = 1
    set('until', text(now + ttl))
elseif what == 'release' and token == given and ends > 0 then
    set('until', 0)
    redis.pcall('PUBLISH', key, candidate)
end
return {granted, holder, token, math.max(0, ends - now, blocked - now)}
"""


@dataclass(frozen=True, repr=False)
class Redis(ServerElection):
    """An election in Redis or Valkey: ``Redis("warmer", "redis://:password@host:6379/0")``.

    ``url`` is written as for redis-py, Django's cache or Celery:

    - ``redis://a,redis://b`` for several hosts, of which the one that takes writes is used;
    - ``rediss://`` for TLS, with the options ``ssl_ca_certs``, ``ssl_certfile``, ``ssl_keyfile``,
      ``ssl_cert_reqs`` and ``ssl_check_hostname``;
    - ``unix:///run/redis.sock?db=1`` or ``redis+socket://`` for a socket;
    - ``sentinel://:password@a:26379;sentinel://b:26379`` or ``redis+sentinel://a,b/MASTER/0`` for
      Sentinel, with the options ``master_name`` and ``sentinel_password``.

    ``url`` may also be a function that returns the URL for each connection. A Redis Cluster must
    have one shard. This needs redis-py: ``pip install 'otpy-actors[redis]'``.

    Redis may forget a lease when it restarts, so after every start of Redis, candidates wait one
    ``ttl`` for that lease to expire. If the election's key is evicted or deleted, candidates that
    have seen the key wait just as long, but a candidate that has only just started can be elected
    too early. After a failover, two processes lead only if the old primary is cut off together with
    the leader and still accepts writes. Fencing tokens follow Redis's clock, so they keep growing
    after a loss of data, unless that clock is set back.

    An election goes on while Redis has reached ``maxmemory`` and refuses other writes, because it
    needs only one small hash that never grows. So if a Celery queue has filled Redis, the leader
    that drains the queue still runs, and another node can take over. Redis 8 also refuses new
    subscriptions while it is full. A candidate that connects in that time polls instead, and takes
    over a second or two later than usual.

    ``Cron`` does not go on in a full Redis: it starts no job, and ``cron.add`` raises
    ``StoreError``. All of otpy's keys begin with ``otpy:``, and never expire.
    """

    url: Url = field(repr=False)  # it may have a password
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        vars(self).update(url=plain_url(self.url))
        primary_of(self.url)

    def store(self, candidate: str, now: Now) -> "RedisStore":
        return RedisStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "RedisWatch":
        return RedisWatch(self, candidate, now)


class RedisStore(Store[int]):
    """The requests of one candidate; its session is the token."""

    def __init__(self, election: Redis, candidate: str, now: Now) -> None:
        self.primary = primary_of(election.url)
        self.name, self.ttl = election.name, election.seconds
        self.candidate, self.now = candidate, now
        self.seen = 0  # the greatest token
        self._is_checked = False

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        until = clocks.monotonic() + timeout
        connection = self.primary.inspected(until)
        if not self._is_checked:
            for risk in self.primary.risks(connection, until):
                where = self.primary.where
                LOG.warning(
                    "two may lead in %r, because of %s: %s",
                    self.name,
                    where,
                    risk,
                    extra=warning_named("unsafe_election_database"),
                )
            self._is_checked = True
        sent = self.now()
        granted, holder, token, left = self.ask(connection, "acquire", self.seen, until)
        self.seen = max(self.seen, token)
        if granted:
            return Acquired(sent, token, token)
        again = left / MICROSECONDS
        return Taken(again, token=token) if holder else Delayed(again)

    def renew(self, session: int, timeout: float) -> float | Lost:
        sent, until = self.now(), clocks.monotonic() + timeout
        self.seen = max(self.seen, session)
        granted, holder, *_ = self.ask(self.primary.connected(until), "renew", session, until)
        return sent if granted else Lost("other_holder" if holder else "key_gone")

    def release(self, session: int, timeout: float) -> None:
        until = clocks.monotonic() + timeout
        self.ask(self.primary.connected(until), "release", session, until)

    def holder(self, timeout: float) -> Holder | None:
        until = clocks.monotonic() + timeout
        _, holder, token, _ = self.ask(self.primary.inspected(until), "holder", 0, until)
        return Holder(holder, token) if holder else None

    def server_count(self) -> int:
        return self.primary.server_count

    def ask(self, connection: "Connection", what: str, token: int, until: float) -> Any:
        """Run the script."""
        info = connection.info
        uptime = max(0, int(info.get("uptime_in_seconds", 0)) - 1)  # it may be rounded up
        times = round(self.ttl * MICROSECONDS), token, uptime * MICROSECONDS
        arguments = what, self.candidate, info.get("run_id", ""), *times
        return self.primary.ask(
            connection, until, "EVAL", SCRIPT, 1, PREFIX + self.name, *arguments
        )


class RedisWatch(Watch):
    """Waits for the message that another candidate has released the key.

    Redis 8 refuses new subscriptions while its memory is full. The watch then polls the key.
    """

    def __init__(self, election: Redis, candidate: str, now: Now) -> None:
        self.store = RedisStore(election, candidate, now)
        self.primary = primary_of(election.url)
        self._is_refused = False
        self._is_polling = False

    def wait(self, seconds: float) -> bool:
        until, store = clocks.monotonic() + seconds, self.store
        if self.primary.connection is None or self._is_polling:
            self._subscribe(clocks.monotonic() + store.ttl)
            try:
                if store.holder(store.ttl) is None:  # the key may have been released already
                    return True
            finally:
                if not self._is_polling:
                    store.primary.close()
        if self._is_polling:
            until = min(until, clocks.monotonic() + POLL_INTERVAL)
        while (connection := self.primary.connection) and clocks.monotonic() < until:
            message = self.primary.ask(connection, until)
            if message is not None and message[-1] != store.candidate:
                return True
        return False

    def _subscribe(self, until: float) -> None:
        connection = self.primary.connected(until)
        if self._is_refused:
            return
        try:
            channel = PREFIX + self.store.name
            self._is_polling = not self.primary.subscribe(connection, channel, until)
        except StoreRefused as error:
            self._is_refused = True
            self._is_polling = False
            text = "%s: a key that is given back is noticed only when its time is up: %s"
            LOG.warning(
                text, self.store.name, error, extra=warning_named("refused_election_notices")
            )
            raise
