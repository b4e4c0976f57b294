"""The process record: state and transitions that all executors share.

Two rules apply. Only the owner touches a record's fields: the scheduler's thread for a green
process, the thread that holds ``lock`` for the others. A transition never sends signals: it
returns them, and the node sends them when no lock is held.

A death first clears ``alive``. From then on links and monitors fire, names are free and messages
to the process are dropped, whatever its body still does.
``_ending/phases.py`` describes when this is delayed.
"""

from collections import deque
from collections.abc import Callable, Container, Coroutine, Mapping, Reversible
from contextlib import AbstractContextManager, nullcontext
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, Protocol, TypeGuard

import msgspec

from otpy._runtime._ending.phases import (
    ENDED,
    NOT_ENDING,
    Ending,
    LingeringWork,
    WorkOver,
    linger,
    runs_code,
)
from otpy._runtime.marks import uninterrupted
from otpy._runtime.traces import TRACING, Trace
from otpy.terms.errors import NotHandled, ProcessExit
from otpy.terms.handover import tag_with, unhandled
from otpy.terms.messages import Down, Exit, Response, SpawnReply
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, KILLED, NOCONNECTION, NOPROC, NORMAL, SHUTDOWN, is_word
from otpy.terms.signals import (
    CallSignal,
    CancelCallSignal,
    CastSignal,
    DemonitorSignal,
    DownSignal,
    ExitSignal,
    LinkSignal,
    Message,
    MonitorSignal,
    ReplySignal,
    Signal,
    SpawnedSignal,
    SpawnSignal,
    UnlinkAckSignal,
    UnlinkSignal,
)
from otpy.terms.signals import From as From

if TYPE_CHECKING:
    from otpy._runtime._answer_index import AnswerIndex
    from otpy._runtime._ending.term import Term
    from otpy._runtime._watch.stalls import Allowance, Timing
    from otpy._runtime.limits import Limit
    from otpy._runtime.node import Node
    from otpy._runtime.scheduler import Scheduler
    from otpy._runtime.tasks import TaskProcess
    from otpy._runtime.threads import OsProcess

NO_REPLY: tuple[bool, Any] | None = None  # typed: after a bare None, checkers assume no reply
# What a process waits for. A new message wakes it from ``ANY`` on.
RUNNING = 0  # nothing
REPLY = 1  # its reply, or the end of a pause before it asks again
SLEEP = 2  # the end of ``process.sleep``
ANY = 3  # any item, as a behaviour does between two callbacks
RECEIVE = 4  # a message that its code selects
Effects = list[Signal] | None
Undo = list[Callable[[], object]]  # steps that take a piece of work back, if run in reverse order


# Mailbox items other than plain messages: requests to behaviours.


class Call(msgspec.Struct):
    """A request whose sender waits for an answer."""

    from_: From
    request: Any


class Cast(msgspec.Struct):
    """A request without an answer. It ``is_own`` if the server has sent it to itself."""

    request: Any
    is_own: bool = False


class TracedCall(Call):
    trace: Trace


class TracedCast(Cast, kw_only=True):
    trace: Trace


class Timed(msgspec.Struct):
    """A message that belongs to a trace or a term; only behaviours get it in this form."""

    message: Any
    trace: Trace | None
    term: "Term | None" = None  # see ``_ending/term_loops.py``


class System(msgspec.Struct):
    """A message of the ``sys`` protocol: ``kind`` and its argument."""

    from_: From
    kind: str
    request: Any


def timed(me: "Process", message: Any) -> Any:
    """Return the message for a timer of ``me``, with the present trace if it is to go on."""
    tracer = TRACING.tracer
    context = None if tracer is None else tracer.timed(me)
    return message if context is None else Timed(message, Trace(context, 0.0))


# Signals that answer one without a receiver, or that report a termination.


def failed_call(from_: From, reason: Any, dead: Pid) -> ReplySignal:
    """Return the reply that makes a caller raise ``CallExit(reason)``, because ``dead`` ended."""
    return ReplySignal(from_.pid, from_.ref, False, reason, dead)


def absent(signal: Any, reason: Any) -> list[Signal] | None:
    """Return the signals that answer one whose destination does not exist or is unreachable.

    ``reason`` is "noproc" or "noconnection".
    """
    match signal:
        case LinkSignal(sender, dest):
            return [ExitSignal(dest, sender, reason, True)]
        case UnlinkSignal(sender, dest, number):
            return [UnlinkAckSignal(dest, sender, number)]
        case MonitorSignal(sender, dest, ref):
            return [DownSignal(sender, ref, reason, _ended(dest, reason))]
        case CallSignal(sender, dest, ref):
            why = ("nodedown", dest.node) if is_word(reason, NOCONNECTION) else reason
            why = unhandled(ref.number, why, final=not is_word(reason, NOPROC, NOCONNECTION))
            return [ReplySignal(sender, ref, False, why, _ended(dest, reason))]
        case SpawnSignal(sender, _, ref):
            return [SpawnedSignal(sender, ref, None, reason)]
        case SpawnedSignal(sender, _, pid) if pid is not None:
            return [ExitSignal(sender, pid, NOPROC, True)]  # for its link, if it has one
        case _:
            return None


def with_reason(signal: Signal, reason: Any) -> Signal | None:
    """Copy a reply or the report of an end as a failure with a reason; None for other signals."""
    match signal:
        case DownSignal() | ExitSignal(link=True):
            return msgspec.structs.replace(signal, reason=reason)
        case ReplySignal():
            return msgspec.structs.replace(signal, ok=False, value=reason)
        case _:
            return None


