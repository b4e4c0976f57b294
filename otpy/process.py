"""Start processes, send them messages, and find out when they end.

Servers and supervisors are built from the functions in this module, which correspond to Elixir's
``Process`` and parts of ``Kernel``. [The guide](../processes.md) introduces pids, mailboxes and
links.

Each function acts for the process that calls it. If you call one from an ordinary thread or asyncio
task, otpy makes that thread or task a process of the default node. Times are in seconds. Once your
process has been ended from outside, every function raises ``ProcessExit``.

## Exit reasons

A process ends with "normal" if its code returns, and with ``reason`` if it raises
``ProcessExit(reason)``. An uncaught ``CallExit`` gives ``(its reason, what was called)``, and any
other exception a ``Crash``. If the system has no thread left for a new process, the start raises
``StartError("system_limit")``, and the name stays free.

## Threads and asyncio tasks as processes

A thread that your server starts is a process of its own, so ``self_pid()`` is not the server's pid
there. An asyncio task that an async process starts acts for that process. If the process of a plain
thread is ended, the call in progress and the next one raise ``ProcessExit``. After that the thread
gets a new process.

Signal handlers and destructors may call otpy, even while their thread waits in another otpy call.
Where they cannot wait, the call raises ``WouldBlockLoop`` or ``NodeStopped``.

## Timers

No timer fires early, and timers with different times fire in that order. Green processes do not
delay timers. A timer that repeats at an interval does not drift.

## Your values and handlers

otpy prints, compares and hashes your values, and calls your log handlers. An error in that code,
such as a failing ``__repr__``, harms at most the process that it concerns.

For green and async processes, supervisors and the network, log handlers run on another thread, with
the ``contextvars`` of the process that logs. If a handler hangs, otpy queues up to 10,000 records,
and logs how many more it has dropped.

## Very many processes

More processes mean longer pauses of Python's garbage collector. If you have very many, call
``otpy.tools.garbage.freeze()`` once after they have started.

## Free-threaded Python

otpy and its extras work without the global interpreter lock (GIL). Only ``psycopg[binary]`` has no
wheel for this build, so the extra "test" does not install, and on Windows you need plain
``psycopg`` and libpq instead of the extra "postgres".

A destructor may run late on this build. So close your files and sockets yourself, or pass them to
``own``.

otpy calls ``greenlet.enable_optional_cleanup(False)`` on this build, because that cleanup can crash
Python when a thread ends. If you use greenlets yourself, let them finish before their thread does,
or they may never be freed.

## Versions of Python

If you import a C extension that has not declared its support for free threading, Python turns the
GIL back on, and the line "GIL" of ``otpy inspect`` says so. To catch such an import in your tests,
set ``PYTHONWARNINGS="error:The global interpreter lock"``.

For free threading, use Python 3.14.4 or later, because earlier versions can deadlock when otpy
reads a stack (CPython issue 144513).

On Python 3.14, a ``KeyboardInterrupt`` can leave a lock held (CPython issue 148874). Starts, calls
and messages are protected against this, but other features, such as hordes, are not. This concerns
you if your main thread uses them and carries on after Ctrl-C, for example at the interactive
prompt. ``otpy run`` is not affected.
"""

from collections.abc import Callable
from typing import Any, Literal, overload

from otpy._runtime._answer_index import message_of
from otpy._runtime._current import THREAD, current, current_for_blocking, may_wait
from otpy._runtime._mistakes import name_hint
from otpy._runtime.actor_refs import actor_ref
from otpy._runtime.arguments import (
    check_flag,
    check_key,
    check_seconds,
    check_timeout,
    check_wanted,
    checked_pid,
    checked_ref,
)
from otpy._runtime.delivery import send_from
from otpy._runtime.limits import Overflow, limit_options, limit_own
from otpy._runtime.mailbox import queue_length, queued
from otpy._runtime.marks import expects_exit
from otpy._runtime.names import register, registered, unregister, where, whereis
from otpy._runtime.offload import Done, await_coroutine, blocking, offload
from otpy._runtime.process_state import RECEIVE, SLEEP, Alias, Monitor, Process, timed
from otpy._runtime.reports import initial_call
from otpy._runtime.resources import controlling_process, disown, own
from otpy._runtime.scheduler import GreenProcess
from otpy._runtime.spawning import spawn, spawn_link, spawn_monitor, spawn_request
from otpy._runtime.waiting import (
    active_monitor,
    check_instant,
    no_message,
    scan,
    sleep_until,
    take_answer,
)
from otpy.terms.errors import (
    BadArgument,
    NoProcess,
    NotRegistered,
    ProcessExit,
)
from otpy.terms.messages import Down, TimerCancelled, TimerFired, TimerRead
from otpy.terms.names import MAX_NAME, At, Global, Via, local_key
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN
from otpy.terms.signals import (
    DemonitorSignal,
    ExitSignal,
    LinkSignal,
    MonitorSignal,
    UnlinkSignal,
)
from otpy.terms.texts import shown
from otpy.terms.values import CalledBack, Seconds, in_seconds, same

