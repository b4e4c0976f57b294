"""Elections that Redis or Valkey decides: ``Redis("warmer", "redis://host")``.

Each election is a hash, ``otpy:election:NAME``, which one script reads and changes. These rules
make it safe, although Redis may lose what it has answered:

- The hash has no expiry, so the volatile policies never evict it. Only the server's clock judges
  whether a term is over.
- A token is greater than the one in the hash, than any that the candidate has seen, and at least
  the server's time in microseconds. So tokens grow when the data is lost, too.
- If a term may have been forgotten, nobody is elected for one ttl. That is so if the hash was
  written by another run of the server (a restart or a failover), and if it is missing, because a
  new name looks like one that ``FLUSHDB`` has removed.

A server that has reached ``maxmemory`` refuses ``HSET``, unless the script has written before,
because a script must not stop halfway. So the script first deletes a field that does not exist.
That is harmless, because the hash is small and never grows. The flag ``allow-oom`` would have the
same effect, but needs Redis 7.

In each ttl, a leader sends the server 5 requests, and a follower sends 2. A node sends the requests
of many elections in one pipeline (``_shared``).
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from otpy._stores.address import Url, plain_url, url_key
from otpy._stores.redis_driver import primary_of
from otpy._system import clocks
from otpy.election._answers import Acquired, Delayed, Holder, Lost, Taken
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election._shared.jobs import Job, Run
from otpy.election._shared.listener import LONGEST_WAIT, POLLER, Listener, SharedWatch
from otpy.election._shared.stores import SharedStore, warn_of_risks
from otpy.election.store import TTL, Now, ServerElection
from otpy.terms.errors import StoreError
from otpy.terms.values import Seconds

if TYPE_CHECKING:
    from otpy._stores.redis_connection import Primary

PREFIX = "otpy:election:"  # the beginning of the names of the key and of the channel
# Redis allows a pattern only if the user's rights have the very same one.
CHANNELS = "otpy:*"
MICROSECONDS = 1_000_000

# Returns whether the request was granted, the holder, the token, and the time until a take-over.
SCRIPT: Final = """
local key, what, candidate, server = KEYS[1], ARGV[1], ARGV[2], ARGV[3]
local ttl, given = tonumber(ARGV[4]), tonumber(ARGV[5])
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
        blocked = now + ttl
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

    Redis may forget a lease, for example in a restart or a ``FLUSHDB``. So after every start of
    Redis, and whenever the election's record is missing, candidates wait one ``ttl`` for that lease
    to expire. A new name has no record either, so its first leader waits too. After a failover, two
    processes lead only if the old primary is cut off together with the leader and still accepts
    writes. Fencing tokens follow Redis's clock, so they keep growing after a loss of data, unless
    that clock is set back.

    An election goes on while Redis has reached ``maxmemory``, but ``Cron`` does not: it starts no
    job, and ``cron.add`` raises ``StoreError``. All of otpy's keys begin with ``otpy:``, and never
    expire.
    """

    _otpy_names_server = True
    _otpy_needs_thread = False

    url: Url = field(repr=False)  # it may have a password
    ttl: Seconds = TTL

    def __post_init__(self) -> None:
        super().__post_init__()
        vars(self).update(url=plain_url(self.url))
        primary_of(self.url)

    def store(self, candidate: str, now: Now) -> "RedisStore":
        return RedisStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> SharedWatch:
        return SharedWatch(RedisStore(self, candidate, now), RedisStore(self, POLLER, now).listen)

    @property
    def _otpy_address(self) -> Hashable:
        return url_key(self.url)


class Call(NamedTuple):
    name: str
    what: str
    candidate: str
    token: int


class Reply(NamedTuple):
    """The script's result, and the time before the call."""

    sent: float
    is_granted: bool
    holder: str
    token: int
    microseconds_left: int


