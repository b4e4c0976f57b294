"""The code that runs for a job, which may outlast the job's process.

A kill ends a process at once, but not its thread. The same holds for the processes that end with
it, and for its calls on the pool. The runtime tracks all of these in a ``LingeringWork``.
"""

from typing import Any

from otpy._runtime._ending.phases import LingeringWork
from otpy._runtime.process_state import Process
from otpy.cron._claims import Claim
from otpy.terms.signals import Message

CODE_ENDED = "job_code_ended"


class JobCode(LingeringWork):
    """The code of one attempt. It is true while any of it runs."""

    __slots__ = ("_listener", "claim")

    def __init__(self, cron: Process, claim: Claim) -> None:
        super().__init__(cron)
        self.claim = claim
        self._listener: Process | None = None

    def notify(self, listener: Process) -> bool:
        """Have ``(CODE_ENDED, claim)`` sent when the code ends; return False if it has ended."""
        self._listener = listener
        return bool(self)

    def over(self, entry: Any) -> None:
        if self.discard(entry) and (listener := self._listener) is not None:
            listener.submit(Message(listener.pid, listener.pid, (CODE_ENDED, self.claim)))


class CodeOfCron:
    """The code that the ``Cron`` processes of one name have started, and that may still run."""

    def __init__(self) -> None:
        self._by_entry: dict[str, dict[JobCode, None]] = {}

    def of(self, entry: str) -> list[JobCode]:
        """Return the code of an entry, the oldest first."""
        return list(self._by_entry.get(entry, ()))

    def add(self, code: JobCode) -> None:
        self._by_entry.setdefault(code.claim.name, {})[code] = None

    def remove(self, code: JobCode) -> None:
        others = self._by_entry.get(code.claim.name, {})
        others.pop(code, None)
        if not others:
            self._by_entry.pop(code.claim.name, None)

    def remove_ended(self) -> None:
        for code in [code for codes in self._by_entry.values() for code in codes if not code]:
            self.remove(code)


class CodeOfNode(dict[object, CodeOfCron]):
    """The code of each ``Cron`` by its name, so that a restarted one knows what still runs."""
