"""Elections in etcd, over the JSON gateway that its servers have: ``Etcd("warmer")``.

Each candidate has a lease, and a key that ends with the lease. The oldest key is the leader's, and
the others wait in order of age. The keys are those of ``etcdctl elect`` and of Go's
``client/v3/concurrency``: ``NAME/`` and the lease in hex; the value is the candidate. So their
candidates and otpy's can take part in one election.

Every read is linearizable: a member without a quorum cannot answer it. The token is the revision
of etcd at which the key was created.

In each ttl, a leader sends the server 10 requests, and a follower sends 1.8 on average.
"""

import json
import math
import os
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import KW_ONLY, dataclass, field
from http.client import HTTPMessage
from typing import Any

from otpy._stores.credentials import (
    Credential,
    File,
    Secret,
    TlsFiles,
    checked_file,
    checked_secret,
    flag_variable,
    variable,
)
from otpy._stores.http import Answer, Endpoints, Http, Urls, endpoints_of, frozen_urls
from otpy._system import clocks
from otpy.election._answers import Acquired, Holder, Lost, Taken
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election.store import TTL, Now, Store, StoreElection, Watch, check_ttl
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown, shown_address
from otpy.terms.values import Seconds

PORT = 2379
RENEWAL_WAIT = 0.6  # the share of the ttl until a waiting lease is renewed; one request may fail

FILES = ("cacert", "cert", "key")
AUTHENTICATE = "/v3/auth/authenticate"

# Codes of gRPC, which the gateway passes on.
UNKNOWN, INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED = 2, 3, 5, 7
FAILED_PRECONDITION, UNAUTHENTICATED = 9, 16
# etcd has these for a token that is missing, expired, or older than a change of the rights.
BAD_TOKEN = (UNKNOWN, INVALID_ARGUMENT, UNAUTHENTICATED)


@dataclass(frozen=True, repr=False)
class Etcd(StoreElection):
    """An election in etcd 3.4 or newer: ``Etcd("warmer", "http://10.0.0.1:2379")``.

    ``endpoints`` are the URLs of the members, in a list or separated by commas. The options are
    those of ``etcdctl``. What is not given comes from its variables: ``ETCDCTL_ENDPOINTS``,
    ``ETCDCTL_USER``, ``ETCDCTL_PASSWORD``, ``ETCDCTL_CACERT``, ``ETCDCTL_CERT``, ``ETCDCTL_KEY``.
    ``password`` may also be the ``Path`` of a file, or a function that returns it. As with
    ``etcdctl``, an address without a scheme means TLS if you name any of the three files, or set
    ``ETCDCTL_INSECURE_TRANSPORT=false``. otpy always verifies the server's certificate.

    etcd rounds the ``ttl`` up to whole seconds.

    Candidates of ``etcdctl elect`` can take part in the same election.

    A restart of etcd, or a change of its own leader, may delay a takeover by one ``ttl``. Restore
    etcd with ``--bump-revision`` to keep tokens growing.
    """

    _otpy_names_server = True

    endpoints: Urls | None = None
    _: KW_ONLY
    ttl: Seconds = TTL
    user: str | None = None
    password: Secret | None = field(default=None, repr=False)
    cacert: File | None = None
    cert: File | None = None
    key: File | None = None
    access: "Access" = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        check_ttl("Etcd", self.ttl, self.least_ttl, "etcd counts in whole seconds")
        object.__setattr__(self, "endpoints", frozen_urls("Etcd", self.endpoints))
        object.__setattr__(self, "access", _access(self))

    def store(self, candidate: str, now: Now) -> "EtcdStore":
        return EtcdStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "EtcdWatch":
        return EtcdWatch(self, now)


# How to reach the servers.


@dataclass(frozen=True, slots=True, repr=False)
class Access:
    """The members of etcd, and the user, password and certificates to show them."""

    endpoints: Endpoints
    user: str | None
    password: Secret | None
    files: tuple[str | None, str | None, str | None]

    def connection(self) -> Http:
        return Http(self.endpoints, TlsFiles(*self.files, names=FILES))


