"""The fork server: a process that has otpy loaded and forks children, so that they start fast.

It has a single thread and loads no code of the user, so it may fork; a program with a node may not.
It also watches its children from outside, whatever they or the program do:

- Each child has a status socket, on which the program orders signals for it and reports its lease.
  The server writes to that socket how the child has ended.
- The server ends all children, and then itself, when the program ends for any reason.
- A child is killed when its lease expires. A command is asked to stop a moment earlier, and has the
  same moment if the program dies, because a relay such as sudo cannot pass SIGKILL on.
- A contained child leads a process group, which is killed when the child ends. On Linux the server
  also kills the descendants that have left the group, before it reports the end.

The child of a command adopts its own orphans, so the server suspends it and kills what is below it
first. Isolated code would not expect children that it has not started, so the server adopts its
orphans. To show whose they are, each child writes its pid into ``RLIMIT_LOCKS``, a limit that Linux
passes on but does not enforce. An orphan that has lost this mark ends with the last child that it
may belong to, or with a command's child that somebody else has killed.

The server never waits for a contained child, because that would delay the lease of another.
"""

import gc
import os
import select
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, NoReturn

from otpy._system import clocks, kernel, processes
from otpy._system.signals import spare_signals
from otpy.peer._fork_client import Cause
from otpy.peer._sweeps import SWEEP_INTERVAL, Survivor, Sweep, print_survivors
from otpy.peer._wire import Frame, Wire

# Relies on internals of CPython: the garbage collector leaves frozen objects alone. If that
# changes, collections take longer, and children share less memory. No test checks that here.

PARENT_INTERVAL = 0.25  # seconds between two checks that the program lives
MEMORY_INTERVAL = processes.USAGE_INTERVAL  # seconds between two checks of ``max_memory``
DUMP_TIMEOUT = 1.0  # seconds for a child that has exceeded a limit to write its traceback and end
OOM_WINDOW = 5.0  # seconds for which a kill by the kernel may explain the end of a child
DUMP_SIGNAL = signal.SIGVTALRM  # a child writes its traceback and ends; programs rarely use it
# The first interrupts a child's callback or stops its command; the second ends a wait for threads.
INTERRUPT_SIGNAL, LAST_SIGNAL = spare_signals()
IGNORED = (signal.SIGINT, signal.SIGTERM)  # the program decides when the server ends


def main(preload: list[str], control: int, contains: bool) -> None:
    """Serve until the process that started the server ends, or closes its side of ``control``."""
    parent = os.getppid()
    for number in IGNORED:
        signal.signal(number, signal.SIG_IGN)
    for order in (INTERRUPT_SIGNAL, LAST_SIGNAL):  # a child may get one before it is ready
        signal.signal(order, do_nothing)
    for module in preload:
        __import__(module)
    if contains:
        kernel.adopt_orphans()
    gc.freeze()  # a collection in a child would copy the memory that it shares with the others
    server = Server(Wire(socket.socket(fileno=control)), parent, contains)
    try:
        server.serve()
    finally:
        server.end_children()
    os._exit(0)  # the program may wait for this, and there is nothing to clean up


def do_nothing(_number: int, _frame: object) -> None:
    """Do nothing: Python writes to the wakeup socket for each signal that has a handler."""


class Child:
    """A child whose end is not reported yet. ``cause`` is set once it is signalled for a limit."""

    def __init__(self, pid: int, status: Wire, max_memory: int | None, is_command: bool) -> None:
        self.pid = pid
        self.status = status
        self.max_memory = max_memory
        self.is_command = is_command
        self.cause: Cause = None
        self.alarms: list[tuple[float, int]] = []  # the signals to send it, each with its time
        self.expires = inf  # when it is killed, unless the program moves that time
        self.margin = 0.0  # the seconds before ``expires`` at which it is asked to stop
        self.is_awaited = False  # True once the program has ordered its end
        self.killed = False
        self.paused = False
        self.code: int | None = None  # its exit code, once it is reaped
        self.survivors: list[Survivor] = []

    @property
    def expiry_begins(self) -> float:
        """When the server begins to end it because its lease has not been renewed."""
        return inf if self.killed or self.cause == "expired" else self.expires - self.margin

    def end_within_margin(self, now: float) -> None:
        """Ask the child to stop now, and kill it when the margin or the lease is over."""
        kill_time = min(self.expires, now + self.margin)
        if kill_time > now:
            self.alarms.append((now, INTERRUPT_SIGNAL))
        self.alarms.append((kill_time, signal.SIGKILL))


class OomKills:
    """The kernel's kills for lack of memory. It counts them, but does not say whom they hit."""

    def __init__(self, count: Callable[[], int]) -> None:
        self._count = count
        self._settled = self._seen = count()  # kills up to ``_settled`` explain nothing
        self._due = 0.0

    def age(self, now: float) -> None:
        """Forget the kills that have not explained the end of a child for ``OOM_WINDOW``."""
        if now >= self._due:
            self._due = now + OOM_WINDOW
            self._settled, self._seen = max(self._settled, self._seen), self._count()

    def explain(self) -> bool:
        """Return whether a recent kill is left that explains a SIGKILL, and use it up."""
        left = self._count() > self._settled
        self._settled += left
        return left


