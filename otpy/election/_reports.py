"""What an elector tells the operator: its log lines, problems and telemetry events."""

import logging
from collections import Counter
from collections.abc import Callable, Hashable
from typing import Any

from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem, duration_text
from otpy.election._answers import Blocked, Delayed, Holder, Taken, Undecided, Unrenewed
from otpy.election._machine import FOREVER
from otpy.election._messages import TermRecord, Why
from otpy.election._shared.jobs import Locked
from otpy.election.store import StoreElection
from otpy.terms.errors import StoreError, StoreRefused
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text, pid_text
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown, text_of

LOG = logger("otpy.election")
MAX_CAUSE = 10_000  # characters of a store's error, which may contain SQL to run
# The kinds of ``Taken`` in which nobody leads.
WITHOUT_HOLDER = (Blocked, Delayed, Undecided, Unrenewed)


def cause_text(error: Exception) -> str:
    return text_of(error, MAX_CAUSE) if isinstance(error, StoreError) else shown(error)


class Server:
    """The candidates of one node that use the same server. Its outage is one problem for all."""

    def __init__(self) -> None:
        self.elections = Counter[str]()  # the number of candidates, by their label
        self.failing: dict[Reports, None] = {}  # those whose latest request has failed
        self.subject = ""  # the label of the first one that has failed in this outage
        self.problem: Problem | None = None  # as it was reported last


class Servers(dict[Hashable, Server]):
    """The servers of one node's elections, by their address. Only electors change it."""


