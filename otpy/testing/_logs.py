"""Captured logs: the structured reports of otpy, and the text of all records."""

import logging
from collections.abc import Callable, Generator
from contextlib import contextmanager
from typing import Any

RECORDS_TIMEOUT = 5.0  # seconds to wait for records that are on their way
FORMAT = "[%(levelname)s] %(name)s: %(message)s"


def _await_records() -> None:
    """Wait until the handlers have got all that otpy has logged so far."""
    # Every run of pytest imports this module, and most of them need no runtime.
    from otpy._runtime.logger import LOG_THREAD

    LOG_THREAD.settle(RECORDS_TIMEOUT)


class Reports(logging.Handler):
    """The otpy reports logged during a test; ``setLevel(logging.INFO)`` adds progress."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self._records: list[logging.LogRecord] = []

    def emit(self, record: logging.LogRecord) -> None:
        self._records.append(record)

    @property
    def records(self) -> list[logging.LogRecord]:
        """The records, including all that otpy has logged so far."""
        _await_records()
        return self._records

    @property
    def texts(self) -> list[str]:
        """The messages, without tracebacks."""
        return [record.getMessage() for record in self.records]

    @property
    def reports(self) -> list[dict[str, Any]]:
        """The structured reports, with the values themselves and with the state at any level.

        One-time warnings are only in ``records`` and ``texts``.
        """
        # Every run of pytest imports this module, and most of them need no runtime.
        from otpy._runtime._mistakes import has_process_report
        from otpy._runtime.reports import originals_of

        return [originals_of(one) for one in self.records if has_process_report(one)]

    def labelled(self, label: str) -> list[dict[str, Any]]:
        """Return the reports of one kind: "gen_server_terminate", "child_terminated" ..."""
        return [report for report in self.reports if report["label"] == label]


@contextmanager
def listening(name: str, handler: logging.Handler, level: int) -> Generator[None]:
    """Attach a handler to a logger while the block runs, and let it receive ``level`` and above."""
    logger = logging.getLogger(name)
    before = logger.level
    logger.addHandler(handler)
    if logger.getEffectiveLevel() > level:
        logger.setLevel(level)
    try:
        yield
    finally:
        _await_records()
        logger.removeHandler(handler)
        logger.setLevel(before)


class Log(logging.Handler):
    def __init__(self, level: int) -> None:
        super().__init__(level)
        self.setFormatter(logging.Formatter(FORMAT))
        self._lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self._lines.append(self.format(record))

    @property
    def text(self) -> str:
        """The text of all records, each on a new line, with tracebacks."""
        _await_records()
        return "".join(f"{line}\n" for line in self._lines)

    def __contains__(self, part: str) -> bool:
        return part in self.text


@contextmanager
def capture_log(level: int = logging.DEBUG, logger: str = "") -> Generator[Log]:
    """Collect what every process and thread logs during a block, like ExUnit's ``capture_log``.

    ::

        with capture_log() as log:
            catch_exit(lambda: gen_server.call("stock", Stock.buy("sofa")))
        assert "KeyError" in log.text

    You get the records of ``level`` and above, from ``logger`` and the loggers below it. By
    default, that means all loggers. Blocks may be nested.
    """
    log = Log(level)
    with listening(logger, log, level):
        yield log


def with_log[T](fn: Callable[[], T], level: int = logging.DEBUG, logger: str = "") -> tuple[T, str]:
    """Return the result of ``fn()`` and the text logged meanwhile: ExUnit's ``with_log``."""
    with capture_log(level, logger) as log:
        result = fn()
    return result, log.text
