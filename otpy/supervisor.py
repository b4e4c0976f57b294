"""Start processes under a supervisor, which restarts them when they fail.

Pass your list of children to ``supervisor.start_link``. The supervisor starts them in order, and
stops them in reverse order.

**A supervisor answers no calls while it stops a child.** A child that is waiting for its own
supervisor at that moment, even through other processes, would therefore deadlock. otpy ends such a
child, and logs a warning. If the wait leads through another node, a pool or a thread of your own,
the deadlock lasts for the child's ``shutdown`` time.

**Standbys.** If a child's ``Global`` name is taken, the child waits as a *standby*, and takes over
when the name becomes free. The same holds for a ``Via`` name whose registry has
``scope = "cluster"`` and ``monitor_name``. A child with a name in a ``horde.registry`` waits only
when it is restarted, and its first start fails with "already_started".

- ``supervisor.which_children`` shows the holder of the name in the field ``standby``. A standby
  keeps its pid when it takes over.
- A call to a standby's pid fails with ``("standby", holder)``. Casts and other messages are kept,
  and are handled after ``init``.
- A "transient" standby ends when the holder ends with "normal". No standby takes over while its own
  tree drains or stops.
- A "temporary" child is never a standby. Its start fails with "already_started", and it is not
  restarted if it loses the name.
- Any other child restarts as a standby when it loses the name, even during its start. That restart
  does not count towards ``max_restarts``, and does not affect the child's siblings.
"""

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, TypedDict, get_args

from msgspec.structs import replace

from otpy import gen_server, process
from otpy._behaviours._callback_module import (
    CodeChangeRefused,
    SupervisorClass,
    name_of,
)
from otpy._behaviours._internal_server import as_request, safe_get
from otpy._behaviours._machines.supervision import (
    AutoShutdown,
    Child,
    Pause,
    Restarts,
    Shutdown,
    StartChild,
    Step,
    StopChild,
    Strategy,
    Wait,
    check_intensity,
    wrong_flag,
)
from otpy._behaviours._supervision.children import (
    LOST_TERM_PAUSE,
    MANY_CHILDREN,
    TRIED_AGAIN,
    ChildCount,
    ChildInfo,
    StartCrash,
    accepted,
    ask,
    become_supervisor,
    child_info,
    ended_badly,
    note_failed_restart,
    note_sibling,
    note_stopped,
    note_surrender,
    progress,
    report,
    report_stopped,
    start_or_stand_by,
    start_result,
    stop_children,
)
from otpy._behaviours._supervision.children import start as start_child_process
from otpy._behaviours._supervision.dropped_casts import DroppedCasts
from otpy._behaviours._supervision.pauses import begin_pause, draw_for, forget_failures
from otpy._behaviours._supervision.server import SupervisorServer
from otpy._behaviours._supervision.stop_limits import StopLimits
from otpy._behaviours.child_spec import ChildSpec, check, child_spec, keyed, of_class
from otpy._behaviours.results import Ignore, Ok, Reply, Stop
from otpy._runtime import waiting
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime._ending.leftovers import note_threads_of_start
from otpy._runtime._ending.term import has_lost_term
from otpy._runtime.arguments import check_flag
from otpy.process import Dest, monotonic_time
from otpy.terms._nesting import check_depth
from otpy.terms.backoff import backoff_of
from otpy.terms.data_class import DataClass
from otpy.terms.defaults import AUTO_SHUTDOWN, MAX_RESTARTS, MAX_SECONDS
from otpy.terms.errors import BadArgument, BadChildSpec, BadFlags
from otpy.terms.messages import Down, Exit
from otpy.terms.names import Global, Via
from otpy.terms.patterns import Asking, guarded
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILLED, NOPROC, SHUTDOWN, is_word
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_hashable

EXIT_TIMEOUT = 1.0  # seconds to wait for the exit signal of a child that has just ended
STRATEGIES: tuple[str, ...] = get_args(Strategy)
AUTO: tuple[str, ...] = get_args(AutoShutdown)


class Flags(DataClass, frozen=True):
    """The checked children and flags that ``supervisor.init`` returns."""

    children: tuple[ChildSpec, ...]
    strategy: Strategy
    max_restarts: int
    max_seconds: float
    auto_shutdown: AutoShutdown


