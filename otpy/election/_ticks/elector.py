"""The elector for the ticks under one term of a ``Global`` name.

It serves the holder of the name, so it gives the lease back when the holder's code and all members
of its term have stopped. It sends the holder no messages, and begins and ends the lease's terms by
itself. So calls never wait for the database, and a long tick does not hold up an election.

The holder restarts if it gets the lease after a rival (``rivals.py``), and passes the name on if it
cannot tick (``yielding.py``).
"""

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from otpy import process
from otpy._behaviours._singleton.name_term import NameTerm
from otpy._behaviours._ticker import Ticker
from otpy._runtime._current import current
from otpy._runtime.problems import Problem
from otpy._runtime.spawning import launch
from otpy.election._elector import ElectedTerm, Elections, Elector, Leads, Options
from otpy.election._machine import FOREVER
from otpy.election._messages import Resign, Surrendered, TermRecord, Why
from otpy.election._reports import LOG
from otpy.election._shared.jobs import Locked
from otpy.election._ticks.rivals import Rivals
from otpy.election._ticks.store import election_of
from otpy.election._ticks.yielding import yield_name
from otpy.election.store import TTL, Fence
from otpy.global_._base_lease import Lease
from otpy.terms.errors import StoreRefused
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from concurrent.futures import Future

TAKEOVER_TIME = TTL + 1  # seconds for which a tick may wait for the lease of a killed holder
RELEASE_POLL_INTERVAL = 0.05  # seconds
OUTDATED = (
    "%s: another node has held the lease of %s since its holder here ran init, so the holder's "
    "state may be outdated. It is stopped, and its supervisor starts it again"
)


def lease_of(term: NameTerm) -> "TickElector":
    """Return the elector of a name's term, and start it for the first server that ticks."""
    elections = term.holder.node.own(Elections)
    with elections.starting:  # the servers below a supervisor may start at the same time
        elector = elections.electors.get(term.holder.pid)
        if not isinstance(elector, TickElector):
            elector = TickElector(term)
            elector.start()
        return elector


class TickTerm(ElectedTerm):
    """A term of the lease. It has no members, because linked processes belong to the name."""

    __slots__ = ()
    advice = (
        "A server with a Global name ticks under a lease of 5 seconds in the cluster's database. "
        "If a long call in your tick holds the GIL, make the class a Leader with a longer lease, "
        'as in election=election.in_database("NAME", url, ttl=60). Stop the old nodes first, '
        "because in a rolling deploy an old and a new node would both tick"
    )

    @property
    def latest(self) -> "TickTerm":
        """A server that a tick has linked lasts as long as the name, which outlasts an outage."""
        elector = self._running_elector()
        return (elector.term or self) if isinstance(elector, TickElector) else self

    def add_job(self, future: "Future[Any]") -> None:
        """Let the name's term wait for a job, because the lease is renewed until that term ends."""
        assert self.outer is not None
        self.outer.add_job(future)

    def _watch_leftovers(self) -> None:
        """Report no threads, because the server that has started them lives on."""
        self.holder.node.threads_beside.pop(self, None)