class RedisStore(SharedStore["Primary"]):
    def __init__(self, election: Redis, candidate: str, now: Now) -> None:
        super().__init__(election, primary_of, election.url, candidate, now)
        self._is_checked = False

    def _acquire(self, until: float) -> Acquired[int] | Taken[int]:
        if not self._is_checked:
            self.client.ask(_check_settings, until)
            self._is_checked = True
        sent, is_granted, holder, token, left = self.ask("acquire", self.seen, until)
        self.seen = max(self.seen, token)
        if is_granted:
            return Acquired(sent, token, token)
        again = left / MICROSECONDS
        return Taken(again, token=token) if holder else Delayed(again)

    def renew(self, session: int, timeout: float) -> float | Lost:
        self.seen = max(self.seen, session)
        until = clocks.monotonic() + timeout
        batch, _, call = self._renewal(session)
        return self.client.ask_together(batch, self._renew_all, call, until, is_renewal=True)

    def _renewal(self, token: int) -> tuple[Hashable, Run, Any]:
        call = Call(self.name, "renew", self.candidate, token)
        return ("renew", self.ttl, self.now), self._renew_all, call

    def release(self, session: int, timeout: float) -> None:
        self.ask("release", session, clocks.monotonic() + timeout)

    def holder(self, timeout: float) -> Holder | None:
        reply = self.ask("holder", 0, clocks.monotonic() + timeout)
        return Holder(reply.holder, reply.token) if reply.holder else None

    def ask(self, what: str, token: int, until: float) -> Reply:
        call, batch = Call(self.name, what, self.candidate, token), (what, self.ttl, self.now)
        return self.client.ask_together(batch, self._call_all, call, until)

    def listen(self, listener: Listener) -> None:
        """Subscribe for all of the listener's elections, and poll while Redis refuses that."""
        primary = primary_of(self.client.url)
        try:
            while not primary.subscribe(CHANNELS, clocks.monotonic() + self.ttl):
                listener.poll(self._ended_terms)
            listener.begin()
            while (connection := primary.connection) is not None:
                message = primary.ask(connection, clocks.monotonic() + LONGEST_WAIT)
                if message is not None:
                    *_, channel, candidate = message
                    listener.released(channel.removeprefix(PREFIX), candidate)
        finally:
            primary.close()

    def _ended_terms(self, names: list[str]) -> dict[str, int]:
        calls = [Call(name, "holder", self.candidate, 0) for name in names]
        until = clocks.monotonic() + self.ttl / DEADLINES_PER_TTL
        replies = self.client.ask(partial(self._call_each, calls), until)
        return {
            name: reply.token
            for name, reply in zip(names, replies, strict=True)
            if isinstance(reply, Reply) and not reply.holder
        }

    # These methods run in the worker that has the connection.

    def _call_all(self, primary: "Primary", job: Job) -> list[Reply | StoreError]:
        return self._call_each(job.values, primary, job)

    def _renew_all(self, primary: "Primary", job: Job) -> list[float | Lost | StoreError]:
        replies = self._call_all(primary, job)
        return [one if isinstance(one, StoreError) else _renewed(one) for one in replies]

    def _call_each(
        self, calls: Sequence[Call], primary: "Primary", job: Job
    ) -> list[Reply | StoreError]:
        needs_info = calls[0].what in ("acquire", "holder")
        connection = (primary.inspected if needs_info else primary.connected)(job.until)
        server = connection.info.get("run_id", "")
        ttl = round(self.ttl * MICROSECONDS)
        commands = [
            ("EVAL", SCRIPT, 1, PREFIX + name, what, candidate, server, ttl, token)
            for name, what, candidate, token in calls
        ]
        sent = self.now()
        results: list[Any] = primary.ask_each(connection, job.until, commands)
        return [one if isinstance(one, StoreError) else Reply(sent, *one) for one in results]


def _renewed(reply: Reply) -> float | Lost:
    return reply.sent if reply.is_granted else Lost("other_holder" if reply.holder else "key_gone")


def _check_settings(primary: "Primary", job: Job) -> None:
    connection = primary.inspected(job.until)
    primary.check_eviction(connection)
    warn_of_risks(primary.risks(connection, job.until), primary.where)
