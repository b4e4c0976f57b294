"""Changes the modules in which a reader looks for the classes and functions of an encoded value."""

from collections.abc import Mapping
from typing import Any

from otpy._distribution.codec import format as tags
from otpy._distribution.codec.format import NEWER, read, write
from otpy.terms.values import is_list


def with_modules(modules: Mapping[str, str], data: bytes) -> bytes:
    """Return a value whose names are first looked up in other modules, then in their own."""
    if not any(f"{module}:".encode() in data for module in modules):
        return data
    packed = read(data)
    _rename_within(modules, packed)
    return write(packed)


def _rename_within(modules: Mapping[str, str], packed: Any) -> None:
    if not is_list(packed):
        return
    tag, *items = packed
    if tag == tags.GRAPH:
        shapes, blanks, *entries = items
        packed[1] = [_shape(modules, one) for one in shapes]
        if blanks[:1] == [tags.WHOLE]:
            blanks[1] = with_modules(modules, blanks[1])
        items = blanks + entries
    elif tag in (tags.NAMED, tags.DATA, tags.ENUM):
        packed[1] = _names(modules, packed[1])
    elif tag in (tags.RECORD, tags.ROWS, tags.BLANK) and type(packed[1]) is bytes:
        packed[1] = _shape(modules, packed[1])
    for item in items:
        _rename_within(modules, item)


def _shape(modules: Mapping[str, str], shape: bytes) -> bytes:
    names, *rest = read(shape)
    return write([_names(modules, names), *rest])


def _names(modules: Mapping[str, str], text: str) -> str:
    names: list[str] = []
    for name in text.removeprefix(NEWER).split("|"):
        module, _, qualname = name.partition(":")
        if module in modules:
            names.append(f"{modules[module]}:{qualname}")
        names.append(name)
    return (NEWER if text.startswith(NEWER) else "") + "|".join(names)
