"""The causes of a tree's end, and what was killed: for the last line of ``otpy run``."""

import logging
from typing import Any

from otpy._behaviours._supervision.stop_limits import shown_child
from otpy._runtime.mailbox import count_messages, dropped_text
from otpy._runtime.node import Node
from otpy._runtime.reports import first_function, name_of, originals_of, shown_process, shown_reason
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILLED, SHUTDOWN, Crash, is_shutdown, is_word, start_failure
from otpy.terms.texts import room_for, shown, text_of, type_name

MAX_TEXT = 500  # characters of a reason
SHOWN_PROCESSES = 10  # processes that are named


class Causes(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.node: Node | None = None
        self.gave_up = False  # whether a supervisor has ended because of too many restarts
        self.text = ""  # which child failed last, and why

    def emit(self, record: logging.LogRecord) -> None:
        report = originals_of(record)
        label, reason = report.get("label"), report.get("reason")
        if label == "shutdown":
            self.gave_up = True
        elif "child" in report and not (label == "shutdown_error" and is_word(reason, KILLED)):
            child, why = _innermost(report["child"], reason)
            # A supervisor that gave up or could not start has named its own child before.
            if not (self.text and is_shutdown(why)):
                self.text = f"{shown_child(child)}: {self._shown(why, label)}"

    def _shown(self, why: Any, label: Any) -> str:
        match why:
            case (str("already_started"), Pid() as holder):
                proc = self.node.procs.get(holder) if self.node is not None else None
                name = shown(name_of(proc)) if proc is not None else "name"
                return f"its name {name} belongs to {holder!r} already; give it another name"
            case _:
                failed = start_failure(why) if label == "start_error" else None
                return one_line(failed or shown_reason(why))


def _innermost(child: Any, reason: Any) -> tuple[Any, Any]:
    """Return the child that made its supervisor fail, however deep in the tree, and why."""
    while True:
        match reason:
            case (str("EXIT"), why):
                reason = why
            case (str(word), (str("failed_to_start_child"), inner, why)) if word == SHUTDOWN:
                child, reason = inner, why
            case _:
                return child, reason


def one_line(text: str) -> str:
    """Return a text as one line, cut to ``MAX_TEXT`` characters unless it has SQL to run."""
    text = " ".join(text.split())
    most = room_for(text, MAX_TEXT)
    return text if len(text) <= most else f"{text[:most]}..."


def shown_error(error: BaseException) -> str:
    return one_line(str(Crash(type_name(error), text_of(error))))


def user_processes(node: Node) -> dict[Pid, str]:
    return {
        proc.pid: shown_process(proc) + dropped_text(count_messages(proc))
        for proc in list(node.procs.values())
        if proc.alive and (begun := first_function(proc)) and not begun.startswith("otpy.")
    }