class Reports:
    """The reports about one candidate.

    ``any_awaits_unrenewed(label)`` says whether any of the node's candidates in an election waits
    for a term that nobody renews.
    """

    def __init__(
        self, election: StoreElection, leader: Pid, any_awaits_unrenewed: Callable[[str], bool]
    ) -> None:
        self.node = current().node
        self.name = name = election.name
        self.address = election._otpy_address
        self.server = Server()
        self.leader = leader
        self.any_awaits_unrenewed = any_awaits_unrenewed
        # A URL that was given in place of the name must not get into events and metrics.
        self.label = redacted(str(name_text(name)))
        self.problem = Problem(self.node, LOG, "election_store", self.label, owner=leader)
        self.blocked = Problem(self.node, LOG, "former_leader", self.label, owner=leader)
        self.follows = False  # whether the log says that another process leads
        self.is_led_by_another = False  # according to the store's latest answer
        self.awaits_unrenewed_term = False  # according to the store's latest answer
        self.token: int | None = None  # the token of the latest term that it knows of
        self.since = self.node.clock.boottime()  # when its latest term began

    def open(self) -> None:
        """Share the reports of outages with the other candidates on the same server."""
        if self.address is not None:
            self.server = self.node.own(Servers).setdefault(self.address, self.server)
        self.server.elections[self.label] += 1

    def close(self) -> None:
        """Undo ``open``, because the candidate has ended."""
        elections = self.server.elections
        if (problem := self._leave_outage()) is not None and not problem.is_abandoned:
            problem.clear()
        elections[self.label] -= 1
        if not elections[self.label]:
            del elections[self.label]
        if not elections:
            self.node.own(Servers).pop(self.address, None)

    # The store.

    def answered(self, answer: object) -> None:
        """Report the problems that an answer of the store shows, and clear the others."""
        server, outage = self.server, self._leave_outage()
        if outage is not None and server.subject != self.label:
            outage.clear(f"{self.node.name}: the store of {shown(self.name)} answers again")
        if not (server.failing and server.subject == self.label):
            self._update_store_problem(answer)
        self._update_former_leader(answer)
        is_held = isinstance(answer, (Holder, Taken))
        self.is_led_by_another = is_held and not isinstance(answer, WITHOUT_HOLDER)

    def failed(self, error: Exception, is_problem: bool) -> None:
        """Forget the store's latest answer, and state why the store cannot be used."""
        self.is_led_by_another = self.awaits_unrenewed_term = False
        if not is_problem:
            return
        server, why = self.server, cause_text(error)
        if not server.failing:
            server.subject = self.label
        server.failing[self] = None
        problem = Problem(self.node, LOG, "election_store", server.subject, owner=self.leader)
        server.problem = problem
        is_outage = not isinstance(error, Locked)  # a lock usually concerns only one row
        named = next(iter(server.failing)) if is_outage else self
        store = f"{self.node.name}: the store of {shown(named.name)}"
        if is_outage and (count := len(server.elections)) > 1:
            store += f", which serves {count} of this node's elections,"
        if isinstance(error, StoreRefused):
            problem.report(f"{store} refuses this candidate: {why}", logging.ERROR)
        else:
            problem.report(
                f"{store} gives no answer ({why}); trying again until it does",
                exc_info=None if isinstance(error, StoreError) else error,
            )

    def _leave_outage(self) -> Problem | None:
        """Stop counting as failing, and return the server's problem if no other candidate does."""
        failing = self.server.failing
        if self not in failing:
            return None
        del failing[self]
        return None if failing else self.server.problem

    def _update_store_problem(self, answer: object) -> None:
        """Report a term that nobody renews, or clear the problem, since the store has answered."""
        has_waited = self.awaits_unrenewed_term
        self.awaits_unrenewed_term = isinstance(answer, Unrenewed)
        if not (self.awaits_unrenewed_term or self.problem.is_open):
            return
        node, name = self.node.name, shown(self.name)
        if isinstance(answer, Unrenewed):
            self.problem.report(
                f"{node} cannot lead {name}: nobody renews the last term, but by this host's clock "
                f"it ends only in {duration_text(answer.seconds_left)}. If the clock was set back, "
                "correct it; otherwise the last leader had a longer ttl",
                logging.ERROR,
            )
        elif self.problem.is_open and not self.any_awaits_unrenewed(self.label):
            self.problem.clear(
                f"{node} no longer waits for a term of {name} that nobody renews"
                if has_waited
                else f"{node}: the store of {name} answers again"
            )

    def _update_former_leader(self, answer: object) -> None:
        if isinstance(answer, Blocked):
            text = (
                f"{self.node.name} cannot lead {shown(self.name)} yet, because a transaction of a "
                f"former leader is still open: {answer.cause}"
            )
            self.blocked.report(text, logging.ERROR)
        elif self.blocked.is_open:
            self.blocked.clear(
                f"{self.node.name} no longer waits for a former leader of {shown(self.name)}"
            )

    # Terms.

    def denied(self, token: int | None) -> None:
        """Report that the candidate follows. ``token`` is the holder's, if the store has told."""
        if not self.follows:
            self.follows = True
            LOG.info("%s follows in %r", self.node.name, self.name)
        self._check_token(token)

    def elected(self, term: TermRecord) -> None:
        self.since = self.node.clock.boottime()
        left = None if term.until == FOREVER else term.until - self.since
        self._emit("elected", term.token, seconds_left=left)
        self.follows = False
        token = "" if term.token is None else f" with token {term.token}"
        LOG.info("%s leads %r%s", self.node.name, self.name, token)
        self._check_token(term.token)

    def renewal_failed(self, token: int | None, until: float, error: Exception) -> None:
        left = None if until == FOREVER else max(0.0, until - self.node.clock.boottime())
        self._emit("renewal_failed", token, seconds_left=left, reason=cause_text(error))

    def ended(self, term: TermRecord, why: Why) -> None:
        self.follows = True
        LOG.info("%s no longer leads %r (%s)", self.node.name, self.name, why)
        self._emit("surrendered", term.token, seconds_left=0.0, reason=why)

    def _check_token(self, token: int | None) -> None:
        """Warn if a term, of any candidate, has a smaller token than the one seen before it."""
        if token is None:
            return
        earlier, self.token = self.token, token
        if earlier is not None and token < earlier:
            LOG.warning(
                "%s: the token of %r has gone back from %d to %d, so its store has lost data; "
                "whatever keeps the greatest token will refuse this leader until it is reset",
                self.node.name,
                self.name,
                earlier,
                token,
            )

    def _emit(self, event: str, token: int | None, **data: Any) -> None:
        pid = pid_text(self.leader)
        self.node.events.emit(event, election=self.label, pid=pid, token=token, **data)
