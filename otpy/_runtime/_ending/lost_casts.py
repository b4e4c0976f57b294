"""The casts that the stop of a node has dropped, which decide the program's exit code.

A cast is lost if it waits when its server ends, or if it is sent after the stop has ended its
server. A server's cast to itself does not count, because a loop always has its next step waiting.
"""

from collections import Counter
from contextlib import suppress
from typing import Any

from otpy._runtime.mailbox import count_casts_of_others
from otpy._runtime.process_state import Cast, Process, behaviour_of
from otpy._runtime.reports import class_of
from otpy._system.thread_locks import RLock
from otpy.terms.plain import class_name

MAX_NAMED = 5  # classes that the text lists at most


class LostCasts:
    def __init__(self) -> None:
        self._lock = RLock()  # a destructor may end a process, too
        self._counts = Counter[str]()  # by the server's class
        self._stopped: dict[Any, str] = {}  # the class of each server, by its pid and its names

    def note_end(self, proc: Process) -> None:
        loop = behaviour_of(proc)
        if not loop.is_cast(Cast(None)):
            return  # it takes no casts of the user's
        title = self._stopped[proc.pid] = class_name(class_of(proc))
        for name in (proc.name, getattr(loop, "name", None)):
            with suppress(Exception):  # the hash of a name may be user code
                self._stopped[name] = title
        if count := count_casts_of_others(proc):
            self._add(title, count)

    def note_cast_to_nobody(self, server: object) -> None:
        with suppress(Exception):  # above all KeyError, if the stop has ended no such server
            self._add(self._stopped[server], 1)

    def _add(self, title: str, count: int) -> None:
        with self._lock:
            self._counts[title] += count

    def text(self) -> str:
        """Describe the lost casts; the text is empty if there are none."""
        with self._lock:
            total, commonest = self._counts.total(), self._counts.most_common(MAX_NAMED)
        titles = ", ".join(title for title, _ in commonest)
        return f"dropped {total} cast{'' if total == 1 else 's'} to {titles}" if total else ""
