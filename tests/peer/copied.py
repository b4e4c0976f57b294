"""Values and functions for the tests of what goes between a program and its children."""

import contextvars
import decimal
import enum
import functools
import logging
import os
import threading
from collections import namedtuple
from dataclasses import dataclass

import msgspec

from otpy import GenServer, NoReply, Reply, Stop, gen_server, task

TENANT = contextvars.ContextVar("tenant", default="public")
SESSION = contextvars.ContextVar("session", default=None)
READING, MAY_READ = threading.Event(), threading.Event()


class Plain:
    LANGUAGE = contextvars.ContextVar("language", default="en")

    def __init__(self, held):
        self.held = held

    def __eq__(self, other):
        return self.held == other.held

    @staticmethod
    def static():
        pass


@dataclass
class Guarded:
    held: object

    @functools.cached_property
    def lock(self):
        return threading.Lock()

    def __post_init__(self):
        self.lock.locked()  # creates the lock, which a copy leaves out


@dataclass
class Wrapper:
    inner: object

    def __getattr__(self, name):
        return getattr(self.inner, name)


@dataclass(frozen=True)
class Slotted:
    __slots__ = ("cents",)
    cents: int


class Cents(namedtuple("Cents", "amount")):
    def __new__(cls, euros):
        return super().__new__(cls, 100 * euros)


class Options(msgspec.Struct, kw_only=True):
    depth: int


class Mark(enum.Enum):
    MISSING = object()


class TooLow(Exception):
    def __init__(self, bid, *, best):
        super().__init__(f"{bid} is below {best}")
        self.best = best


class NoScan(FileNotFoundError):
    def __init__(self, path):
        super().__init__(2, "no scan", path)


class Unreadable:
    def __reduce__(self):
        return int, ("seven",)


class Slow:
    def __reduce__(self):
        return read_slowly, ()


def read_slowly():
    READING.set()
    return MAY_READ.wait(60)


class Counter(GenServer, isolated=True):
    """Counts its calls, and replies with what the function in a request returns."""

    def handle_call(self, request, from_, calls):
        match request:
            case ("reply", make):
                return Reply(make(), calls + 1)
            case ("continue", make):
                return Reply(make(), continue_=1)
            case ("later", make):
                gen_server.reply(from_, make())
                return NoReply(calls + 1)
            case ("stop", make):
                return Stop("normal", reply=make())
        return Reply(calls)

    def handle_continue(self, step, calls):
        return NoReply(calls + step)


def same(value):
    return value


def fit(frame):
    from sklearn.linear_model import LinearRegression
    from sklearn.pipeline import make_pipeline
    from sklearn.preprocessing import StandardScaler

    return make_pipeline(StandardScaler(), LinearRegression()).fit(frame[["size"]], frame["price"])


def make_in(folder):
    import sys

    sys.path.append(folder)
    return __import__("only_in_the_child").Thing()


def context(_=None):
    found = TENANT.get(), Plain.LANGUAGE.get(), SESSION.get(), decimal.getcontext().prec
    SESSION.set("of an earlier item")
    return found


async def context_of_a_coroutine():
    return context()


def context_of_an_inner_task():
    return task.await_(task.async_(context), timeout=60)


def trace_id():
    from opentelemetry import trace

    return trace.get_current_span().get_span_context().trace_id


def bid():
    raise TooLow(1, best=2)


def log_things():
    log = logging.getLogger("shop")
    log.warning({"item": Plain(1), "lock": threading.Lock(), "odd": Unreadable()})
    try:
        bid()
    except TooLow:
        log.exception("bid %d failed", 1, extra={"item": Plain(2)})
    log.warning("%(count)d bids", {"count": 3})


def log_a_chain():
    try:
        raise ValueError("no bid") from KeyError("ann")
    except ValueError:
        logging.getLogger("shop").exception("refused")


def log_with_structlog():
    import structlog

    wrap = structlog.stdlib.ProcessorFormatter.wrap_for_formatter
    log = structlog.wrap_logger(logging.getLogger("shop"), [wrap], structlog.stdlib.BoundLogger)
    try:
        bid()
    except TooLow:
        log.exception("refused", order=7)


class Where:
    def __init__(self, *_):
        self.os_pid = os.getpid()


def use_callbacks():
    """Return what functions of otpy give if each callback runs in this OS process."""
    from otpy import ets, registry
    from otpy.ets import ANY

    me = os.getpid()

    def here(*_):
        return os.getpid() == me

    table = ets.new("prices")
    ets.insert(table, [("tea", 1), ("milk", "none")])
    registry.start_link(name="names", keys="unique")
    registry.register("names", "tea", 1)
    return [
        ets.match_object(table, (here, int), [here]),
        ets.select(table, spec=[((ANY, int), (here,), here)]),
        [one.os_pid == me for one in ets.select(table, [(("tea", ANY), [], Where)])],
        registry.count_match("names", "tea", here, guards=[here]),
    ]


def under_a_lock(function):
    from otpy import global_, self_pid

    try:
        return global_.trans(("lock", self_pid()), lambda: function())
    except TooLow as error:
        return error.best
