"""Metrics and their series: one number, or one histogram, for each combination of labels.

A label has at most ``MAX_LABEL_VALUES`` values. Further ones are added up under ``other``, so that
a mistake in a program cannot create series without limit.
"""

import operator
from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

from otpy._system.thread_locks import RLock
from otpy.terms.secrets import redacted

MAX_LABEL_VALUES = 100  # values of a label
OTHER = "other"  # stands for all further values
UNKNOWN = "unknown"  # stands for a missing value
Key = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Metric:
    """The kind, the meaning and the labels of a metric. ``bounds`` are those of a histogram."""

    kind: Literal["gauge", "counter", "histogram"]
    help: str
    labels: Key = ()
    bounds: tuple[float, ...] = ()


@dataclass(slots=True)
class Histogram:
    counts: list[int]
    sum: float = 0.0


@dataclass(slots=True)
class Series:
    metric: Metric
    numbers: dict[Key, float] = field(default_factory=dict[Key, float])
    histograms: dict[Key, Histogram] = field(default_factory=dict[Key, Histogram])
    _values: list[set[str]] = field(init=False)
    _lock: RLock = field(default_factory=RLock)  # a destructor may count, too

    def __post_init__(self) -> None:
        self._values = [set() for _ in self.metric.labels]

    def _key(self, labels: tuple[str | None, ...]) -> Key:
        key: list[str] = []
        for known, label in zip(self._values, labels, strict=True):
            value = UNKNOWN if label is None else label
            if value not in known:
                value = redacted(value)  # a name may be made of a URL or a request
            if value not in known:
                if len(known) < MAX_LABEL_VALUES:
                    known.add(value)
                else:
                    value = OTHER
            key.append(value)
        return tuple(key)

    def add(self, *labels: str | None, by: float = 1) -> None:
        """Increase a series. With ``by=0`` it only begins to exist."""
        with self._lock:
            key = self._key(labels)
            self.numbers[key] = self.numbers.get(key, 0) + by

    def observe(self, *labels: str | None, value: float | None) -> None:
        """Add a value to a histogram. With None the histogram only begins to exist."""
        bounds = self.metric.bounds
        with self._lock:
            key = self._key(labels)
            histogram = self.histograms.get(key)
            if histogram is None:
                histogram = self.histograms[key] = Histogram([0] * (len(bounds) + 1))
            if value is not None:
                histogram.counts[bisect_left(bounds, value)] += 1
                histogram.sum += value

    def replace(
        self,
        found: dict[tuple[str | None, ...], float],
        merge: Callable[[float, float], float] = operator.add,
    ) -> None:
        """Set all series to what was read. A counter never decreases and keeps its series.

        ``merge`` combines the numbers that share the label ``other``.
        """
        read: dict[Key, float] = {}
        with self._lock:
            for labels, number in found.items():
                key = self._key(labels)
                read[key] = merge(read.get(key, 0), number)
            if self.metric.kind == "counter":
                read = self.numbers | dict(
                    (key, max(number, self.numbers.get(key, 0))) for key, number in read.items()
                )
            self.numbers = read

    def forget(self, label: str, gone: Callable[[str], bool]) -> None:
        """Remove the series whose value of ``label`` is gone, and make room for other values."""
        place = self.metric.labels.index(label)
        with self._lock:
            for value in list(value for value in self._values[place] if gone(value)):
                self._values[place].discard(value)
                for key in list(key for key in self.numbers if key[place] == value):
                    del self.numbers[key]

    def rows(self) -> tuple[dict[Key, float], dict[Key, tuple[tuple[int, ...], float]]]:
        """Return copies of the numbers, and of the histograms as counts and sums."""
        with self._lock:
            histograms = dict(
                (key, (tuple(one.counts), one.sum)) for key, one in self.histograms.items()
            )
            return dict(self.numbers), histograms
