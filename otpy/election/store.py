"""The interface between elections and outside stores, such as etcd, Consul and PostgreSQL.

A ``StoreElection`` is the value that users write, such as ``Etcd("warmer")``. Each candidate gets
a ``Store`` and a ``Watch`` from it. The elector beside the candidate decides when to ask
(``election/_machine.py``) and keeps the *session*: what the candidate has in the store, such as
the id of a lease. A session is a value that never changes, so a request that hangs can be given up
and the next one made by a new ``Store``.

The rules for a ``Store`` are in the docstring of ``StoreElection``. ``terms/secrets.py`` helps to
keep secrets out of its messages.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, ClassVar

from otpy import process
from otpy._runtime.arguments import store_seconds
from otpy.election._answers import Acquired as Acquired
from otpy.election._answers import Holder as Holder
from otpy.election._answers import Lost as Lost
from otpy.election._answers import Row
from otpy.election._answers import Taken as Taken
from otpy.election._fence.mark import Fence as Fence
from otpy.election._messages import Send
from otpy.terms.errors import BadArgument
from otpy.terms.names import pid_from_stored
from otpy.terms.pid import Pid
from otpy.terms.secrets import redacted, redacted_address
from otpy.terms.texts import shown, shown_address
from otpy.terms.values import is_seconds, is_tuple

Now = Callable[[], float]  # seconds of a clock that also advances while the machine is suspended
TTL = 5.0  # seconds
LONGEST_NAME = 1000  # bytes; an index and a notice take no more than a few thousand
POLL_INTERVAL = 0.1  # seconds between two polls of the holder that this node knows


class Store[S](ABC):
    @abstractmethod
    def acquire(self, session: S | None, timeout: float) -> Acquired[S] | Taken[S]:
        """Try to become the holder, with what the last ``acquire`` left in the store."""

    @abstractmethod
    def renew(self, session: S, timeout: float) -> float | Lost:
        """Renew the *key*, not only a lease or session; return the time before the request."""

    @abstractmethod
    def release(self, session: S, timeout: float) -> None:
        """Remove everything that the session has in the store, and nothing of a later term's."""

    @abstractmethod
    def holder(self, timeout: float) -> Holder | None:
        """Return the present holder, by a read that a member without a quorum cannot answer."""

    def server_count(self) -> int:
        """Return the number of servers; a request after a failed one goes to the next of them."""
        return 1

    def _otpy_expect_free(self) -> None:
        """Note that the watch has reported a change, so the next ``acquire`` will likely win."""
        return

    def _otpy_post_renewal(self, order: Send, elector: Pid, requester: Pid) -> bool:
        """Begin a renewal without waiting, and return whether the elector will get an answer."""
        return False


class RowStore(Store[int]):
    """A store that can also read and write the keys of other names, which spreading needs."""

    name: str  # of the candidate's own key
    candidate: str

    @abstractmethod
    def read(self, names: Sequence[str], timeout: float) -> dict[str, Row]:
        """Return the keys with these names whose time is not up. This waits for no lock."""

    @abstractmethod
    def write(self, rows: Mapping[str, Row], timeout: float) -> None:
        """Replace keys, whoever holds them. No election may have one of their names."""


class Watch(ABC):
    """The wait for a change. It runs in a process of its own and may block."""

    @abstractmethod
    def wait(self, seconds: float) -> bool:
        """Return True as soon as the holder may have changed, and False after ``seconds``.

        A false alarm costs one request. A change that is missed costs time, never safety, if the
        store has a ttl. Without a ttl, no change may be missed, even between two calls.
        """


@dataclass(eq=False, slots=True)
class SeenHolder:
    """The holder that the watches of this program have seen last, which saves requests.

    While its time is not up, ``acquire`` of another candidate need not ask the store. Each thread
    puts a new pair in place.
    """

    holder: tuple[str, float] = ("", 0.0)  # the candidate, and until when it may lead

    def left(self, candidate: str, now: float) -> float:
        """Return the seconds for which a different candidate may still lead."""
        holder, until = self.holder
        return 0.0 if holder in ("", candidate) else until - now


class LocalWatch(Watch):
    """The wait for another holder, where this node knows the holder: it polls at intervals.

    A change between two waits is noticed, too. The first wait ends at once.
    """

    def __init__(self, holder: Callable[[], object]) -> None:
        self.holder = holder
        self.seen: object = self  # at the latest poll; at first no holder at all

    def wait(self, seconds: float) -> bool:
        until = process.monotonic_time() + seconds
        while not self._is_news(holder := self.holder()):
            left = until - process.monotonic_time()
            if left <= 0:
                return False
            process.sleep(min(POLL_INTERVAL, left))
        self.seen = holder
        return True

    def _is_news(self, holder: object) -> bool:
        return holder != self.seen