Dest = Pid | Ref | str | type | Global | Via | At
Sent = Literal["ok", "nosuspend", "noconnect"]
AliasMode = Literal["explicit_unalias", "reply", "demonitor", "reply_demonitor"]
ALIAS_MODES = ("explicit_unalias", "reply", "demonitor", "reply_demonitor")

# Time and timers.


def monotonic_time() -> float:
    """Return the node's monotonic clock in seconds: ``System.monotonic_time``."""
    return current().node.clock.now()


def _arm(dest: Pid | str | type, time: Seconds, abs: bool, make: Callable[[Ref], Any]) -> Ref:
    seconds = in_seconds(time)
    me = current()
    node = me.node
    if abs:
        check_instant(seconds)
    else:
        check_seconds("seconds", seconds)
        seconds += node.clock.now()
    if isinstance(dest, Pid):
        if not node.is_here(dest):
            raise BadArgument(f"timer to {shown(dest)}: it belongs to another node")
        target: Pid | str = dest
    else:
        target = local_key(dest)
    ref = node.new_ref()
    node.timers.arm(seconds, ref, target, timed(me, make(ref)), setter=me.pid)
    return ref


def send_after(dest: Pid | str | type, message: Any, seconds: Seconds, *, abs: bool = False) -> Ref:
    """Send ``message`` to ``dest`` after ``seconds``, and return a reference to the timer.

    For example, ``process.send_after(self_pid(), "expire", 60)`` makes a server receive "expire" in
    ``handle_info`` a minute later. To call the timer off, pass the reference to
    ``process.cancel_timer``.

    If ``dest`` is a name, otpy looks it up when the timer fires. If ``dest`` is a pid, the timer is
    dropped when that process ends.

    With ``abs=True``, ``seconds`` is a point in time on the clock of ``monotonic_time()``. If that
    time has passed, the message is sent at once. In Elixir, this is ``Process.send_after/3,4``.
    """
    return _arm(dest, seconds, abs, lambda _: message)


def start_timer(
    dest: Pid | str | type, message: Any, seconds: Seconds, *, abs: bool = False
) -> Ref:
    """Do as ``send_after``, but send ``TimerFired(ref, message)``: ``erlang:start_timer/3,4``."""
    return _arm(dest, seconds, abs, lambda ref: TimerFired(ref, message))


def cancel_timer(ref: Ref, *, async_: bool = False, info: bool = True) -> float | None:
    """Cancel a timer, and return the seconds that it had left.

    The result is None if the timer has already fired or been cancelled.

    The options are those of Elixir's ``Process.cancel_timer/2``. With ``async_=True``, the function
    returns None, and you get the result in a message ``TimerCancelled(ref, seconds or None)``. With
    ``info=False``, it returns None and sends no message.
    """
    checked_ref(ref, "cancel_timer")
    me = current()
    left = me.node.timers.cancel(ref, me.node.clock.now())
    if info and async_:
        me.put(TimerCancelled(ref, left))
    return left if info and not async_ else None


def read_timer(ref: Ref, *, async_: bool = False) -> float | None:
    """Return the seconds left, or None if the timer is not armed.

    With ``async_`` the function returns None and the result arrives as
    ``TimerRead(ref, seconds or None)``.
    """
    checked_ref(ref, "read_timer")
    me = current()
    left = me.node.timers.read(ref, me.node.clock.now())
    if not async_:
        return left
    me.put(TimerRead(ref, left))
    return None


# Information about the processes of this node: ``info``, ``alive`` and ``list_``.


def alive(pid: Pid) -> bool:
    """Return whether a process is alive. ``pid`` must belong to this node."""
    me = current()
    if not me.node.is_here(checked_pid(pid, "alive")):
        raise BadArgument(f"alive({pid!r}): it belongs to another node; monitor it, or ask there")
    return pid in me.node.procs


