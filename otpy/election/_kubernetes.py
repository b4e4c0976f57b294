"""Elections by a Lease of Kubernetes, the object that its own controllers elect with.

The server ends nobody's term. A candidate takes the Lease of another holder when the record has
not changed for the holder's ``leaseDurationSeconds`` by the candidate's own clock, so clocks may
differ. The watch sees each renewal and notes its time, so a waiting candidate asks only when it has
seen none for that long. Each write names the version that it replaces, and the server refuses it if
there has been another write since.

The *token* is the version that the write which took the Lease gave to it. Renewals change the
version, so the first one notes the token in the annotation ``otpy/token``. That needs no request
of its own, and every observer sees the same token for a whole term.

Kubernetes' own electors compare the times of a record in whole seconds. They miss a renewal within
the same second as the write before it, and count from that write. So such a renewal lengthens the
term by a second less. A short ttl cannot spare that second: there the record gets a second more,
and the annotation ``otpy/ttl`` lets otpy's own candidates, which see each renewal, leave it out.

In each ttl, a leader sends the server 5 requests, and a follower sends 0.1 on average.
"""

import math
import os
import re
from dataclasses import KW_ONLY, dataclass, field
from http.client import HTTPMessage
from pathlib import Path
from typing import Any, ClassVar, TypeAlias

from otpy import process
from otpy._stores.credentials import (
    Credential,
    File,
    Secret,
    TlsFiles,
    checked_file,
    checked_secret,
    variable,
)
from otpy._stores.http import Answer, Http, Urls, endpoints_of, frozen_urls
from otpy._system import clocks
from otpy._system.dates import utc_time
from otpy.election._answers import Acquired, Holder, Lost, Taken
from otpy.election._machine import DEADLINES_PER_TTL, RENEWALS_PER_TTL
from otpy.election.store import Now, SeenHolder, Store, StoreElection, Watch, check_ttl
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown
from otpy.terms.values import Seconds

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")  # what each pod finds there
LEASE_DURATION = 15  # seconds, as for Kubernetes' own controllers
TOKEN, TRUE_TTL = "otpy/token", "otpy/ttl"  # annotations
WHOLE_SECONDS = slice(len("2000-01-01T00:00:00"))  # a record's time without its fraction
POLLS_PER_TTL = 7.5  # requests within one ttl of a candidate that may not watch: each 2 s of 15
# The number of ttls without a renewal or a new holder after which another server is watched.
MAX_SILENT_TTLS = 2.0
NAMES = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
LONGEST_NAME = 253  # characters
RIGHTS = "the rights get, create and update (and better also watch) on leases"

Lease: TypeAlias = dict[str, Any]


@dataclass(eq=False, slots=True)
class Records(SeenHolder):
    """Also remembers the latest record of another holder, and when it was first seen.

    If two threads put a new pair in place at once, a record counts as younger than it is, which
    costs time and is safe.
    """

    latest: tuple[str, float] = ("", 0.0)

    def expiry(self, lease: Lease, ttl: float, now: Now) -> float:
        """Note the record; return when it will have been the same for its duration."""
        record = f"{lease['metadata']['uid']} {sorted(lease['spec'].items())}"
        latest = self.latest
        if latest[0] != record:
            self.latest = latest = (record, now())
        return latest[1] + (_duration(lease) or ttl)


@dataclass(frozen=True, slots=True)
class OwnTerm:
    """A term of this candidate: the Lease's ``uid`` and ``leaseTransitions``, and the token."""

    uid: str
    transitions: int
    token: int


