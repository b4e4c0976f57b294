"""``Command``: a program of the operating system as a child."""

import json
import logging
import os
import signal

import pytest

import otpy
from otpy import (
    BadArgument,
    BadChildSpec,
    Command,
    ConsumerSupervisor,
    Crash,
    Global,
    Leader,
    NotSimulated,
    PartitionSupervisor,
    StartError,
    consumer_supervisor,
    dynamic_supervisor,
    election,
    gen_server,
    gen_stage,
    horde,
    process,
    supervisor,
)
from otpy._inspection.tree import tree
from otpy._runtime.reports import originals_of
from otpy.peer import _commands
from otpy.testing import Simulation, eventually
from tests.helpers import programs
from tests.helpers.os_processes import runs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.peer.stoppers import CLEANS_UP, IGNORES, Journal

pytestmark = pytest.mark.usefixtures("forks")
SECRET = "hunter2"
SLOW_CLEAN_UP = CLEANS_UP.replace("echo clean", "sleep 1; echo clean")


class Once(Command, restart="temporary"):
    pass


@pytest.fixture
def journal(tmp_path):
    journal = Journal(tmp_path / "journal")
    journal.allow_end()
    return journal


@pytest.fixture
def loop(journal):
    return ["sh", "-c", CLEANS_UP, journal]


def exit_reason(arg, kind=Once):
    """Run a command to its end."""
    process.flag(trap_exit=True)
    pid = kind.start_link(arg)
    return process.receive(otpy.Exit, where=lambda one: one.pid == pid, timeout=60).reason


def everything_logged(caplog):
    return caplog.text + "".join(repr(vars(record)) for record in caplog.records)


def test_a_command_is_permanent_with_a_backoff_and_is_no_part_of_a_star_import():
    spec = supervisor.child_spec((Command, ["sleep", "60"]))
    assert (spec.id, spec.restart, spec.backoff) == ("sleep 60", "permanent", True)
    assert "Command" not in otpy.__all__


def test_a_program_is_restarted_and_gets_sigterm_once_in_the_stop(journal, loop):
    top = supervisor.start_link([(Command, loop)])
    os.kill(*eventually(journal.pids), signal.SIGKILL)
    eventually(lambda: len(journal.pids()) == 2)
    supervisor.stop(top)
    assert journal.events() == ["ready", "ready", "signal", "clean"]


def test_a_script_without_exec_is_stopped_quietly_from_the_top_down(journal, caplog):
    top = supervisor.start_link(
        [(Command, ["sh", "-c", 'sh -c "$0" "$1"; true', CLEANS_UP, journal])]
    )
    eventually(journal.pids)
    supervisor.stop(top)
    assert journal.events() == ["ready", "signal", "clean"]
    assert [one for one in caplog.records if one.levelno >= logging.WARNING] == []


def test_what_a_program_leaves_behind_at_its_own_exit_is_killed(journal, caplog):
    caplog.set_level(logging.INFO)
    assert exit_reason(["true"]) == "normal"
    assert "foreground" not in caplog.text
    script = 'sh -c "$0" "$1" & until [ -s "$1" ]; do sleep 0.01; done'
    assert exit_reason(["sh", "-c", script, IGNORES, journal]) == "normal"
    eventually(lambda: not runs(*journal.pids()))
    assert "keep it in the foreground" in caplog.text


def test_a_stop_at_any_moment_of_the_start_reaches_the_program(caplog):
    """The delays move the stop through the fork of the child and of its program."""
    for milliseconds in range(60):
        top = supervisor.start_link([(Command, ["sleep", "600"])])
        process.sleep(milliseconds / 2000)
        supervisor.stop(top)
    assert [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING] == []


def test_a_subclass_has_its_own_signal_and_limit(journal, caplog):
    class Recorder(Command, stop_signal=signal.SIGUSR1, shutdown=0.3):
        pass

    script = "trap 'echo usr1 >> \"$0\"' USR1;" + IGNORES
    top = supervisor.start_link([(Recorder, ["sh", "-c", script, journal])])
    (program,) = eventually(journal.pids)
    supervisor.stop(top)
    eventually(lambda: not runs(program))
    assert "shut down abnormally" in caplog.text
    assert journal.events()[:2] == ["ready", "usr1"]


def test_a_subclass_without_a_signal_may_be_killed_at_once(journal, loop):
    class Killed(Command, stop_signal=None, shutdown="brutal_kill"):
        pass

    top = supervisor.start_link([(Killed, loop)])
    (program,) = eventually(journal.pids)
    supervisor.stop(top)
    eventually(lambda: not runs(program))
    assert journal.events() == ["ready"]


