"""The entry of a child in a horde's replicated map, and its form on the wire.

| state    | meaning                                                            | final |
|----------|--------------------------------------------------------------------|-------|
| free     | the child has no owner, and waits for one                          | no    |
| assigned | the owner is to start the child                                    | no    |
| running  | the child runs as ``pid``                                          | no    |
| given_up | the child failed too often, and stays stopped until its restart    | no    |
| ending   | the owner is to stop the child                                     | yes   |
| ended    | the child does not run, and will not run again                     | yes   |

An entry is sent as a tuple. Its first ``ENTRY_FIELDS`` fields are followed by the child
specification with field names (``specs.py``) and by the ``Facts``. An entry that otpy 0.2 has
written lacks those two, and can stay in the map through any number of rolling deploys.
"""

from collections.abc import Iterable
from hashlib import blake2b
from typing import Any, ClassVar, Literal

import msgspec

from otpy.terms.pid import Pid
from otpy.terms.values import is_tuple

State = Literal["free", "assigned", "running", "given_up", "ending", "ended"]
STATES: tuple[State, ...] = ("free", "assigned", "running", "given_up", "ending", "ended")
FINAL = ("ending", "ended")
ENTRY_FIELDS = 7
# The resolution of a child's age, in ticks per second. Children added within one tick are equally
# old.
AGE_TICKS = 20
# The widths of the three parts of ``name_epoch``. A registry's epoch has room for 63 bits.
AGE_BITS = 38
EPOCH_BITS = 16
SCORE_BITS = 8


class Facts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The further fields of an entry, which are encoded together so that more can be added."""

    __released_fields__: ClassVar[int] = 6  # the fields that an encoding by position has

    born: float = 0.0  # when the child was added, in seconds since 1970; 0 if that is unknown
    ran: bool = False  # True once the child has started, or may have started on a lost node
    names: tuple[bytes, ...] = ()  # the child's names in registries, as digests from ``claim``
    failure: str | None = None  # why the child is not running although it has an owner
    kept: bytes | None = None  # the handed-off state of a child that has failed too often
    # The node that the child has left and the reason, until the child starts again.
    moved: tuple[str, str] | None = None
    # For a key that moves, the seconds without a request before it stopped.
    idle_for: float = 0.0


class Entry(msgspec.Struct, frozen=True, gc=False):
    """The replicated record of one child.

    Depending on ``state``, ``data`` is the child's hand-off or the reason why the child ended.
    ``spec`` and ``data`` are encoded, so a node that cannot decode them can still forward them.
    Such a node declines to run the child, and adds its supervisor to ``declined``.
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
        """True until the child has started once."""
        return not self.facts.ran

    @property
    def was_lost(self) -> bool:
        """True if the child's node was lost, and the child has not started elsewhere yet."""
        return self.facts.moved is not None and self.facts.moved[1] == "node_lost"

    @property
    def hand_off(self) -> bytes | None:
        """The handed-off state with which the child will next start, if any."""
        if self.state == "given_up":
            return self.facts.kept
        return None if self.state in FINAL else self.data

    @property
    def keeps_names(self) -> bool:
        """True if the child's names stay reserved for it.

        A new child may take the names of a child that was given up, or that is failing and has no
        state to lose.
        """
        return self.state != "given_up" and (self.facts.failure is None or self.data is not None)


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Facts).decode


def written(entry: Entry, named: bytes | None) -> tuple[Any, ...]:
    return (*msgspec.structs.astuple(entry)[:ENTRY_FIELDS], named, _encode(entry.facts))


def read(value: Any) -> Entry | None:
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
        if len(value) > ENTRY_FIELDS + 1:
            facts = _decode(value[ENTRY_FIELDS + 1])
        else:
            facts = Facts(ran=entry.state != "assigned" or entry.epoch > 0)
    except TypeError, msgspec.MsgspecError:
        return None
    return msgspec.structs.replace(entry, facts=facts)


def score(spec: bytes, node: str) -> bytes:
    """Return a node's score for a child, for rendezvous hashing. The highest score wins."""
    return blake2b(spec + node.encode(), digest_size=8).digest()


def place(spec: bytes, members: Iterable[Pid]) -> Pid | None:
    return max(members, key=lambda one: (score(spec, one.node), one), default=None)


def claim(registry: str, key: Any) -> bytes:
    """Return the digest by which an entry records a registered name.

    ``key`` is the name in the form in which the registry stores it.
    """
    return blake2b(repr((registry, key)).encode("utf-8", "replace"), digest_size=12).digest()


def name_epoch(spec: bytes, node: str, born: float, epoch: int = 0) -> int:
    """Return the epoch, or priority, with which a child registers its names on a node.

    The epoch makes a registry prefer the older of two children in a conflict. Of two copies of one
    child, the registry prefers the same copy as the supervisors do. Otherwise the registry could
    end one copy, and the supervisors the other.
    """
    latest = (1 << AGE_BITS) - 1
    age = latest - min(latest, max(0, int(born * AGE_TICKS)))
    epoch = min(max(0, epoch), (1 << EPOCH_BITS) - 1)
    return (age << EPOCH_BITS | epoch) << SCORE_BITS | score(spec, node)[0]
