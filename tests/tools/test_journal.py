"""In systemd's journal, warnings and crashes have their priorities. No other output changes."""

import io
import json
import logging
import os
import signal
import socket
import sys
from types import SimpleNamespace

import pytest

from otpy.peer._sweeps import Survivor, print_survivors
from otpy.tools.run._log import stderr_handler
from tests.tools.service import DEFAULT, UP, Entry, entries_of, journal_stream

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd runs on Linux")

RUN = ("-m", "otpy", "run")
CRASHING = (*RUN, "shop:crashing", "--max-restarts", "0")


@pytest.fixture
def journal(monkeypatch):
    """A text stream that ``JOURNAL_STREAM`` names, and a function that returns what it was sent."""
    ours, theirs = socket.socketpair()
    with ours, theirs, open(theirs.fileno(), "w", closefd=False) as stream:
        monkeypatch.setenv("JOURNAL_STREAM", journal_stream(stream))
        ours.setblocking(False)
        yield SimpleNamespace(stream=stream, read=lambda: ours.recv(65536).decode())


def log(stream, text, level=logging.ERROR):
    handler = stderr_handler()
    handler.setStream(stream)
    handler.handle(logging.makeLogRecord({"msg": text, "levelno": level}))


# The handler.


@pytest.mark.parametrize(("level", "priority"), [(30, 4), (35, 4), (40, 3), (50, 2), (60, 2)])
def test_each_line_gets_the_priority_of_its_level(journal, level, priority):
    log(journal.stream, "first\n  second\0third", level)
    lines = ("first", "  second", "third")
    assert entries_of(journal.read()) == [Entry(priority, line) for line in lines]


@pytest.mark.parametrize("level", [logging.DEBUG, logging.INFO, 25])
def test_lower_levels_keep_the_priority_of_the_unit(journal, level):
    log(journal.stream, "news", level)
    assert journal.read() == "news\n"


@pytest.mark.parametrize("text", ["a\n\nb", "a\n    \nb", "a  \r\n\tb\n", "<8>a", "<12>a", " <4>a"])
def test_the_journal_stores_the_same_text_as_without_priorities(journal, text):
    log(journal.stream, text)
    stored = entries_of(journal.read())
    assert [one.message for one in stored] == [one.message for one in entries_of(text)]
    assert {one.priority for one in stored if one.message.strip()} == {3}


def test_a_line_that_has_a_priority_is_left_alone(journal):
    log(journal.stream, "<5>chosen\n<007>chosen")
    assert journal.read() == "<5>chosen\n<007>chosen\n"
    log(journal.stream, "<5>chosen\ntraceback")
    assert entries_of(journal.read()) == [(5, "chosen"), (3, "traceback")]


def test_an_unfinished_line_of_stdout_does_not_hide_the_priority(journal):
    print("working", end="", file=journal.stream)
    log(journal.stream, "failed")
    assert entries_of(journal.read()) == [(DEFAULT, "working"), (3, "failed")]


def test_no_record_joins_the_line_of_an_unbuffered_print(journal, monkeypatch):
    journal.stream.reconfigure(write_through=True)
    monkeypatch.setattr(sys, "stdout", journal.stream)
    sys.stdout.write("bills")
    log(journal.stream, "leads", logging.INFO)
    sys.stdout.write("\n")
    sys.stdout.flush()
    assert entries_of(journal.read()) == [(DEFAULT, "bills"), (DEFAULT, "leads")]


def test_only_the_handlers_own_stream_counts(journal, monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "stderr", journal.stream)
    with open(tmp_path / "log", "w+") as file:
        for stream in (file, io.StringIO(), io.TextIOWrapper(io.BytesIO())):
            log(stream, "a\nb")
            stream.seek(0)
            assert stream.read() == "a\nb\n"


def test_a_stream_that_is_redirected_later_gets_no_more_priorities(journal, tmp_path):
    handler = stderr_handler()
    handler.setStream(journal.stream)
    record = logging.makeLogRecord({"msg": "failed", "levelno": logging.ERROR})
    handler.handle(record)
    assert entries_of(journal.read()) == [(3, "failed")]
    with open(tmp_path / "log", "w") as file:
        os.dup2(file.fileno(), journal.stream.fileno())
    handler.handle(record)
    assert (tmp_path / "log").read_text() == "failed\n"


def test_a_wrapper_that_copies_the_text_elsewhere_gets_no_priority(journal):
    copy = io.StringIO()
    log(SimpleNamespace(write=copy.write, fileno=journal.stream.fileno), "failed")
    assert copy.getvalue() == "failed\n"


