"""``otpy lead --once``."""

import os
import signal
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from otpy import task
from otpy._behaviours.isolation import StopSignal
from otpy.testing import eventually
from otpy.tools.run._lead import OnceProgram, parse
from tests.helpers.os_processes import children_of, runs
from tests.helpers.stopping import stop
from tests.tools.leading import STARTED, UP, descendants_of

WAITS = 'echo "ready $$" >> "$0"; until [ -e "$0.go" ]; do sleep 0.01; done; echo end >> "$0"'


@pytest.fixture
def job(journal):
    return ["--", "sh", "-c", f"{WAITS}; exit 7", journal.path]


@pytest.fixture
def running(hosts, journal, loop):
    """Start a program that answers its stop signal with exit code 0."""

    def start(*words):
        journal.allow_end()
        copy = hosts.lead("a", "job", "--once", *words, *loop).prints(UP, STARTED)
        eventually(journal.pids)
        return copy

    return start


@pytest.mark.parametrize(
    ("end", "code"), [("exit 0", 0), ("exit 4", 4), ("exit 5", 5), ("kill -TERM $$", 143)]
)
def test_it_exits_with_the_code_of_the_program(hosts, journal, end, code):
    words = ["--once", "job", "--", "sh", "-c", f'echo ran >> "$0"; {end}', journal.path]
    of_a_service = {"OTPY_NODES": "2", "OTPY_DRAIN": "600"}
    text = hosts.lead("a", *words, variables=of_a_service).ends(code=code)
    assert journal.lines() == ["ran"]
    assert text.count("ERROR") == (code != 0)
    assert "otpy lead:" not in text


@pytest.mark.parametrize("store", ["sqlite", "postgres", "mariadb"])
def test_the_hosts_take_turns(hosts, journal, job, database_servers, store):
    if store != "sqlite":
        hosts.elect_in(database_servers(store))
    # No test outlasts the long lease, so it must be released.
    words = [f"turns-{os.getpid()}", "--once", "--ttl", "86400", *job]
    first = hosts.lead("a", *words).prints(STARTED)
    second = hosts.lead("b", *words).prints("follows in")
    journal.allow_end()
    assert (first.ends(code=7) + second.ends(code=7)).count("ERROR") == 2
    assert journal.events() == ["ready", "end", "ready", "end"]


@pytest.mark.parametrize("name", ["SIGTERM", "SIGINT", "SIGHUP"])
def test_a_stop_is_a_failure_although_the_program_exits_with_0(running, journal, name):
    copy = running()
    copy.process.send_signal(signal.Signals[name])
    assert copy.ends(code=128 + signal.Signals[name]).endswith("had finished\n")
    assert journal.events() == ["ready", "signal", "clean"]


def test_a_stop_is_a_failure_if_its_signal_reaches_the_program_directly(running, journal):
    copy = running("--drain", "1")
    copy.process.terminate()
    copy.prints("draining")
    os.kill(*journal.pids(), signal.SIGTERM)
    copy.ends(code=143)


def test_a_stop_is_a_failure_for_a_follower(running, hosts):
    running()
    copy = hosts.lead("b", "job", "--once", "--", "true").prints("follows in")
    copy.process.terminate()
    assert "stopped before `true` had started" in copy.ends(code=143)


def test_a_stop_is_a_failure_while_otpy_is_still_loading(hosts, journal):
    hangs = f"import time; open({str(journal.path)!r}, 'w').close(); time.sleep(600)"
    (hosts.folder / "difflib.py").write_text(hangs)  # the parser of the node imports it
    copy = hosts.lead("a", "job", "--once", "--", "true", preload=None)
    eventually(journal.path.exists, timeout=60)
    copy.process.terminate()
    assert "before the node was loaded" in copy.ends(code=143)


def test_the_program_is_not_started_again_after_a_lost_lease(running, hosts, journal):
    copy = running()
    with closing(sqlite3.connect(hosts.folder / "elections.db", timeout=60)) as database, database:
        database.execute("UPDATE otpy_elections SET token = token + 1")
    assert "the term ended before" in copy.ends(code=1)
    assert len(journal.pids()) == 1


def test_a_node_that_thaws_does_not_start_the_program_again(running, journal):
    copy = running("--ttl", "3")
    (node,) = children_of(copy.process.pid)
    stop(node)
    eventually(lambda: not runs(*journal.pids()), timeout=60)
    os.kill(node, signal.SIGCONT)
    copy.ends(code=1)
    assert len(journal.pids()) == 1


@pytest.mark.linux
def test_a_program_that_finishes_within_the_lease_of_a_frozen_node_counts(hosts, journal, job):
    copy = hosts.lead("a", "job", "--once", "--ttl", "3", *job).prints(STARTED)
    _, node, _, helper = descendants_of(copy.process.pid)[:4]
    stop(node)
    journal.allow_end()
    eventually(lambda: not runs(helper), timeout=60)  # it ends with the lease
    os.kill(node, signal.SIGCONT)
    copy.ends(code=7)
    assert journal.events() == ["ready", "end"]


@pytest.mark.linux
def test_the_code_stands_if_the_node_is_killed_afterwards(hosts, journal, job):
    copy = hosts.lead("a", "job", "--once", "--ttl", "600", "--shutdown", "60", *job)
    _, node, fork_server = descendants_of(copy.prints(STARTED).process.pid)[:3]
    stop(fork_server)  # this holds up the node's stop
    try:
        journal.allow_end()
        copy.prints("exited with code 7")
        os.kill(node, signal.SIGKILL)
    finally:
        os.kill(fork_server, signal.SIGKILL)
    copy.ends(code=7)


@pytest.mark.linux
@pytest.mark.parametrize(
    ("depth", "code"), [(1, 137), (2, 1), (3, 1)], ids=["node", "fork server", "child"]
)
def test_a_killed_os_process_of_otpy_causes_no_second_start(running, journal, depth, code):
    copy = running()
    os.kill(descendants_of(copy.process.pid)[depth], signal.SIGKILL)
    assert ("the node was ended by SIGKILL" in copy.ends(code=code)) is (depth == 1)
    assert len(journal.pids()) == 1


@pytest.mark.parametrize(
    ("script", "is_advised"), [("exit 0", True), ("exit 1", False), ("sleep 600 &", False)]
)
def test_a_program_that_succeeds_without_the_flag_is_advised_to_use_it(hosts, script, is_advised):
    copy = hosts.lead("a", "job", "--", "sh", "-c", script).prints("exited with code")
    copy.process.terminate()
    assert ("--once" in copy.ends(code=0)) is is_advised


def test_a_program_that_has_vanished_during_the_wait_is_not_tried_again(running, hosts):
    leader = running()
    (script := hosts.folder / "job.sh").write_text("#!/bin/sh\n")
    script.chmod(0o755)
    copy = hosts.lead("b", "job", "--once", "--", "./job.sh").prints("follows in")
    script.unlink()
    leader.process.terminate()
    assert copy.ends(code=3).count("`./job.sh` cannot be started") == 1


def test_a_second_term_before_the_stop_does_not_run_the_program(node, journal):
    """The main thread, which would stop the node, is left out here as if it were slow."""
    options, args = parse(["job", "--", "sh", "-c", 'echo ran >> "$0"', str(journal.path)], {})
    program = OnceProgram(options, Mock(), "job", args)
    for _ in range(2):
        task.await_(task.async_(program.run_once, StopSignal()), 60)
    assert journal.lines() == ["ran"]