class FlagOptions(TypedDict, total=False):
    strategy: Strategy | None
    max_restarts: int
    max_seconds: Seconds
    auto_shutdown: AutoShutdown


def init(
    children: list[Any] | tuple[Any, ...],
    *,
    strategy: Strategy | None = None,
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    auto_shutdown: AutoShutdown = AUTO_SHUTDOWN,
) -> Flags:
    """Return the result for ``Supervisor.init``, which names the children and the options.

    ``supervisor.start_link`` explains the arguments. The default ``strategy`` is "one_for_one".
    Raises ``BadFlags`` for a wrong option, and ``BadChildSpec`` for a wrong child.
    """
    max_seconds = in_seconds(max_seconds)
    if strategy is None:
        strategy = "one_for_one"
    if strategy not in STRATEGIES:
        raise wrong_flag("invalid_strategy", strategy, "one of " + ", ".join(STRATEGIES))
    check_intensity(max_restarts, max_seconds)
    if auto_shutdown not in AUTO:
        raise wrong_flag("invalid_auto_shutdown", auto_shutdown, "one of " + ", ".join(AUTO))
    if isinstance(children, (str, bytes, Mapping)) or not isinstance(children, Iterable):
        raise BadArgument(f"children={shown(children)}; expected a list of children")
    specs = tuple(child_spec(child) for child in children)
    seen: set[Any] = set()
    for spec in specs:
        if keyed(spec).id in seen:
            raise BadChildSpec(
                ("duplicate_child_name", spec.id),
                f"two children have the id {shown(spec.id)}; use supervisor.child_spec(child, "
                "id=...)",
            )
        seen.add(spec.id)
        _check_significant(spec, auto_shutdown)
    return Flags(specs, strategy, max_restarts, max_seconds, auto_shutdown)


def _check_significant(spec: ChildSpec, auto_shutdown: str) -> None:
    never = auto_shutdown == "never"
    if spec.significant and (never or spec.restart == "permanent"):
        other = ("auto_shutdown", "never") if never else ("restart", "permanent")
        raise BadChildSpec(
            ("bad_combination", [other, ("significant", True)]),
            f"child {shown(spec.id)} is significant, which needs auto_shutdown and a child that is "
            f"not permanent; got auto_shutdown={shown(auto_shutdown)}, restart={spec.restart!r}",
        )


def _apply(flags: Flags, state: Restarts) -> None:
    """Replace the flags and specifications; start and stop no child.

    A child that is no longer among the specifications stays, after the others.
    """
    state.strategy = flags.strategy
    state.max_restarts, state.max_seconds = flags.max_restarts, flags.max_seconds
    state.auto_shutdown = flags.auto_shutdown
    before = state.children
    state.children = {}
    for spec in flags.children:
        child = before.pop(guarded(spec.id), None) or Child(spec.id)
        child.restart, child.significant, child.spec = spec.restart, spec.significant, spec
        child.backoff = backoff_of(spec.backoff)
        state.children[child.key] = child
    state.children.update(before)