def test_a_subclass_may_compute_its_command(journal):
    class Echo(Once):
        @classmethod
        def run(cls, word):
            super().run(["sh", "-c", 'echo "$1" >> "$0"', journal, word])

    supervisor.start_link([(Echo, "hello")])
    assert eventually(journal.lines) == ["hello"]


# Supervisors.


def under_dynamic_supervisor(args):
    top = dynamic_supervisor.start_link()
    dynamic_supervisor.start_child(top, (Command, args))
    return top


def under_partition_supervisor(args):
    options = {"name": "parts", "child_spec": (Command, args), "partitions": 1}
    return supervisor.start_link([(PartitionSupervisor, options)])


def under_consumer_supervisor(args):
    class Jobs(ConsumerSupervisor):
        def init(self, events):
            return consumer_supervisor.init(Once, subscribe_to=[(events, {"cancel": "temporary"})])

    return consumer_supervisor.start_link(Jobs, gen_stage.from_enumerable([args]))


def under_horde(args):
    top = supervisor.start_link([horde.child_spec(name="programs")])
    horde.dynamic_supervisor.start_child("programs", (Command, args))
    return top


def under_election(args):
    return supervisor.start_link([supervisor.child_spec((Command, args), election=Global("job"))])


@pytest.mark.parametrize(
    "start",
    [
        under_dynamic_supervisor,
        under_partition_supervisor,
        under_consumer_supervisor,
        under_horde,
        under_election,
    ],
)
def test_every_supervisor_runs_and_stops_a_command(journal, loop, start):
    process.flag(trap_exit=True)
    top = start(loop)
    eventually(journal.pids)
    supervisor.stop(top)
    assert journal.events() == ["ready", "signal", "clean"]


def test_a_horde_takes_a_command_to_another_node(cluster, journal, loop):
    two = cluster(2)
    for name in "ab":
        two.start(name, [horde.child_spec(name="programs")])
    args = [*loop[:-1], str(journal.path)]
    two.call("a", horde.dynamic_supervisor.start_child, "programs", (Command, args))
    eventually(journal.pids)
    (child,) = two.call("a", horde.dynamic_supervisor.which_children, "programs")
    two.stop(child.pid.node)
    eventually(lambda: len(journal.pids()) == 2)
    assert journal.events() == ["ready", "signal", "clean", "ready"]


# Reports.


@pytest.mark.parametrize(
    ("args", "crash"),
    [
        (["sh", "-c", "exit 3"], Crash("ExitCode", "`sh -c 'exit 3'` exited with code 3")),
        (["sh", "-c", "kill $$"], Crash("SIGTERM", "`sh -c 'kill $$'` was ended by SIGTERM")),
        (["no-such-program"], Crash("FileNotFoundError", "`no-such-program` cannot be started")),
    ],
)
def test_a_crash_names_the_program_and_hides_the_environment(node, caplog, args, crash):
    caplog.set_level(logging.DEBUG)
    child = (Command, {"args": args, "env": {"UNUSUAL": SECRET}})
    top = supervisor.start_link([child])
    eventually(lambda: "restarts in" in caplog.text)
    supervisor.stop(top)
    first, second, *_ = [one for one in caplog.records if one.levelno >= logging.WARNING]
    reason = originals_of(first)["reason"]
    assert reason.type == crash.type
    assert reason.message == first.getMessage()
    assert reason.message.startswith(crash.message)
    assert second.name == "otpy.supervisor"
    assert node.events.kept.since(event="process_crashed")[0].data["error"] == crash.type
    assert "Traceback" not in caplog.text
    assert SECRET not in everything_logged(caplog) + repr(supervisor.child_spec(child))


def test_the_crash_of_a_subclass_hides_the_environment_too(caplog):
    class Broken(Once):
        @classmethod
        def run(cls, arg):
            raise LookupError

    assert exit_reason({"env": {"UNUSUAL": SECRET}}, Broken).type == "LookupError"
    assert SECRET not in everything_logged(caplog)


