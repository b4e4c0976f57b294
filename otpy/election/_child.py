"""The candidate for a child with ``election=``: it runs the child below itself while it leads.

The candidate has the child's place in the supervisor. It ends when the child does, with the same
reason, so ``restart``, ``backoff`` and ``significant`` mean what they always do, and another node
takes over meanwhile. When a term ends, it stops the child and stays a candidate.
"""

from collections.abc import Mapping
from typing import Any

from otpy import gen_server, process
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._server_loop import ForwardingLoop
from otpy._behaviours._singleton.claims import Claim
from otpy._behaviours._singleton.handover import decline
from otpy._behaviours._singleton.ticks import check_interval
from otpy._behaviours._supervision import children as _children
from otpy._behaviours._supervision.dropped_casts import DroppedCasts
from otpy._behaviours._ticker import UnfinishedTicks
from otpy._behaviours.child_spec import ChildSpec, ElectedSpec
from otpy._behaviours.results import NoReply, Ok, Stop
from otpy._runtime._current import current
from otpy._runtime._role import Role
from otpy._runtime.counts import Dropped
from otpy._runtime.process_state import From, behaviour_of
from otpy._runtime.traces import TRACING
from otpy.election._behaviour import Election, Leader, LeaderLoop, store_election
from otpy.election._elector import LostTerm, Options
from otpy.election._messages import Resign
from otpy.election._reports import LOG
from otpy.election.store import StoreElection
from otpy.global_._base_lease import Lease
from otpy.terms.errors import BadArgument, BadChildSpec
from otpy.terms.messages import Exit
from otpy.terms.names import Global
from otpy.terms.pid import Pid
from otpy.terms.plain import class_name
from otpy.terms.reasons import NORMAL
from otpy.terms.signals import CallSignal, CastSignal
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, same, type_of

SAME_NAME = "a child's name= and election= are the same Global; keep one of the two"


def check_election(election: object) -> None:
    if not isinstance(election, (StoreElection, Global)):
        raise BadChildSpec(
            ("invalid_election", shown(election)),
            f"election={shown(election)}; expected an election such as "
            'election.in_database("name", url) or Global("name")',
        )


def check_child(spec: ElectedSpec) -> None:
    election = spec.election
    check_election(election)
    if spec.restart == "temporary":
        raise BadChildSpec(
            ("bad_combination", ["election", ("restart", "temporary")]),
            "a child with election= starts again in each term, so it cannot be temporary; to run a "
            "function at the start, use election.once",
        )
    try:
        for module in spec.code:
            check_interval(module)
    except BadArgument as error:
        raise BadChildSpec(("bad_combination", ["election", "every"]), str(error)) from None
    for module in spec.code if isinstance(election, Global) else ():
        (name,) = getattr(module, "_otpy_name", (None,))
        if isinstance(name, Global) and same(name.name, election.name):
            raise BadChildSpec(("bad_combination", ["election", "name"]), SAME_NAME)


def start_link(election: Election, spec: ChildSpec, *extra: Any) -> Pid:
    """Start the candidate for a child; ``extra`` comes before the child's own arguments."""
    return gen_server.start_link(ChildCandidate, (election, spec, extra))


class CandidateLoop(LeaderLoop, ForwardingLoop):
    """The loop of a candidate, whose election is an argument and not a class option."""

    __slots__ = ()

    @property
    def stands_by(self) -> bool:
        lacks_child = self.lease is None and self.state is not None and self.state.pid is None
        return lacks_child or super().stands_by

    def election_options(self) -> Options:
        return Options(store_election(self.arg[0]))

    def make_claim(self) -> Claim | None:
        return super().make_claim() if self.module.is_leadership else None

    def code(self) -> str:
        spec: ChildSpec = self.state.spec
        if not (is_tuple(spec.code) and spec.code):
            return shown(spec.id)
        name = class_name(spec.code[0])
        # A test starts one child under several ids, each of which stands for a node.
        is_twin = self.proc.node.own(Role).is_test
        return name if is_twin or spec.id is spec.code[0] else f"{shown(spec.id)} ({name})"

    def proxied_methods(self, callback: str) -> Mapping[str, Any]:
        if self.state is None or self.state.pid is None:
            return {}
        return behaviour_of(self.proc.node.procs.get(self.state.pid)).proxied_methods(callback)

    def must_surrender(self, item: Any) -> bool:
        """Return True only for the elector's ``LostTerm``, so that messages stay in order.

        This process has no work of its own in its mailbox. But the child's exit may be waiting
        there, and must be handled first.
        """
        return type_of(item) is LostTerm and item.elector == self.elector

    def resign(self, elector: Pid) -> None:
        """Let the candidate stop its child first, while the lease is still renewed."""
        self.proc.put((Resign(), elector))

    def make_way(self, elector: Pid) -> None:
        self.resign(elector)

    def end_with(self, reason: Any) -> None:
        self.quit(reason, reason)


