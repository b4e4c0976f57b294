"""Starting processes: ``spawn`` on this node, ``spawn_request`` on any node, without waiting."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Literal, overload

from otpy._runtime._current import current
from otpy._runtime._ending.origins import pass_on_terms
from otpy._runtime.arguments import check_flag, check_function, checked_node
from otpy._runtime.limits import LimitOptions, Overflow, limit_of, limit_options
from otpy._runtime.process_state import LoopInterface, Monitor, Process, SpawnRequest
from otpy._runtime.threads import ThreadProcess
from otpy._runtime.traces import TRACING, start
from otpy.terms.awaitables import is_coroutine_function
from otpy.terms.errors import BadArgument, ProcessExit, StartError
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL
from otpy.terms.signals import ExitSignal, SpawnedSignal, SpawnSignal
from otpy.terms.texts import shown
from otpy.terms.values import CalledForEffect

if TYPE_CHECKING:
    from otpy._runtime.node import Node

ReplyMode = Literal["yes", "no", "error_only", "success_only"]
REPLIES: dict[ReplyMode, tuple[bool, ...]] = {
    "yes": (True, False),
    "no": (),
    "error_only": (False,),
    "success_only": (True,),
}
SYSTEM_LIMIT = "system_limit"  # the reason if there was no thread for a process
SPAWNER = "spawn"  # the name in the address of a spawn signal


def kind_of(fn: Callable[..., Any], green: bool) -> str:
    check_flag("green", green)
    return "async" if is_coroutine_function(fn) else "green" if green else "thread"


@overload
def spawn(
    fn: Callable[..., Any],
    *args: Any,
    link: bool = ...,
    monitor: Literal[False] = ...,
    green: bool = ...,
    name: str | type | None = ...,
    max_queue: int | None = ...,
    overflow: Overflow | None = ...,
) -> Pid: ...
@overload
def spawn(
    fn: Callable[..., Any],
    *args: Any,
    link: bool = ...,
    monitor: Literal[True],
    green: bool = ...,
    name: str | type | None = ...,
    max_queue: int | None = ...,
    overflow: Overflow | None = ...,
) -> tuple[Pid, Ref]: ...
def spawn(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    link: bool = False,
    monitor: bool = False,
    green: bool = False,
    name: str | type | None = None,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid | tuple[Pid, Ref]:
    """Start a process that runs ``fn(*args)``, and return its pid.

    The process gets its own thread, unless you pass ``green=True``. If ``fn`` is async, the process
    is an asyncio task.

    ``link=True`` links the new process to yours. With ``monitor=True``, you monitor the new
    process, and the result is a pair of the pid and the monitor's reference. ``name`` registers a
    local name. ``max_queue`` and ``overflow`` limit the mailbox, as ``process.limit_mailbox``
    describes.
    """
    check_function("spawn", fn)
    check_flag("link", link)
    check_flag("monitor", monitor)
    me = current()
    kind, limit = kind_of(fn, green), limit_options(max_queue, overflow)
    proc, ref = launch(me, kind, fn, args, link=link, monitor=monitor, name=name, limit=limit)
    return proc.pid if ref is None else (proc.pid, ref)


def launch(
    me: Process,
    kind: str,
    fn: Callable[..., Any] | None,
    args: tuple[Any, ...] = (),
    *,
    server: LoopInterface | None = None,
    link: bool = False,
    monitor: bool = False,
    name: object = None,
    attach: Callable[[Process], None] | None = None,
    limit: LimitOptions | None = None,
) -> tuple[Process, Ref | None]:
    """Create and start a process; link, monitor and ``attach(proc)`` are done before it runs.

    They are done before other processes can find it, too, so that even an early kill notifies its
    links and monitors. Raises ``NameTaken``, and ``StartError("system_limit")`` if there is no
    thread for it.
    """
    node = me.node
    if limit is not None:
        node.delivery.remote_limits.announce(me, limit)
    proc = node.unlisted(kind, fn, args, server)
    if limit is not None:
        limit_of(proc).set(limit)
    if attach is not None:
        attach(proc)
    pid = proc.pid
    proc.ancestors = (me.name or me.pid, *me.ancestors[:8])
    ref = None
    if link:
        proc.links = {me.pid: None}
    if monitor:
        ref = node.new_ref(me.pid.number)
        proc.monitored_by = {ref: (me.pid, False)}
    try:
        with me.owned:
            if not me.alive:
                me.raise_dead()
            if name is None:
                node.procs[pid] = proc
            else:
                node.names.enter(name, proc, node.procs)
            if link:
                if me.links is None:
                    me.links = {}
                me.links[pid] = None
                if (term := me.term) is not None:
                    term.admit(me, proc)
            if ref is not None:
                Monitor(pid, None).enter(me, ref)
        if link and node.has_elections:
            pass_on_terms(proc)
        if node.state != "running":  # the stop may have missed the new process
            node.check()
        if TRACING.tracer is None:
            proc.start()
        else:
            start(proc)
    except RuntimeError as error:  # the system has no more threads
        _undo(me, proc, SYSTEM_LIMIT)
        text = f"the process did not start: {error}; with green=True it would need no thread"
        raise StartError(SYSTEM_LIMIT, text) from error
    except BaseException:  # such as KeyboardInterrupt: nobody would ever start the process
        if node.procs.get(pid) is proc:
            _undo(me, proc, KILL)
        raise
    return proc, ref


def _undo(me: Process, proc: Process, reason: Any) -> None:
    """End a process that will not run, without a signal to ``me``, which started it."""
    pid = proc.pid
    with me.owned:
        if me.links:
            me.links.pop(pid, None)
        for ref in list(ref for ref, held in (me.monitors or {}).items() if held.target == pid):
            del me.monitors[ref]  # type: ignore[union-attr]  # not None: it had items
            if me.aliases:
                me.aliases.pop(ref, None)
    _end_unstarted(proc, reason)


def _end_unstarted(proc: Process, reason: Any) -> None:
    proc.submit(ExitSignal(proc.pid, proc.pid, reason, False))
    if isinstance(proc, ThreadProcess) and proc.thread is None:
        proc.end(reason)  # the process never got the thread that would normally call ``end``
    proc.node.orphans.drop(proc.pid)


def spawn_link(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start a process as ``spawn`` does, and link to it atomically."""
    return spawn(fn, *args, link=True, green=green, max_queue=max_queue, overflow=overflow)


