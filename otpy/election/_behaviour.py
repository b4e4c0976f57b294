"""Leader: a GenServer that is notified when it leads and when it does not any more."""

from collections.abc import Awaitable, Callable, Hashable, Iterable
from dataclasses import fields
from functools import partial
from typing import Any, ClassVar, Generic, TypeVar, Unpack, cast, overload

from otpy import process
from otpy._behaviours._callback_module import ClassOptions
from otpy._behaviours._loop import NOW, Continued, OwnItem
from otpy._behaviours._requests import Request, Untyped
from otpy._behaviours._server_loop import Loop
from otpy._behaviours._singleton.claims import Claim, name_key
from otpy._behaviours._singleton.departure import Departures
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours._singleton.name_term import NameTerm
from otpy._behaviours.results import UNSET, Next, NoReply, Stop
from otpy._runtime._current import check_may_wait, current, current_for_blocking
from otpy._runtime._ending.origins import AFTER_TERM, ORIGIN, Origin, outwards
from otpy._runtime._ending.term import Term
from otpy._runtime._ending.term_loops import (
    TERM_LOOP,
    as_step,
    from_step,
    loop_term,
    report_drop,
    term_of_step,
)
from otpy._runtime.arguments import check_flag, check_seconds
from otpy._runtime.mailbox import hold, put_back, queued
from otpy._runtime.marks import handles_message
from otpy._runtime.names import where
from otpy._runtime.node import Node
from otpy._runtime.process_state import Call, Cast, System, TracedCall, TracedCast
from otpy._runtime.scheduler import TIMED_OUT
from otpy.election._calls import call_leader
from otpy.election._elector import (
    AreYouHere,
    ElectedTerm,
    Elections,
    Elector,
    Follows,
    FormerTerm,
    FromElector,
    Leads,
    LostTerm,
    MakeWay,
    Options,
    Refused,
)
from otpy.election._messages import (
    CheckHolder,
    EndTerm,
    Here,
    Resign,
    Stalled,
    Surrendered,
    TermRecord,
    Why,
)
from otpy.election._names import GlobalElection
from otpy.election._reports import LOG
from otpy.election._requests import look_up
from otpy.election.store import StoreElection
from otpy.gen_server import GenServer
from otpy.global_._base_lease import Lease
from otpy.process import Dest
from otpy.terms.awaitables import is_awaitable
from otpy.terms.errors import BadArgument, NoProcess, NotRegistered
from otpy.terms.handover import Proof, proof_of
from otpy.terms.messages import Exit
from otpy.terms.names import Global, pid_from_stored
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name, name_text
from otpy.terms.reasons import NORMAL, is_word
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown, shown_result, unredacted
from otpy.terms.values import Seconds, in_seconds, plain_number, same, type_of

S = TypeVar("S")
# Fields in which elections of one kind and name may differ. Addresses may vary from node to node.
NAMESPACES = ("scope", "registry", "cluster", "namespace")
Election = StoreElection | Global
SIGNALS = frozenset((Follows, Refused, Leads, LostTerm, MakeWay, AreYouHere))
REQUESTS = frozenset((Call, TracedCall, Cast, TracedCast, System))


