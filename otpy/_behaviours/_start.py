"""The start of a behaviour: its process, its name, and the result of ``init``."""

from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn

from otpy import process
from otpy._behaviours import isolation
from otpy._behaviours._callback_module import CallbackModule, instance_of, name_of
from otpy._behaviours._causes import taken_cause
from otpy._behaviours._definitions import check_save_state, check_start
from otpy._behaviours._ends import program
from otpy._behaviours._ends.servers import Unsupervised
from otpy._behaviours._loop import BehaviourLoop
from otpy._behaviours._server_loop import Loop
from otpy._behaviours._singleton.holders import starter_pid
from otpy._behaviours._singleton.ticks import check_ticks
from otpy._behaviours.results import UNSET, Ignore
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime._replies import REPLY_TIMED_OUT, await_reply, forget_call
from otpy._runtime._watch.debugger import postponed
from otpy._runtime.arguments import check_timeout
from otpy._runtime.limits import LimitOptions, limit_own
from otpy._runtime.names import where
from otpy._runtime.process_state import NO_REPLY, From, Interrupted, Process
from otpy._runtime.spawning import launch
from otpy._runtime.waiting import Awaiting, receive_answer, take_answer
from otpy.terms.errors import (
    AlreadyStarted,
    BadArgument,
    Ignored,
    NameTaken,
    NotAName,
    ProcessExit,
    StartError,
    StartExit,
)
from otpy.terms.messages import Down, Exit
from otpy.terms.names import At, Global, Via, check_via
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NORMAL, is_word, start_failure
from otpy.terms.signals import ExitSignal
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds

if TYPE_CHECKING:
    from otpy.gen_server import GenServer


KILL_TIMEOUT = 1.0  # seconds that a start waits for the end of a process that it has killed
# The key of a function in a starter's dictionary, which may make another loop for the new process.
LOOP_MAKER = "$loop_maker"


def start_and_wait(
    me: Process,
    how: str,
    loop: type[BehaviourLoop],
    module: type[CallbackModule],
    arg: Any,
    name: Any,
    timeout: float | None,
    limit: LimitOptions | None = None,
) -> tuple[Pid, Ref | None]:
    """Start a process and wait for its ``init``; raises as ``gen_server.start_link``."""
    check_timeout(timeout)
    if me.call_tag or me.is_taking_reply or me.reply is not None:
        with Interrupted(me):
            return start_and_wait(me, how, loop, module, arg, name, timeout, limit)
    proc, ref = begin_start(me, how, loop, module, arg, name, limit, timeout)
    try:
        ok, value = await_reply(me, timeout, lambda: None, postponed)
        early_exit = _stop_holding_exit(me, proc.pid) if ok else None
    except BaseException:  # such as KeyboardInterrupt
        forget_call(me, lambda: None)
        call_off(me, how, proc.pid, ref)
        raise
    if not ok:
        start_failed(how, proc.pid, ref, value, timeout)
    me.cause = None  # a supervisor has started although one of its children has to try again
    if early_exit is not None:
        me.submit(early_exit)
    return proc.pid, ref


def _survives_failure(me: Process, how: str) -> bool:
    """Return whether a failed start spares a caller that the link would end.

    A prompt, a notebook or a test goes on after the exception, so its earlier trees must, too.
    """
    return how == "start_link" and me.fn is None and me.server is None and not me.trap_exit


def _attach_and_hold_exit(me: Process, loop: BehaviourLoop, proc: Process) -> None:
    loop.attach(proc)
    with me.owned:
        # A process whose name was taken has left an entry, but has never been linked.
        held = dict(x for x in (me.start_exits or {}).items() if x[0] in (me.links or ()))
        me.start_exits = {**held, proc.pid: None}


def _stop_holding_exit(me: Process, pid: Pid) -> ExitSignal | None:
    if not me.start_exits:
        return None
    with me.owned:
        return me.start_exits.pop(pid, None)


def _check_new_name(name: Any) -> None:
    if isinstance(name, At) or not isinstance(name, (str, type, Global, Via)):
        raise NotAName(
            f"name={shown(name)}; expected None, a str, a class, Global(...) or Via(...)"
        )
    if isinstance(name, Via):
        check_via(name)
        if not getattr(name.module, "waits", True):
            # Look the name up only so that an invalid name raises in the caller, as in OTP.
            name.module.whereis_name(name.key)


def begin_start(
    me: Process,
    how: str,
    loop: type[BehaviourLoop],
    module: type[CallbackModule],
    arg: Any,
    name: Any,
    limit: LimitOptions | None,
    timeout: float | None = None,
) -> tuple[Process, Ref | None]:
    """Start a process, which then answers ``me`` with the result of ``init``.

    ``how``: "start", "start_link" or "start_monitor". ``name=UNSET`` overrides the class's name.
    ``timeout`` is the time for which ``me`` will wait.
    """
    name = None if name is UNSET else name_of(module, arg, name)
    if name is not None:
        _check_new_name(name)
    if me.node.state != "running":
        me.node.check()
    tag = next(me.node.numbers)
    local = name if isinstance(name, (str, type)) else None
    starter = From(me.pid, tag, me.pid)
    link = how == "start_link"
    parent = me.pid if link else None
    maker = me.dictionary.get(LOOP_MAKER) if me.dictionary else None
    kind = module._otpy_kind
    if maker is None and hasattr(module, "save_state"):
        check_save_state(module)
    if getattr(module, "_otpy_every", None) is not None:
        check_ticks(me.node, module, name, me.term if link else None)
    made: BehaviourLoop
    if module._otpy_isolation is None or me.node.simulated:
        arguments = (instance_of(module), arg, parent, starter, None if local else name)
        made = (maker and maker(*arguments)) or loop(*arguments)
        kind = "async" if made.is_async else kind
    else:
        check_start(module)
        kind, isolated = "thread", isolation.servers().IsolatedLoop
        made = isolated(module, arg, parent, starter, None if local else name, timeout)
    made.as_child = me.server.starting_child if isinstance(me.server, BehaviourLoop) else None
    if not (hook := me.node.own(Unsupervised)).is_added and not made.is_internal:
        hook.add(me.node)
    # Only a task needs the function: one without it is code that was a process for a while.
    fn = made.module.init if made.is_async else None
    attach = partial(_attach_and_hold_exit, me, made) if _survives_failure(me, how) else made.attach
    me.reply = NO_REPLY
    me.call_tag = tag
    try:
        while True:
            try:
                return launch(
                    me,
                    kind,
                    fn,
                    server=made,
                    link=link,
                    monitor=how == "start_monitor",
                    name=local,
                    attach=attach,
                    limit=limit,
                )
            except NameTaken:
                holder = me.node.names.whereis(local)
                if holder is not None:  # else the name has been released meanwhile
                    raise AlreadyStarted(holder) from None
    except BaseException:
        forget_call(me, lambda: None)  # a process that ``launch`` has ended may have answered
        raise


