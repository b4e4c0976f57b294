"""The process of a pool: it passes requests to its workers, and replaces those that end.

It never waits for a worker, not even for its start. Answers and the results of starts arrive as
``Response`` messages.

Callers do not reach a worker directly, although that would save two changes of threads. A request
must wait in this mailbox while the pool starts, stands by or is suspended, and must not overtake
one that waits there. And only the reply shows that a worker is free again: after ``NoReply`` any
process of any node may send it, so it has to be addressed to the pool.
"""

from collections.abc import Iterable
from contextlib import suppress
from logging import WARNING
from typing import Any

import msgspec

from otpy import gen_server, process
from otpy._behaviours import isolation
from otpy._behaviours._causes import collecting_causes
from otpy._behaviours._internal_server import InternalServer, as_request, refuse
from otpy._behaviours._machines.supervision import Child
from otpy._behaviours._methods import Methods
from otpy._behaviours._server_loop import ForwardingLoop
from otpy._behaviours._start import begin_start
from otpy._behaviours._supervision.children import KEPT_ENDS, ChildCount, child_info
from otpy._behaviours.child_spec import ChildSpec
from otpy._behaviours.results import UNSET, NoReply, Ok, Reply, Stop
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import WORK
from otpy._runtime._ending.term import has_lost_term
from otpy._runtime._watch.frames import frames_now
from otpy._runtime._watch.interrupt import shown_stack
from otpy._runtime.delivery import answer_call, may_await
from otpy._runtime.logger import logger
from otpy._runtime.mailbox import Sealed, queue_length
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import CallRequest, From, Process
from otpy._runtime.reports import called, reason_of
from otpy._runtime.source_lines import OTPY
from otpy._runtime.threads import LockedProcess, ThreadProcess, put_from
from otpy._runtime.traces import TRACING
from otpy.gen_server import reply
from otpy.pool._machine import Dispatcher, Effects, Give, Retire
from otpy.terms.backoff import Backoff, backoff_of
from otpy.terms.errors import NotSendable, ReceiveTimeout, StartError
from otpy.terms.handover import Proof, Unhandled, unhandled
from otpy.terms.messages import Exit, Response
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import reason_text
from otpy.terms.reasons import KILL, NORMAL, SHUTDOWN, is_shutdown, is_word
from otpy.terms.signals import CallSignal
from otpy.terms.values import type_of

LOG = logger("otpy.pool")
TRACEBACK_TIMEOUT = 1.0  # seconds for an overdue OS process to write its traceback and end
MAX_WAITING = 1_000  # requests; the default limit, which applies only to calls
BACKOFF = Backoff()  # the default pauses of a worker that fails without a request


class Options(msgspec.Struct, frozen=True):
    """The checked arguments of ``pool.start_link``."""

    module: Any
    arg: Any
    size: int
    max_waiting: int | None
    max_requests: int | None
    timeout: float | None


class GetStatus(msgspec.Struct, frozen=True):
    """The request of ``pool.status``, which no worker gets."""


class Due(msgspec.Struct, frozen=True):
    """The message of a worker's timer."""

    number: int
    ref: Ref


class Job(msgspec.Struct, eq=False):
    """A request; a cast has no ``from_``."""

    request: Any
    from_: From | None
    probe: Ref | None = None  # the request sent ahead of a cast, until the worker has answered it


class Worker:
    """A place in the pool, and the process that fills it now."""

    def __init__(self, number: int, spec: ChildSpec) -> None:
        self.number = number
        self.child = Child(number + 1, spec=spec)
        self.starting = False
        self.excused = False  # its end is no sign that the next one will fail, too
        self.overdue = False  # it was killed because of ``timeout``
        self.timer: tuple[Ref, Ref] | None = None  # the timer, and the reference in its message


