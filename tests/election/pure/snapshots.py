"""The state of a real ``Campaign`` as a hashable value, so that a search can return to it.

A snapshot has every attribute of the machine. Its times are relative to the present, and the count
of requests starts anew, so there are finitely many snapshots however long a history is.
"""

import math
from functools import cache

from otpy.election._machine import FOREVER, Pending
from otpy.election._messages import TermRecord

NOW = 1000.0  # the time of the candidate's clock at which each snapshot is restored
# Events happen only at ticks, so these times can be rounded up to a tick without any effect.
TIMERS = {"due", "keep_at", "not_before", "last_try", "start_until", "next_lookup"}
DURATIONS = {"ttl", "pause", "stall_limit"}
# The model keeps the session itself, because it renumbers the sessions after each event.
LEFT_OUT = {"candidate", "draw", "number", "session"}


def seconds_left(until, now):
    return max(0.0, round(until - now, 6))


class Snapshots:
    """Takes and restores the snapshots of a machine whose clock advances by ``tick`` seconds."""

    def __init__(self, machine, ttl, stall_limit, tick):
        self.machine = machine
        self.ttl = ttl
        self.stall_limit = stall_limit
        self.tick = tick
        self.interned = cache(lambda snapshot: snapshot)  # identical objects compare faster

    def new_campaign(self):
        # The search may put any event off, so the shortest random pause stands for all pauses.
        return self.machine.Campaign(self.ttl, NOW, lambda: 0.0, stall_limit=self.stall_limit)

    def take(self, campaign, now):
        attributes = dict(**vars(campaign), **vars(campaign.candidate))
        names = attributes.keys() - LEFT_OUT
        return self.interned(frozenset((x, self.relative(x, attributes[x], now)) for x in names))

    def restore(self, snapshot, session):
        campaign = self.new_campaign()
        campaign.candidate.session = session
        for name, value in snapshot:
            owner = campaign if hasattr(campaign, name) else campaign.candidate
            setattr(owner, name, self.absolute(name, value))
        return campaign

    def relative(self, name, value, now):
        if value is None or value == FOREVER or name in DURATIONS:
            return value
        match name:
            case "term":
                return seconds_left(value.until, now)
            case "kept_until":
                return seconds_left(value, now)
            case "pending":
                return value.what, self.ticks_left(value.deadline, now)
            case "probed_at":  # all probes that are older than the limit are alike
                return max(round((value - now) / self.tick), -self.ticks_left(self.stall_limit, 0))
            case "failures":  # further failures only lengthen a pause
                return min(value, 1)
            case _ if name in TIMERS:
                return self.ticks_left(value, now)
        assert not isinstance(value, float), f"add {name} to TIMERS or DURATIONS"
        return value

    def absolute(self, name, value):
        match name:
            case _ if value is None:
                return None
            case "term":
                return TermRecord(None, NOW + value)
            case "kept_until":
                return NOW + value
            case "pending":
                what, ticks = value
                return Pending(what, NOW + ticks * self.tick)
            case _ if name in TIMERS or name == "probed_at":
                return NOW + value * self.tick
        return value

    def ticks_left(self, until, now):
        if until == FOREVER:
            return FOREVER
        return math.ceil(round(max(0.0, until - now) / self.tick, 6))
