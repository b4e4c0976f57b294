"""``election.once``: a function that one node at a time runs before its later children start."""

from collections.abc import Callable
from dataclasses import dataclass
from logging import WARNING
from typing import Any

from otpy import gen_server, node, process, task
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._supervision.children import AWAITED_CANDIDATE, CALL_OFF, STOPPED_MEANWHILE
from otpy._behaviours.child_spec import ChildSpec
from otpy._behaviours.results import IGNORE, Ignore, Stop
from otpy._runtime._current import current
from otpy._runtime._ending.term import Term
from otpy._runtime.arguments import check_function
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import behaviour_of
from otpy._runtime.reports import exact_name, function_name
from otpy.election._behaviour import Election, store_election
from otpy.election._child import ChildCandidate, check_election
from otpy.election._lock import LockKeeper, MayBegin, MustNotBegin, MustWait, WithLock, has_code
from otpy.election._messages import Resign
from otpy.election._names import GlobalElection
from otpy.election._reports import LOG
from otpy.election._requests import look_up
from otpy.election.store import StoreElection
from otpy.global_._base_lease import Lease
from otpy.terms.errors import StartError
from otpy.terms.messages import Exit
from otpy.terms.names import pid_from_stored
from otpy.terms.pid import Pid
from otpy.terms.plain import name_text
from otpy.terms.reasons import NORMAL, SHUTDOWN, is_word, start_failure
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown, text_of
from otpy.terms.values import ByName

FIND_CAUSE = "$find_cause"
NOT_ELECTED = "this node has not been elected"
LONG_WAIT = 10.0  # seconds after which a wait for the turn is a lasting problem
CAUSE_INTERVAL = 4.0  # seconds between two attempts to find the cause of a wait
LOOKUP_TIMEOUT = 2.0  # seconds for which such an attempt waits for the store


def once(election: Election, fn: ByName[Callable[..., Any]], *args: Any) -> ChildSpec:
    """Return a child that runs ``fn(*args)`` before the later children start, such as a migration.

    Every node runs the function when its supervisor starts, but only one node at a time. So your
    function must skip what is done already. It runs as a ``Task``, and may be ``async def``. It
    does not run again when its siblings restart.

    Use an election whose name you use for nothing else, because the child waits for as long as
    another process leads. It also waits while the store is down. After 10 seconds, the node reports
    the wait as ``start_waits``.

    If the function raises, the supervisor does not start. If a node dies while it runs the
    function, the next node takes its turn. A graceful stop lets the function finish. If the node
    loses its term, otpy stops the function, and runs it again in a later term.

    **The lock.** A function that blocks cannot be stopped at once, so it may outlast its term. In
    PostgreSQL and MySQL, including Django's ``DatabaseElection``, the node therefore holds a
    database lock until the function's code has stopped, and the next node waits for that lock.
    Meanwhile ``--exit-on-orphan`` does not apply. Other elections have no such lock. The lock has
    these limits:

    - A node loses the lock when the database has not heard from the node for 60 seconds, which a
      network cut of 30 seconds can cause. Before PostgreSQL 14, a program that is only frozen keeps
      the lock.
    - A restart of the database releases the lock. The node logs a warning and takes the lock again,
      but if the node has lost its term, another node may be faster.
    - Behind a pooler of PostgreSQL, the lock is held by an idle transaction, which takes one of the
      pool's connections. Give the election the database's own URL as ``direct`` to avoid that.
    - The start fails if the database refuses the lock or the connection for it, and behind a proxy
      of MySQL that shares sessions.

    Raises ``BadArgument`` for an invalid argument.
    """
    check_election(election)
    check_function("election.once", fn)
    id_ = ("once", shown(election.name), exact_name(fn))
    return ChildSpec(id_, (_run, (election, fn, args)), restart="temporary")


@dataclass(frozen=True, slots=True)
class NotElected:
    """The store's answer to the question why a candidate still waits."""

    cause: str


