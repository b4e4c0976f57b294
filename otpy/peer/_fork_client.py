"""Starting OS processes from a prepared fork server: the side of the program that wants them."""

import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Literal, NamedTuple

from otpy._behaviours.isolation import pinned, pinned_file, require_python
from otpy._system.polling import becomes_readable
from otpy.peer._sweeps import Survivor
from otpy.peer._wire import NOTHING, Packed, Wire, pack

# Relies on internals of CPython: ``subprocess._args_from_interpreter_flags``. Without that
# function, no isolated process starts. Check with tests/peer/test_peer.py.

ANSWER_TIMEOUT = 60.0  # seconds for the server to start, to fork or to end
START = """
import json, sys
sys.path[:], *arguments = json.loads(sys.argv.pop())
from otpy.peer import _fork_server
_fork_server.main(*arguments)
"""
Cause = Literal["max_memory", "out_of_memory", "expired"] | None


class Ending(NamedTuple):
    """The end of an OS process. ``code`` is minus the number of the signal that killed it."""

    code: int
    cause: Cause
    survivors: Sequence[Survivor] = ()  # descendants that could not be killed


class ForkServer:
    """A server process that has loaded the modules ``preload``, and forks children on request.

    ``prefix`` is a command that runs the server, such as ``("unshare", "-n")``. With ``contains``
    the programs that a child has started end with it. Raises ``OSError``, and ``StartError`` in a
    bundle.
    """

    def __init__(
        self, preload: Sequence[str], prefix: Sequence[str] = (), contains: bool = False
    ) -> None:
        require_python()
        ours, theirs = socket.socketpair()
        self._control = Wire(ours)
        self._lock = threading.Lock()
        path = [pinned(os.fspath(folder)) for folder in sys.path]
        arguments = json.dumps([path, list(preload), theirs.fileno(), contains])
        flags: list[str] = vars(subprocess)["_args_from_interpreter_flags"]()
        with theirs:
            self._process = subprocess.Popen(
                [*prefix, pinned_file(sys.executable), *flags, "-P", "-c", START, arguments],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # so that Ctrl-C reaches the program only
            )
        self.pid = self._process.pid
        try:
            _answer(self._control, self.pid, ANSWER_TIMEOUT)  # now ``prefix`` has taken effect
        except BaseException:
            self._process.kill()
            self.close()
            raise

    @property
    def runs(self) -> bool:
        return self._process.poll() is None

    def fork(
        self, program: str, fds: Sequence[int], plan: dict[str, Any], max_memory: int | None = None
    ) -> "Forked":
        """Fork a child that runs ``main(fds, plan)`` of the module ``program``.

        If the module has ``prepare(plan)``, the server calls that first. Raises ``OSError``.
        """
        ours, theirs = socket.socketpair()
        status = Wire(ours)
        try:
            with theirs:  # until the answer: macOS may break a socket that is closed on its way
                request = ("fork", program, max_memory)
                pid, *error = self._ask(request, pack(plan), [theirs.fileno(), *fds])
            if pid is None:
                raise OSError(*error)
        except BaseException:
            status.close()
            raise
        return Forked(pid, status, self.pid)

    def pause(self, child: "Forked") -> None:
        """Suspend a child, and return when none of its threads runs. Raises ``OSError``."""
        if not child.ends_within(0.0):
            self._ask(("pause", child.pid))

    def resume(self, child: "Forked") -> None:
        if not child.ends_within(0.0):
            self._ask(("resume", child.pid))

    def _ask(
        self, head: Sequence[Any], value: Packed = NOTHING, fds: Sequence[int] = ()
    ) -> list[Any]:
        with self._lock:
            try:
                self._control.send(head, value, fds)
                return _answer(self._control, self.pid, ANSWER_TIMEOUT)
            except ConnectionError:
                raise _ended(self.pid) from None
            except TimeoutError:
                self._process.kill()  # its late answer would pass for that of the next request
                raise

    def retire(self) -> None:
        """Have the server fork no more, and end with its last child."""
        with suppress(OSError):  # it has ended
            self._control.send(())
        # The thread reaps it, and keeps this object, whose end would kill the children.
        threading.Thread(target=lambda: self._process.wait(), name="otpy-peer", daemon=True).start()

    def close(self) -> None:
        """End the server, and every child that is left."""
        self._control.shut_down()
        try:
            self._process.wait(ANSWER_TIMEOUT)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._control.close()


class Forked:
    """A child of the fork server. The server ends it when this object is closed or dropped."""

    def __init__(self, pid: int, status: Wire, server: int) -> None:
        self.pid = pid
        self.status = status
        self._server = server

    def kill(self) -> None:
        """Have the child killed, without waiting. This never hits a process that got its pid."""
        self.signal_after((0.0, signal.SIGKILL))

    def signal_now(self, number: int) -> None:
        """Send the child a signal, which is pending there when this returns."""
        if not self.ends_within(0.0):  # otherwise another process may have got its pid
            with suppress(ProcessLookupError, PermissionError):
                os.kill(self.pid, number)

    def signal_after(self, *alarms: tuple[float, int]) -> None:
        """Have the child get each signal after so many seconds, if it still runs then."""
        with suppress(OSError):  # it has ended
            self.status.send(("alarms", *((seconds, int(number)) for seconds, number in alarms)))

    def expire_at(self, when: float, margin: float) -> None:
        """Have the child killed at this ``time.monotonic``, unless a later call moves that time.

        With a ``margin``, it is asked to stop so many seconds before. It also has that long to stop
        if this program dies, but never longer than until ``when``.
        """
        with suppress(OSError):  # it has ended
            self.status.send(("lease", when, margin))

    def ends_within(self, timeout: float | None) -> bool:
        """Wait until the child or the server has ended; return False after ``timeout`` seconds."""
        fd = self.status.sock.fileno()
        return fd == -1 or becomes_readable(fd, timeout)

    def wait(self, timeout: float | None = None) -> Ending:
        """Wait until the child has ended. Raises ``OSError`` if the server has ended first."""
        code, cause, *survivors = _answer(self.status, self._server, timeout)
        return Ending(code, cause, tuple(Survivor(*one) for one in survivors))

    def close(self) -> None:
        self.status.close()


def _answer(wire: Wire, server: int, timeout: float | None) -> list[Any]:
    if not becomes_readable(wire.sock.fileno(), timeout):
        raise TimeoutError(f"the fork server, process {server}, does not answer")
    try:
        return wire.receive().head
    except EOFError:
        raise _ended(server) from None


def _ended(server: int) -> OSError:
    return OSError(f"the fork server, process {server}, has ended; see stderr")
