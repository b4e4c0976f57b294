"""otpy's loggers: they never raise, and no log handler blocks a thread that is shared.

``LOG = logger("otpy.mesh")`` wraps ``logging.getLogger("otpy.mesh")``, which users configure like
any other logger. The record is made on the thread that logs. Handlers and filters run there, too,
unless many processes share that thread: then the thread ``otpy-log`` calls them, in the caller's
context. That thread belongs to the program, as the handlers do, and to no node.

``dictConfig`` and ``fileConfig`` disable every logger that they do not name, which would hide all
crashes. otpy's loggers then only become *quiet*: they still log warnings and errors.
"""

import atexit
import logging
import re
import sys
import threading
from collections.abc import Callable, Mapping
from functools import cache, partial
from itertools import chain, repeat
from typing import Any

from otpy._runtime._bare_frames import call_on_empty_stack, without_own_locals
from otpy._runtime.handlers import HandlerThread
from otpy._runtime.marks import uninterrupted
from otpy._system.forks import register_at_fork
from otpy.terms._advice import NOT_MAIN_THREAD, OWN_MAIN_THREAD
from otpy.terms.pid import Pid, Ref
from otpy.terms.secrets import redacted
from otpy.terms.texts import is_printable, shown, shows_secret, text_of, traceback_of
from otpy.terms.values import is_exactly, is_tuple

# Relies on internals of CPython: ``dictConfig`` and ``fileConfig`` assign ``disabled`` from code in
# the module ``logging.config``. If that changes, they silently disable otpy's loggers. Check with
# tests/runtime/test_logging_configs.py.

EXIT_TIMEOUT = 2.0  # seconds for which the program's exit waits for handlers
LOCK_TIMEOUT = 0.2  # seconds for which it then waits for each handler's lock
_NAMES: set[str] = set()  # the names of otpy's loggers
PLAIN = frozenset((int, float, bool, type(None), Pid, Ref))  # types of arguments logged unchanged
CONVERSION = r"%[-+#\d.]*([a-z%])"  # the place of an argument in a message
STACK_LEVEL = 3  # stack level of the caller: two frames are the logger's own
MAX_TEXT = 100_000  # characters of a str that is logged as it is
_FAILED = logging.NullHandler()  # its ``handleError`` reports on stderr
IS_QUIET = "otpy_is_quiet"  # the attribute that limits a logger to warnings and errors
LOG_THREAD = HandlerThread("otpy-log")


class Hooks:
    """What ``otpy run`` adds to otpy's loggers, where no configuration of ``logging`` reaches."""

    def __init__(self) -> None:
        self.restore: Callable[[], None] = lambda: None  # called before a logger is used
        # For a logger's name, a handler that gets the records of its own level, logged or not.
        self.readers: dict[str, logging.Handler] = {}

    def reader_of(self, name: str, level: int) -> logging.Handler | None:
        reader = self.readers.get(name)
        return reader if reader is not None and level >= reader.level else None


HOOKS = Hooks()


def _is_plain(arg: Any) -> bool:
    return is_exactly(arg, PLAIN) or (type(arg) is str and len(arg) <= MAX_TEXT)


