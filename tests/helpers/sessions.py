"""Begin and end the sessions of a mesh from a thread that is no process."""

from queue import Empty, SimpleQueue


def open_session(mesh, node, timeout=None):
    """Connect to a known node, and return whether that has succeeded in time."""
    return _result(mesh, lambda done: mesh.reach(node, done, asked=True), timeout)


def end_session(mesh, node):
    """End the session with a node, and return whether there was one."""
    return _result(mesh, lambda done: mesh.leave(node, done), None)


def _result(mesh, begin, timeout):
    results = SimpleQueue()
    begin(results.put)
    try:
        return results.get(timeout=mesh.timings.connect_timeout if timeout is None else timeout)
    except Empty:
        return False
