"""ConsumerSupervisor: a consumer that starts a child for each event.

At most ``max_demand`` children of a subscription run at once. A producer is asked for more events
as children end, so the children need no queue. This is Elixir's ``ConsumerSupervisor``.

For example, this supervisor runs two downloads at a time::

    from otpy import ConsumerSupervisor, Task, consumer_supervisor, gen_stage, process

    class Download(Task, restart="temporary"):
        @classmethod
        def run(cls, url):
            print("fetching", url)

    class Downloads(ConsumerSupervisor):
        def init(self, urls):
            return consumer_supervisor.init(Download, subscribe_to=[(urls, {"max_demand": 2})])

    urls = gen_stage.from_enumerable(["a.example", "b.example"])
    process.monitor(consumer_supervisor.start_link(Downloads, urls))
    assert process.receive().reason == "normal"  # it ends after its last child
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple, Unpack

from msgspec.structs import replace

from otpy import dynamic_supervisor, gen_server, process
from otpy._behaviours._callback_module import ClassOptions, SupervisorClass, name_of
from otpy._behaviours._internal_server import as_request
from otpy._behaviours._loop import OwnItem
from otpy._behaviours._machines.supervision import Dynamic
from otpy._behaviours._requests import waits_as
from otpy._behaviours._supervision.children import (
    LOG,
    ChildCount,
    ChildInfo,
    accepted,
    become_supervisor,
    start_result,
)
from otpy._behaviours.child_spec import ChildSpec, check_not_elected, child_spec, of_class
from otpy._behaviours.results import Ignore, NoReply, Reply
from otpy._runtime._current import current_for_blocking
from otpy._runtime.arguments import check_flag
from otpy.dynamic_supervisor import Driver
from otpy.dynamic_supervisor import init as check_flags
from otpy.gen_stage import GenStage, ask
from otpy.gen_stage._loop import StageLoop
from otpy.gen_stage._messages import Options, Progress, Subscription
from otpy.gen_stage._options import subscriptions
from otpy.gen_stage._results import Consumer, Manual
from otpy.gen_stage._subscriptions import Upstream
from otpy.process import Dest
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS
from otpy.terms.errors import BadArgument, BadChildSpec, BadFlags
from otpy.terms.messages import Exit
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import is_shutdown
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, is_tuple

count_children = waits_as("consumer_supervisor", dynamic_supervisor.count_children)
stop = waits_as("consumer_supervisor", dynamic_supervisor.stop)
terminate_child = waits_as("consumer_supervisor", dynamic_supervisor.terminate_child)
which_children = waits_as("consumer_supervisor", dynamic_supervisor.which_children)


@dataclass(frozen=True, slots=True)
class Flags:
    """The checked flags that ``consumer_supervisor.init`` returns."""

    child: ChildSpec
    subscribe_to: Sequence[tuple[Any, Options]]
    max_restarts: int
    max_seconds: float


def init(
    child: Any,
    *,
    subscribe_to: Sequence[Any],
    strategy: Literal["one_for_one"] = "one_for_one",
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
) -> Flags:
    """Check a child and flags, and return them as the result for ``ConsumerSupervisor.init``.

    The event is the last argument of the child's start function, and the only one if ``child`` is a
    class. ``subscribe_to`` is that of ``gen_stage.Consumer``. Raises ``BadChildSpec``, ``BadFlags``
    and ``BadArgument``, for example for a "permanent" child, which could never end.

    A "transient" child that crashes is started again with its event.
    """
    flags = check_flags(strategy=strategy, max_restarts=max_restarts, max_seconds=max_seconds)
    spec = child_spec(child)
    check_not_elected(spec, "it starts for each event; give the option to its supervisor")
    if isinstance(child, type):
        spec = replace(spec, start=(spec.start[0], ()))
    if spec.restart == "permanent":
        raise BadChildSpec(
            ("invalid_restart", "permanent"),
            f"child {shown(spec.id)} is permanent; expected restart='temporary' or 'transient'",
        )
    found = subscriptions(subscribe_to)
    if any(options.max_deliveries is not None for _, options in found):
        raise BadArgument(
            "max_deliveries: a ConsumerSupervisor repeats no events; to retry an event, give its "
            "child restart='transient'"
        )
    return Flags(spec, found, max_restarts, flags.max_seconds)


class ConsumerSupervisor(SupervisorClass, kernel=True):
    """Base class of supervisors that start a child for each event.

    With the class option ``drain=False`` a supervisor that stops shuts its children down at once,
    instead of waiting for them to finish their events.

    If a child fails to start, or crashes and is not restarted, its event goes to the producer's
    ``handle_failed``. If the supervisor dies, the events of all running children go there too,
    while those for which it had started no child go to the next consumer.
    """

    _otpy_drains = True
    _otpy_own_options = (*SupervisorClass._otpy_own_options, "drain")

    def __init_subclass__(
        cls, *, drain: bool | None = None, **options: Unpack[ClassOptions]
    ) -> None:
        super().__init_subclass__(**options)
        if drain is not None:
            check_flag(f"class {cls.__name__}: drain", drain)
            cls._otpy_drains = drain

    def init(self, arg: Any, /) -> Flags | Ignore:
        """Return ``consumer_supervisor.init(...)`` or ``IGNORE``."""
        raise NotImplementedError(f"{type(self).__name__} has no init")

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the supervisor, linked to the caller."""
        return start_link(cls, arg)

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        """Return the child specification; its id is the class."""
        return of_class(cls, arg, type="supervisor")


