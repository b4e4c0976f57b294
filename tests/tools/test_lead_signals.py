"""``otpy lead --stop-signal`` and ``--forward``."""

import os
import signal
import time

import pytest

from otpy.testing import eventually
from otpy.tools.run._relay import DUPLICATE_TIME, Arrival, Duplicates
from tests.helpers.os_processes import children_of
from tests.helpers.programs import PYTHON
from tests.tools.leading import STARTED, UP, descendants_of

pytestmark = pytest.mark.linux

NAMES = ["HUP", "INT", "QUIT", "USR1", "USR2", "TSTP", "TTIN", "WINCH", "RTMIN"]
FORWARD = [f"--forward={name}" for name in NAMES]
# Notes each signal, and ends at SIGALRM. Real-time signals queue, so they show every duplicate.
RECORDS = """
import os, signal, sys
assert not signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
journal = open(sys.argv[1], "a", buffering=1)
journal.write(f"ready {os.getpid()}\\n")
while (number := signal.sigwait(signal.valid_signals())) != signal.SIGALRM:
    journal.write(f"{number.name[3:]}\\n")
"""


@pytest.fixture
def start(hosts, journal):
    def start(*words, **options):
        program = [PYTHON, "-S", "-c", RECORDS, journal.path]
        copy = hosts.lead("a", "job", "--shutdown=60", *words, "--", *program, **options)
        eventually(journal.pids, timeout=60)
        return copy.prints(STARTED)

    return start


def send(name, *pids):
    for pid in pids:
        os.kill(pid, signal.Signals[f"SIG{name}"])


def arrives(journal, name):
    eventually(lambda: name in journal.lines())


def finish(copy, journal, stop_signal="TERM"):
    """Stop a copy, and return the signals that its program has got."""
    copy.process.terminate()
    arrives(journal, stop_signal)
    send("ALRM", *journal.pids())
    assert "----" not in copy.ends(code=0)  # the usual answer to SIGUSR1
    return journal.events()[1:]


@pytest.mark.parametrize("words", ["INT", "QUIT", "HUP", "INT --forward INT"])
def test_a_stop_sends_only_the_chosen_signal(start, journal, words):
    name = words.split()[0]
    assert finish(start("--stop-signal", *words.split()), journal, name) == [name]


@pytest.mark.every_case
@pytest.mark.parametrize("target", ["guardian", "node", "group", "all of otpy"])
def test_each_signal_arrives_once_and_has_no_other_effect(start, journal, target):
    copy = start(*FORWARD, start_new_session=True)
    own = descendants_of(copy.process.pid)[:4]
    pids = {"guardian": own[:1], "node": own[1:2], "group": [-own[0]], "all of otpy": own}[target]
    for name in NAMES:
        send(name, *pids)
        arrives(journal, name)
    assert finish(copy, journal) == [*NAMES, "TERM"]


def test_a_signal_is_a_duplicate_only_of_a_recent_one_from_the_other_route():
    duplicates = Duplicates()
    routes = ["direct", "direct", "guardian", "guardian", "guardian"]
    firsts = [duplicates.is_first(Arrival(1, route, 0)) for route in routes]
    assert firsts == [True, True, False, False, True]
    assert duplicates.is_first(Arrival(2, "direct", 0))
    assert duplicates.is_first(Arrival(1, "direct", DUPLICATE_TIME))


def test_ctrl_c_can_be_forwarded(start, journal):
    copy = start("--forward", "INT", size=(24, 200)).press("\x03")
    arrives(journal, "INT")
    assert finish(copy, journal) == ["INT", "TERM"]


@pytest.mark.parametrize(("prefix", "nodes"), [(["nohup"], 1), ([], 2)], ids=["nohup", "nodes"])
def test_a_reload_arrives_in_other_setups(start, journal, prefix, nodes):
    copy = start(f"--nodes={nodes}", prefix=prefix, variables={"OTPY_FORWARD": "HUP"})
    copy.satisfies(lambda text: text.count(UP) == nodes)
    send("HUP", copy.process.pid)
    arrives(journal, "HUP")
    assert finish(copy, journal) == ["HUP", "TERM"]


def test_during_a_stop_a_forwarded_signal_is_no_second_request(start, journal):
    copy = start(*FORWARD)
    for name in ("TERM", "INT", "QUIT"):
        send(name, copy.process.pid)
        arrives(journal, name)
    send("ALRM", *journal.pids())
    copy.ends(code=0)


def test_a_follower_ignores_the_signals_from_its_start_to_its_end(start, hosts):
    start()
    copy = hosts.lead("b", "job", *FORWARD, "--", "true", start_new_session=True, preload=None)
    eventually(lambda: children_of(copy.process.pid), timeout=60)

    def has_ended():
        for name in NAMES:
            send(name, -copy.process.pid)
        return copy.process.poll() is not None

    eventually(lambda: has_ended() or "follows in" in copy.text, timeout=60)
    copy.process.terminate()
    deadline = time.monotonic() + 60
    while not has_ended():  # without a pause, so that signals arrive in every phase of the exit
        assert time.monotonic() < deadline, copy.text
        os.sched_yield()
    assert "SIGTERM: stopping" in copy.ends(code=0)


def test_a_signal_between_two_starts_is_dropped(hosts):
    copy = hosts.lead("a", "job", *FORWARD, "--", "false").prints("exited with code 1")
    send("HUP", copy.process.pid)
    copy.prints("has failed 3 times in a row").process.terminate()
    assert "SIGTERM: stopping" in copy.ends(code=0)


def test_the_log_records_a_forwarded_signal(start, journal):
    copy = start("--forward", "HUP")
    send("HUP", copy.process.pid)
    copy.prints("passed SIGHUP on to `")
    assert finish(copy, journal) == ["HUP", "TERM"]


TRAP = "trap 'sleep 0.2; kill -INT $job; sleep 0.2; echo has $done' INT"
FORWARDS = f'done=forwarded; {TRAP}; "$@" & job=$!; wait; wait'
SCRIPTS = {
    "without exec": '"$@"; true',
    "with a trap": 'trap "echo stopped" INT; "$@"; true',
    "in a subshell": '("$@"; true); true',
    "forwarding": FORWARDS,
    "forwarding to a pipeline": FORWARDS.replace('"$@"', 'true | "$@"'),
    "forwarding to a program that resets signals": FORWARDS.replace(
        '"$@"', 'env --default-signal "$@"'
    ),
}


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("script", SCRIPTS)
def test_the_program_of_a_script_gets_sigint_once(hosts, journal, shell, script):
    program = [shell, "-c", SCRIPTS[script], shell, PYTHON, "-S", "-c", RECORDS, journal.path]
    copy = hosts.lead("a", "job", "--stop-signal=INT", "--shutdown=60", "--", *program)
    [pid] = eventually(journal.pids, timeout=60)
    copy.prints(STARTED).process.terminate()
    arrives(journal, "INT")
    if script.startswith("forwarding"):
        copy.prints("has forwarded")
    send("ALRM", pid)
    copy.ends(code=0)
    assert journal.events()[1:] == ["INT"]


def test_a_signal_that_is_not_forwarded_keeps_its_meaning(start):
    copy = start("--forward", "USR2", "--stop-signal", "ALRM")
    send("HUP", copy.process.pid)
    assert "SIGHUP: stopping" in copy.ends(code=0)
