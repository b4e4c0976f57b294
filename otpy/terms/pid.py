"""Process identifiers and references.

Both are values: they can be compared, sorted, hashed and sent. Pids sort in the same order on every
node (node start, node name, creation bits, number). So nodes with the same view agree on
``min(pids)``, which is a process of the node that started first.
"""

import msgspec


class Creation(msgspec.Struct, frozen=True, order=True, cache_hash=True, gc=False):
    """An incarnation of a node: a node that restarts under its old name has a new one.

    ``started`` is in milliseconds since the epoch, ``bits`` is random.
    """

    started: int
    node: str
    bits: int

    def __str__(self) -> str:
        return f"{self.node}/{self.started:x}.{self.bits:x}"


class Pid(
    msgspec.Struct, frozen=True, order=True, cache_hash=True, gc=False, array_like=True, tag=5
):
    """The identifier of a process. An incarnation of a node never uses a ``number`` twice."""

    started: int
    node: str
    bits: int
    number: int

    @property
    def creation(self) -> Creation:
        """The incarnation of the node that the process belongs to."""
        return Creation(self.started, self.node, self.bits)

    def request(self, number: int) -> "Ref":
        """Return the reference of this process's request with that number."""
        return Ref(self.started, self.node, self.bits, number, self.number)

    def __repr__(self) -> str:
        return f"<{self.node}.{self.number}>"


class Ref(
    msgspec.Struct, frozen=True, order=True, cache_hash=True, gc=False, array_like=True, tag=6
):
    """The identifier of a monitor, timer, alias or request. It is never reused.

    While the reference is an active alias, messages sent to it reach the process with the number
    ``owner``. ``owner`` is 0 if the reference was never an alias.
    """

    started: int
    node: str
    bits: int
    number: int
    owner: int = 0

    def __repr__(self) -> str:
        return f"#Ref<{self.node}.{self.number}>"
