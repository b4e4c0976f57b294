"""Code that still runs after its term has ended, and so may overlap with a successor.

| the code | is overdue ``orphan_grace`` seconds after |
|---|---|
| the thread or coroutine of a dead process, or a thread that it waited for | the death |
| a callback that a ``Leader`` began in the term | the end of its lease |

The node reports any overdue code as ``orphan_running``, and has the thread of a dead process
interrupted (``interruptions.py``). Nothing happens while the successor waits for the term.

A holder that has stopped by its own choice has lost nothing. Code that it leaves running causes
only a warning, and is interrupted only if it computes, like any other orphan.
"""

import logging
from collections.abc import Callable, Iterator
from functools import partial
from types import FrameType
from typing import TYPE_CHECKING

import msgspec

from otpy._runtime._ending.origins import outwards
from otpy._runtime._ending.phases import runs_code
from otpy._runtime._ending.term import Term
from otpy._runtime._role import Role
from otpy._runtime._watch.frames import frames_now, frames_of_job, user_places
from otpy._runtime._watch.interrupt import frames_of
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Process, is_task
from otpy._runtime.reports import first_function
from otpy.terms.plain import pid_text
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node

LOG = logger("otpy.process")
ORPHAN_RUNNING = "orphan_running"  # the kind of the problem
CHECK_INTERVAL = 0.5  # seconds; code that ends within one after ``orphan_grace`` is no problem
REMEDY = "Give blocking calls a timeout, or move the work to a task with isolated=True"


class _Code(msgspec.Struct, eq=False):
    """The code of one process, which may outlive these terms."""

    proc: Process
    terms: list[Term]
    runs: Callable[[], bool]
    subject: str
    due: float
    outlived: Term | None = None  # set once it is overdue
    text: str | None = None

    @property
    def level(self) -> int:
        is_harmless = self.outlived is not None and self.outlived.is_finished()
        return logging.WARNING if is_harmless else logging.ERROR


class OldTerms:
    """The checks of one node. They run on the kernel's thread, and any thread may add to them."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._watched: list[_Code] = []
        self._problems: dict[str, Problem] = {}  # one for each class or function

    def watch_dead(self, proc: Process) -> None:
        """Watch a process that has died while its code still runs, if it worked in a term."""
        # Skip a released term, because a ``Leader`` that has become a follower still refers to its
        # last term.
        terms = [one for one in outwards(proc.term) if not (one.holder is proc and one.is_released)]
        holder = proc if proc.part_of is None else proc.part_of.holder
        work = holder.ending.work
        # A process that has registered its global names itself has no ``Term``, so create one.
        if not terms and work is not None and work.names:
            terms = [Term(holder, work.names[0])]
        if terms:
            self.watch(proc, terms, partial(runs_code, proc))
            self._node.interruptions.watch_dead(proc, terms)

    def watch(self, proc: Process, terms: list[Term], runs: Callable[[], bool]) -> None:
        node = self._node
        subject = str(first_function(proc)).removesuffix(".init")
        code = _Code(proc, terms, runs, subject, node.clock.now() + node.orphan_grace)
        node.kernel.post(None, partial(self._add, code))

    def unfinished(self) -> Iterator[tuple[Process, Term]]:
        """Yield each process whose code still runs, with each term that was cut short for it."""
        for code in self._watched:
            if code.runs():
                yield from ((code.proc, term) for term in code.terms if not term.is_finished())

    def _add(self, code: _Code) -> None:
        if code.runs():
            if not self._watched:
                self._node.timers.call_later(CHECK_INTERVAL, self._check)
            self._watched.append(code)

    def _check(self) -> None:
        self._watched = [code for code in self._watched if code.runs()]
        if self._watched:
            self._node.timers.call_later(CHECK_INTERVAL, self._check)
        now = self._node.clock.now()
        overdue: dict[str, list[_Code]] = {}
        for code in self._watched:
            if code.outlived is not None:
                overdue.setdefault(code.subject, []).append(code)
            elif now >= code.due:
                code.outlived = next((one for one in code.terms if one.may_have_successor()), None)
            if not (code.outlived is None or code.outlived.is_finished() or code.proc.alive):
                self._node.interruptions.interrupt_now(code.proc.pid)
        self._report(overdue)

    def _report(self, overdue: dict[str, list[_Code]]) -> None:
        for subject in [one for one in self._problems if one not in overdue]:
            self._problems.pop(subject).clear(f"{subject} no longer runs after its term")
        for subject, copies in overdue.items():
            worst = max(copies, key=lambda code: code.level)
            worst.text = worst.text or _described(worst)
            more = f" There are {len(copies)} such copies." if copies[1:] else ""
            problem = Problem(self._node, LOG, ORPHAN_RUNNING, subject, outlives=True)
            self._problems[subject] = problem
            remedy = f" {REMEDY}" if self._node.own(Role).has_user_code else ""
            problem.report(f"{worst.text}.{more}{remedy}", worst.level)


def _described(code: _Code) -> str:
    assert code.outlived is not None
    text = (
        f"{code.subject} ({pid_text(code.proc.pid)}) still runs after the end of its term in "
        f"{shown(code.outlived.name)}, so it may work beside its successor"
    )
    stack = user_places(_frames(code.proc))
    return f"{text}. It is at {', called from '.join(stack)}" if stack else text


def _frames(proc: Process) -> list[FrameType]:
    found = frames_of(proc.node.deadlocks.thread_working_for(proc))
    for job in proc.jobs.copy() if is_task(proc) else ():
        found = found or frames_of_job(job)
    return found or frames_now(proc)
