"""A format of otpy 1.0: fields that an older class has saved as attributes, because it lacks them.

It is used like ``stored_shop``.
"""

from pathlib import Path

from otpy._distribution.codec import decode_exact, encode_stored
from tests.distribution.releases import release

CLASSES = """
@dataclass
class Order:
    item: str
    {0}

@dataclass(slots=True)
class Refund:
    item: str
    {0}

class Offer(msgspec.Struct):
    item: str
    {0}
"""


def values(new_field: str) -> list[object]:
    shop = release(CLASSES.format(new_field))
    return [shop.Order("tea"), shop.Refund("jam"), shop.Offer("gin")]


def write_values(file: str) -> None:
    """Save values as a program does after a rollback, once a later release has added a field."""
    data = encode_stored(values("vat: int = 19"))
    values("")
    Path(file).write_bytes(encode_stored(decode_exact(data)))


def read_values(file: str) -> list[tuple[str, int]]:
    """Save the values again with the older classes; read both copies with a changed default."""
    values("")
    stored = Path(file).read_bytes()
    copies = stored, encode_stored(decode_exact(stored))
    values("vat: int = 21")
    return [(one.item, one.vat) for data in copies for one in decode_exact(data)]
