"""What the tests of pubsub run on their nodes."""

from functools import partial

from otpy import GenServer, Ok, Reply, gen_server, pg, process, pubsub, self_pid
from otpy._runtime._current import current
from otpy.pubsub import _server as _pubsub_server

TOPIC = "news"


class Inbox(GenServer, green=True):
    """Subscribes to a topic, keeps what it receives, and calls functions for others."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg[0], name=arg[1])

    def init(self, arg):
        pubsub.subscribe(arg, TOPIC)
        return Ok([])

    def handle_call(self, request, from_, state):
        return Reply(list(state) if request is None else partial(*request)())

    def handle_info(self, message, state):
        state.append(message)


def received(inbox):
    return gen_server.call(inbox, None)


def received_numbers(inbox):
    """Return the numbers that ``numbers`` has sent, without the bytes."""
    return [message[0] for message in received(inbox)]


def ask(inbox, function, *args):
    return gen_server.call(inbox, (function, *args))


def servers(name):
    return pg.get_members(_pubsub_server.GROUP, scope=_pubsub_server.scope_of(name))


def leave(name):
    """Let this node's server leave the others, as if it were being restarted."""
    pg.leave(_pubsub_server.GROUP, process.whereis(name), scope=_pubsub_server.scope_of(name))


def numbers(name, count, size=0, first=0):
    """Broadcast ``count`` numbers from ``first`` on, each with ``size`` bytes of padding."""
    for number in range(first, first + count):
        pubsub.broadcast(name, TOPIC, (number, b"x" * size) if size else number)


def sent_to(peer):
    """Return the bytes that this node has sent to another one."""
    return current().node.counts.traffic[peer].sent


def missed():
    return [kept.data for kept in current().node.events.kept.since(0, "broadcast_missed")]


def numbers_in_one_list(name):
    """Broadcast one list again and again until ten messages wait; return the count of all."""
    backlogs, message = _pubsub_server.find(current().node, name).backlogs, [0, bytes(100_000)]
    while not any(len(one.waiting) >= 10 for one in list(backlogs.values())):
        pubsub.broadcast(name, TOPIC, message)
        message[0] += 1
    return message[0]


def limit_backlog(name, size):
    _pubsub_server.find(current().node, name).backlog_limit = size


def idle_subscriber(name):
    pubsub.subscribe(name, TOPIC)
    process.receive()


def start_subscribers(name, count):
    for _ in range(count):
        process.spawn(idle_subscriber, name, green=True)
    return self_pid()


def count_subscribers(name):
    return len(_pubsub_server.find(current().node, name).subscriptions.of(TOPIC))
