"""A key's wait for its store, which needs no thread of its own."""

from collections.abc import Callable
from typing import Any

from otpy.runtime._current import current
from otpy.runtime.offload import wait_until
from otpy.terms.errors import StoreError

Wake = Callable[[], None]


class Job:
    """One wait. ``subject`` says what it is for."""

    __slots__ = ("result", "subject", "wakes")

    def __init__(self, subject: Any) -> None:
        self.subject = subject
        self.result: Any = None
        self.wakes: list[Wake] = []  # the thread that pops this finishes the job

    def wait(self, begin: Callable[[], None], deadline: float | None = None) -> Any:
        """Call ``begin``, and wait for the result. Raises ``StoreError``."""

        def start(wake: Wake) -> None:
            self.wakes.append(wake)
            begin()

        wait_until(current(), start, deadline)
        if isinstance(self.result, StoreError):
            raise type(self.result)(*self.result.args)  # a copy, because many jobs may share it
        return self.result

    def finish(self, result: Any) -> None:
        """End the wait unless it is over, from any thread. An error as the result cancels it."""
        try:
            wake = self.wakes.pop()
        except IndexError:
            return
        self.result = result
        wake()
