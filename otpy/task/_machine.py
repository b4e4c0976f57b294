"""The window of an ``async_stream``: the inputs in progress, and the order of the results.

Three rules. An input may be taken while fewer than ``max_concurrency`` are in progress; a finished
input makes room at once, even if its result has not been returned yet. Ordered results are returned
in the order of the inputs, others in the order in which they arrived. The stream is over when there
are no more inputs and all results have been returned.
"""

from collections import deque
from typing import Any


class StreamWindow:
    __slots__ = ("_came", "_given", "_inputs", "_ordered", "_results", "_room", "_taken", "ended")

    def __init__(self, max_concurrency: int, ordered: bool) -> None:
        self.ended = False  # True if there are no more inputs
        self._room = max_concurrency
        self._ordered = ordered
        self._taken = 0
        self._given = 0
        self._inputs: dict[int, Any] = {}  # in progress, by position
        self._results: dict[int, Any] = {}  # not returned yet, by position
        self._came: deque[int] = deque()  # positions of unordered results, in order of arrival

    @property
    def wants_input(self) -> bool:
        return not self.ended and len(self._inputs) < self._room

    @property
    def over(self) -> bool:
        return self.ended and not self._inputs and not self._results

    def take(self, value: Any) -> int:
        position = self._taken
        self._taken += 1
        self._inputs[position] = value
        return position

    def input_of(self, position: int) -> Any:
        return self._inputs[position]

    def finish(self, position: int, result: Any) -> None:
        del self._inputs[position]
        self._results[position] = result
        if not self._ordered:
            self._came.append(position)

    @property
    def has_result(self) -> bool:
        return bool(self._came) if not self._ordered else self._given in self._results

    def give(self) -> Any:
        position = self._given if self._ordered else self._came.popleft()
        self._given += 1
        return self._results.pop(position)
