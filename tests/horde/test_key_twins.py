"""The warning about a key that runs both as a string and as an int or a UUID."""

from uuid import UUID

import pytest

from otpy import GenServer, Ok, gen_server, horde

ID = UUID(int=2**100 + 11)


class Cart(GenServer):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def add(self, items, item):
        items.append(item)
        return list(items)


class Wishlist(Cart):
    pass


def warnings(caplog):
    return [one for one in caplog.messages if "These are two servers" in one]


@pytest.mark.parametrize("keys", [(7, "7"), ("-7", -7), (ID, str(ID)), (str(ID), ID)], ids=str)
@pytest.mark.parametrize("options", [{}, {"distribution": "least_loaded"}], ids=["hash", "entries"])
def test_twins_are_named_once_and_stay_two_servers(start_supervised, caplog, keys, options):
    start_supervised(horde.child_spec(name="shop", **options))
    for key in (*keys, 8, "8"):
        assert horde.call("shop", (Cart, key), Cart.add("tea")) == ["tea"]
    (text,) = warnings(caplog)
    assert f"Cart has the keys {keys[1]!r} and {keys[0]!r} in the horde shop" in text


def test_other_keys_get_no_warning(start_supervised, caplog):
    start_supervised(horde.child_spec(name="shop"))
    for key in (7, "007", " 7", "guest", "8", 9, b"7", None, 10**50, "9" * 5000, ID, ID.hex):
        horde.call("shop", (Cart, key), Cart.add("tea"))
    horde.call("shop", (Wishlist, "7"), Cart.add("tea"))
    assert warnings(caplog) == []


def test_a_twin_that_has_ended_gets_no_warning(start_supervised, caplog):
    start_supervised(horde.child_spec(name="shop"))
    horde.call("shop", (Cart, 7), Cart.add("tea"))
    horde.delete("shop", (Cart, 7))
    horde.call("shop", (Cart, "7"), Cart.add("tea"))
    assert warnings(caplog) == []
