"""Sends and receives of libzmq that keep the interpreter's lock.

pyzmq releases the lock around each operation, even one that cannot block. Beside threads that
compute, getting it back costs a switch interval for each of them, and a call to this node needs
three such operations. So the ones that never wait call libzmq directly.
"""

import ctypes
import errno
from collections.abc import Callable
from functools import cache
from typing import Any

from otpy._runtime._current import has_gil

# Relies on internals of pyzmq: its extension module exposes libzmq's functions, and ``zmq_msg_t``
# has 64 bytes. Without those functions, otpy falls back on pyzmq's slower calls. A larger
# ``zmq_msg_t`` would corrupt memory. Check with tests/distribution/test_libzmq.py.

DONTWAIT = 1
MESSAGE_WORDS = 8  # a ``zmq_msg_t`` has 64 bytes, and is aligned like a pointer
Fail = Callable[[int], Exception]  # makes the error for an ``errno``


@cache
def library(extension: str) -> Any:
    """Return the libzmq that pyzmq's extension module uses; None if it is hidden or not needed."""
    if not has_gil():
        return None
    pointer, number = ctypes.c_void_p, ctypes.c_int
    try:
        found = ctypes.PyDLL(extension, use_errno=True)
        found.zmq_send.argtypes = (pointer, ctypes.c_char_p, ctypes.c_size_t, number)
        found.zmq_msg_recv.argtypes = (pointer, pointer, number)
        found.zmq_msg_data.restype = pointer
        for function in (found.zmq_msg_init, found.zmq_msg_data, found.zmq_msg_close):
            function.argtypes = (pointer,)
    except OSError, AttributeError:
        return None
    return found


def sender(lib: Any, socket: Any, fail: Fail) -> Callable[[bytes], None]:
    """Return a function that sends a frame without waiting."""
    zmq_send = lib.zmq_send

    def send(data: bytes) -> None:
        while zmq_send(socket.underlying, data, len(data), DONTWAIT) < 0:
            if (code := ctypes.get_errno()) != errno.EINTR:
                raise fail(code)

    return send


class Receiver:
    """Receives the frames of one socket without waiting. It holds the latest until the next."""

    def __init__(self, lib: Any, socket: Any, fail: Fail) -> None:
        self._lib, self._socket, self._fail = lib, socket, fail
        self._memory = (ctypes.c_uint64 * MESSAGE_WORDS)()
        self._message = ctypes.addressof(self._memory)
        lib.zmq_msg_init(self._message)

    def receive(self) -> bytes:
        lib, message = self._lib, self._message
        while (size := lib.zmq_msg_recv(message, self._socket.underlying, DONTWAIT)) < 0:
            if (code := ctypes.get_errno()) != errno.EINTR:
                raise self._fail(code)
        return ctypes.string_at(lib.zmq_msg_data(message), size)

    def close(self) -> None:
        self._lib.zmq_msg_close(self._message)
        self._lib.zmq_msg_init(self._message)