def _ended(dest: Pid | At, reason: Any) -> Pid | None:
    return dest if type(dest) is Pid and is_word(reason, NOPROC) else None


class NodeGone(msgspec.Struct, frozen=True, gc=False):
    """The end of a session with a node: links, monitors and calls to it end with "noconnection"."""

    dest: Pid
    peer: str
    number: int  # how many sessions with this node have ended


class Leave(msgspec.Struct, frozen=True):
    """The request to a child to shut down; the supervisor kills a child that takes too long."""

    sender: Pid
    dest: Pid
    reason: Any
    seconds: float | None = None  # until it is killed
    __released_fields__: ClassVar[int] = 3


class Overflowed(msgspec.Struct, frozen=True):
    """The signal that ends a process with a reason, as for a full mailbox; it cannot be trapped."""

    dest: Pid
    reason: Any


class CutShort(msgspec.Struct, frozen=True, gc=False):
    """The signal that ends the wait of a child which is being shut down, and so its callback."""

    dest: Pid


Internal = Signal | NodeGone | Leave | CutShort | Overflowed | WorkOver


class LoopInterface(Protocol):
    """The runtime's interface to a behaviour's message loop, which needs no stack while idle.

    Any thread may read the attributes. The defaults describe a process that has no loop.
    """

    idle_timeout: float | None = None
    module: Any = None  # the object that has the callbacks
    name: Any = None  # a ``Global`` or ``Via`` name
    parent: Pid | None = None
    starter: From | None = None  # the caller that is waiting for ``init``; None once it is answered
    is_in_init: bool = False
    is_terminating: bool = False

    @property
    def initial_call(self) -> str | None:
        """The name of the process's initial function, as shown in reports."""
        return None

    @property
    def instance_name(self) -> str | None:
        """A label that distinguishes this process from other unnamed processes of its class."""
        return None

    @property
    def is_internal(self) -> bool:
        """True if the callbacks are otpy's own code, as in a supervisor or a pool."""
        return False

    @property
    def supervises(self) -> bool:
        """True for a supervisor of any kind."""
        return False

    @property
    def has_terminate(self) -> bool:
        """True if a supervisor's stop runs a ``terminate`` that the user has written."""
        return False

    @property
    def must_finish_callback(self) -> bool:
        """True if the present callback is no listener's, but a request, a tick or a leader's."""
        return False

    @property
    def cleanup_time(self) -> float:
        """The seconds for which a supervisor's stop may wait for casts and ``terminate``."""
        return 0.0

    @property
    def is_draining(self) -> bool:
        """True from a request to stop until ``terminate``, if the loop ends the process itself."""
        return False

    @property
    def needs_reserve(self) -> bool:
        """True if the server needs time before a stop's deadline to record its unfinished work."""
        return False

    def begin(self) -> Any:
        """Run ``init``."""
        return None

    def handle(self, item: Any) -> Any:
        """Handle one item of the mailbox."""
        return None

    def is_cast(self, item: Any) -> bool:
        """Return whether an item of the mailbox is a user's cast, whose loss the log must name."""
        return False

    def allowance(self) -> "Allowance | None":
        """Return the time that the present callback may take."""
        return None

    def proxied_methods(self, callback: str) -> Mapping[str, Any]:
        """Return the request methods that get the calls of a Pykka proxy instead of a callback."""
        return {}

    def holds_reply(self, from_: From, value: Any) -> bool:
        """Intercept another process's reply for this server; return True if the loop sends it."""
        return False

    def ends_in_order(self, sender: Pid) -> bool:
        """Return whether an exit signal from ``sender`` runs ``terminate`` without trap_exit."""
        return False

    def begin_shutdown(self, signal: Leave) -> Effects:
        """Let the loop take charge of a shutdown request, for example to handle its casts first.

        Return None for the usual shutdown. If the loop will end the process itself, return the
        signals to send. This runs while the request is delivered, so it may run on the supervisor's
        thread.
        """
        return None

    def end_of_pauses(self) -> float | None:
        """Return when a ``sleep`` or ``receive`` of a draining server is ended, if it ever is."""
        return None

    def prepare_exit(self, sender: Pid) -> None:
        """React to an ``Exit`` that is about to be queued for a process that works in a term.

        This runs on the sender's thread.
        """
        return

    def last_signals(self) -> list[Signal]:
        """Return the signals to send when the process dies, before those that announce its death.

        After a kill this runs on the killer's thread, while a callback may still be running.
        """
        return []


class NoLoop(LoopInterface):
    """The placeholder loop of a process that is not a behaviour, or whose code has finished."""


NO_LOOP = NoLoop()


def behaviour_of(proc: "Process | None") -> LoopInterface:
    """Return a process's loop or ``NO_LOOP``, even while another thread is ending the process."""
    return (proc and proc.server) or NO_LOOP


class LastWork(BaseException):
    """Raised by a behaviour whose ``terminate`` is an ``async def``, to end its process.

    The process awaits ``rest`` first, which also raises the exit reason.
    """

    def __init__(self, rest: Coroutine[Any, Any, NoReturn], reason: Any) -> None:
        super().__init__()
        self.rest = rest
        self.reason = reason


class Alias(msgspec.Struct, eq=False):
    """An active alias; ``mode`` is as in OTP."""

    mode: str


class TaskAlias(Alias):
    """The alias and monitor of a task. If its result cannot be read, the monitor reports that."""


