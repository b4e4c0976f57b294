"""A cache whose entries end after a while.

Each entry has a timer of the cache's process, so nothing has to be swept. A missing value is
computed by the caller, so a slow computation holds up no other user of the cache.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from otpy import (
    GenServer,
    Next,
    NoReply,
    Ok,
    Pid,
    Ref,
    TimerFired,
    gen_server,
    minutes,
    process,
    self_pid,
)

TTL = minutes(5)


@dataclass(frozen=True, slots=True)
class Entry:
    """A value, and the timer that ends it."""

    value: Any
    timer: Ref


Entries = dict[Any, Entry]


class Cache(GenServer[Entries], green=True):
    @classmethod
    def start_link(cls, name: str, /) -> Pid:
        return gen_server.start_link(cls, None, name=name)

    def init(self, arg: None) -> Any:
        return Ok(Entries())

    @gen_server.request
    def get(self, entries: Entries, key: Any) -> Entry | None:
        return entries.get(key)

    @gen_server.request
    def put(self, entries: Entries, key: Any, value: Any, ttl: float) -> None:
        self.delete(entries, key)
        entries[key] = Entry(value, process.start_timer(self_pid(), key, ttl))

    @gen_server.request
    def delete(self, entries: Entries, key: Any) -> None:
        entry = entries.pop(key, None)
        if entry is not None:
            process.cancel_timer(entry.timer)

    def handle_info(self, message: Any, entries: Entries) -> Next[Entries]:
        match message:
            case TimerFired(timer, key) if key in entries and entries[key].timer == timer:
                del entries[key]
        return NoReply(entries)


# What users of the cache call.


def put(cache: str, key: Any, value: Any, ttl: float = TTL) -> None:
    """Keep ``value`` for ``ttl`` seconds, in place of what was there."""
    gen_server.cast(cache, Cache.put(key, value, ttl))


def get(cache: str, key: Any, default: Any = None) -> Any:
    """Return the value, or ``default`` if the key is missing or has expired."""
    entry = gen_server.call(cache, Cache.get(key))
    return default if entry is None else entry.value


def delete(cache: str, key: Any) -> None:
    """Forget a value."""
    gen_server.cast(cache, Cache.delete(key))


def fetch(cache: str, key: Any, make: Callable[[], Any], ttl: float = TTL) -> Any:
    """Return the value. If the key is missing, call ``make()`` and keep the result."""
    entry = gen_server.call(cache, Cache.get(key))
    if entry is not None:
        return entry.value
    value = make()
    put(cache, key, value, ttl)
    return value
