"""The elector: a process beside each candidate, which takes part in the election for it.

It runs the machine of ``machines/election.py`` and never blocks, so a term ends in time whatever
the store does. Two more processes, each with a thread, do what blocks: the *clerk* makes the
requests, and the *lookout* waits until the holder may have changed. A request that hangs ends
the clerk, and the next clerk goes on with the same session.

| message to the elector              | sent by                                     |
|-------------------------------------|---------------------------------------------|
| ``Answer``                          | the clerk                                   |
| ``CheckHolder``                     | the lookout, or a store in this node        |
| ``Surrendered``, ``Resign``, ``Here`` | the candidate's process                   |
| ``Down``                            | its end; its code has stopped by then       |

The candidate gets ``Follows``, ``Refused``, ``Leads``, ``LostTerm``, ``AreYouHere`` and
``LeaderChanged``.
"""

import math
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from otpy.behaviours import timer
from otpy.behaviours._children import stop_trees
from otpy.cluster.global_ import end_holders
from otpy.cluster.lease import NO_TOKEN, NoToken
from otpy.election import _listing
from otpy.election.store import Acquired, Holder, Lost, Now, Store, StoreElection, Taken
from otpy.machines.election import Candidate, Effect, Elected, Ended, Request, Term, Why
from otpy.runtime import process
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.process_state import Process
from otpy.runtime.spawning import launch
from otpy.terms.errors import NotDistributed, ReceiveTimeout, StoreError, StoreRefused
from otpy.terms.messages import Down
from otpy.terms.names import pid_of_text, text_of_pid
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import name_text, pid_text
from otpy.terms.reasons import KILL
from otpy.terms.texts import shown, text_of

LOG = logger("otpy.election")
START_TIMEOUT = 1.0  # seconds for which the start of a candidate waits for the first answer
CLERK_GRACE = 0.25  # of a request's time: how long it may take longer before its clerk is killed
SHORTEST_PAUSE = 0.05  # seconds of the lookout's first pause when changes follow each other
LONGEST_PAUSE = 1.0  # seconds of its later pauses, at most
OBSERVER_INTERVAL = 0.5  # seconds between polls while nobody leads, or a poll is local
WATCH_LEASES = 12  # ttls of one wait of the lookout, which costs a request in some stores
WATCH_TIMEOUT = 60.0  # seconds of one wait in an election without a ttl
# Seconds after the end for which connections to the store stay open. To close them is work for the
# server and this host, at the moment in which the next leader asks for the key.
LINGER_TIME = 0.1
FOREVER = float("inf")


class Lease:
    """The right to lead for one term. Reading it never waits."""

    __slots__ = ("_now", "_term", "name", "token")

    def __init__(self, name: str, term: Term, now: Now) -> None:
        self.name = name
        self.token: int | NoToken = NO_TOKEN if term.token is None else term.token
        """The fencing token: greater than every earlier leader's, and constant during the term.

        A store that refuses a token lower than the greatest it has seen is safe from a leader that
        does not know yet that its term is over. ``NO_TOKEN`` if the election has none.
        """
        self._term = term
        self._now = now

    def __repr__(self) -> str:
        return f"<Lease of {self.name!r}, {'valid' if self.valid() else 'over'}>"

    @property
    def until(self) -> float:
        """The end of the lease in seconds of CLOCK_BOOTTIME; renewals move it, ``-inf`` if over."""
        return self._term.until

    def valid(self) -> bool:
        """Return whether no other process can lead now.

        The lease may expire, at ``until``, while work is under way. If that work must not be done
        twice, send the ``token`` with it.
        """
        term = self._term
        while True:
            until = term.until
            if self._now() < until:  # the clock is read last, so that a pause before it counts
                return True
            if term.until == until:
                return False


# Messages. ``elector`` names the sender, because any process can send such an object.


@dataclass(frozen=True, slots=True)
class FromElector:
    """The base of what an elector sends to its candidate."""

    elector: Pid


@dataclass(frozen=True, slots=True)
class Follows(FromElector):
    """The store has not refused this candidate, or not answered within ``START_TIMEOUT``."""


@dataclass(frozen=True, slots=True)
class Refused(FromElector):
    """The store refuses this candidate for good."""

    why: str


@dataclass(frozen=True, slots=True)
class Leads(FromElector):
    """The candidate has been elected."""

    lease: Any


@dataclass(frozen=True, slots=True)
class LostTerm(FromElector):
    """The term is over."""

    why: Why


@dataclass(frozen=True, slots=True)
class AreYouHere(FromElector):
    """The candidate answers ``Here``. While a callback runs, it cannot."""


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """Another process leads now, or None if nobody does.

    ``leader`` is a ``Pid``, or a text if the leader is no process of otpy.
    """

    name: Any
    leader: Pid | str | None
    token: int | NoToken


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of the clerk's request with that number, or the error that it raised."""

    number: int
    result: Any