class Supervisor(SupervisorClass, kernel=True):
    """The base class for a supervisor that you can list as a child of another supervisor::

        class Prices(Supervisor):
            def init(self, arg):
                return supervisor.init([PriceCache, PriceFeed], strategy="rest_for_one")

    The class option ``stall_limit`` limits the time of this ``init``. It is also the default for
    each server, state machine or other process with callbacks below the supervisor.
    """

    def init(self, arg: Any, /) -> Flags | Ignore:
        """Return ``supervisor.init(children, ...)`` or ``IGNORE``."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    if TYPE_CHECKING:  # a subclass may take other arguments, or require one

        @classmethod
        def start_link(cls, *args: Any, **kwargs: Any) -> Pid: ...

    else:

        @classmethod
        def start_link(cls, arg: Any = None, /) -> Pid:
            return start_link(cls, arg)

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        return of_class(cls, arg, type="supervisor")


class Driver(SupervisorServer[Restarts]):
    title = "Supervisor"
    callback: type = Supervisor
    arg: Any = None

    def init(self, arg: tuple[type[Supervisor] | None, Any]) -> Any:
        become_supervisor()
        module, given = arg
        self.callback, self.arg = module or Supervisor, given
        flags = self.flags_of(module, given, Flags)
        if not isinstance(flags, Flags):
            return flags
        state = Restarts(flags.strategy, flags.max_restarts, flags.max_seconds, flags.auto_shutdown)
        held_back = False  # True if the later children wait for one that pauses
        for spec in flags.children:
            child = _new_child(spec)
            child.is_one_of_many = len(flags.children) > MANY_CHILDREN
            state.add(child)
            if held_back:
                state.waits(child)
                continue
            ok, value = _start(child)
            if ok:
                _began(child, value[0], state)
                continue
            may_retry = child.backoff and child.backoff.at_start and spec.restart != "temporary"
            then = TRIED_AGAIN if may_retry else "the supervisor does not start"
            report(child, "start_error", value, "failed to start", then=then)
            if not may_retry:
                self.terminate(SHUTDOWN, state)
                return Stop((SHUTDOWN, ("failed_to_start_child", spec.id, value)))
            note_failed_restart(child, value)
            self._perform(state.retry(child, monotonic_time(), draw_for(child)), state, child, None)
            held_back = flags.strategy != "one_for_one"
        return Ok(state)

    def _otpy_changed_to(self, module: type, old_vsn: Any, state: Restarts, extra: Any) -> Any:
        """Apply the flags and specifications of a new class. Raises ``CodeChangeRefused``."""
        if not issubclass(module, Supervisor):
            raise CodeChangeRefused(("bad_module", f"{shown(module)} is not a Supervisor class"))
        if self.callback is Supervisor:  # it was started with a list, so no class gave the flags
            return self, state
        try:
            flags = self.flags_of(module, self.arg, Flags)
        except (BadFlags, BadChildSpec) as bad:
            raise CodeChangeRefused(bad.reason) from None
        if isinstance(flags, Stop):
            raise CodeChangeRefused(flags.reason)
        if isinstance(flags, Flags):
            _apply(flags, state)
            self.callback = module
        return self, state

    def _perform(
        self, steps: Sequence[Step], state: Restarts, cause: Child, ended: Pid | None
    ) -> Any:
        dropped: DroppedCasts = []
        for number, step in enumerate(steps):
            if dropped and not isinstance(step, StopChild):
                report_stopped(dropped)
                dropped = []
            match step:
                case StopChild(child):
                    with current().node.deadline.restarting(process.self_pid()):
                        _stop(child, dropped)
                    state.stopped(child)
                    note_sibling(child, cause, state.strategy)
                case StartChild(child):
                    ok, value = _start(child, start_or_stand_by)
                    if ok:
                        _began(child, value[0], state)
                        continue
                    report(child, "start_error", value, "failed to start", then=TRIED_AGAIN)
                    rest = [x.child for x in steps[number + 1 :] if isinstance(x, StartChild)]
                    note_failed_restart(child, value)
                    state.failed(child, rest)
                    process.send(process.self_pid(), ("$retry", child.key))
                    return None
                case Pause(child):
                    begin_pause(step, child.key)
                case Wait(child):
                    state.waits(child)
                case Shutdown(why):
                    if why == "reached_max_restart_intensity":
                        note_surrender(cause, ended, state)
                        report(cause, "shutdown", why, "caused shutdown")
                    return Stop(SHUTDOWN)
        report_stopped(dropped)
        return None

    def terminate(self, reason: Any, state: Restarts) -> None:
        self.is_stopping = True
        dropped: DroppedCasts = []
        try:
            _stop_all(state, dropped)
        finally:
            report_stopped(dropped)

    def handle_call(self, request: Any, from_: Any, state: Restarts) -> Any:
        match as_request(request):
            case ("which_children",):
                return Reply([child_info(child) for child in reversed(state.children.values())])
            case ("count_children",):
                return Reply(_count(state))
            case ("start_child", spec):
                return Reply(self._start_child(spec, state))
            case ("terminate_child" | "restart_child" | "delete_child" as what, child_id):
                child = safe_get(state.children, child_id)
                if child is None:
                    return Reply((False, "not_found"))
                if what == "terminate_child":
                    self._terminate_child(child, state)
                elif child.pid is not None or child.restarting:
                    return Reply((False, "running" if child.pid is not None else "restarting"))
                elif what == "restart_child":
                    return Reply(_restart_child(child, state))
                else:
                    del state.children[child.key]
                return Reply((True, None))
            case ("get_childspec", child_id):
                child = safe_get(state.children, child_id)
                return Reply((True, child.spec) if child else (False, "not_found"))
            case ("get_callback_module",):
                return Reply(self.callback)
            case _:
                return super().handle_call(request, from_, state)

    def _terminate_child(self, child: Child, state: Restarts) -> None:
        was_paused = child.paused_until is not None
        dropped: DroppedCasts = []
        _stop(child, dropped)
        report_stopped(dropped)
        state.stopped(child)
        forget_failures(child)
        if was_paused:  # its siblings wait no longer
            self._perform(state.resume(child), state, child, None)

    def _start_child(self, spec: Any, state: Restarts) -> tuple[bool, Any]:
        try:
            spec = check(keyed(spec))  # any process may have sent it
            _check_significant(spec, state.auto_shutdown)
        except BadChildSpec as bad:
            return False, ("bad_spec", bad.reason, str(bad))
        try:
            known = state.children.get(Asking(spec.id, spec.id))
        except BaseException:  # noqa: BLE001 - comparing ids may run user code
            problem = f"id={shown(spec.id)} cannot be compared with those of other children"
            return False, ("bad_spec", ("invalid_id", spec.id), problem)
        if known is not None:
            if known.pid is not None:
                return False, ("already_started", known.pid)
            return False, "already_present"
        child = _new_child(spec)
        ok, value = _start(child)
        if not ok:
            return False, ("start", value)
        if child.restart == "temporary":
            # A temporary child is never restarted, so its arguments are released, as in OTP.
            child.spec = replace(spec, start=(spec.start[0], ()))
        state.add(child)
        _began(child, value[0], state)
        return True, value


class _GreenDriver(Driver, green=True):
    """A driver on the thread of its green children: a start or stop needs no thread switch."""


def _new_child(spec: ChildSpec) -> Child:
    return Child(
        spec.id, spec.restart, spec.significant, spec=spec, backoff=backoff_of(spec.backoff)
    )


def _start(
    child: Child, how: Callable[[Child], tuple[bool, Any]] = start_child_process
) -> tuple[bool, Any]:
    me = current()
    earlier_threads = threading.enumerate() if me.node.threads_beside else []
    ok, value = how(child)
    # A supervisor among the children does this for each of its own.
    if me.node.threads_beside and child.spec.type == "worker":
        note_threads_of_start(me, value[0] if ok else None, earlier_threads)
    return ok, ("EXIT", value.reason) if isinstance(value, StartCrash) else value


def _began(child: Child, pid: Pid | None, state: Restarts) -> None:
    state.started(child, pid)
    progress(child)


def _stop_all(state: Restarts, dropped: DroppedCasts) -> None:
    if has_lost_term(current()):  # a successor may work already, so no child waits for long
        for child, why in stop_children(reversed(state.running()), dropped, LOST_TERM_PAUSE):
            report(child, "shutdown_error", why, "shut down abnormally")
        return
    for child in reversed(state.running()):
        _stop(child, dropped)
        child.pid = None


def _stop(child: Child, dropped: DroppedCasts) -> None:
    """Stop a child as its specification says; return when it has ended. OTP's ``shutdown/1``."""
    if (pid := child.pid) is None:
        return
    ref = process.monitor(pid)
    expected = KILLED if child.spec.shutdown_timeout == 0.0 else SHUTDOWN
    down = _shut_down(child, ref)
    if down is None:
        process.demonitor(ref, flush=True)
        process._unlink_to_end(pid)
        return
    # If the child ended by itself just before, the mailbox has its ``Exit`` with the real reason,
    # or gets it when the child's name has been given back.
    if is_word(down.reason, NOPROC):
        down = waiting.receive_answer((pid,), (Exit,), EXIT_TIMEOUT) or down
    process.unlink(pid)
    reason = (waiting.take_answer(current(), (pid,), (Exit,)) or down).reason
    if not is_word(reason, expected) and ended_badly(child, reason):
        report(child, "shutdown_error", reason, "shut down abnormally")
    else:
        note_stopped(current(), child, dropped)