class Turn(ChildCandidate):
    # Unlike a leader, this candidate may be elected even while its tree drains or stops, because
    # the supervisor's start is waiting for the function's turn.
    is_leadership = False
    _otpy_forwards_casts = False  # it gets only ``CALL_OFF``
    latest_run: Term | None = None  # the term in which the function last began
    keeper: LockKeeper | None = None  # holds the database lock for the current term
    is_called_off = False  # True if the function may finish, but must not begin

    def init(self, arg: tuple[Election, ChildSpec, tuple[Any, ...]], /) -> Any:
        election, spec, _ = arg
        self.chosen = store_election(election)
        self.function = str(spec.id)
        subject = redacted(str(name_text(election.name)))
        self.waiting = Problem(current().node, LOG, "start_waits", subject)
        self.report_wait(NOT_ELECTED)
        process.send_after(process.self_pid(), FIND_CAUSE, CAUSE_INTERVAL)
        return super().init(arg)

    def handle_cast(self, request: Any, state: Child, /) -> Any:
        self.is_called_off |= is_word(request, CALL_OFF)
        return Stop(SHUTDOWN) if self.is_called_off and state.pid is None else None

    def handle_info(self, message: Any, state: Child, /) -> Any:
        match message:
            case MayBegin(term):
                if not term.is_over:
                    return self.begin(state, self.loop.lease)
            case MustWait(term, cause):
                if not term.is_over:
                    self.report_wait(cause)
            case MustNotBegin(cause):
                return Stop(("election_refused", f"{self.function} cannot run, because {cause}"))
            case str() if message == FIND_CAUSE:
                process.send_after(process.self_pid(), FIND_CAUSE, CAUSE_INTERVAL)
                if state.pid is None:
                    self.find_cause()
            case NotElected(cause):
                if self.loop.lease is None:
                    self.report_wait(cause)
            case _:
                has_ended = isinstance(message, Exit) and message.pid == state.pid
                if self.keeper is not None and has_ended and is_word(message.reason, NORMAL):
                    self.keeper.release()
                return super().handle_info(message, state)
        return None

    def surrendered(self, state: Child, /) -> Any:
        self.keeper = None
        if state.pid is not None:
            text = f"{state.id} is stopped before its end, because its term is over"
            if self.latest_run is not None and self.latest_run.has_lock:
                text += "; blocking code may still finish, and its lock makes other nodes wait"
            current().node.deadline.report_loss(LOG, text, WARNING)
        super().surrendered(state)
        return Stop(SHUTDOWN) if self.is_called_off else None

    def elected(self, state: Child, lease: Lease, /) -> Any:
        me = current()
        if self.still_runs():
            self.find_cause()
            process.send(self.loop.elector, Resign())
            return None
        if not isinstance(self.chosen, WithLock) or me.node.simulated:
            return self.begin(state, lease)
        assert me.term is not None
        self.keeper = LockKeeper(self.chosen, me.term, self.function)
        self.keeper.start()
        return None

    def begin(self, state: Child, lease: Lease) -> Any:
        me = current()
        self.latest_run = me.term
        result = super().elected(state, lease)
        if state.pid is not None:
            self.waiting.clear(f"{me.node.name} has its turn to run {self.function}")
        return result

    def still_runs(self) -> bool:
        return self.latest_run is not None and has_code(self.latest_run)

    def find_cause(self) -> None:
        """State why the function has not begun, or have the store asked."""
        if self.still_runs():
            self.report_wait("its run of an earlier term has not stopped yet on this node")
        elif self.keeper is None:  # a keeper sends its causes by itself
            me = process.self_pid()
            process.spawn(lambda: process.send(me, NotElected(_why_not_elected(self.chosen))))

    def report_wait(self, cause: str) -> None:
        text = (
            f"{current().node.name}: the start waits for its turn to run {self.function} in the "
            f"election {shown(self.chosen.name)}, because {cause}"
        )
        self.waiting.report(text, after=LONG_WAIT)


def _why_not_elected(election: StoreElection) -> str:
    try:
        holder = look_up(election, LOOKUP_TIMEOUT)
    except Exception as error:  # noqa: BLE001 - a store may be user code
        return f"its store cannot be used: {text_of(error)}"
    if holder is not None:
        leader = pid_from_stored(holder.candidate)
        return f"{leader.node if isinstance(leader, Pid) else shown(leader)} has the turn"
    if isinstance(election, GlobalElection) and election.quorum is not None:
        nodes = ", ".join(sorted([node.self_(), *node.list_()]))
        return f"there is no quorum: it has quorum={election.quorum!r}, and the nodes are {nodes}"
    return NOT_ELECTED


def _run(election: Election, fn: Callable[..., Any], args: tuple[Any, ...]) -> Ignore:
    """Wait, as the supervisor, until the function has returned or the supervisor is stopped."""
    me, name = current(), function_name(fn)
    spec = ChildSpec(name, (task.start_link, (fn, *args)), "temporary", "infinity")
    if isinstance(election, WithLock):
        election = election._polled()
    LOG.info("%s waits for its turn to run %s", me.node.name, name)
    turn = gen_server.start_link(Turn, (election, spec, ()))
    parent = behaviour_of(me).parent
    process.put(AWAITED_CANDIDATE, turn)
    ended = process.receive(Exit, where=lambda one: one.pid in (turn, parent))
    if ended.pid == parent:
        gen_server.cast(turn, CALL_OFF)
        process.receive(Exit, where=lambda one: one.pid == turn)
        me.put(ended)  # for a supervisor that outlives the failed start
        raise StartError(STOPPED_MEANWHILE)
    if not is_word(ended.reason, NORMAL):
        raise StartError(ended.reason, start_failure(ended.reason))
    return IGNORE
