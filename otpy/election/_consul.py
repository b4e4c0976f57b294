"""Elections by a key of Consul, which a session holds.

Consul ends the session of a silent holder after once to twice its ttl, and frees the key. A waiting
candidate has nothing in the store. Its watch is one request for each ttl, which also shows that the
agent answers. When the key is free, the candidate makes a session.

A session also ends before its time when its agent leaves the cluster, as in a restart, and the
holder may not learn of that. So each session has a *lock delay* as long as a term: if it ends while
it holds the key, nobody gets the key for that long.

The *token* is the key's ``ModifyIndex`` after it was locked. ``LockIndex`` would not do, because
anybody can write the key while it is held, and that sets it to 0.

The key has the flags that Consul's own locks have, so ``Consul("warmer/.lock")`` and
``consul lock warmer`` exclude each other.

In each ttl, a leader sends the server 10 requests, and a follower sends 1.
"""

from base64 import b64decode, b64encode
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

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
from otpy._stores.host_options import split_port
from otpy._stores.http import Answer, Http, Urls, UsesTls, endpoints_of, frozen_urls
from otpy.election._answers import Acquired, Delayed, Holder, Lost, Taken
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election.store import Now, SeenHolder, Store, StoreElection, Watch, check_ttl
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from otpy.terms.secrets import trimmed
from otpy.terms.texts import shown
from otpy.terms.values import Seconds

PORT = 8500
LEAST_TTL = 10.0  # seconds of a ttl that a server accepts unless its ``session_ttl_min`` is lower
LONGEST_TTL = 86_400.0  # seconds of a ttl that a server accepts
LONGEST_LOCK_DELAY = 60.0  # seconds; Consul shortens a longer one
LOCK_FLAGS = 0x2DDCCBC058A50C18  # the flags with which Consul's own client marks a key as a lock
DELAYED_RETRY = 0.1  # the share of a term between attempts at a free key that cannot be locked yet
JITTER_DIVISOR = 16  # Consul makes a wait longer by up to this part of it
WATCH_TRUST_TTLS = 1.5  # ttls for which a waiting candidate relies on what its watch has seen

VARIABLES = {
    "endpoints": "CONSUL_HTTP_ADDR",
    "token": "CONSUL_HTTP_TOKEN",
    "ca": "CONSUL_CACERT",
    "cert": "CONSUL_CLIENT_CERT",
    "key": "CONSUL_CLIENT_KEY",
    "namespace": "CONSUL_NAMESPACE",
}