def _shut_down(child: Child, ref: Ref) -> Any:
    """Return the ``Down`` of a child, or None if a program that stops cannot wait for it."""
    limits = StopLimits(current())
    kill_at = limits.shut_down(child) + monotonic_time()
    while True:
        until = min(kill_at, limits.next_check())
        timeout = None if until == inf else max(0.0, until - monotonic_time())
        if (down := waiting.receive_answer((ref,), (Down,), timeout)) is not None:
            return down
        if until == kill_at:
            limits.kill(child)
            kill_at = inf
        elif not limits.check(child):
            return None


def _count(state: Restarts) -> ChildCount:
    children = list(state.children.values())
    supervisors = sum(child.spec.type == "supervisor" for child in children)
    # As in OTP, a dead child whose exit has not been handled yet counts in specs, not in active.
    active = sum(child.pid is not None and _is_alive(child.pid) for child in children)
    return ChildCount(len(children), active, supervisors, len(children) - supervisors)


def _is_alive(pid: Pid) -> bool:
    return not current().node.is_here(pid) or process.alive(pid)


def _restart_child(child: Child, state: Restarts) -> tuple[bool, Any]:
    ok, value = _start(child)
    if not ok:
        return False, ("start", value)
    _began(child, value[0], state)
    return True, value


# The public functions.