class LeaderLoop(Loop):
    """The loop of a ``Leader``, which also handles the messages of its elector.

    No callback begins between the end of a term and ``surrendered``. The elector's ``LostTerm`` may
    wait behind many messages, so the loop checks the term itself before each callback.
    """

    __slots__ = ("claim", "elector", "former", "lease", "options", "resigned", "term", "timed_by")

    def __init__(self, module: Any, *rest: Any) -> None:
        super().__init__(module, *rest)
        self.options = self.election_options()  # raises in the caller of the start function
        self.elector: Pid | None = None
        self.lease: Lease | None = None  # the lease of the term that ``elected`` was called for
        self.term: TermRecord | None = None  # the elector's record of the latest term
        self.resigned: TermRecord | None = None
        self.claim: Claim | None = None
        self.former: FormerTerm | None = None  # None until it has surrendered a fenced term
        self.timed_by: Term | None = None  # the term whose loop has returned the ``timeout=``

    def election_options(self) -> Options:
        options: Options = self.module._otpy_options()
        return options

    def resign(self, elector: Pid) -> None:
        """End the term. Any process of the node may call this."""
        term = self.term
        process.send(elector, Resign())
        self.resigned = term

    def make_claim(self) -> Claim | None:
        if not self.options.candidate:
            return None
        election = self.options.election
        subject = f"election {shown(election.name)}"
        return Claim(self.proc, _identity(election), subject, self.code())

    def code(self) -> str:
        return class_name(type_of(self.module))

    def answer_starter(self, ok: bool, value: Any) -> None:
        """Answer the starter; after ``init`` only when the first request to the store is over."""
        if not ok or self.standby is not None or self.elector is not None:
            super().answer_starter(ok, value)
            return
        self.claim = self.make_claim()
        if self.claim is not None and self.claim.conflict is not None:
            self.stop(("election_refused", self.claim.conflict), None)
        self.elector = Elector(self.proc.pid, self.options, self.claim).start()
        self.proc.node.own(Departures).hook(self.proc.node)
        if self.starter is not None:
            self.proc.defer_call(self.starter)

    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        TERM_LOOP.set(None)
        if self.former is not None:
            is_unasked = self.lease is None and kind not in REQUESTS and kind not in SIGNALS
            AFTER_TERM.set(self.former if is_unasked else None)
        if self.lease is not None and not self.suspended and self.must_surrender(item):
            self._postpone(item)
            return self._end_term(self._give_up())
        term = self.timed_by if item is TIMED_OUT else term_of_step(item)
        if term is not None and not self.suspended and self.lost_lease is None:
            return self._take_step(item, term)
        if kind is tuple and self.elector is not None and self._conflict(item):
            process.send(self.elector, CheckHolder())
            return None
        is_for_leader = (kind is Call or kind is TracedCall) and self._is_for_leader(item.from_.tag)
        if is_for_leader and not (self.lease and self.lease.valid()):
            decline(self.proc, item.from_, "not_leader")
            return None
        if kind is Exit and not (self.proc.trap_exit or self.of_parent(item)):
            if is_word(item.reason, NORMAL) and item.pid != self.proc.pid:
                return None
            self.stop(item.reason, item)
        if kind not in SIGNALS or item.elector != self.elector:
            return super().handle(item)
        if self.special and (later := self.divert(item, kind)) is not NOW:
            return later
        return self._elected(item)

    def _take_step(self, item: Any, term: Term) -> Any:
        """Handle an item of the loop that ``elected`` has begun, unless its term is over."""
        if not term.is_over:
            TERM_LOOP.set(term)
            return super().handle(item if item is TIMED_OUT else from_step(item))
        if item is TIMED_OUT:
            self.idle_timeout = None
        return report_drop(term)

    def _after(self, result: Any) -> Any:
        self.timed_by = loop_term(self.proc)
        return super()._after(result)

    def must_surrender(self, item: Any) -> bool:
        """Return whether the term is over, so that ``surrendered`` must run before ``item``."""
        term, lease = self.term, self.lease
        assert term is not None
        assert lease is not None
        return term.why is not None or term is self.resigned or not lease._lasts()

    def _postpone(self, item: Any) -> None:
        hold(self.proc, item)
        put_back(self.proc)

    def _run(self, callback: Callable[[Any, Any], Any], message: Any, item: Any) -> Any:
        # Check the term here too, because a chain of ``handle_continue`` bypasses ``handle``.
        if type(item) is Continued and self.lease is not None and self.must_surrender(item):
            return self._postpone(as_step(item, loop_term(self.proc)))
        return super()._run(callback, message, item)

    def begin_ticks(self) -> None:
        if self.lease is not None:
            super().begin_ticks()

    @property
    def stall_limit(self) -> float | None:
        return self.options.stall_limit

    def end_stalled(self, limit: float) -> str | None:
        """End the term and its processes, but not the leader."""
        node = self.proc.node
        elector = node.own(Elections).electors.get(self.proc.pid)
        if elector is None or not elector.candidate.can_stall:
            return None
        term = self.proc.term
        if isinstance(term, ElectedTerm) and term.holder is self.proc:
            term.kill()  # the leader cannot stop them, and its successor may begin at once
        node.delivery.put_message(elector.pid, Stalled())
        return "loses its term, so it may run beside the next leader"

    def runs_as(self) -> list[tuple[str, str]]:
        if self.lease is None:
            return super().runs_as()
        election = self.options.election
        kind = election._otpy_kind
        kind += "".join(f" {getattr(election, x)}" for x in NAMESPACES if hasattr(election, x))
        return [*super().runs_as(), (kind, redacted(str(name_text(election.name))))]

    def _is_for_leader(self, tag: int) -> bool:
        """Return whether a call goes to the next leader if this process declines it."""
        proof = proof_of(tag)
        by_name = proof == Proof.HOLDER and isinstance(self.options.election, GlobalElection)
        return by_name or proof == Proof.LEADER

    def _conflict(self, item: tuple[Any, ...]) -> bool:
        """Return whether the message says that this process has lost its global name."""
        election = self.options.election
        return isinstance(election, GlobalElection) and same(
            item, ("global_name_conflict", election.name)
        )

    def _elected(self, item: FromElector) -> Any:
        match item:
            case Leads():
                return self._begin_term(item)
            case LostTerm():
                pass  # the loop has already ended the term, before it handles this message
            case MakeWay(term=term):
                if term is self.term and self.lease is not None:
                    return self.make_way(item.elector)
            case Refused(why=why):
                self.stop(("election_refused", why), item)
            case AreYouHere():
                process.send(item.elector, Here())
            case _:
                self._answered()
        return None

    def _begin_term(self, item: Leads) -> Any:
        """Call ``elected``, unless the term is already over or the tree drains or stops."""
        lease = self.lease = item.lease
        self.term = item.term
        if self.must_surrender(item) or (self.claim is not None and not self.claim.may_lead()):
            notice = self._give_up()
            self.lease = None
            return self._follow(None, notice)
        if self.claim is not None:
            self.claim.leads()
        self.holds_since = self.proc.node.clock.now()
        name = self.options.election.name
        term = ElectedTerm(self.proc, name, item, is_leadership=self.claim is not None)
        self.proc.term = term
        ORIGIN.set(Origin(self.proc, term))
        TERM_LOOP.set(term)
        if self.as_child is not None:
            self.as_child.begins_to_lead(item.is_takeover)
        self.begin_ticks()
        return self._run(lambda _, state: self.module.elected(state, lease), item, item)

    def _give_up(self) -> LostTerm:
        """Tell the elector that the term is over, because the elector may not know that yet."""
        term, lease, elector = self.term, self.lease, self.elector
        assert term is not None
        assert lease is not None
        assert elector is not None
        # Read the lease before ``term.why``, because the elector writes them in the opposite order.
        presumed: Why = "resigned" if lease._lasts() else "expired"
        why = term.why or presumed
        process.send(elector, EndTerm(term, why))
        return LostTerm(elector, why)

    def make_way(self, elector: Pid) -> Any:
        """End the term as a graceful stop does: the elector renews it until all is finished."""
        return self._end_term(LostTerm(elector, "resigned"))

    def _end_term(self, notice: LostTerm) -> Any:
        if isinstance(term := self.proc.term, ElectedTerm):
            term.has_resigned = notice.why == "resigned"
        self._warn_of_backlog()
        try:
            result = self._surrender()
        except BaseException as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, notice)
        if self.is_async and is_awaitable(result):
            return self._awaited(result, notice, self._follow)
        return self._follow(result, notice)

    def _warn_of_backlog(self) -> None:
        count = 0 if self.is_internal else sum(map(self._is_for_follower, queued(self.proc)))
        if count:
            LOG.warning(
                "%s: the term of %s in %r is over, and %s still waiting in its mailbox. It "
                "surrenders first, and then handles its mailbox as a follower",
                self.proc.node.name,
                self.code(),
                self.options.election.name,
                "1 message is" if count == 1 else f"{count} messages are",
            )

    def _is_for_follower(self, item: Any) -> bool:
        """Return whether a queued item will reach a callback after the leader has surrendered."""
        kind = type_of(item)
        if issubclass(kind, Call):
            return not self._is_for_leader(item.from_.tag)
        if kind is Exit:
            return self.proc.trap_exit and not self.of_parent(item)
        is_conflict = kind is tuple and self._conflict(item)
        is_own = term_of_step(item) is not None or issubclass(kind, (FromElector, OwnItem, System))
        return not (is_conflict or is_own)

    def _done(self, result: Any, item: Any) -> Any:
        if type(item) is Leads and type_of(result) is not Stop:
            if isinstance(self.proc.term, ElectedTerm):
                self.proc.term.has_begun = True
            if self.as_child is not None:
                self.as_child.leads()  # ``elected`` is the start of a term
        return super()._done(result, item)

    def _answered(self) -> None:
        """Answer the starter, which has waited for the first request."""
        if self.starter is not None and (deferred := self.proc.deferred) is not None:
            deferred.pop(self.starter.ref, None)
        super().answer_starter(True, self.proc.pid)

    def _surrender(self) -> Any:
        """Call ``surrendered`` if a term has begun; return its result, which may be awaitable."""
        if self.lease is None or self.proc.term is None:
            return None
        self.lease = self.ticker = None
        self.proc.term.close()
        return self.completed(self.module.surrendered(self.state))

    def _keep_state(self, result: Any) -> None:
        """Take the state from the result of ``surrendered``. Raises ``BadArgument``."""
        if isinstance(result, (NoReply, Stop)):
            returned: NoReply[Any] = cast("Any", result)
            if returned.state is not UNSET:
                self.state = returned.state
        elif result is not None:
            raise BadArgument(
                f"surrendered returned {shown_result(result)}; expected NoReply(state), Stop or "
                "None"
            )

    def _follow(self, result: Any, item: LostTerm) -> None:
        """End the processes of the term; after that the elector gives the lease back."""
        try:
            self._keep_state(result)
        except BadArgument as error:
            self.crash(error, item)
        if isinstance(result, Stop):
            self.stop(result.reason, item)
        proc, term = self.proc, self.proc.term
        done = partial(_notify_of_surrender, proc.node, item.elector, self.term)
        if not (isinstance(term, ElectedTerm) and term.holder is proc):
            # This process has never led. Any term that it runs in belongs to another process, and
            # must not be closed here.
            done()
            return
        term.has_surrendered = True
        proc.node.timers.end_term(term)
        self.former = FormerTerm(term) if term.is_leadership and term.fence else None
        ORIGIN.set(Origin(proc))
        if not term.close():
            term.is_released = True
            done()
            return
        # A follower must not take the end of its tasks for a failure, and start them again.
        ending = {*(member.pid for member in term.members.copy()), *term.elsewhere}
        for ref, monitor in (proc.monitors or {}).copy().items():
            if monitor.target in ending and ref in (proc.aliases or ()):
                process.demonitor(ref, flush=True)
        term.end(done)

    @property
    def has_terminate(self) -> bool:
        kind, names = self.module._otpy_callback_class(), ("terminate", "surrendered")
        is_own = any(getattr(kind, name) is not getattr(Leader, name) for name in names)
        return is_own and not self.is_internal

    def ends_in_order(self, sender: Pid) -> bool:
        """Return whether an exit signal lets ``surrendered`` run: each one does during a term."""
        return self.lease is not None or super().ends_in_order(sender)

    def run_terminate(self, reason: Any) -> Any:
        AFTER_TERM.set(None)
        TERM_LOOP.set(None)
        result = self._surrender()
        if self.is_async and is_awaitable(result):
            return self._terminate_async(result, reason)
        self._keep_state(result)
        return super().run_terminate(reason)

    async def _terminate_async(self, surrendered: Awaitable[Any], reason: Any) -> None:
        self._keep_state(await surrendered)
        if is_awaitable(last := super().run_terminate(reason)):
            await last


