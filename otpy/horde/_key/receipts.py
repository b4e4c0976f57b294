"""Receipts, which let a key handle a request with an id only once.

A receipt is saved in the key's row, together with the changes of its request. Later it is copied to
the archive (``_storage/archive.py``), and only then removed from the row. So a process whose copy
of the row is up to date finds each receipt in the row or in the archive.

A process without a row cannot tell whether it is up to date, because another process may have
created and deleted the row meanwhile. So a new key saves its first state before it handles a
request with an id.
"""

from collections.abc import Generator, Iterable
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from otpy._behaviours._methods import MethodCall
from otpy._behaviours._singleton.handover import decline
from otpy._distribution.codec import DecodeError, decode
from otpy._runtime.mailbox import queued, unread
from otpy._runtime.process_state import Call, From
from otpy.horde._key._machines.life import MAX_SNAPSHOTS
from otpy.horde._key.held_reply import HeldFailure, HeldReply
from otpy.horde._routing.repeats import (
    DELETING,
    ID_REUSED,
    ONCE_ONLY,
    OUT_OF_ORDER,
    REPLY_LOST,
    TOLD,
    Once,
)
from otpy.horde._storage._machines.books import Receipt
from otpy.horde._storage.archive import RETENTION
from otpy.horde._storage.store import Refused
from otpy.horde._tasks.attempts import error_text, stored_or_empty
from otpy.terms.errors import StoreError, TaskFailed
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.values import type_of

if TYPE_CHECKING:
    from otpy.horde._key.durable_loop import DurableLoop

MAX_IN_ROW = 16  # when a row holds this many receipts, they move to the archive
MAX_BYTES_IN_ROW = 2**14  # receipts also move to the archive when their replies reach this size
# The largest reply that a receipt keeps, in bytes. The reply, the state and the tasks must fit into
# one SQL statement.
MAX_REPLY = 2**21
MAX_IN_CHECK = 50  # the most request ids that one row check also looks up in the archive
MAX_OPEN = 10_000  # the most unanswered calls with ids that a process remembers


@dataclass(slots=True)
class OpenCall:
    """A request with an id that has no reply yet."""

    once: Once
    repeats: list[From] = field(default_factory=list[From])  # retries that await the same reply