def start_link(
    children: list[Any] | tuple[Any, ...] | type[Supervisor],
    arg: Any = None,
    *,
    name: str | type | Global | Via | None = None,
    strategy: Strategy | None = None,
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    auto_shutdown: AutoShutdown = AUTO_SHUTDOWN,
    green: bool = False,
) -> Pid:
    """Start a supervisor and its children, and return the supervisor's pid.

    The supervisor is linked to the caller. A child is a server's class, a pair of a class and the
    argument for its ``init``, or a ``ChildSpec``, as in
    ``supervisor.start_link([Stock, (Counter, 5)])``.

    **The supervisor stops when its caller ends,** even if the caller is a plain thread or asyncio
    task that merely returns. To start a tree from such short-lived code, as in Streamlit's
    ``st.cache_resource``, call ``process.unlink`` on the pid.

    - ``name`` lets you refer to the supervisor without its pid.
    - ``strategy`` says which children restart when one child fails. The default, "one_for_one",
      restarts only that child. "rest_for_one" also restarts the children after it in the list, and
      "one_for_all" restarts all children.
    - ``max_restarts`` and ``max_seconds`` keep a failure from repeating forever. If more than
      ``max_restarts`` restarts are needed within ``max_seconds``, the supervisor stops all its
      children and ends. Restarts of a child with ``backoff`` do not count.
    - ``auto_shutdown`` ends the supervisor when children with ``significant=True`` have ended by
      themselves and are not restarted. "any_significant" waits for one such child, and
      "all_significant" for all of them.
    - ``green=True`` runs the supervisor on the thread that green processes share, which suits tens
      of thousands of green children.

    Instead of a list, you can pass a subclass of ``Supervisor``, whose ``init`` gets ``arg``. That
    ``init`` then chooses the strategy, the limit on restarts and ``auto_shutdown``, so you cannot
    pass them here.

    Raises ``BadFlags`` for a wrong option, ``BadChildSpec`` for a wrong child, and
    ``AlreadyStarted`` if the name is taken. If a child does not start, it raises ``StartError``
    with the reason ``("shutdown", ("failed_to_start_child", id, why))``. In a coroutine, use
    ``aio.supervisor.start_link``, because every function of this module that calls a supervisor
    raises ``WouldBlockLoop`` there.
    """
    max_seconds = in_seconds(max_seconds)
    current_for_blocking("supervisor.start_link")
    check_flag("green", green)
    flags: FlagOptions = {
        "strategy": strategy,
        "max_restarts": max_restarts,
        "max_seconds": max_seconds,
        "auto_shutdown": auto_shutdown,
    }
    if isinstance(children, type):
        _check_class(children, flags)
        green = green or children._otpy_kind == "green"
        start: Any = (children, arg)
        name = name_of(children, arg, name)
    else:
        start = (None, init(children, **flags))
    return gen_server.start_link(_GreenDriver if green else Driver, start, name=name)


