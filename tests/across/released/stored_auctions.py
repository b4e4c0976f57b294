"""What ``mixed_auctions`` stores, in the formats of otpy 0.4. It is used like ``stored_shop``."""

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from mixed_auctions import Lot, bid_of, check_lots, deposit_for, deposits, origin_of, place_bid
from mixed_shop import TIMEOUT, Bank, Item, Transfer

from otpy import Node, gen_server, horde, node, ra, supervisor
from otpy._distribution.codec import decode_exact, encode_stored
from otpy._runtime._current import current

BIDDERS = ["ann", "bob"]
LONG_AGO = datetime(2020, 1, 1, tzinfo=UTC)


@contextmanager
def auctions_in(store: str) -> Iterator[None]:
    tree = supervisor.start_link([horde.child_spec(name="auctions", store=store)])
    try:
        yield
    finally:
        supervisor.stop(tree)


def write_keys(store: str) -> None:
    """Leave lots with distant alarms, and payments whose alarms are overdue on any reader."""
    clock = type(current().node.clock)
    with patch.object(clock, "wall", return_value=LONG_AGO.timestamp()), auctions_in(store):
        for number, bidder in enumerate(BIDDERS):
            place_bid(number, bidder)


def read_keys(store: str) -> None:
    """Check the keys, and that a second start has what their alarms have changed."""
    with Node() as alone, alone.attached():  # in a cluster, alarms would wait for other nodes
        for _ in range(2):
            with auctions_in(store):
                check_lots(BIDDERS)


def write_values(file: str) -> None:
    bid = bid_of("ann")
    Path(file).write_bytes(encode_stored([bid, Lot.pay(bid, method="card")]))


def read_values(file: str) -> None:
    stored = decode_exact(Path(file).read_bytes())
    for bid, request in (stored, decode_exact(encode_stored(stored))):
        assert origin_of(bid) == "ann"
        assert (request.name, request.arguments) == ("pay", {"bid": bid, "method": "card"})


def deposit(origin: str) -> int:
    """Apply a command with attributes; return the index up to which the bank has applied."""
    ra.process_command("bank", deposit_for(origin), timeout=TIMEOUT)
    return ra.key_metrics("bank")["last_applied"]


def write_epoch(folder: str) -> int:
    """Restore the bank into a folder between two deposits; return its last index."""
    ra.start(ra.MemoryStore())
    ra.start_cluster("bank", Bank, [node.self_()], Transfer("mint", "bank", Item("config")))
    deposit("before")
    with TemporaryDirectory() as temporary:
        backup = Path(temporary, "backup")
        ra.backup("bank", backup)
        gen_server.stop("ra")
        ra.restore(backup, folder, node.self_())
    ra.start(folder)
    return deposit("after")


def read_epoch(folder: str) -> int:
    """Continue with the restored bank; return the index of a further deposit."""
    ra.start(folder)
    index = deposit("later")
    assert deposits() == ["before", "after", "later"]
    return index
