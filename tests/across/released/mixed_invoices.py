"""Values with attributes beyond their fields, and what a ``mixed_node`` does with them."""

from dataclasses import dataclass
from pathlib import Path

from otpy import erpc
from otpy._distribution import codec


def same(value):
    return value


@dataclass
class Invoice:
    lines: list
    paid = False


def paid_invoice(with_cycle=True):
    invoice = Invoice([Invoice([])])
    invoice.paid, invoice.scan, invoice.error = True, Path("1.png"), KeyError("late")
    if with_cycle:  # which can be stored, but not sent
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


def is_paid_after_echo(other):
    return erpc.call(other, same, paid_invoice(with_cycle=False), timeout=30).paid


def fetched_error(other):
    return repr(erpc.call(other, KeyError, timeout=30))
