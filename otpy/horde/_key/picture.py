"""A record of the data in an object's attributes, which shows what a callback has changed there.

A picture copies no value. It remembers which objects each container holds, so one pass that
compares identities shows that nothing has changed. Only after a difference does it look at the
contents, because storing a resource or an equal value changes no data.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import chain, count, islice
from operator import is_
from typing import Any, NamedTuple

from otpy._distribution.codec.format import PLAIN
from otpy.horde._key.contents import (
    RESOURCE,
    attributes_of,
    content_of,
    dict_of,
    entries_of,
    has_public_methods,
    kind_of,
    slots_of,
)
from otpy.terms.values import type_of

_END = (object(),)  # follows the items of each container, so that a change of length shows
_ABSENT = object()


class Difference(NamedTuple):
    """Changed data in the attribute ``name``: in ``container``, or else by an assignment."""

    name: str
    container: Any = None


class _Slots:
    def __init__(self, owner: object) -> None:
        self.owner = owner

    def __iter__(self) -> Iterator[object]:
        return (getattr(self.owner, name, _ABSENT) for name in slots_of(type_of(self.owner)))


class Picture:
    """The watched attributes of an instance or a class, as they were at one moment.

    It covers about ``limit`` items, beginning with those nearest to the owner. Of a container that
    does not fit, only the length is compared.
    """

    def __init__(self, owner: object, is_watched: Callable[[str, Any], bool], limit: int) -> None:
        self.owner = owner
        self.is_watched = is_watched
        self.limit = limit
        self.size = 0  # how many items are covered
        self.dict = dict_of(owner)
        self.count = len(self.dict)
        self.attributes = self._watched_attributes()
        self.names = [name for name in self.attributes if name in self.dict]
        self.values = [self.attributes[name] for name in self.names]
        # By the id of each container: its attribute, the container, and its entries.
        self.containers: dict[int, tuple[str, Any, dict[Any, Any]]] = {}
        self.large: list[tuple[str, Any, int]] = []  # the same, with lengths instead of entries
        # Each ``itertools.count``, with its ``repr``, which is the only way to read its value.
        self.counters: list[tuple[str, Any, str]] = []
        self.views: list[Iterable[object]] = [_Slots(owner)] if slots_of(type_of(owner)) else []
        pending = deque(self.attributes.items())
        while pending:
            name, value = pending.popleft()
            pending += [(name, x) for x in self._cover(name, value) if type_of(x) not in PLAIN]
        self.items = [*chain.from_iterable(self.views)]

    def _watched_attributes(self) -> dict[str, Any]:
        return {x: one for x, one in attributes_of(self.owner).items() if self.is_watched(x, one)}

    def _cover(self, name: str, value: Any) -> Iterable[object]:
        """Add a value if it is a container of data, and return its parts."""
        cls = type_of(value)
        if cls is count:
            self.counters.append((name, value, repr(value)))
        kind = kind_of(cls)
        if kind in ("value", "resource") or has_public_methods(cls) or id(value) in self.containers:
            return ()
        if kind != "record" and self.size + len(value) > self.limit:
            if not _begins_with_resource(value):
                self.large.append((name, value, len(value)))
            return ()
        if self.size > self.limit:
            return ()
        entries = entries_of(value)
        self.containers[id(value)] = name, value, entries
        self.size += len(entries)
        if kind == "collection":
            self.views += () if issubclass(cls, (tuple, frozenset)) else (value, _END)
            return entries.values()
        mapping = value if kind == "mapping" else dict_of(value)
        self.views += (mapping, mapping.values(), _END)
        if kind == "record" and slots_of(cls):
            self.views.append(_Slots(value))
        return entries.values()

    def adopt(self, limit: int) -> bool:
        """Take on another limit if that would cover the same items; return whether it does."""
        if not self.large and self.size <= min(limit, self.limit):
            self.limit = limit
        return self.limit == limit

    def is_current(self) -> bool:
        """Return whether each covered place still holds the same object."""
        if len(self.dict) != self.count:
            return False
        if self.names and not all(map(is_, map(self.dict.get, self.names), self.values)):
            return False
        if self.large and any(len(value) != length for _, value, length in self.large):
            return False
        if self.counters and any(repr(value) != text for _, value, text in self.counters):
            return False
        try:
            return not self.views or all(map(is_, chain.from_iterable(self.views), self.items))
        except RuntimeError:  # another thread is resizing a container
            return False

    def changes(self, state: object = None) -> list[Difference]:
        """Return where the data differs now. An attribute may be set to ``state`` itself."""
        now = self._watched_attributes()
        is_alias = type_of(state) not in PLAIN
        found = [
            Difference(name)
            for name in self.attributes | now
            if not (is_alias and now.get(name) is state)
            and _differs(self.attributes.get(name), now.get(name))
        ]
        found += [
            Difference(name, value)
            for name, value, entries in self.containers.values()
            if _has_changed(value, entries)
        ]
        found += [Difference(name, x) for name, x, text in self.counters if repr(x) != text]
        return found + [Difference(name, x) for name, x, length in self.large if len(x) != length]

    def undo(self, change: Difference) -> None:
        """Put back what was there. Of a large container, only additions can be taken back."""
        name, container = change
        if container is None and name in self.attributes:
            setattr(self.owner, name, self.attributes[name])
        elif container is None:
            delattr(self.owner, name)
        elif id(container) in self.containers:
            _refill(container, self.containers[id(container)][2])
        elif issubclass(type_of(container), (list, deque, dict)):
            length = next(length for _, value, length in self.large if value is container)
            remove = getattr(container, "popitem", container.pop)
            while len(container) > length:
                remove()


def _begins_with_resource(container: Any) -> bool:
    entries = container.items() if kind_of(type_of(container)) == "mapping" else container
    return any(_content(one) is RESOURCE for one in [*islice(entries, 1)])


def _content(value: object) -> Any:
    with suppress(RecursionError):
        return content_of(value)
    return RESOURCE


def _differs(old: object, new: object) -> bool:
    if old is new or (after := _content(new)) is RESOURCE:
        return False
    before = _content(old)
    return before is not RESOURCE and bool(before != after)


def _has_changed(container: Any, old: dict[Any, Any]) -> bool:
    """Return whether the container itself has other data. Its parts are judged separately."""
    new = entries_of(container)
    if len(old) == len(new) and all(map(is_, [*old, *old.values()], [*new, *new.values()])):
        return False
    kind = kind_of(type_of(container))
    if kind == "collection":
        before, after = _data_among(old.values()), _data_among(new.values())
        if isinstance(container, set):
            return set(before) != set(after)
        return len(before) != len(after) or any(map(_differs, before, after))
    for key in old | new:
        is_new_member = kind == "mapping" and key not in old and new[key] is None  # as in a set
        if is_new_member or _differs(old.get(key), new.get(key)):
            is_bookkeeping = kind == "record" and key.startswith("__")
            if not is_bookkeeping and _content(key) is not RESOURCE:
                return True
    return False


def _data_among(values: Iterable[object]) -> list[object]:
    return [one for one in values if type_of(one) in PLAIN or _content(one) is not RESOURCE]


def _refill(container: Any, entries: dict[Any, Any]) -> None:
    kind = kind_of(type_of(container))
    if kind == "record":
        for name in attributes_of(container).keys() - entries.keys():
            object.__delattr__(container, name)
        for name, value in entries.items():
            object.__setattr__(container, name, value)
    elif kind == "mapping":
        for key in [*container.keys() - entries.keys()]:
            del container[key]
        for key, value in entries.items():
            container[key] = value
    else:
        container.clear()
        add = container.update if hasattr(container, "union") else container.extend
        add(entries.values())
