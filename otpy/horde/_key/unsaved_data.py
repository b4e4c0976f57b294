"""Finds data that a durable server's callback has put where nothing saves it.

These places are the attributes of ``self``, of the server's classes, and of the classes in its
state. Each has a ``Picture``, which is brought up to date before a callback and compared after it.

A change on ``self`` ends with the process, so refusing a call needs only a restart. A class
outlives the process and is shared by all servers, so a change there is undone. Callbacks of several
servers may run at once, and any of them may have made or seen that change. All of them are
therefore told of it. If none of them can have made the change, it stays, because
other code has made it, such as a thread that refreshes a table of prices.
"""

import sys
from collections import Counter
from collections.abc import Callable, Generator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from enum import Enum
from functools import cached_property
from typing import Any, NamedTuple

from otpy._behaviours._read_only import DATA_CLASS_MARKS, ReadOnlyCheck, is_of_program
from otpy._distribution.codec.format import PLAIN
from otpy._runtime._mistakes import warn_once
from otpy._runtime.node import Node
from otpy._runtime.signatures import annotations
from otpy._system.thread_locks import RLock
from otpy.horde._key.code_facts import names_in, only_reads
from otpy.horde._key.constants import own_classes, program_variables
from otpy.horde._key.contents import (
    attributes_of,
    containers_in,
    dict_of,
    has_public_methods,
    kind_of,
    package_of,
)
from otpy.horde._key.picture import Difference, Picture
from otpy.horde._key.saving import LOG
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

QUICK_ITEMS = 64  # how many items of an object's attributes are compared for every message
# The first runs of each callback on a node compare larger data too, until they have compared this
# many items in all.
THOROUGH_ITEMS = 50_000
EXEMPT_CALLBACKS = ("__init__", "init", "handle_continue", "terminate")
STORE_CALLBACKS = ("load_state", "save_state", "hand_off")
# The containers that libraries keep on a user's class. Watching them would only cost time.
LIBRARY_NAMES = ("_field_defaults", "model_config", "model_fields", "model_computed_fields")
ON_SELF = (
    "Keep the data in the state. If it may be lost, as a cache may, name the attribute in the "
    "class: transient = [{0!r}]"
)
ON_CLASS = (
    "All servers of the node share that attribute, so the change is undone. Make it a field of the "
    "state; for a list, write `field(default_factory=list)`. If it is meant to be shared, annotate "
    "it with ClassVar"
)


class Unsaved(NamedTuple):
    """An attribute whose data has changed, such as ``self.coupon``, and what to write instead."""

    place: str
    callback: str
    advice: str

    def __str__(self) -> str:
        return f"{self.place} has changed in {self.callback}, and is not saved. {self.advice}"


