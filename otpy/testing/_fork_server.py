"""A server process that has otpy loaded and forks the nodes of clusters, so that they start fast.

It has a single thread, so it may fork; the test's own process may not. The server ends when the
process that started it ends for any reason. Its children end with it, even stopped ones.
"""

import ctypes
import gc
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from typing import Any, NoReturn

from otpy.distribution.cookie import secret_key
from otpy.terms.errors import NodeError
from otpy.testing._channel import Channel
from otpy.testing._pidfd import pidfd_open, pidfds_work

FORK, REAP = b"F", b"R"
PR_SET_PDEATHSIG = 1
CLONE_NEWNET = 0x40000000
# Modules that nodes need, also those that ``start_node`` only loads when it opens sockets.
NEEDED = (
    "otpy.testing._cluster_node",
    "otpy.testing._drill_node",
    "otpy.distribution.zeromq",
    "otpy.distribution.serving",
    "otpy.distribution.refusals",
    "encodings.ascii",
)
START_TIMEOUT = 30.0  # seconds for the server to start or answer, and for a process to end
START = """
import json, sys
sys.path[:], preload, control, parent = json.loads(sys.argv[1])
from otpy.testing import _fork_server
_fork_server.main(preload, control, parent)
"""


class ForkServer:
    """The client of the server process.

    ``prefix`` is a command that runs the server, such as ``("unshare", "-n")``.
    """

    def __init__(self, prefix: Sequence[str] = ()) -> None:
        if not pidfds_work():
            raise NodeError(
                "clusters of OS processes run on Linux only; elsewhere start several nodes in the "
                "test's own process, with start_node, or simulate them"
            )
        ours, theirs = socket.socketpair()
        preload = ["pytest"] if "pytest" in sys.modules else []  # else each node would load it
        arguments = json.dumps([sys.path, preload, theirs.fileno(), os.getpid()])
        with theirs:
            self._process = subprocess.Popen(
                [*prefix, sys.executable, "-c", START, arguments],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                process_group=0,  # so that Ctrl-C reaches the test only
            )
        self._channel = Channel(ours)
        self._lock = threading.Lock()  # the hosts of a drill fork from threads of their own
        self.pid = self._process.pid
        try:
            with self._reporting_end():
                self._next()  # the server runs, so ``prefix`` has taken effect
        except BaseException:
            self.close()
            raise

    def fork(self, program: str, sock: socket.socket, plan: dict[str, Any]) -> int:
        """Fork a child that runs ``main(sock, plan)`` of the module ``program``; return its pid.

        Raises ``OSError`` when the server has ended, or does not answer.
        """
        with self._lock, self._reporting_end():
            socket.send_fds(self._channel.sock, [FORK], [sock.fileno()])
            self._channel.send(program, plan)
            while len(answer := self._next()) != 1:
                pass  # the answer to an earlier ``reap``, which timed out
            return int(answer[0])

    def reap(self, pid: int) -> int:
        """Wait until a child ends, and return its exit code.

        The code is minus the signal's number if a signal killed the child. Raises ``OSError`` as
        ``fork``.
        """
        with self._lock, self._reporting_end():
            self._channel.sock.sendall(REAP)
            self._channel.send(pid)
            while (answer := self._next())[0] != pid:
                pass  # an answer to an earlier call, which timed out
            return int(answer[1])

    @contextmanager
    def _reporting_end(self) -> Generator[None, None, None]:
        try:
            yield
        except (EOFError, BrokenPipeError, ConnectionResetError):
            raise OSError(f"the fork server, process {self.pid}, has ended; see stderr") from None

    def _next(self) -> Any:
        answer = self._channel.receive(START_TIMEOUT)
        if answer is None:
            raise TimeoutError(f"the fork server, process {self.pid}, does not answer")
        return answer

    def close(self) -> None:
        """End the server, and every child that is left."""
        self._channel.close()
        try:
            self._process.wait(START_TIMEOUT)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


# In the server.


def main(preload: list[str], control: int, parent: int) -> None:
    """Serve until the process that started the server ends, or closes its side of ``control``."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    for module in (*NEEDED, *preload):
        __import__(module)
    gc.collect()
    gc.freeze()  # a collection in a child would copy the memory that it shares with the others
    try:
        watch = pidfd_open(parent)
    except ProcessLookupError:
        return  # the parent has ended already
    ServerProcess(socket.socket(fileno=control), watch).serve()


class ServerProcess:
    """The server with its children."""

    def __init__(self, control: socket.socket, parent: int) -> None:
        self.control = control
        self.channel = Channel(control)
        self.parent = parent
        self.children: dict[int, int] = {}  # pids by pidfd
        self.codes: dict[int, int] = {}
        self.asked: list[int] = []
        self.poll = select.poll()
        for fd in (control.fileno(), parent):
            self.poll.register(fd, select.POLLIN)

    def serve(self) -> None:
        """Serve until the parent ends or closes the channel."""
        self.channel.send("serves")
        while True:
            for fd, _ in self.poll.poll():
                if fd == self.parent:
                    return
                if fd == self.control.fileno():
                    if not self._obey():
                        return
                else:
                    self._ended(fd)

    def _obey(self) -> bool:
        try:
            # Only one byte, because the socket for the child comes with it.
            what, fds, _, _ = socket.recv_fds(self.control, 1, 1)
            if not what:
                return False
            arguments = self.channel.receive()
        except (EOFError, OSError):
            return False
        if what == FORK:
            self.channel.send(self._fork(fds[0], *arguments))
        else:
            self.asked.append(arguments[0])
            self._send_exit_codes()
        return True

    def _fork(self, fd: int, program: str, plan: dict[str, Any]) -> int:
        if "cookie" in plan:
            secret_key(plan["cookie"])  # once for all nodes of a cluster, because it takes long
        server = os.getpid()
        pid = os.fork()
        if pid == 0:
            child(server, socket.socket(fileno=fd), program, plan, self._leave)
        os.close(fd)
        watch = pidfd_open(pid)
        self.children[watch] = pid
        self.poll.register(watch, select.POLLIN)
        return pid

    def _leave(self) -> None:
        """Close the server's file descriptors in a child."""
        for fd in (*self.children, self.parent):
            os.close(fd)
        self.control.close()

    def _ended(self, watch: int) -> None:
        pid = self.children.pop(watch)
        self.poll.unregister(watch)
        os.close(watch)
        _, status = os.waitpid(pid, 0)
        self.codes[pid] = os.waitstatus_to_exitcode(status)
        self._send_exit_codes()

    def _send_exit_codes(self) -> None:
        for pid in [pid for pid in self.asked if pid in self.codes]:
            self.asked.remove(pid)
            self.channel.send(pid, self.codes.pop(pid))


def child(
    server: int,
    sock: socket.socket,
    program: str,
    plan: dict[str, Any],
    leave: Callable[[], None],
) -> NoReturn:
    """Run a child from the fork to its end."""
    code = 1
    try:
        end_with_parent(server)
        leave()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        sys.modules[program].main(sock, plan)
        code = 0
    except BaseException as error:  # noqa: BLE001 - a child must not return into the server's code
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            os._exit(code)


def end_with_parent(parent: int) -> None:
    """Have the kernel kill this process when ``parent``, which forked it, ends."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG) failed")
    if os.getppid() != parent:  # the parent ended before the call of prctl
        os._exit(1)


def leave_network() -> None:
    """Move this process, which has one thread, into an empty network namespace of its own."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "unshare(CLONE_NEWNET) failed")
