"""The child OS process that runs the program of a ``Command``, and stays its parent.

It has a single thread and loads no code of the user. On Linux it adopts the program's orphans, so
everything that the program starts remains its descendant, even in a new session or as another user.
It does not exit while one of those runs, because the fork server could then no longer find it.

A stop begins with ``INTERRUPT_SIGNAL``, from the node, or from the fork server if the node is dead
or frozen. The stop signal then goes to the program alone, because a Celery worker, for example,
loses its job if its helpers get the signal too. Only a shell's foreground job gets SIGINT or
SIGQUIT with the shell, as from a terminal. Any other process gets the signal when the program and
its own parent have ended. Each gets it once, however often the stop is requested.
"""

import os
import signal
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from otpy._system import descendants, kernel, processes, shells
from otpy._system.polling import becomes_readable
from otpy._system.signals import stop_signals
from otpy.peer import _surroundings
from otpy.peer._conversation import NOTE, Conversation, Gone, Result, Side
from otpy.peer._fork_server import INTERRUPT_SIGNAL, PARENT_INTERVAL, do_nothing
from otpy.peer._sweeps import Sweep, print_survivors
from otpy.peer._wire import Packed, Wire, pack


def main(fds: Sequence[int], plan: dict[str, Any]) -> None:
    """Run the program that the node asks for, and wait until all its processes have ended."""
    first, control, _faults, *streams = fds
    for number, fd in enumerate(streams, 1):
        os.dup2(fd, number)
        os.close(fd)
    _surroundings.adopt(plan)
    parent = CommandParent(Wire(socket.socket(fileno=control)), plan["stop_signal"])
    talk = Conversation(socket.socket(fileno=first), parent)
    with suppress(Gone):
        talk.serve()
    parent.await_descendants()


class CommandParent(Side):
    """The program of a command, and the OS processes that it has left behind."""

    def __init__(self, control: Wire, stop_signal: int | None) -> None:
        super().__init__()
        self.handlers["command"] = self._run
        self._control = control
        self._stop_signal = stop_signal or signal.SIGKILL
        self._server = os.getppid()
        self._program: subprocess.Popen[bytes] | None = None
        self._is_stopping = False
        self._signalled: set[int] = set()
        self._wakeup, self._waker = socket.socketpair()
        self._waker.setblocking(False)
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        # A signal for the whole service, or for the program's group, must not end this process.
        for number in (*stop_signals(), signal.SIGCHLD):
            signal.signal(number, do_nothing)
        signal.signal(INTERRUPT_SIGNAL, self._begin_stop)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())

    def _begin_stop(self, *_: object) -> None:
        self._is_stopping = True

    def _run(self, talk: Conversation, value: Packed) -> Result:
        """Run the program. The node gets an answer only if the program ends before any stop."""
        args, env, cwd, keeps_oom_score = self.open(talk, value)
        if self._is_stopping:
            raise Gone
        if not keeps_oom_score:
            processes.prefer_for_oom_kill()
        kernel.adopt_orphans()
        kernel.signal_at_end_of_parent(signal.SIGCHLD)  # so the server's death wakes ``_wait``
        program = self._program = subprocess.Popen(
            args, env=env, cwd=cwd, stdin=subprocess.DEVNULL, preexec_fn=processes.prepare_program
        )
        self._notify("command", program.pid)
        while program.returncode is None:
            self._pass_stop_on({program.pid})
            self._wait(PARENT_INTERVAL)
        self._notify("command", None)
        if self._is_stopping:
            raise Gone
        return (), pack((program.returncode, bool(descendants.adopted())))

    def await_descendants(self) -> None:
        """Wait until what the program has left behind has ended, and pass a stop on to it."""
        while adopted := descendants.adopted():
            self._pass_stop_on(adopted)
            self._pause()
            # A new orphan may clean up for these processes, so it gets no signal until one ends.
            while adopted <= self._signalled and adopted <= descendants.adopted():
                self._pause()

    def _pause(self) -> None:
        time.sleep(descendants.POLL_INTERVAL)  # ``_wait`` would spin on macOS, where ``ps`` runs
        self._wait(0.0)

    def _pass_stop_on(self, pids: set[int]) -> None:
        if not self._is_stopping:
            return
        due = list(pids - self._signalled)
        if self._stop_signal in shells.KEY_SIGNALS:
            due += [job for pid in due for job in shells.foreground_of(pid)]
        for pid in due:
            self._signalled.add(pid)
            descendants.send(pid, self._stop_signal)  # a refusal is reported after the kill

    def _wait(self, seconds: float) -> None:
        if becomes_readable(self._wakeup, seconds):
            self._wakeup.recv(4096)
        if os.getppid() != self._server:  # without the fork server, no lease is enforced
            print_survivors(Sweep(os.getpid()).finish())
            os.killpg(os.getpid(), signal.SIGKILL)
        for pid, code in processes.reap_children():
            self._ended(pid, code)

    def _ended(self, pid: int, code: int) -> None:
        program = self._program
        assert program is not None
        is_program = pid == program.pid and program.returncode is None
        if is_program:
            program.returncode = code
        was_stopped = pid in self._signalled or (is_program and self._is_stopping)
        if was_stopped and code not in (0, -self._stop_signal):
            self._notify("failed stop", code, None if is_program else pid)
        self._signalled.discard(pid)

    def _notify(self, *head: object) -> None:
        with suppress(OSError):  # the node has ended
            self._control.send((NOTE, *head))