def spawn_monitor(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> tuple[Pid, Ref]:
    """Start a process as ``spawn`` does, and monitor it atomically; return its pid and the ref."""
    return spawn(fn, *args, monitor=True, green=green, max_queue=max_queue, overflow=overflow)


def spawn_request(
    fn: CalledForEffect[Callable[..., Any]],
    *args: Any,
    node: str | None = None,
    link: bool = False,
    monitor: bool = False,
    green: bool = False,
    reply_tag: Any = "spawn_reply",
    reply: ReplyMode = "yes",
) -> Ref:
    """Request a process that runs ``fn(*args)``, here or on another node, without waiting.

    ``SpawnReply(ref, ok, what, reply_tag)`` arrives before every signal of the new process:
    ``what`` is the pid, or the reason for the failure ("noconnection"). With ``monitor`` the
    returned reference is also the monitor's. On another node ``fn`` must be a function of a module
    loaded there; otherwise the process ends at once with ("undef", text). Raises ``BadArgument``
    and ``NotSendable``. In Erlang, this is ``erlang:spawn_request``.
    """
    check_function("spawn_request", fn)
    me = current()
    here = me.node
    place = checked_node(node) if node is not None else here.name
    if not (isinstance(reply, str) and reply in REPLIES):
        raise BadArgument(f"reply={shown(reply)}; expected one of {', '.join(REPLIES)}")
    ref = here.new_ref(me.pid.number)
    dest = At(SPAWNER, place)
    kind = kind_of(fn, green)
    replies = REPLIES[reply]
    with me.owned:
        SpawnRequest(dest, reply_tag, link, monitor, replies).enter(me, ref)
    answered = False
    try:
        tracer = TRACING.tracer
        sending = None if tracer is None else tracer.sending(me)
        trace = None if sending is None else sending.to(dest)
        here.delivery.send_signal(
            me, SpawnSignal(me.pid, dest, ref, (fn, args), link, monitor, kind, trace)
        )
        answered = bool(replies or link or monitor)
    finally:
        if not answered:  # it was not sent, or its answer has no effect
            with me.owned:
                (me.monitors or {}).pop(ref, None)
    return ref


def spawn_here(node: "Node", signal: SpawnSignal) -> None:
    """Start a process that another process, on any node, has requested."""
    fn, args = signal.args
    sender = signal.sender
    try:
        proc: Process = node.unlisted(signal.kind, fn, tuple(args))
    except StartError as failed:
        node.delivery.signal(SpawnedSignal(sender, signal.ref, None, failed.reason))
        return
    proc.ancestors = (sender,)
    if signal.link:
        proc.links = {sender: None}
    if signal.monitor:
        proc.monitored_by = {signal.ref: (sender, False)}
    try:
        node.procs[proc.pid] = proc
        if not node.is_here(sender):
            node.connections.sessions.enter(proc, sender.node)
        node.delivery.signal(SpawnedSignal(sender, signal.ref, proc.pid, None))
        start(proc, signal.trace)
    except RuntimeError:  # no more threads: the requester sees the process end
        _end_unstarted(proc, SYSTEM_LIMIT)
    except BaseException:  # such as KeyboardInterrupt: nobody would ever start the process
        if (requester := node.procs.get(sender)) is not None:
            _undo(requester, proc, KILL)
        else:
            _end_unstarted(proc, KILL)
        raise


def undefined(text: str) -> None:
    """The body of a process whose function is not known on its node."""
    raise ProcessExit(("undef", text))