def list_() -> list[Pid]:
    """Return the pids of the live processes of this node: ``Process.list()``."""
    return list(current().node.procs)


INFO: dict[str, Callable[[Process], Any]] = {
    "registered_name": lambda proc: proc.name,
    "messages": lambda proc: list(map(message_of, queued(proc))),
    "message_queue_len": queue_length,
    "links": lambda proc: list(proc.links or ()),
    "monitors": lambda proc: [held.target for held in list((proc.monitors or {}).values())],
    "monitored_by": lambda proc: [holder for holder, _ in list((proc.monitored_by or {}).values())],
    "trap_exit": lambda proc: proc.trap_exit,
    "status": lambda proc: "waiting" if proc.waiting else "running",
    "kind": lambda proc: proc.kind,
    "dictionary": lambda proc: dict(proc.dictionary or {}),
    "ancestors": lambda proc: proc.ancestors,
    "callers": lambda proc: proc.callers,
    "initial_call": initial_call,
}


def info(pid: Pid, *items: str) -> dict[str, Any] | None:
    """Return the items asked for (default: all) of a process of this node; None if it is dead.

    "message_queue_len" takes constant time, so a producer can afford to ask for it.
    """
    unknown = [item for item in items if not isinstance(item, str) or item not in INFO]
    if unknown:
        raise BadArgument(f"info item {shown(unknown[0])}; expected one of {', '.join(INFO)}")
    me = current()
    proc = me.node.procs.get(checked_pid(pid, "info"))
    if proc is None:
        return None

    def read() -> dict[str, Any] | None:
        with proc.owned:
            return dict((item, INFO[item](proc)) for item in items or INFO) if proc.alive else None

    elsewhere = THREAD.sched is not proc.sched and me.kind == "thread"
    if isinstance(proc, GreenProcess) and elsewhere and may_wait():
        # Read on its scheduler's thread, after everything that was sent to it before.
        def begin(done: Done[dict[str, Any] | None]) -> None:
            proc.sched.post(None, lambda: done(read))

        return offload(me, begin)
    return read()


# The process dictionary: Elixir's ``Process.put``, ``get``, ``get_keys`` and ``delete``.
#
# Keys must be hashable; any other value raises ``BadArgument``.


def put(key: Any, value: Any) -> Any:
    """Store a value in the process dictionary, and return the previous value, or None.

    Each process has a *process dictionary* for its own use, much like thread-local storage.
    """
    check_key("process.put", key)
    me = current()
    if me.dictionary is None:
        me.dictionary = {}
    before = me.dictionary.get(key)
    me.dictionary[key] = value
    return before


def get(key: Any, default: Any = None) -> Any:
    """Return a value of the process dictionary, or ``default``."""
    check_key("process.get", key)
    return (current().dictionary or {}).get(key, default)


def get_keys(value: Any) -> list[Any]:
    """Return the keys of the process dictionary that have ``value``."""
    return [key for key, held in (current().dictionary or {}).items() if same(held, value)]


def delete(key: Any) -> Any:
    """Remove a key from the process dictionary; return the value it had, or None."""
    check_key("process.delete", key)
    return (current().dictionary or {}).pop(key, None)


def self_pid() -> Pid:
    """Return the current process's pid: ``self()``."""
    return current().pid


def make_ref() -> Ref:
    """Return a new reference, unique across all nodes: ``make_ref/0``."""
    return current().node.new_ref()


# Sending and receiving.


@overload
def send[T](dest: Dest, message: T) -> T: ...


@overload
def send(dest: Dest, message: object, *, nosuspend: bool, noconnect: bool = ...) -> Sent: ...


@overload
def send(dest: Dest, message: object, *, noconnect: bool) -> Sent: ...


def send(dest: Dest, message: Any, *, nosuspend: bool = False, noconnect: bool = False) -> Any:
    """Put ``message`` into the mailbox of a process, and return the message.

    ``dest`` is a pid, a name or an alias. You get no confirmation: a message to a dead pid, or to
    an ``At(name, node)`` that does not exist, is silently dropped, as in OTP.

    The function normally returns at once. But if more than a megabyte is queued for the receiver's
    node, it waits until half of that has been sent. It also waits for room in a full mailbox, as
    ``process.limit_mailbox`` describes. In a coroutine it raises ``Busy`` instead of waiting.

    With either of these options, the function returns "ok" if it has sent the message, like
    Elixir's ``Process.send/3``:

    - With ``nosuspend=True``, it sends nothing and returns "nosuspend" if you would have to wait,
      or if the mailbox would refuse the message.
    - With ``noconnect=True``, it sends nothing and returns "noconnect" if the receiver's node is
      not connected.

    Raises ``NotRegistered`` if no process holds the local, ``Global`` or ``Via`` name, and
    ``NotSendable`` if the message cannot be sent to another node.
    """
    me = current()
    if nosuspend or noconnect:
        return _send_if(me, dest, message, nosuspend, noconnect)
    if type(dest) is not Pid and not isinstance(dest, (Ref, At)):
        return send(_found(me, dest), message)
    send_from(me, dest, message)
    return message