def _access(election: Etcd) -> Access:
    """Return the access that the options and the variables give. Raises ``BadArgument``."""

    def option(name: str) -> object:
        given: object = getattr(election, name)
        return variable(f"ETCDCTL_{name.upper()}") if given is None else given

    ca, cert, key = (checked_file("Etcd", name, option(name)) for name in FILES)
    urls = election.endpoints
    if urls is None:
        if variable("ETCDCTL_DISCOVERY_SRV"):
            raise BadArgument(
                "Etcd: otpy does not look up the members by ETCDCTL_DISCOVERY_SRV; pass their URLs "
                "as endpoints="
            )
        urls = variable("ETCDCTL_ENDPOINTS") or f"127.0.0.1:{PORT}"
    tls = any((ca, cert, key)) or flag_variable("ETCDCTL_INSECURE_TRANSPORT") is False
    endpoints = endpoints_of("Etcd", urls, PORT, tls)
    # A password may begin or end with a blank, so it is tried as it is before it is trimmed.
    user: object = election.user
    password: Secret | None = election.password
    if user is None:
        user = os.environ.get("ETCDCTL_USER") or None
    if password is None:
        password = os.environ.get("ETCDCTL_PASSWORD") or None
    elif not (isinstance(password, str) and password):
        checked_secret("Etcd", "password", password)
    if user is None:
        if election.password is not None:
            raise BadArgument("Etcd(password=...): expected user= as well")
    elif isinstance(user, str) and trimmed(user):
        if ":" in user and election.password is None:
            user, password = user.split(":", 1)  # as etcdctl takes them
        if password is None:
            raise BadArgument(f"Etcd(user={shown(user)}): expected password= as well")
        user = trimmed(user)
    else:
        raise BadArgument(f"Etcd(user={shown_address(user)}): expected a str")
    access = Access(endpoints, user, password, (ca, cert, key))
    access.connection().check_files()
    return access


class LeaseNotFound(StoreError):
    """The lease has expired or was revoked."""


class _BadToken(StoreError):
    """etcd may want another token of its authentication."""


class Gateway:
    def __init__(self, election: Etcd, now: Now) -> None:
        self.user = election.access.user
        self.http = election.access.connection()
        self.prefix = f"{election.name}/"
        after = f"{election.name}0"  # the first key after those with the prefix: "0" follows "/"
        self.range = {"key": _bytes(self.prefix.encode()), "range_end": _bytes(after.encode())}
        self._password = Credential("password", election.access.password, now)
        self._token: str | None = None

    def ask(self, path: str, body: Any, until: float) -> Any:
        """Return the answer to a request; ``until`` is a time of the monotonic clock."""
        try:
            return self._checked(self._post(path, body, until, self._authorization(until)))
        except _BadToken:
            # If authentication is on, etcd refuses a user without a name.
            is_anonymous = self.user is None
            if is_anonymous and _error(self._post(AUTHENTICATE, {}, until))[0] == INVALID_ARGUMENT:
                raise StoreRefused(
                    f"{self.http.endpoint} wants a user: expected Etcd(user=..., password=...) or "
                    "ETCDCTL_USER"
                ) from None
        return self._checked(self._post(path, body, until, self._authorization(until)))

    def messages(self, path: str, body: Any, seconds: float, first: float) -> Iterator[Any]:
        """Yield the messages of an answer that goes on for at most ``seconds``."""
        headers = self._authorization(clocks.monotonic() + first)
        with closing(self.http.lines("POST", path, seconds, body, headers, first=first)) as lines:
            status = int(next(lines))
            for line in lines:
                yield self._checked(Answer(status, line, HTTPMessage()))

    def forget_token(self) -> None:
        self._token = None

    def _post(
        self, path: str, body: Any, until: float, headers: dict[str, str] | None = None
    ) -> Answer:
        return self.http.ask("POST", path, until - clocks.monotonic(), body, headers)

    def _authorization(self, until: float) -> dict[str, str]:
        if self.user is not None and self._token is None:
            self._token = self._authenticate(until)
        return {"Authorization": self._token} if self._token else {}

    def _authenticate(self, until: float) -> str:
        """Return a new token, which is empty if the servers want none."""
        self._password.forget()
        password = self._password.get() or ""
        for one in dict.fromkeys((password, trimmed(password))):
            answer = self._post(AUTHENTICATE, {"name": self.user, "password": one}, until)
            code = _error(answer)[0]
            if code == FAILED_PRECONDITION:
                return ""
            if code != INVALID_ARGUMENT:
                return str(self._checked(answer)["token"])
        raise StoreRefused(f"{self.http.endpoint} does not know {self._who} with this password")

    @property
    def _who(self) -> str:
        return f"user {shown((self.user or '').partition(':')[0])}"

    def _checked(self, answer: Answer) -> Any:
        at = self.http.endpoint
        code, text = _error(answer)
        if answer.status == 200 and code is None:
            if _is_of_etcd(answer):
                return answer.json
            text = f"expected an answer of etcd, got {shown(text)}"
        if code == NOT_FOUND:
            raise LeaseNotFound(f"{at}: {text}")
        if code == PERMISSION_DENIED:
            raise StoreRefused(
                f"{at}: {self._who} may not read and write the keys {self.prefix}*: "
                f"expected etcdctl role grant-permission ROLE readwrite {self.prefix} --prefix"
            )
        if code in (None, UNKNOWN) or code not in BAD_TOKEN:
            self.http.next_endpoint()  # this member may have no quorum
        if code in BAD_TOKEN:
            self.forget_token()
            raise _BadToken(f"{at}: {answer.status} {text}")
        if answer.status == 400 and code is None and at.tls:
            raise StoreRefused(
                f"{at}: {text} (with authentication on, etcd's JSON gateway takes no client "
                "certificate that has a CommonName: expected one without, and a user with a "
                "password)"
            )
        if answer.status == 404:
            raise StoreRefused(
                f"{at} has no JSON gateway: expected etcd 3.4 or newer with --enable-grpc-gateway"
            )
        if answer.status == 503 and at.tls:
            text += (
                " (if this lasts though etcd has a quorum, its JSON gateway does not reach its own "
                "server, whose certificate must also be valid for clients: extendedKeyUsage "
                "clientAuth)"
            )
        raise StoreError(f"{at}: {answer.status} {text}")