class ClassWatch:
    """Watches the attributes of one class for all servers of a node. Any thread may use it."""

    def __init__(self, cls: type) -> None:
        self.cls = cls
        self.lock = RLock()
        self.exempt = _shared_on_purpose(cls)
        self.picture = self._new_picture(QUICK_ITEMS)
        # The servers that are in a checked callback, with the attributes changed during it.
        self.running: dict[DataGuard, list[str]] = {}
        self.excused: dict[object, ServerClass] = {}  # the exempt callbacks that are running
        self.is_locked = False  # spares each callback the lock while nothing changes

    def _new_picture(self, limit: int) -> Picture:
        def is_watched(name: str, value: object) -> bool:
            is_method = hasattr(type_of(value), "__get__")
            return not (is_method or name in self.exempt or _is_exempt(name))

        return Picture(self.cls, is_watched, limit)

    @contextmanager
    def _locked(self) -> Generator[None]:
        with self.lock:
            self.is_locked = True
            try:
                yield
            finally:
                self.is_locked = False

    def begin(self, guard: "DataGuard", limit: int) -> None:
        """Note that a callback begins. What has changed while none was running is accepted."""
        picture = self.picture
        fits = picture.limit == limit or picture.adopt(limit)
        if not self.running and not (fits and picture.is_current()):
            with self._locked():
                if not self.running:
                    self.picture = self._new_picture(limit)
        self.running[guard] = []
        if self.is_locked:
            with self.lock:  # do not show the callback a change that is being undone
                self.running[guard].clear()

    def end(self, guard: "DataGuard", state: object) -> list[str]:
        """Note that a callback has ended; return the attributes that have changed meanwhile."""
        if not self.picture.is_current():
            with self._locked():
                self._undo_changes(guard.server_class, state)
        return self.running.pop(guard)

    def _undo_changes(self, server_class: "ServerClass", state: object) -> None:
        # Take the next picture first, so that it cannot hide a change that is made meanwhile.
        following = self._new_picture(self.picture.limit)
        changes = self.picture.changes()
        suspects = self.running.copy()
        names = {x.name for x in changes if any(one.may_have_made(x, self) for one in suspects)}
        self.exempt |= {name for name in names if server_class.may_change(self.cls, name)}
        names -= self.exempt
        for other in self.excused.copy().values():
            names -= other.exempt_names
        if names and server_class.uses(self.cls, state):
            for changed in self.running.copy().values():
                changed += sorted(names.difference(changed))
            for change in changes:
                if change.name in names:
                    self.picture.undo(change)
        elif not names or len(self.running) == 1:  # else another server may have to answer for it
            self.picture = following

    def accept(self, server_class: "ServerClass", state: object) -> None:
        """Accept what an exempt callback has changed, unless a checked one may have done it."""
        if not self.picture.is_current():
            with self._locked():
                self._accept_changes(server_class, state)

    def _accept_changes(self, server_class: "ServerClass", state: object) -> None:
        # A class may keep a registry of live states, which change with every request.
        parts = _parts_of(state)
        attributes = attributes_of(self.cls)
        for name in {change.name for change in self.picture.changes()} - self.exempt:
            if not parts.keys().isdisjoint(containers_in([attributes.get(name)])):
                self.exempt.add(name)
        following = self._new_picture(self.picture.limit)
        names = {change.name for change in self.picture.changes()} - self.exempt
        if not self.running or names <= server_class.exempt_names:
            self.picture = following


class ClassWatches(dict[type, ClassWatch]):
    def __missing__(self, cls: type) -> ClassWatch:
        return self.setdefault(cls, ClassWatch(cls))


class ServerClass:
    def __init__(self, cls: type, node_watches: ClassWatches) -> None:
        self.cls = cls
        self.classes = own_classes(cls)
        self.node_watches = node_watches
        self.lock = RLock()
        self.transient = _transient_names(cls)
        self.compared = Counter[str]()  # by callback, the items that thorough checks have compared
        self.watches = tuple(node_watches[one] for one in self.classes)
        self.examined = set[type]()  # the classes that are or may be in a state
        # A class may enter a state in the very call that changes it, so watch it beforehand.
        named = [one for one in program_variables(cls) if issubclass(type_of(one), type)]
        self.watch({*filter(_is_data_class, named)})

    def watch(self, classes: set[type]) -> None:
        """Watch those classes, and their bases, that have a shared container."""
        if self.examined.issuperset(classes):
            return
        bases = {base for cls in classes if Enum not in cls.__mro__ for base in cls.__mro__}
        new = [self.node_watches[base] for base in bases if _has_shared_container(base)]
        with self.lock:
            self.watches = tuple(dict.fromkeys([*self.watches, *new]))
            self.examined |= classes

    @cached_property
    def exempt_names(self) -> frozenset[str]:
        """The attributes that the exempt callbacks may change."""
        return names_in(self.cls, EXEMPT_CALLBACKS)

    @cached_property
    def _store_names(self) -> frozenset[str]:
        return names_in(self.cls, STORE_CALLBACKS)

    @cached_property
    def hand_off_names(self) -> frozenset[str]:
        return names_in(self.cls, ["hand_off"])

    def may_change(self, owner: type, name: str) -> bool:
        return name in self.transient or (owner in self.classes and name in self._store_names)

    def uses(self, cls: type, state: object) -> bool:
        if cls in self.classes:
            return True
        return any(cls in one.__mro__ for one in _classes_in(state))


class ServerClasses(dict[type, ServerClass]):
    def __init__(self) -> None:
        self.watches = ClassWatches()

    def __missing__(self, cls: type) -> ServerClass:
        return self.setdefault(cls, ServerClass(cls, self.watches))


