"""Peers: whole nodes in child OS processes. Erlang's ``peer``.

Start a peer if you want to run more than one server in a separate OS process, for example a whole
supervision tree. ``peer.start_link()`` starts the node and returns a pid, and
``peer.call(pid, fn, *args)`` then runs a function on that node. On Windows, peers need WSL.

A peer is controlled through a socket pair, so it needs no cluster and opens no port. It ends with
the process that controls it, and with this program. Its log records and output appear here.

With a ``name`` the peer is a member of a cluster like any other node. To run a single server or a
function in an OS process of its own, use ``isolated=True`` instead.

## Details of ``isolated=True``

Here the *child* is the OS process that runs the isolated code, and the *parent* is your program.
The child's logs and output appear with the parent's. When the parent ends, even by ``kill -9``, the
child ends too, along with any programs that it has started. If the child dies, the exit reason is a
``Crash``, whose ``type`` tells you what happened.

When an isolated server stops gracefully, the child exits as any Python program does: it waits for
its threads and runs ``atexit`` functions. If that takes longer than the server's ``shutdown`` time,
otpy kills the child, so give a thread that never ends ``daemon=True``. The child ignores SIGTERM
and SIGINT, because the parent decides when it stops.

You can use otpy in the child as usual, but each call makes a round trip to the parent.

- Telemetry handlers, ``counters``, ``enter_loop``, ``horde.watch`` and ``horde.stored_states`` do
  not work in the child. In a simulation, ``isolated=True`` has no effect.
- A child needs a Python interpreter. In a bundle such as PyInstaller's, the start fails with the
  reason ``("no_interpreter", why)``.
- A child inherits the program's current environment, user and limits, the caller's trace, and
  Django's test settings.
- A task gets copies of the context variables that are attributes of a module or class, including
  those of ``decimal`` and structlog. A server gets none.
- A task that an isolated server starts runs in the same child. Another server runs in the parent,
  unless its class is isolated too.
- A function that you pass to otpy runs **without isolation** if it is in a child specification, or
  if its parameter is marked ``ByName``, as in ``erpc``.
- The parent imports the modules that a reply needs. To keep a library such as pandas out of the
  parent, return plain lists and dicts.
- A signal handler may raise or call otpy at any time. If it raises in ``process.receive``, the
  message stays in the mailbox. If it raises between two callbacks, the server crashes.
- ``max_memory`` is checked after each callback and every 50 ms (macOS: 500 ms). It does not count
  the child's subprocesses.
"""

from collections.abc import Callable, Coroutine, Iterable
from types import ModuleType
from typing import Any, overload

from otpy import gen_server, process
from otpy._behaviours.child_spec import ChildSpec
from otpy._behaviours.isolation import check_max_memory
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_function, check_seconds
from otpy._system.forks import require_fork
from otpy.terms.errors import BadArgument, CallExit, CallTimeout, RemoteError, RemoteTimeout
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, all_in_seconds, in_seconds

BOOT_TIMEOUT = 60.0  # seconds for the start of a peer, with its imports
SHUTDOWN_TIMEOUT = 5.0  # seconds for its node to stop


def start_link(
    name: str | None = None,
    *,
    modules: Iterable[ModuleType | str] = (),
    register: str | type | None = None,
    max_memory: int | None = None,
    timeout: Seconds | None = BOOT_TIMEOUT,
    shutdown: Seconds = SHUTDOWN_TIMEOUT,
    **options: Any,
) -> Pid:
    """Start a peer; return the process that controls it, which is linked to the caller.

    With a ``name`` such as ``"b@127.0.0.1"`` the peer calls ``start_node(name, **options)``.
    That function does not read ``OTPY_CLUSTER``, so pass the database's URL as ``cluster=`` if you
    use one. Without a name, the peer is in no cluster. It first imports ``modules``, so that other
    nodes can send it their classes. ``register`` is a local name for the process that controls it.

    The peer is killed if it has more than ``max_memory`` bytes resident. When it is stopped, its
    node has ``shutdown`` seconds. If its OS process ends by itself, the controlling process ends
    with a ``Crash`` that says how.

    Raises ``BadArgument``, and ``StartError`` if the start fails or takes more than ``timeout``.
    """
    current_for_blocking("peer.start_link")
    plan = _plan(name, modules, max_memory, shutdown, options)
    return gen_server.start_link(
        _controller_class(), plan, name=register, timeout=in_seconds(timeout)
    )