def _found(me: Process, dest: Dest) -> Pid:
    pid = where(me, dest)
    if pid is None:
        raise NotRegistered(f"no process is registered as {shown(dest)}{name_hint(me.node, dest)}")
    return pid


def _send_if(me: Process, dest: Dest, message: Any, nosuspend: bool, noconnect: bool) -> Sent:
    goal = dest if isinstance(dest, (Pid, Ref, At)) else _found(me, dest)
    router = me.node.router
    if router is not None and not me.node.is_here(goal):
        if noconnect and goal.node not in router.nodes("all"):
            return "noconnect"
        if nosuspend and me.node.connections.is_busy(me, goal.node):
            return "nosuspend"
    if nosuspend and me.node.delivery.is_full(goal):
        return "nosuspend"
    send(goal, message)
    return "ok"


@expects_exit
def receive(
    *types: type,
    where: CalledBack[Callable[[Any], bool] | None] = None,
    timeout: Seconds | None = None,
) -> Any:
    """Wait for a message, remove it from your mailbox, and return it.

    You get the first message that has one of the ``types`` and for which ``where(message)`` is
    true. Other messages stay in the mailbox, in order::

        down = process.receive(Down, where=lambda down: down.ref == ref, timeout=5)

    Raises ``ReceiveTimeout`` after ``timeout`` seconds; None waits forever. With ``timeout=0``, the
    function checks the mailbox once, and lets other processes run if nothing matches. A green
    process that has run for a millisecond also lets others run before it takes a message.

    The search begins at the oldest message, so its cost grows with the messages that it passes
    over. ``task.await_`` and ``gen_server.receive_response`` are not slowed by such a backlog.

    In a coroutine, use ``await aio.receive(...)``. This function raises ``WouldBlockLoop`` there
    unless ``timeout`` is 0, and never lets other asyncio tasks run.
    """
    timeout = check_timeout(timeout)
    proc = current() if timeout == 0 else current_for_blocking("process.receive")
    deadline = None if timeout is None else proc.node.clock.now() + timeout
    seen = 0
    taken = proc.taken
    waited = False
    if proc.mailbox and proc.turn_is_over():
        proc.yield_now()
    while True:
        if proc.taken != taken:
            seen, taken = 0, proc.taken  # a signal handler took a message: indices have shifted
        try:
            found, item, seen = scan(proc, seen, types, where)
        except TypeError:
            check_wanted(types, where)
            raise
        if found:
            return item
        check_wanted(types, where)  # only now: arguments that found a message were valid
        if deadline is not None and proc.node.clock.now() >= deadline:
            if not waited:
                proc.yield_now()  # a polling process must yield, or the sender never runs
            raise no_message(types, timeout)
        proc.park(RECEIVE, deadline, seen)
        waited = True


def sleep(seconds: Seconds) -> None:
    """Wait ``seconds`` (``float("inf")`` forever); messages stay in the mailbox.

    0 yields to other processes. Raises ``WouldBlockLoop`` in a coroutine.
    """
    seconds = check_seconds("seconds", seconds)
    proc = current_for_blocking("process.sleep")
    now = proc.node.clock.now
    sleep_until(proc, now, now() + seconds, SLEEP)
    if proc.sched is not None:  # an endless green callback may yield with ``sleep(0)`` only
        proc.leave(SLEEP)


# Links and monitors.


def link(pid: Pid) -> None:
    """Link the current process to ``pid``, so that if either process fails, the other ends too.

    Linking twice has no further effect. Raises ``NoProcess`` if ``pid`` is a dead process of this
    node. If you trap exits, you receive ``Exit(pid, "noproc")`` instead.
    """
    checked_pid(pid, "link")
    me = current()
    if pid == me.pid:
        return
    node = me.node
    if node.is_here(pid) and pid not in node.procs and not me.trap_exit:
        raise NoProcess(f"cannot link to {pid!r}: it is not alive")
    with me.owned:
        if me.links is None:
            me.links = {}
        if pid in me.links:
            return
        me.links[pid] = None
        if me.unlinking:
            me.unlinking.pop(pid, None)
    node.delivery.send_signal(me, LinkSignal(me.pid, pid))


