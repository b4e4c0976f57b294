"""Invoice numbers with a fencing token, for a database that ``election.fence`` cannot protect.

One process of the cluster numbers them: it holds a name with a quorum, which is a lease that a
majority of the nodes has granted. It checks whether its lease is valid before each invoice. But a
node may be paused just after it has checked, and go on when another leads. So each write carries
the lease's token, and the books refuse one that is less than a token they have seen.
"""

import logging
import sqlite3
from dataclasses import dataclass

from otpy import (
    CallExit,
    GenServer,
    Global,
    InitResult,
    Ok,
    Pid,
    gen_server,
    global_,
    process,
)

LOG = logging.getLogger("invoices")
NAME = "invoice numbers"
BUSY_TIMEOUT = 60.0  # seconds that the books may be busy


class Late(Exception):
    """The books have seen a later leader."""


class Books:
    """An SQLite file; any store that can compare and write atomically would do."""

    def __init__(self, file: str) -> None:
        self._database = sqlite3.connect(file, timeout=BUSY_TIMEOUT, isolation_level=None)
        self._database.executescript(
            "pragma journal_mode = wal;"  # a node that is paused while it reads holds up no other
            "create table if not exists invoices (number integer primary key, text unique);"
            "create table if not exists fence (token integer);"
        )

    def add(self, token: int, text: str) -> int:
        """Write an invoice; its number, also if it was written before. Raises ``Late``."""
        with self._database as books:
            books.execute("begin immediate")
            (seen,) = books.execute("select coalesce(max(token), 0) from fence").fetchone()
            if token < seen:
                raise Late(f"the token {token} is less than {seen}")
            if token > seen:
                books.execute("insert into fence values (?)", (token,))
            books.execute("insert or ignore into invoices (text) values (?)", (text,))
            find = "select number from invoices where text = ?"
            number: int = books.execute(find, (text,)).fetchone()[0]
            return number

    def all(self) -> list[tuple[int, str]]:
        """Every invoice, by its number."""
        return self._database.execute("select number, text from invoices order by 1").fetchall()

    def close(self) -> None:
        """Close the file."""
        self._database.close()


@dataclass(frozen=True)
class State:
    lease: global_.Lease
    books: Books


class InvoiceNumbers(GenServer[State]):
    """``(InvoiceNumbers, (file, nodes))`` is the same child on every node; one of them leads.

    The nodes need ``start_node(..., state_dir=...)``: without it their leases have no token.
    """

    @classmethod
    def start_link(cls, arg: tuple[str, list[str]]) -> Pid:
        file, nodes = arg
        return gen_server.start_link(cls, file, name=Global(NAME, quorum=nodes))

    def init(self, file: str) -> InitResult[State]:
        return Ok(State(global_.lease(NAME), process.own(Books(file))))

    @gen_server.request
    def add(self, state: State, text: str) -> int | None:
        """Write an invoice down. Return its number, or None if another node leads by now."""
        if not state.lease.valid():
            return None
        assert isinstance(state.lease.token, int)
        LOG.info("numbering %s", text)
        try:
            return state.books.add(state.lease.token, text)
        except Late as late:
            LOG.warning("%s was not numbered here: %s", text, late)
            return None


def number(text: str) -> int | None:
    """The invoice's number; None if nobody answered: ask again, it gets one number only."""
    try:
        return gen_server.call(Global(NAME), InvoiceNumbers.add(text), BUSY_TIMEOUT)
    except CallExit:
        return None