class _Job(NamedTuple):
    """The event that a child handles: its subscription, and its position in that."""

    ref: Ref
    position: int


class _ConsumerLoop(StageLoop):
    """The loop of a stage that does not end before its children."""

    keeps_asking = True

    def is_empty(self) -> bool:
        return super().is_empty() and not self.module.jobs

    def events_left(self) -> int:
        kept = {ref for ref, upstream in self.upstreams.items() if upstream.is_kept}
        return super().events_left() + sum(job.ref not in kept for job in self.module.jobs.values())

    def _with_children(self, progress: Progress, upstream: Upstream) -> Progress:
        ref = progress.ref
        jobs = list(self.module.jobs.values())  # a copy, because a kill comes from another thread
        # The later events are in the list in hand, which fails as a whole.
        finished = upstream.intake.finished if progress.last is None else progress.last[0]
        running = [job.position for job in jobs if job.ref == ref and job.position < finished]
        crashed = [at for at in self.module.crashed.pop(ref, ()) if at < finished]
        return replace(progress, running=tuple(sorted(running)), crashed=tuple(crashed))

    def _done(self, result: Any, item: Any) -> Any:
        again = super()._done(result, item)
        if type(item) is Exit:
            self.progress += 1
        if not isinstance(item, OwnItem):  # a child may have ended
            for upstream in self.upstreams.values():
                if upstream.is_awaited and not self.module.jobs:
                    self._confirm_now(upstream)
                else:
                    self._confirm_soon(upstream)
        self.end_when_empty()
        return again


