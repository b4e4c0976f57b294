"""Keep out of a test's log what says nothing about the test.

On a busy machine the watchdog warns at random, because a delay of 50 ms is enough. ``conftest.py``
hides these warnings from every test that lacks the mark ``holds_a_scheduler``. If you read the log
of another program, pass it through ``without_watchdog``.
"""

import logging
import re

import pytest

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
