"""The messages between the replicas of a map, and their form on the wire.

Most entries of a large map are alike: one version, whose value is a tuple of a pid, a value and a
number. A registry has such a *row* for each name. Rows travel as *blocks* of columns, which msgspec
encodes and decodes ten times as fast as the node's codec does entry by entry. A block has no pids,
only numbers of processes, because a node may be known by another name elsewhere. All other entries
travel as they are.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import batched
from typing import Any, get_args

import msgspec

from otpy._crdt._machines.replicated_map import DELETED, Changes, Key, Vector, Version, Versions
from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.patterns import PLAIN
from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

BLOCK_ROWS = 4096  # rows: msgspec handles so many in about 2 ms, in which no other thread runs
BlockKey = str | int | tuple[bytes] | None  # a tuple has an encoded value
BlockValue = str | int | float | bool | tuple[bytes] | None
KEYS = frozenset[type]((str, type(None)))
VALUES = KEYS | {float, bool}
INT_LIMIT = 2**63  # greater numbers do not fit into a block

# The messages. ``replicas`` names each replica once; the other fields refer to it by its index.


class Seen(NodeMessage, frozen=True, tag="seen"):
    """Send the vector of a replica; ``pid`` is always the process that sends."""

    pid: Pid
    replicas: list[Pid]
    numbers: list[int]


class Update(NodeMessage, frozen=True, tag="update"):
    """Send changes. With ``answer`` the receiver sends its vector afterwards.

    An entry has its key, an index and a number for each version, and the values. The number of a
    delete is negative, and a delete has no value. ``after`` is -1 for a replica without events.
    ``blocks`` are encoded ``Rows``, and ``nodes`` has one process of each node that they refer to.
    """

    pid: Pid
    answer: bool
    replicas: list[Pid]
    numbers: list[int]
    after: list[int]
    entries: list[tuple[Any, list[int], list[Any]]]
    floor: list[int] | None
    dropped: list[tuple[Pid, int]]
    nodes: list[Pid]
    blocks: list[bytes]


class Rows(msgspec.Struct, array_like=True):
    """A block: one column for each part of a row and of its version."""

    keys: list[BlockKey]
    replicas: list[int]
    events: list[int]
    nodes: list[int]
    processes: list[int]
    values: list[BlockValue]
    numbers: list[int]


Message = Seen | Update
KINDS = by_tag(get_args(Message))
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Rows).decode


@dataclass(slots=True)
class Received:
    """A message that was read: what its sender has seen, and perhaps changes."""

    pid: Pid
    vector: Vector
    changes: Changes | None = None
    answer: bool = False


def read(message: Any, between: Callable[[], object] = lambda: None) -> Received | None:
    """Read the message that travelled as this tuple; return None if the tuple is not valid.

    ``between`` is called between two blocks, so that the caller can let other processes run.
    """
    typed: Message | None = from_tuple(message, KINDS)
    if typed is None or len(typed.replicas) != len(typed.numbers):
        return None
    vector = dict(zip(typed.replicas, typed.numbers, strict=True))
    if isinstance(typed, Seen):
        return Received(typed.pid, vector)
    count = len(typed.replicas)
    if len(typed.after) != count or (typed.floor is not None and len(typed.floor) != count):
        return None
    entries: dict[Key, Versions] = {}
    for key, events, values in typed.entries:
        versions = _read_versions(events, values, typed.replicas)
        if versions is None or not _is_key(key):
            return None
        entries[key] = versions
    for number, block in enumerate(typed.blocks):
        if number:
            between()
        if not _read_block(block, typed.replicas, typed.nodes, entries):
            return None
    pairs = zip(typed.replicas, typed.after, strict=True)
    after = {one: number for one, number in pairs if number >= 0}
    whole = typed.floor is not None
    floor = dict(zip(typed.replicas, typed.floor or (), strict=whole))
    changes = Changes(dict(vector), after, entries, whole, floor, dict(typed.dropped))
    return Received(typed.pid, vector, changes, typed.answer)


def _read_versions(events: list[int], values: list[Any], replicas: list[Pid]) -> Versions | None:
    """Return the versions of an entry of an ``Update``, or None if the entry is not valid."""
    if len(events) % 2:
        return None
    versions: list[Version] = []
    puts = 0
    for at in range(0, len(events), 2):
        index, number = events[at], events[at + 1]
        puts += number > 0
        if puts > len(values) or not 0 <= index < len(replicas):
            return None
        value = values[puts - 1] if number > 0 else DELETED
        versions.append(Version(replicas[index], abs(number), value))
    return tuple(versions) if puts == len(values) else None


def _is_key(key: Any) -> bool:
    """Return whether a key is a scalar, an encoded value, or the name of a table with a key."""
    if type(key) in PLAIN:
        return True
    if not is_tuple(key) or not 1 <= len(key) <= 2:
        return False
    return type(key[0]) is bytes if len(key) == 1 else type(key[0]) is str and _is_key(key[1])


def packed(
    pid: Pid, changes: Changes, answer: bool, between: Callable[[], object] = lambda: None
) -> Update:
    """Return the message with which a replica sends changes. ``between`` is as in ``read``."""
    replicas = list(changes.vector)
    index = {replica: place for place, replica in enumerate(replicas)}
    others: list[tuple[Any, list[int], list[Any]]] = []
    nodes: dict[tuple[int, str, int], tuple[int, Pid]] = {}
    rows = _rows(changes.entries, index, nodes, others)
    blocks: list[bytes] = []
    for block in batched(rows, BLOCK_ROWS, strict=False):
        if blocks:
            between()
        blocks.append(_encode(list(zip(*block, strict=True))))
    return Update(
        pid,
        answer,
        replicas,
        list(changes.vector.values()),
        [changes.after.get(replica, -1) for replica in replicas],
        others,
        [changes.floor.get(replica, 0) for replica in replicas] if changes.whole else None,
        list(changes.dropped.items()),
        [process for _, process in nodes.values()],
        blocks,
    )


def _rows(
    entries: dict[Key, Versions],
    index: dict[Pid, int],
    nodes: dict[tuple[int, str, int], tuple[int, Pid]],
    others: list[tuple[Any, list[int], list[Any]]],
) -> Iterator[tuple[Any, ...]]:
    """Yield the entries that are rows, as tuples of the fields of ``Rows``; collect the others."""
    for key, versions in entries.items():
        one = versions[0]
        row = one.value
        if len(versions) == 1 and _is_row(key, row):
            pid = row[0]
            node = pid.started, pid.node, pid.bits
            place = nodes.get(node)
            if place is None:
                place = nodes[node] = (len(nodes), pid)
            yield key, index[one.replica], one.number, place[0], pid.number, row[1], row[2]
            continue
        events: list[int] = []
        values: list[Any] = []
        for one in versions:
            if one.value is DELETED:
                events += (index[one.replica], -one.number)
            else:
                events += (index[one.replica], one.number)
                values.append(one.value)
        others.append((key, events, values))


def _is_row(key: Any, row: Any) -> bool:
    return (
        is_tuple(row)
        and len(row) == 3
        and type(row[0]) is Pid
        and type(row[2]) is int
        and _fits(key, KEYS)
        and _fits(row[1], VALUES)
    )


def _fits(value: Any, types: frozenset[type]) -> bool:
    """Return whether a block can have this key or value: a scalar, or an encoded value."""
    if type(value) is int:
        return -INT_LIMIT <= value < INT_LIMIT
    return type(value) in types or (is_tuple(value) and len(value) == 1 and type(value[0]) is bytes)


def _read_block(
    block: bytes, replicas: list[Pid], nodes: list[Pid], entries: dict[Key, Versions]
) -> bool:
    """Add the rows of a block to the entries; return whether the block is valid."""
    try:
        rows = _decode(block)
    except msgspec.MsgspecError:
        return False
    if not _is_valid(rows, len(replicas), len(nodes)):
        return False
    there = [nodes[index] for index in rows.nodes]
    pids = [
        Pid(one.started, one.node, one.bits, number)
        for one, number in zip(there, rows.processes, strict=True)
    ]
    authors = [replicas[index] for index in rows.replicas]
    values = zip(pids, rows.values, rows.numbers, strict=True)
    for key, author, event, row in zip(rows.keys, authors, rows.events, values, strict=True):
        entries[key] = (Version(author, event, row),)
    return True


def _is_valid(rows: Rows, replicas: int, nodes: int) -> bool:
    count = len(rows.keys)
    columns = (rows.replicas, rows.events, rows.nodes, rows.processes, rows.values, rows.numbers)
    return (
        count > 0
        and all(len(column) == count for column in columns)
        and 0 <= min(rows.replicas) <= max(rows.replicas) < replicas
        and 0 <= min(rows.nodes) <= max(rows.nodes) < nodes
        and min(rows.events) > 0
    )