def test_a_program_can_still_find_the_handler_by_its_type():
    assert type(stderr_handler()) is logging.StreamHandler


def test_the_fork_server_reports_survivors_as_an_error(journal, monkeypatch):
    monkeypatch.setattr(sys, "stderr", journal.stream)
    print_survivors([Survivor(7, "sudo", True)])
    assert [one.priority for one in entries_of(journal.read())] == [3]


# Whole programs.


@pytest.mark.parametrize("log_format", ["text", "raw"])
def test_a_crash_and_the_last_line_are_errors(service, log_format):
    one = service(*CRASHING, "--log-format", log_format)
    assert one.end() == 1
    assert one.entry("Traceback").priority == 3
    assert one.entry("raise LookupError").priority == 3
    assert one.entry("otpy run: the tree has ended by itself").priority == 3
    assert {entry.priority for entry in one.entries if " INFO " in entry.message} <= {DEFAULT}


def test_json_stays_json(service):
    one = service(*CRASHING, "--log-format", "json", OTPY_SHUTDWN="1")
    one.end()
    records = [entry for entry in one.entries[:-1] if entry.message != "ends it"]  # it prints that
    found = {(priority, json.loads(text)["level"]) for priority, text in records}
    assert found - {(DEFAULT, "info")} == {(4, "warning"), (3, "error")}


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_a_program_that_has_only_inherited_the_variable_writes_no_priority(service, log_format):
    one = service(*CRASHING, "--log-format", log_format, JOURNAL_STREAM="8:1")
    assert one.end() == 1
    assert all(line and line[0] != "<" for line in one.output.splitlines()), one.output


def test_a_module_that_fails_at_its_import(service):
    one = service(*RUN, "worker:children", source="1 / 0")
    assert one.end() == 3
    *traceback, last = one.entries
    assert {entry.priority for entry in traceback} == {2}
    assert last.priority == 3


@pytest.mark.parametrize("words", [(*RUN, "--wrong"), ("-m", "otpy", "lead", "job", "--", "true")])
def test_a_wrong_command_line_is_an_error(service, words):
    one = service(*words)
    assert one.end() == 2
    assert [entry.priority for entry in one.entries] == [3]


def test_a_fatal_signal_is_an_error(service):
    one = service(*RUN, "worker:children", source="import signal; signal.raise_signal(11)")
    assert one.end() == 128 + signal.SIGSEGV
    assert one.entries[-1] == (3, "otpy run: the program was ended by SIGSEGV")


def test_a_node_that_dies_is_an_error(service):
    one = service(*RUN, "shop:plain", "--nodes", "2")
    os.kill(one.pid_of_node("-2@"), signal.SIGKILL)
    assert one.entry("node 2 was ended by SIGKILL and is started again").priority == 3


def test_an_orderly_stop_is_no_warning(service):
    one = service(*RUN, "shop:plain")
    one.entry(UP)
    assert one.end(signal.SIGTERM) == 0
    assert one.entry("stopped after").priority == DEFAULT


def test_a_led_program_that_fails_is_an_error(service, tmp_path):
    election = f"sqlite:///{tmp_path}/elections.db"
    one = service("-m", "otpy", "lead", "job", "--once", "--", "false", OTPY_ELECTION=election)
    assert one.entry(" ERROR ").priority == 3


ISOLATED = """
import logging, signal
from otpy import GenServer

class Scanner(GenServer, every=60, isolated=True):
    def handle_tick(self, state):
        logging.getLogger("scanner").warning("a damaged page")
        signal.raise_signal(signal.SIGSEGV)

children = [Scanner]
"""


def test_the_warning_and_the_death_of_an_isolated_server(service):
    one = service(*RUN, "worker:children", source=ISOLATED)
    assert one.entry("a damaged page").priority == 4
    assert one.entry("SIGSEGV").priority == 3


def test_the_function_has_priorities_too(service):
    source = "import otpy, shop; otpy.run(shop.plain)"
    one = service("worker.py", source=source, OTPY_SHUTDWN="1")
    assert one.entry("OTPY_SHUTDWN").priority == 4
    one.entry(UP)
    one.end(signal.SIGQUIT)
    assert one.entries[-1] == (3, "otpy run: killed at once because of SIGQUIT")


@pytest.mark.parametrize(("force", "priority"), [(False, 3), (True, DEFAULT)])
def test_a_handler_of_the_users_is_left_alone(service, force, priority):
    source = f"import logging; logging.basicConfig(force={force}); from shop import crashing"
    one = service(*RUN, "worker:crashing", "--max-restarts", "0", source=source)
    one.end()
    assert one.entry("Traceback").priority == priority
    assert one.entries[-1].priority == 3
