"""The listener: one process that learns of released keys for all of a node's elections."""

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._stores.address import Url, url_key
from otpy._system import clocks
from otpy.election._machine import DEADLINES_PER_TTL
from otpy.election._shared.pool import Disconnected
from otpy.election._shared.service import Question, Service, ask_service
from otpy.election._shared.stores import SharedStore
from otpy.election.store import Watch
from otpy.terms._doubling import Doubling
from otpy.terms.errors import ReceiveTimeout, StartError, StoreError
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

LOG = logger("otpy.election")
PAUSES = Doubling(0.05, 1.0)  # seconds between two attempts to listen
LONGEST_WAIT = 60.0  # seconds of one wait for a notice; sockets take no infinite timeout
POLLER = "listener"  # the candidate in whose name a listener polls
POLL_INTERVAL = 0.1  # seconds between two polls, where the server sends no notices
POLL_INTERVAL_PER_NAME = 0.0005  # seconds that each election adds, because it slows a poll down


@dataclass(eq=False, slots=True)
class Subscription(Question):
    """Asks for the notices of an election. The answer comes once the listener listens."""

    watch: Watch
    name: str


@dataclass(frozen=True, slots=True)
class Released:
    """A candidate has given the key back. If that is None, a notice may have been missed."""

    watch: Watch
    candidate: str | None


@dataclass(frozen=True, slots=True)
class Listening:
    """The listener's thread hears the notices from now on."""


class Listener(Service):
    """The subscriptions to one URL, and the process with a thread that runs ``listen``.

    ``listen(listener)`` calls ``begin`` once it hears the server's notices, and then ``released``
    for each of them, until it raises ``StoreError``. It may call ``poll`` instead.
    """

    def __init__(self, address: Hashable, listen: Callable[["Listener"], None]) -> None:
        super().__init__(address)
        self.listen = listen
        self.by_user: dict[Pid, dict[Watch, Subscription]] = {}
        self.by_name: dict[str, set[tuple[Pid, Watch]]] = {}
        self.thread: Pid | None = None
        self.has_listened = False
        self.ended_terms: Mapping[str, int] = {}  # the tokens that the latest poll has found

    # The service's process.

    def handle(self, message: object) -> None:
        match message:
            case Subscription():
                self._subscribe(message)
            case Listening() if not self.has_listened:
                self.has_listened = True
                for subscriptions in self.by_user.values():
                    for subscription in subscriptions.values():
                        subscription.answer(self.node, None)
            case Down(pid=Pid() as user):
                self._unsubscribe(user)
            case Disconnected() if self.thread is not None:
                process.exit(self.thread, KILL)  # it may wait for the same server, and far longer
                self.thread = None
            case Exit(pid) if pid == self.thread:
                self.thread = None

    def advance(self) -> float | None:
        if self.thread is None:
            try:
                self.thread = process.spawn_link(self._keep_listening)
            except StartError:  # the system has no thread left
                return PAUSES.longest
        return None

    def _subscribe(self, subscription: Subscription) -> None:
        user, watch = subscription.caller, subscription.watch
        self.by_user.setdefault(user, {})[watch] = subscription
        self.by_name.setdefault(subscription.name, set()).add((user, watch))
        if self.has_listened:
            subscription.answer(self.node, None)

    def _unsubscribe(self, user: Pid) -> None:
        for watch, subscription in self.by_user.pop(user, {}).items():
            self.by_name[subscription.name].remove((user, watch))
            if not self.by_name[subscription.name]:
                del self.by_name[subscription.name]

    # The thread.

    def _keep_listening(self) -> None:
        pause = 0.0
        while True:
            began = clocks.monotonic()
            try:
                self.listen(self)
            except StoreError:
                pass  # the candidates' own requests fail too, and are reported
            except Exception:
                if pause < PAUSES.longest:  # then it has been logged often enough
                    LOG.exception("the wait for released keys raised")
            has_lasted = clocks.monotonic() - began > PAUSES.longest
            pause = PAUSES.first if has_lasted else PAUSES.after(pause)
            process.sleep(pause)

    def begin(self) -> None:
        """Note that notices arrive from now on. Earlier ones may have been missed."""
        if self.has_listened:
            self.released(None, None)
        process.send(self.pid, Listening())

    def released(self, name: str | None, candidate: str | None) -> None:
        """Tell the watches of an election, or with None all watches, of a released key."""
        for one in list(self.by_name) if name is None else [name]:
            for user, watch in list(self.by_name.get(one, ())):
                process.send(user, Released(watch, candidate))

    def poll(self, ended_terms: Callable[[list[str]], Mapping[str, int]]) -> None:
        """Report each term once that has ended since the last poll, and pause.

        ``ended_terms(names)`` returns the latest token of each election that has no holder.
        """
        names = list(self.by_name)
        if not self.has_listened:
            self.begin()
        earlier = self.ended_terms
        self.ended_terms = ended_terms(names) if names else dict[str, int]()
        for name, token in self.ended_terms.items():
            if earlier.get(name) != token:
                self.released(name, None)
        process.sleep(POLL_INTERVAL + POLL_INTERVAL_PER_NAME * len(names))


class SharedWatch(Watch):
    """The wait for the listener's notice that another candidate has given the key back.

    ``direct`` is the URL that ``listen`` uses, if that is not the URL of the store's requests.
    """

    def __init__(
        self, store: SharedStore[Any], listen: Callable[[Listener], None], direct: Url | None = None
    ) -> None:
        self.store, self.listen, self.direct = store, listen, direct
        self.subscriber: Pid | None = None
        self.is_unsure = True  # whether the key may have been given back without a notice

    def wait(self, seconds: float) -> bool:
        store, until = self.store, clocks.monotonic() + seconds
        if self.subscriber != current().pid:
            try:
                self._subscribe(until + store.ttl)
            except ReceiveTimeout:
                raise StoreError("no answer in time") from None
        while True:
            if self.is_unsure:
                is_free = store.is_free(store.ttl / DEADLINES_PER_TTL)
                self.is_unsure = False
                if is_free:
                    return True
            try:
                left = max(0.0, until - clocks.monotonic())
                notice = process.receive(
                    Released, where=lambda one: one.watch is self, timeout=left
                )
            except ReceiveTimeout:
                return False
            if notice.candidate is None:
                self.is_unsure = True
            elif notice.candidate != store.candidate:
                return True

    def _subscribe(self, until: float) -> None:
        me, store = current().pid, self.store
        key = Listener, store.client.address, url_key(self.direct)
        make = partial(Listener, store.client.address, self.listen)
        ask_service(key, make, Subscription(me, self, store.name), until)
        self.subscriber, self.is_unsure = me, True