@dataclass(frozen=True, repr=False)
class StoreElection(ABC):
    """The base class of elections that an outside store decides, such as ``Postgres``.

    A subclass usually has a field ``ttl``, the seconds after which a silent leader is replaced.

    To support another store, subclass both this class and ``Store``, which makes the requests of
    one candidate. Import ``Store`` from ``otpy.election.store``, implement its methods ``acquire``,
    ``renew``, ``release`` and ``holder``, and check your classes with
    ``testing.suites.ElectionSuite``. A ``Store`` must follow these rules:

    - Its methods run in a process with a thread of its own, and may block. They should end within
      ``timeout`` seconds. If one does not, otpy gives the request up and kills the process, which
      closes the sockets that it owns (``process.own``).
    - otpy never calls one ``Store`` from two threads at once. But a method that was given up may
      run on while a new ``Store`` makes the same candidate's next requests. So anything that your
      ``Store`` objects share must be thread-safe.
    - A request that was given up or has failed may still reach the server, even after the candidate
      has renewed its lease or been elected again. Such a request may end the term, so that the next
      ``renew`` returns ``Lost``. **It must never let another candidate take the key before the
      lease runs out.** For example, give each term a new session, even if its candidate holds the
      key already, so that a late ``release`` of the old session does nothing.
    - A request whose answer is lost may have been carried out. Repeating it must do no harm, and
      ``acquire`` must succeed for the candidate that the store has as its holder already.
    - The methods raise ``StoreError`` if there is no usable answer, and ``StoreRefused`` if it
      makes no sense to ask again: a wrong password, a missing right, an option that the server does
      not accept. The messages of these errors must contain no secret.
    """

    least_ttl: ClassVar[float] = 1.0
    is_local: ClassVar[bool] = False  # whether this node knows the holder without a connection
    remembers_leader: ClassVar[bool] = True  # False if ``election.call`` must ask at each attempt
    _otpy_names_server: ClassVar[bool] = False  # whether it has the address of a real server
    _otpy_is_spread: ClassVar[bool] = False  # whether it was made with ``spread=True``
    # False if its store and its watch wait only for messages. None if ``_resolved`` must tell.
    _otpy_needs_thread: ClassVar[bool | None] = True

    name: str

    def __init_subclass__(cls, **options: Any) -> None:
        """Give a class threads if it has replaced the store or the watch that needed none."""
        super().__init_subclass__(**options)
        stating: Any = next(one for one in cls.__mro__ if "_otpy_needs_thread" in vars(one))
        if cls.store is not stating.store or cls.watch is not stating.watch:
            cls._otpy_needs_thread = True

    def __post_init__(self) -> None:
        if not (isinstance(self.name, str) and self.name):
            name = shown_address(self.name)  # the URL may have been given in its place
            raise BadArgument(f"{type(self).__name__}({name}): expected a str as name")
        if "ttl" in {one.name for one in fields(self)}:
            store_seconds(self, "ttl")

    def __repr__(self) -> str:
        given = {one.name: getattr(self, one.name) for one in fields(self) if one.repr}
        for name in ("endpoints", "server"):
            if is_tuple(urls := given.get(name)):
                given[name] = tuple(map(redacted_address, urls))
        options = ", ".join(f"{name}={value!r}" for name, value in given.items())
        return redacted(f"{type(self).__qualname__}({options})")

    @property
    def seconds(self) -> float:
        """The ttl; infinite for an election that has no field ``ttl``."""
        return float(getattr(self, "ttl", "inf"))

    @property
    def _otpy_kind(self) -> str:
        return type(self).__name__.removesuffix("Election").lower()

    @property
    def _otpy_address(self) -> Hashable:
        """What is equal for elections on the same server, or None if that is not known."""
        return None

    def _resolved(self) -> "StoreElection":
        """Return the election that this one stands for. This may block."""
        return self

    @abstractmethod
    def store(self, candidate: str, now: Now) -> Store[Any]:
        """Return the requests of a candidate. It opens no connection yet."""

    @abstractmethod
    def watch(self, candidate: str, now: Now) -> Watch | None:
        """Return the wait for changes, or None if the store cannot notify anybody."""


@dataclass(frozen=True, repr=False)
class ServerElection(StoreElection):
    def __post_init__(self) -> None:
        super().__post_init__()
        what, ttl = type(self).__name__, getattr(self, "ttl", TTL)
        if not self.name.isprintable() or len(self.name.encode()) > LONGEST_NAME:
            expected = f"expected a printable name of at most {LONGEST_NAME} bytes"
            raise BadArgument(f"{what}({shown(self.name):.80}): {expected}")
        check_ttl(what, ttl, self.least_ttl, "a shorter one ends by itself on a busy machine")


def check_ttl(what: str, ttl: object, least: float, why: str) -> None:
    """Raise ``BadArgument`` unless ``ttl`` is a time that the store can keep."""
    if not is_seconds(ttl) or not least <= ttl < float("inf"):
        raise BadArgument(f"{what}(ttl={shown(ttl)}): expected at least {least:g} seconds: {why}")


def pid_of(candidate: str) -> Pid:
    """Return the process of this program that takes part as ``candidate``."""
    pid = pid_from_stored(candidate)
    assert isinstance(pid, Pid)
    return pid
