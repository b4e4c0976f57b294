"""Replacements in the standard library for a simulation: clocks, randomness, ids, locks, threads.

On a thread that runs no simulation, each replacement behaves as the original.
"""

import datetime
import os
import queue
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from otpy._runtime.waiting import sleep_until
from otpy._simulation.sandbox import Sandbox, here
from otpy._simulation.sandbox_threads import (
    SimulatedLock,
    SimulatedRLock,
    is_own,
    threads,
    waiting_process,
)
from otpy._system import clocks, dates

# Relies on internals of CPython: the sandbox replaces functions of the standard library, including
# private functions of threading, random and queue. If these change, a simulation fails to start, or
# uses real time, randomness or threads. Check with tests/simulation/test_sandbox.py and
# tests/simulation/test_sandbox_threads.py.

Replacement = tuple[Any, str, Any]  # owner, name, new value
CLOCKS = ("monotonic", "perf_counter", "process_time", "thread_time")
_BEFORE: list[Replacement] = []  # the originals of what ``replace`` has replaced


def _instead(real: Any, simulated: Callable[..., Any]) -> Callable[..., Any]:
    """Return a function that calls ``simulated(sandbox, ...)`` if simulated, else ``real(...)``."""

    def either(*args: Any, **options: Any) -> Any:
        sandbox = here()
        return real(*args, **options) if sandbox is None else simulated(sandbox, *args, **options)

    either.__name__ = getattr(real, "__name__", "either")
    either.__doc__ = getattr(real, "__doc__", None)
    return either


def _clock_gettime(sandbox: Sandbox, which: int) -> float:
    return sandbox.wall() if which == time.CLOCK_REALTIME else sandbox.now()


def _in_nanoseconds(read_clock: Callable[..., float], *args: Any) -> int:
    return int(read_clock(*args) * 1e9)