def _check_class(module: type[Any], flags: FlagOptions) -> None:
    if not issubclass(module, Supervisor):
        raise BadFlags(("not_a_supervisor", module), f"{shown(module)} is not a Supervisor class")
    defaults = init.__kwdefaults__ or {}
    given = [f"{key}={shown(value)}" for key, value in flags.items() if value != defaults[key]]
    if given:
        raise BadFlags(
            ("flags_of_a_class", module),
            f"{module.__qualname__}.init gives the flags; start_link takes none beside it, "
            f"got {', '.join(given)}",
        )


_ask = partial(ask, "supervisor")


def which_children(supervisor: Dest) -> list[ChildInfo]:
    """Return a ``ChildInfo``, with the id and the pid, for each child. The newest comes first."""
    rows: list[ChildInfo] = _ask(supervisor, "which_children")
    return rows


def count_children(supervisor: Dest) -> ChildCount:
    """Return the numbers of child specs, live children, supervisors and workers."""
    count: ChildCount = _ask(supervisor, "count_children")
    return count


def start_child(supervisor: Dest, child: Any) -> Any:
    """Add a child to a running supervisor, start the child, and return its pid.

    The result is None if no process was started, as when ``init`` returns ``IGNORE``. If the
    child's start function returns ``(pid, info)``, the result is that pair.

    If the supervisor already has a child with this id, the function raises ``AlreadyStarted``, or
    ``ChildError("already_present")`` if that child is not running. It raises ``StartError`` if the
    start fails, and ``BadChildSpec`` if ``child`` is not valid.
    """
    return start_result(accepted(_ask(supervisor, "start_child", keyed(child_spec(child)))))


def _ask_of(supervisor: Dest, what: str, child_id: Any) -> Any:
    check_depth(child_id, "id of the child")
    if not is_hashable(child_id):
        raise BadArgument(f"{what}: id {shown(child_id)}; expected a value that has a hash")
    return accepted(_ask(supervisor, what, child_id))


def terminate_child(supervisor: Dest, child_id: Any) -> None:
    """Stop the child that has this id, without restarting it.

    The supervisor keeps the child's specification, so ``supervisor.restart_child`` can start it
    again. A "temporary" child is forgotten instead. Raises ``ChildError("not_found")`` for an
    unknown id.
    """
    _ask_of(supervisor, "terminate_child", child_id)


def restart_child(supervisor: Dest, child_id: Any) -> Any:
    """Start a child again that has been stopped, for example by ``supervisor.terminate_child``.

    The result is as in ``supervisor.start_child``. Raises ``StartError`` if the start fails, and
    ``ChildError`` with the reason "running", "restarting" or "not_found".
    """
    return start_result(_ask_of(supervisor, "restart_child", child_id))


def delete_child(supervisor: Dest, child_id: Any) -> None:
    """Remove a child that is not running, so that the supervisor forgets its specification.

    Stop the child with ``supervisor.terminate_child`` first. Raises ``ChildError`` with the reason
    "running", "restarting" or "not_found".
    """
    _ask_of(supervisor, "delete_child", child_id)


def get_childspec(supervisor: Dest, child_id: Any) -> ChildSpec:
    """Return a child's specification. Raises ``ChildError("not_found")``."""
    spec: ChildSpec = _ask_of(supervisor, "get_childspec", child_id)
    return spec


def get_callback_module(supervisor: Dest) -> type:
    """Return the supervisor's class; ``Supervisor`` itself if it was started with a list."""
    module: type = _ask(supervisor, "get_callback_module")
    return module


def stop(supervisor: Dest, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop a supervisor and its children, and wait until they have ended.

    The children stop one by one, beginning with the last, and get the exit reason "shutdown". The
    supervisor itself then ends with ``reason``.
    """
    current_for_blocking("supervisor.stop")
    gen_server.stop(supervisor, reason, timeout)


__all__ = [
    "ChildCount",
    "ChildInfo",
    "ChildSpec",
    "Flags",
    "Supervisor",
    "child_spec",
    "count_children",
    "delete_child",
    "get_callback_module",
    "get_childspec",
    "init",
    "restart_child",
    "start_child",
    "start_link",
    "stop",
    "terminate_child",
    "which_children",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