def _notify_of_surrender(node: Node, elector: Pid, term: TermRecord | None) -> None:
    """Let the elector give the lease back. If the leader has made way, it still renews it."""
    if term is not None and term.why is None:
        node.delivery.put_message(elector, EndTerm(term, "resigned"))
    node.delivery.put_message(elector, Surrendered())


def _identity(election: StoreElection) -> Hashable:
    """Return a key that is equal for two objects if they describe the same election."""
    if isinstance(election, GlobalElection):
        return name_key("global", election.name)
    names = [one.name for one in fields(election) if one.compare and one.name != "ttl"]
    return type(election), *(unredacted(getattr(election, name)) for name in names)


# A class option is also an attribute, unless a subclass uses the name for a value of another type.
OPTION_TYPES: dict[str, tuple[type, ...]] = {
    "election": (StoreElection, Global, type(None)),
    "candidate": (bool,),
    "stall_limit": (int, float, type(None)),
}


def _option(cls: type, name: str) -> Any:
    for base in cls.__mro__:
        own = vars(base)
        if name in own and isinstance(value := plain_number(own[name]), OPTION_TYPES[name]):
            return value
        if name in own.get("_otpy_chosen", ()):
            return own["_otpy_chosen"][name]
    return None


class Leader(GenServer[S], Generic[S]):
    """A ``GenServer`` that runs on several nodes, of which one at a time leads.

    Subclass it, as in ``class Warmer(Leader, election=Postgres("warmer", url))``, and start your
    class on every node. Each process runs ``init``, and begins as a *follower*. otpy calls
    ``elected`` when the process becomes the leader, and ``surrendered`` when it becomes a follower
    again. The time in between is a *term*. Followers handle messages too, but only the leader gets
    the ticks of ``every=``.

    The class takes these options besides the options of ``GenServer``:

    - ``election``: how the leader is chosen, such as ``Global("warmer")`` or ``Etcd("warmer")``.
    - ``candidate``: False for a process that only observes the election. That process never leads,
      and gets a ``LeaderChanged`` message up to half a second after each change.
    - ``stall_limit``: the seconds that one callback may run before the leader loses its term.

    **The end of a term.** No callback begins between the end of a term and ``surrendered``, however
    many messages are waiting. The process handles those messages afterwards, in their order and as
    a follower, and a warning gives their number. If a term ends before ``elected`` could begin,
    neither ``elected`` nor ``surrendered`` is called.

    So if you send jobs to your leader as casts, set a flag in ``elected``, clear it in
    ``surrendered``, and do a job only while the flag is set. You need that flag even with the
    fence. It is safer to keep the jobs in your database, or to have the senders use
    ``election.call``, which goes to the successor by itself.

    A graceful stop is different, because the term goes on while the leader works through its
    mailbox. The next leader is elected once ``surrendered`` and ``terminate`` have returned, or the
    leader has been killed at the end of its ``shutdown`` time.

    A former leader may be elected again, but only after ``surrendered`` has returned. To end the
    process with its term, return ``Stop`` from ``surrendered``.

    A callback that is running when the term ends is never interrupted, so check ``lease.valid()``
    in long loops. The fence (``election.fence``) keeps a late callback from committing.

    **Processes that the leader starts.** A ``Task`` or any other process that the leader starts
    with a link during a term ends with that term. Processes that were started in ``init`` live on.
    When a term is lost, tasks end after ``surrendered``, stages finish their events, and
    supervisors wait only 0.1 seconds for each child. A blocking task is interrupted within a
    second, even if the leader is busy. [The guide](../one-job.md#what-belongs-to-a-term) has the
    rules for timers and threads.

    **Failures.** If ``elected`` raises at a takeover, the supervisor pauses before it restarts the
    process, and that restart does not count towards the supervisor's limit. While the store is
    down, a candidate tries again at least every 3 seconds.
    """

    _otpy_loop = LeaderLoop
    _otpy_is_holder = True
    _otpy_ends_in_order = True
    _otpy_own_options: ClassVar[tuple[str, ...]] = (
        "election",
        "candidate",
        *GenServer._otpy_own_options,
    )
    election: ClassVar[Election | None] = None
    candidate: ClassVar[bool] = True
    stall_limit: ClassVar[float | None] = None
    _otpy_chosen: ClassVar[dict[str, Any]] = {}  # the options of this very class statement

    def __init_subclass__(
        cls,
        *,
        election: Election | None = None,
        candidate: bool | None = None,
        every: Seconds | None = UNSET,
        **options: Unpack[ClassOptions],
    ) -> None:
        stall_limit = options.pop("stall_limit", None)
        super().__init_subclass__(every=every, **options)
        if not isinstance(election, OPTION_TYPES["election"]):
            raise BadArgument(
                f"class {cls.__name__}: election={shown(election)}; expected an election such "
                'as election.in_database("name", url) or Global("name")'
            )
        if candidate is not None:
            check_flag(f"class {cls.__name__}: candidate", candidate)
        if stall_limit is not None:
            stall_limit = check_seconds(f"class {cls.__name__}: stall_limit", stall_limit)
        chosen = {"election": election, "candidate": candidate, "stall_limit": stall_limit}
        cls._otpy_chosen = {name: value for name, value in chosen.items() if value is not None}
        for name, value in cls._otpy_chosen.items():
            if isinstance(getattr(cls, name), OPTION_TYPES[name]):
                setattr(cls, name, value)

    @classmethod
    def _otpy_callbacks(cls) -> Iterable[str]:
        return (*super()._otpy_callbacks(), "elected", "surrendered")

    @classmethod
    def _otpy_options(cls) -> Options:
        election, candidate, stall_limit = (_option(cls, name) for name in OPTION_TYPES)
        if election is None:
            raise BadArgument(
                f'class {cls.__name__} has no election=, such as election.in_database("name", url) '
                'or Global("name")'
            )
        return Options(store_election(election), candidate, stall_limit)

    def elected(self, state: S, lease: Lease, /) -> Next[S]:
        """Begin to lead. Called once in each term, and never while another callback runs.

        ``lease.valid()`` says whether the term still lasts, and ``lease.token`` is the term's
        fencing token. You can return the same results as from ``handle_info``. The method may be
        ``async def``.

        A loop that you begin here, with a timer, a message to yourself or ``continue_=``, ends with
        the term. So begin it in each call.
        """
        return None

    def surrendered(self, state: S, /) -> Next[S]:
        """Stop leading: the term is over. Return ``NoReply(state)``, ``Stop`` or None.

        otpy calls this method once for each call of ``elected``, unless the process is killed. If a
        leader stops, ``surrendered`` runs before ``terminate``. The method may be ``async def``.

        The processes that were started during the term are still running, so you can stop them in
        your own way. Otherwise they end when this method returns. At the latest, they are killed 5
        seconds after a lost term or, after ``election.resign``, when the lease would have expired.
        """
        return None