class Pool(InternalServer[Dispatcher], green=False):
    title = "Pool"
    log = LOG
    supervises = True
    _otpy_loop = ForwardingLoop
    _otpy_needs_reserve = True
    _otpy_forwards_casts = True

    def _otpy_attach(self, proc: Process, arg: Options) -> None:
        super()._otpy_attach(proc, arg)
        self.options = arg  # a proxy may use the pool's name before ``init`` has begun

    def _otpy_proxied_methods(self, callback: str) -> Methods:
        methods: Methods = self.options.module._otpy_methods_instead_of(callback)
        return methods

    def init(self, arg: Options, /) -> Any:
        process.flag(trap_exit=True)
        self.me = current()
        self.cancelled = self.me.cancelled = set[Ref]()
        module, node = arg.module, self.me.node
        chosen = module._otpy_child_options
        self.shutdown = isolation.shutdown_of(module)
        self._otpy_pool_size = arg.size  # isolated workers share the cores
        self.backoff = backoff_of(chosen.get("backoff")) or BACKOFF
        spec = ChildSpec(module, (module.start_link, ()), modules=(module,))
        self.workers = [Worker(number, spec) for number in range(arg.size)]
        self.by_pid: dict[Pid, Worker] = {}
        self.asked: dict[Ref, Worker] = {}
        self.refused = 0
        subject = self.me.name or module.__qualname__
        self.failing = Problem(node, LOG, "pool_worker_fails", subject)
        self.full = Problem(node, LOG, "pool_full", subject)
        max_waiting = MAX_WAITING if arg.max_waiting is None else arg.max_waiting
        self.dispatcher = Dispatcher(max_waiting, arg.max_requests, self._is_wanted)
        if module._otpy_isolation is not None and not node.simulated:
            isolation.servers().seal_mailbox(self.me)
        try:
            with collecting_causes(self.me):
                self._start_all()
        except StartError as error:
            self._stop_workers(0.0)
            return Stop(error.reason)
        return Ok(self.dispatcher)

    def _otpy_held_casts(self) -> int:
        jobs = [*self.dispatcher.waiting.copy(), *self.dispatcher.busy.copy().values()]
        return sum(job.from_ is None for job in jobs)

    def children(self, state: Dispatcher, /) -> Iterable[Child]:
        return [worker.child for worker in self.workers]

    def handle_call(self, request: Any, from_: From, state: Dispatcher, /) -> Any:
        value = request.value if type_of(request) is Sealed else request
        if type_of(value) is GetStatus:
            return Reply(self._status())
        match as_request(value):  # a pool is listed as a supervisor, so it is asked as one
            case ("which_children",):
                return Reply([child_info(worker.child) for worker in reversed(self.workers)])
            case ("count_children",):
                size = len(self.workers)
                return Reply(ChildCount(size, len(self.by_pid), 0, size))
            case _ if self._was_given_up(from_):
                return refuse(from_, "timeout")
            case _:
                self._submit(request, from_)
                return NoReply()

    def handle_cast(self, request: Any, state: Dispatcher, /) -> Any:
        self._submit(request, None)

    def handle_info(self, message: Any, state: Dispatcher, /) -> Any:
        kind = type_of(message)
        if kind is Response:
            self._answered(message)
        elif kind is Exit and message.pid in self.by_pid:
            self._ended(self.by_pid.pop(message.pid), message.reason)
        elif isinstance(message, Due):
            self._due(self.workers[message.number], message.ref)
        elif kind is not Exit:
            super().handle_info(message, state)

    def terminate(self, reason: Any, state: Dispatcher, /) -> None:
        node = self.me.node
        began = node.clock.now()
        has_deadline = node.deadline.keep(self.me.pid)
        if is_shutdown(reason):
            self._finish_casts(state)
        if casts := sum(job.from_ is None for job in state.waiting):
            self._report_loss(f"drops its waiting casts: {casts}")
        while state.waiting:
            job = state.waiting.popleft()
            if job.from_ is not None:
                self._fail(job.from_, unhandled(job.from_.tag, reason))
        seconds = max(0.0, self.shutdown - (node.clock.now() - began))
        if has_deadline:
            left = max(0.0, node.deadline.end_of(WORK, self.me.pid) - node.clock.now())
            is_default = self.options.module._otpy_child_options.get("shutdown") is None
            seconds = left if is_default else min(seconds, left)
        self._stop_workers(seconds)

    def _finish_casts(self, state: Dispatcher) -> None:
        """Go on serving while casts wait, for as long as a single server would in its stop."""
        node = self.me.node
        time = node.deadline.time_for_child(self.me.pid, self.shutdown)
        if not time.drains or self.options.module._otpy_terminate_on_shutdown is False:
            return
        with suppress(ReceiveTimeout):
            while self.by_pid and any(job.from_ is None for job in state.waiting):
                left = time.terminate_by - node.clock.now()
                if left <= 0 or has_lost_term(self.me):
                    return
                timeout = None if left == float("inf") else left
                self.handle_info(process.receive(Exit, Response, Due, timeout=timeout), state)

    def _report_loss(self, what: str, killed: Pid | None = None) -> None:
        text = f"The pool {self.me.name or self.options.module.__qualname__} stops, and {what}"
        self.me.node.deadline.report_loss(LOG, text, WARNING, killed)

    def _status(self) -> dict[str, Any]:
        state = self.dispatcher
        return {
            "size": len(self.workers),
            "workers": [one.child.pid for one in self.workers if one.child.pid is not None],
            "free": len(state.free),
            "busy": len(state.busy),
            "waiting": sum(map(self._is_wanted, state.waiting)),
            "refused": self.refused,
        }

    # Requests.

    def _submit(self, request: Any, from_: From | None) -> None:
        limit = self.me.limit
        try:
            if limit is not None and type_of(request) is not Sealed:  # not every sender packs it
                request = limit.sealed(self.me, request)
        except NotSendable as error:
            if from_ is None:
                LOG.error("The pool %s has dropped a cast: %s", called(self.me), error)
            else:
                self._fail(from_, unhandled(from_.tag, ("not_sendable", str(error)), final=True))
            return
        # Nobody would learn of a refused cast, so only the user's own limit drops one.
        may_refuse = from_ is not None or self.options.max_waiting is not None
        self._carry_out(self.dispatcher.submit(Job(request, from_), may_refuse))
        if not may_refuse and len(self.dispatcher.waiting) > MAX_WAITING:
            self._report_full()

    def _was_given_up(self, from_: From) -> bool:
        """Return whether a caller gave up while its call was in the mailbox, as during ``init``."""
        with self.me.owned:
            cancelled = bool(self.cancelled) and from_.ref in self.cancelled
            if self.cancelled and not queue_length(self.me):
                self.cancelled.clear()  # a call arrives before its cancellation
        return cancelled or not may_await(self.me.node, from_)

    def _is_wanted(self, job: Job) -> bool:
        """Return whether a request's caller still waits. If not, forget that a reply is owed."""
        from_, node, owed = job.from_, self.me.node, self.me.deferred or {}
        if from_ is None:
            return True
        waits = may_await(self.me.node, from_) and (node.is_here(from_.pid) or from_.ref in owed)
        if not waits:
            owed.pop(from_.ref, None)
        return waits

    def _carry_out(self, effects: Effects) -> None:
        for effect in effects:
            if isinstance(effect, Give):
                self._give(self.workers[effect.worker], effect.job)
            elif isinstance(effect, Retire):
                self._retire(self.workers[effect.worker])
            else:
                self._refuse(effect.job)

    def _give(self, worker: Worker, job: Job) -> None:
        assert worker.child.pid is not None
        if job.from_ is None:
            job.probe = self._ask(worker, "statistics", "get")  # it fails if the worker is ending
            gen_server.cast(worker.child.pid, job.request)
            self._ask(worker, "statistics", "get")  # it answers when the cast is handled
        else:
            self._ask(worker, "call", job.request)
        self._set_timer(worker, self.options.timeout)

    def _ask(self, worker: Worker, kind: str, request: Any) -> Ref:
        """Send a call whose failure says whether the worker has seen it."""
        me, pid = self.me, worker.child.pid
        assert pid is not None
        ref = me.pid.request(me.tag_for(pid, Proof.ANY))
        self._expect(worker, pid, ref)
        tracer = TRACING.tracer
        sending = None if tracer is None else tracer.sending(me)
        trace = None if sending is None or kind != "call" else sending.to(pid)
        signal = CallSignal(me.pid, pid, ref, kind, request, trace)
        if kind != "call" or not self._put(pid, signal):
            me.node.delivery.send_signal(me, signal)
        return ref

    def _put(self, pid: Pid, signal: CallSignal) -> bool:
        """Put a call straight into a worker's mailbox; return False if it must be sent."""
        me = self.me
        proc = me.node.procs.get(pid)
        if not (isinstance(me, LockedProcess) and isinstance(proc, LockedProcess)):
            return False
        needs_place = proc.limit is not None and not proc.limit.only_seals
        return not needs_place and put_from(me, proc, proc.item_of(signal))

    def _expect(self, worker: Worker, pid: Pid, ref: Ref) -> None:
        me = self.me
        self.asked[ref] = worker
        with me.owned:
            CallRequest(pid, None).enter(me, ref)

    def _refuse(self, job: Job) -> None:
        self.refused += 1
        self._report_full()
        if job.from_ is not None:
            reason = ("pool_full", self.dispatcher.max_waiting)
            self._fail(job.from_, unhandled(job.from_.tag, reason, final=True))

    def _report_full(self) -> None:
        refused = "calls" if self.options.max_waiting is None else "requests"
        self.full.report(
            f"The pool {called(self.me)} refuses {refused}, because all workers are busy and at "
            f"least {self.dispatcher.max_waiting} requests wait. Send less, or raise size="
        )

    def _fail(self, from_: From, reason: Any) -> None:
        me = self.me
        answer_call(me, from_, False, reason)
        (me.deferred or {}).pop(from_.ref, None)

    def _answered(self, response: Response) -> None:
        worker, state = self.asked.pop(response.ref, None), self.dispatcher
        if worker is None:
            return
        if worker.starting:
            self._started(worker, response)
            return
        job: Job | None = state.busy.get(worker.number)
        if job is None:
            return  # it was asked to stop
        if response.ref == job.probe:
            job.probe = None if response.ok else job.probe
            return
        self._set_timer(worker, None)
        proc = self.me.node.procs.get(worker.child.pid)  # type: ignore[arg-type]  # None: not found
        if proc is not None and worker.overdue:  # the answer may have come at the last moment
            process.exit(proc.pid, KILL)
        is_alive = proc is not None and proc.alive and not worker.overdue
        value = response.value
        unseen = not response.ok and type(value) is Unhandled
        missed = job.probe is not None if job.from_ is None else unseen
        again = missed and not is_alive and not worker.overdue
        if job.from_ is not None and response.ok:
            reply(job.from_, value)
        elif job.from_ is not None and not again:
            reason = value.reason if unseen else value
            late = ("worker_timeout", self.options.timeout)
            self._fail(job.from_, late if worker.overdue else reason)
        worker.excused = not (again or is_alive)
        if is_alive:
            worker.child.failures = 0
        self._carry_out(
            state.finished(worker.number) if is_alive else state.lost(worker.number, not again)
        )
        if state.free:
            self.full.clear()

    # Workers.

    def _start_all(self) -> None:
        for worker in self.workers:
            self._start(worker)
        while self.asked:
            response = process.receive(Response, where=lambda one: one.ref in self.asked)
            if not response.ok:
                raise StartError(response.value)
            self._answered(response)

    def _start(self, worker: Worker) -> None:
        """Begin the start of a worker. Raises ``StartError``."""
        me, module = self.me, self.options.module
        proc, _ = begin_start(
            me, "start_link", module._otpy_loop, module, self.options.arg, UNSET, module._otpy_limit
        )
        child = worker.child
        child.pid, child.restarting, child.paused_until = proc.pid, False, None
        child.starts, child.since = child.starts + 1, me.node.clock.now()
        if child.starts > 1:
            me.node.counts.restarted[proc.pid] = child
        worker.starting, worker.excused, worker.overdue = True, False, False
        self.by_pid[proc.pid] = worker
        me.detach_call(lambda ref: self._expect(worker, proc.pid, ref))

    def _started(self, worker: Worker, response: Response) -> None:
        worker.starting = False
        if not response.ok:
            self._report_failure(worker, response.value)
            return
        if all(one.child.pid is not None and not one.starting for one in self.workers):
            self.failing.clear()
        self._carry_out(self.dispatcher.started(worker.number))

    def _report_failure(self, worker: Worker, reason: Any) -> None:
        self.failing.report(
            f"Worker {worker.child.id} of the pool {called(self.me)} cannot start, and is tried "
            f"again: {StartError(reason)}"
        )

    def _retire(self, worker: Worker) -> None:
        worker.excused = True
        self._ask(worker, "terminate", NORMAL)
        self._set_timer(worker, self.shutdown or isolation.SHUTDOWN_TIMEOUT)

    def _ended(self, worker: Worker, reason: Any) -> None:
        for ref in [ref for ref, one in self.asked.items() if one is worker]:
            self._answered(_response_to(ref))
        child, node = worker.child, self.me.node
        child.pid = None
        child.ends = (*child.ends, (node.clock.wall(), reason_text(reason)))[-KEPT_ENDS:]
        self._set_timer(worker, None)
        self._carry_out(self.dispatcher.lost(worker.number))
        if not worker.excused:
            child.failures = self.backoff.count(child.failures, node.clock.now() - child.since)
        if worker.excused or child.failures == 1:
            self._restart(worker)
        else:
            self._pause(worker)

    def _restart(self, worker: Worker) -> None:
        try:
            self._start(worker)
        except Exception as error:  # noqa: BLE001 - the class's ``__init__`` is user code
            worker.child.failures += 1
            self._report_failure(worker, getattr(error, "reason", None) or reason_of(error))
            self._pause(worker)

    def _pause(self, worker: Worker) -> None:
        child, node = worker.child, self.me.node
        seconds = self.backoff.pause(max(1, child.failures - 1), node.entropy.random())
        child.restarting, child.paused_until = True, node.clock.now() + seconds
        self._set_timer(worker, seconds)

    def _set_timer(self, worker: Worker, seconds: float | None) -> None:
        if worker.timer is not None:
            process.cancel_timer(worker.timer[0])
            worker.timer = None
        if seconds is not None and seconds < float("inf"):
            ref = process.make_ref()
            worker.timer = process.send_after(self.me.pid, Due(worker.number, ref), seconds), ref

    def _due(self, worker: Worker, ref: Ref) -> None:
        if worker.timer is None or worker.timer[1] != ref:
            return
        worker.timer = None
        if worker.child.pid is None:
            self._restart(worker)
        elif worker.number in self.dispatcher.busy and not worker.overdue:
            self._end_overdue(worker, worker.child.pid)
        else:
            process.exit(worker.child.pid, KILL)

    def _end_overdue(self, worker: Worker, pid: Pid) -> None:
        """Kill a worker whose request has exceeded ``timeout``, and log where it hangs."""
        worker.overdue = True
        why = f"a request took more than {self.options.timeout:g} s"
        text = f"The pool {called(self.me)} kills its worker {pid!r}, because {why}"
        proc = self.me.node.procs.get(pid)
        if isinstance(proc, ThreadProcess) and (child := proc.os_process) is not None:
            LOG.error("%s", text)
            child.abort("WorkerTimeout", why)  # the report of its end has the traceback
            self._set_timer(worker, TRACEBACK_TIMEOUT)
            return
        frames = [] if proc is None else frames_now(proc)
        stack = shown_stack([one for one in frames if not one.f_code.co_filename.startswith(OTPY)])
        LOG.error("%s", f"{text}\n{''.join(stack)}".rstrip())
        process.exit(pid, KILL)

    def _stop_workers(self, seconds: float) -> None:
        """Stop all workers at once. Those that have a request may answer it first."""
        now = self.me.node.clock.now
        deadline = now() + seconds
        self.dispatcher.max_requests = None
        for pid in self.by_pid if seconds else ():
            process._shut_down(pid, None if seconds == float("inf") else seconds)
        with suppress(ReceiveTimeout):
            while self.by_pid and seconds:
                self._take_end(None if seconds == float("inf") else max(0.0, deadline - now()))
        for pid, worker in self.by_pid.items():
            process.exit(pid, KILL)
            is_busy = worker.number in self.dispatcher.busy
            if is_busy or seconds:
                when = "in a request" if is_busy else f"after {seconds:.1f} s"
                self._report_loss(f"kills its worker {pid!r} {when}", pid)
        while self.by_pid:
            self._take_end(None)

    def _take_end(self, timeout: float | None) -> None:
        message = process.receive(Exit, Response, timeout=timeout)
        if isinstance(message, Exit):
            self.by_pid.pop(message.pid, None)
        elif (worker := self.asked.get(message.ref)) is not None and not worker.starting:
            job: Job | None = self.dispatcher.busy.get(worker.number)
            is_call = job is not None and job.from_ is not None
            if is_call and not message.ok and is_word(message.value, SHUTDOWN):
                self._report_loss(f"ends its worker {worker.child.pid!r} in a request")
            self._answered(message)


def _response_to(ref: Ref) -> Response:
    response: Response = process.receive(Response, where=lambda one: one.ref == ref)
    return response
