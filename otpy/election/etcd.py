"""Elections in etcd, over the JSON gateway that its servers have: ``Etcd("warmer")``.

Each candidate has a lease, and a key that ends with the lease. The oldest key is the leader's, and
the others wait in order of age. The keys are those of ``etcdctl elect`` and of Go's
``client/v3/concurrency``: ``NAME/`` and the lease in hex; the value is the candidate. So their
candidates and otpy's can take part in one election.

| method                | requests                                                       |
|-----------------------|----------------------------------------------------------------|
| ``acquire``, at first | grant a lease; write the key and read the queue                |
| ``acquire``, later    | keep the lease alive; read the queue if etcd has changed since |
| ``renew``             | keep the lease alive; read the queue                           |
| ``release``           | revoke the lease, which deletes the key                        |

Every read is linearizable: a member without a quorum cannot answer it. The token is the revision
of etcd at which the key was created.
"""

import json
import math
import os
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field
from http.client import HTTPMessage
from typing import Any

from otpy.election._http import (
    Answer,
    Endpoint,
    Http,
    endpoints_of,
    frozen_urls,
    tls_context,
)
from otpy.election.store import (
    TTL,
    Acquired,
    Holder,
    Lost,
    Now,
    Store,
    StoreElection,
    Taken,
    Watch,
    check_ttl,
)
from otpy.machines.election import DEADLINES_PER_TTL
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.texts import shown

PORT = 2379
RENEWAL_WAIT = 0.6  # of the ttl until a waiting lease is renewed; then one request may fail in time

# What etcd says when a token of its authentication is no longer good.
OLD_TOKEN = ("invalid auth token", "revision of auth store is old", "user name is empty")


@dataclass(frozen=True)
class Etcd(StoreElection):
    """An election in etcd 3.4 or newer: ``Etcd("warmer", "http://10.0.0.1:2379")``.

    ``endpoints`` are the URLs of the members, in a list or separated by commas. The options are
    those of ``etcdctl``. What is not given comes from its variables: ``ETCDCTL_ENDPOINTS``,
    ``ETCDCTL_USER``, ``ETCDCTL_PASSWORD``, ``ETCDCTL_CACERT``, ``ETCDCTL_CERT``, ``ETCDCTL_KEY``.

    etcd counts in whole seconds, so it keeps the key of a silent leader for ``ttl`` rounded up.
    """

    endpoints: str | Sequence[str] | None = None
    _: KW_ONLY
    ttl: float = TTL
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    cacert: str | None = None
    cert: str | None = None
    key: str | None = None
    access: "Access" = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        check_ttl("Etcd", self.ttl, self.least_ttl, "etcd counts in whole seconds")
        object.__setattr__(self, "endpoints", frozen_urls("Etcd", self.endpoints))
        object.__setattr__(self, "access", _access(self))

    def store(self, candidate: str, now: Now) -> "EtcdStore":
        return EtcdStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "EtcdWatch":
        return EtcdWatch(self)


# How to reach the servers.


@dataclass(frozen=True, slots=True)
class Access:
    """The members of etcd, and the user, password and certificates to show them."""

    endpoints: tuple[Endpoint, ...]
    user: str | None
    password: str | None
    files: tuple[str | None, str | None, str | None]

    def http(self) -> Http:
        """Return a connection that is not open yet."""
        http = Http(self.endpoints)
        self.load_files(http)
        return http

    def load_files(self, http: Http) -> None:
        """Let the next connection use the certificates as they are now."""
        if any(one.tls for one in self.endpoints):
            http.tls = tls_context(*self.files, names=("cacert", "cert", "key"))


def _access(election: Etcd) -> Access:
    """Return the access that the options and the variables give. Raises ``BadArgument``."""

    def option(name: str) -> str | None:
        given = getattr(election, name)
        if given is None:
            return os.environ.get(f"ETCDCTL_{name.upper()}") or None
        if not (isinstance(given, str) and given):
            what = "..." if name == "password" else shown(given)
            raise BadArgument(f"Etcd({name}={what}): expected a str")
        return given

    files = option("cacert"), option("cert"), option("key")
    urls = election.endpoints
    if urls is None:
        urls = os.environ.get("ETCDCTL_ENDPOINTS") or f"127.0.0.1:{PORT}"
    endpoints = endpoints_of("Etcd", urls, PORT, any(files))
    user, password = option("user"), option("password")
    if user is not None and ":" in user and election.password is None:
        user, password = user.split(":", 1)  # as etcdctl takes them
    if user is None and election.password is not None:
        raise BadArgument("Etcd(password=...): expected user= as well")
    if user is not None and password is None:
        raise BadArgument(f"Etcd(user={shown(user)}): expected password= as well")
    access = Access(endpoints, user, password, files)
    access.http()  # raises if a file cannot be used
    return access


