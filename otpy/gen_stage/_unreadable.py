"""The events of a subscription that the consumer's node cannot read.

``Keeps`` tells a new consumer that the producer keeps the events in flight. The consumer then sends
``GiveBack`` for those that it cannot read, and ``OfferAgain`` once it can. Any other consumer keeps
them itself.
"""

import logging
from typing import Any

import msgspec

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.unreadable import CAUSES_AT_ONCE, RETRY_INTERVAL, Unread, UnreadMessage
from otpy.gen_stage._machine import Intake
from otpy.gen_stage._messages import Ask, Cancel, Closed, Events, Leave, Subscribe, Subscription
from otpy.terms.gaps import Gap, filled, gap_in, readable_reason
from otpy.terms.messages import Notice
from otpy.terms.pid import Ref

LOG = logger("otpy.gen_stage")


class Keeps(msgspec.Struct, Notice, frozen=True):
    """The producer keeps the events in flight, so the consumer may give them back."""

    ref: Ref


class GiveBack(msgspec.Struct, Notice, frozen=True):
    """The consumer cannot read the events at these positions among the unconfirmed ones."""

    ref: Ref
    positions: list[int]
    why: str


class OfferAgain(msgspec.Struct, Notice, frozen=True):
    """The consumer can read events that it has given back."""

    ref: Ref


class ReadAgain(msgspec.Struct, Notice, frozen=True):
    """The message of a timer: try the events of a subscription that could not be read."""

    ref: Ref


def read_message(message: UnreadMessage) -> Any:
    """Return a message between stages with gaps in place of what cannot be read.

    Returns a ``Gap`` or a value with one for any other message.
    """
    value = message.read()
    if isinstance(value, Gap) and value.kind in (Events, Subscribe):
        return value.kind(*value.values)
    if isinstance(value, Gap) and value.kind in (Cancel, Closed, Leave):
        return value.kind(*map(readable_reason, value.values))
    return value


class UnreadEvent:
    def __init__(self, event: Any) -> None:
        self.event = event

    def read(self) -> str | None:
        """Fill the gaps; return the cause if one remains."""
        self.event = filled(self.event)
        gap = gap_in(self.event)
        return None if gap is None else gap.why


class UnreadableEvents:
    def __init__(self, subscription: Subscription, intake: Intake) -> None:
        self.subscription, self.intake = subscription, intake
        self.gives_back = False  # True if the producer has sent ``Keeps``
        # The events that cannot be read; of those that were given back, one for each cause.
        self.unread: Unread[UnreadEvent] | None = None
        self.retry_at: float | None = None  # when to read them again

    def put_with_gaps(self, item: Events, consumer: str, unconfirmed: int = 0) -> None:
        """Take events of which some cannot be read. ``unconfirmed`` earlier ones are handled."""
        node, intake = current().node, self.intake
        now = node.clock.now()
        if self.unread is None:
            problem = Problem(node, LOG, "stage_events_unreadable", consumer)
            self.unread = Unread(problem, f"{consumer} cannot read some events", logging.ERROR)
        first = intake.size + unconfirmed
        gaps = {at: gap for at, event in enumerate(item.events) if (gap := gap_in(event))}
        events = [event for at, event in enumerate(item.events) if at not in gaps]
        if events:
            intake.put(events, item.alone, now)
        if not gaps:
            return
        for at, gap in gaps.items():
            known = gap.why in self.unread.by_cause or len(self.unread) >= CAUSES_AT_ONCE
            if not (self.gives_back and known):
                self.unread.add(UnreadEvent(item.events[at]), gap.why)
        if self.retry_at is None:
            self.retry_at = now + RETRY_INTERVAL
        if self.gives_back:
            intake.open += len(gaps)
            why = next(iter(gaps.values())).why
            self._send(GiveBack(item.ref, [first + at for at in gaps], why))
        else:
            self._send(Ask(item.ref, intake.keep_unread(len(self.unread))))

    def read_again(self) -> None:
        """Take the events that can be read by now, or ask the producer for them."""
        assert self.unread is not None
        intake, ref, now = self.intake, self.subscription.ref, current().node.clock.now()
        # A consumer that asks by itself has asked for others in their place.
        read = self.unread.retry(UnreadEvent.read, intake.most if intake.manual else None)
        self.retry_at = now + RETRY_INTERVAL if self.unread else None
        if read and self.gives_back:
            self._send(OfferAgain(ref))
        elif read:
            intake.put([one.event for one in read], False, now)
            self._send(Ask(ref, intake.keep_unread(len(self.unread))))

    def forget(self) -> None:
        """Give up the events that cannot be read, because the subscription is over."""
        unread, self.unread, self.retry_at = self.unread, None, None
        if unread:
            if not self.gives_back:
                why = next(iter(unread.by_cause))
                LOG.error(
                    "%s and gives up %d, whose subscription ends: %s", unread.text, len(unread), why
                )
            unread.problem.clear()

    def _send(self, message: Any) -> None:
        process.send(self.subscription.pid, message)