def store_election(election: Election) -> StoreElection:
    if isinstance(election, Global):
        return GlobalElection(election.name, election.quorum)
    return election


def leader(election: Election | type[Leader[Any]], timeout: Seconds = 5.0) -> Pid | str | None:
    """Return the pid of the current leader, or None if nobody leads.

    If the leader is not an otpy process, you get a string. The answer may already be out of date,
    so do not use it to decide who does the job.

    Each call asks the store. Raises ``StoreError`` if none of the store's servers answers within
    ``timeout`` seconds, and ``WouldBlockLoop`` in a coroutine.
    """
    check_may_wait("election.leader")
    timeout = check_seconds("timeout", timeout)
    holder = look_up(_election_of("leader", election), timeout)
    return None if holder is None else pid_from_stored(holder.candidate)


def _election_of(what: str, given: Any) -> StoreElection:
    if isinstance(given, type) and issubclass(given, Leader):
        return given._otpy_options().election
    if isinstance(given, (StoreElection, Global)):
        return store_election(given)
    raise BadArgument(f"{what}({shown(given)}): expected an election or a Leader class")


@overload
def call[R](
    election: Election | type[Leader[Any]],
    request: Request[R],
    timeout: Seconds | None = 5.0,
) -> R: ...
@overload
def call(
    election: Election | type[Leader[Any]], request: Untyped, timeout: Seconds | None = 5.0
) -> Any: ...
def call(
    election: Election | type[Leader[Any]], request: Any, timeout: Seconds | None = 5.0
) -> Any:
    """Call whichever process leads, and return its reply.

    ``election`` is the election, or your ``Leader`` class. The leader must run on this node or on a
    connected node.

    While nobody leads, the call waits, for up to ``timeout`` seconds in all. A process handles the
    request only during its term. If the leader changes and the old leader has certainly not handled
    the request, otpy sends the request to the new leader.

    A call that fails raises ``NotHandled`` if it is safe to repeat, and otherwise ``MaybeHandled``,
    as ``gen_server.call(..., wait=True)`` does. You get ``StoreRefused`` if the store rejects the
    lookup of the leader. Do not use this function in the leader's own callbacks, because the
    process may be calling itself.
    """
    current_for_blocking("election.call")
    seconds = in_seconds(timeout)
    called = ("election", "call", (election, request, seconds))
    return call_leader(_election_of("call", election), request, seconds, called)