def start(
    name: str | None = None,
    *,
    modules: Iterable[ModuleType | str] = (),
    register: str | type | None = None,
    max_memory: int | None = None,
    timeout: Seconds | None = BOOT_TIMEOUT,
    shutdown: Seconds = SHUTDOWN_TIMEOUT,
    **options: Any,
) -> Pid:
    """Start a peer as ``start_link`` does, without a link."""
    current_for_blocking("peer.start")
    plan = _plan(name, modules, max_memory, shutdown, options)
    return gen_server.start(_controller_class(), plan, name=register, timeout=in_seconds(timeout))


def child_spec(name: str | None = None, **options: Any) -> ChildSpec:
    """Return the specification of a peer as a child, with the arguments of ``start_link``."""
    options = all_in_seconds(options)
    shutdown = check_seconds("shutdown", options.get("shutdown", SHUTDOWN_TIMEOUT))
    id_ = options.get("register") or name or "peer"
    return ChildSpec(id_, (_start_child, (name, options)), shutdown=shutdown + 1.0)


def _start_child(name: str | None, options: dict[str, Any]) -> Pid:
    return start_link(name, **options)


def _controller_class() -> Any:
    require_fork("a peer", BadArgument)
    from otpy.peer._controller import Controller  # the fork server needs only this package

    return Controller


def _plan(
    name: str | None, modules: Any, max_memory: Any, shutdown: Any, options: dict[str, Any]
) -> tuple[Any, ...]:
    check_max_memory(max_memory)
    shutdown, options = check_seconds("shutdown", shutdown), all_in_seconds(options)
    if name is None and options:
        raise BadArgument(f"peer: {', '.join(options)} is for a node of a cluster; give it a name")
    if isinstance(modules, str) or not isinstance(modules, Iterable):
        raise BadArgument(f"peer: modules={shown(modules)}; expected a list of modules or names")
    given: list[Any] = list(modules)  # pyright: ignore[reportUnknownArgumentType]
    return name, [getattr(one, "__name__", one) for one in given], options, max_memory, shutdown


@overload
def call[T](
    peer: process.Dest,
    fn: Callable[..., Coroutine[Any, Any, T]],
    *args: Any,
    timeout: Seconds | None = 5.0,
) -> T: ...
@overload
def call[T](
    peer: process.Dest, fn: Callable[..., T], *args: Any, timeout: Seconds | None = 5.0
) -> T: ...
def call(
    peer: process.Dest, fn: ByName[Callable[..., Any]], *args: Any, timeout: Seconds | None = 5.0
) -> Any:
    """Run ``fn(*args)`` in a new process of the peer and return its result: ``peer:call``.

    The function must be defined at the top level of a module, which the peer then imports. Raises
    ``NotSendable``, and ``RemoteError`` as ``erpc.call`` does. If the peer has ended, the reason of
    that is ``("peer", exit_reason)``. After a ``RemoteTimeout`` the function keeps running.
    """
    timeout = in_seconds(timeout)
    current_for_blocking("peer.call")
    try:
        ok, value = gen_server.call(peer, _request(peer, "call", fn, args), timeout)
    except CallTimeout:
        raise RemoteTimeout(("peer", "timeout")) from None
    except CallExit as ended:
        raise RemoteError(("peer", ended.reason)) from None
    if not ok:
        raise RemoteError(value)
    return value


def cast(peer: process.Dest, fn: ByName[Callable[..., Any]], *args: Any) -> None:
    """Run ``fn(*args)`` as ``call`` does, without waiting. A failure is logged: ``peer:cast``."""
    gen_server.cast(peer, _request(peer, "cast", fn, args))


def send(peer: process.Dest, dest: process.Dest, message: Any) -> None:
    """Send a message to a process of the peer: ``peer:send``. Messages keep their order."""
    gen_server.cast(peer, _request(peer, "send", process.send, (dest, message)))


def _request(peer: Any, how: str, fn: Callable[..., Any], args: tuple[Any, ...]) -> tuple[str, Any]:
    from otpy.peer._controller import request

    check_function(f"peer.{how}", fn)
    found = gen_server.whereis(peer)
    return how, request(fn, args, found is None or current().node.is_here(found))


def os_pid(peer: process.Dest) -> int:
    """Return the id of the peer's OS process. Raises ``CallExit``."""
    current_for_blocking("peer.os_pid")
    pid: int = gen_server.call(peer, ("os_pid", None))
    return pid


def stop(peer: process.Dest) -> None:
    """Stop the peer's node gracefully, and return when its OS process has ended."""
    current_for_blocking("peer.stop")
    gen_server.stop(peer)


def random_name(prefix: str = "peer") -> str:
    """Return a node name on this host that no other node has: ``peer:random_name``."""
    return f"{prefix}-{current().node.entropy.getrandbits(48):012x}@127.0.0.1"


__all__ = [
    "call",
    "cast",
    "child_spec",
    "os_pid",
    "random_name",
    "send",
    "start",
    "start_link",
    "stop",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