@dataclass(frozen=True, slots=True)
class CheckHolder:
    """The holder may have changed."""


@dataclass(frozen=True, slots=True)
class Surrendered:
    """The candidate's ``surrendered`` has returned."""


@dataclass(frozen=True, slots=True)
class Resign:
    """The candidate does not want to lead any more."""


@dataclass(frozen=True, slots=True)
class Here:
    """The candidate handles messages."""


@dataclass(frozen=True, slots=True)
class Options:
    """The options of a ``Leader`` class."""

    election: StoreElection
    candidate: bool = True
    stall_limit: float | None = None


class Elections:
    """The electors of one node, by the process that each of them serves."""

    def __init__(self) -> None:
        self.electors: dict[Pid, Elector] = {}
        self._known = False

    def add(self, elector: "Elector") -> None:
        """Add an elector, and with the first one let the node know of them."""
        node = elector.node
        with node.lock:
            first, self._known = not self._known, True
        self.electors[elector.leader] = elector
        if first:
            node.listings["election"] = partial(_listing.elections, self)
            node.names_of.append(self.names_of)
            node.before_stop(self.end_leaders)

    def end_leaders(self, _reason: object, seconds: float) -> None:
        """End the leaders of a node that stops, and wait until their stores know it.

        Supervision trees are stopped first: else a supervisor would start its leader again.
        """
        node = current().node
        until = node.clock.now() + seconds
        electors = list(self.electors.values())
        stop_trees(node, seconds)
        ending = {process.monitor(elector.pid) for elector in electors if elector.leads}
        leaders = [elector.leader for elector in electors if process.alive(elector.leader)]
        end_holders(leaders, max(0.0, until - node.clock.now()))
        while ending:
            left = until - node.clock.now()
            try:
                down = process.receive(
                    Down, where=lambda one: one.ref in ending, timeout=max(0.0, left)
                )
            except ReceiveTimeout:
                LOG.warning(
                    "%s stops, and %d stores may not know yet that its leaders end",
                    node.name,
                    len(ending),
                )
                return
            ending.discard(down.ref)

    def names_of(self, pid: Pid) -> list[Any]:
        """Return the elections that a process has won, so that its death waits for its code."""
        elector = self.electors.get(pid)
        return [elector.name] if elector is not None and elector.leads else []


def start(options: Options) -> Pid:
    """Start the elector of the current process."""
    me = current()
    elector = Elector(me.pid, options)

    def attach(proc: Process) -> None:  # called before the elector runs
        elector.pid = proc.pid
        me.node.own(Elections).add(elector)

    proc, _ = launch(me, "kernel", elector.run, attach=attach)
    return proc.pid


