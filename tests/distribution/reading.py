"""Reading a value in steps."""

from typing import Any

from otpy._distribution.codec.unpacking import Unpacking
from otpy._distribution.reading import reading


def read(data: bytes, at: int = 0, parts: Any = ()) -> tuple[Any, int]:
    """The value, and in how many steps it was read."""
    reader = Unpacking()
    reader.parts = parts
    steps, count = reading(data, at, None, reader), 1
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value, count
        count += 1
