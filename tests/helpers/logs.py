"""Read a test's log, and keep out of it what says nothing about the test.

On a busy machine the watchdog warns at random, because a delay of 50 ms is enough. ``conftest.py``
hides these warnings from every test that lacks the mark ``holds_a_scheduler``. If you read the log
of another program, pass it through ``without_watchdog``.
"""

import logging
import re

import pytest

from otpy._runtime import _test_program

WATCHDOG = re.compile(
    r"^.*(?:holds the scheduler .* for [\d.]+ s: |otpy's own threads (?:wait|are on time)).*\n?"
    r"(?:^ .*\n?)*",  # the stack
    re.MULTILINE,
)


def is_no_warning_of_a_held_scheduler(record):
    return getattr(record, "otpy_report", {}).get("label") != "scheduler_held"


def without_watchdog(text):
    return WATCHDOG.sub("", text)


@pytest.fixture
def quiet_log():
    """Turn the log off. Crash reports of thousands of killed servers tell nothing."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@pytest.fixture
def as_in_production(monkeypatch):
    """Let otpy log as it does outside a test program."""
    monkeypatch.delenv(_test_program.VARIABLE)


def warnings_in(caplog):
    """Return the texts of the records at level warning."""
    return [one.getMessage() for one in caplog.records if one.levelno == logging.WARNING]
