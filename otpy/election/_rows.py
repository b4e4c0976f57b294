"""The interface of stores that can read and write many keys at once, which spreading needs."""

from abc import abstractmethod
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from otpy.election.store import Store


class Row(NamedTuple):
    """A key whose time is not up. ``candidate`` is empty while the store waits for a lost term."""

    candidate: str
    token: int
    seconds_left: float


class RowStore(Store[int]):
    """The requests of one candidate, which may also concern the keys of other names."""

    name: str  # of the candidate's own key
    candidate: str

    @abstractmethod
    def read(self, names: Sequence[str], timeout: float) -> dict[str, Row]:
        """Return the keys with these names whose time is not up. This waits for no lock."""

    @abstractmethod
    def write(self, rows: Mapping[str, Row], timeout: float) -> None:
        """Replace keys, whoever holds them. No election may have one of their names."""
