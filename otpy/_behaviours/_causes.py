"""A server's exception as the ``__cause__`` of its callers' errors, on the same node.

An exit reason never holds the exception, because supervisors and monitors keep reasons, and the
traceback would keep the server's state alive. So it goes to the waiting callers beside the reason.
"""

from collections.abc import Generator
from contextlib import contextmanager, suppress
from traceback import format_exception
from typing import Any

from otpy import process
from otpy._runtime._current import current
from otpy._runtime.process_state import Call, Process
from otpy.terms.errors import StartError
from otpy.terms.secrets import redacted
from otpy.terms.texts import is_printable, text_of, traceback_of
from otpy.terms.values import is_tuple

MAX_DEPTH = 100  # tuples around a child's reason; each supervisor adds two or three
CAUSES = "$causes"  # the dictionary key of a process that is ``collecting_causes``


def pass_on_cause(proc: Process, reason: Any, error: BaseException) -> None:
    """Give the error that is about to end a process to the callers that wait for it."""
    with proc.owned:
        waiting, callers = list(proc.mailbox), [proc.handling, *(proc.deferred or {}).values()]
    for from_ in callers + [item.from_ for item in waiting if isinstance(item, Call)]:
        if from_ is None or (caller := proc.node.procs.get(from_.pid)) is None:
            continue
        if (causes := (caller.dictionary or {}).get(CAUSES)) is not None:
            causes.append((reason, error))
        elif caller.call_tag == from_.tag:
            caller.cause = (reason, error)


@contextmanager
def collecting_causes(me: Process) -> Generator[None]:
    """Pass on the cause of a ``StartError`` from one of several starts that run at once."""
    causes: list[tuple[Any, BaseException]] = []
    process.put(CAUSES, causes)
    try:
        yield
    except StartError as failed:
        found = (error for reason, error in causes if reason is failed.reason)
        pass_on_failed_start(me, failed.reason, next(found, None))
        raise
    finally:
        process.delete(CAUSES)


def pass_on_failed_start(supervisor: Process, reason: Any, error: BaseException | None) -> None:
    """Give the error of a child's start to the process that starts the child or its supervisor.

    Programs print a failed start of their tree, so this cause must show no secret.
    """
    if error is None or (from_ := supervisor.handling) is None:
        return
    caller = supervisor.node.procs.get(from_.pid)
    if caller is not None and caller.call_tag == from_.tag:
        caller.cause = (reason, _without_secrets(error))


def _without_secrets(error: BaseException) -> BaseException:
    """Return the error, or a substitute if printing the error would show a secret.

    The substitute has the nearest built-in class, and the traceback without secrets as its note.
    """
    if is_printable(error):
        with suppress(Exception):  # the source of a frame may come from a user's loader
            texts = (str(error), "".join(format_exception(error)))
            if all(redacted(text) == text for text in texts):
                return error
    substitute = BaseException(text_of(error))
    for kind in type(error).__mro__:
        if kind.__module__ == "builtins" and issubclass(kind, BaseException):
            with suppress(TypeError):  # some classes need further arguments
                substitute = kind(text_of(error))
                break
    substitute.add_note(traceback_of(error).rstrip())
    return substitute


def taken_cause(reason: Any) -> BaseException | None:
    """Return the exception behind the reason with which the current process's call has failed."""
    me = current()
    if me.cause is None:
        return None
    (of, error), me.cause = me.cause, None
    return error if _contains(reason, of, MAX_DEPTH) else None


def _contains(reason: Any, inner: Any, depth: int) -> bool:
    """Return whether a reason is ``inner``, or has been wrapped around it by supervisors."""
    if reason is inner:
        return True
    is_wrapper = depth > 0 and is_tuple(reason) and 0 < len(reason) <= 3
    return is_wrapper and _contains(reason[-1], inner, depth - 1)
