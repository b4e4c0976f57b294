"""An index of the answers in a long mailbox, so that a wait for one does not read the backlog.

An *answer* is a message that otpy looks up by a *key*: a task's result, a ``Down`` or a
``Response`` by its reference, and an ``Exit`` by its pid. The index reads each message once, when
a search first needs it, and gives it a number.

Places are measured from the end of the mailbox. So the loops that take the oldest message need not
tell the index, and a sender only adds to ``unread``. Any other removal goes through ``remove_at``,
and code that rearranges a mailbox drops the index.

A signal handler or a destructor may use the mailbox in the middle of an operation. So an operation
takes the index away from its process, and gives it back only if nothing else has happened.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Collection, Iterable
from typing import Any

import msgspec

from otpy._runtime.mailbox import newest
from otpy._runtime.process_state import Process, Timed
from otpy.terms.messages import Down, Exit, GroupJoin, GroupLeave, Response, SpawnReply
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import type_of

Key = Ref | Pid
WITH_REF = (Down, Response, SpawnReply, GroupJoin, GroupLeave)
ANSWERS = (tuple, Exit, *WITH_REF)
_tuple: Any = tuple  # its methods bypass those of a subclass


def message_of(item: Any) -> Any:
    """Return an item of a mailbox as a receive returns it."""
    return item.message if type(item) is Timed else item


def key_of(item: Any) -> Key | None:
    """Return the key of an answer, or None for any other item. This runs no code of the user."""
    kind = type_of(item)
    if kind is Timed:
        return key_of(item.message)
    if not issubclass(kind, ANSWERS):
        return None
    if issubclass(kind, tuple):
        key = _tuple.__getitem__(item, 0) if _tuple.__len__(item) == 2 else None
    else:
        key = item.pid if issubclass(kind, Exit) else item.ref
    return key if type(key) is Ref or type(key) is Pid else None


def is_answer(item: Any, keys: Collection[Key], types: tuple[type, ...]) -> bool:
    return issubclass(type_of(message_of(item)), types) and key_of(item) in keys


class Cursor(msgspec.Struct, eq=False):
    """How far earlier searches have found no answer with one of their keys.

    It makes a series of searches for many keys linear. It is valid until a key is added.
    """

    numbering: object = None  # that of the index to which ``passed`` refers
    passed: int = 0


class AnswerIndex:
    """The answers of one mailbox. It may still list some that have left at the front."""

    __slots__ = ("answers", "by_key", "count", "keys", "numbering", "numbers", "unread")

    def __init__(self, unread: int) -> None:
        self.unread = unread  # the newest messages, which have no number yet
        self.count = 0  # the numbers that have been given out
        self.numbering = object()  # tells these numbers from those of other indexes
        self.numbers: list[int] = []  # of the messages before the unread ones, in order
        self.answers: list[int] = []  # those of the numbers that belong to answers
        self.keys: dict[int, Key] = {}
        self.by_key: dict[Key, list[int]] = {}

    def read(self, mailbox: deque[Any]) -> None:
        """Give numbers to the unread messages."""
        items = newest(mailbox, self.unread)
        for number, key in enumerate(map(key_of, items), self.count):
            if key is not None:
                self.answers.append(number)
                self.keys[number] = key
                self.by_key.setdefault(key, []).append(number)
        self.numbers += range(self.count, self.count + len(items))
        self.count += len(items)
        self.unread = 0

    def would_miss(self, items: Iterable[Any]) -> bool:
        """Return whether there is an answer among items that enter at the front, unread."""
        return any(key_of(item) is not None for item in items)

    def remove(self, behind: int) -> None:
        """Forget the message that had ``behind`` newer ones."""
        if behind < self.unread:
            self.unread -= 1
        elif behind < self.unread + len(self.numbers):
            number = self.numbers.pop(self.unread - behind - 1)
            if (key := self.keys.pop(number, None)) is not None:
                del self.answers[bisect_left(self.answers, number)]
                self.by_key[key].remove(number)

    def find(
        self, mailbox: deque[Any], keys: Collection[Key], types: tuple[type, ...], cursor: Cursor
    ) -> int | None:
        """Return where in the mailbox the oldest matching answer is. Call ``read`` first."""
        numbers, answers = self.numbers, self.answers
        gone = len(numbers) - len(mailbox)

        def index_if_wanted(number: int) -> int | None:
            index = bisect_left(numbers, number) - gone
            return index if index >= 0 and is_answer(mailbox[index], keys, types) else None

        if cursor.numbering is not self.numbering:
            cursor.numbering, cursor.passed = self.numbering, 0
        if 0 < gone < len(numbers):
            cursor.passed = max(cursor.passed, numbers[gone])
        # Go through the answers in order, but for no longer than it takes to look up every key.
        first = bisect_left(answers, cursor.passed)
        for at in range(first, min(first + len(keys), len(answers))):
            number = answers[at]
            if self.keys[number] in keys:
                if (index := index_if_wanted(number)) is not None:
                    return index
                break
            cursor.passed = number + 1
        if not answers or cursor.passed > answers[-1]:
            return None
        found: list[int] = []
        for key in keys:
            for number in self.by_key.get(key, ()):
                if (index := index_if_wanted(number)) is not None:
                    found.append(index)
                    break
        return min(found, default=None)


# The functions below are called by the owner of the process's record.


def updated_index(proc: Process) -> AnswerIndex:
    """Take the index from a process, or make one, and let it read the new messages."""
    index, proc.answers = proc.answers, None
    if index is None or index.count > 2 * len(proc.mailbox):  # most of its messages have left
        index = AnswerIndex(len(proc.mailbox))
    index.read(proc.mailbox)
    return index


def version_of(proc: Process) -> tuple[int, int, int]:
    """Return a value that changes when the process sends to itself or receives."""
    return proc.taken, proc.dropped, len(proc.mailbox)


def give_back(proc: Process, index: AnswerIndex, version: tuple[int, int, int]) -> bool:
    """Return the index to its process if the mailbox still has that version; say whether it has."""
    proc.answers = index  # first, so that it learns of any change after the comparison
    if version_of(proc) != version:
        proc.answers = None
    return proc.answers is index


def remove_at(proc: Process, at: int, item: Any) -> bool:
    """Remove an item from any place of the mailbox; return False if it is no longer there."""
    mailbox = proc.mailbox
    taken, dropped, size = proc.taken, proc.dropped, len(mailbox)
    if proc.taken != taken or at >= size or mailbox[at] is not item:
        return False
    index, proc.answers = proc.answers, None
    del mailbox[at]
    if index is not None:
        index.remove(size - at - 1)
        give_back(proc, index, (taken, dropped, size - 1))
    return True
