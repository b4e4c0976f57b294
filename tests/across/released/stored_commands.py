"""The formats that otpy 0.8 has added for ``Command``: its child specs, and their ids.

It is used like ``stored_shop``.
"""

from pathlib import Path
from typing import Any

from otpy import Command, supervisor
from otpy._distribution.codec import decode_exact, encode_stored

# The first id is plain text. Each of the others has a digest, for a different reason.
COMMANDS = [
    ["sleep", "60"],
    {"args": ["./consumer", "two words"], "env": {"QUEUE": "mäil", "LEVEL": "info"}},
    {"args": ["./consumer"], "cwd": Path("app")},
    ["psql", "postgresql://shop:secret@primary/shop"],
    ["echo", "long " * 30],
    ["sh", "-c", "date\ndate"],
]


def children() -> list[Any]:
    """A child as a pair, followed by the child spec of each command."""
    return [(Command, COMMANDS[0]), *(supervisor.child_spec((Command, one)) for one in COMMANDS)]


def write_values(file: str) -> None:
    Path(file).write_bytes(encode_stored(children()))


def read_values(file: str) -> list[str]:
    """Check that this version makes the same children as the stored ones; return their ids."""
    stored = decode_exact(Path(file).read_bytes())
    assert stored == decode_exact(encode_stored(stored)) == children()
    return [spec.id for spec in stored[1:]]
