"""The normal end of a child with a backoff is logged as an error unless the user expects it."""

import logging
import sys

import pytest

from otpy import (
    Command,
    DynamicSupervisor,
    GenServer,
    Global,
    Stop,
    Task,
    dynamic_supervisor,
    supervisor,
)
from otpy.supervisor import child_spec
from otpy.testing import eventually

EXITS = [sys.executable, "-S", "-c", ""]


def listen():
    pass


class Listener(Task, restart="permanent", backoff=True):
    @classmethod
    def run(cls, arg):
        pass


class Ticker(GenServer, every=60):
    def handle_tick(self, state):
        return Stop("normal")


class Recorder(Command, backoff=True):
    pass


class PlainRecorder(Command):
    pass


WRITTEN = {
    "option": lambda: child_spec((Task, listen), restart="permanent", backoff=True),
    "class": lambda: Listener,
    "elected": lambda: child_spec((Task, listen), election=Global("feed"), backoff=0.1),
    "elected class": lambda: child_spec(Listener, election=Global("feed")),
    "command": lambda: child_spec((Command, EXITS), backoff=0.1),
    "class of a command": lambda: (Recorder, EXITS),
}
IMPLIED = {
    "by election": lambda: child_spec((Task, listen), election=Global("feed")),
    "by every": lambda: Ticker,
    "by Command": lambda: (Command, EXITS),
    "by inheritance": lambda: (PlainRecorder, EXITS),
}


def first_end(caplog):
    def ends():
        reports = ((one, getattr(one, "otpy_report", {})) for one in caplog.records)
        return [one for one, report in reports if report.get("label") == "child_terminated"]

    return eventually(ends, 30)[0]


@pytest.mark.every_case
@pytest.mark.parametrize("kind", [*WRITTEN, *IMPLIED])
def test_the_level_depends_on_who_has_asked_for_the_backoff(start_supervised, caplog, kind):
    start_supervised((WRITTEN | IMPLIED)[kind]())
    record = first_end(caplog)
    assert record.levelno == (logging.WARNING if kind in WRITTEN else logging.ERROR)
    assert "has ended normally" in record.getMessage()


def test_the_report_names_the_function_and_the_restart(start_supervised, caplog):
    dynamic_supervisor.start_child(start_supervised((DynamicSupervisor, {})), WRITTEN["option"]())
    first_line = first_end(caplog).getMessage().splitlines()[0]
    assert f"has ended normally ({__name__}.listen), and restarts in 0." in first_line


def test_a_crash_is_an_error_all_the_same(start_supervised, caplog):
    start_supervised(supervisor.child_spec((Task, {}.popitem), restart="permanent", backoff=True))
    assert first_end(caplog).levelno == logging.ERROR