@dataclass(slots=True, eq=False, repr=False)
class DataGuard:
    """Checks the callbacks of one server. Only the server's process calls the methods."""

    server: object
    server_class: ServerClass
    picture: Picture | None = None
    exempt: frozenset[str] = field(init=False)  # the attributes of ``self`` that are not watched
    # The attributes that lead into the state ``aliased``, so that their changes are saved.
    aliases: frozenset[str] = frozenset()
    aliased: object = None
    reported: frozenset[str] = frozenset()  # the places that the log has named
    callback: str | None = None  # the checked callback that is running
    state: object = None  # the state with which that callback began
    state_class: type | None = None
    watches: tuple[ClassWatch, ...] = ()  # the watches that know of that callback

    def __post_init__(self) -> None:
        self.exempt = self.server_class.transient

    def _new_picture(self, limit: int) -> Picture:
        skipped = self.exempt | self.aliases
        return Picture(
            self.server, lambda name, _: not (name in skipped or _is_exempt(name)), limit
        )

    def begin(self, callback: str, state: object) -> None:
        """Note that a checked callback begins. ``end`` must follow."""
        server_class = self.server_class
        if type_of(state) is not self.state_class:
            self.state_class = type_of(state)
            server_class.watch(_classes_in(state))
        is_thorough = server_class.compared[callback] < THOROUGH_ITEMS
        limit = THOROUGH_ITEMS if is_thorough else QUICK_ITEMS
        picture = self.picture
        if self.aliases and state is not self.aliased:
            self.aliases = frozenset()
            picture = None
        if picture is not None and not picture.is_current():
            # A thread, an asyncio task or ``save_state`` maintains these attributes, and may just
            # as well change them during a callback.
            self.exempt |= {change.name for change in picture.changes(state)}
            picture = None
        if picture is None or not (picture.limit == limit or picture.adopt(limit)):
            picture = self.picture = self._new_picture(limit)
        self.callback = callback
        self.state = state
        self.watches = server_class.watches
        for watch in self.watches:
            watch.begin(self, limit)
        if is_thorough:
            pictures = picture, *(watch.picture for watch in self.watches)
            sizes = (THOROUGH_ITEMS if one.large else one.size for one in pictures)
            server_class.compared[callback] += max(sum(sizes), QUICK_ITEMS)

    def end(self, state: object) -> list[Unsaved]:
        """Note that the checked callback has ended, if one was running; return its mistakes."""
        callback, picture = self.callback, self.picture
        if callback is None or picture is None:
            return []
        found: list[Unsaved] = []
        for watch in self.watches:
            if (names := watch.end(self, state)) and self.server_class.uses(watch.cls, state):
                owner = class_name(watch.cls)
                found += [Unsaved(f"{owner}.{name}", callback, ON_CLASS) for name in names]
        self.callback = None
        if not picture.is_current():
            names = [x.name for x in picture.changes(state) if self._is_lost(x, picture, state)]
            found += [Unsaved(f"self.{name}", callback, ON_SELF.format(name)) for name in names]
            self.picture = self._new_picture(picture.limit)
        if found:
            self.server_class.compared[callback] = 0  # a retry must not get a less thorough check
        self.state = None
        return found

    def may_have_made(self, change: Difference, watch: ClassWatch) -> bool:
        """Return whether the running callback may have changed a class. Any thread may ask."""
        callback, state = self.callback, self.state
        if callback is None or watch.cls not in self.server_class.classes:
            return True
        name, container = change
        if container is not None and id(container) in _parts_of(self.server, state):
            return True  # the code may know the container under another name
        is_deep = container is not None and container is not watch.picture.attributes[name]
        return not only_reads(self.server_class.cls, callback, name, is_deep)

    def _is_lost(self, change: Difference, picture: Picture, state: object) -> bool:
        """Return whether a change on ``self`` is lost; otherwise stop watching its attribute."""
        name, container = change
        if name in self.exempt or name in self.aliases:
            return False
        if container is not None and id(container) in _parts_of(state, self.state):
            self.aliases |= {name}
            self.aliased = state if id(container) in _parts_of(state) else self.state
            return False
        readers = name, "vars", "__dict__", "getattr"  # what ``hand_off`` reads is saved
        is_saved = not self.server_class.hand_off_names.isdisjoint(readers)
        if is_saved or (container is not None and self._is_shared(picture.attributes[name])):
            self.exempt |= {name}
            return False
        return True

    def _is_shared(self, value: object) -> bool:
        cls = type(self.server)
        modules = [one for name, one in sys.modules.copy().items() if is_of_program(name, cls)]
        variables = [x for one in modules for x in dict_of(one).copy().values()]
        return id(value) in map(id, [*variables, *program_variables(cls)])

    def report(self, found: list[Unsaved], title: str) -> None:
        """Log the mistakes of a message that cannot be refused, each once for this process."""
        for one in found:
            if one.place not in self.reported:
                self.reported |= {one.place}
                LOG.error("%s loses data: %s", title, one)

    @contextmanager
    def exempting(self, state: Callable[[], object]) -> Generator[None]:
        """Accept the changes of a callback such as ``init``. ``state`` returns the latest state."""
        token = object()
        watches = self.server_class.watches
        for watch in watches:
            watch.excused[token] = self.server_class
        try:
            yield
        finally:
            self.picture = None
            for watch in watches:
                watch.accept(self.server_class, state())
                del watch.excused[token]


