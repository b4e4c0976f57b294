"""The base of iterators that keep other processes busy until they are closed."""

from typing import Self


class ClosingIterator:
    """An iterator whose ``with`` block closes it."""

    def close(self) -> None:
        """End the iteration."""
        raise NotImplementedError

    def __iter__(self) -> Self:
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