def _is_of_etcd(answer: Answer) -> bool:
    try:
        got: Any = answer.json
    except StoreError:
        return False
    return isinstance(got, dict) and ("header" in got or "result" in got)


def _error(answer: Answer) -> tuple[int | None, str]:
    try:
        got: Any = json.loads(answer.body)
        error: Any = got["error"] if isinstance(got.get("error"), dict) else got  # streams nest it
        return int(error.get("code") or error["grpc_code"]), str(error.get("message"))
    except ValueError, KeyError, AttributeError, TypeError:
        return None, answer.body[:500].decode(errors="replace").strip()


# The queue.


@dataclass(frozen=True, slots=True)
class Place:
    """The place of a candidate in the queue: its lease, and the revision of its key."""

    lease: int
    revision: int


@dataclass(frozen=True, slots=True)
class Entry:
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
        return self.own is not None and self.own == self.first


class EtcdStore(Store[Place]):
    def __init__(self, election: Etcd, candidate: str, now: Now) -> None:
        self.ttl = math.ceil(election.seconds)
        self.waits = election.seconds * RENEWAL_WAIT
        self.candidate = candidate
        self.now = now
        self.prefix = f"{election.name}/".encode()
        self.gateway = Gateway(election, now)
        self._all = {**self.gateway.range, "sort_target": "CREATE", "sort_order": "ASCEND"}
        self.seen: Queue | None = None  # what the last ``acquire`` read, if others come first

    def acquire(self, session: Place | None, timeout: float) -> Acquired[Place] | Taken[Place]:
        until = clocks.monotonic() + timeout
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
        sent, queue = self._keep(session.lease, clocks.monotonic() + timeout)
        first = queue.first
        if sent is not None and queue.leads and first and first.revision == session.revision:
            return sent
        return Lost("key_gone" if first in (None, queue.own) else "other_holder")

    def release(self, session: Place, timeout: float) -> None:
        self._revoke(session.lease, clocks.monotonic() + timeout)

    def holder(self, timeout: float) -> Holder | None:
        first = self._read(0, clocks.monotonic() + timeout).first
        return None if first is None else Holder(first.candidate, first.revision)

    def server_count(self) -> int:
        return self.gateway.http.route.servers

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
            # A member that was replaced as the leader of the others may not know it yet, and its
            # renewal has no effect. The read then shows a later term.
            if header["raft_term"] == queue.term:
                return sent, queue

    def _revoke(self, lease: int, until: float) -> None:
        with suppress(LeaseNotFound):  # it has expired, or an earlier request has revoked it
            self.gateway.ask("/v3/lease/revoke", {"ID": lease}, until)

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

    def _transact(self, body: Any, until: float) -> Queue:
        answer = self.gateway.ask("/v3/kv/txn", body, until)
        first, own = (_entries(one["response_range"]) for one in answer["responses"][-2:])
        if first and not self._belongs(first[0]):
            # The election "a" also finds the keys of "a/b", and one of them is the oldest.
            everything = _entries(self.gateway.ask("/v3/kv/range", self._all, until))
            first = [entry for entry in everything if self._belongs(entry)]
        revision, term = answer["header"]["revision"], answer["header"]["raft_term"]
        return Queue(first[0] if first else None, own[0] if own else None, revision, term)

    def _belongs(self, entry: Entry) -> bool:
        return b"/" not in entry.key[len(self.prefix) :]


def _bytes(value: bytes) -> str:
    return b64encode(value).decode()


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
    def __init__(self, election: Etcd, now: Now) -> None:
        self.ttl = election.seconds
        self.gateway = Gateway(election, now)
        self.since = 0  # the first revision that no watch has covered; 0 stands for the next one
        self.answers = False  # whether a member accepted the last watch

    def wait(self, seconds: float) -> bool:
        until = clocks.monotonic() + seconds
        while (left := until - clocks.monotonic()) > 0:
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
        until = clocks.monotonic() + seconds
        create = {**self.gateway.range, "filters": ["NOPUT"], "start_revision": self.since}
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
        if clocks.monotonic() < until:
            raise StoreError("the member ended the watch")
        self.since = covered or self.since
        return False