class TickElector(Elector):
    def __init__(self, name_term: NameTerm) -> None:
        holder = name_term.holder
        node = holder.node
        began = node.clock.boottime()
        self.rivals = Rivals(holder.pid, began, name_term.ended_holder, name_term.may_have_rival)
        super().__init__(holder.pid, Options(election_of(node, name_term.name, self.rivals)), None)
        self.until = -FOREVER  # when the latest term expires, or would have expired
        self.name_term = name_term
        self.term: TickTerm | None = None  # the latest one
        self.waiting: dict[Ticker, None] = {}
        self.is_locked = False  # whether the latest failure was due to a lock
        self.yielder: Pid | None = None  # the process that runs ``yield_name``
        subject = redacted(str(name_text(name_term.name)))
        self.problem = Problem(self.node, LOG, "waiting_tick", subject, owner=holder.pid)

    # These methods run in a server's process.

    def term_for(self, ticker: Ticker) -> TickTerm | None:
        """Return the term for a tick. If there is none, ``ticker.resume`` will be called."""
        term = ticker.term = self.term  # before the check, so that the term's end finds the tick
        if term is not None and term.is_valid():
            return term
        ticker.term = None
        self.problem.report(
            f"{self.node.name}: a tick of {self._shown()} waits for its lease in the cluster's "
            "database. Either this node cannot use the database, or a node to which it has no "
            "connection holds the lease. If that is another application, give each its own "
            "OTPY_CLUSTER_NAME",
            after=0.0 if self.silent else TAKEOVER_TIME,
        )
        self.waiting[ticker] = None
        if self.term is not term:  # a term has begun meanwhile
            self._resume(ticker)
        return None

    def _shown(self) -> str:
        return shown(self.name_term.given)

    def _resume(self, ticker: Ticker) -> None:
        """Resume a waiting tick, unless the other process has been faster."""
        self.problem.clear(f"{self.node.name} has the lease of {self._shown()}, and ticks")
        with suppress(KeyError):
            del self.waiting[ticker]
            ticker.resume()

    # These methods run in the elector's process.

    def run(self) -> None:
        try:
            super().run()
        finally:
            if self.term is not None:
                self._close(self.term)

    def advance(self) -> None:
        if self.candidate.term is not None:
            self.until = self.candidate.term.until
        super().advance()

    def may_lead(self) -> bool:
        return self.name_term.is_valid()

    def finish_start(self, refusal: StoreRefused | None) -> None:
        """Do nothing, because the server does not wait for the first answer."""

    def begin_term(self, term: TermRecord, lease: Lease, fence: Fence) -> None:
        won = Leads(self.pid, lease, term, fence=fence)
        begun = TickTerm(self.name_term.holder, self.name_term.given, won, is_leadership=True)
        begun.has_begun = True
        self.reports.elected(term)
        self.rivals.expects_row = True
        if self.rivals.has_worked:
            self._close(begun)
            LOG.warning(OUTDATED, self.node.name, self._shown())
            self.name_term.restart()
        self.term = begun
        for ticker in () if begun.is_over else self.waiting.copy():
            self._resume(ticker)

    def end_term(self, term: TermRecord, why: Why) -> None:
        assert self.term is not None
        self._close(self.term)
        self.reports.ended(term, why)
        if why != "resigned":
            self.candidate.session = None  # keep the row, which shows whether a rival takes it
        if why == "key_gone" and self.now() < self.until:
            self.rivals.expects_row = False  # no rival can have taken a row that has not expired
        process.send(self.pid, Surrendered())
        self._consider_yielding()

    def _close(self, term: TickTerm) -> None:
        term.close()
        term.is_released = True

    def held_term(self) -> TickTerm | None:
        return self.term

    def failed(self, error: Exception, is_problem: bool) -> None:
        super().failed(error, is_problem)
        self.is_locked = isinstance(error, Locked)  # another node would meet the same lock
        self._consider_yielding()

    def _consider_yielding(self) -> None:
        may_begin = self.name_term.stands_by and self.yielder not in self.node.procs
        if may_begin and self._obstacle():
            args = self.name_term, self._obstacle, self._give_back
            self.yielder = launch(current(), "kernel", yield_name, args)[0].pid

    # These methods also run in the process of ``yield_name``.

    def _obstacle(self) -> str | None:
        """Return why another node should have the name if it can use the database, or None."""
        if self.silent and not self.is_locked:
            return "only other nodes can use the database"
        for proc in (self.name_term.holder, *self.name_term.nested_members()):
            ticker: Ticker | None = getattr(proc.server, "ticker", None)
            if ticker is not None and (term := ticker.term) is not None and term.is_over:
                return "a tick still runs although its lease is lost"
        return None

    def _give_back(self) -> None:
        """Release the lease before the name, so that the next holder does not meet a rival."""
        while self.candidate.leads:
            process.send(self.pid, Resign())
            process.sleep(RELEASE_POLL_INTERVAL)
