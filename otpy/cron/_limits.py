"""How many jobs may run at once on a node; see the option ``queues`` of ``Cron``."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from types import FunctionType, MethodType
from typing import Any

from otpy._behaviours._bytecode import closure_of
from otpy._behaviours._methods import MethodCall
from otpy._runtime._current import current
from otpy._system.thread_locks import RLock
from otpy.cron._callables import Call
from otpy.cron._entry import Entry
from otpy.cron._machines.slots import Function, Limit, Terms
from otpy.terms.plain import class_name
from otpy.terms.values import is_tuple, type_of

QUEUE_LIMIT = 100  # for a queue that is not listed
# A job often holds a database connection, and PostgreSQL allows 100 for all nodes together.
FUNCTION_LIMIT = 10
MAX_WRAPPERS = 100  # a wrapper may refer to itself


class LimitsOfNode:
    def __init__(self) -> None:
        self.lock = RLock()
        self.members: list[Limits] = []

    def living(self) -> list["Limits"]:
        """Return the limits of the processes that have not ended. Call this with the lock."""
        self.members = [one for one in self.members if one.owner.alive]
        return self.members


class Limits:
    """Counts the jobs of the calling ``Cron`` process. ``listed`` is its option ``queues``."""

    def __init__(self, listed: Mapping[str, int]) -> None:
        self.owner = current()
        self.running = Counter[Limit]()
        self.awaited: Collection[Limit] = ()  # the limits under which slots of this ``Cron`` wait
        self._listed = listed
        self._known: dict[Limit, None] = {}
        self._shared = self.owner.node.own(LimitsOfNode)
        with self._shared.lock:
            self._shared.living().append(self)

    def add(self, entry: Entry) -> Terms:
        terms = entry.terms
        if entry.queue not in self._listed:
            terms = replace(terms, function=function_of(entry.job))
        self._known.update(dict.fromkeys(terms.limits))
        return terms

    def room(self) -> dict[Limit, int]:
        """Return how many more jobs may run under each limit."""
        with self._shared.lock:
            others = list(one for one in self._shared.living() if one is not self)
            return dict((limit, self._room(limit, others)) for limit in self._known)

    def _room(self, limit: Limit, others: list["Limits"]) -> int:
        own = self.running[limit]
        if not isinstance(limit, Function):
            return self._listed.get(limit, QUEUE_LIMIT) - own
        room = FUNCTION_LIMIT - own
        for other in others:
            if other.running[limit]:
                room -= other.running[limit]
            elif own and limit in other.awaited:
                room -= 1  # otherwise that ``Cron`` would wait for this one's whole backlog
        return max(0, room)

    def take(self, limits: Collection[Limit]) -> bool:
        """Count a job. Return False if another ``Cron`` has taken its place since ``room``."""
        with self._shared.lock:
            members = self._shared.living()
            for limit in limits:
                running = sum(one.running[limit] for one in members)
                if isinstance(limit, Function) and running >= FUNCTION_LIMIT:
                    return False
            self.running.update(limits)
            return True

    def free(self, limits: Iterable[Limit]) -> None:
        with self._shared.lock:
            self.running.subtract(limits)


def function_of(job: Any) -> Function:
    """Return the function of a job, ignoring a partial's arguments and a method's object."""
    if isinstance(job, Call):
        return Function(f"the request {_request_name(job.request)}")
    job, owner = _unwrapped(job)
    if not isinstance(job, FunctionType):  # a class, a callable object or a built-in function
        named = job if hasattr(job, "__qualname__") else type_of(job)
        return Function(named.__qualname__, (named.__module__,))
    # A decorator without ``functools.wraps`` gives different functions the same code.
    inner = [_unwrapped(one)[0] for one in closure_of(job).values() if type(one) is FunctionType]
    codes = [id(one.__code__) for one in (job, *inner) if isinstance(one, FunctionType)]
    return Function(job.__qualname__, (owner, *codes))


def _unwrapped(job: Any) -> tuple[Any, str]:
    """Return the callable behind partials, methods and decorators, and the class of its method."""
    owner = ""
    for _ in range(MAX_WRAPPERS):
        if isinstance(job, MethodType):
            bound: Any = job.__self__
            owner = class_name(bound if isinstance(bound, type) else type(bound))
            job = job.__func__
        elif isinstance(job, partial):
            job = job.func  # pyright: ignore[reportUnknownMemberType]
        elif hasattr(job, "__wrapped__"):
            job = job.__wrapped__
        else:
            break
    return job, owner


def _request_name(request: object) -> str:
    """Return what a request asks for, without its arguments."""
    if isinstance(request, MethodCall):
        return request.name
    tag = request[0] if is_tuple(request) and request else request
    return tag if isinstance(tag, str) else class_name(type(request))