def unlink(pid: Pid) -> None:
    """Remove the link; no ``Exit`` of ``pid`` arrives after this returns."""
    checked_pid(pid, "unlink")
    me = current()
    if (term := me.term) is not None:
        term.unlinked(me, pid)
    _unlink_to_end(pid)


def _unlink_to_end(pid: Pid) -> None:
    """Remove a link. The process stays in its term, so that a successor waits for its code."""
    me = current()
    number = next(me.node.numbers)
    with me.owned:
        linked = me.links is not None and me.links.pop(pid, 0) is None
        if linked:
            if me.unlinking is None:
                me.unlinking = {}
            me.unlinking[pid] = number
    if linked:
        me.node.delivery.send_signal(me, UnlinkSignal(me.pid, pid, number))


def monitor(target: Dest, alias: AliasMode | None = None, tag: Any = None) -> Ref:
    """Ask for a ``Down`` message when the process ``target`` ends.

    If the process is not alive, the message arrives at once, with the reason "noproc". The function
    returns a reference, which you find again in the message, and can pass to ``process.demonitor``.

    If ``target`` is a local name, the message has ``At(name, node)`` in place of the pid. ``tag``
    is a value of yours that is put into the message. With ``alias``, the reference also serves as
    an address for your process, as ``process.alias`` describes.
    """
    me = current()
    node = me.node
    if alias is not None and alias not in ALIAS_MODES:
        raise BadArgument(f"alias={shown(alias)}; expected one of {', '.join(ALIAS_MODES)}")
    goal: Pid | At
    if isinstance(target, (Pid, At)):
        goal = target
    elif isinstance(target, (Global, Via)):
        goal = where(me, target) or At(shown(target)[:MAX_NAME], node.name)
    elif isinstance(target, Ref):
        raise BadArgument(f"monitor({shown(target)}): expected a Pid or a name")
    else:
        goal = At(local_key(target), node.name)
    ref = node.new_ref(me.pid.number)
    if goal == me.pid:
        return ref
    with me.owned:
        Monitor(goal, tag).enter(me, ref)
        if alias is not None:
            if me.aliases is None:
                me.aliases = {}
            me.aliases[ref] = Alias(alias)
    node.delivery.send_signal(me, MonitorSignal(me.pid, goal, ref))
    return ref


def demonitor(ref: Ref, flush: bool = False, info: bool = False) -> bool:
    """Remove a monitor; no new ``Down`` of it arrives after this returns.

    ``flush`` also removes a ``Down`` that is already in the mailbox. Returns True or, with
    ``info``, whether the monitor was still active.
    """
    checked_ref(ref, "demonitor")
    me = current()
    with me.owned:
        held = active_monitor(me, ref)
    if held is not None:
        # First the signal: if the process is killed here, its death removes the monitor.
        me.node.delivery.send_signal(me, DemonitorSignal(me.pid, held.target, ref))
    with me.owned:
        held = active_monitor(me, ref)
        if held is not None and me.monitors is not None:
            del me.monitors[ref]
        if me.aliases is not None:
            alias = me.aliases.get(ref)
            if alias is not None and held is not None and alias.mode != "explicit_unalias":
                del me.aliases[ref]
    if held is None and flush:
        take_answer(me, (ref,), (Down,))
    return held is not None if info else True


def alias(mode: Literal["explicit_unalias", "reply"] = "explicit_unalias") -> Ref:
    """Return an *alias*, a temporary address at which others can send you messages.

    The alias is valid until you call ``process.unalias``, and later messages to it are dropped.
    With the mode "reply", the alias is valid for only one message.
    """
    if mode not in ("explicit_unalias", "reply"):
        raise BadArgument(f"alias({shown(mode)}): expected 'explicit_unalias' or 'reply'")
    me = current()
    ref = me.node.new_ref(me.pid.number)
    with me.owned:
        if me.aliases is None:
            me.aliases = {}
        me.aliases[ref] = Alias(mode)
    return ref


def unalias(ref: Ref) -> bool:
    """Deactivate an alias of the current process; return whether it was active."""
    checked_ref(ref, "unalias")
    me = current()
    with me.owned:
        return me.aliases is not None and me.aliases.pop(ref, None) is not None