class TrustedReads(dict[tuple[type, str], bool]):
    """Whether each read-only method has left the state unchanged, by class and method name."""


class FirstRead(ReadOnlyCheck):
    """Checks that a read-only method leaves the state unchanged in its first run on this node.

    Checking each request would cost the time that ``read_only`` is meant to save. If the first
    request changes the state, the node ignores the method's ``read_only`` from then on.
    """

    def __init__(self, server: object, method: str, state: Any) -> None:
        super().__init__(server, method, state)
        self.key = type(server), method

    def finish(self, node: Node) -> bool:
        """Return whether the method has left the state alone, and remember that."""
        trusted = node.own(TrustedReads)
        if not self.has_changed(self.state):
            return trusted.setdefault(self.key, True)
        trusted[self.key] = False
        warn_once(node, "changed_read_only_state", self.complaint)
        return False


def _parts_of(*states: object) -> dict[int, Any]:
    """Return the containers in states. With ``save_state``, a state may be of any class."""
    objects = [state for state in states if type_of(state) not in PLAIN]
    attributes = [one for state in objects for one in attributes_of(state).values()]
    return containers_in([*objects, *attributes]) | {id(state): state for state in objects}


def _classes_in(state: object) -> set[type]:
    return {*map(type_of, _parts_of(state).values())}


def _is_exempt(name: str) -> bool:
    return name.isupper() or name.startswith(("__", "_otpy_")) or name in LIBRARY_NAMES


def _transient_names(cls: type) -> frozenset[str]:
    """Return the names that a class and its bases list in ``transient`` or mark as ``ClassVar``."""
    found = {"transient"}
    for base in own_classes(cls):
        listed: Any = vars(base).get("transient")
        names = [listed] if isinstance(listed, str) else listed
        if kind_of(type_of(names)) == "collection":
            found |= {*names, *(f"_{base.__name__.lstrip('_')}{name}" for name in names)}
    return frozenset(found | _shared_on_purpose(cls))


def _shared_on_purpose(cls: type) -> set[str]:
    found = set[str]()
    for base in cls.__mro__:
        with suppress(Exception):  # built-in classes have no annotations
            found |= {name for name, hint in annotations(base).items() if "ClassVar" in str(hint)}
    return found


def _is_data_class(cls: type) -> bool:
    return any(hasattr(cls, mark) for mark in (*DATA_CLASS_MARKS, "_field_defaults"))


def _has_shared_container(cls: type) -> bool:
    """Return whether a class has an attribute like ``items = []``, which looks like a field."""
    names = [
        name
        for name, value in vars(cls).copy().items()
        if not _is_exempt(name) and _is_mutable_data(type_of(value))
    ]
    is_suspect = bool(names) and package_of(cls) != "otpy"
    return is_suspect and not _shared_on_purpose(cls).issuperset(names)


def _is_mutable_data(cls: type) -> bool:
    is_container = kind_of(cls) not in ("value", "resource") and not has_public_methods(cls)
    return is_container and not (hasattr(cls, "__get__") or issubclass(cls, (tuple, frozenset)))
