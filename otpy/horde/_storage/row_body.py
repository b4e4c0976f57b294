"""The format of the column ``state``: an encoded state, alone or with saved tasks and receipts.

The form with tasks and receipts is a tuple that begins with a name that no program defines, so it
cannot be mistaken for a state. In this form the tuple also holds the user's alarm, because the
column ``alarm`` then has the server's next wake-up of any kind.
"""

from collections.abc import Callable
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from otpy._distribution.codec import DecodeError
from otpy._distribution.codec.format import NAMED, TUPLE, array_head, write
from otpy.horde._storage._machines.books import NO_BOOKS, Books, Receipt, Task

BEGINNING = array_head(3) + write(TUPLE) + write((NAMED, "otpy.horde:saved tasks 1, of otpy 0_5"))
_Rest = tuple[bytes, float | None, list[Task], dict[str, Receipt], bool]
_BYTES = msgspec.msgpack.Decoder(bytes)
_DECODER = msgspec.msgpack.Decoder(_Rest)


class Body(NamedTuple):
    state: bytes
    alarm: float | None
    books: Books


def packed(body: Body) -> bytes:
    state, alarm, books = body
    if books.is_empty:
        return state
    rest = state, alarm, [*books.tasks.values()], books.receipts, books.is_deleting
    return BEGINNING + write(msgspec.msgpack.encode(rest))


def unpacked(column: bytes, alarm: float | None) -> Body:
    """Read the columns ``state`` and ``alarm``. Raises ``DecodeError``."""
    if not column.startswith(BEGINNING):
        return Body(column, alarm, NO_BOOKS)
    try:
        rest = _BYTES.decode(column[len(BEGINNING) :])
        state, alarm, tasks, receipts, is_deleting = _DECODER.decode(rest)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise DecodeError(f"the server's saved tasks are damaged: {error}") from None
    return Body(state, alarm, Books({task.id: task for task in tasks}, receipts, is_deleting))


def converted(body: Body, convert: Callable[[bytes], bytes]) -> Body:
    state, alarm, books = body
    if books.is_empty:
        return Body(convert(state), alarm, books)

    def of_task(task: Task) -> Task:
        return replace(
            task,
            work=convert(task.work),
            then=task.then and convert(task.then),
            on_error=task.on_error and convert(task.on_error),
            outcome=task.outcome and (task.outcome[0], convert(task.outcome[1])),
        )

    receipts = {
        id_: replace(one, reply=one.reply and convert(one.reply))
        for id_, one in books.receipts.items()
    }
    books = replace(books.with_tasks(map(of_task, books.tasks.values())), receipts=receipts)
    return Body(convert(state), alarm, books)