def test_different_commands_have_different_ids_without_secrets():
    commands = [
        ["a", "b c"],
        ["a", "b  c"],
        ["a", "b", "c"],
        ["a", "--password", SECRET],
        ["a", "--password", f"{SECRET}!"],
        ["a", "x" * 200],
        ["a", "x" * 201],
        ["a", "\udcff"],
        ["a", "\udcfe"],
        {"args": ["a"]},
        {"args": ["a"], "cwd": "/"},
        {"args": ["a"], "env": {"X": SECRET}},
        {"args": ["a"], "env": {"X": f"{SECRET}!"}},
    ]
    ids = {supervisor.child_spec((Command, one)).id for one in commands}
    assert len(ids) == len(commands)
    assert SECRET not in "".join(ids)
    assert max(map(len, ids)) < 120


@pytest.mark.parametrize(
    "words",
    [
        ["--password", f"my {SECRET}"],
        [f"--api-key=my {SECRET}"],
        ["-i", f"rtsp://camera:{SECRET}@10.0.0.9/live"],
        [f"--broker=amqp://guest:{SECRET}@queue//"],
        [f"https://example.org/feed?token={SECRET}"],
        [f"DB_PASSWORD={SECRET}"],
        [f"host=db password={SECRET}"],
        [f"exec worker --token {SECRET}"],
        [f"API_TOKEN={SECRET} worker"],
        [f"Authorization: Bearer {SECRET}{SECRET}"],
    ],
)
def test_a_secret_among_the_arguments_is_hidden(words):
    shown = supervisor.child_spec((Command, ["program", *words, "last"])).id
    assert SECRET not in shown
    assert shown.startswith("program")
    assert "last" in shown


def test_the_tree_shows_the_command_and_the_pid_of_its_program(node, journal):
    script = 'echo "ready $$" >> "$1"; exec sleep 600'
    supervisor.start_link([(Command, ["sh", "-c", script, f"--token={SECRET}", journal])])
    (program,) = eventually(journal.pids)

    def shown():
        (child,) = tree(node)["items"][0]["children"]
        return child if child["os_process"]["pid"] == program else None

    child = eventually(shown)
    assert child["os_process"]["command"].startswith(f"sh -c '{script}' --token=***")
    assert SECRET not in repr(child)


# Surroundings.

SURROUNDINGS = """
import json, os, sys
opened = [fd for fd in range(3, 256) if os.path.exists(f"/dev/fd/{fd}")]
json.dump([dict(os.environ), os.getcwd(), sys.stdin.read(), opened], open(sys.argv[1], "w"))
"""


@pytest.fixture
def surroundings(tmp_path):
    def of(election=None, **options):
        file = tmp_path / "surroundings.json"
        file.unlink(missing_ok=True)
        arg = {"args": [PYTHON, "-I", "-S", "-c", SURROUNDINGS, file], **options}
        spec = supervisor.child_spec((Command, arg), restart="transient", election=election)
        top = supervisor.start_link([spec])
        eventually(lambda: supervisor.which_children(top)[0].pid is None)
        return json.loads(file.read_text())

    return of


def test_a_program_gets_its_own_variables_and_none_of_the_nodes(
    surroundings, tmp_path, monkeypatch
):
    of_node = [
        "OTPY_NAME",
        "OTPY_PORT",
        "OTPY_OPS",
        "OTPY_STATE_DIR",
        "OTPY_TOKEN",
        "NOTIFY_SOCKET",
    ]
    for name in (*of_node, "OTPY_NODES", "OTPY_CLUSTER_NAME", "REPLACED"):
        monkeypatch.setenv(name, "inherited")
    own = {"REPLACED": tmp_path, "OTPY_NODES": "2"}
    env, cwd, given, opened = surroundings(env=own, cwd=tmp_path)
    assert env.keys().isdisjoint(of_node)
    assert env["OTPY_CLUSTER_NAME"] == "inherited"
    assert (env["REPLACED"], env["OTPY_NODES"]) == (str(tmp_path), "2")
    assert (cwd, given, opened) == (str(tmp_path.resolve()), "", [])


def test_only_an_election_with_a_token_sets_the_variable(surroundings, tmp_path):
    store = election.in_database("job", tmp_path / "elections.db")
    first, second = (int(surroundings(store)[0]["OTPY_TOKEN"]) for _ in range(2))
    assert 0 < first < second
    assert "OTPY_TOKEN" not in surroundings(Global("job"))[0]


DEAF_NODE = """
import os, signal
from otpy import Command, process

os.set_inheritable(os.open(os.devnull, os.O_RDONLY), True)
for number in (signal.SIGHUP, signal.SIGQUIT, signal.SIGINT, signal.SIGUSR2):
    signal.signal(number, signal.SIG_IGN)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGUSR1])
for args in (["grep", "^Sig[BI]", "/proc/self/status"], ["sh", "-c", "ls /proc/$$/fd >&2"]):
    process.monitor(Command.start_link(args))
    process.receive()
"""


