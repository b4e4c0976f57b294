"""Runs one attempt of a task's function, in a separate process that a timeout can kill."""

from collections.abc import Callable, Iterable
from contextvars import ContextVar
from functools import partial
from traceback import walk_tb
from types import AsyncGeneratorType, FunctionType, GeneratorType
from typing import Any

from otpy import process
from otpy._distribution.codec import DecodeError, decode_exact, encode_whole
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from otpy._runtime.reports import cause_of
from otpy._runtime.signatures import signature
from otpy._runtime.threads import ThreadProcess
from otpy.horde._children.reports import LOG
from otpy.horde._storage._machines.books import Task
from otpy.horde._tasks._machines.schedule import HAS_RETURNED, Blocked, Ended, Failed, Outcome
from otpy.horde._tasks.options import options_of
from otpy.horde._tasks.secrets import secrets_in
from otpy.horde._tasks.traces import note_error
from otpy.terms.awaitables import is_coroutine, is_coroutine_function
from otpy.terms.errors import NotSendable, ReceiveTimeout, TaskFailed
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid
from otpy.terms.plain import error_name, sendable
from otpy.terms.reasons import KILL
from otpy.terms.secrets import redacted_error
from otpy.terms.texts import shown, text_of

TASK_ID: ContextVar[str | None] = ContextVar("otpy_task_id", default=None)
MAX_ERROR = 300  # characters of an error that are saved for operators
MAX_FRAMES = 1_000  # the most bytes of traceback that are saved when an attempt fails
UNSTORED = (
    "The result of the task {} cannot be saved, so its function runs again if the method that "
    "gets the result crashes, or if the durable server restarts first. Return plain data, such as "
    "response.json()"
)
End = tuple[Any, Exception | None]  # a result, or an error


def error_text(error: BaseException, secrets: Iterable[str] = ()) -> str:
    """Return the text of an error for saving in the row: shortened, and without secrets."""
    return sendable(redacted_error(f"{error_name(error)}: {text_of(error)}", secrets))[:MAX_ERROR]


def last_frames(error: BaseException) -> str | None:
    """Return the end of an error's traceback. It has no source lines, which may hold secrets."""
    text = ""
    for frame, number in reversed([*walk_tb(error.__traceback__)]):
        code = frame.f_code
        line = sendable(f'File "{code.co_filename}", line {number}, in {code.co_qualname}\n')
        if frame.f_globals is globals() or len((line + text).encode()) > MAX_FRAMES:
            break
        text = line + text
    return text.rstrip() or None


def why_unfit(function: Any, args: tuple[Any, ...], keywords: dict[str, Any]) -> str | None:
    """Return why a function does not accept these arguments, or None.

    Decorated functions are not checked, because a decorator may change the arguments.
    """
    if type(function) is FunctionType and not hasattr(function, "__wrapped__"):
        try:
            signature(function).bind(*args, **keywords)
        except TypeError as error:
            return str(error)
    return None


def stored_or_empty(value: Any) -> bytes:
    try:
        return encode_whole(value)
    except NotSendable:
        return b""


def attempt(task: Task, key: str, note_worker: Callable[[Pid], None]) -> Outcome:
    """Run a task's function once, and return the outcome. ``key`` names the server in the log."""
    try:
        function, args, keywords = decode_exact(task.work)
    except DecodeError as unreadable:
        return Blocked(str(unreadable))
    if (why := why_unfit(function, args, keywords)) is not None:
        return Blocked(
            f"its saved arguments do not fit this release of {task.name}: {why}; keep the old "
            "parameters, and give new ones a default"
        )
    options = options_of(function)
    work = _work_async if is_coroutine_function(function) else _work
    ends: list[End] = []
    process.flag(trap_exit=True)
    worker = process.spawn_link(work, task.id, partial(function, *args, **keywords), ends)
    note_worker(worker)
    result, error = _end_of(worker, ends, options.timeout)
    if isinstance(result, (GeneratorType, AsyncGeneratorType)):
        return Failed("it has returned a generator, which nobody runs; use return, not yield", None)
    try:
        is_success = error is None and not options.is_failure(task, result)
        pause = None if is_success else options.pause(task, result, error)
    except Exception as mistake:  # noqa: BLE001 - a policy failed, so a retry may be unsafe
        LOG.error(
            "a policy in the task_options of the task %s of %s has raised an error, so the task "
            "is not retried. Fix the policy. Then use 'otpy tasks' to discard the task, or to "
            "retry it if its function may safely run again",
            task.name,
            key,
            exc_info=mistake,
        )
        raised = error_text(mistake, secrets_in(function, args, keywords))
        why = f"a policy in its task_options has raised {raised}"
        return Failed(HAS_RETURNED + why if error is None else why, None, last_frames(mistake))
    if is_success:
        data = stored_or_empty(result) if task.then else b""
        if task.then and not data:
            warn_once(current().node, "unsaved_task_result", UNSTORED.format(task.name))
        return Ended(True, result, data)
    error = error or TaskFailed(f"retry= has rejected the result {shown(result, MAX_ERROR)}")
    note_error(error)
    sequel = (
        "that was the last attempt" if pause is None else f"the next attempt is in {pause:.1f} s"
    )
    text = "attempt %d of the task %s of %s has failed, and %s"
    LOG.warning(text, task.failures + 1, task.name, key, sequel, exc_info=error)
    secrets = secrets_in(function, args, keywords)
    saved = error_text(error, secrets)
    if (cause := cause_of(error)) is not None:
        saved = f"{saved}, caused by {error_text(cause, secrets)}"[:MAX_ERROR]
    if pause is None:
        return Ended(False, error, stored_or_empty(error), saved, last_frames(error))
    return Failed(saved, pause, last_frames(error))


def _end_of(worker: Pid, ends: list[End], timeout: float | None) -> End:
    error: Exception
    try:
        down = process.receive(Exit, timeout=timeout)
        error = TaskFailed(f"its process has ended with {shown(down.reason, MAX_ERROR)}")
    except ReceiveTimeout:
        error = TimeoutError(f"the attempt has taken more than {timeout:g} s")
    end = ends[0] if ends else (None, error)
    process.exit(worker, KILL)
    return end


def _work(id_: str, function: Callable[[], Any], ends: list[End]) -> None:
    if isinstance(me := current(), ThreadProcess):
        me.is_dispensable = True
    token = TASK_ID.set(id_)
    try:
        result = function()
        if is_coroutine(result):  # an ordinary decorator hides that a function is async
            process.spawn(_work_async, id_, lambda: result, ends, link=True, monitor=True)
            process.receive(Down)
        else:
            ends.append((result, None))
    except Exception as error:  # noqa: BLE001 - ``attempt`` decides whether to retry the task
        ends.append((None, error))
    finally:
        TASK_ID.reset(token)


async def _work_async(id_: str, function: Callable[[], Any], ends: list[End]) -> None:
    TASK_ID.set(id_)
    try:
        result = await function()
        while is_coroutine(result):  # a forgotten ``await`` must not count as a success
            result = await result
        ends.append((result, None))
    except Exception as error:  # noqa: BLE001 - ``attempt`` decides whether to retry the task
        ends.append((None, error))
