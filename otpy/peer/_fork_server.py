"""The fork server: a process that has otpy loaded and forks children, so that they start fast.

It has a single thread and loads no code of the user, so it may fork; a program with a node may not.
It also watches its children from outside, whatever they or the program do:

- Each child has a status socket, on which the program orders signals for it. The server kills the
  child when the program shuts that socket down, and writes to it how the child has ended.
- The server kills all children and ends when the program ends, for any reason.
- A contained child leads a process group, which is killed when the child ends. On Linux the server
  also adopts its orphans, reaps them, and kills them with it even if they have left the group.

To show the server whose descendant an orphan is, each child writes its pid into ``RLIMIT_LOCKS``.
Linux passes that limit on to descendants, but does not enforce it. An orphan that has lost this
mark ends with the last child.
"""

import gc
import os
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from typing import Any, NoReturn

from otpy._system import clocks, processes
from otpy._system.signals import spare_signals
from otpy.peer._fork_client import Cause
from otpy.peer._wire import Frame, Wire

# Relies on internals of CPython: the garbage collector leaves frozen objects alone. If that
# changes, collections take longer, and children share less memory. No test checks that here.

PARENT_INTERVAL = 0.25  # seconds between two checks that the program lives
MEMORY_INTERVAL = processes.USAGE_INTERVAL  # seconds between two checks of ``max_memory``
DUMP_TIMEOUT = 1.0  # seconds for a child that has exceeded a limit to write its traceback and end
OOM_WINDOW = 5.0  # seconds for which a kill by the kernel may explain the end of a child
STRAY_TIMEOUT = 2.0  # seconds for the descendants of a child to end
STRAY_INTERVAL = 0.001  # seconds between two checks whether they have
DUMP_SIGNAL = signal.SIGVTALRM  # a child writes its traceback and ends; programs rarely use it
# With the first a child's callback gets ``ProcessExit``; the second ends the wait for its threads.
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
        processes.adopt_orphans()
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
    """A child that runs. ``cause`` is set once it has been signalled for a limit."""

    def __init__(self, pid: int, status: Wire, max_memory: int | None) -> None:
        self.pid = pid
        self.status = status
        self.max_memory = max_memory
        self.cause: Cause = None
        self.alarms: list[tuple[float, int]] = []  # when it gets which signal
        self.expires = inf  # when it is killed, unless the program moves that time
        self.killed = False
        self.paused = False


class OomKills:
    """The kernel's kills for lack of memory. It counts them, but does not say whom they hit."""

    def __init__(self, count: Callable[[], int]) -> None:
        self._count = count
        self._settled = self._seen = count()  # the first counts kills that are explained or old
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
    """The server with its children."""

    def __init__(self, control: Wire, parent: int, contains: bool) -> None:
        self.control = control
        self.parent = parent
        self.contains = contains
        self.rights = processes.rights(parent)
        self.retired = False  # it forks no more, and ends with its last child
        self.children: dict[int, Child] = {}  # by pid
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
        """Serve until the program ends."""
        with suppress(EOFError, ConnectionError):
            self.control.send(())
            due = 0.0
            # It watches its parent, because a forked copy of the program keeps the sockets open.
            while os.getppid() == self.parent and (self.children or not self.retired):
                limited = any(child.max_memory for child in self.children.values())
                interval = MEMORY_INTERVAL if limited else PARENT_INTERVAL
                ready = {fd for fd, _ in self.poll.poll(1000 * self._ring(interval))}
                for fd in ready & self.watched.keys():
                    self._take_alarms(self.watched[fd])
                if self.wakeup.fileno() in ready:
                    self.wakeup.recv(4096)
                    self._reap()
                if self.control.sock.fileno() in ready:
                    self._obey()
                if self.contains and clocks.monotonic() >= due:
                    due = clocks.monotonic() + MEMORY_INTERVAL
                    self._check_memory()

    def end_children(self) -> None:
        """Kill all children, and wait until they have ended."""
        for child in self.children.values():
            self._kill(child)
        while self.children:
            self._reap(0)

    # Requests of the program.

    def _obey(self) -> None:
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
            child = self.children[pid] = Child(pid, status, max_memory)
            self.watched[status.sock.fileno()] = child
            self.poll.register(status.sock, select.POLLIN)
            self.control.send((pid,))
        finally:
            for fd in fds:
                os.close(fd)

    def _run_child(self, server: int, module: Any, fds: Sequence[int], plan: Any) -> NoReturn:
        """Run a child from the fork to its end."""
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
            for wire in (self.control, *(child.status for child in self.children.values())):
                wire.close()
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

    def _take_alarms(self, child: Child) -> None:
        try:
            alarms = child.status.receive().head
            while child.status.has_data:
                alarms += child.status.receive().head
        except EOFError:
            self._kill(child)
            return
        for seconds, number in alarms:
            if number is None:
                child.expires = seconds
            else:
                child.alarms.append((clocks.monotonic() + seconds, number))

    def _ring(self, wait: float) -> float:
        """Send the signals that are due; return the seconds to the next, or at most ``wait``."""
        now = clocks.monotonic()
        for child in self.children.values():
            if child.expires > now:
                wait = min(wait, child.expires - now)
            elif not child.killed:
                child.cause = "expired"
                self._kill(child)
            for when, number in sorted(child.alarms):
                if when > now:
                    wait = min(wait, when - now)
                else:
                    child.alarms.remove((when, number))
                    child.killed |= number == signal.SIGKILL
                    os.kill(child.pid, number)
        return wait

    def _kill(self, child: Child) -> None:
        child.killed = True
        self._unwatch(child)
        os.kill(child.pid, signal.SIGKILL)  # it is not reaped yet, so the pid is still its own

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

    def _reap(self, options: int = os.WNOHANG) -> None:
        """Report the children that have ended. Without ``WNOHANG``, wait for the first."""
        while self.children:
            pid, status = os.waitpid(-1, options)
            if pid == 0:
                return
            options = os.WNOHANG
            child = self.children.pop(pid, None)
            if child is not None:
                self._ended(child, os.waitstatus_to_exitcode(status))

    def _ended(self, child: Child, code: int) -> None:
        self._unwatch(child)
        if self.contains:
            with suppress(ProcessLookupError, PermissionError):  # the group is empty
                os.killpg(child.pid, signal.SIGKILL)
            self._kill_strays()
        if code == -DUMP_SIGNAL and child.max_memory is not None:
            child.cause = "max_memory"  # the child has noticed it first
        elif code == -signal.SIGKILL and not child.killed and self.oom_kills.explain():
            child.cause = "out_of_memory"
        with suppress(ConnectionError):  # the program does not care
            child.status.send((code, child.cause))
        child.status.close()

    def _kill_strays(self) -> None:
        """Kill the descendants of children that have ended, and wait for them."""
        until = clocks.monotonic() + STRAY_TIMEOUT
        # An orphan without a mark may be any child's, so it ends with the last of them.
        spared: set[int | None] = {*self.children, None} if self.children else set()
        while clocks.monotonic() < until:
            orphans = processes.children_of(os.getpid()) - self.children.keys()
            strays = [pid for pid in orphans if processes.marked_by(pid) not in spared]
            if not strays:
                return
            for pid in strays:
                with suppress(PermissionError):  # it runs as another user now
                    os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, os.WNOHANG)
            time.sleep(STRAY_INTERVAL)