class LeaseNotFound(StoreError):
    """The lease has expired or was revoked."""


class Gateway:
    """JSON requests to etcd, with its authentication."""

    def __init__(self, election: Etcd) -> None:
        self.access = election.access
        self.http = self.access.http()
        self.prefix = f"{election.name}/"
        self._token: str | None = None

    def ask(self, path: str, body: Any, until: float) -> Any:
        """Return the answer to a request; ``until`` is a time of the monotonic clock."""
        try:
            return self._ask(path, body, until, self._authorization(until))
        except _OldToken:
            return self._ask(path, body, until, self._authorization(until))

    def messages(self, path: str, body: Any, seconds: float, first: float) -> Iterator[Any]:
        """Yield the messages of an answer that goes on for at most ``seconds``."""
        headers = self._authorization(time.monotonic() + first)
        at = self.http.endpoint
        try:
            lines = self.http.lines("POST", path, seconds, body, headers, first=first)
            status = int(next(lines))
            for line in lines:
                yield self._checked(Answer(status, line, HTTPMessage()), at)
        except StoreError:
            self._failed()
            raise

    def forget_token(self) -> None:
        """Authenticate again before the next request."""
        self._token = None

    def _ask(self, path: str, body: Any, until: float, headers: dict[str, str]) -> Any:
        at = self.http.endpoint
        try:
            answer = self.http.ask("POST", path, until - time.monotonic(), body, headers)
        except StoreError:
            self._failed()
            raise
        return self._checked(answer, at)

    def _authorization(self, until: float) -> dict[str, str]:
        access = self.access
        if access.user is None:
            return {}
        if self._token is None:
            given = {"name": access.user, "password": access.password}
            try:
                self._token = self._ask("/v3/auth/authenticate", given, until, {})["token"]
            except _NoAuthentication:
                self._token = ""
        return {"Authorization": self._token} if self._token else {}

    def _failed(self) -> None:
        try:
            self.access.load_files(self.http)
        except BadArgument:
            pass  # they are being replaced just now; the old ones may still be good

    def _checked(self, answer: Answer, at: Endpoint) -> Any:
        """Return the JSON of an answer, or raise the error that it stands for."""
        if answer.status == 200:
            got: Any = answer.json
            if not _is_of_etcd(got):
                raise StoreError(f"{at}: expected an answer of etcd, got {shown(got)}")
            return got
        text = _message(answer)
        user = self.access.user
        if "requested lease not found" in text:
            raise LeaseNotFound(f"{at}: {text}")
        if "authentication is not enabled" in text:
            raise _NoAuthentication(f"{at}: {text}")
        if any(old in text for old in OLD_TOKEN):
            if user is None:
                raise StoreRefused(
                    f"{at} wants a user: expected Etcd(user=..., password=...) or ETCDCTL_USER"
                )
            self.forget_token()
            raise _OldToken(f"{at}: {text}")
        if "authentication failed" in text:
            raise StoreRefused(f"{at} does not know user {shown(user)} with this password")
        if "permission denied" in text:
            raise StoreRefused(
                f"{at}: user {shown(user)} may not read and write the keys {self.prefix}*: "
                f"expected etcdctl role grant-permission ROLE readwrite {self.prefix} --prefix"
            )
        if "CommonName" in text:
            raise StoreRefused(
                f"{at}: with authentication on, etcd's JSON gateway takes no client certificate "
                "that has a CommonName: expected one without, and a user with a password"
            )
        if answer.status == 404:
            raise StoreRefused(
                f"{at} has no JSON gateway: expected etcd 3.4 or newer with --enable-grpc-gateway"
            )
        if answer.status >= 500:
            self.http.next_endpoint()  # this member may have no quorum
        if answer.status == 503 and at.tls and not text.startswith("etcdserver:"):
            text += (
                " (etcd's JSON gateway does not reach its own server. If this lasts, the server's "
                "certificate must also be valid for clients: extendedKeyUsage clientAuth)"
            )
        raise StoreError(f"{at}: {answer.status} {text}")


class _OldToken(StoreError):
    """The token of the authentication is not good any more."""


class _NoAuthentication(StoreError):
    """The servers want no authentication."""