class Server:
    def __init__(self, control: Wire, parent: int, contains: bool) -> None:
        self.control = control
        self.parent = parent
        self.contains = contains
        self.rights = processes.rights(parent)
        self.retired = False  # it forks no more, and ends with its last child
        self.children: dict[int, Child] = {}  # by pid, until they are reaped
        self.sweeps: dict[Child, Sweep] = {}  # the children whose descendants are being killed
        self.survivors: set[int] = set()  # descendants that could not be killed
        self.watched: dict[int, Child] = {}  # by the descriptor of the status socket
        self.oom_kills = OomKills(processes.oom_kills)
        self.wakeup, self.waker = socket.socketpair()
        self.waker.setblocking(False)
        signal.signal(signal.SIGCHLD, do_nothing)
        signal.set_wakeup_fd(self.waker.fileno(), warn_on_full_buffer=False)
        self.poll = select.poll()
        for sock in (control.sock, self.wakeup):
            self.poll.register(sock, select.POLLIN)

    def serve(self) -> None:
        with suppress(EOFError, ConnectionError):
            self.control.send(())
            due = 0.0
            # It watches its parent, because a forked copy of the program keeps the sockets open.
            while os.getppid() == self.parent and (self._has_work() or not self.retired):
                limited = any(child.max_memory for child in self.children.values())
                ready = self._watch(MEMORY_INTERVAL if limited else PARENT_INTERVAL)
                if self.control.sock.fileno() in ready:
                    self._handle_request()
                if self.contains and clocks.monotonic() >= due:
                    due = clocks.monotonic() + MEMORY_INTERVAL
                    self._check_memory()

    def end_children(self) -> None:
        self.poll.unregister(self.control.sock)
        self._watch(0.0)  # the program may have renewed a lease just before its end
        for child in self.children.values():
            self._abandon(child)
        while self._has_work():
            self._watch(PARENT_INTERVAL)

    def _has_work(self) -> bool:
        return bool(self.children or self.sweeps)

    def _watch(self, seconds: float) -> set[int]:
        """Wait for an event, and do what is due for the children; return the readable sockets."""
        ready = {fd for fd, _ in self.poll.poll(1000 * min(seconds, self._time_to_next_step()))}
        for fd in ready & self.watched.keys():
            self._take_orders(self.watched[fd])
        if self.wakeup.fileno() in ready:
            self.wakeup.recv(4096)
            self._reap()
        self._send_due_signals()
        self._sweep()
        return ready

    def _time_to_next_step(self) -> float:
        now = clocks.monotonic()
        times = [now + SWEEP_INTERVAL if self.sweeps else inf]
        for child in self.children.values():
            times += [when for when, _ in child.alarms]
            times.append(child.expiry_begins)
        return max(0.0, min(times) - now)

    # Requests of the program.

    def _handle_request(self) -> None:
        try:
            frame = self.control.receive()
        except OSError as error:
            self.control.send((None, str(error)))
            return
        match frame.head:
            case ["fork", program, max_memory]:
                self._fork(program, max_memory, frame)
            case ["pause", pid]:
                self._pause(pid)
                self.control.send(())
            case ["resume", pid]:
                self._resume(pid)
                self.control.send(())
            case _:
                self.retired = True

    def _pause(self, pid: int) -> None:
        """Stop a child, and wait until its last thread has stopped."""
        child = self.children.get(pid)
        if child is None:
            return
        os.kill(pid, signal.SIGSTOP)
        if child.paused:  # the kernel reports a stop only once
            return
        _, status = os.waitpid(pid, os.WUNTRACED)
        if os.WIFSTOPPED(status):
            child.paused = True
        else:
            self._ended(self.children.pop(pid), os.waitstatus_to_exitcode(status))

    def _resume(self, pid: int) -> None:
        if child := self.children.get(pid):
            child.paused = False
            os.kill(pid, signal.SIGCONT)

    def _fork(self, program: str, max_memory: int | None, frame: Frame) -> None:
        if self.retired or processes.rights(self.parent) != self.rights:
            for fd in frame.fds:
                os.close(fd)
            self.control.send((None, "the program's user or groups have just changed"))
            return
        status, fds = Wire(socket.socket(fileno=frame.fds[0])), frame.fds[1:]
        module, plan = sys.modules[program], frame.value.open()
        if hasattr(module, "prepare"):
            module.prepare(plan)
        server = os.getpid()
        is_command = self.contains and plan.get("is_command", False)
        # A request to stop a command must stay pending until the child has its handler.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [INTERRUPT_SIGNAL] if is_command else [])
        try:
            pid = os.fork()
        except OSError as error:
            status.close()
            self.control.send((None, error.errno, error.strerror))
        else:
            if pid == 0:
                status.close()
                self._run_child(server, module, fds, plan)
            if self.contains:
                with suppress(OSError):  # as the child does, because either may be first
                    os.setpgid(pid, pid)
            child = self.children[pid] = Child(pid, status, max_memory, is_command)
            self.watched[status.sock.fileno()] = child
            self.poll.register(status.sock, select.POLLIN)
            self.control.send((pid,))
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            for fd in fds:
                os.close(fd)

    def _run_child(self, server: int, module: Any, fds: Sequence[int], plan: Any) -> NoReturn:
        code = 1
        try:
            processes.die_with_parent()
            if os.getppid() != server:  # the server ended before that call
                os._exit(1)
            if self.contains:
                os.setpgid(0, 0)
                processes.mark_descendants()
            else:
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                signal.signal(signal.SIGINT, signal.default_int_handler)
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            for child in (*self.children.values(), *self.sweeps):
                child.status.close()
            self.control.close()
            self.wakeup.close()
            self.waker.close()
            module.main(fds, plan)
            code = 0
        except BaseException as error:  # noqa: BLE001 - a child must not return into the server's code
            sys.excepthook(type(error), error, error.__traceback__)
        finally:
            try:
                sys.stdout.flush()
                sys.stderr.flush()
            finally:
                os._exit(code)

    # Ending a child.

    def _take_orders(self, child: Child) -> None:
        try:
            self._take_order(child)
            while child.status.has_data:
                self._take_order(child)
        except EOFError:
            self._abandon(child)

    def _take_order(self, child: Child) -> None:
        what, *fields = child.status.receive().head
        if what == "lease":
            child.expires, child.margin = fields
        else:
            child.is_awaited = True
            child.alarms += [(clocks.monotonic() + seconds, number) for seconds, number in fields]

    def _abandon(self, child: Child) -> None:
        """End a child whose program has died or forgotten it."""
        self._unwatch(child)
        child.end_within_margin(clocks.monotonic())

    def _send_due_signals(self) -> None:
        now = clocks.monotonic()
        for child in self.children.values():
            if child.expiry_begins <= now:
                child.cause = "expired"
                child.end_within_margin(now)
            for when, number in sorted(child.alarms):
                if when <= now:
                    child.alarms.remove((when, number))
                    self._signal(child, number)

    def _signal(self, child: Child, number: int) -> None:
        if child.killed:
            return
        child.killed = number == signal.SIGKILL
        if child.killed and child.is_command:
            self.sweeps[child] = Sweep(child.pid)
            number = signal.SIGSTOP  # it keeps its orphans until the sweep is over
        os.kill(child.pid, number)  # it is not reaped yet, so the pid is still its own

    def _unwatch(self, child: Child) -> None:
        if self.watched.pop(child.status.sock.fileno(), None) is not None:
            self.poll.unregister(child.status.sock)

    def _check_memory(self) -> None:
        for child in self.children.values():
            if child.cause is None and child.max_memory is not None:
                used = processes.usage(child.pid)
                if used is not None and used.memory > child.max_memory:
                    child.cause, now = "max_memory", clocks.monotonic()
                    child.alarms += [(now, DUMP_SIGNAL), (now + DUMP_TIMEOUT, signal.SIGKILL)]
        self.oom_kills.age(clocks.monotonic())

    def _reap(self) -> None:
        for pid, code in processes.reap_children():
            self.survivors.discard(pid)
            if child := self.children.pop(pid, None):
                self._ended(child, code)

    def _ended(self, child: Child, code: int) -> None:
        self._unwatch(child)
        child.code = code
        if code == -DUMP_SIGNAL and child.max_memory is not None:
            child.cause = "max_memory"  # the child has noticed it first
        elif code == -signal.SIGKILL and not child.killed and self.oom_kills.explain():
            child.cause = "out_of_memory"
        if self.contains:
            with suppress(ProcessLookupError, PermissionError):  # the group is empty
                os.killpg(child.pid, signal.SIGKILL)
            self.sweeps[child] = Sweep(os.getpid(), partial(self._may_outlive, child))
        else:
            self._report(child)

    def _may_outlive(self, ended: Child, pid: int) -> bool:
        """Return whether a child or an orphan of the server goes on after the end of a child."""
        if pid in self.children or pid in self.survivors:
            return True
        if (origin := processes.marked_by(pid)) is not None:
            return origin != ended.pid and origin in (*self.children, *(x.pid for x in self.sweeps))
        if ended.is_command and ended.code and not ended.killed:
            return False  # the server has adopted the command's orphans, which must all end
        return not all(child.is_command for child in self.children.values())

    def _sweep(self) -> None:
        """Go on killing descendants. When those of a child have gone, kill or report that child."""
        for child in list(self.sweeps):
            survivors = self.sweeps[child].step()
            if survivors is None:
                continue
            del self.sweeps[child]
            child.survivors += survivors
            self.survivors.update(one.pid for one in survivors)
            if child.code is None:
                os.kill(child.pid, signal.SIGKILL)
            else:
                self._reap()  # a successor may look for the pid of its predecessor
                self._report(child)

    def _report(self, child: Child) -> None:
        is_logged = child.is_awaited or child.cause != "expired"  # a frozen node logs nothing
        try:
            child.status.send((child.code, child.cause, *map(tuple, child.survivors)))
        except ConnectionError:
            is_logged = False
        if not is_logged or os.getppid() != self.parent:
            print_survivors(child.survivors)
        child.status.close()