@dataclass(frozen=True, repr=False)
class Consul(StoreElection):
    """An election in Consul, for the key ``name``: ``Consul("warmer", "http://127.0.0.1:8500")``.

    ``endpoints`` are the URLs of agents of one datacenter, in a list or separated by commas;
    ``unix:///PATH`` is a socket. The other options are a ``token`` for servers with access rules
    (a str, the ``Path`` of a file, or a function that returns it), the files ``ca``, ``cert`` and
    ``key`` for TLS, and the ``namespace`` (Consul Enterprise).

    What is not given comes from Consul's variables, as for the command ``consul``:
    ``CONSUL_HTTP_ADDR``, ``CONSUL_HTTP_TOKEN_FILE`` or else ``CONSUL_HTTP_TOKEN``,
    ``CONSUL_HTTP_AUTH``, ``CONSUL_CACERT``, ``CONSUL_CLIENT_CERT``, ``CONSUL_CLIENT_KEY``,
    ``CONSUL_TLS_SERVER_NAME``, ``CONSUL_NAMESPACE`` and ``CONSUL_PARTITION``. With
    ``CONSUL_HTTP_SSL=true``, even an address with ``http://`` means TLS. otpy always verifies the
    agent's certificate.

    Consul replaces a silent leader after up to three times the ``ttl``. Consul refuses a ``ttl`` of
    less than 10 seconds, unless you lower ``session_ttl_min`` in the configuration of its servers.

    No lease is renewed while Consul's servers elect a leader among themselves, which can take 18
    seconds. Pass ``ttl=30`` if your leader should keep its term through that.

    However long the ``ttl`` is, a term lasts at most 60 seconds without a renewal.
    ``Consul("warmer/.lock")`` and the command ``consul lock warmer`` exclude each other.

    A restart of Consul or of an agent may delay a takeover by one ``ttl``.
    """

    _otpy_names_server = True

    endpoints: Urls | None = None
    _: KW_ONLY
    token: Secret | None = field(default=None, repr=False)
    ca: File | None = None
    cert: File | None = None
    key: File | None = None
    namespace: str | None = None
    ttl: Seconds = LEAST_TTL
    seen: SeenHolder = field(default_factory=SeenHolder, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        if {"", ".", ".."} & set(self.name.split("/")):
            raise BadArgument(f"Consul({shown(self.name)}): expected a key such as 'jobs/warmer'")
        check_ttl("Consul", self.ttl, self.least_ttl, "a server never accepts less")
        given: dict[str, Any] = {
            name: variable(other) if getattr(self, name) is None else getattr(self, name)
            for name, other in VARIABLES.items()
        }
        if self.token is None and (file := variable("CONSUL_HTTP_TOKEN_FILE")):
            given["token"] = Path(file)
        checked = {
            "endpoints": frozen_urls("Consul", given["endpoints"]),
            "token": checked_secret("Consul", "token", given["token"]),
            "namespace": _namespace(given["namespace"]),
            **{name: checked_file("Consul", name, given[name]) for name in ("ca", "cert", "key")},
        }
        vars(self).update(checked)
        self.connection().check_files()
        self._check_scheme()

    @property
    def seconds(self) -> float:
        """The ttl, but no more than the lock delay can cover."""
        return min(super().seconds, LONGEST_LOCK_DELAY)

    def connection(self) -> Http:
        """Return a connection to the agents that is not open yet. Raises ``BadArgument``."""
        urls = f"127.0.0.1:{PORT}" if self.endpoints is None else self.endpoints
        tls: UsesTls = "always" if flag_variable("CONSUL_HTTP_SSL") else False
        name, _ = split_port(variable("CONSUL_TLS_SERVER_NAME") or "")
        files = TlsFiles(self.ca, self.cert, self.key)
        http = Http(endpoints_of("Consul", urls, PORT, tls), files, name)
        if http.may_use_tls and self.ca is None and variable("CONSUL_CAPATH"):
            raise BadArgument(
                "Consul: otpy cannot honour CONSUL_CAPATH; put those certificates into one file, "
                "and name it in CONSUL_CACERT or with ca="
            )
        return http

    def _check_scheme(self) -> None:
        """Raise ``BadArgument`` if files were passed for an address that defaults to plain HTTP.

        Files from the variables do not count, because hosts often have them beside a plain address.
        """
        if self.endpoints is None or callable(self.endpoints) or "://" in str(self.endpoints):
            return
        for name in ("ca", "cert"):
            usual = checked_file("Consul", name, variable(VARIABLES[name]))
            if getattr(self, name) != usual and not self.connection().may_use_tls:
                raise BadArgument(
                    f"Consul({name}=...): an address without a scheme means plain HTTP; begin it "
                    "with https://"
                )

    def store(self, candidate: str, now: Now) -> "ConsulStore":
        return ConsulStore(self, candidate, now)

    def watch(self, candidate: str, now: Now) -> "ConsulWatch":
        return ConsulWatch(self, candidate, now)


def _namespace(given: object) -> str | None:
    if given is None:
        return None
    if isinstance(given, str) and trimmed(given) and trimmed(given).isprintable():
        return trimmed(given)
    raise BadArgument(f"Consul(namespace={shown(given)}): expected a str of one line, not empty")


class _ServerError(StoreError):
    """An agent has answered with the status 500, which it also has for a bad request."""


@dataclass(frozen=True, slots=True)
class Key:
    """The key as a server shows it. ``session`` is None while nobody holds it."""

    session: str | None
    candidate: str
    token: int


FREE = Key(None, "", 0)


class Api:
    def __init__(self, election: Consul, now: Now) -> None:
        self.http = election.connection()
        self.name, self.ttl, self.now = election.name, election.seconds, now
        self.lock_delay = election.seconds
        self._token = Credential("token", election.token, now)
        namespace, partition = election.namespace, variable("CONSUL_PARTITION")
        self._scope = _given(Namespace=namespace, Partition=partition)  # for a transaction
        self._query = _given(ns=namespace, partition=partition)  # the same for a URL
        self._login = variable("CONSUL_HTTP_AUTH")

    def key(self, until: float) -> Key:
        """Return the key, as a majority of the servers knows it."""
        return self.wait_for_key(0, 0.0, until)[0]

    def wait_for_key(self, index: int, seconds: float, until: float) -> tuple[Key, int]:
        """Return the key and its index, as soon as that is not ``index`` any more."""
        asked = {"index": index, "wait": f"{seconds * 1000:.0f}ms"} if index else {}
        path = f"/v1/kv/{quote(self.name)}"
        answer = self.ask("GET", path, until, good=(200, 404), consistent="", **asked)
        key = FREE if answer.status == 404 else _key(answer.json[0])
        return key, int(answer.headers["X-Consul-Index"] or 0)

    def create_session(self, until: float) -> str:
        """Make a session that does not depend on the health of an agent."""
        try:
            return self._create_session(self.ttl, until)
        except _ServerError:
            if LEAST_TTL <= self.ttl <= LONGEST_TTL:
                raise
        # If the server grants the usual ttl, and again not this one, the ttl is the cause.
        self.end_session(self._create_session(LEAST_TTL, until), until)
        try:
            return self._create_session(self.ttl, until)
        except _ServerError as error:
            raise StoreRefused(f"{error} (session_ttl_min in the servers' configuration)") from None

    def _create_session(self, ttl: float, until: float) -> str:
        session: dict[str, Any] = {
            "Name": f"otpy election {self.name}",
            "TTL": f"{ttl * 1000:.0f}ms",
            "LockDelay": f"{self.lock_delay * 1000:.0f}ms",
            "Behavior": "release",
            "Checks": [],  # the name before Consul 1.7
            "NodeChecks": [],
        }
        return str(self.ask("PUT", "/v1/session/create", until, session).json["ID"])

    def renew_session(self, session: str, until: float) -> bool:
        path = f"/v1/session/renew/{session}"
        return self.ask("PUT", path, until, good=(200, 404)).status == 200

    def end_session(self, session: str, until: float) -> None:
        """End a session that holds no key. It may have ended already."""
        self.ask("PUT", f"/v1/session/destroy/{session}", until)

    def give_back(self, session: str, until: float) -> None:
        """Free the key without a lock delay, if the session holds it; end the session."""
        unlock = {"Verb": "unlock", "Key": self.name, "Flags": LOCK_FLAGS, "Session": session}
        steps = [{"KV": {**unlock, **self._scope}}]
        self.ask("PUT", "/v1/txn", until, steps, good=(200, 409))
        self.end_session(session, until)

    def lock(self, session: str, candidate: str, until: float) -> Key | None:
        """Take the key and read it, in one transaction; return None if it cannot be had."""
        value = b64encode(candidate.encode()).decode()
        lock = {"Verb": "lock", "Key": self.name, "Value": value, "Flags": LOCK_FLAGS}
        read = {"Verb": "get", "Key": self.name}
        steps = [{"KV": {**step, **self._scope}} for step in (lock, read)]
        steps[0]["KV"]["Session"] = session
        answer = self.ask("PUT", "/v1/txn", until, steps, good=(200, 409))
        return _key(answer.json["Results"][-1]["KV"]) if answer.status == 200 else None

    def ask(
        self,
        method: str,
        path: str,
        until: float,
        body: Any = None,
        good: tuple[int, ...] = (200,),
        **asked: Any,
    ) -> Answer:
        """Make a request. Raises ``StoreError`` unless the answer has a good status."""
        path = f"{path}?{urlencode({**asked, **self._query})}"
        answer = self._send(method, path, until, body)
        if answer.status in (401, 403) and self._token.forget():
            answer = self._send(method, path, until, body)
        if answer.status in good:
            return answer
        text = answer.body[:1000].decode(errors="replace").strip()
        why = f"{self.http.endpoint}: {answer.status} {self._token.hidden_in(text)}"
        self.http.next_endpoint()  # this agent may be the only one that finds no leader
        if answer.status in (401, 403):
            raise StoreRefused(
                f'{why} (an election needs the rights key "{self.name}" {{ policy = "write" }} and '
                f'session_prefix "" {{ policy = "write" }})'
            )
        if answer.status < 500 and answer.status not in (408, 429):  # too slow, too many requests
            raise StoreRefused(why)
        raise (_ServerError if answer.status == 500 else StoreError)(why)

    def _send(self, method: str, path: str, until: float, body: Any) -> Answer:
        token = self._token.get()
        headers = {"X-Consul-Token": token} if token else {}
        if self._login:
            user, _, password = self._login.partition(":")
            headers["Authorization"] = f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"
        return self.http.ask(method, path, until - self.now(), body, headers)


def _given(**values: str | None) -> dict[str, str]:
    return {name: value for name, value in values.items() if value}


class ConsulStore(Store[str]):
    """The requests of one candidate. Its session is the id of Consul's session."""

    def __init__(self, election: Consul, candidate: str, now: Now) -> None:
        self.api = Api(election, now)
        self.ttl = election.seconds
        self.seen = election.seen
        self.candidate = candidate
        self.now = now
        self._has_asked = False  # the first ``acquire`` shows whether the agent is willing

    def acquire(self, session: str | None, timeout: float) -> Acquired[str] | Taken[str]:
        until = self.now() + timeout
        left = self.seen.left(self.candidate, self.now())
        if self._has_asked and left > 0:
            return Taken(left)
        key = self.api.key(until)
        self._has_asked = True
        if key.session is not None:
            if key.candidate != self.candidate:
                return Taken(self.ttl)
            # It was taken by a request whose answer was lost, or in an earlier term.
            self.api.give_back(key.session, until)
        sent = self.now()
        session = self.api.create_session(until)
        taken = self.api.lock(session, self.candidate, until)
        if taken is None:
            self.api.end_session(session, until)
            return Delayed(self.ttl * DELAYED_RETRY)
        return Acquired(sent, taken.token, session)

    def renew(self, session: str, timeout: float) -> float | Lost:
        until, sent = self.now() + timeout, self.now()
        if not self.api.renew_session(session, until):
            return Lost("key_gone")
        key = self.api.key(until)
        if key.session == session:
            return sent
        return Lost("key_gone" if key.session is None else "other_holder")

    def release(self, session: str, timeout: float) -> None:
        self.api.give_back(session, self.now() + timeout)

    def holder(self, timeout: float) -> Holder | None:
        key = self.api.key(self.now() + timeout)
        return None if key.session is None else Holder(key.candidate, key.token)

    def server_count(self) -> int:
        return self.api.http.route.servers


class ConsulWatch(Watch):
    """The wait for another holder, by requests that are answered when the key has changed."""

    def __init__(self, election: Consul, candidate: str, now: Now) -> None:
        self.api = Api(election, now)
        self.ttl = election.seconds
        self.seen = election.seen
        self.candidate = candidate
        self.now = now
        self._index = 0  # the last one; 0: read first, which is answered at once
        self._session: str | None = ""  # the last one that held the key
        self._leads = False  # then nobody needs to know soon that nothing has changed

    def wait(self, seconds: float) -> bool:
        until = self.now() + seconds
        while (left := until - self.now()) > 0:
            pause = 0.0 if not self._index else left if self._leads else min(left, self.ttl)
            limit = self.now() + pause * (1 + 1 / JITTER_DIVISOR) + self.ttl / DEADLINES_PER_TTL
            try:
                key, index = self.api.wait_for_key(self._index, pause, limit)
            except StoreError:
                self._index = 0
                raise
            # A smaller index means that the server was restored, so the watch begins again.
            self._index = index if index >= self._index else 0
            before, self._session = self._session, key.session
            self._leads = key.session is not None and key.candidate == self.candidate
            if key.session is None:
                self.seen.holder = ("", 0.0)
                if before is not None:
                    return True
                continue
            self.seen.holder = (key.candidate, self.now() + self.ttl * WATCH_TRUST_TTLS)
            if before and key.session != before and not self._leads:
                return True
        return False


def _key(shown_key: dict[str, Any]) -> Key:
    value = b64decode(shown_key["Value"] or "").decode(errors="replace")
    return Key(shown_key.get("Session"), value, shown_key["ModifyIndex"])
