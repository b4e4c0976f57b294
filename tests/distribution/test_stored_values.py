"""A file with every tag of version 2 of the encoding, from the commit that introduced it."""

from collections import Counter, OrderedDict, defaultdict, deque

import pytest

from otpy import CallExit, Via, registry
from otpy._distribution.codec import decode_exact, read
from tests.distribution.releases import release
from tests.helpers.paths import FORMATS

FILE = FORMATS / "otpy-values-2"
SHOP = """
@formerly("Purchase", fields={"payee": "receiver"})
@dataclass
class Order:
    payee: Any
    note: str = ""
"""


def values(shop, np):
    """The values in the file: a list of the bytes that ``encode_stored`` made of each."""
    ring = shop.Order(None)
    ring.payee = [ring, ring]
    return [
        [shop.Order("ann"), (shop.Order("bob", "hot"),)],
        [shop.Order(number) for number in range(600)],
        {number: (number, "x") for number in range(9)},
        [deque([1], 5), Counter("aab"), OrderedDict(b=1, a=2), defaultdict(list, a=[])],
        [np.arange(6).reshape(2, 3).T, np.float32(1.5)],
        CallExit("noproc", ("gen_server", "call", (Via(registry, "ann"),))),
        ring,
    ]


def test_the_values_of_version_2_are_read():
    np, shop = pytest.importorskip("numpy"), release(SHOP)
    found = [*map(decode_exact, read(FILE.read_bytes()))]
    assert repr(found) == repr(values(shop, np))
    assert found[-1].payee[1] is found[-1]