class Monitor(msgspec.Struct, eq=False):
    target: Pid | At
    tag: Any

    def enter(self, holder: "Process", ref: Ref) -> None:
        """Add this monitor to ``holder``. The calling thread must own the record of ``holder``."""
        if holder.monitors is None:
            holder.monitors = {}
        holder.monitors[ref] = self

    def cancel_signal(self, holder: Pid, ref: Ref) -> Signal:
        return DemonitorSignal(holder, self.target, ref)


class SpawnRequest(Monitor):
    """A request to spawn a process; it is kept among the monitors until the answer arrives."""

    link: bool
    monitor: bool
    replies: tuple[bool, ...]  # the outcomes to deliver: True for a pid, False for a reason

    def reply(self, holder: "Process", ref: Ref, ok: bool, what: Any) -> None:
        if ok in self.replies:
            holder.append(SpawnReply(ref, ok, what, self.tag))


class CallRequest(Monitor):
    """A call whose answer arrives as a message; it is kept among the monitors until then."""

    def cancel_signal(self, holder: Pid, ref: Ref) -> Signal:
        return CancelCallSignal(holder, self.target, ref)


class Process:
    """The base class of ``GreenProcess``, ``ThreadProcess`` and ``TaskProcess``."""

    __slots__ = (
        "__weakref__",
        "actor_ref",
        "aliases",
        "alive",
        "ancestors",
        "answers",
        "args",
        "awaited",
        "born",
        "call_tag",
        "call_to",
        "callers",
        "cancelled",
        "cause",
        "counted",
        "deadline",
        "deferred",
        "dictionary",
        "dropped",
        "ending",
        "fn",
        "handled",
        "handling",
        "held",
        "is_busy",
        "is_taking_reply",
        "kind",
        "leave_by",
        "limit",
        "links",
        "mailbox",
        "may_send",
        "monitored_by",
        "monitors",
        "name",
        "node",
        "offload_tag",
        "own_cast",
        "part_of",
        "peers",
        "pid",
        "reason",
        "reply",
        "sched",
        "server",
        "start_exits",
        "started_in",
        "suspended_calls",
        "taken",
        "term",
        "tick_term",
        "timing",
        "trap_exit",
        "unlinking",
        "waiting",
    )
    kind: str
    pooled = False  # True if it borrows a thread of the pool while it works, as supervisors do
    owned: AbstractContextManager[Any] = nullcontext()
    sending: AbstractContextManager[Any] = nullcontext()
    body_over = True  # True if no thread or task of its own runs its code
    is_task = False
    has_left_block = False  # True once its ``aio.attached()`` block has ended without a kill
    os_process: "OsProcess | None" = None  # the OS process that runs its code
    undo: Undo | None = None  # if set, each receive adds the step that returns its message

    def __init__(self, node: "Node", pid: Pid, fn: Callable[..., Any] | None, args: Any) -> None:
        self.node = node
        self.pid = pid
        self.fn = fn
        self.args = args
        self.sched: Scheduler | None = None
        self.server: LoopInterface | None = None
        self.alive = True
        # Senders check this instead of ``alive``. It stays True after an ``aio.attached()`` block,
        # because the block's threads go on, and one of them may be in the middle of a send.
        self.may_send = True
        self.reason: Any = None
        self.ending = NOT_ENDING
        self.leave_by = inf  # when the supervisor that has asked it to stop will kill it
        # The lingering work of a dead process that also waits for this one's code.
        self.part_of: LingeringWork | None = None
        self.offload_tag = 0  # the tag of the offloaded call that runs user code now
        self.trap_exit = False
        self.term: Term | None = None  # the innermost term that the process holds or belongs to
        # The terms that the process works for without being a member: see ``_ending/origins.py``.
        self.started_in: tuple[Term, ...] = ()
        self.tick_term: Term | None = None  # the term of a lease, during a blocking tick under it
        self.mailbox: deque[Any] = deque()
        self.held: deque[Any] | None = None  # while it holds its messages: see ``mailbox.py``
        self.answers: AnswerIndex | None = None  # made by a search for one in a long mailbox
        self.own_cast: Any = None  # the latest cast that it has sent to itself, as a mailbox item
        self.limit: Limit | None = None
        self.dropped = 0  # messages that the limit has removed from the mailbox
        self.waiting = RUNNING
        self.awaited: Container[Ref] | None = None  # the monitors whose answer it receives now
        self.deadline: float | None = None
        self.call_tag = 0
        self.call_to: tuple[int, Pid | At] | None = None  # the latest call's tag and destination
        self.reply: tuple[bool, Any] | None = None
        # True while another thread has cleared ``call_tag``, but has not yet set ``reply``. Without
        # the GIL, a signal handler can run then, and must not conclude that there is no call.
        self.is_taking_reply = False
        # See ``Interrupted``.
        self.suspended_calls: dict[int, Interrupted] | None = None
        self.cause: tuple[Any, BaseException] | None = None  # see ``_behaviours/_causes.py``
        self.born = node.clock.now()
        self.handled: int = 0  # messages that its behaviour has handled, added up once per dispatch
        self.counted = 0  # the value of ``handled`` when ``_watch/sampling.py`` last read it
        self.taken = 0  # counts selective receives, because each shifts positions in the mailbox
        self.is_busy = False  # True while the behaviour handles messages (``_watch/stalls.py``)
        self.timing: Timing | None = None  # the present callback's timing, if a check has seen it
        self.handling: From | None = None
        self.deferred: dict[Ref, From] | None = None
        # Calls that were given up while they were in the mailbox. Few servers record them.
        self.cancelled: set[Ref] | None = None
        self.links: dict[Pid, None] | None = None
        self.unlinking: dict[Pid, int] | None = None  # unlinks not yet acknowledged
        self.monitors: dict[Ref, Monitor] | None = None
        self.monitored_by: dict[Ref, tuple[Pid, bool]] | None = None
        self.aliases: dict[Ref, Alias] | None = None
        self.name: str | None = None
        self.dictionary: dict[Any, Any] | None = None
        self.ancestors: tuple[Any, ...] = ()
        self.callers: tuple[Pid, ...] = ()
        # The exit signals that it holds back, by the process for whose start it waits.
        self.start_exits: dict[Pid, ExitSignal | None] | None = None
        self.peers: dict[str, int] | None = None  # see ``Sessions``
        self.actor_ref: Any = None  # Pykka's, created on first use

    # Methods that each executor implements.

    def submit(self, signal: Internal) -> None:
        """Deliver a signal to this process, from any thread."""
        raise NotImplementedError

    def put(self, item: Any) -> None:
        """Append one item to the mailbox, from any thread and regardless of a limit."""
        raise NotImplementedError

    def put_many(self, items: list[Any]) -> None:
        """Append items to the mailbox, in order, from any thread."""
        raise NotImplementedError

    def park(self, mode: int, deadline: float | None, seen: int = 0) -> None:
        """Block the body until it is woken or ``deadline`` passes; wakeups may be spurious.

        With ``ANY`` or ``RECEIVE`` it returns at once if the mailbox has items from position
        ``seen`` on, which the body has not examined. Raises ``ProcessExit`` if the process is dead,
        or if a shutdown ends it in this wait.
        """
        raise NotImplementedError

    def turn_is_over(self) -> bool:
        """Return whether the body, between two messages, must yield to others on its thread."""
        return False

    def yield_now(self) -> None:
        """Let other processes on the same thread run; by default there are none."""

    async def yield_async(self) -> None:
        """Do what ``yield_now`` does, in the coroutine of a task."""

    def wake(self) -> None:
        """Resume a parked body. Called by the owner."""
        raise NotImplementedError

    def abandon(self) -> None:
        """Wake or cancel the body of a process that has just died. Called by the owner."""
        raise NotImplementedError

    def start(self) -> None:
        """Start to run the body."""
        raise NotImplementedError

    def serve(self, server: LoopInterface) -> None:
        """Run a behaviour's loop in the body: handle items until the process ends."""
        raise NotImplementedError

    @property
    def has_body(self) -> bool:
        """True if the process has its own thread or task, which may outlive the process."""
        return self.fn is not None

    def runs_elsewhere(self) -> bool:
        """Return whether another thread is running this process's code right now.

        The calling thread must own the process's record.
        """
        return False

    # The calls that the process makes.

    def tag_for(self, dest: Pid | At, proof: int) -> int:
        """Return the tag of a new call that asks for a ``Proof``, if its node can give one.

        Raises ``NotHandled`` if that node is not connected. The caller's information is then out of
        date, and the call would fail without a proof although it never left this node.
        """
        node = self.node
        number, router = next(node.numbers), node.router
        if node.is_here(dest) or (router is not None and router.is_otpy(dest.node)):
            return tag_with(number, proof)
        if router is None or dest.node not in router.nodes("all"):
            raise NotHandled(("nodedown", dest.node))
        return number

    def ask(
        self,
        dest: Pid | At,
        kind: str,
        request: Any,
        trace: Any = None,
        proof: int = 0,
        deadline: float | None = None,
    ) -> int:
        """Send a call or a ``sys`` request and return its tag; ``reply`` will hold the answer.

        If the mailbox has no room for a call before ``deadline``, the call is not sent.
        """
        tag = self.call_tag = self.tag_for(dest, proof) if proof else next(self.node.numbers)
        self.reply = NO_REPLY
        self.call_to = (tag, dest)
        try:
            target = self.node.procs.get(dest) if kind != "call" and type(dest) is Pid else None
            if target is not None and target.sched is self.sched:
                item = System(From(self.pid, tag, target.pid), kind, request)
                if self.put_directly(target, item):
                    return tag
            signal = CallSignal(self.pid, dest, self.pid.request(tag), kind, request, trace)
            self.node.delivery.send_signal(self, signal, deadline)
        except BaseException:
            self.call_tag = 0  # no answer will come, because the request was not sent
            raise
        return tag

    def put_directly(self, target: Any, item: System) -> bool:
        """Put a request straight into the mailbox of a process that has the same ``sched``.

        If the result is False, the caller must send the request as a signal instead.
        """
        if not target.alive:
            return False
        target.append(item)
        return True

    def expect_reply(self, dest: Pid | At) -> int:
        """Begin a call to another node whose request a third process sends; return its tag.

        ``reply`` will hold the answer, or the failure if the session with that node ends.
        """
        self.node.connections.sessions.of(self, dest.node)
        tag = next(self.node.numbers)
        self.reply, self.call_tag, self.call_to = NO_REPLY, tag, (tag, dest)
        return tag

    def detach_call(self, expect: Callable[[Ref], None]) -> None:
        """Stop waiting for the answer to the open call, so that it arrives as a ``Response``.

        ``expect(ref)`` must enter a ``CallRequest`` among the monitors.
        """
        with self.owned:
            tag, self.call_tag = self.call_tag or next(self.node.numbers), 0
            expect(self.pid.request(tag))
            early, self.reply = self.reply, None
            if early is not None:
                self.take_reply(tag, *early)

    @property
    def is_calling(self) -> bool:
        """True from a call until its answer is read, as a signal handler may find it.

        The fields are read without the lock, so their order matters. Hot paths inline this check.
        """
        return bool(self.call_tag) or self.is_taking_reply or self.reply is not None

    @property
    def callee(self) -> Pid | At | None:
        called = self.call_to
        return called[1] if called is not None and called[0] == self.call_tag else None

    # Methods that a behaviour's loop calls on its own process.

    def begin_callback(self) -> None:
        """Restart the stall timer for a new callback, because one message may trigger several."""
        self.timing = None
        self.is_busy = True

    def take_call(self, from_: From | None) -> None:
        """Record the call that is being handled, so that it fails if this process dies."""
        self.handling = from_

    def release_call(self) -> None:
        """Forget the call that is being handled, for example after forwarding it."""
        self.handling = None

    def defer_call(self, from_: From) -> None:
        """Record a call to be answered later, so that it fails if this process dies first."""
        caller = self.node.procs.get(from_.pid)
        if caller is None or caller.awaits(from_.tag):
            # Read the attribute only once, because another thread may kill the process and set the
            # attribute to None.
            deferred = self.deferred
            if deferred is None:
                self.deferred = deferred = {}
            deferred[from_.ref] = from_
        self.handling = None

    # Transitions; all are called by the owner.

    def raise_dead(self) -> NoReturn:
        raise ProcessExit(self.reason)

    def append(self, item: Any) -> None:
        if self.answers is not None:
            if self.mailbox:
                self.answers.unread += 1
            else:
                self.answers = None  # the backlog is gone
        self.mailbox.append(item)
        if self.waiting >= ANY:
            self.wake()

    def note_own_item(self, item: Any) -> None:
        """Note that the process sends an item to itself, for a behaviour that has lost a lease.

        The list is kept by the limit, because no fast path bypasses that.
        """
        if self.limit is not None and (items := self.limit.own_items) is not None:
            items.append(item)

    def put_first(self, items: Reversible[Any]) -> None:
        """Put items in front of all others, regardless of a limit. Called by the process."""
        with self.owned:
            if self.answers is not None and self.answers.would_miss(items):
                self.answers = None
            self.mailbox.extendleft(reversed(items))
            self.taken += 1

    def put_back(self, item: Any, older: list[Any]) -> None:
        """Return a taken item behind the ``older`` ones that are left, regardless of a limit."""
        with self.owned:
            index = 0
            for one in older:
                if index < len(self.mailbox) and self.mailbox[index] is one:
                    index += 1
            self.answers = None
            self.mailbox.insert(index, item)
            self.taken += 1

    def extend(self, items: list[Any]) -> None:
        if self.alive:
            if not self.mailbox:
                self.answers = None
            elif (answers := self.answers) is not None:
                answers.unread += len(items)
            self.mailbox.extend(items)
            if self.waiting >= ANY:
                self.wake()

    def apply(self, signal: Internal) -> Effects:
        """Apply one signal and return the signals that must be sent because of it."""
        if self.os_process is not None:
            self.os_process.notice(signal)
        if not self.alive:
            if (work := self.ending.work) is None:
                return absent(signal, NOPROC)
            if type(signal) not in _LINGERING_SIGNALS:
                return self._apply_lingering(signal, work)
        return _HANDLERS[type(signal)](self, signal)

    def _apply_lingering(self, signal: Internal, work: LingeringWork) -> Effects:
        """Apply a signal to a lingering process if it affects the lingering, else reject it."""
        match signal:
            case WorkOver():
                return None if work else self.announce()
            case ReplySignal(ref=ref):
                return self.announce() if work.discard(ref.number) else None
            case ExitSignal(reason=reason, link=False) if is_word(reason, KILL):
                innermost = self.term
                for term in innermost.held_by(self) if innermost is not None else ():
                    self.node.kernel.post(None, term.kill)
                if self.ending.phase == "spared":
                    self.ending = Ending("lingering", self.ending.reason, work)
                    work.begin_grace()
                return None
            case _:
                return absent(signal, NOPROC)

    def _on_message(self, signal: Message) -> Effects:
        ref = signal.dest
        if type(ref) is not Ref:
            self.append(signal.body)
        elif (aliases := self.aliases) and (alias := aliases.get(ref)):
            self.append(signal.body)
            if alias.mode in ("reply", "reply_demonitor"):
                aliases.pop(ref, None)
            if alias.mode == "reply_demonitor" and self.monitors and ref in self.monitors:
                return [DemonitorSignal(self.pid, self.monitors.pop(ref).target, ref)]
        return None

    def _on_link(self, signal: LinkSignal) -> None:
        if self.unlinking and signal.sender in self.unlinking:
            return  # sent before our unlink arrived, which removes the link again
        if self.links is None:
            self.links = {}
        self.links[signal.sender] = None

    def _on_unlink(self, signal: UnlinkSignal) -> Effects:
        if self.links is not None:
            self.links.pop(signal.sender, None)
        return [UnlinkAckSignal(self.pid, signal.sender, signal.id)]

    def _on_unlink_ack(self, signal: UnlinkAckSignal) -> None:
        if self.unlinking and self.unlinking.get(signal.sender) == signal.id:
            del self.unlinking[signal.sender]

    def _on_exit(self, signal: ExitSignal) -> Effects:
        reason, sender = signal.reason, signal.sender
        if signal.link:
            if self.links is None or sender not in self.links:
                return None
            if self.start_exits and sender in self.start_exits:
                self.start_exits[sender] = signal
                return None
            del self.links[sender]
        elif is_word(reason, KILL):
            return self.die(KILLED, is_kill=True)
        if self._traps(sender):
            item: Any = Exit(sender, reason)
            if (innermost := self.term) is not None and not signal.link:
                for term in innermost.held_by(self):
                    item = term.trapped(item)
            self._append_exit(sender, item)
            return None
        if is_word(reason, NORMAL) and (signal.link or sender != self.pid):
            return None
        return self.die(reason, is_by_signal=True)

    def _append_exit(self, sender: Pid, item: Any) -> None:
        if self.term is not None and (server := self.server) is not None:
            server.prepare_exit(sender)
        self.append(item)

    def _on_overflowed(self, signal: Overflowed) -> Effects:
        # Treat this as a kill, so that ``orphan_grace`` limits how long the process lingers. Its
        # supervisor might otherwise wait forever.
        return self.die(signal.reason, is_kill=True)

    def shut_down(self, sender: Pid, seconds: float | None) -> None:
        """Ask the process to end with "shutdown" after its callback. Any thread may call this."""
        self.submit(Leave(sender, self.pid, SHUTDOWN, seconds))

    def _on_leave(self, signal: Leave) -> Effects:
        if self.ending is NOT_ENDING:
            self.ending = Ending("asked")
        if signal.seconds is not None:
            self.leave_by = self.node.clock.now() + signal.seconds
        if self.term is not None:
            self.node.interruptions.watch_asked(self, signal.sender, signal.seconds)
        effects = behaviour_of(self).begin_shutdown(signal)
        if effects is None and self._traps(signal.sender):
            self._append_exit(signal.sender, Exit(signal.sender, signal.reason))
        elif effects is None:
            self._note_waiting_calls()
            if self.may_leave_in(self.waiting) if self.waiting else not self.is_under_way():
                return self.die(signal.reason)
            self.ending = msgspec.structs.replace(self.ending, reason=signal.reason)
            self.interrupt_wait()
        self.node.deadlocks.watch(self.pid, signal.sender, signal.seconds)
        return effects

    def _on_cut_short(self, _signal: CutShort) -> Effects:
        if self.waiting in (RUNNING, ANY):
            return None  # the wait has ended meanwhile
        if self.ending.reason is not None and self.ending.phase != "overdue":
            return self.die(self.ending.reason)
        self.ending = Ending("overdue", SHUTDOWN)
        self.wake()
        return None

    def is_under_way(self) -> bool:
        """Return whether a body that does not wait is in code that a shutdown lets finish."""
        return self.runs_elsewhere()

    def may_leave_in(self, mode: int) -> bool:
        """Return whether a shutdown ends the process in a wait of this kind.

        A plain function ends in any wait. A callback goes on while it waits for an answer, and ends
        in ``sleep`` and ``receive``. It goes on there, too, if that would lose a call with
        ``wait=True``, which cannot be sent to a successor once a callback has seen it. A task with
        a stop signal counts as a callback, because it decides by itself when its job is done.
        """
        if self.ending.phase == "overdue":
            return True
        if (child := self.os_process) is not None and child.stop_signal is not None:
            return not self.is_for_answer(mode)
        if self.server is None or mode == ANY:
            return True
        if self.node.stopping.caller is self:  # it waits until its node has stopped
            return True
        self._note_waiting_calls()
        return not (self.ending.phase == "answering" or self.is_for_answer(mode))

    def is_for_answer(self, mode: int) -> bool:
        """Return whether a wait of this kind is for a reply, a task or work on another thread."""
        return mode == REPLY or (mode == RECEIVE and self.awaited is not None)

    def _note_waiting_calls(self) -> None:
        if any(one.tag < 0 for one in self.taken_calls()):
            # Take the lock, because the process's own thread also calls this method, and another
            # thread may be killing the process at the same time.
            with self.owned:
                if self.alive:
                    self.ending = Ending("answering", self.ending.reason)

    def taken_calls(self) -> list[From]:
        """Return the calls that have left the mailbox and have no answer yet."""
        return [one for one in (self.handling, *list((self.deferred or {}).values())) if one]

    def interrupt_wait(self) -> None:
        """Interrupt a wait outside otpy, such as on a socket, if the executor can."""

    def leave(self, mode: int = ANY) -> None:
        """Terminate if the supervisor has asked for it, and a wait of this kind allows it.

        The body calls this before it waits, and between two callbacks.
        """
        if self.ending.reason is None or not self.may_leave_in(mode):
            return
        with self.owned:
            reason = self.ending.reason
            if self.ending.phase == "overdue":  # only the callback ends, and ``terminate`` follows
                self.ending = Ending("asked")
                if mode == ANY:
                    return
                raise ProcessExit(reason)
            effects = self.die(reason)
        self.node.delivery.emit(effects)
        self.raise_dead()

    def _traps(self, sender: Pid) -> bool:
        server = self.server
        return self.trap_exit or (server is not None and server.ends_in_order(sender))

    def _on_monitor(self, signal: MonitorSignal) -> None:
        if self.monitored_by is None:
            self.monitored_by = {}
        self.monitored_by[signal.ref] = (signal.sender, type(signal.dest) is At)

    def _on_demonitor(self, signal: DemonitorSignal) -> None:
        if self.monitored_by is not None:
            holder = self.monitored_by.get(signal.ref)
            if holder is not None and holder[0] == signal.sender:
                del self.monitored_by[signal.ref]

    def _on_down(self, signal: DownSignal) -> None:
        monitor = self.monitors.pop(signal.ref, None) if self.monitors else None
        if monitor is None:
            return
        if type(monitor) is SpawnRequest:
            monitor.reply(self, signal.ref, False, signal.reason)
            return
        if type(monitor) is CallRequest:
            self.append(Response(signal.ref, False, ("nodedown", monitor.target.node)))
            return
        if self.aliases is not None:
            alias = self.aliases.get(signal.ref)
            if alias is not None and alias.mode != "explicit_unalias":
                del self.aliases[signal.ref]
        self.append(Down(signal.ref, monitor.target, signal.reason, monitor.tag))

    def _on_spawned(self, signal: SpawnedSignal) -> None:
        ref, pid = signal.ref, signal.pid
        request = self.monitors.pop(ref, None) if self.monitors else None
        if type(request) is not SpawnRequest or self.monitors is None:
            return
        if pid is None:
            request.reply(self, ref, False, signal.reason)
            return
        if request.link:
            if self.links is None:
                self.links = {}
            self.links[pid] = None
        if request.monitor:
            self.monitors[ref] = Monitor(pid, None)
        request.reply(self, ref, True, pid)

    def _on_request(self, signal: CallSignal | CastSignal) -> None:
        self.append(self.item_of(signal))

    def item_of(self, signal: Message | CallSignal | CastSignal) -> Any:
        if isinstance(signal, Message):
            return signal.body
        request = signal.request
        trace = None if signal.trace is None else Trace(signal.trace, self.node.clock.now())
        if isinstance(signal, CastSignal):
            own = signal.sender == self.pid
            return Cast(request, own) if trace is None else TracedCast(request, own, trace=trace)
        from_ = From(signal.sender, signal.ref.number, self.pid)
        if signal.kind != "call":
            return System(from_, signal.kind, request)
        return Call(from_, request) if trace is None else TracedCall(from_, request, trace)

    def _on_reply(self, signal: ReplySignal) -> None:
        self.take_reply(signal.ref.number, signal.ok, signal.value)

    def take_reply(self, tag: int, ok: bool, value: Any) -> None:
        """Store the answer to a call of this process, or drop it if it is no longer wanted."""
        if self.call_tag == tag:
            reply = (ok, value)  # first, because making a tuple may run destructors
            self.is_taking_reply = True
            self.call_tag = 0
            self.reply = reply
            self.is_taking_reply = False
            if self.waiting:
                self.wake()
        elif self.suspended_calls and tag in self.suspended_calls:
            self.suspended_calls.pop(tag).reply = (ok, value)
        elif self.monitors:
            ref = self.pid.request(tag)
            if type(self.monitors.get(ref)) is CallRequest:
                del self.monitors[ref]
                self.append(Response(ref, ok, value))

    def awaits(self, tag: int) -> bool:
        """Return whether this process still wants the answer to its call ``tag``."""
        if self.call_tag == tag or (self.suspended_calls and tag in self.suspended_calls):
            return True
        monitors = self.monitors  # read once, because a death on another thread sets it to None
        return monitors is not None and self.pid.request(tag) in monitors

    def still_wants(self, signal: Signal) -> bool:
        """Return whether the link, monitor, call or spawn request of a signal still exists."""
        if type(signal) is CallSignal and self.call_tag == signal.ref.number:
            return True  # the usual case, which needs no lock
        with self.owned:
            match signal:
                case LinkSignal():
                    return self.links is not None and signal.dest in self.links
                case MonitorSignal() | SpawnSignal():
                    return self.monitors is not None and signal.ref in self.monitors
                case CallSignal():
                    return self.awaits(signal.ref.number)
                case _:
                    return True

    def _on_cancel(self, signal: CancelCallSignal) -> None:
        owed = None if self.deferred is None else self.deferred.pop(signal.ref, None)
        if owed is None and self.cancelled is not None:
            self.cancelled.add(signal.ref)

    def _on_node_gone(self, signal: NodeGone) -> Effects:
        peer = signal.peer
        self.node.connections.sessions.mark_notified(self, peer, signal.number)
        effects: list[Signal] = []
        for pid in [pid for pid in self.links or () if pid.node == peer]:
            effects += self._on_exit(ExitSignal(pid, self.pid, NOCONNECTION, True)) or ()
        if not self.alive:
            return effects
        for pid in [pid for pid in self.unlinking or () if pid.node == peer]:
            del self.unlinking[pid]  # type: ignore[union-attr]  # not None: it had items
        for ref in [ref for ref, held in (self.monitors or {}).items() if held.target.node == peer]:
            self._on_down(DownSignal(self.pid, ref, NOCONNECTION))
        for ref in [ref for ref, by in (self.monitored_by or {}).items() if by[0].node == peer]:
            del self.monitored_by[ref]  # type: ignore[union-attr]  # not None: it had items
        # ``call_to`` stays set after an answer; ``take_reply`` checks that the call still waits.
        suspended = list((self.suspended_calls or {}).values())
        for called in (self.call_to, *(call.to for call in suspended)):
            if called is not None and called[1].node == peer:
                self.take_reply(called[0], False, ("nodedown", peer))
        return effects

    @uninterrupted
    def die(self, reason: Any, is_kill: bool = False, is_by_signal: bool = False) -> Effects:
        """Mark the process as dead and return the signals that follow.

        The body may still run. A second call does nothing. After a kill, no supervisor limits the
        time for which the process lingers, so ``orphan_grace`` begins at once. ``is_by_signal``
        means that an exit signal other than a kill ends the process, as through a link.
        """
        if not self.alive:
            return None
        self.reason = reason
        self.may_send = self.has_left_block
        self.alive = False
        if self.mailbox or self.held:
            # An isolated process appears to exit by itself when its OS process is killed.
            may_be_killed = is_kill or is_by_signal or self.os_process is not None
            self.node.counts.count_dropped(self, may_be_killed)
        if self.node.deadline.has_begun:
            self.node.deadline.lost_casts.note_end(self)
        server = self.server
        effects: list[Signal] = [] if server is None else server.last_signals()
        lingers = linger(self, effects, is_kill)
        may_outlive_term = lingers or self.term is not None or self.part_of is not None
        if may_outlive_term and runs_code(self):
            self.node.old_terms.watch_dead(self)
        if lingers:
            stopper = None if (term := self.term) is None else term.stopper_of(self)
            self.handling = None if stopper is not None else self.handling
            self._fail_calls(reason, effects)
            self.handling = stopper
        else:
            effects += self.announce()
        self.call_tag = 0
        if self.limit is not None:
            self.limit.close()
        self.abandon()
        return effects

    @uninterrupted
    def announce(self) -> list[Signal]:
        """Release the names, then return the signals that announce the death."""
        self.ending = ENDED if self.ending.reason is None else Ending("ended", self.ending.reason)
        effects: list[Signal] = []
        reason, pid = self.reason, self.pid
        self.node.clean_up(self)
        if (term := self.term) is not None:
            term.remove(self)
        for listener in list(self.node.end_listeners.values()):
            effects.extend(listener(pid))
        self._fail_calls(reason, effects)
        if self.links:
            for peer in self.links:
                effects.append(ExitSignal(pid, peer, reason, True))
        if self.unlinking:  # killed in ``unlink``, the process may not have sent its signal
            effects.extend(ExitSignal(pid, peer, reason, True) for peer in self.unlinking)
        if self.monitored_by:
            effects.extend(
                DownSignal(holder, ref, reason, pid)
                for ref, (holder, _) in self.monitored_by.items()
            )
        if self.monitors:
            effects.extend(
                monitor.cancel_signal(pid, ref) for ref, monitor in self.monitors.items()
            )
        self.links = self.unlinking = self.monitored_by = self.monitors = self.aliases = None
        return effects

    def forget_body(self) -> None:
        """Drop the references to the code and the state of a process whose body is over."""
        server = self.server
        self.server = self.fn = None
        self.args = ()
        self.dictionary = self.own_cast = None
        if (term := self.term) is not None:
            term.code_is_over(self, server)

    def _fail_calls(self, reason: Any, effects: list[Signal]) -> None:
        if not (self.mailbox or self.held or self.deferred) and self.handling is None:
            return
        waiting = self.taken_calls()
        mailbox, self.mailbox = self.mailbox, deque()
        if self.held:
            mailbox.extendleft(reversed(self.held))
        self.held = self.answers = None
        queued: list[From] = []
        if mailbox:
            items = list(mailbox)  # a thread may still take items that await no answer
            queued = [item.from_ for item in items if issubclass(type(item), (Call, System))]
            self.node.disposal.free(mailbox)
        self.handling = self.deferred = None
        for from_ in waiting:
            effects.append(failed_call(from_, reason, self.pid))
        for from_ in queued:
            effects.append(failed_call(from_, unhandled(from_.tag, reason), self.pid))