@pytest.mark.linux
def test_a_program_writes_to_the_nodes_output_and_inherits_no_signal_or_descriptor():
    done = programs.run([PYTHON, "-c", DEAF_NODE])
    assert [int(line.split()[1], 16) for line in done.stdout.splitlines()] == [0, 0]
    assert {*done.stderr.split()} - {"10"} == {"0", "1", "2"}  # the shell keeps its stdout in 10


def test_a_prepared_node_starts_no_further_fork_server():
    with otpy.Node("prepared@nohost") as node, node.attached():
        _commands.prepare(node)
        server = node.own(_commands.Programs)._server
        assert exit_reason(["true"]) == "normal"
        assert node.own(_commands.Programs)._server is server
    assert not server.runs


# Mistakes.


@pytest.mark.parametrize(
    ("arg", "text"),
    [
        ("celery -A 'my shop' beat", "did you mean ['celery', '-A', 'my shop', 'beat']?"),
        ({"args": "celery beat"}, "did you mean ['celery', 'beat']?"),
        ("a | b", "did you mean ['sh', '-c', 'a | b']?"),
        (f"a --password {SECRET}", "did you mean ['a', '--password', '***']?"),
        ([], "expected a program and its arguments as a list"),
        ({"env": {"X": SECRET}}, "expected a program and its arguments as a list"),
        (["serve", "--port", 80], "args[2] has the type int"),
        (["a\0"], "args[0] contains a null character"),
        ({"args": ["a"], "env": {"X": [SECRET]}}, "env['X'] has the type list"),
        ({"args": ["a"], "env": [f"X={SECRET}"]}, "expected a dict"),
        ({"args": ["a"], "env": {f"X={SECRET}": ""}}, "not the name of a variable"),
        ({"args": ["a"], "cdw": "/"}, "got the option 'cdw'"),
    ],
)
def test_a_wrong_command_is_refused_at_once(arg, text):
    for use in (lambda: supervisor.child_spec((Command, arg)), lambda: Command.start_link(arg)):
        with pytest.raises(BadArgument) as refusal:
            use()
        assert text in str(refusal.value)
        assert SECRET not in str(refusal.value)


def test_other_slips_name_their_remedy():
    assert exit_reason(["sleep 60"]).message.endswith("give each argument its own item")
    with pytest.raises(BadArgument, match=r"the pair \(Command, \[...\]\)"):
        Command(["sleep", "60"])
    with pytest.raises(BadArgument, match="takes no option max_memory="):
        type("Small", (Command,), {}, max_memory=2**30)
    with pytest.raises(BadChildSpec, match="stop_signal=None"):
        supervisor.child_spec((Command, ["true"]), shutdown="brutal_kill")
    process.flag(trap_exit=True)
    with pytest.raises(StartError, match="expected a program"):
        supervisor.start_link([Command])


def test_a_simulation_refuses_a_command():
    with pytest.raises(NotSimulated, match="leave out Command"):
        Simulation(seed=1).run(lambda: Command.start_link(["true"]))


# Ends without a supervisor.


def test_a_successor_waits_for_the_program_of_a_leader_that_resigns(journal):
    class Job(Leader, election=election.Memory("job", election.MemoryServer(), ttl=60)):
        def elected(self, state, lease):
            Command.start_link(["sh", "-c", SLOW_CLEAN_UP, journal])

        def handle_cast(self, request, state):
            election.resign()

    with otpy.Node("resigns@nohost", orphan_grace=0.1) as node, node.attached():
        first = gen_server.start(Job, None)
        eventually(journal.pids)
        gen_server.start(Job, None)
        gen_server.cast(first, "resign")
        eventually(lambda: len(journal.pids()) == 2)
        assert journal.events() == ["ready", "signal", "clean", "ready"]


SCRIPT = """
import sys
from otpy import Command, supervisor
from otpy.testing import eventually
from tests.peer.stoppers import Journal

supervisor.start_link([(Command, ["sh", "-c", *sys.argv[1:]])])
eventually(Journal(sys.argv[2]).pids, 60)
"""


def test_the_end_of_a_script_stops_its_program_in_order(journal):
    programs.run([PYTHON, "-c", SCRIPT, SLOW_CLEAN_UP, journal.path], cwd=ROOT)
    assert journal.events() == ["ready", "signal", "clean"]