def _sleep(sandbox: Sandbox, seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    sleep_until(waiting_process("time.sleep"), sandbox.now, sandbox.now() + seconds)


def _clocks() -> Iterator[Replacement]:
    readers: dict[str, Callable[..., float]] = dict.fromkeys(CLOCKS, Sandbox.now)
    readers.update(time=Sandbox.shown_time, clock_gettime=_clock_gettime)
    for name, read in readers.items():
        if hasattr(time, name):
            yield time, name, _instead(getattr(time, name), read)
            read_ns = partial(_in_nanoseconds, read)
            yield time, f"{name}_ns", _instead(getattr(time, f"{name}_ns"), read_ns)
    yield time, "sleep", _instead(time.sleep, _sleep)
    # These use the current time if they are given none.
    for name in ("ctime", "gmtime", "localtime"):
        yield time, name, _now_as_default(getattr(time, name))
    strftime, localtime = time.strftime, time.localtime

    def formatted(sandbox: Sandbox, form: str, t: Any = None) -> str:
        return strftime(form, localtime(sandbox.wall()) if t is None else t)

    yield time, "strftime", _instead(strftime, formatted)
    # Modules that have imported the clock by name.
    monotonic = _instead(clocks.monotonic, Sandbox.now)
    yield threading, "_time", monotonic
    yield queue, "time", monotonic
    yield clocks, "monotonic", monotonic
    yield clocks, "unix_time", _instead(clocks.unix_time, Sandbox.wall)


def _now_as_default(real: Any) -> Callable[..., Any]:
    def now(sandbox: Sandbox, seconds: float | None = None) -> Any:
        return real(sandbox.wall() if seconds is None else seconds)

    return _instead(real, now)


def _randomness() -> Iterator[Replacement]:
    inst = vars(random)["_inst"]
    for name, value in list(vars(random).items()):
        if getattr(value, "__self__", None) is inst:
            yield random, name, _instead(value, partial(_call_random, name))
    seed = random.Random.seed

    def seeded(self: random.Random, a: Any = None, version: int = 2) -> None:
        sandbox = here()
        if a is None and sandbox is not None:
            a = sandbox.random.getrandbits(64)
        seed(self, a, version)

    yield random.Random, "seed", seeded
    urandom = _instead(os.urandom, _random_bytes)
    yield os, "urandom", urandom
    yield random, "_urandom", urandom
    if hasattr(os, "getrandom"):
        yield os, "getrandom", _instead(os.getrandom, _random_bytes)
    for version in (1, 6, 7):  # the other versions call os.urandom
        name = f"uuid{version}"
        yield uuid, name, _instead(getattr(uuid, name), partial(_identifier, version))


def _random_bytes(sandbox: Sandbox, size: int, flags: int = 0) -> bytes:
    return sandbox.random.randbytes(size)


def _call_random(name: str, sandbox: Sandbox, /, *args: Any, **options: Any) -> Any:
    return getattr(sandbox.random, name)(*args, **options)


def _identifier(version: int, sandbox: Sandbox, /, *_: Any, **__: Any) -> uuid.UUID:
    return uuid.UUID(int=sandbox.random.getrandbits(128), version=version)


class _Kind(type):
    """The metaclass of a class that replaces another: instances of the original are its instances.

    A class that is derived from the replacement in a simulation is an ordinary class, also
    afterwards.
    """

    real: type

    def __instancecheck__(cls, value: Any) -> bool:
        real = vars(cls).get("real")
        return super().__instancecheck__(value) if real is None else isinstance(value, real)

    def __subclasscheck__(cls, kind: type) -> bool:
        real = vars(cls).get("real")
        return super().__subclasscheck__(kind) if real is None else issubclass(kind, real)


def _dates() -> Iterator[Replacement]:
    real, real_date = dates.datetime, dates.date

    class Datetime(real, metaclass=_Kind):  # type: ignore[valid-type,misc]  # a variable
        """``datetime.datetime`` with the time of the simulation."""

        def __new__(cls, *args: Any, **options: Any) -> Any:
            return real.__new__(real if cls is Datetime else cls, *args, **options)

        @classmethod
        def now(cls, tz: Any = None) -> Any:
            kind: Any = super() if cls is not Datetime else real
            sandbox = here()
            return kind.now(tz) if sandbox is None else kind.fromtimestamp(sandbox.shown_time(), tz)

        @classmethod
        def today(cls) -> Any:
            return cls.now()

        @classmethod
        def utcnow(cls) -> Any:
            return cls.now(datetime.UTC).replace(tzinfo=None)

    class Date(real_date, metaclass=_Kind):  # type: ignore[valid-type,misc]  # a variable
        """``datetime.date`` with the day of the simulation."""

        def __new__(cls, *args: Any, **options: Any) -> Any:
            return real_date.__new__(real_date if cls is Date else cls, *args, **options)

        @classmethod
        def today(cls) -> Any:
            day = Datetime.now()
            return cls(day.year, day.month, day.day)

    Datetime.real, Date.real = real, real_date
    yield datetime, "datetime", Datetime
    yield datetime, "date", Date


def _locks() -> Iterator[Replacement]:
    def made(real: Callable[[], Any], simulated: Callable[[], Any]) -> Callable[[], Any]:
        def make() -> Any:
            # otpy's own locks are never held by a process that waits.
            caller = sys._getframe(1)
            return real() if is_own(caller) or here() is None else simulated()

        return make

    yield threading, "Lock", made(threading.Lock, SimulatedLock)
    yield threading, "_allocate_lock", made(threading.Lock, SimulatedLock)
    yield threading, "RLock", made(threading.RLock, SimulatedRLock)
    yield queue, "SimpleQueue", _instead(queue.SimpleQueue, _queue_in_python)


def _queue_in_python(_: Sandbox) -> Any:
    return vars(queue)["_PySimpleQueue"]()


REPLACED: list[Replacement] = [
    *_clocks(),
    *_randomness(),
    *_dates(),
    *_locks(),
    *threads(),
]


def replace() -> None:
    for owner, name, value in REPLACED:
        _BEFORE.append((owner, name, getattr(owner, name)))
        setattr(owner, name, value)


def restore() -> None:
    while _BEFORE:
        owner, name, value = _BEFORE.pop()
        setattr(owner, name, value)
