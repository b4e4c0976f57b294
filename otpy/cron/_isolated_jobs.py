"""Jobs with ``isolated=True``: the job and its hook run in a child OS process of the job's process.

So ``timeout`` really ends such a job, and its work does not delay the node.
"""

from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

from otpy._behaviours import isolation
from otpy.cron._callables import Call, function_behind, starts_process
from otpy.cron._job_body import Attempt, Runner
from otpy.cron.slot import Slot, without_transaction
from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.texts import shown


@dataclass(frozen=True, slots=True)
class Partial:
    """A ``functools.partial`` on its way to the child."""

    function: Any
    args: tuple[Any, ...]
    keywords: dict[str, Any]


def check_isolated(job: Any, isolated: Any, max_memory: Any) -> None:
    """Raise ``BadArgument`` unless a job can run with these options."""
    if isolation.isolation_of(isolated, max_memory) is None:
        return
    if isinstance(job, Call) or starts_process(job):
        raise BadArgument(
            f"job {shown(job)} is not a function; put isolated=True on the server's class instead"
        )
    check_sendable("the isolated job", job)


def check_sendable(what: str, function: Any) -> None:
    """Raise ``BadArgument`` unless a job or a hook can reach another OS process."""
    try:
        isolation.functions().check(_run, (_sendable(function),))
    except NotSendable as error:
        raise BadArgument(
            f"{what} must be a function at the top level of a module, or a partial of one: {error}"
        ) from None


def isolated_runner(
    job: Any, around: Any, max_memory: int | None, limit: isolation.TimeLimit | None
) -> Runner:
    """Return the runner that has a child run a job inside its hook."""

    def run(slot: Slot) -> None:
        args = (_sendable(job), _sendable(around), without_transaction(slot))
        call = isolation.functions().Call
        call(_run, args, max_memory, wanted=False, named=runner.named, limit=limit)()

    runner = Runner(run, nullcontext)
    runner.named = function_behind(job)
    return runner


def _sendable(value: Any) -> Any:
    if isinstance(value, Slot):  # among the arguments of a stored entry
        return without_transaction(value)
    if not isinstance(value, partial):
        return value
    made: partial[Any] = value  # pyright: ignore[reportUnknownVariableType]
    keywords = {key: _sendable(one) for key, one in made.keywords.items()}
    return Partial(_sendable(made.func), tuple(map(_sendable, made.args)), keywords)


# In the child.


def _run(job: Any, around: Any, slot: Slot) -> Any:
    return Attempt(Runner(_restored(job), _restored(around) or nullcontext), slot)()


def _restored(value: Any) -> Any:
    if not isinstance(value, Partial):
        return value
    keywords = {key: _restored(one) for key, one in value.keywords.items()}
    return partial(_restored(value.function), *map(_restored, value.args), **keywords)