def _logged(message: str, args: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the arguments as their record keeps them: as the text shows them, and no further.

    Error trackers send the ``repr`` of each argument, which may say more than its ``str``.
    """
    forms = [form for form in re.findall(CONVERSION, message) if form != "%"] if args else []
    kept: list[Any] = []
    for arg, form in zip(args, chain(forms, repeat("s")), strict=False):
        if not _is_plain(arg):
            kept.append(Shown(shown(arg) if form == "r" else text_of(arg)))
        else:
            kept.append(redacted(arg) if type(arg) is str else arg)
    return tuple(kept)


class Shown(str):
    """The text of a log argument, made when it is logged and not when handlers run."""

    __slots__ = ()

    def __repr__(self) -> str:
        return str(self)


def _with_advice(message: str, args: tuple[Any, ...]) -> str:
    """Add a line with the remedy to a message that quotes Python's error about the main thread.

    The logger adds the line, because the reports of processes, supervisors and cron all quote that
    error, and because the exception and the exit reason must stay as the program sees them.
    """
    texts = [message, *(arg for arg in args if isinstance(arg, str))]
    if any(NOT_MAIN_THREAD in text for text in texts):
        return f"{message}\n{OWN_MAIN_THREAD}"
    return message


@cache
def _outliving_configs(base: Any) -> type[logging.Logger]:
    """Return a logger class that ``logging.config`` limits to warnings instead of disabling.

    If the user sets ``disabled`` directly, the logger is still disabled. Only the calling frame
    distinguishes the two cases.
    """

    def set_attribute(self: logging.Logger, name: str, value: Any) -> None:
        if name == "disabled":
            is_config = sys._getframe(1).f_globals.get("__name__") == "logging.config"
            vars(self)[IS_QUIET] = bool(is_config and value)
            value = self.disabled if is_config and value else value
        base.__setattr__(self, name, value)

    return type(base.__name__, (base,), {"__setattr__": set_attribute, IS_QUIET: False})


def is_enabled(logger: logging.Logger, level: int) -> bool:
    return logger.isEnabledFor(level) and (
        level >= logging.WARNING or not getattr(logger, IS_QUIET, False)
    )


class Logger:
    __slots__ = ("_logger",)

    def __init__(self, name: str) -> None:
        self._logger = logger = logging.getLogger(name)
        if not hasattr(logger, IS_QUIET):
            base: Any = type(logger)
            logger.__class__ = _outliving_configs(base)

    def isEnabledFor(self, level: int) -> bool:
        logger = self._logger
        try:
            HOOKS.restore()
            return is_enabled(logger, level) or HOOKS.reader_of(logger.name, level) is not None
        except Exception:  # noqa: BLE001 - the class of loggers may be user-defined
            return False

    def debug(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.DEBUG, message, args, **options)

    def info(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.INFO, message, args, **options)

    def warning(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.WARNING, message, args, **options)

    def error(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.ERROR, message, args, **options)

    def critical(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.CRITICAL, message, args, **options)

    def exception(self, message: str, *args: Any, **options: Any) -> None:
        self._log(logging.ERROR, message, args, exc_info=True, **options)

    def log(self, level: int, message: str, *args: Any, **options: Any) -> None:
        self._log(level, message, args, **options)

    @uninterrupted
    def _log(
        self,
        level: int,
        message: str,
        args: tuple[Any, ...],
        *,
        exc_info: Any = None,
        extra: Mapping[str, object] | None = None,
    ) -> None:
        if not self.isEnabledFor(level):
            return
        error: BaseException | None = exc_info[1] if is_tuple(exc_info) else exc_info or None
        if exc_info is True:
            error = sys.exc_info()[1]
        info = None if error is None else (type(error), error, without_own_locals(error))
        logger = self._logger
        args = _logged(message, args)
        if not args:
            message = redacted(message)
        if level >= logging.WARNING:
            message = _with_advice(message, args)
        file, line, function, _ = logger.findCaller(False, STACK_LEVEL)
        where = (logger.name, level, file, line, message, args, info)
        try:
            record = logger.makeRecord(*where, function, extra)
        except BaseException:  # noqa: BLE001 - the factory may be user code: do without it
            record = logging.LogRecord(*where, function)
            vars(record).update(extra or {})
            _failed(record)
        if error is not None and (not is_printable(error) or shows_secret(error)):
            record.exc_text = traceback_of(error).rstrip("\n")  # handlers print this instead
        handle = partial(_handle, logger, record)
        if error is None and level >= logging.WARNING:
            handle = partial(call_on_empty_stack, handle)
        LOG_THREAD.call(handle)


def _handle(logger: logging.Logger, record: logging.LogRecord) -> None:
    dropped, LOG_THREAD.dropped = LOG_THREAD.dropped, 0
    try:
        HOOKS.restore()
        if dropped:
            lost = "%d log records of otpy were dropped: a log handler had not returned for long"
            logger.warning(lost, dropped)
        reader = HOOKS.reader_of(logger.name, record.levelno)
        if reader is not None:
            reader.handle(record)
        if reader is None or logger.isEnabledFor(record.levelno):
            logger.handle(record)
    except KeyboardInterrupt:
        if threading.current_thread() is threading.main_thread():
            raise  # Ctrl-C is for the program
        _failed(record)
    except BaseException:  # noqa: BLE001 - handlers and filters are user code
        _failed(record)


def _failed(record: logging.LogRecord) -> None:
    """Report on stderr that a record was not logged, as the handlers of ``logging`` do."""
    try:
        _FAILED.handleError(record)
    except BaseException:  # noqa: BLE001 - stderr may be a user's object
        pass


def logger(name: str) -> Logger:
    _NAMES.add(name)
    return Logger(name)


def _finish() -> None:
    """Wait for the handlers at program exit, and replace the lock of each that hangs.

    ``logging`` then closes all handlers, and takes the lock of each without a timeout.
    """
    LOG_THREAD.settle(EXIT_TIMEOUT)
    handlers: dict[int, logging.Handler] = {}
    for name in _NAMES.copy():  # a daemon thread may still import a module
        above: logging.Logger | None = logging.getLogger(name)
        while above is not None:
            handlers.update((id(one), one) for one in above.handlers)
            above = above.parent
    for handler in handlers.values():
        lock = handler.lock
        if lock is not None and lock.acquire(timeout=LOCK_TIMEOUT):
            lock.release()
        else:
            handler.createLock()


register_at_fork(after_in_child=LOG_THREAD.reset)
atexit.register(_finish)
