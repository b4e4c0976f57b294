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
The child's logs and output appear with the parent's, and ``otpy top`` shows the child's memory and
processor time. When the parent ends, even by ``kill -9``, the child ends too, along with any
programs that it has started.

When an isolated server stops gracefully, the child exits as any Python program does: it waits for
its threads, runs ``atexit`` functions and closes its files. If that takes longer than the server's
``shutdown`` time, 5 seconds by default, otpy kills the child. So if you start a thread that never
ends, give it ``daemon=True``.

If the child dies, the exit reason is a ``Crash``, whose ``type`` tells you what happened. After a
fatal signal or an exceeded limit, its ``traceback_text`` shows where your Python code was.

The child is not a member of the cluster, and opens no port. You can use otpy there as usual, but
each call makes a round trip to the parent, so keep such calls out of inner loops. Each item of an
isolated ``task.async_stream`` makes a round trip too, so send small items in batches. A crash costs
you a new child, so return the errors that you expect rather than raising them.

The remaining rules matter less often:

- Telemetry handlers, ``counters`` and ``enter_loop`` do not work in the child.
- The functions of ``task_supervisor`` and subclasses of ``Task`` take the same options for
  isolation as ``task.async_``. A subclass can also have a ``stop_signal``.
- An isolated cron job runs in a new child, together with the ``around`` hook of ``Cron``.
- In a simulation, ``isolated=True`` has no effect, and the code runs in your program.
- A child needs a Python interpreter, which a bundle such as PyInstaller's lacks. If ``sys.frozen``
  is set and the file ``sys.executable`` has no name like ``python3``, a start raises a
  ``StartError`` with the reason ``("no_interpreter", why)``. A task whose start has already
  returned exits with that reason or error. The same holds for a peer and for a ``Command``.
- A child inherits the program's current environment, user, umask, time zone, priority, affinity and
  limits. Symbolic links on ``sys.path`` keep their first target.
- It inherits Django's test databases, test mail backend and ``override_settings``. Without a
  settings module, call ``settings.configure()`` at the top level of the isolated code's module.
- A task gets copies of ``decimal``'s context, structlog's bound values, and context variables that
  are attributes of a module or class. Those of an installed package are copied only if the
  function's module imports it. A server gets no context variables.
- Isolated code continues the caller's trace. To record spans, set up the SDK in its module.
- Loggers keep the levels that they had at the child's start, and a filter that an import adds runs
  on both sides. Records keep their data and exception, but values of modules that the parent lacks
  become text.
- The default size of a pool obeys CPU quotas and ``PYTHON_CPU_COUNT``. Its workers share the cores
  for BLAS, unless a variable such as ``OMP_NUM_THREADS`` is set.
- If an isolated server starts a task, the task runs in the same child and ends with that child. If
  it starts another server, the new server runs in the parent, unless its class is isolated too.
- The child's own threads and asyncio tasks call otpy as separate processes. Resources that its
  tasks and spawned processes pass to ``process.own`` stay open until the child ends.
- A signal handler may raise or call otpy at any time, and acts as the process that it interrupts.
  If it raises in ``process.receive``, the message stays in the mailbox. Still, prefer ``timeout=``
  to an alarm, which may also ring just after ``receive`` has returned. If a handler raises between
  two callbacks, nothing can catch the exception, so the server crashes.
- While otpy runs a coroutine for that process, a handler's calls come from a separate process.
  ``self_pid()`` still returns the interrupted process, so you can wake it with a message.
- If another thread injects an ``Exception`` while otpy copies a value, otpy takes it for a failure
  of the copy, which may lose a received message. Exceptions of signal handlers are recognized.
- A function that you pass to otpy normally runs in the child, and fails once the child has ended.
  It runs **without isolation** if its parameter is marked ``ByName``, as in ``erpc``, ``sys``, a
  Raft query or cron, or if it is in a child specification or ``Via``. You must define such a
  function at the top level of a module.
- The parent imports the modules that a reply needs. For example, if you return a DataFrame, the
  parent imports pandas. To keep a library out of the parent, return plain values such as lists and
  dicts.
- A request that cannot be copied raises ``NotSendable``. An unreadable request or a bad reply fails
  its call with ``("not_sendable", why)``. ``sys.get_state`` needs a state that can be copied.
- ``max_memory`` is checked after each callback and every 50 ms (macOS: 500 ms). The limit counts
  mapped files, but not the child's subprocesses.
- A supervisor lets a callback finish; another exit signal interrupts it within a second. After a
  lost lease, an exceeded stall or mailbox limit, or a linked process's kill, the child has 0.5 s to
  exit. It closes what it owns and drops its state, but destructors of globals do not run.
- The child ignores SIGTERM and SIGINT, because the parent decides when it stops. The parent sends
  a signal only to a ``Task`` with a ``stop_signal``.
- Links and monitors fire when the OS process has gone. On macOS, a program that the child has
  started ends with it only if it stays in the child's process group.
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
