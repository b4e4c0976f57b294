"""The exit reasons and log lines for the end of a child OS process."""

import logging
import os
from collections.abc import Sequence

from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process
from otpy._runtime.reports import called, facts, note_crash, shown_reason, unless_debug, with_report
from otpy._system.signals import described, fault_signals
from otpy.peer._fork_client import Ending
from otpy.peer._sweeps import Survivor, survivors_text
from otpy.terms.reasons import Crash
from otpy.terms.secrets import redacted

LOG = logger("otpy.peer")
MAX_FAULT_BYTES = 1 << 20  # bytes that are read of what ``faulthandler`` has written
MAX_TRACEBACK = 20_000  # characters of that in an exit reason


def explained(ending: Ending | None, max_memory: int | None) -> tuple[str, str]:
    """Return the type and the message of the ``Crash`` for the end of an OS process."""
    if ending is None:
        return "ForkServerEnded", "the OS process was killed because its fork server has ended"
    if ending.cause == "max_memory":
        return "MaxMemory", f"the OS process used more than max_memory={max_memory} bytes"
    if ending.cause == "out_of_memory":
        return "OutOfMemory", "the kernel killed the OS process because memory ran out"
    if ending.cause == "expired":
        return "LeaseExpired", "the OS process was killed because its lease was not renewed in time"
    if ending.code >= 0:
        return "ExitCode", f"the OS process exited with code {ending.code}"
    name, description = described(-ending.code)
    return name, f"the OS process was ended by a signal: {description}"


def dumped_traceback(fd: int) -> str:
    """Return the dump of ``faulthandler`` with the thread that has failed before the others."""
    parts = os.pread(fd, MAX_FAULT_BYTES, 0).decode(errors="replace").strip().split("\n\n")
    parts.sort(key=lambda part: not part.startswith(("Fatal", "Current thread")))
    return redacted("\n\n".join(parts)[:MAX_TRACEBACK])


def report_crash(owner: Process, os_pid: int, crash: Crash, doing: str | None) -> None:
    lines = [
        f"Process {called(owner)} has lost its OS process {os_pid}",
        f"** {shown_reason(crash)}",
        *filter(None, (doing, crash.traceback_text.rstrip())),
    ]
    report = {"label": "os_process_ended", **facts(owner), "os_pid": os_pid, "reason": crash}
    LOG.error("\n".join(lines), extra=with_report(report, unless_debug(LOG)))
    note_crash(owner, crash, None, None)


def report_survivors(
    survivors: Sequence[Survivor], owner: Process | None, command: str | None
) -> None:
    """Name what could not be killed. For a command, that replaces the report of its kill."""
    if command is None or owner is None:
        LOG.error("%s", survivors_text(survivors, called(owner) if owner else "a stream"))
        return
    deadline = owner.node.deadline
    deadline.report_loss(LOG, survivors_text(survivors, f"`{command}`"))
    if deadline.applies_to(owner.pid):
        deadline.killed.add(owner.pid)


def report_failed_stop(command: str, code: int, pid: int | None) -> None:
    subject = f"`{command}`" if pid is None else f"OS process {pid} of `{command}`"
    if code > 0:  # some programs always stop so, as ffmpeg does with 255
        LOG.info("%s exited with code %d during its stop", subject, code)
    else:
        level = logging.WARNING if -code in fault_signals() else logging.INFO
        LOG.log(level, "%s was ended by %s (%s) during its stop", subject, *described(-code))
