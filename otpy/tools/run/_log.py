"""The log of ``otpy run``, which must outlive ``logging.config``.

``fileConfig`` and ``dictConfig`` disable every logger that they do not name, and Alembic calls the
first in each migration. otpy's loggers are then enabled again before their next record, which goes
to the new handlers. Levels and handlers that were given to otpy's own loggers are left alone.

What the module configures at its import replaces the command's options. A later configuration that
disables otpy's loggers was not written for them. So they keep their level, and stderr stays JSON.
"""

import logging
from typing import Any

from otpy._runtime.logger import HOOKS, IS_QUIET
from otpy._system.journal import with_priority
from otpy.tools.run.log_formats import JsonFormatter, formatter_of

OTPY = logging.getLogger("otpy")
SUPERVISORS = logging.getLogger("otpy.supervisor")
# Only ``logging.config`` disables this logger. A user may disable any other one on purpose.
SENTINEL = logging.getLogger("otpy._sentinel")


def _is_news(record: logging.LogRecord) -> bool:
    """Return whether a log record is no progress report, which Erlang does not show either.

    A start has dozens of them, three lines each. ``child_started`` events have the same facts.
    """
    report: dict[str, Any] = getattr(record, "otpy_report", {})
    return report.get("label") != "progress"


def stderr_handler() -> "logging.StreamHandler[Any]":
    """Return a handler for stderr that tells the journal the level of each record.

    It is no subclass, because programs look for the console's handler by its exact type. Nor can a
    formatter do this, because programs replace it, or lend it to the handler of a file.
    """
    handler = logging.StreamHandler()

    def format_for_stream(record: logging.LogRecord) -> str:
        text = logging.Handler.format(handler, record)
        return with_priority(text, record.levelno, handler.stream)

    vars(handler)["format"] = format_for_stream
    return handler


class Log:
    def __init__(self, handler: "logging.StreamHandler[Any]") -> None:
        self.handler = handler
        self._level: int | None = None  # the level of otpy's loggers after the import
        self._is_json = False  # whether the command's handler wrote JSON then
        self._overridden: int | None = None  # the root's level, while otpy's loggers ignore it

    def begin(self, log_format: str, level: int) -> None:
        self.handler.setFormatter(formatter_of(log_format))
        self.handler.setLevel(level)
        if level > logging.DEBUG:
            self.handler.addFilter(_is_news)
        logging.basicConfig(level=level, handlers=[self.handler])
        HOOKS.restore = self.restore

    def follow_script(self, level: int | None) -> None:
        """Adopt the logging configuration that a script has set up before ``begin`` is called.

        If ``level`` is given, otpy replaces the script's log level and its handler for stderr.
        """
        # The script may have used ``logging.config`` before the sentinel logger existed. In that
        # case, disable the sentinel now, so that ``restore`` enables otpy's loggers again.
        SENTINEL.disabled = getattr(SUPERVISORS, IS_QUIET, False)
        if level is not None:
            handlers = logging.root.handlers
            others = [x for x in handlers if getattr(x, "stream", None) is not self.handler.stream]
            logging.root.handlers = [*others, self.handler]
            logging.root.setLevel(level)
        elif logging.root.level == logging.INFO and not SUPERVISORS.level:
            SUPERVISORS.addFilter(_is_news)

    def keep(self) -> None:
        """Keep the level and the format that the import of the module has left."""
        self.restore()
        self._level = OTPY.getEffectiveLevel()
        is_used = self.handler in logging.root.handlers
        self._is_json = is_used and isinstance(self.handler.formatter, JsonFormatter)

    def restore(self) -> None:
        """Enable otpy's loggers if a configuration has disabled them. Any thread may call this."""
        if not SENTINEL.disabled and self._overridden in (None, logging.root.level):
            return
        # A configuration that is under way holds this lock, which has no public name.
        with vars(logging)["_lock"]:
            if self._overridden not in (None, logging.root.level):
                self._follow_root()
            if SENTINEL.disabled:
                self._keep_level()
                self._keep_format()
                _enable_loggers()

    def _keep_level(self) -> None:
        if self._level is not None and not OTPY.level and self._level < logging.root.level:
            self._overridden = logging.root.level
            OTPY.setLevel(self._level)
            if self._level > logging.DEBUG and not SUPERVISORS.level:
                SUPERVISORS.addFilter(_is_news)

    def _follow_root(self) -> None:
        """Undo ``_keep_level``, because somebody has chosen a new level, as the observer can."""
        self._overridden = None
        if OTPY.level == self._level:
            OTPY.setLevel(logging.NOTSET)
        SUPERVISORS.removeFilter(_is_news)

    def _keep_format(self) -> None:
        for handler in logging.root.handlers:
            if self._is_json and getattr(handler, "stream", None) is self.handler.stream:
                handler.setFormatter(self.handler.formatter)


def _enable_loggers() -> None:
    for name, one in list(logging.root.manager.loggerDict.items()):
        is_ours = name.partition(".")[0] == OTPY.name
        if is_ours and isinstance(one, logging.Logger) and one is not SENTINEL:
            one.disabled = False
    SENTINEL.disabled = False  # last, because other threads then go on without the lock
