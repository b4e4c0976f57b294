"""Values that otpy 0.3 reads only in part, and what a ``mixed_node`` does with them."""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from otpy import OtpyError, PubSub, erpc, process, pubsub, supervisor
from otpy.distribution import codec


def same(value):
    return value


@dataclass
class Invoice:
    lines: list
    paid = False


def paid_invoice():
    invoice = Invoice([Invoice([])])
    invoice.paid, invoice.scan, invoice.error = True, Path("1.png"), KeyError("late")
    invoice.lines[0].parent = invoice
    return invoice


def encoded_invoices(function):
    rows = [Invoice([]) for _ in range(10)]
    rows[-1].paid = True
    return getattr(codec, function)((rows, [paid_invoice() for _ in range(10)])).hex()


def decoded_invoices(data, function):
    rows, invoices = getattr(codec, function)(bytes.fromhex(data))
    assert (rows, rows[-1].paid) == ([Invoice([])] * 10, invoices[-1].paid)
    return invoices == [paid_invoice()] * 10, invoices[-1].paid


def subscribe():
    supervisor.start_link([(PubSub, {"name": "news"})])
    pubsub.subscribe("news", "invoices")


def broadcasts():
    found = []
    with suppress(OtpyError):
        while True:
            found.append(str(process.receive(timeout=0)))
    return found


def outcome(what, other):
    """The result or error of something that otpy 0.3 could not do in full."""
    attempts = {
        "send invoice": lambda: erpc.call(other, same, paid_invoice(), timeout=30).paid,
        "send path": lambda: erpc.cast(other, same, Path("1.png")),
        "fetch error": lambda: erpc.call(other, KeyError, timeout=30),
        "broadcast path": lambda: pubsub.broadcast("news", "invoices", Path("1.png")),
        "broadcast text": lambda: pubsub.broadcast("news", "invoices", other),
    }
    try:
        return repr(attempts[what]())
    except OtpyError as error:
        return str(error)
