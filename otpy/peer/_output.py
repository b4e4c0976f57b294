"""The log records and the output of a child, which appear in its parent's.

Records go to the parent's loggers, and what Python prints goes to the parent's ``sys.stdout`` and
``sys.stderr``. C libraries and other programs write to the parent's file descriptors directly.
"""

import io
import logging
import os
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Any

from otpy._distribution.codec.format import PLAIN
from otpy._runtime.logger import HOOKS, is_enabled
from otpy._runtime.signal_handlers import own
from otpy._system.journal import print_to_stderr
from otpy.peer._conversation import MAIN_IN_CHILD, described, rebuilt
from otpy.peer._pickling import Made, or_else
from otpy.peer._wire import Packed, pack
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

Notify = Callable[[Sequence[Any], Packed], bool]  # returns False if there is no way to the parent
MAX_DEPTH = 4  # levels of a record's dicts in which each value is copied by itself
_FORMATTER = logging.Formatter()


def _loggers() -> dict[str, logging.Logger]:
    known = dict(logging.root.manager.loggerDict)
    named = {name: one for name, one in known.items() if isinstance(one, logging.Logger)}
    return {"": logging.root, **named}


# In the parent.


def streams(stack: ExitStack) -> list[int]:
    """Return descriptors for a child's standard output and error. ``stack`` closes them."""
    fds: list[int] = []
    for stream in (sys.__stdout__, sys.__stderr__):
        is_open = stream is not None and not stream.closed
        fds.append(os.dup(len(fds) + 1) if is_open else os.open(os.devnull, os.O_WRONLY))
        stack.callback(os.close, fds[-1])
    return fds


def levels() -> dict[str, int]:
    """Return the levels of the loggers, so that a child sends no record that nobody wants."""
    return {name: one.level for name, one in _loggers().items() if one.level or not name}


def log(value: Packed) -> None:
    record = logging.makeLogRecord(value.open())
    logger = logging.getLogger(record.name)
    HOOKS.restore()
    if is_enabled(logger, record.levelno):
        try:
            logger.handle(record)
        except Exception:  # noqa: BLE001 - handlers and filters are user code
            logging.NullHandler().handleError(record)


def write(stream: str, data: bytes) -> None:
    file = getattr(sys, stream)
    with suppress(OSError, ValueError, AttributeError):  # it is closed, broken or None
        file.write(data.decode(errors="replace"))
        file.flush()


# In the child.


def redirect(notify: Notify, fds: Sequence[int], wanted: dict[str, int]) -> None:
    """Send this process's records and output to the parent from now on."""
    for number, (name, fd) in enumerate(zip(("stdout", "stderr"), fds, strict=True), 1):
        os.dup2(fd, number)
        os.close(fd)
        stream = _Stream(notify, name, number)
        text = io.TextIOWrapper(stream, "utf-8", "backslashreplace", line_buffering=True)
        setattr(sys, name, text)
    for name, level in wanted.items():
        logging.getLogger(MAIN_IN_CHILD if name == "__main__" else name).setLevel(level)
    logging.root.handlers[:] = [_Handler(notify)]


def flush() -> None:
    """Send the output that does not end with a new line."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except own(OSError, ValueError, AttributeError):
            pass  # the stream was replaced or closed


class WithoutNewHandlers:
    """Undoes what an import does to log handlers, because the parent's import has done the same.

    This is no generator, which would undo later changes too if a signal handler left it suspended.
    """

    def __enter__(self) -> None:
        self._before = {one: (list(one.handlers), one.propagate) for one in _loggers().values()}

    def __exit__(self, *_: object) -> None:
        for one in _loggers().values():
            one.handlers[:], one.propagate = self._before.get(one, ([], True))


class _Stream(io.BufferedIOBase):
    """The bytes behind ``sys.stdout`` or ``sys.stderr``."""

    def __init__(self, notify: Notify, name: str, fd: int) -> None:
        self.name = f"<{name}>"
        self._notify = notify
        self._head = ("write", name)
        self._fd = fd

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._fd

    def isatty(self) -> bool:
        return os.isatty(self._fd)

    def write(self, buffer: Any, /) -> int:
        data = bytes(buffer)
        if data and not self._notify(self._head, pack(data)):
            os.write(self._fd, data)
        return len(data)


class _Handler(logging.Handler):
    def __init__(self, notify: Notify) -> None:
        super().__init__()
        self._notify = notify

    def emit(self, record: logging.LogRecord) -> None:
        try:
            fields, text, args = {**vars(record)}, record.getMessage(), record.args
            args = (*fields["args"].values(),) if type_of(args) is dict else args  # for "%(name)s"
            if isinstance(record.msg, dict) and not args:
                if fields["msg"].get("exc_info") is True:  # structlog's formatter would look it up
                    fields["msg"] = {**fields["msg"], "exc_info": sys.exc_info()}
            elif not is_tuple(args) or not PLAIN.issuperset(map(type_of, (fields["msg"], *args))):
                fields |= {"msg": text, "args": None}
            fields["name"] = record.name.replace(MAIN_IN_CHILD, "__main__")
            if record.exc_info and not record.exc_text:
                fields["exc_text"] = _FORMATTER.formatException(record.exc_info)
            if not self._notify(("log",), pack(_field(fields))):
                print_to_stderr(_FORMATTER.format(record), record.levelno)
        except own(Exception):  # as the handlers of ``logging`` do
            self.handleError(record)


def _field(value: Any, depth: int = 0) -> Any:
    """Return what arrives as a copy, or as text if the parent would have to import a module."""
    if type(value) is str:
        return value.encode(errors="backslashreplace").decode()
    if type(value) in PLAIN:
        return value
    if type_of(value) is dict and depth < MAX_DEPTH:
        return {_field(key): _field(item, depth + 1) for key, item in value.items()}
    if isinstance(value, BaseException):
        return Made(rebuilt, or_else(value, None), *described(value))
    match value:
        case tuple((type(), BaseException() as error, object())):
            return Made(_exc_info, _field(error))
    return or_else(value, _field(shown(value)))


def _exc_info(error: BaseException) -> tuple[Any, ...]:
    return type(error), error, error.__traceback__