@dataclass(frozen=True, repr=False)
class KubernetesLease(StoreElection):
    """An election for a Lease object in Kubernetes: ``KubernetesLease("warmer")``.

    In a pod, otpy takes the server, the token and the namespace from the service account. Elsewhere
    pass ``server``, such as ``"https://10.0.0.1:6443"``, and your credentials: a ``token``, or the
    files ``cert`` and ``key``. ``ca`` is the file of the authority that signed the server's
    certificate.

    ``token`` may also be a ``Path`` or a function. A cluster with several API servers may have
    several URLs, in a list or separated by commas.

    ``ttl`` is a whole number of seconds.

    Kubernetes' own electors can take part.
    """

    _otpy_names_server = True

    _: KW_ONLY
    namespace: str | None = None
    server: Urls | None = None
    token: Secret | None = field(default=None, repr=False)
    ca: File | None = None
    cert: File | None = None
    key: File | None = None
    ttl: Seconds = LEASE_DURATION
    seen: Records = field(default_factory=Records, init=False, repr=False, compare=False)
    _account: ClassVar[Path] = ACCOUNT  # the folder of the service account

    def __post_init__(self) -> None:
        super().__post_init__()
        if not (NAMES.fullmatch(self.name) and len(self.name) <= LONGEST_NAME):
            raise BadArgument(
                f"KubernetesLease({shown(self.name)}): expected a name of lower case letters, "
                f"digits, '-' and '.', at most {LONGEST_NAME} characters"
            )
        check_ttl("KubernetesLease", self.ttl, self.least_ttl, "a Lease has whole seconds")
        if not self.seconds.is_integer():
            raise BadArgument(f"KubernetesLease(ttl={self.ttl}): expected whole seconds")
        if self.server is None:
            self._use_service_account()
        store = "KubernetesLease"
        namespace: object = "default" if self.namespace is None else self.namespace
        if not (isinstance(namespace, str) and NAMES.fullmatch(trimmed(namespace))):
            raise BadArgument(f"namespace={shown(namespace)}: expected a name of a namespace")
        checked = {
            "namespace": trimmed(namespace),
            "server": frozen_urls(store, self.server, "server"),
            "token": checked_secret(store, "token", self.token),
            **{one: checked_file(store, one, getattr(self, one)) for one in ("ca", "cert", "key")},
        }
        vars(self).update(checked)
        self.connection().check_files()

    def connection(self) -> Http:
        """Return a connection to the API servers that is not open yet. Raises ``BadArgument``."""
        servers = endpoints_of("KubernetesLease", self.server or (), None, True, "server")
        return Http(servers, TlsFiles(self.ca, self.cert, self.key))

    def store(self, candidate: str, now: Now) -> "KubernetesStore":
        return KubernetesStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "KubernetesWatch":
        return KubernetesWatch(self, candidate, now)

    def _use_service_account(self) -> None:
        account = self._account
        host, token, ca = variable("KUBERNETES_SERVICE_HOST"), account / "token", None
        missing = [] if host else ["the variable KUBERNETES_SERVICE_HOST"]
        if self.token is None and not os.path.isfile(token):
            missing.append(f"the file {token}")
        if not host or missing:
            raise BadArgument(
                f"KubernetesLease({self.name!r}): outside a pod with a service account, pass "
                f"server=, token= and ca= (missing: {' and '.join(missing)})"
            )
        if self.ca is None and os.path.isfile(account / "ca.crt"):
            ca = str(account / "ca.crt")
        port = variable("KUBERNETES_SERVICE_PORT") or "443"
        found = {
            "server": f"https://{f'[{host}]' if ':' in host else host}:{port}",
            "token": self.token or token,
            "ca": self.ca or ca,
        }
        if self.namespace is None and os.path.isfile(account / "namespace"):
            found["namespace"] = (account / "namespace").read_text(encoding="utf-8")
        vars(self).update(found)


class Api:
    def __init__(self, election: KubernetesLease, now: Now) -> None:
        self.http = election.connection()
        self.name, self.now = election.name, now
        self.leases = f"/apis/coordination.k8s.io/v1/namespaces/{election.namespace}/leases"
        self.token = Credential("token", election.token, now)

    def get(self, until: float) -> Lease | None:
        answer = self._ask("GET", f"{self.leases}/{self.name}", until)
        return None if answer.status == 404 else answer.json

    def write(self, lease: Lease, until: float) -> Lease | None:
        """Create or replace the Lease; return what was written, or None after another write."""
        if "uid" in lease["metadata"]:
            # With its ``uid`` the server does not create a Lease anew that was deleted meanwhile.
            answer = self._ask("PUT", f"{self.leases}/{self.name}", until, lease)
        else:
            answer = self._ask("POST", self.leases, until, lease)
        if answer.status == 404:
            self.http.next_endpoint()
            raise StoreRefused(f"{self.http.endpoint}: {_message(answer)}")
        return None if answer.status == 409 else answer.json

    def headers(self) -> dict[str, str]:
        token = self.token.get()
        return {} if token is None else {"Authorization": f"Bearer {token}"}

    def check(self, status: int, why: str) -> None:
        """Raise ``StoreRefused`` or ``StoreError`` unless the status belongs to an answer."""
        if status in (200, 201, 404, 409):
            return
        at, why = self.http.endpoint, self.token.hidden_in(why)
        self.http.next_endpoint()  # this server may be the only one without its etcd
        if status == 401:
            raise StoreRefused(f"{at} does not accept the token or certificate: {why}")
        if status == 403:
            raise StoreRefused(f"{at}: {why} (an election needs {RIGHTS})")
        if status in (400, 422):
            raise StoreRefused(f"{at}: {why}")
        raise StoreError(f"{at}: {status} {why}")

    def _ask(self, method: str, path: str, until: float, body: Lease | None = None) -> Answer:
        answer = self.http.ask(method, path, until - self.now(), body, self.headers())
        if answer.status == 401 and self.token.forget():
            answer = self.http.ask(method, path, until - self.now(), body, self.headers())
        self.check(answer.status, _message(answer))
        return answer


