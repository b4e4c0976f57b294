"""Gives Python on Linux some traits of macOS. ``run`` adds those of the kernel.

This is an imitation from documentation and sources. A pass proves little; a failure is a lead.
"""

import _signal
import _socket
import errno
import fcntl
import os
import resource
import select
import signal
import stat
import sys
import termios
import time
import types
import weakref
from contextlib import suppress

MISSING = {
    (os,): "eventfd eventfd_read eventfd_write pidfd_open memfd_create pipe2 posix_fallocate "
    "posix_fadvise fdatasync sched_getaffinity sched_setaffinity unshare setns O_TMPFILE "
    "getresuid setresuid setresgid",
    (select,): "epoll POLLRDHUP",
    (signal, _signal): "pidfd_send_signal SIGRTMIN SIGRTMAX SIGPWR sigtimedwait sigwaitinfo",
    (time,): "CLOCK_BOOTTIME pthread_getcpuclockid",
    (resource,): "prlimit RUSAGE_THREAD",
    (_socket,): "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_INFO SO_PEERCRED",
    (fcntl,): "F_SETPIPE_SZ F_GETPIPE_SZ",
}
for modules, names in MISSING.items():
    for module in modules:
        for name in names.split():
            vars(module).pop(name, None)
os.process_cpu_count = os.cpu_count
fcntl.F_FULLFSYNC = 51  # Linux refuses it, as some file systems of macOS do

import socket  # noqa: E402 - it copies the names of ``_socket``

MAX_SOCKET_PATH = 103  # bytes
WAITING = []  # a socket for each thread that waits for a client
CARRIERS = weakref.WeakValueDictionary()  # by its marker, the socket through which one was sent


class Sys(types.ModuleType):
    def __new__(cls, *args):
        """The import system makes each new module with ``type(sys)``."""
        return types.ModuleType(*args)

    @property
    def platform(self):
        """Only otpy and its tests are told, because libraries would load Apple's frameworks."""
        asker = sys._getframe(1).f_globals.get("__name__", "")
        return "darwin" if asker.startswith(("otpy", "tests.", "examples.", "test_")) else "linux"


def getrusage(who, get=resource.getrusage):
    """The peak of the memory is in bytes."""
    user, system, kilobytes, *rest = get(who)
    return resource.struct_rusage((user, system, 1024 * kilobytes, *rest))


def shutdown(self, how):
    """A socket without a peer cannot be shut down, so a thread that waits in it does not wake."""
    _socket.socket.getpeername(self)  # raises ENOTCONN
    _socket.socket.shutdown(self, how)


def getsockopt(self, level, name, *size):
    """A socket does not tell whether it listens."""
    if (level, name) == (socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
        raise OSError(errno.ENOPROTOOPT, "Protocol not available")
    return _socket.socket.getsockopt(self, level, name, *size)


def woken_by_close(method):
    def wait(self, *args):
        WAITING.append(self)
        try:
            return method(self, *args)
        finally:
            WAITING.remove(self)

    return wait


def marker_of(fd):
    """Return the folder that exists while a descriptor is on its way to another process."""
    return f"/proc/.sent/{os.fstat(fd).st_ino}"


def send_fds(carrier, buffers, fds, *more, send=socket.send_fds):
    for fd in fds:
        if stat.S_ISSOCK(os.fstat(fd).st_mode):
            os.makedirs(marker_of(fd), exist_ok=True)
            CARRIERS[marker_of(fd)] = carrier
    return send(carrier, buffers, fds, *more)


def recvmsg(self, *args):
    message = _socket.socket.recvmsg(self, *args)
    for level, kind, data in message[1]:
        if (level, kind) == (socket.SOL_SOCKET, socket.SCM_RIGHTS):
            for fd in memoryview(data).cast("i"):
                with suppress(FileNotFoundError):
                    os.rmdir(marker_of(fd))
    return message


def is_on_its_way(sock):
    """A receiver without the imitation leaves the marker, so the carrier must have unread data."""
    marker = marker_of(sock.fileno())
    carrier = CARRIERS.pop(marker, None)
    if carrier is None or carrier.fileno() == -1 or not os.path.exists(marker):
        return False
    return any(fcntl.ioctl(carrier, termios.TIOCOUTQ, bytes(4)))


def close(self, close=socket.socket.close):
    """Closing wakes a thread that waits for a client, and ends the input of a socket on its way."""
    with suppress(OSError):  # it is closed already, or has no peer
        if is_on_its_way(self) or self in WAITING:
            _socket.socket.shutdown(self, socket.SHUT_RD)
    close(self)


def socketpair(*args, make=socket.socketpair, **options):
    """Local sockets buffer 8 kB."""
    pair = make(*args, **options)
    for end in pair:
        end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)  # Linux doubles it
    return pair


def watch(event, args):
    """The machine's own name takes long to resolve, and socket paths are short."""
    if event in ("socket.gethostbyname", "socket.gethostbyaddr", "socket.getaddrinfo"):
        if args[0] == os.uname().nodename:
            os.write(2, b"imitated macOS: the host's own name is looked up\n")
            time.sleep(5)
    elif event == "socket.bind" and args[0].family == socket.AF_UNIX:
        path = os.fsencode(args[1])
        if len(path) > MAX_SOCKET_PATH or path.startswith(b"\0"):
            raise OSError("AF_UNIX path too long, or abstract")


sys.__class__ = Sys
del vars(sys)["platform"]  # or the interpreter would skip the property in code that runs often
resource.getrusage = getrusage
socket.socketpair = socketpair
socket.socket.shutdown = shutdown
socket.socket.getsockopt = getsockopt
socket.socket.accept = woken_by_close(socket.socket.accept)
socket.socket.recvfrom = woken_by_close(socket.socket.recvfrom)
socket.socket.recvmsg = recvmsg
socket.socket.close = close
socket.send_fds = send_fds
sys.addaudithook(watch)
