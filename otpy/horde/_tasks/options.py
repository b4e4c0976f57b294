"""``horde.task_options``: the limits of a task's attempts, and when they are repeated."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from otpy import process
from otpy._runtime._current import current
from otpy.horde._storage._machines.books import Task
from otpy.terms.awaitables import is_awaitable
from otpy.terms.backoff import Backoff
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, Seconds, in_seconds, is_seconds

if TYPE_CHECKING:
    from tenacity import RetryCallState

    Wait = Callable[[RetryCallState], Seconds | Awaitable[Seconds]]
    Condition = Callable[[RetryCallState], bool | Awaitable[bool]]

F = TypeVar("F", bound=Callable[..., Any])
TIMEOUT = 300.0  # seconds for one attempt
ATTEMPTS = 10
PAUSES = Backoff(1.0, 300.0)  # seconds from a failure to the next attempt
ATTRIBUTE = "_otpy_task_options"
EXAMPLES = {
    "wait": "wait_fixed(5)",
    "stop": "stop_after_attempt(3)",
    "retry": "retry_if_exception_type(OSError)",
}


@dataclass(frozen=True, slots=True)
class TaskOptions:
    """The options of one function. A policy that is None has its default."""

    timeout: float | None = TIMEOUT
    wait: "Wait | None" = None
    stop: "Condition | None" = None
    retry: "Condition | None" = None
    concurrency: int | None = None
    shutdown: float | None = None

    def is_failure(self, task: Task, result: Any) -> bool:
        return self.retry is not None and bool(_ask(self.retry, _state(task, result, None)))

    def pause(self, task: Task, result: Any, error: BaseException | None) -> float | None:
        """Return the seconds to wait after a failed attempt, or None to give the task up."""
        from tenacity import TryAgain

        state = _state(task, result, error)
        is_decided = error is None or isinstance(error, TryAgain)
        if not is_decided and self.retry is not None and not _ask(self.retry, state):
            return None
        number = state.attempt_number
        draw = current().node.entropy.random()
        pause = PAUSES.pause(number, draw)
        if self.wait is not None:
            pause = in_seconds(_ask(self.wait, state))
        if not (is_seconds(pause) and pause < INFINITE):
            raise BadArgument(f"wait= has returned {shown(pause)}; expected seconds")
        state.upcoming_sleep = pause
        is_last = number >= ATTEMPTS if self.stop is None else _ask(self.stop, state)
        return None if is_last else float(pause)


def _ask(policy: "Wait | Condition", state: "RetryCallState") -> Any:
    answer: Any = policy(state)
    return process.await_coroutine(_awaited(answer)) if is_awaitable(answer) else answer


async def _awaited(answer: Any) -> Any:
    while is_awaitable(answer):
        answer = await answer
    return answer


def _state(task: Task, result: Any, error: BaseException | None) -> "RetryCallState":
    from tenacity import RetryCallState, Retrying

    state = RetryCallState(Retrying(), None, (), {})
    state.attempt_number = task.failures + 1
    if error is None:
        state.set_result(result)
    else:
        state.set_exception((type(error), error, error.__traceback__))
    state.outcome_timestamp = now = current().node.clock.wall()
    state.start_time = task.began or now
    return state


def options_of(function: object) -> TaskOptions:
    return getattr(function, ATTRIBUTE, None) or TaskOptions()


def task_options(
    *,
    timeout: Seconds | None = TIMEOUT,
    wait: "Wait | None" = None,
    stop: "Condition | None" = None,
    retry: "Condition | None" = None,
    concurrency: int | None = None,
    shutdown: Seconds | Literal["infinity"] | None = None,
) -> Callable[[F], F]:
    """Set the time limits and the retries of a function that runs as a saved task::

        @horde.task_options(timeout=30, retry=retry_if_exception_type(OSError))
        def charge(card, cents): ...

    Direct calls of the function are not affected. The options are not saved, so a deploy changes
    them for pending tasks too.

    - ``timeout``: an attempt that takes longer is killed, and fails with ``TimeoutError``.
    - ``retry``: a policy of tenacity that says which outcomes are retried. By default, every
      exception is. ``tenacity.TryAgain`` is retried whatever this policy says.
    - ``wait``: a policy for the pause after a failure. By default, the pauses grow from one second
      to five minutes.
    - ``stop``: a policy that ends the attempts, even after ``TryAgain``. The default is 10
      attempts.
    - ``concurrency``: how many attempts of this function may run at once on each node, in all
      hordes together. An attempt that has timed out counts until its thread has really ended.
    - ``shutdown``: how long a graceful stop waits for the function, from 0 to ``"infinity"``. The
      [deadline of the stop](../deploy.md#stopping) still applies, less up to 1.5 seconds. The horde
      begins no further task meanwhile, so the function must not wait for one.

    The policies see the number of the attempt, its outcome and the time since the first attempt.
    They may be async, but must not block.

    otpy logs every failed attempt as a warning, with its traceback. If a failure is too ordinary
    for that, such as a declined card, catch the exception and return a result that says so.

    You can also put this decorator below ``@gen_server.request``. The three policies then decide
    how a request from ``horde.tell`` is retried when it crashes that method.

    Raises ``BadArgument``.
    """
    seconds = checked_time_limit("timeout", timeout)
    if concurrency is not None and not (type(concurrency) is int and concurrency > 0):
        raise BadArgument(f"concurrency={shown(concurrency)}; expected an int above 0, or None")
    stop_time = INFINITE if shutdown == "infinity" else in_seconds(shutdown)
    if stop_time is not None and not is_seconds(stop_time):
        raise BadArgument(f'shutdown={shown(shutdown)}; expected seconds, "infinity" or None')
    for name, policy in {"wait": wait, "stop": stop, "retry": retry}.items():
        _check_policy(name, policy)

    def declare(function: F) -> F:
        if not callable(function):
            raise BadArgument("horde.task_options needs a function; put it below other decorators")
        options = TaskOptions(seconds, wait, stop, retry, concurrency, stop_time)
        setattr(function, ATTRIBUTE, options)
        return function

    return declare


def checked_time_limit(option: str, value: Seconds | None) -> float | None:
    """Return the seconds of an option that must be above 0 or None. Raises ``BadArgument``."""
    seconds = in_seconds(value)
    if seconds is not None and not (is_seconds(seconds) and seconds > 0):
        raise BadArgument(f"{option}={shown(value)}; expected seconds above 0, or None")
    return seconds


def _check_policy(name: str, policy: object) -> None:
    is_of_other_kind = type(policy).__module__ in {f"tenacity.{x}" for x in EXAMPLES if x != name}
    is_policy = callable(policy) and not isinstance(policy, type) and not is_of_other_kind
    if policy is not None and not is_policy:
        raise BadArgument(
            f"{name}={shown(policy)}; expected a policy of tenacity, such as {EXAMPLES[name]}"
        )
