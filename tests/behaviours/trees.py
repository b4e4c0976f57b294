"""Functions that each start a child under another kind of supervisor, and return the tree."""

from otpy import DynamicSupervisor, dynamic_supervisor, horde, process, supervisor
from otpy.election._memory import Memory, MemoryServer


def static(child):
    return supervisor.start_link([child])


def elected(cls):
    election = Memory("mail", server=MemoryServer(process.monotonic_time))
    return static(supervisor.child_spec(cls, election=election))


def dynamic(cls):
    tree = static((DynamicSupervisor, {"name": "mail"}))
    dynamic_supervisor.start_child("mail", cls)
    return tree


def in_horde(cls):
    tree = static(horde.child_spec(name="mail"))
    horde.dynamic_supervisor.start_child("mail", cls)
    return tree


def as_key(cls):
    tree = static(horde.child_spec(name="mail"))
    horde.cast("mail", (cls, 1), "first")
    return tree
