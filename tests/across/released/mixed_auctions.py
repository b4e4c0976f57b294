"""A part of ``mixed_shop``: stored keys, alarms, typed requests and more.

The samples in ``tests/formats`` name its classes.
"""

import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from fractions import Fraction
from ipaddress import ip_address
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import mixed_shop
from mixed_shop import ANSWERED, HEARD, TIMEOUT, Item, Transfer, books, hear, transferred

from otpy import (
    At,
    CallExit,
    CallTimeout,
    GenServer,
    Ok,
    election,
    gen_server,
    horde,
    node,
    process,
    ra,
    register_type,
    supervisor,
)
from otpy.testing import eventually
from tests.helpers.waiting import until

LOTS = 5  # for which all nodes bid
CLOSING_TIME = datetime(2100, 1, 1, microsecond=250_000, tzinfo=UTC)
PAYMENT_DELAY = 1.0  # seconds
AUCTIONEER = ra.Raft("auctioneer")


class Money:
    def __init__(self, cents):
        self.cents = cents

    def __repr__(self):
        return f"Money({self.cents})"


register_type(Money, lambda money: money.cents, Money)


class Repeated(Exception):
    """The lot has this bid already."""


@dataclass
class Bid:
    origin: str


def bid_of(origin: str) -> Bid:
    """A bid with an attribute for each kind of value that is converted or is an exception."""
    bid = Bid(origin)
    bid.price = Money(995)
    bid.share = Fraction(1, 3)
    bid.steps = range(5, 50, 5)
    bid.scan = Path("scans/1.png")
    bid.address = ip_address("192.0.2.1")
    bid.errors = [KeyError("late"), Repeated(origin)]
    return bid


def origin_of(bid: Bid) -> str:
    """Check that a bid is whole. ``==`` would compare only its fields."""
    expected = bid_of(bid.origin)
    assert repr(sorted(vars(bid).items())) == repr(sorted(vars(expected).items())), vars(bid)
    return bid.origin


@dataclass
class Sale:
    bids: list[Bid] = field(default_factory=list)
    paid: set[str] = field(default_factory=set)


class Lot(GenServer, green=True):
    def init(self, number):
        return Ok(Sale())

    @gen_server.request(raises=Repeated)
    def bid(self, sale, bid, is_retry=False):
        if is_retry and bid in sale.bids:
            raise Repeated(bid)
        if not sale.bids:  # only once, so that a lost alarm stays lost
            horde.set_alarm(CLOSING_TIME)
        sale.bids.append(bid)

    @gen_server.request
    def pay(self, sale, bid, method="cash"):
        assert method == "card"
        sale.paid.add(origin_of(bid))

    @gen_server.request
    def show(self, sale):
        return sale, horde.get_alarm()

    def handle_alarm(self, sale):
        raise AssertionError("the lot has closed too early")


class Payment(GenServer, green=True):
    """Stores a typed request, and sends it to a lot at its alarm."""

    def init(self, origin):
        return Ok([])

    @gen_server.request
    def schedule(self, pending, number, request):
        pending.append((number, request))
        horde.set_alarm(PAYMENT_DELAY)

    def handle_alarm(self, pending):
        call_lot(*pending.pop())


class Auctioneer(GenServer):
    """An elected child, which notes the token, the start and the end of each of its terms."""

    def init(self, arg):
        process.flag(trap_exit=True)
        hear("auctioneers", [[election.lease().token, time.monotonic(), None]])
        return Ok(None)

    @gen_server.request
    def announce(self, state, bid):
        return bid

    def terminate(self, reason, state):
        HEARD["auctioneers"][-1][2] = time.monotonic()


def call_lot(number: int, request: Any) -> Any:
    return horde.call("auctions", (Lot, number), request)


def place_bid(number: int, origin: str) -> None:
    """Bid for a lot, and leave the payment to the alarm of a key that has no process."""
    bid = bid_of(origin)
    call_lot(number, Lot.bid(bid))
    try:
        call_lot(number, Lot.bid(bid, is_retry=True))
    except Repeated as error:
        (refused,) = error.args
    else:
        raise AssertionError("a repeated bid was accepted")
    assert origin_of(refused) == origin
    payment = Payment.schedule(number, Lot.pay(bid, method="card"))
    horde.call("auctions", (Payment, origin), payment)
    horde.stop("auctions", (Payment, origin))


def check_lots(origins: list[str]) -> None:
    """Check that the lots have each of these bids once, and wait until alarms have paid for all."""

    def sales() -> list[Sale]:
        lots = horde.stored_keys("auctions", Lot)
        shown = [call_lot(number, Lot.show()) for _, number in lots]
        assert {alarm for _, alarm in shown} == {CLOSING_TIME}
        return [sale for sale, _ in shown]

    assert sorted(origin_of(bid) for sale in sales() for bid in sale.bids) == sorted(origins)
    until(lambda: {origin for sale in sales() for origin in sale.paid} == {*origins}, TIMEOUT)


def deposit_for(origin: str) -> Transfer:
    """A command for the bank that has a bid as an attribute."""
    deposit = Transfer("bidder", "auctions", Item(f"deposit of {origin}"))
    deposit.bid = bid_of(origin)
    return deposit


def deposits() -> list[str]:
    """The bids in the state of this node's member of the bank."""
    applied = ra.consistent_query("bank", bool, timeout=TIMEOUT).applied
    state = ra.local_query("bank", books, index=applied, timeout=TIMEOUT).value
    return [origin_of(one.bid) for one in state.transfers if one.payee == "auctions"]


def open_auctions(folder: str) -> None:
    """Add the horde to the shop, and a bid to each round of its client."""
    store = f"sqlite:///{folder}/auctions.db"
    supervisor.start_child("shop", horde.child_spec(name="auctions", store=store))
    mixed_shop.FURTHER_REQUESTS.append(deposit_and_bid)


def deposit_and_bid(bank: list[At], life: str, number: int) -> None:
    origin = f"{life}#{number}"
    once = (f"deposits of {life}", number)
    eventually(lambda: transferred(bank, deposit_for(origin), once), TIMEOUT)
    place_bid(number % LOTS, origin)
    ANSWERED.setdefault("bids", []).append(origin)


def start_auctioneer() -> None:
    """Add this node's candidate to the shop, and call the child that is elected."""

    def announced() -> Bid | None:
        with suppress(CallExit, CallTimeout):
            return election.call(AUCTIONEER, Auctioneer.announce(bid_of("first")))

    child = supervisor.child_spec(Auctioneer, id="auctioneer", election=AUCTIONEER)
    supervisor.start_child("shop", child)
    assert origin_of(eventually(announced, TIMEOUT)) == "first"


def stop_auctioneer() -> list[Any]:
    """Stop this node's candidate; return its terms."""
    supervisor.terminate_child("shop", "auctioneer")
    return HEARD.get("auctioneers", [])


def back_up_bank(members: list[str]) -> None:
    """Fetch a backup from each of these members, and restore it into a store that nobody uses."""
    with TemporaryDirectory() as folder:
        for name in members:
            file = Path(folder, name)
            ra.backup(At("bank", name), file, local=True)
            assert ra.restore(file, ra.MemoryStore(), node.self_()) == "bank"
