"""Invoices are numbered without gaps, and no number is given twice, whatever happens to a node.

The database elects one process, which reads the last number and writes the next. That process may
freeze between the two statements, and wake up when its successor has used the same number. The
fence keeps it from committing then. Run this on each host:

    DATABASE_URL=postgresql+psycopg://... otpy run examples.invoice_numbers.invoice_numbers:children

In development, the same program runs with ``sqlite:///books.db``. If your production database has
no fence, see ``with_token.py``.
"""

import logging
import os
from typing import Any

from sqlalchemy import Engine, create_engine, func, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from otpy import GenServer, election, gen_server, supervisor

LOG = logging.getLogger("invoices")


class Base(DeclarativeBase):
    pass


class Invoice(Base):
    __tablename__ = "invoices"

    order: Mapped[str] = mapped_column(primary_key=True)
    number: Mapped[int]


class InvoiceNumbers(GenServer[Engine]):
    @gen_server.request
    def add(self, engine: Engine, order: str) -> int:
        """Write the invoice of an order, unless it has one already, and return its number."""
        with Session(engine) as db, db.begin():
            invoice = db.get(Invoice, order)
            if invoice is None:
                last = db.scalar(select(func.max(Invoice.number))) or 0
                LOG.info("numbering %s", order)
                invoice = Invoice(order=order, number=last + 1)
                db.add(invoice)
            return invoice.number


def numbering() -> election.Election:
    """Return the election of the process that numbers the invoices."""
    return election.in_database("invoice numbers", os.environ["DATABASE_URL"])


def children() -> list[Any]:
    """Return the children of every node."""
    engine = create_engine(os.environ["DATABASE_URL"])
    election.fence(engine)  # PostgreSQL needs no call, but with it even SQLite checks the lease
    migration = election.in_database("invoice tables", engine.url)
    return [
        election.once(migration, Base.metadata.create_all, engine),
        supervisor.child_spec((InvoiceNumbers, engine), election=numbering()),
    ]


def number(order: str) -> int:
    """Return the number of an order's invoice. If this raises ``CallExit``, you may ask again."""
    return election.call(numbering(), InvoiceNumbers.add(order), timeout=30.0)