def call_off(me: Process, how: str, pid: Pid, ref: Ref | None) -> None:
    """Undo a start that ``me`` no longer waits for and kill its process, unless ``me`` is dead."""
    if me.alive:
        _part(how, pid, ref)
        process.exit(pid, "kill")


def _part(how: str, pid: Pid, ref: Ref | None) -> None:
    """Remove the link and the monitor of a start, with their messages in the mailbox."""
    if how == "start_link":
        process.unlink(pid)
        _stop_holding_exit(current(), pid)
        take_answer(current(), (pid,), (Exit,))  # as in OTP 26, the caller gets no ``Exit``
    if ref is not None:
        process.demonitor(ref, flush=True)  # the caller has no ``ref`` to match a ``Down``


def start_failed(
    how: str, pid: Pid, ref: Ref | None, value: Any, timeout: float | None
) -> NoReturn:
    _part(how, pid, ref)
    if value is REPLY_TIMED_OUT:
        process.exit(pid, "kill")
        await_end(pid, KILL_TIMEOUT)  # until then it may still have its name
        raise StartError("timeout", f"init took longer than {timeout} seconds")
    match value:
        case Ignore():
            raise Ignored()
        case (str("already_started"), Pid() as holder):
            raise AlreadyStarted(holder)
        case _:
            is_spared = _survives_failure(current(), how) and not is_word(value, NORMAL)
            kind = StartExit if is_spared else StartError
            raise kind(value, start_failure(value)) from taken_cause(value)


def await_end(pid: Pid, seconds: float) -> None:
    ref = process.monitor(pid)
    with Awaiting(current(), [ref]):
        down = receive_answer((ref,), (Down,), seconds)
    if down is None:
        process.demonitor(ref, flush=True)


def enter_loop(
    module: "type[GenServer[Any]]",
    state: Any,
    *,
    name: Any = None,
    timeout: Seconds | None = None,
    continue_: Any = UNSET,
) -> NoReturn:
    """Turn the current process into a server of the class ``module``, with the given state.

    The function does not call ``init``, and never returns. If you pass a ``name``, the process must
    already have that name. Otherwise it exits with "process_not_registered",
    "process_not_registered_globally" or ``("process_not_registered_via", module)``, depending on
    the kind of name.

    Raises ``BadArgument`` if the class is an async server and the caller is not a coroutine. In
    OTP, this is ``gen_server:enter_loop/3-5``.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("gen_server.enter_loop")
    check_not_async(module, "aio.enter_loop")
    loop = entered_server(me, module, state, name, timeout)
    if continue_ is not UNSET:
        loop.go_on(continue_)
    me.serve(loop)
    me.raise_dead()


def check_not_async(module: object, instead: str) -> None:
    """Raise ``BadArgument`` for a class with async callbacks; its text recommends ``instead``."""
    if getattr(module, "_otpy_is_async", False):
        raise BadArgument(
            f"enter_loop({shown(module)}): it has async callbacks; use await {instead}"
        )


def entered_server(
    me: Process, module: "type[GenServer[Any]]", state: Any, name: Any, timeout: float | None
) -> Loop:
    from otpy.gen_server import GenServer

    if not (isinstance(module, type) and issubclass(module, GenServer)):
        raise BadArgument(f"enter_loop({shown(module)}): expected a GenServer class")
    check_timeout(timeout)
    loop = entered(me, module._otpy_loop, module, name)
    loop.state = state
    loop.idle_timeout = timeout
    return loop


def entered[L: BehaviourLoop](
    me: Process, loop: type[L], module: type[CallbackModule], name: Any
) -> L:
    """Check the name and return the loop that ``me`` enters; it has no state yet."""
    _check_name(me, name)
    made = loop(instance_of(module), None, starter_pid(me), None, name)
    made.proc = me
    me.server = made
    made.begin_work()
    if module._otpy_limit is not None:
        limit_own(me, module._otpy_limit)
    return made


def _check_name(me: Process, name: Any) -> None:
    if name is None or where(me, name) == me.pid:
        return
    if isinstance(name, Global):
        raise ProcessExit("process_not_registered_globally")
    if isinstance(name, Via):
        raise ProcessExit(("process_not_registered_via", name.module))
    raise ProcessExit("process_not_registered")


# The hooks are registered at import, so that the program's own exit functions run before them. This
# must follow the import of ``isolation``, whose exit function ends the isolated servers.
program.register()
