"""The log records and the output of a child, which appear in its parent's.

Records go to the parent's loggers, and what Python prints goes to the parent's ``sys.stdout`` and
``sys.stderr``. C libraries and other programs write to the parent's file descriptors directly.
"""

import io
import logging
import os
import sys
from collections.abc import Callable, Generator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from otpy.distribution.codec import PLAIN, DecodeError, decode, encode
from otpy.peer._conversation import MAIN_IN_CHILD
from otpy.peer._wire import Packed, pack
from otpy.terms.errors import NotSendable
from otpy.terms.texts import shown

Notify = Callable[[Sequence[Any], Packed], bool]  # returns False if there is no way to the parent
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
    """Hand a record of a child to the logger of its name."""
    fields, extras = value.open()
    for key, (data, text) in extras.items():
        try:
            fields[key] = text if data is None else decode(data)
        except DecodeError:  # only the child has loaded its class
            fields[key] = text
    record = logging.makeLogRecord(fields)
    logger = logging.getLogger(record.name)
    if logger.isEnabledFor(record.levelno):
        try:
            logger.handle(record)
        except Exception:  # noqa: BLE001 - handlers and filters are user code
            logging.NullHandler().handleError(record)


def write(stream: str, data: bytes) -> None:
    """Print the output of a child."""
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
        with suppress(OSError, ValueError, AttributeError):  # user code has replaced or closed it
            stream.flush()


@contextmanager
def without_new_handlers() -> Generator[None, None, None]:
    """Undo what an import does to log handlers, because the parent's import has done the same."""
    before = {one: (list(one.handlers), one.propagate) for one in _loggers().values()}
    try:
        yield
    finally:
        for one in _loggers().values():
            one.handlers[:], one.propagate = before.get(one, ([], True))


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
    """Sends records to the parent."""

    def __init__(self, notify: Notify) -> None:
        super().__init__()
        self._notify = notify

    def emit(self, record: logging.LogRecord) -> None:
        try:
            fields = {**vars(record), "msg": record.getMessage(), "args": None, "exc_info": None}
            fields["name"] = record.name.replace(MAIN_IN_CHILD, "__main__")
            if record.exc_info and not record.exc_text:
                fields["exc_text"] = _FORMATTER.formatException(record.exc_info)
            extras = {
                key: _extra(fields.pop(key)) for key in list(fields) if _is_extra(fields[key])
            }
            if not self._notify(("log",), pack((fields, extras))):
                print(_FORMATTER.format(record), file=sys.stderr)
        except Exception:  # noqa: BLE001 - as the handlers of ``logging`` do
            self.handleError(record)


def _is_extra(value: Any) -> bool:
    """Return whether the parent may be unable to read a field of a record."""
    return not value.isascii() if type(value) is str else type(value) not in PLAIN


def _extra(value: Any) -> tuple[bytes | None, str]:
    """Return a field's bytes, if it can be sent, and the text that replaces them otherwise."""
    text = value if type(value) is str else shown(value)
    try:
        data = encode(value)
    except NotSendable:
        data = None
    return data, text.encode(errors="backslashreplace").decode()
