"""The delivery of small broadcasts by the thread that has read them from a socket.

A change to the thread of the pubsub's server would take longer than such a delivery. Whatever could
delay the sockets, or overtake an earlier broadcast, is left to the server.
"""

from typing import Any

from otpy._runtime._current import THREAD
from otpy._runtime.process_state import ANY, Process
from otpy.pubsub._machine import TAG, Subscriptions, read

MAX_SUBSCRIBERS = 8


def delivered(server: Process, subscriptions: Subscriptions, messages: list[Any]) -> bool:
    """Deliver what has arrived for the server, if that is one small broadcast."""
    match messages:
        case [(str() as tag, body)] if tag == TAG and _has_passed_on_all(server):
            broadcast = read(body)
        case _:
            return False
    if broadcast is None or len(subscriptions.topics.get(broadcast.topic, ())) > MAX_SUBSCRIBERS:
        return False
    receivers: list[Process] = []
    for pid in subscriptions.of(broadcast.topic):
        if (proc := server.node.procs.get(pid)) is not None and pid != broadcast.skipped:
            if proc.limit is not None:  # a full mailbox means further work
                return False
            receivers.append(proc)
    server.node.delivery.pass_on(receivers, broadcast.message)
    return True


def _has_passed_on_all(server: Process) -> bool:
    """Return whether no earlier broadcast is under way. The checks follow the way that it takes."""
    kernel = server.node.kernel
    loop: Any = server.server
    if kernel.has_posts or not kernel.sleeping or server.waiting != ANY:
        return False
    if loop is None or loop.special:  # it has ended, or is suspended or traced
        return False
    return THREAD.sched is not None and not THREAD.sched.has_posts