def resign(server: Dest | None = None) -> None:
    """End a leader's term, so that another candidate can be elected.

    ``server`` is a process of this node, by default the caller. It may be a ``Leader``, a child
    with ``election=``, or any process that belongs to their term, such as a linked ``Task``. Any
    other process raises ``NoProcess``. If the candidate does not lead at present, nothing happens.

    A ``Leader`` runs ``surrendered`` next, before it handles any waiting message. Other candidates
    wait until it has returned, but a store's lease is not renewed meanwhile. So if the current
    callback and ``surrendered`` take most of a ``ttl``, a successor may begin before they end.
    """
    me = current()
    pid = me.pid if server is None else where(me, server)
    proc = me.node.procs.get(pid) if isinstance(pid, Pid) else None
    if proc is not None:
        for one in (proc, *(term.holder for term in outwards(proc.term))):
            loop = one.server
            if isinstance(loop, LeaderLoop) and loop.elector is not None:
                loop.resign(loop.elector)
                return
    raise NoProcess(f"{shown(server or pid)} is not a Leader process of {me.node.name}")


def lease() -> Lease:
    """Return the ``Lease`` of the term to which the calling process belongs.

    Use the lease to check that you still lead, and to get the fencing token. You can call this
    function in a ``Leader``, in a child with ``election=``, in a process that was started under a
    name with a quorum, and in any process that one of these starts with a link. Anywhere else, it
    raises ``NotRegistered``. It never waits.

    A lease belongs to one term. Once that term is over, the lease's ``valid()`` stays False, even
    if the process is elected again.
    """
    me = current()
    for term in outwards(me.term):
        if isinstance(term, ElectedTerm):
            return term.lease
        found: Lease | None = term.lease() if isinstance(term, NameTerm) else None
        if found is not None:
            return found
    raise NotRegistered(
        f"{me.pid!r} works under no election; expected a leader, a child with election=, or a "
        "process that one of them has started with a link. Start the leader instead of calling its "
        "code directly: in a test with the fixture start_supervised, and by hand with `otpy run`"
    )