class KubernetesStore(Store[OwnTerm]):
    def __init__(self, election: KubernetesLease, candidate: str, now: Now) -> None:
        self.api = Api(election, now)
        self.ttl = int(election.seconds)
        self.seen = election.seen
        self.candidate = candidate
        self.now = now
        self._has_asked = False  # the first ``acquire`` shows whether the server is willing
        self._written: Lease | None = None  # by the last write, which may be the newest

    def acquire(
        self, session: OwnTerm | None, timeout: float
    ) -> Acquired[OwnTerm] | Taken[OwnTerm]:
        until = self.now() + timeout
        left = self.seen.left(self.candidate, self.now())
        if self._has_asked and left > 0:
            return Taken(left)
        while True:
            lease = self.api.get(until)
            self._has_asked = True
            if lease is not None and _holder(lease) not in ("", self.candidate):
                left = self.seen.expiry(lease, self.ttl, self.now) - self.now()
                if left > 0:
                    return Taken(left)
            # A Lease that names this candidate was taken by a request whose answer was lost, or in
            # an earlier term. It is taken anew, because a term begins with a token of its own.
            sent = self.now()
            self._written = written = self.api.write(self._taking(lease), until)
            if written is not None:
                own = OwnTerm(written["metadata"]["uid"], _transitions(written), _version(written))
                return Acquired(sent, own.token, own)

    def renew(self, session: OwnTerm, timeout: float) -> float | Lost:
        until = self.now() + timeout
        lease = self._newest(session)
        while True:
            if lease is None:
                lease = self.api.get(until)
            if lease is None or not _holder(lease):
                return Lost("key_gone")
            if not self._is_of(lease, session):
                return Lost("other_holder")
            sent, renewal = self.now(), _renewed(lease, session, self.ttl)
            if _second(renewal) == _second(lease):
                if self.ttl < RENEWALS_PER_TTL:  # several renewals in each second
                    renewal["spec"]["leaseDurationSeconds"] += 1
                    renewal["metadata"]["annotations"][TRUE_TTL] = f"{self.ttl} {self.candidate}"
                else:
                    sent -= 1.0
            lease = self.api.write(renewal, until)
            if lease is not None:
                self._written = lease
                return sent

    def release(self, session: OwnTerm, timeout: float) -> None:
        until = self.now() + timeout
        lease = self._newest(session)
        while True:
            if lease is None:
                lease = self.api.get(until)
            if lease is None or not self._is_of(lease, session):
                return
            freed = {"holderIdentity": "", "leaseDurationSeconds": 1, "renewTime": _wall_time()}
            lease = self.api.write(_with(lease, freed), until)
            if lease is not None:
                return

    def holder(self, timeout: float) -> Holder | None:
        lease = self.api.get(self.now() + timeout)
        return Holder(_holder(lease), _token(lease)) if lease and _holder(lease) else None

    def server_count(self) -> int:
        return self.api.http.route.servers

    def _taking(self, lease: Lease | None) -> Lease:
        time = _wall_time()
        spec = {
            "holderIdentity": self.candidate,
            "leaseDurationSeconds": self.ttl,
            "acquireTime": time,
            "renewTime": time,
            "leaseTransitions": 0 if lease is None else _transitions(lease) + 1,
        }
        if lease is not None:
            return _with(lease, spec)
        return {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self.api.name},
            "spec": spec,
        }

    def _newest(self, session: OwnTerm) -> Lease | None:
        """Return the Lease as it was last written in this term, which usually saves a read."""
        lease, self._written = self._written, None
        return lease if lease is not None and self._is_of(lease, session) else None

    def _is_of(self, lease: Lease, session: OwnTerm) -> bool:
        if _holder(lease) != self.candidate:
            return False
        term = (lease["metadata"]["uid"], _transitions(lease))
        return (session.uid, session.transitions) == term


