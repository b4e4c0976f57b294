"""Values that otpy 0.3 reads only in part, and what a ``mixed_node`` does with them."""

from dataclasses import dataclass
from pathlib import Path

from otpy import OtpyError, erpc, ra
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
    return getattr(codec, function)([paid_invoice() for _ in range(10)]).hex()


def decoded_invoices(data, function):
    invoices = getattr(codec, function)(bytes.fromhex(data))
    return invoices == [paid_invoice()] * 10, invoices[-1].paid


class Invoices(ra.Machine):
    def init(self, config):
        return None

    def apply(self, meta, invoice, state):
        return invoice, invoice.paid


def start_invoices(folder, nodes):
    ra.start_link(folder, clusters=[ra.ClusterSpec("invoices", Invoices, nodes)])


def outcome(what, other):
    """The result or error of something that otpy 0.3 could not do in full."""
    attempts = {
        "send invoice": lambda: erpc.call(other, same, paid_invoice(), timeout=30).paid,
        "send path": lambda: erpc.cast(other, same, Path("1.png")),
        "fetch error": lambda: erpc.call(other, KeyError, timeout=30),
        "apply invoice": lambda: ra.process_command("invoices", paid_invoice(), timeout=30).reply,
        "apply path": lambda: ra.process_command("invoices", Path("1.png"), timeout=30),
        "lead": lambda: ra.transfer_leadership("invoices", other, timeout=30),
    }
    try:
        return repr(attempts[what]())
    except OtpyError as error:
        return str(error)