# Exits.


def exit(target: Any = "normal", *reason: Any) -> None:
    """End the current process, or send an exit signal to another process.

    ``exit(reason)`` ends the process that calls it. ``exit(pid, reason)`` ends the process ``pid``,
    unless that process traps exits, in which case it receives an ``Exit`` message. Two reasons are
    special:

    - "kill" ends even a process that traps exits. Links and monitors report the reason as "killed".
    - "normal" from another process is ignored, unless the receiver traps exits.
    """
    if not reason:
        raise ProcessExit(target)
    pid = checked_pid(target, "exit")
    me = current()
    me.node.delivery.send_signal(me, ExitSignal(me.pid, pid, reason[0], False))
    if not me.alive:
        me.raise_dead()


def _shut_down(pid: Pid, seconds: float | None = None) -> None:  # pyright: ignore[reportUnusedFunction]
    """Ask a child to end with "shutdown" after its current callback; for supervisors.

    The caller must kill the child when its shutdown time of ``seconds`` is over. A child on another
    node is ended at once, as by ``exit``.
    """
    me = current()
    proc = me.node.procs.get(pid)
    if proc is None:
        exit(pid, SHUTDOWN)
    else:
        proc.shut_down(me.pid, seconds)


def limit_mailbox(max_queue: int, overflow: Overflow = "wait") -> None:
    """Limit the mailbox of the current process to ``max_queue`` messages, casts and calls.

    Server classes and start functions take the same two options. ``overflow`` says what happens
    when a message arrives at a full mailbox:

    - "wait": the sender waits for room, and a caller waits at most until its timeout. In a
      coroutine, ``send`` and ``cast`` raise ``Busy`` instead, so use ``await aio.sending(...)``.
    - "refuse": the new message is dropped. A call raises ``CallExit(("mailbox_full", max_queue))``.
    - "drop_oldest": the oldest message is dropped. If that is a call, it fails as above.
    - "exit": the process ends with the reason ``("mailbox_full", max_queue)``, as if killed.

    ``Exit`` and ``Down`` messages, replies, and the messages that were queued before you set the
    limit do not count, and are never dropped. Nor does the limit apply to messages to an alias,
    ``sys`` requests, otpy's own messages, or messages that a process schedules for itself with
    ``send_after``. The limit does hold while a server is suspended or is a standby.

    With "wait", senders continue in the order in which they came. Avoid sending in a circle,
    because two processes that send to each other's full mailboxes wait forever. Some senders cannot
    wait, and so exceed the limit: the process itself, Erlang and Elixir nodes, and otpy's own
    servers. Each other node may exceed it too, by about ``max_queue`` plus 32 messages.

    A call that times out stays in the mailbox. To keep a server from working for callers that have
    given up, use "drop_oldest" with a limit that the server can work off within their timeout.

    If messages are dropped, the node reports that as ``mailbox_full``.

    Raises ``BadArgument``.
    """
    options = limit_options(max_queue, overflow)
    if options is None:
        raise BadArgument("max_queue=None; expected a number of messages, 1 or more")
    me = current()
    me.taken += 1  # a search that this call interrupts begins again
    limit_own(me, options)


def flag(*, trap_exit: bool) -> bool:
    """Choose whether the current process traps exits, and return the previous setting.

    Normally a process ends when a linked process fails. After ``process.flag(trap_exit=True)``, it
    receives an ``Exit`` message instead.
    """
    check_flag("trap_exit", trap_exit)
    me = current()
    with me.owned:
        before, me.trap_exit = me.trap_exit, trap_exit
    return before


__all__ = [
    "AliasMode",
    "Dest",
    "Overflow",
    "actor_ref",
    "alias",
    "alive",
    "await_coroutine",
    "blocking",
    "cancel_timer",
    "controlling_process",
    "delete",
    "demonitor",
    "disown",
    "exit",
    "flag",
    "get",
    "get_keys",
    "info",
    "limit_mailbox",
    "link",
    "list_",
    "make_ref",
    "monitor",
    "monotonic_time",
    "own",
    "put",
    "read_timer",
    "receive",
    "register",
    "registered",
    "self_pid",
    "send",
    "send_after",
    "sleep",
    "spawn",
    "spawn_link",
    "spawn_monitor",
    "spawn_request",
    "start_timer",
    "unalias",
    "unlink",
    "unregister",
    "whereis",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
