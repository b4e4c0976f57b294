"""A text about what each process of a node does: the answer to SIGUSR1."""

import os
from collections.abc import Iterator

from otpy._runtime._watch.frames import frames
from otpy._runtime._watch.interrupt import shown_stack
from otpy._runtime.mailbox import queue_length
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy._runtime.reports import first_function
from otpy._runtime.source_lines import OTPY
from otpy.tools.run.log_formats import escaped

STDERR = 2
SHOWN_FRAMES = 8  # innermost frames that are shown of a process


def write_dump(node: Node) -> None:
    """Write to stderr what each process does: its name, its queue and where it runs or waits.

    It takes no lock, because it must also work when the program hangs.
    """
    os.write(STDERR, escaped("\n".join((*_lines(node), ""))).encode())


def _lines(node: Node) -> Iterator[str]:
    procs = sorted(node.procs.values(), key=lambda proc: proc.pid.number)
    yield f"---- {node.name}: {len(procs)} processes ----"
    for proc in procs:
        try:
            yield from _process(proc)
        except Exception as error:  # noqa: BLE001 - a process may end or change while it is read
            yield f"{proc.pid!r}: {error!r}"
    yield "----"


def _process(proc: Process) -> Iterator[str]:
    name = f" {proc.name!r}" if proc.name is not None else ""
    begun = first_function(proc)
    started = f", started as {begun}" if begun is not None else ""
    doing = "waits" if proc.waiting else "runs"
    yield f"{proc.pid!r}{name} {doing}, {queue_length(proc)} messages{started}"
    stack = [frame for frame in frames(proc) if not frame.f_code.co_filename.startswith(OTPY)]
    yield from (line.rstrip() for line in shown_stack(stack[:SHOWN_FRAMES]))