class ChildCandidate(Leader[Child], InternalServer[Child], hide_state=True):
    _otpy_loop = CandidateLoop
    _otpy_kind = "pooled"
    supervises = True
    _otpy_forwards_casts = True
    is_leadership = True
    log = LOG
    title = "The candidate for a child with election=, which passes on only calls and casts,"

    def init(self, arg: tuple[Election, ChildSpec, tuple[Any, ...]], /) -> Any:
        process.flag(trap_exit=True)
        election, spec, self.extra = arg
        function, args = spec.start
        if check := getattr(getattr(function, "__self__", None), "_otpy_check_standby", None):
            check(*self.extra, *args)
        self._otpy_reports_as = f"election {shown(election.name)}"
        self.loop: Any = current().server
        return Ok(Child(spec.id, spec.restart, spec=spec))

    def children(self, state: Child, /) -> list[Child]:
        return [] if state.pid is None else [state]

    def elected(self, state: Child, lease: Lease, /) -> Any:
        if not lease.valid():
            return None  # the term is already over, and the elector will send ``LostTerm``
        state.starts = 0  # the first start in a new term does not count as a restart
        ok, value = _children.start(state, self.extra)
        if not ok:
            reason = _children.failure_reason(value)
            _children.report(state, "start_error", reason, "failed to start", self.extra)
            # Crash only if the term still lasts. Otherwise, the start may have failed merely
            # because the term ended.
            if lease.valid():
                self.loop.end_with(("failed_to_start_child", state.id, reason))
        state.pid = value[0] if ok else None
        # The child would wait forever for a name that this process holds.
        if _children.child_info(state).standby == current().pid:
            return Stop(("election_refused", SAME_NAME))
        return Stop(NORMAL) if ok and state.pid is None else None

    def surrendered(self, state: Child, /) -> Any:
        if state.pid is not None:
            dropped: DroppedCasts = []
            for child, reason in _children.stop_children([state], dropped):
                _children.report(child, "shutdown_error", reason, "shut down abnormally")
            state.pid = None
            me = current()
            if dropped and me.ending.phase == "asked":  # the candidate's supervisor counts them
                me.node.counts.keep_dropped(me.pid, Dropped(casts=dropped[0][1]))
            elif dropped:
                _children.report_stopped(dropped)

    def handle_call(self, request: Any, from_: From, state: Child, /) -> Any:
        me = current()
        if state.pid is None:
            decline(me, from_, ("standby", None))
        else:
            call = CallSignal(from_.pid, state.pid, from_.ref, "call", request, _trace(state.pid))
            me.node.delivery.signal(call)
            me.release_call()  # the child replies to the caller directly
        return NoReply()

    def handle_cast(self, request: Any, state: Child, /) -> Any:
        me = current()
        if state.pid is None:
            LOG.warning("A cast to %s was dropped: this node does not lead", shown(state.id))
        else:
            me.node.delivery.signal(CastSignal(me.pid, state.pid, request, _trace(state.pid)))

    def handle_info(self, message: Any, state: Child, /) -> Any:
        match message:
            case Exit(Pid() as pid, reason):
                if pid == state.pid:
                    ticks = current().node.own(UnfinishedTicks)
                    if (tick := ticks.ticks.pop(pid, None)) is not None:
                        ticks.add(current(), tick)  # the supervisor knows only this process
                    counts = current().node.counts
                    counts.keep_dropped(current().pid, counts.take_dropped(pid))
                    if state.is_in_takeover and self.loop.as_child is not None:
                        self.loop.as_child.begins_to_lead(True)  # it has a global name, too
                    self.loop.end_with(reason)
            case (Resign() as request, Pid() as elector):
                if state.pid is not None:
                    self.surrendered(state)
                    process.send(elector, request)
            case _:
                super().handle_info(message, state)


def _trace(child: Pid) -> Any:
    tracer = TRACING.tracer
    sending = None if tracer is None else tracer.sending(current())
    return None if sending is None else sending.to(child)
