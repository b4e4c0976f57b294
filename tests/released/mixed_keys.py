"""Keys on a node of ``mixed_node``. A released node has the class, and only starts the horde."""

from otpy import GenServer, Ok, Reply, horde, self_pid, supervisor
from otpy.horde import dynamic_supervisor
from otpy.testing import eventually

KEYS = 12


class Counter(GenServer, green=True):
    def init(self, key):
        return Ok(0)

    def handle_call(self, request, from_, count):
        return Reply((count + 1, self_pid().node), count + 1)


def open_horde() -> None:
    children = [(dynamic_supervisor.DynamicSupervisor, {"name": "counters"})]
    supervisor.start_link(children, strategy="one_for_one", name="tree")


def close_horde() -> None:
    supervisor.stop("tree")


def has_members(count: int) -> None:
    eventually(lambda: len(dynamic_supervisor.members("counters")) == count, 30.0)


def count_all() -> list:
    """Call every key; return the different answers."""
    return sorted({horde.call("counters", (Counter, key), None) for key in range(KEYS)})