class Elector:
    """The state of one elector."""

    def __init__(self, leader: Pid, options: Options) -> None:
        me = current()
        self.node = me.node
        self.now: Now = me.node.clock.boottime
        self.leader = leader
        self.options = options
        self.election = options.election
        self.name = self.election.name
        self.candidate = Candidate(self.election.seconds, self.now())
        self.pid = leader  # until it runs
        self.lookout: Pid | None = None
        self.clerk: tuple[Pid, Ref] | None = None
        self.asked: tuple[int, str, float] | None = None  # number, request, when to give it up
        self.numbers = 0
        self.answered = False  # whether the candidate knows the result of the first request
        self.start_until = self.now() + START_TIMEOUT
        self.follows = False  # whether the log says that another process leads
        self.silent = False  # whether the log says that the store does not answer
        self.seen: tuple[Any, ...] | None = None  # the holder that an observer was notified of
        self.heard = self.now()  # when the candidate last handled a message
        self.since = self.heard  # when its latest term began

    @property
    def leads(self) -> bool:
        """True while the store may have this candidate as its holder."""
        return self.candidate.state in ("leading", "leaving")

    def run(self) -> None:
        """Take part until the candidate's process has ended and nothing of it is left."""
        leader = process.monitor(self.leader)
        process.flag(trap_exit=True)
        self.start_lookout()
        try:
            while not (self.candidate.over and self.asked is None):
                self.notify_candidate(self.candidate.tick(self.now()))
                self.ask()
                try:
                    message = process.receive(timeout=self.seconds_until_due())
                except ReceiveTimeout:
                    continue
                if isinstance(message, Down) and message.ref == leader:
                    self.ended()
                else:
                    self.handle(message)
        finally:
            self.node.own(Elections).electors.pop(self.leader, None)
        if self.lookout is not None:
            timer.kill_after(LINGER_TIME, self.lookout)
        if self.clerk is not None:
            timer.kill_after(LINGER_TIME, self.clerk[0])

    def start_lookout(self) -> None:
        """Start the lookout, and end the one before it."""
        if self.lookout is not None:
            process.exit(self.lookout, KILL)
        candidate = text_of_pid(self.leader)
        self.lookout = process.spawn_link(_watch, self.election, candidate, self.pid)

    def seconds_until_due(self) -> float | None:
        """Return the seconds until something is due."""
        term = self.candidate.term
        wake = self.candidate.wake if self.asked is None else self.asked[2]
        if not self.answered:
            wake = min(wake, self.start_until)
        if term is not None:
            wake = min(wake, term.until)
        return None if wake == FOREVER else max(0.0, wake - self.now())

    # Requests.

    def ask(self) -> None:
        """Make the request that is due, unless one is under way; give up one that hangs."""
        now = self.now()
        if not self.answered and now >= self.start_until:
            self.first(Follows(self.pid))
        if self.asked is not None:
            if now < self.asked[2]:
                return
            if self.clerk is not None:
                process.exit(self.clerk[0], KILL)
                process.demonitor(self.clerk[1], flush=True)
                self.clerk = None
            self.failed(StoreError("no answer in time"))
            return
        ask = self.candidate.next(now)
        if ask is None:
            return
        if ask.what == "renew" and self.stalls(now):
            self.notify_candidate(self.candidate.stall(now))
            return
        what: Request | str = ask.what
        if not self.options.candidate and ask.what == "acquire":
            what = "holder"
        if ask.what == "release" and ask.session is None:
            self.candidate.released(now)
            return
        if self.clerk is None:
            self.clerk = process.spawn(_serve, self.election, self.leader, self.pid, monitor=True)
        self.numbers += 1
        self.asked = (self.numbers, what, now + ask.timeout * (1 + CLERK_GRACE))
        process.send(self.clerk[0], (self.numbers, what, ask.session, ask.timeout))

    def stalls(self, now: float) -> bool:
        """Return whether the candidate's callback runs for too long; ask it to show otherwise."""
        limit = self.options.stall_limit
        if limit is None:
            return False
        process.send(self.leader, AreYouHere(self.pid))
        return now - self.heard > limit

    def handle(self, message: Any) -> None:
        """Handle a message."""
        now = self.now()
        match message:
            case Answer(number, result) if self.asked is not None and number == self.asked[0]:
                what = self.asked[1]
                self.asked = None
                self.answer(what, result, now)
            case CheckHolder() | (str("lease_lost"), _):
                self.candidate.changed(now)
            case Surrendered():
                self.candidate.surrendered(now)
            case Resign():
                self.notify_candidate(self.candidate.resign(now))
            case Here():
                self.heard = now
            case Down(ref=ref, reason=reason) if self.clerk is not None and ref == self.clerk[1]:
                self.clerk = None
                if self.asked is not None:
                    self.failed(StoreError(f"the request ended with {text_of(reason)}"))
            case _:
                pass

    def answer(self, what: str, result: Any, now: float) -> None:
        """Handle the answer to a request."""
        candidate = self.candidate
        if isinstance(result, StoreError):
            self.failed(result)
            return
        if self.silent:
            self.silent = False
            LOG.info("%s: the store of %r answers again", self.node.name, self.name)
        self.first(Follows(self.pid))  # the start is over before ``elected`` runs
        match what, result:
            case "acquire", Acquired():
                held: Acquired[Any] = cast("Any", result)
                self.notify_candidate(
                    candidate.acquired(held.sent, held.token, held.session, now), held.lease
                )
            case "acquire", Taken():
                if not self.follows:
                    self.follows = True
                    LOG.info("%s follows in %r", self.node.name, self.name)
                taken: Taken[Any] = cast("Any", result)
                candidate.refused(taken.again, taken.session, now)
            case "holder", Holder() | None:
                self.observed(result)
                # A store may notify of the end of a term, but not of the next leader.
                vacant = result is None or candidate.ttl == FOREVER
                candidate.refused(OBSERVER_INTERVAL if vacant else candidate.ttl, None, now)
            case "renew", Lost():
                self.notify_candidate(candidate.lost(result.why, now))
            case "renew", _:
                self.notify_candidate(candidate.renewed(result, now))
            case _:
                candidate.released(now)

    def failed(self, error: StoreError) -> None:
        """Handle a request without a usable answer."""
        self.asked = None
        if isinstance(error, StoreRefused) and not self.answered:
            self.first(Refused(self.pid, str(error)))
        elif not self.silent and self.candidate.state != "over":
            self.silent = True
            LOG.warning(
                "%s: the store of %r gives no answer (%s); trying again until it does",
                self.node.name,
                self.name,
                error,
            )
            self.start_lookout()  # it may wait for the same server, which would take far longer
        term = self.candidate.term
        if term is not None:
            left = None if term.until == math.inf else max(0.0, term.until - self.now())
            self.emit("renewal_failed", term.token, seconds_left=left, reason=str(error))
        self.notify_candidate(self.candidate.failed(self.now(), self.node.entropy.random()))
        self.first(Follows(self.pid))

    # Notifications of the candidate and others.

    def first(self, message: FromElector) -> None:
        """Send the candidate the result of the first request, once."""
        if not self.answered:
            self.answered = True
            process.send(self.leader, message)

    def notify_candidate(self, effects: list[Effect], lease: Any = None) -> None:
        """Notify the candidate that its term has begun or is over."""
        for effect in effects:
            match effect:
                case Elected(term):
                    given = lease or Lease(self.name, term, self.now)
                    process.send(self.leader, Leads(self.pid, given))
                    self.heard = self.since = self.now()
                    left = None if term.until == math.inf else term.until - self.now()
                    self.emit("elected", term.token, seconds_left=left)
                    self.follows = False
                    token = "" if term.token is None else f" with token {term.token}"
                    LOG.info("%s leads %r%s", self.node.name, self.name, token)
                case Ended(term, why):
                    process.send(self.leader, LostTerm(self.pid, why))
                    self.surrendered(term, why)

    def observed(self, holder: Holder | None) -> None:
        """Notify an observer of a new leader."""
        leader = None if holder is None else pid_of_text(holder.candidate)
        token = NO_TOKEN if holder is None or holder.token is None else holder.token
        # Another program's elector may change what stands for the token at each renewal.
        seen = (leader, token) if isinstance(leader, Pid) else (leader,)
        if self.seen != seen:
            self.seen = seen
            process.send(self.leader, LeaderChanged(self.name, leader, token))

    def ended(self) -> None:
        """Begin to remove what the candidate has in the store, because its process has ended."""
        term = self.candidate.term
        self.candidate.stop(self.now())
        self.ask()  # first: others wait for the key
        if term is not None:
            self.surrendered(term, "stopped")

    def surrendered(self, term: Term, why: str) -> None:
        """Report the end of a term."""
        self.follows = True
        LOG.info("%s no longer leads %r (%s)", self.node.name, self.name, why)
        self.emit("surrendered", term.token, seconds_left=0.0, reason=why)

    def emit(self, event: str, token: int | None, **data: Any) -> None:
        """Emit a telemetry event of this election."""
        self.node.events.emit(
            event,
            election=name_text(self.name),
            pid=pid_text(self.leader),
            token=token,
            **data,
        )