class KeyReceipts:
    """Detects repeated requests for one key. Only the key's process calls the methods."""

    def __init__(self, loop: "DurableLoop") -> None:
        self.loop = loop
        self.store = loop.table
        self.life = loop.life
        self.wall = loop.proc.node.clock.wall
        self.open: dict[From, OpenCall] = {}
        self.archived: dict[str, Receipt | None] = {}  # cached archive lookups, by request id

    def is_row_outdated(self, messages: Iterable[Any]) -> bool:
        """Check the row, and learn from the same query which of these requests are new."""
        is_outdated, missing = self.store.check_with_ids(_ids_in(messages)[:MAX_IN_CHECK])
        self.archived = dict.fromkeys(missing)
        return is_outdated

    def admit(self, from_: From, once: Once) -> None:
        """Answer a repeated or refused request, or add a new one to ``open``. This may wait."""
        try:
            self._tidy()
            receipt = self._find(once.id)
            if receipt is None and not self.loop.has_row():
                # Force a save that creates the row. A copy of ``books`` counts as a change.
                self.life.books = replace(self.life.books)
                self._save_now()
                receipt = self._find(once.id)
            is_in_order = once.previous is None or self._find(once.previous) is not None
        except StoreError as error:
            decline(self.loop.proc, from_, ("store_failed", str(error)))
            return
        if receipt is not None:
            self._repeat(from_, once, receipt)
        elif once.sender is not None and self.wall() - once.sent_at > RETENTION / 2:
            self._refuse(from_, "too_old")  # the request may be a repeat whose receipt has expired
        elif not is_in_order:
            self._refuse(from_, OUT_OF_ORDER)
        elif once.given_up is not None:
            self._save(once, once.given_up)
            self._answer(HeldReply(from_, (TOLD, once.given_up)))
        elif self.life.books.is_deleting and once.sender is not None:
            self._refuse(from_, DELETING)
        else:
            self.open[from_] = OpenCall(once)
            if len(self.open) > MAX_OPEN:
                del self.open[next(iter(self.open))]

    def _save_now(self) -> None:
        """Save the changes so far. Raises the same errors as ``Saving.flush``."""
        self.loop.save_snapshots(self.loop.take_snapshot(), at_once=self.life.phase != "retrying")
        if self.life.gate.unsaved:
            raise StoreError("the server cannot save its earlier changes")

    def _answer(self, reply: HeldReply) -> None:
        """Answer a call without running a callback, as soon as all earlier changes are saved."""
        self.loop.proc.defer_call(reply.from_)
        self.life.hold(reply)

    def _refuse(self, from_: From, reason: Any) -> None:
        self._answer(HeldReply(from_, Failure(Unhandled(reason, final=True)), is_copy=True))

    def _repeat(self, from_: From, once: Once, receipt: Receipt) -> None:
        if receipt.fingerprint != once.fingerprint:
            self._refuse(from_, ID_REUSED)
            return
        for first in self.open.values() if receipt.reply is None else ():
            if first.once.id == once.id:
                self.loop.proc.defer_call(from_)
                first.repeats.append(from_)
                return
        self._answer(_from_receipt(from_, once, receipt.reply))

    def answers_later(self, from_: From) -> None:
        if (call := self.open.get(from_)) is not None:
            self._save(call.once, None)

    def note_reply(self, reply: HeldReply) -> HeldReply:
        """Save a reply in its receipt, if its call has an id; return what the caller gets."""
        if (call := self.open.pop(reply.from_, None)) is None:
            return reply
        value = reply.value()
        is_error = type(value) is Failure
        if is_error and isinstance(value.error, Unhandled):
            return reply
        data = stored_or_empty(value if is_error or call.once.wants_reply else None)
        if len(data) > MAX_REPLY:
            data = b""
        if is_error and not data:
            data = stored_or_empty(Failure(TaskFailed(error_text(value.reason))))
        self._save(call.once, data)
        for from_ in call.repeats:
            self.life.hold(_from_receipt(from_, call.once, data))
        return reply if call.once.sender is None else _from_receipt(reply.from_, call.once, data)

    def _save(self, once: Once, reply: bytes | None) -> None:
        receipt = Receipt(self.wall(), once.fingerprint, once.sender, reply)
        self.life.books = self.life.books.with_receipt(once.id, receipt)

    def _find(self, id_: str) -> Receipt | None:
        if (receipt := self.life.books.receipts.get(id_)) is not None:
            return receipt
        if id_ not in self.archived:
            proc = self.loop.proc
            waiting = queued(proc, MAX_SNAPSHOTS) if self.loop.has_row() and unread(proc) else ()
            with _declining():
                self.archived = self.store.archived([id_, *_ids_in(waiting)])
        return self.archived.pop(id_)

    def _tidy(self) -> None:
        """Archive the row's receipts if they are many, large or old. Changes are saved first."""
        life = self.life
        receipts = life.books.receipts
        if not receipts:
            return
        # Allow more receipts during a batch, because archiving would force an early save.
        most = MAX_IN_ROW + (MAX_SNAPSHOTS if life.gate.unsaved else 0)
        is_old = self.wall() - next(iter(receipts.values())).at > RETENTION
        size = sum(len(one.reply or b"") for one in receipts.values())
        if is_old or len(receipts) >= most or size >= MAX_BYTES_IN_ROW:
            if life.gate.unsaved:
                self._save_now()
            with _declining():
                self.store.archive(receipts)
            self.archived = {x: one for x, one in self.archived.items() if x not in receipts}
            rest = {x: one for x, one in life.books.receipts.items() if one is not receipts.get(x)}
            life.books = replace(life.books, receipts=rest)


def _ids_in(messages: Iterable[Any]) -> list[str]:
    requests = (one.request for one in messages if issubclass(type_of(one), Call))
    return [x.arguments["id"] for x in requests if type(x) is MethodCall and x.name == ONCE_ONLY]


@contextmanager
def _declining() -> Generator[None]:
    """Fail only one request, because ``Refused`` would be taken for a refused save."""
    try:
        yield
    except Refused as error:
        raise StoreError(str(error)) from None


def _from_receipt(from_: From, once: Once, data: bytes | None) -> HeldReply:
    if once.sender is not None:
        return HeldReply(from_, (TOLD, data), is_copy=True)
    if not data:
        return HeldFailure(from_, REPLY_LOST, is_copy=True)
    try:
        return HeldReply(from_, decode(data), is_copy=True)
    except DecodeError as error:
        return HeldFailure(from_, ("unreadable", str(error)), is_copy=True)
