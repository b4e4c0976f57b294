"""The stacks that a program writes to stderr: at SIGUSR1, and when a fatal signal ends it."""

import faulthandler
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import suppress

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


def show_stack_at_fatal_signal(all_threads: bool) -> None:
    """Enable ``faulthandler``, unless stderr is closed or the program handles faults itself.

    A dump of all threads stops after the newest 100, and so might omit the failing thread.
    """
    if sys.__stderr__ is None or faulthandler.is_enabled():
        return
    if _has_handler(signal.SIGSEGV) or callable(signal.getsignal(signal.SIGABRT)):
        return
    with suppress(OSError, ValueError):  # raised if the program has closed stderr
        faulthandler.enable(sys.__stderr__, all_threads=all_threads)


def _has_handler(number: int) -> bool:
    """Return whether a signal has a handler, including one that C code has installed.

    A script may have loaded a Java VM, for example, which needs SIGSEGV for its normal work.
    """
    try:
        import ctypes

        prototype = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)
        return prototype(("PyOS_getsig", ctypes.pythonapi))(number) is not None
    except ImportError, OSError, AttributeError:  # Python has no ctypes, or is linked statically
        return False