def is_task(proc: Process) -> "TypeGuard[TaskProcess]":
    return proc.is_task


class Interrupted:
    """Suspends a pending call while code that interrupted its wait makes another call.

    That code is a signal handler or a destructor, which runs as the same process. If the answer to
    the interrupted call arrives meanwhile, or its node is lost, the outcome is kept in ``reply``.
    """

    __slots__ = ("_me", "_tag", "reply", "to")

    def __init__(self, me: Process) -> None:
        self._me = me

    def __enter__(self) -> None:
        me = self._me
        with me.owned:
            self._tag, self.to, self.reply = me.call_tag, me.call_to, me.reply
            if self._tag:  # else there is no call, or its answer has come
                if me.suspended_calls is None:
                    me.suspended_calls = {}
                me.suspended_calls[self._tag] = self
            me.call_tag, me.reply = 0, NO_REPLY

    def __exit__(self, *_: object) -> None:
        me = self._me
        with me.owned:
            if me.suspended_calls:
                me.suspended_calls.pop(self._tag, None)
            me.reply = self.reply
            me.call_tag = self._tag if me.reply is None and me.alive else 0
            me.call_to = self.to
            if me.waiting and me.reply is not None:
                me.wake()  # the answer arrived while the call was suspended


_HANDLERS: dict[type, Callable[[Process, Any], Effects]] = {
    Message: Process._on_message,
    LinkSignal: Process._on_link,
    UnlinkSignal: Process._on_unlink,
    UnlinkAckSignal: Process._on_unlink_ack,
    ExitSignal: Process._on_exit,
    MonitorSignal: Process._on_monitor,
    DemonitorSignal: Process._on_demonitor,
    DownSignal: Process._on_down,
    CallSignal: Process._on_request,
    CastSignal: Process._on_request,
    SpawnedSignal: Process._on_spawned,
    ReplySignal: Process._on_reply,
    CancelCallSignal: Process._on_cancel,
    NodeGone: Process._on_node_gone,
    Leave: Process._on_leave,
    CutShort: Process._on_cut_short,
    Overflowed: Process._on_overflowed,
}
# The signals that a lingering process still handles: they change which processes its end notifies.
_LINGERING_SIGNALS = frozenset(
    (MonitorSignal, DemonitorSignal, LinkSignal, UnlinkSignal, UnlinkAckSignal, NodeGone)
)
