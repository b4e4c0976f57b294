"""Lets a process wait for an operation of its store without needing a thread of its own."""

from collections.abc import Callable
from typing import Any

from otpy._runtime._current import current
from otpy._runtime.offload import wait_until
from otpy.terms.errors import StoreError

Wake = Callable[[], None]


class Job:
    """One pending operation. ``subject`` is its argument, such as the row to write."""

    __slots__ = ("result", "subject", "wakes")

    def __init__(self, subject: Any) -> None:
        self.subject = subject
        self.result: Any = None
        # Holds the function that wakes the waiting process. If several threads try to finish the
        # job, the thread that pops the function wins.
        self.wakes: list[Wake] = []

    def wait(self, begin: Callable[[], None], deadline: float | None = None) -> Any:
        """Call ``begin`` to start the operation, and wait for its result. Raises ``StoreError``."""

        def start(wake: Wake) -> None:
            self.wakes.append(wake)
            begin()

        wait_until(current(), start, deadline)
        if isinstance(self.result, StoreError):
            # Raise a copy, because all jobs of a failed batch share one exception.
            raise type(self.result)(*self.result.args)
        return self.result

    def finish(self, result: Any) -> None:
        """Any thread may call this, and the first call wins. A ``StoreError`` cancels the job."""
        try:
            wake = self.wakes.pop()
        except IndexError:
            return
        self.result = result
        wake()
