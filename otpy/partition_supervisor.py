"""PartitionSupervisor: runs the same child several times, and assigns each key to one of them.

Elixir's ``PartitionSupervisor``. Every function that takes a server accepts the address
``Via(partition_supervisor, (name, key))``. An int belongs to the partition
``abs(key) % partitions``. Any other key is assigned by a hash that is the same in every run and on
every node.

The address works on the supervisor's own node, and never leads to a dead process: while a partition
restarts, a call to it fails with "noproc".
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Required, TypedDict, cast

from msgspec.structs import replace

from otpy import gen_server, process, supervisor
from otpy._behaviours._callback_module import SupervisorClass
from otpy._behaviours._internal_server import as_request
from otpy._behaviours._machines.supervision import Restarts, Strategy
from otpy._behaviours._supervision.children import ChildCount, ChildInfo, accepted, ask
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_not_elected, keywords
from otpy._behaviours.child_spec import child_spec as checked
from otpy._behaviours.results import Reply
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.names import where
from otpy._runtime.process_state import behaviour_of
from otpy._system.kernel import usable_cpus
from otpy.supervisor import Driver, Flags
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS
from otpy.terms.errors import BadArgument, CallExit
from otpy.terms.hashing import partition_of
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack, Seconds, in_seconds, is_tuple, is_whole

Name = str | type | Global | Via
WithArguments = Callable[[list[Any], int], Any]
_ask = partial(ask, "partition_supervisor")
scope = "node"  # the scope of the names that ``Via`` finds through this module


class PartitionOptions(TypedDict, total=False):
    child_spec: Required[Any]
    name: Required[Name]
    partitions: int | None
    with_arguments: WithArguments | None
    strategy: Strategy
    max_restarts: int
    max_seconds: Seconds


class PartitionSupervisor(SupervisorClass, kernel=True):
    """A partition supervisor as a child.

    ``(PartitionSupervisor, {"child_spec": Worker, "name": "workers"})``, with the keywords of
    ``partition_supervisor.start_link``.
    """

    _otpy_takes_name = False  # its name is in its argument

    @classmethod
    def start_link(cls, arg: PartitionOptions | AnyOptions, /) -> Pid:
        """Call ``partition_supervisor.start_link`` with the keywords in ``arg``."""
        return start_link(**_options(arg))

    @classmethod
    def child_spec(cls, arg: PartitionOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification; the id is the name."""
        options = _options(arg, PartitionOptions if cls is PartitionSupervisor else None)
        return ChildSpec(options["name"], (cls.start_link, (options,)), type="supervisor")


def _options(arg: Any, known: type | None = PartitionOptions) -> dict[str, Any]:
    options = keywords("PartitionSupervisor", "partition_supervisor.start_link", arg, known)
    for needed in ("name", "child_spec"):
        if needed not in options:
            raise BadArgument(
                f"{needed}= must be given to PartitionSupervisor, got {shown(options)}"
            )
    return options


class _Driver(Driver):
    """The supervisor of the partitions; other processes of the node read its ``table``."""

    title = "PartitionSupervisor"

    def __init__(self) -> None:
        self.table: dict[int, Pid] = {}
        self.count = 0
        self.most = 0

    def _otpy_callback_class(self) -> type:
        return PartitionSupervisor

    def init(self, arg: tuple[Any, Flags]) -> Any:
        self.count = self.most = len(arg[1].children)
        return super().init(arg)

    def handle_call(self, request: Any, from_: Any, state: Restarts) -> Any:
        match as_request(request):
            case ("resize", wanted) if is_whole(wanted, 0):
                return Reply(self._resize(wanted, from_, state))
            case _:
                return super().handle_call(request, from_, state)

    def _resize(self, wanted: int, from_: Any, state: Restarts) -> tuple[bool, Any]:
        before = self.count
        if wanted > self.most:
            return False, ("too_many", self.most)
        self.count = min(before, wanted)
        for partition in reversed(range(wanted, before)):
            self.handle_call(("terminate_child", partition), from_, state)
        for partition in range(before, wanted):
            ok, value = self.handle_call(("restart_child", partition), from_, state).reply
            if not ok and value != "running":
                return False, value
            self.count = partition + 1
        return True, before


def _start_partition(partition: int, function: Callable[..., Any], args: tuple[Any, ...]) -> Any:
    """Start a partition and record its pid; this runs in the supervisor."""
    result = function(*args)
    pid = result[0] if is_tuple(result) else result
    server: Any = current().server
    if isinstance(pid, Pid):
        server.module.table[partition] = pid
    else:
        server.module.table.pop(partition, None)
    return result