def _is_of_etcd(got: Any) -> bool:
    return isinstance(got, dict) and ("header" in got or "result" in got)


def _message(answer: Answer) -> str:
    """Return the text of an error, which some parts of etcd write as JSON and some do not."""
    try:
        got: Any = json.loads(answer.body)
        return str(got.get("message") or got["error"])
    except (ValueError, KeyError, AttributeError):
        return answer.body[:500].decode(errors="replace").strip()


# The queue.


@dataclass(frozen=True, slots=True)
class Place:
    """The place of a candidate in the queue: its lease, and the revision of its key."""

    lease: int
    revision: int


@dataclass(frozen=True, slots=True)
class Entry:
    """A key of the queue."""

    key: bytes
    candidate: str
    lease: int
    revision: int


@dataclass(frozen=True, slots=True)
class Queue:
    """The first key of the queue and the candidate's own, as of a revision of etcd.

    ``term`` is the number of the election that the members held among themselves.
    """

    first: Entry | None
    own: Entry | None
    revision: str
    term: str

    @property
    def leads(self) -> bool:
        """True if the candidate's own key is the first."""
        return self.own is not None and self.own == self.first


class EtcdStore(Store[Place]):
    """The requests of one candidate."""

    def __init__(self, election: Etcd, candidate: str, now: Now) -> None:
        self.ttl = math.ceil(election.ttl)
        self.waits = election.ttl * RENEWAL_WAIT
        self.candidate = candidate
        self.now = now
        self.prefix = f"{election.name}/".encode()
        self.gateway = Gateway(election)
        self.seen: Queue | None = None  # what the last ``acquire`` read, if others come first

    def acquire(self, session: Place | None, timeout: float) -> Acquired[Place] | Taken[Place]:
        until = time.monotonic() + timeout
        sent: float | None = None
        queue: Queue | None = None
        lease = 0
        if session is not None:
            lease = session.lease
            sent, queue = self._keep(lease, until, self.seen)
        if sent is None:
            sent = self.now()
            lease, queue = self._grant(until), None
        if queue is None or queue.own is None:
            queue = self._enter(lease, until)
        first, own = queue.first, queue.own
        if first is not None and first != own and first.candidate == self.candidate:
            # The answer to an earlier request was lost. Nobody leads by that key.
            self._revoke(first.lease, until)
            queue = self._read(lease, until)
            own = queue.own
        if own is None:
            raise StoreError("the key was deleted as soon as it was written")
        place = Place(lease, own.revision)
        self.seen = None if queue.leads else queue
        return Acquired(sent, own.revision, place) if queue.leads else Taken(self.waits, place)

    def renew(self, session: Place, timeout: float) -> float | Lost:
        sent, queue = self._keep(session.lease, time.monotonic() + timeout)
        first = queue.first
        if sent is not None and queue.leads and first and first.revision == session.revision:
            return sent
        return Lost("key_gone" if first in (None, queue.own) else "other_holder")

    def release(self, session: Place, timeout: float) -> None:
        self._revoke(session.lease, time.monotonic() + timeout)

    def holder(self, timeout: float) -> Holder | None:
        first = self._read(0, time.monotonic() + timeout).first
        return None if first is None else Holder(first.candidate, first.revision)

    # Leases.

    def _grant(self, until: float) -> int:
        answer = self.gateway.ask("/v3/lease/grant", {"TTL": self.ttl}, until)
        granted = int(answer["TTL"])
        if granted > self.ttl:
            raise StoreRefused(
                f"Etcd(ttl={self.ttl}): expected at least {granted} seconds: these servers grant "
                "no shorter lease (it is 1.5 times their --election-timeout)"
            )
        return int(answer["ID"])

    def _keep(
        self, lease: int, until: float, seen: Queue | None = None
    ) -> tuple[float | None, Queue]:
        """Renew a lease, then read the queue unless it is as it was ``seen``.

        Return the time before the renewal, or None if the lease is gone, and the queue.
        """
        while True:
            sent = self.now()
            kept = self.gateway.ask("/v3/lease/keepalive", {"ID": lease}, until)["result"]
            alive, header = int(kept.get("TTL", 0)) > 0, kept["header"]
            mine = seen is not None and seen.own is not None and seen.own.lease == lease
            if alive and seen and mine and header["revision"] == seen.revision:
                return sent, seen
            queue = self._read(lease, until)
            if not alive:
                return None, queue
            # A member that was replaced as the leader of the others may not know it yet, and renews
            # a lease for nothing. The read then shows a later term.
            if header["raft_term"] == queue.term:
                return sent, queue

    def _revoke(self, lease: int, until: float) -> None:
        try:
            self.gateway.ask("/v3/lease/revoke", {"ID": lease}, until)
        except LeaseNotFound:
            pass  # it has expired, or an earlier request has revoked it

    # Keys.

    def _enter(self, lease: int, until: float) -> Queue:
        """Write the key of a lease unless it exists; return the queue."""
        key = _bytes(self._key(lease))
        absent = {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": 0}
        put = {"key": key, "value": _bytes(self.candidate.encode()), "lease": lease}
        reads = self._reads(lease)
        write = [{"request_put": put}, *reads]
        return self._transact({"compare": [absent], "success": write, "failure": reads}, until)

    def _read(self, lease: int, until: float) -> Queue:
        return self._transact({"success": self._reads(lease)}, until)

    def _key(self, lease: int) -> bytes:
        return self.prefix + f"{lease:x}".encode()

    def _reads(self, lease: int) -> list[Any]:
        first = {**self._all, "limit": 1}
        return [{"request_range": first}, {"request_range": {"key": _bytes(self._key(lease))}}]

    @property
    def _all(self) -> dict[str, Any]:
        """The request for all keys of the queue, the oldest first."""
        key, end = _range(self.prefix)
        return {"key": key, "range_end": end, "sort_target": "CREATE", "sort_order": "ASCEND"}

    def _transact(self, body: Any, until: float) -> Queue:
        answer = self.gateway.ask("/v3/kv/txn", body, until)
        first, own = (_entries(one["response_range"]) for one in answer["responses"][-2:])
        if first and not self._belongs(first[0]):
            # The election "a" also finds the keys of "a/b", and one of them is the oldest.
            everything = _entries(self.gateway.ask("/v3/kv/range", self._all, until))
            first = [entry for entry in everything if self._belongs(entry)]
        return Queue(
            first[0] if first else None,
            own[0] if own else None,
            answer["header"]["revision"],
            answer["header"]["raft_term"],
        )

    def _belongs(self, entry: Entry) -> bool:
        return b"/" not in entry.key[len(self.prefix) :]


def _bytes(value: bytes) -> str:
    return b64encode(value).decode()


def _range(prefix: bytes) -> tuple[str, str]:
    """Return the first key that begins with ``prefix``, and the first one after all of them."""
    return _bytes(prefix), _bytes(prefix[:-1] + bytes([prefix[-1] + 1]))


def _entries(answer: Any) -> list[Entry]:
    return [
        Entry(
            b64decode(kv["key"]),
            b64decode(kv.get("value", "")).decode(errors="replace"),
            int(kv.get("lease", 0)),
            int(kv["create_revision"]),
        )
        for kv in answer.get("kvs", ())
    ]


class EtcdWatch(Watch):
    """The wait for the deletion of a key of the queue."""

    def __init__(self, election: Etcd) -> None:
        self.ttl = election.ttl
        self.range = _range(f"{election.name}/".encode())
        self.gateway = Gateway(election)
        self.since = 0  # the first revision that no watch has covered; 0 stands for the next one
        self.answers = False  # whether a member accepted the last watch

    def wait(self, seconds: float) -> bool:
        until = time.monotonic() + seconds
        while (left := until - time.monotonic()) > 0:
            try:
                if self._changed(left):
                    return True
            except StoreError:
                answered, self.answers = self.answers, False
                if not answered:
                    raise  # the caller pauses before it tries again
                return True
        return False

    def _changed(self, seconds: float) -> bool:
        """Watch for some seconds. A watch that ends early counts as a change."""
        until = time.monotonic() + seconds
        key, end = self.range
        create = {"key": key, "range_end": end, "filters": ["NOPUT"], "start_revision": self.since}
        covered = 0
        for message in self.gateway.messages(
            "/v3/watch", {"create_request": create}, seconds, self.ttl / DEADLINES_PER_TTL
        ):
            result = message.get("result", {})
            events = result.get("events")
            if events:
                self.since = max(int(one["kv"]["mod_revision"]) for one in events) + 1
                return True
            if not result.get("created") or result.get("canceled"):
                # etcd has dropped the history since then, or forgotten the token.
                self.since = 0
                self.gateway.forget_token()
                raise StoreError(f"etcd ended the watch: {shown(message)}")
            self.answers = True
            covered = int(result["header"]["revision"]) + 1
            self.since = self.since or covered
        if time.monotonic() < until:
            raise StoreError("the member ended the watch")
        self.since = covered or self.since
        return False
