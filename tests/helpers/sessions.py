"""Begin and end the sessions of a mesh from a thread that is no process."""

import time
from queue import Empty, SimpleQueue

PATIENCE = 30.0  # seconds


def open_session(mesh, node, timeout=None):
    """Connect to a known node, and return whether that has succeeded in time."""
    return _result(mesh, lambda done: mesh.reach(node, done, asked=True), timeout)


def end_session(mesh, node):
    """End the session with a node, and return whether there was one."""
    return _result(mesh, lambda done: mesh.leave(node, done), None)


def close_only_when(mesh, condition):
    """Keep the sockets of a stopping mesh open until a condition holds.

    Two TCP connections have no common order, so the end of one may overtake the goodbye on the
    other. The peer then takes the stop for a crash.
    """
    close_all = mesh.wire.close_all

    def close():
        deadline = time.monotonic() + PATIENCE  # ``eventually`` refuses to block the I/O thread
        while not condition() and time.monotonic() < deadline:
            time.sleep(0.005)
        close_all()

    mesh.wire.close_all = close


def _result(mesh, begin, timeout):
    results = SimpleQueue()
    begin(results.put)
    try:
        return results.get(timeout=mesh.timings.connect_timeout if timeout is None else timeout)
    except Empty:
        return False
