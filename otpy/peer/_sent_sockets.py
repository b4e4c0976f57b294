"""Sending a socket to another OS process, and keeping it open until that process has taken it.

macOS may end the input of a socket to which only an unread message refers. So a pipe travels with
the socket, and the receiver answers through it. The pipe also ends if the receiver has died, or had
no room for the descriptors. The socket cannot show that while the sender has it open.
"""

import os
import socket
from collections.abc import Callable, Sequence


def send_socket(sock: socket.socket, send: Callable[[Sequence[int]], None]) -> None:
    """Call ``send`` with the descriptors for ``take_socket``, wait for that, and close ``sock``."""
    with sock:
        reading, writing = os.pipe()
        with open(reading, "rb", buffering=0) as answer:
            try:
                send([sock.fileno(), reading, writing])
            finally:
                os.close(writing)
            answer.read(1)


def take_socket(fds: Sequence[int]) -> socket.socket:
    """Return the socket that ``send_socket`` has sent, and let the sender go on."""
    sent, reading, writing = fds
    os.write(writing, b"!")  # closing is not enough, because a fork may have copied the pipe
    os.close(writing)
    os.close(reading)  # it has prevented a SIGPIPE, in case the sender has ended
    return socket.socket(fileno=sent)
