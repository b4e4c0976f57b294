"""The lease that a leader reads, whether a store or a quorum of nodes has granted it."""

from collections.abc import Callable
from enum import Enum
from typing import Any, Final, Protocol

from otpy._runtime._ending.term import is_task_stopped
from otpy.global_._machines.lease import stop_margin


class NoToken(Enum):
    """The type of ``NO_TOKEN``, which stands for the fencing token of a lease that has none.

    A token needs a quorum of node names, and a ``state_dir`` on a majority of them. This is an
    enum, so that ``is`` also works after the value was sent to another node.
    """

    NO_TOKEN = "no_token"

    def __repr__(self) -> str:
        return "NO_TOKEN"


NO_TOKEN: Final = NoToken.NO_TOKEN


class Grant(Protocol):
    """The record of a term, which the process that renews it keeps up to date."""

    token: int | None

    @property
    def until(self) -> float: ...


class Lease:
    """The right to lead for one term, in any kind of election.

    You get a lease as an argument of ``Leader.elected``, or from ``election.lease``. Check
    ``valid()`` before each step of a long job, and send ``token`` with the writes that
    ``election.fence`` does not cover. Neither of them waits.
    """

    __slots__ = ("_now", "_term", "_ttl", "name")

    def __init__(self, name: Any, term: Grant, now: Callable[[], float]) -> None:
        self.name = name
        self._term = term
        self._now = now
        self._ttl = 0.0  # set by the elector that renews it

    def __repr__(self) -> str:
        return f"<Lease of {self.name!r}, {'valid' if self.valid() else 'over'}>"

    @property
    def token(self) -> int | NoToken:
        """The fencing token, a number that is greater than the token of every earlier leader.

        The token does not change during the term. Let your database refuse any write whose token is
        lower than the highest that it has seen. A former leader then cannot do damage, even if it
        has not yet noticed that its term is over. If the election has no tokens, the value is
        ``NO_TOKEN``.
        """
        return NO_TOKEN if self._term.token is None else self._term.token

    @property
    def until(self) -> float:
        """When the lease expires, in seconds of the system clock CLOCK_BOOTTIME.

        Each renewal moves this time. Once the term is over, the value is ``-inf``.
        """
        return self._term.until

    def valid(self) -> bool:
        """Return whether the term still lasts.

        With a store, Raft or a quorum, True means that, by this machine's clock, no other process
        can lead yet. The lease can still expire right after your check, so also send ``token`` with
        any work that must not be done twice.

        **A paused virtual machine may not notice the pause.** If the hypervisor stops the guest's
        clock, ``valid()`` can stay True for up to one more lease after the machine resumes, even
        though another process already leads. Only ``election.fence`` or ``token`` protects a write
        in that time.

        In a ``Task`` that runs on a thread, the result also turns False once the task has been told
        to stop. A loop such as ``while lease.valid():`` therefore ends.
        """
        return not is_task_stopped() and self._lasts()

    def _margin(self) -> float:
        return stop_margin(self._ttl)

    def _lasts(self) -> bool:
        term = self._term
        while True:
            until = term.until
            if self._now() < until:  # the clock is read last, so that a pause before it counts
                return True
            if term.until == until:
                return False
