"""The life of a slot as a node sees it: due, claimed, ended."""

from dataclasses import dataclass, field
from datetime import UTC
from typing import Literal, NamedTuple

from otpy._system.dates import datetime

State = Literal["waiting", "claimed", "done", "failed", "skipped", "interrupted"]


def slot_id(at: datetime) -> str:
    return at.astimezone(UTC).isoformat(timespec="seconds").removesuffix("+00:00") + "Z"


def full_id(name: str, slot: str, planned: bool) -> str:
    return f"{name}{'@' if planned else '!'}{slot}"


@dataclass(frozen=True, slots=True)
class Due:
    """A slot that is due. If it is left out, ``reason`` says why."""

    name: str
    slot: str
    at: datetime | None
    kept: bool = False
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class Claim:
    """A slot that this node runs. Each attempt is a claim of its own."""

    name: str
    slot: str
    at: datetime | None
    attempt: int

    @property
    def id(self) -> str:
        """The id of the slot, by which other systems can recognize its effect."""
        return full_id(self.name, self.slot, self.at is not None)


@dataclass(frozen=True, slots=True)
class End:
    """The end of an attempt. If the slot is "waiting" again, it is so until ``until``."""

    claim: Claim
    state: State
    reason: str | None = None
    until: datetime | None = None


class Closed(NamedTuple):
    id: str
    name: str
    state: State
    reason: str


@dataclass(slots=True)
class Verdicts:
    """The decisions about the open slots that concern this node's jobs.

    ``lost`` are the claims of this node that another one has taken, or that must end, each with the
    reason. ``next_delayed`` is when there is more to decide. ``others_open`` says whether a slot
    may be waiting for the end of a job. ``taken_over`` has the dead holder of each claim in ``run``
    that had one.
    """

    run: list[Claim]
    lost: list[tuple[Claim, str]]
    next_delayed: datetime | None
    others_open: bool
    taken_over: dict[Claim, str] = field(default_factory=dict[Claim, str])
    keys: dict[Claim, str] = field(default_factory=dict[Claim, str])  # the terms' keys, for ``run``
