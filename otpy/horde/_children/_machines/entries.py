"""The entry of a child in a horde's replicated map, and its form on the wire.

| state    | meaning                                                            | final |
|----------|--------------------------------------------------------------------|-------|
| free     | the child has no owner, and waits for one                          | no    |
| assigned | the owner is to start the child                                    | no    |
| running  | the child runs as ``pid``                                          | no    |
| given_up | the child failed too often, and stays stopped until its restart    | no    |
| ending   | the owner is to stop the child                                     | yes   |
| ended    | the child does not run, and will not run again                     | yes   |

An entry travels as a tuple. After its first ``ENTRY_FIELDS`` fields come the specification with the
names of its fields (``specs.py``) and the ``Facts``. An entry that otpy 0.2 has written or
passed on lacks these two. It may outlive that node by any number of rolling deploys.
"""

from collections.abc import Iterable
from hashlib import blake2b
from typing import Any, Literal

import msgspec

from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

State = Literal["free", "assigned", "running", "given_up", "ending", "ended"]
STATES: tuple[State, ...] = ("free", "assigned", "running", "given_up", "ending", "ended")
FINAL = ("ending", "ended")
ENTRY_FIELDS = 7
AGE_TICKS = 20  # ticks per second: children that are added within one tick are of the same age
# The parts of ``name_epoch``. A row has room for 63 bits.
AGE_BITS = 38
EPOCH_BITS = 16
SCORE_BITS = 8


class Facts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The fields of an entry that otpy 0.2 does not have."""

    born: float = 0.0  # when the child was added, in seconds since 1970; 0 if otpy 0.2 added it
    ran: bool = False  # True once it has started, or a lost owner may have started it
    names: tuple[bytes, ...] = ()  # the names that it has taken in registries, see ``claim``
    failure: str | None = None  # why it does not run, although it has an owner
    kept: bytes | None = None  # the hand-off of a child that was given up
    moved: tuple[str, str] | None = None  # its last node and why it has left, until it starts


class Entry(msgspec.Struct, frozen=True, gc=False):
    """A child. ``data`` belongs to the state: a hand-off, or the reason of an end.

    ``spec`` and ``data`` are encoded, so a node that cannot read them can still pass them on. Such
    a node declines the child, and ``declined`` has the supervisors that did.
    """

    spec: bytes
    epoch: int
    owner: Pid | None
    state: State
    pid: Pid | None = None
    data: bytes | None = None
    declined: tuple[Pid, ...] = ()
    facts: Facts = Facts()

    @property
    def is_new(self) -> bool:
        """True until the first start, whose failure goes to the caller of ``start_child``."""
        return not self.facts.ran

    @property
    def was_lost(self) -> bool:
        """True from the loss of the child's node until its next start."""
        return self.facts.moved is not None and self.facts.moved[1] == "node_lost"

    @property
    def hand_off(self) -> bytes | None:
        """The state that waits for the next start of the child."""
        if self.state == "given_up":
            return self.facts.kept
        return None if self.state in FINAL else self.data

    @property
    def keeps_names(self) -> bool:
        """True unless the child fails and has no state to lose; a newcomer may then replace it."""
        return self.state != "given_up" and (self.facts.failure is None or self.data is not None)


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Facts).decode


def written(entry: Entry, named: bytes | None) -> tuple[Any, ...]:
    """Return the tuple as which an entry travels."""
    return (*msgspec.structs.astuple(entry)[:ENTRY_FIELDS], named, _encode(entry.facts))


def has_facts(value: Any) -> bool:
    """Return whether the tuple of an entry has not passed through a node of otpy 0.2."""
    return len(value) > ENTRY_FIELDS + 1


def read(value: Any, known: Facts | None = None) -> Entry | None:
    """Return the entry that travelled as this tuple, or None if it is not valid.

    ``known`` are the facts of an earlier entry of the child, for a tuple that has none.
    """
    if not is_tuple(value):
        return None
    try:
        entry = Entry(*value[:ENTRY_FIELDS])
        good = (
            type(entry.spec) is bytes
            and type(entry.epoch) is int
            and entry.state in STATES
            and (entry.owner is None or type(entry.owner) is Pid)
            and (entry.pid is None or type(entry.pid) is Pid)
            and (entry.data is None or type(entry.data) is bytes)
            and is_tuple(entry.declined)
            and all(type(pid) is Pid for pid in entry.declined)
        )
        if not good:
            return None
        if has_facts(value):
            facts = _decode(value[ENTRY_FIELDS + 1])
        else:
            before = known or Facts()
            ran = before.ran or entry.state != "assigned" or entry.epoch > 0
            facts = Facts(before.born, ran, before.names)
    except (TypeError, msgspec.MsgspecError):
        return None
    return msgspec.structs.replace(entry, facts=facts)


def score(spec: bytes, node: str) -> bytes:
    """Return the place of a node in a child's order of nodes; the highest comes first."""
    return blake2b(spec + node.encode(), digest_size=8).digest()


def place(spec: bytes, members: Iterable[Pid]) -> Pid | None:
    """Return the first of the members in a child's order, or None if there is none."""
    return max(members, key=lambda one: (score(spec, one.node), one), default=None)


def claim(registry: str, key: Any) -> bytes:
    """Return what stands for a key of a registry in an entry; ``key`` is in its stored form."""
    return blake2b(repr((registry, key)).encode("utf-8", "replace"), digest_size=12).digest()


def name_epoch(spec: bytes, node: str, born: float, epoch: int = 0) -> int:
    """Return the epoch with which a child registers its names on a node.

    In a conflict a registry then prefers the older of two children. Of two copies of one child it
    prefers the copy that the supervisors prefer, or else each would end another one.
    """
    latest = (1 << AGE_BITS) - 1
    age = latest - min(latest, max(0, int(born * AGE_TICKS)))
    epoch = min(max(0, epoch), (1 << EPOCH_BITS) - 1)
    return (age << EPOCH_BITS | epoch) << SCORE_BITS | score(spec, node)[0]
