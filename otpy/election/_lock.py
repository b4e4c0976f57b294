"""The lock that ``election.once`` holds in a database, in addition to its term.

A lease expires after seconds, but the transaction of a migration survives a cut or a pause. So the
function also runs under a lock that lasts as long as a connection. The rules:

- The lock is first taken in a term, so that only the leader has a connection for it.
- It is released when the function has returned, or else when all code of the term has stopped. That
  may be after the node's own stop, so a plain thread keeps it, and no process owns the socket.
- The thread polls. ``CREATE INDEX CONCURRENTLY`` would deadlock with a statement that waits.
- The server ends a session that is silent for ``SILENCE_LIMIT``. The client never does so earlier.
- Nothing is set or locked in a pooler's session in such a way that it would outlive the client.
- If the server has no lock to give although the election works, the start fails.
"""

import socket
import threading
from abc import ABC, abstractmethod
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from typing import Self, cast

from otpy import process
from otpy._runtime._ending.term import Term
from otpy._system import clocks
from otpy._system.sockets import set_tcp_option
from otpy.election._fence.mark import lock_key
from otpy.election._reports import LOG
from otpy.election._stand_ins import in_tests
from otpy.election.store import Now, StoreElection, Watch
from otpy.terms.errors import ProcessExit, StoreError, StoreRefused
from otpy.terms.texts import text_of

SILENCE_LIMIT = 60  # seconds after which the server takes the lock from a silent node
POLL_INTERVAL = 0.25  # seconds between two attempts to take the lock, or two pings
REQUEST_TIMEOUT = 5.0  # seconds for a request, unless giving it up would lose the lock
# Seconds of failures after which the start fails. An outage of the whole store ends a term with the
# default ttl earlier.
FAILURE_LIMIT = 8.0
REMEDY = "Let the election's role open one more connection, and take locks in it"
LOST = "%s: %s has lost its lock, so another node may run it at the same time: %s"


class LockRefused(StoreRefused):
    """The lock cannot be had, although the election works."""


class LockSession(ABC):
    """A connection for the lock of one election.

    Its methods raise ``StoreError``, or ``StoreRefused`` if it can have no lock. Only ``connect``
    needs a current process.
    """

    @abstractmethod
    def connect(self, until: float) -> socket.socket:
        """Connect, and return the socket, which the current process owns."""

    @abstractmethod
    def prepare(self, until: float, silence_limit: int) -> None:
        """Find out whether other clients share this session, and set its time limits."""

    @abstractmethod
    def try_lock(self, until: float) -> str | None:
        """Take the lock and return None, or else describe the session that has it."""

    @abstractmethod
    def ping(self, until: float) -> None:
        """Keep the server from ending the session as idle."""

    @abstractmethod
    def unlock(self, until: float) -> None:
        """Release the lock."""

    @abstractmethod
    def close(self) -> None:
        """Close the connection, if there is one."""


class WithLock(ABC):
    """An election in a database that may have such locks."""

    @abstractmethod
    def _lock_session(self) -> LockSession | None:
        """Return a session that is not connected yet, or None if the database has no locks."""

    def _polled(self) -> Self:
        """Return this election without the connection on which it waits for changes.

        The lock takes the place of that connection. One more could be the last that the role may
        open, which the function needs.
        """
        polled = copy(self)  # listings show the class of an election, so it must stay the same
        vars(polled).update(watch=_Poll)
        return polled


@dataclass(frozen=True, slots=True)
class _Poll(Watch):
    """A wait that ends at once. The watcher then pauses for growing times, up to a second."""

    candidate: str
    now: Now

    def wait(self, seconds: float) -> bool:
        return True


@dataclass(frozen=True, slots=True)
class MayBegin:
    """The keeper of this term has the lock, or has found that there is none."""

    term: Term


@dataclass(frozen=True, slots=True)
class MustWait:
    """An attempt of the keeper of this term to take the lock has failed."""

    term: Term
    cause: str


@dataclass(frozen=True, slots=True)
class MustNotBegin:
    """A keeper has found that it cannot get the lock."""

    cause: str


