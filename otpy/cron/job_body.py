"""The function that the process of a job runs."""

import inspect
from collections.abc import Callable
from typing import Any

from otpy.behaviours import gen_server
from otpy.behaviours._callback_module import ChildClass
from otpy.cron.entry import (
    Call,
    is_child_class,
    takes_slot,
)
from otpy.cron.slot import Slot
from otpy.runtime import process
from otpy.terms.messages import Exit


def body_of(job: Any) -> Callable[[Any, Slot], Any]:
    """Return the function that runs a job as a process: ``body(job, slot)``."""
    if isinstance(job, Call):
        return _call
    if is_child_class(job):
        return _start
    if inspect.iscoroutinefunction(job):
        return _run_coroutine if takes_slot(job) else _run_coroutine_alone
    return _run if takes_slot(job) else _run_alone


def _run(job: Callable[[Slot], Any], slot: Slot) -> None:
    job(slot)


def _run_alone(job: Callable[[], Any], slot: Slot) -> None:
    job()


async def _run_coroutine(job: Callable[[Slot], Any], slot: Slot) -> None:
    await job(slot)


async def _run_coroutine_alone(job: Callable[[], Any], slot: Slot) -> None:
    await job()


def _call(job: Call, slot: Slot) -> None:
    gen_server.call(job.server, job.request, job.timeout)


def _start(job: type[ChildClass], slot: Slot) -> None:
    process.flag(trap_exit=True)
    pid = job.start_link(slot)
    ended = process.receive(Exit, where=lambda one: one.pid == pid)
    process.exit(ended.reason)
