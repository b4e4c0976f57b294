"""Auctions in the horde's ``store``, each of which its alarm closes."""

import os
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime

from otpy import GenServer, Ok, Reply, horde, task
from otpy.testing import record

PATIENT = 120.0  # seconds; for a busy machine
CALLERS = 50
POPULAR = 10  # auctions get bids. No request wakes the others.


@dataclass
class Lot:
    number: int
    ends: float = 0.0
    closings: int = 0
    bids: list = field(default_factory=list)


class Auction(GenServer[Lot], green=True):
    def init(self, number):
        return Ok(Lot(number))

    def handle_call(self, request, from_, lot):
        match request:
            case ("end at", ends):
                lot.ends = ends
                horde.set_alarm(datetime.fromtimestamp(ends, UTC))
            case ("bid", number):
                lot.bids.append(number)
            case "bids":
                return Reply(lot.bids)
        return Reply(lot.closings)

    def handle_alarm(self, lot):
        record("closed", lot.number, late=time.time() - lot.ends)
        lot.closings += 1


def children():
    store, takeover = os.environ["STORE"], float(os.environ["TAKEOVER"])
    return [horde.child_spec(name="auctions", store=store, takeover_after=takeover)]


def ask(number, request):
    return horde.call("auctions", (Auction, number), request, PATIENT)


def for_each(function, count):
    """Return ``function(number)`` for all auctions, in any order."""

    def share(first):
        return [function(number) for number in range(first, count, CALLERS)]

    tasks = [task.async_(share, first, green=True) for first in range(CALLERS)]
    return [one for results in task.await_many(tasks, None) for one in results]


def open_all(ends):
    """Open an auction for each of these times, and stop the process of every second one."""

    def open_one(number):
        ask(number, ("end at", ends[number]))
        if number % 2:
            horde.stop("auctions", (Auction, number), PATIENT)

    for_each(open_one, len(ends))


def closings(count):
    return set(for_each(lambda number: ask(number, "closings"), count))


def bid(number):
    ask(number % POPULAR, ("bid", number))


def bids():
    return [one for number in range(POPULAR) for one in ask(number, "bids")]
