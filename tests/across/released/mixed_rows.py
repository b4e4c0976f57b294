"""A key in the horde of ``mixed_keys``, which has a row wherever otpy knows ``horde.Row``."""

from mixed_keys import TIMEOUT

from otpy import GenServer, Ok, StoreError, gen_server, horde, self_pid


class Order(GenServer, green=True):
    if hasattr(horde, "Row"):
        row = horde.Row("orders", dict)

    def init(self, key):
        return Ok({"cents": 0})

    @gen_server.request
    def add(self, order, cents):
        order["cents"] += cents
        return order["cents"], self_pid().node


def add(key, cents):
    """Return the new total, and the node that has saved it."""
    return horde.call("lists", (Order, key), Order.add(cents), TIMEOUT)


def delete(key):
    horde.delete("lists", (Order, key), TIMEOUT)


def refresh(timeout=TIMEOUT):
    """Return the count, the failures and the orphans, or the error as text."""
    try:
        result = horde.refresh_rows("lists", Order, timeout=timeout)
        return result.refreshed, result.failed, result.orphans
    except StoreError as error:
        return str(error)