# The two processes that may block.


def _serve(election: StoreElection, leader: Pid, elector: Pid) -> None:
    """Make requests until the elector ends."""
    process.link(elector)
    store: Store[Any] | None = None
    while True:
        number, what, session, timeout = process.receive(tuple)
        result: Any
        try:
            if store is None:
                store = election.store(text_of_pid(leader), current().node.clock.boottime)
            match what:
                case "acquire":
                    result = store.acquire(session, timeout)
                case "renew":
                    result = store.renew(session, timeout)
                case "release":
                    result = store.release(session, timeout)
                case _:
                    result = store.holder(timeout)
        except StoreError as error:
            result = error
        except Exception as error:
            LOG.exception("a request to the store of %r raised", election.name)
            result = StoreError(shown(error))
        process.send(elector, Answer(number, result))


def _watch(election: StoreElection, candidate: str, elector: Pid) -> None:
    """Notify the elector when the holder may have changed."""
    node = current().node
    watch = election.watch(candidate, node.clock.boottime)
    if watch is None:
        process.sleep(FOREVER)
        return
    seconds = WATCH_LEASES * election.seconds if election.seconds < FOREVER else WATCH_TIMEOUT
    pause = 0.0
    while True:
        began = node.clock.now()
        try:
            changed = watch.wait(seconds)
        except (StoreError, NotDistributed):  # the clerk reports it
            changed, pause = False, max(SHORTEST_PAUSE, pause)
        except Exception:
            if pause < LONGEST_PAUSE:  # then it has been logged often enough
                LOG.exception("the wait for another holder of %r raised", election.name)
            changed, pause = False, max(SHORTEST_PAUSE, pause)
        if changed:
            process.send(elector, CheckHolder())
        if changed and node.clock.now() - began > LONGEST_PAUSE:
            pause = 0.0
        elif changed or pause:
            process.sleep(pause)
            pause = min(LONGEST_PAUSE, max(SHORTEST_PAUSE, 2 * pause))