class KubernetesWatch(Watch):
    """The wait for another holder. One request lasts for the whole wait.

    A candidate without the right ``watch`` reads the Lease at intervals instead.
    """

    def __init__(self, election: KubernetesLease, candidate: str, now: Now) -> None:
        self.api = Api(election, now)
        self.seen = election.seen
        self.candidate = candidate
        self.now = now
        self._ttl = int(election.seconds)
        self._limit = election.seconds / DEADLINES_PER_TTL
        self._pause = election.seconds / POLLS_PER_TTL
        self._may_watch = True
        self._after: str | None = None  # the version after which changes are new; None: read first
        self._term: tuple[Any, ...] | None = None  # the last one seen

    def wait(self, seconds: float) -> bool:
        until = self.now() + seconds
        while self.now() < until:
            if self._after is None:
                lease = self.api.get(min(until, self.now() + self._limit))
                self._after = "" if lease is None else lease["metadata"]["resourceVersion"]
                if self._is_new(lease):
                    return True
            if self._may_watch and self._watch(until):
                return True
            # The request has ended early, or it is not allowed.
            process.sleep(max(0.0, min(self._pause, until - self.now())))
            if not self._may_watch:
                self._after = None
        return False

    def _watch(self, until: float) -> bool:
        left = until - self.now()
        path = (
            f"{self.api.leases}?watch=1&fieldSelector=metadata.name%3D{self.api.name}"
            f"&timeoutSeconds={math.ceil(left)}&resourceVersion={self._after}"
        )
        limits = {"first": self._limit, "silence": self._ttl * MAX_SILENT_TTLS}
        lines = self.api.http.lines("GET", path, left, None, self.api.headers(), **limits)
        status = int(next(lines, b"0"))
        for line in lines:
            if status != 200:
                self._refused(status, line)
                return False
            event = Answer(status, line, HTTPMessage()).json
            lease = event["object"]
            if event["type"] == "ERROR":  # such as 410: the server has forgotten that version
                self._after = None
                return False
            self._after = lease["metadata"]["resourceVersion"]
            if self._is_new(None if event["type"] == "DELETED" else lease):
                return True
        return False

    def _refused(self, status: int, line: bytes) -> None:
        self._after = None
        if status == 403:
            self._may_watch = False
        elif status != 401 or not self.api.token.forget():
            self.api.check(status, _message(Answer(status, line, HTTPMessage())))

    def _is_new(self, lease: Lease | None) -> bool:
        """Note the holder; return whether it has changed, and is not this candidate."""
        before = self._term
        if lease is None or not _holder(lease):
            self._term = ()
            self.seen.holder = ("", 0.0)
        else:
            holder = _holder(lease)
            self._term = (holder, lease["metadata"]["uid"], _transitions(lease))
            self.seen.holder = (holder, self.seen.expiry(lease, self._ttl, self.now))
        if before is None:
            return self._term == ()
        return self._term != before and self._term[:1] != (self.candidate,)


def _renewed(lease: Lease, session: OwnTerm, ttl: int) -> Lease:
    lease = _with(lease, {"renewTime": _wall_time(), "leaseDurationSeconds": ttl})
    note = {TOKEN: f"{session.token} {session.transitions}"}
    lease["metadata"]["annotations"] = _annotations(lease) | note
    return lease


def _with(lease: Lease, spec: dict[str, Any]) -> Lease:
    """Return the Lease with these parts of its spec; all others stay as they are."""
    return {**lease, "metadata": {**lease["metadata"]}, "spec": {**lease["spec"], **spec}}


def _holder(lease: Lease) -> str:
    return lease["spec"].get("holderIdentity") or ""


def _second(lease: Lease) -> str:
    """Return the time of the latest renewal as Kubernetes' own electors compare it."""
    return str(lease["spec"].get("renewTime"))[WHOLE_SECONDS]


def _duration(lease: Lease) -> int:
    """Return the seconds for which the holder may lead after its latest write."""
    seconds: int = lease["spec"].get("leaseDurationSeconds") or 0
    is_padded = _annotations(lease).get(TRUE_TTL) == f"{seconds - 1} {_holder(lease)}"
    return seconds - 1 if is_padded else seconds


def _transitions(lease: Lease) -> int:
    return lease["spec"].get("leaseTransitions") or 0


def _annotations(lease: Lease) -> dict[str, str]:
    return lease["metadata"].get("annotations") or {}


def _version(lease: Lease) -> int:
    return int(lease["metadata"]["resourceVersion"])


def _token(lease: Lease) -> int:
    """Return the token of the holder's term.

    The version is the token until the first renewal, and if the holder's elector is not otpy's.
    """
    token, _, transitions = _annotations(lease).get(TOKEN, "").partition(" ")
    if token.isdecimal() and transitions == str(_transitions(lease)):
        return int(token)
    return _version(lease)


def _wall_time() -> str:
    """Return the time for ``renewTime``; the server accepts only six digits of a second."""
    return utc_time(clocks.unix_time()).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _message(answer: Answer) -> str:
    """Return the reason that an answer gives, or the beginning of a page of a proxy."""
    try:
        return str(answer.json["message"])
    except StoreError, KeyError, TypeError:
        return shown(answer.body[:200])
