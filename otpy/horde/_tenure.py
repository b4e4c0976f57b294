"""What the server, the runner and the processes of a child share while it belongs to one node.

The runner keeps its ``Tenure`` in its process dictionary, where the child and its descendants find
it: for the hand-off, and because the names that they take during a start are those of the child.
"""

from dataclasses import dataclass, field
from typing import Any, NamedTuple

from otpy.behaviours.child_spec import ChildSpec
from otpy.crdt._machines.replicated_map import Key
from otpy.horde._machines.table import Table
from otpy.runtime.process_state import Process
from otpy.terms.pid import Pid

TENURE = "$horde.tenure"  # the key in the runner's process dictionary


class ChildName(NamedTuple):
    """A key of a registry, in its stored form. ``via`` is True for the name of a process."""

    registry: str
    key: Key
    claim: bytes
    via: bool


@dataclass(slots=True, eq=False)
class Tenure:
    """A child on this node. The runner and the child's processes write it; the server reads it."""

    key: Key
    spec: ChildSpec
    table: Table = field(repr=False)
    name_epoch: int
    data: bytes | None = field(repr=False)  # the hand-off, until the child has started with it
    handed_over: Any = field(repr=False)  # its value
    runner: Pid | None = None
    starting: bool = True  # until the start function returns
    names: tuple[ChildName, ...] = ()
    refused: ChildName | None = None  # the name that the latest start did not get


def tenure_of(proc: Process) -> Tenure | None:
    """Return the tenure of the child to which a process belongs, if there is one."""
    procs = proc.node.procs
    for one in (proc.pid, *proc.ancestors):
        above = procs.get(one) if isinstance(one, Pid) else None
        if above is not None and above.dictionary and TENURE in above.dictionary:
            found: Tenure = above.dictionary[TENURE]
            return found
    return None
