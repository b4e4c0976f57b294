"""Stored digests and ids depend on the bytes of large values, so those must never change."""

from collections import deque
from dataclasses import dataclass
from hashlib import sha256

import pytest

from otpy import ChildSpec
from otpy._distribution.codec import common_fingerprint, encode_hashed, encode_key
from otpy.horde._children.specs import stored_spec


@dataclass
class Note:
    text: object


TEXTS = [f"{number:100}" for number in range(600)]


def with_attribute():
    note = Note("")
    note.more = TEXTS
    return note


VALUES = {
    "texts": TEXTS,
    "dicts": [{"id": number, "text": text} for number, text in enumerate(TEXTS)],
    "mapping": dict(zip(TEXTS, map(str.encode, TEXTS), strict=True)),
    "dataclasses": [*map(Note, TEXTS)],
    "shared": (TEXTS, TEXTS),
    "attribute": with_attribute(),
    "set": {*TEXTS, "é" * 4095, "é" * 4096, -(2**63) - 1, -(2**63), 2**63 - 1, 2**63, True},
}
# Made by 0.9.0: the fingerprint, and the hashes of the stored bytes and of the bytes as a key.
RELEASED = {
    "texts": ("50488fb16d15e0fc", "cb386c9b85a5431f", "dc996a1f2c688dd5"),
    "dicts": ("907b4872a3f51c9c", "915b185d1a3fbdad", "a333575e7c6f1167"),
    "mapping": ("048ca62ae23823aa", "ac983feace5a0c3f", "4cf05be8b49a947b"),
    "dataclasses": ("ee3552ed0c2ed872", "15a2479074add369", "8ef61ef6eee0238d"),
    "shared": ("3f8c256da97978d1", "082ecfa6b4167798", "8552ae587bc91d24"),
    "attribute": ("37abfa1a174e5377", "d2da94f97b2c5f6a", "2456de5d7d7009f6"),
    "set": ("9eb3abbb28bf7917", "af738604c800cdda", "af738604c800cdda"),
}


@pytest.mark.parametrize("name", VALUES)
def test_a_large_value_has_the_digests_that_stored_data_holds(name):
    value = VALUES[name]
    hashes = (sha256(data).digest() for data in (encode_hashed(value, name), encode_key(value)))
    digests = common_fingerprint(value)[1], *hashes
    assert tuple(digest.hex()[:16] for digest in digests) == RELEASED[name]


def test_a_child_with_a_large_argument_is_placed_by_bytes_that_never_change():
    spec = ChildSpec("child", (len, [deque(TEXTS)]))  # the first encoding has no deque
    assert stored_spec(spec) == encode_hashed(spec, "spec")