class LockKeeper:
    """The thread that has the lock for one term. It sends its messages to the term's holder."""

    def __init__(self, election: WithLock, term: Term, function: str) -> None:
        self.election = election
        self.term = term
        self.node = term.holder.node
        self.function = function
        self._session: LockSession | None = None
        self._released = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="otpy-once-lock", daemon=True).start()

    def release(self) -> None:
        """Have the lock released, because the function has returned."""
        self._released.set()

    def _is_needed(self) -> bool:
        lasts = self.term.holder.alive and not self.term.is_over
        return not self._released.is_set() and (lasts or has_code(self.term))

    def _run(self) -> None:
        try:
            self._acquire()
            self.node.delivery.put_message(self.term.holder.pid, MayBegin(self.term))
            if self.term.has_lock:
                self._hold()
        except LockRefused as error:
            self.node.delivery.put_message(self.term.holder.pid, MustNotBegin(str(error)))
        finally:
            if self._session is not None and self.term.has_lock:
                with suppress(StoreError):  # the end of the session releases it, too
                    self._session.unlock(clocks.monotonic() + REQUEST_TIMEOUT)
            self._close()

    def _acquire(self) -> None:
        """Poll until the lock is held or not needed any more. Raises ``LockRefused``."""
        give_up_at = clocks.monotonic() + FAILURE_LIMIT
        holder = None
        while self._is_needed():
            try:
                holder = self._try_lock()
            except LockRefused:
                raise
            except StoreError as error:
                cause = f"its lock cannot be taken: {error}"
                is_lasting = isinstance(error, StoreRefused) or clocks.monotonic() > give_up_at
                if is_lasting and holder is None and self.term.is_valid():
                    raise LockRefused(f"{cause}. {REMEDY}") from error
            else:
                if holder is None:
                    return
                cause = f"an earlier run still has its lock, in {holder}"
            self.node.delivery.put_message(self.term.holder.pid, MustWait(self.term, cause))
            self._released.wait(POLL_INTERVAL)

    def _hold(self) -> None:
        """Keep the session alive, and take the lock again if the server has ended it."""
        while not self._released.wait(POLL_INTERVAL) and self._is_needed():
            if self._session is not None and self.term.has_lock:
                try:
                    self._session.ping(clocks.monotonic() + SILENCE_LIMIT)
                except StoreError as error:
                    self._close()
                    LOG.warning(LOST, self.node.name, self.function, str(error))
            else:
                with suppress(StoreError):
                    if self._try_lock() is None:
                        LOG.info("%s: %s has its lock again", self.node.name, self.function)

    def _try_lock(self) -> str | None:
        """Make one attempt; return the session that is in the way. Raises ``StoreError``."""
        try:
            session = self._session or self._open()
            if session is None:
                return None
            holder = session.try_lock(clocks.monotonic() + REQUEST_TIMEOUT)
        except (Exception, ProcessExit) as error:  # the node may have stopped
            self._close()
            if isinstance(error, StoreError):
                raise
            raise StoreError(text_of(error)) from error
        self.term.has_lock = holder is None
        return holder

    def _open(self) -> LockSession | None:
        with self.node.attached():
            election = in_tests(cast("StoreElection", self.election))
            session = election._lock_session() if isinstance(election, WithLock) else None
            self._session = session
            if session is None:
                return None
            guard = session.connect(clocks.monotonic() + REQUEST_TIMEOUT)
            process.disown(guard)
        _outlast_cuts(guard)
        session.prepare(clocks.monotonic() + REQUEST_TIMEOUT, SILENCE_LIMIT)
        return session

    def _close(self) -> None:
        if self._session is not None:
            self._session.close()
        self._session = None
        self.term.has_lock = False


def has_code(term: Term) -> bool:
    return bool(term.members or term.running())


def lock_number(namespace: str | None, name: str) -> int:
    """Return the lock for an election in a schema or database. All versions must agree on it."""
    return lock_key(f"otpy once\0{namespace or ''}\0{name}")


def _outlast_cuts(guard: socket.socket) -> None:
    """Undo the settings with which this host would give the connection up before the server."""
    if guard.family in (socket.AF_INET, socket.AF_INET6):
        guard.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)
        set_tcp_option(guard, "TCP_USER_TIMEOUT", 0)