def start_link(
    *,
    child_spec: Any,
    name: Name,
    partitions: int | None = None,
    with_arguments: CalledBack[WithArguments | None] = None,
    strategy: Strategy = "one_for_one",
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
) -> Pid:
    """Start a supervisor of ``partitions`` children, by default one for each CPU.

    ``child_spec`` is a child in any form. Its id is not used, because the id of a partition is its
    number. ``with_arguments(args, partition)`` returns the list of arguments for the start function
    of that partition.

    Raises ``BadArgument``, ``BadChildSpec``, ``BadFlags``, ``AlreadyStarted`` or
    ``StartError``. In a coroutine it raises ``WouldBlockLoop``, like every function here that
    calls a supervisor.
    """
    max_seconds = in_seconds(max_seconds)
    current_for_blocking("partition_supervisor.start_link")
    if not isinstance(name, (str, type, Global, Via)):
        raise BadArgument(f"name={shown(name)}; expected a str, a class, Global(...) or Via(...)")
    count = usable_cpus() if partitions is None else partitions
    if not is_whole(count, 1):
        raise BadArgument(f"partitions={shown(count)}; expected an int of at least 1, or None")
    if with_arguments is not None and not callable(with_arguments):
        raise BadArgument(
            f"with_arguments={shown(with_arguments)}; expected a function of two arguments, the "
            "arguments and the partition"
        )
    spec = checked(child_spec)
    check_not_elected(spec, "it has many partitions; give the option to their supervisor")
    children = [_partition(spec, number, with_arguments) for number in range(count)]
    flags = supervisor.init(
        children, strategy=strategy, max_restarts=max_restarts, max_seconds=max_seconds
    )
    return gen_server.start_link(_Driver, (None, flags), name=name)


def _partition(spec: ChildSpec, number: int, with_arguments: WithArguments | None) -> ChildSpec:
    function, args = spec.start
    if with_arguments is not None:
        given = with_arguments(list(args), number)
        if not isinstance(given, (list, tuple)):
            raise BadArgument(
                f"with_arguments returned {shown(given)}; expected a list of arguments"
            )
        args = tuple(cast("list[Any]", given))
    start = (_start_partition, (number, function, args))
    return replace(spec, id=number, start=start, modules=spec.code)


# The functions that ``Via(partition_supervisor, (name, key))`` calls.


def _driver(name: Name) -> _Driver | None:
    me = current()
    pid = where(me, name)
    proc = me.node.procs.get(pid) if pid is not None else None
    module = behaviour_of(proc).module
    return module if isinstance(module, _Driver) else None


def whereis_name(key: tuple[Name, Any]) -> Pid | None:
    """Return the pid of the partition that ``(name, key)`` belongs to; None if it does not run.

    Raises ``BadArgument`` for a key without a stable hash, and after a resize to 0 partitions.
    """
    if not (is_tuple(key) and len(key) == 2):
        raise BadArgument(f"Via(partition_supervisor, {shown(key)}): expected (name, key)")
    found = _driver(key[0])
    if found is None:
        return None
    pid = found.table.get(partition_of(key[1], found.count))
    return pid if pid in current().node.procs else None


def send(key: tuple[Name, Any], message: Any) -> Pid:
    """Send a message to a key's partition; return its pid. Raises ``CallExit("noproc")``."""
    pid = whereis_name(key)
    if pid is None:
        raise CallExit("noproc", ("partition_supervisor", "send", (key, message)))
    process.send(pid, message)
    return pid


def register_name(key: tuple[Name, Any], pid: Pid) -> bool:
    """Raise ``BadArgument``, because a partition's address cannot be registered."""
    raise BadArgument(f"{shown(key)} is a partition's address and cannot be the name of {pid!r}")


def unregister_name(key: tuple[Name, Any]) -> None:
    """Raise ``BadArgument``, because a partition's address cannot be released."""
    raise BadArgument(f"{shown(key)} is a partition's address and cannot be given up")


# The other public functions.


def partitions(name: Name) -> int:
    """Return the number of partitions. Raises ``CallExit("noproc")``."""
    found = _driver(name)
    if found is None:
        raise CallExit("noproc", ("partition_supervisor", "partitions", (name,)))
    return found.count


def resize(name: Name, wanted: int) -> int:
    """Stop or start partitions until there are ``wanted``; return the previous number.

    Keys may belong to other partitions afterwards. Raises ``BadArgument`` for more partitions than
    at the start. In Elixir, this is ``PartitionSupervisor.resize!``.
    """
    if not is_whole(wanted, 0):
        raise BadArgument(f"resize to {shown(wanted)} partitions; expected an int of at least 0")
    match _ask(name, "resize", wanted):
        case (False, ("too_many", most)):
            raise BadArgument(f"resize to {wanted} partitions; it was started with {most}")
        case answer:
            before: int = accepted(answer)
            return before


def which_children(name: Name) -> list[ChildInfo]:
    """Return a row for each partition, the last one first; the ids are the partitions' numbers."""
    rows: list[ChildInfo] = _ask(name, "which_children")
    return rows


def count_children(name: Name) -> ChildCount:
    """Return the numbers of partitions, live partitions, supervisors and workers."""
    count: ChildCount = _ask(name, "count_children")
    return count


def stop(name: Name, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop the supervisor and its partitions; its name is free afterwards."""
    current_for_blocking("partition_supervisor.stop")
    gen_server.stop(name, reason, timeout)


__all__ = [
    "ChildCount",
    "ChildInfo",
    "PartitionSupervisor",
    "count_children",
    "partitions",
    "register_name",
    "resize",
    "send",
    "start_link",
    "stop",
    "unregister_name",
    "whereis_name",
    "which_children",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