class _ConsumerDriver(Driver, GenStage[Dynamic]):
    """The process behind a consumer supervisor: that of a dynamic supervisor, and a consumer."""

    _otpy_loop = _ConsumerLoop
    title = "ConsumerSupervisor"
    callback: type = ConsumerSupervisor

    def init(self, arg: Any) -> Any:
        become_supervisor()
        module, given = arg
        self.callback, self._otpy_drains = module, module._otpy_drains
        flags = self.flags_of(self.callback, given, Flags)
        if not isinstance(flags, Flags):
            return flags
        self.template = flags.child
        self.jobs: dict[Pid, _Job] = {}
        self.received: dict[Ref, int] = {}  # the events of each subscription so far
        self.crashed: dict[Ref, list[int]] = {}  # positions that the producer has yet to learn
        self.sources: dict[Ref, tuple[Subscription, Options]] = {}
        self.ended_jobs: dict[Ref, int] = {}  # since the last request for events
        dynamic = Dynamic(flags.max_restarts, flags.max_seconds)
        return Consumer(dynamic, subscribe_to=flags.subscribe_to)

    def handle_subscribe(
        self, kind: str, options: Options, from_: Subscription, state: Dynamic, /
    ) -> Any:
        self.sources[from_.ref] = (from_, options)
        self.ended_jobs[from_.ref] = self.received[from_.ref] = 0
        if from_.pid is not None:
            ask(from_, options.max_demand)
        return Manual()

    def handle_cancel(self, why: Any, from_: Subscription, state: Dynamic, /) -> Any:
        del self.sources[from_.ref], self.ended_jobs[from_.ref], self.received[from_.ref]

    def handle_events(self, events: list[Any], from_: Subscription, state: Dynamic, /) -> Any:
        function, args = self.template.start
        first = self.received[from_.ref]
        self.received[from_.ref] += len(events)
        for position, event in enumerate(events, first):
            spec = replace(self.template, start=(function, (*args, event)))
            ok, value = self.start_one(spec, state)
            if ok and value[0] is not None:
                self.jobs[value[0]] = _Job(from_.ref, position)
                continue
            if not ok:
                LOG.error("%r started no child for an event: %s", process.self_pid(), shown(value))
            self._ended(_Job(from_.ref, position), has_crashed=not ok)
        return NoReply()

    def handle_call(self, request: Any, from_: Any, state: Dynamic) -> Any:
        match as_request(request):
            case ("start_with", more) if is_tuple(more):
                function, args = self.template.start
                spec = replace(self.template, start=(function, (*args, *more)))
                return Reply(self.start_one(spec, state))
            case ("terminate_child", Pid() as pid):
                # Handled after the reply, because the end of the last child may end this process.
                process.send(process.self_pid(), ("$terminated", pid))
            case _:
                pass
        return super().handle_call(request, from_, state)

    def handle_info(self, message: Any, state: Dynamic) -> Any:
        match message:
            case Exit(Pid() as pid, _) | (str("$retry" | "$resume" | "$terminated"), Pid() as pid):
                child = state.children.get(pid)
                result = None if child is None else super().handle_info(message, state)
                job = self.jobs.pop(pid, None)
                if job is not None and child is not None and child.pid in state.children:
                    self.jobs[child.pid] = job  # it was restarted
                elif job is not None:
                    has_crashed = type(message) is Exit and not is_shutdown(message.reason)
                    self._ended(job, has_crashed)
                return result
            case _:
                return super().handle_info(message, state)

    def _ended(self, job: _Job, has_crashed: bool) -> None:
        """Note the end of a child, and ask for more events when enough children have ended."""
        ref = job.ref
        if ref not in self.sources:
            return
        if has_crashed:
            self.crashed.setdefault(ref, []).append(job.position)
        from_, options = self.sources[ref]
        self.ended_jobs[ref] += 1
        if self.ended_jobs[ref] >= options.max_demand - options.min_demand:
            ask(from_, self.ended_jobs[ref])
            self.ended_jobs[ref] = 0


class _GreenConsumerDriver(_ConsumerDriver, green=True):
    """A driver on the thread of its green children."""


def start_link(module: type[ConsumerSupervisor], arg: Any, *, name: Any = None) -> Pid:
    """Start a supervisor, linked to the caller; its children are those of its events.

    A class with ``green=True`` runs on the thread that green processes share, which suits green
    children. Raises ``BadFlags``, ``AlreadyStarted`` or ``StartError``.
    """
    current_for_blocking("consumer_supervisor.start_link")
    if not (isinstance(module, type) and issubclass(module, ConsumerSupervisor)):
        raise BadFlags(
            ("not_a_consumer_supervisor", module), f"{shown(module)} is no ConsumerSupervisor class"
        )
    driver = _GreenConsumerDriver if module._otpy_kind == "green" else _ConsumerDriver
    return gen_server.start_link(driver, (module, arg), name=name_of(module, arg, name))


def start_child(supervisor: Dest, args: list[Any] | tuple[Any, ...]) -> Any:
    """Start a child with ``args`` in place of an event; it does not count towards the demand.

    Returns and raises as ``dynamic_supervisor.start_child``.
    """
    current_for_blocking("consumer_supervisor.start_child")
    if not isinstance(args, (list, tuple)):
        raise BadArgument(f"start_child: args={shown(args)}; expected a list, such as [event]")
    return start_result(accepted(gen_server.call(supervisor, ("start_with", (*args,)), None)))


__all__ = [
    "ChildCount",
    "ChildInfo",
    "ChildSpec",
    "ConsumerSupervisor",
    "Flags",
    "count_children",
    "init",
    "start_child",
    "start_link",
    "stop",
    "terminate_child",
    "which_children",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
