"""A horde and its registry on a node of ``mixed_node``, with otpy 0.2 or later."""

from otpy import GenServer, Ok, Reply, StartError, Via, gen_server, process, self_pid
from otpy.horde import dynamic_supervisor, registry
from otpy.runtime._current import current
from otpy.testing import eventually

TIMEOUT = 30.0  # seconds
SERVERS = {"users": registry, "carts": dynamic_supervisor}


def name(user):
    return Via(registry, ("users", user))


class Cart(GenServer):
    @classmethod
    def start_link(cls, user):
        return gen_server.start_link(cls, user, name=name(user))

    def init(self, user):
        return Ok(dynamic_supervisor.handed_over(0))

    def handle_call(self, request, from_, count):
        return Reply((count + 1, self_pid().node), count + 1)

    def hand_off(self, count):
        return count


def refusal_of(function, *args, **options):
    try:
        function(*args, **options)
    except StartError as error:
        return error.reason
    return None


def start():
    """Start the registry and the horde; return the reason of each refusal, or None."""
    return [refusal_of(module.start_link, name=one) for one, module in SERVERS.items()]


def stop():
    for one in reversed(SERVERS):
        if process.whereis(one) is not None:
            gen_server.stop(one)


def add(user):
    return refusal_of(dynamic_supervisor.start_child, "carts", (Cart, user))


def count(user):
    eventually(lambda: gen_server.whereis(name(user)), TIMEOUT)
    return gen_server.call(name(user), None, TIMEOUT)


def await_members(names):
    eventually(lambda: dynamic_supervisor.members("carts") == sorted(names), TIMEOUT)


def problems():
    found = current().node.problems.current()
    return {one["subject"]: one["text"] for one in found if one["kind"] == "horde_outdated_node"}


def crash_until_given_up(user):
    for _ in range(4):
        eventually(lambda: dynamic_supervisor.count_children("carts").active, TIMEOUT)
        count(user)
        gen_server.stop(name(user))
    eventually(lambda: not dynamic_supervisor.count_children("carts").active, TIMEOUT)


def restart_given_up():
    (row,) = eventually(lambda: dynamic_supervisor.failing_children("carts"), TIMEOUT)
    dynamic_supervisor.restart_child("carts", row)
