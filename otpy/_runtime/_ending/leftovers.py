"""The warning about work that has begun in a term and outlives it, such as a library's scheduler.

| the leftover | is reported after |
|---|---|
| an asyncio task or timer of a process that has ended | each term of a leader, and a lost lease |
| a thread | a lost lease only |

Nothing is cancelled, because a leftover may be harmless, as the worker of a connection pool is.

A term keeps no list of its ended processes. Each task and timer has a copy of its starter's
context, and that context leads to the process and its terms. A thread has such a copy only where
threads inherit contexts, as on a free-threaded build, but a fenced one has its loan. Otherwise any
code of the program may have started the thread, and the warning says so. The usual case is the
``init`` of a sibling, so a thread that has begun while a supervisor was starting another child is
only logged as information.
"""

import threading
from collections.abc import Container
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING

from otpy._runtime._current import TASK_PROCESS, context_of
from otpy._runtime._ending.origins import LOAN, ORIGIN, Origin, outwards, terms_of
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._mistakes import warn_once
from otpy._runtime.logger import logger
from otpy._runtime.process_state import Process
from otpy._runtime.threads import LockedProcess
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime._ending.term import Term

LOG = logger("otpy.process")
POLL_INTERVAL = 0.5  # seconds between two checks whether the members of a term have ended
MAX_NAMED = 5  # threads, and processes with leftovers, that one warning lists at most
# The name prefixes of threads that may outlive a term without a warning: otpy's own threads, and
# threads that only wait for jobs from other code.
HARMLESS_THREADS = ("otpy", "ThreadActor", "asyncio_", "ThreadPoolExecutor", "AnyIO", "Dummy")
# The name prefixes of timers that only tidy up connections. A shared pool sets such a timer in the
# context of a connection's user, and TLS sets one until the peer has confirmed a close.
HARMLESS_TIMERS = ("asyncpg.", "aiohttp.helpers.", "asyncio.sslproto.")
WARNING = (
    "The term of %s is {}, but otpy cannot stop what has begun during it: %s. %sIf that does the "
    "job, it now works beside the successor. Keep the function waiting and stop that work in a "
    "finally block (in a server, trap exits and stop it in terminate), give its jobs to Cron or a "
    "Leader, or keep the function waiting in a task with isolated=True"
)
DOUBT = "Python does not record who starts a thread, so a thread may belong to other code"
NOTE = (
    "The term of %s is lost, and %s began during the start of a child outside the term. That is "
    "harmless, unless the term's own code started it at the same moment"
)


class Leftovers:
    """The search for the leftovers of one term, which has just ended."""

    def __init__(
        self,
        term: "Term",
        threads: list[threading.Thread],
        beside: Container[threading.Thread],
        grace: float,
    ) -> None:
        self._term = term
        self._node = term.holder.node
        self._threads = [one for one in threads if not one.name.startswith(HARMLESS_THREADS)]
        self._beside = beside  # the threads that have begun during the start of another child
        self._grace = grace  # seconds in which leftovers may end by themselves
        self._loops = self._node._event_loops()  # those that are yet to be searched
        self._found: dict[str, str] = {}  # one leftover for each function or class that has any

    def watch(self) -> None:
        """Begin the grace period as soon as the members have ended, however long they take."""
        if not (self._threads or self._loops):
            return
        if self._term.members:
            self._node.timers.call_later(POLL_INTERVAL, self.watch)
        else:
            self._node.timers.call_later(self._grace, self._search_next_loop)

    def _search_next_loop(self) -> None:
        """Have the next event loop searched on its own thread, or warn if no loop is left."""
        while self._loops:
            loop = self._loops.pop()
            if loop.is_running():
                with suppress(RuntimeError):  # the loop has just been closed
                    loop.call_soon_threadsafe(self._search_this_loop, context=Context())
                    return
        self._warn()

    def _search_this_loop(self) -> None:
        import asyncio  # a program without coroutines never gets here, and saves this import

        from otpy._runtime.tasks import name_of_work, work_on_loop

        left = {
            (_code_name(starter), name_of_work(work))
            for work, context in work_on_loop(asyncio.get_running_loop())
            if (starter := self._ended_starter(context)) is not None
        }
        # The order puts a task before the timer of its ``sleep``, and keeps the warning the same.
        for code, name in sorted(left):
            if not name.removeprefix("the timer ").startswith(HARMLESS_TIMERS):
                self._found.setdefault(code, name)
        self._search_next_loop()

    def _ended_starter(self, context: Context) -> Process | None:
        """Return the process that a context comes from, if it has worked in the term and ended."""
        origin = _origin_in(context)
        if origin is None or origin.proc.alive or runs_code(origin.proc):
            return None  # ``old_terms.py`` reports a dead process whose own code still runs
        return origin.proc if self._is_of_term(origin) else None

    def _is_of_term(self, origin: Origin) -> bool:
        term = self._term
        if origin.proc is term.holder and term.is_elected and origin.held is not term:
            return False  # a ``Leader`` has started the work in ``init``, or as a follower
        return term in terms_of(*origin)

    def _living_threads(self) -> tuple[list[str], list[str], list[str]]:
        """Describe the term's own threads, those of unknown origin, and those of other starts."""
        own: list[str] = []
        unknown: list[str] = []
        beside: list[str] = []
        for thread in [one for one in self._threads if one.is_alive()]:
            name = f"the thread {thread.name!r}"
            context = context_of(thread)
            if (loan := context.get(LOAN)) is not None and (terms := loan()):
                if any(term.holder is self._term.holder for term in terms):
                    own.append(name)
            elif (origin := _origin_in(context)) is None:
                (beside if thread in self._beside else unknown).append(name)
            elif self._is_of_term(origin):
                own.append(name)
        return own, unknown, beside

    def _warn(self) -> None:
        own, unknown, beside = self._living_threads()
        term_name = shown(self._term.name)
        if beside:
            LOG.info(NOTE, term_name, _listed(beside))
        left = [*unknown, *own]  # a long list keeps its end
        if self._found:
            left.append("a task or timer of asyncio")
        if not left:
            return
        starters = [f"{code} has left {name} behind. " for code, name in self._found.items()]
        parts = term_name, _listed(left), "".join(starters[:MAX_NAMED])
        text = f"{WARNING}. {DOUBT}" if unknown else WARNING
        if self._term.was_lost and self._term.is_leased:
            LOG.warning(text.format("lost"), *parts)
        else:  # only once, because a child that returns has one short term after another
            outcome = "lost" if self._term.was_lost else "over"
            warn_once(self._node, "work_outlives_term", text.format(outcome) % parts, LOG)


def note_threads_of_start(
    supervisor: Process, child: Pid | None, earlier: list[threading.Thread]
) -> None:
    """Record the threads that have begun during a child's start, for the terms it is not in."""
    begun = set(threading.enumerate()).difference(earlier)
    around = list(outwards(supervisor.term))
    for term, threads in supervisor.node.threads_beside.copy().items():
        if term.holder.pid != child and term not in around:
            threads.update(begun)


def _origin_in(context: Context) -> Origin | None:
    origin = context.get(ORIGIN)
    if origin is None and context.get(TASK_PROCESS) is not None:
        from otpy._runtime.tasks import creator_in

        if (task := creator_in(context)) is not None:
            return Origin(task)  # a node without elections does not set ``ORIGIN``
    return origin


def _listed(leftovers: list[str]) -> str:
    return ", ".join(leftovers[-MAX_NAMED:])


def _code_name(dead: Process) -> str:
    name = dead.began_with if isinstance(dead, LockedProcess) else None
    return name or "A process"
