"""The stop by signal of code that has no handler, and uses ``multiprocessing`` or joblib."""

import itertools
import logging
from functools import partial

import pytest

from otpy._system import descendants
from otpy.peer._multiprocessing import SURVIVAL_TIME
from otpy.testing import eventually
from tests.peer import worker_users as users
from tests.peer.stoppers import CLEANS_UP, Interrupted, Journal, Nudged, Terminated
from tests.peer.trees import WAIT, Tree

pytestmark = pytest.mark.usefixtures("forks")

TASKS = {"SIGTERM": Terminated, "SIGINT": Interrupted, "SIGUSR1": Nudged}
METHODS = ["fork", "spawn", "forkserver"]
JOBS = ["idle", "busy", "runs_program"]
USES = [
    "pool_in_with",
    "pool_with_queue",
    "pool_left_open",
    "pool_joined",
    "pool_recycled",
    "executor",
    "executor_with_queue",
    "executor_left_open",
    "joblib_pool",
    "own_processes",
    "manager",
    "manager_left_open",
]


def cases(usual, *products):
    """Return the usual cases, and all others of the products for the full run."""
    others = [one for lists in products for one in itertools.product(*lists) if one not in usual]
    return [*usual, *(pytest.param(*one, marks=pytest.mark.full_run) for one in others)]


def family(pid):
    return {pid}.union(*map(family, descendants.children(pid)))


@pytest.fixture
def journal(tmp_path):
    return Journal(tmp_path / "journal")


@pytest.fixture
def start(journal):
    def start(use, job, method, name, jobs):
        tree = Tree(TASKS[name], users.main, use, method, str(journal.path), job)
        eventually(lambda: len(journal.pids()) > jobs, timeout=WAIT)
        eventually(lambda: any(line.endswith("code") for line in journal.lines()), timeout=WAIT)
        return tree

    return start


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("use", "job", "method", "name"),
    cases(
        [
            ("pool_in_with", "idle", "forkserver", "SIGINT"),
            ("pool_in_with", "starts_a_tracker", "fork", "SIGTERM"),
            ("pool_left_open", "busy", "fork", "SIGUSR1"),
            ("pool_joined", "runs_program", "fork", "SIGTERM"),
            ("executor_with_queue", "busy", "spawn", "SIGINT"),
            ("executor_recycled", "busy", "forkserver", "SIGINT"),
            ("executor_stopped_in_submit", "busy", "spawn", "SIGINT"),
            ("manager", "idle", "fork", "SIGINT"),
            ("joblib_loky", "busy", "spawn", "SIGINT"),
        ],
        [USES, JOBS, METHODS, TASKS],
        [["executor_recycled"], JOBS, ["spawn", "forkserver"], TASKS],
        [["joblib_loky"], JOBS, ["spawn"], TASKS],
    ),
)
def test_the_code_cleans_up_and_leaves_no_process(start, journal, caplog, use, job, method, name):
    if use.startswith("joblib"):
        pytest.importorskip("joblib")
    tree = start(getattr(users, use), getattr(users, job), method, name, users.WORKERS)
    processes = set().union(*map(family, journal.pids()))
    assert tree.stop().exit_reason() == "shutdown"
    assert "finally" in journal.lines()
    assert [one.getMessage() for one in caplog.records if one.levelno >= logging.WARNING] == []
    eventually(lambda: not descendants.running({*processes, *journal.pids()}))


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("use", "job", "method", "name"),
    cases(
        [
            ("own_daemon_beside_pools", "finishes", "forkserver", "SIGTERM"),
            ("one_executor_worker", "finishes", "fork", "SIGTERM"),
            ("one_executor_worker", "cleans_up", "spawn", "SIGINT"),
        ],
        [["own_daemon", "one_executor_worker"], ["finishes", "finishes_and_exits"], METHODS, TASKS],
    ),
)
def test_other_workers_get_the_signal_once_and_are_awaited(start, journal, use, job, method, name):
    tree = start(getattr(users, use), getattr(users, job), method, name, jobs=1).stop()
    eventually(lambda: name in journal.lines())
    with pytest.raises(AssertionError):
        eventually(lambda: "finally" in journal.lines(), timeout=2 * SURVIVAL_TIME)
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events() == ["ready", "ready", name, "clean", "finally"]


@pytest.mark.parametrize(
    ("use", "method"),
    cases([("one_pool_worker", "fork")], [["one_pool_worker", "one_executor_worker"], METHODS]),
)
def test_the_program_of_a_worker_gets_the_signal_once_and_is_awaited(start, journal, use, method):
    job = partial(users.runs_script, CLEANS_UP)
    tree = start(getattr(users, use), job, method, "SIGTERM", jobs=1).stop()
    eventually(lambda: "signal" in journal.lines())
    journal.allow_end()
    assert tree.exit_reason() == "shutdown"
    assert journal.events() == ["ready", "ready", "signal", "clean", "finally"]


@pytest.mark.every_case
@pytest.mark.parametrize(
    ("use", "job"),
    [
        (users.pool_with_unrecorded_worker, users.busy),
        (users.pool_stopped_in_a_fork, users.idle),
        (users.manager_that_never_starts, users.busy),
    ],
)
def test_the_stop_may_come_while_a_worker_starts(start, journal, use, job):
    tree = start(use, job, "fork", "SIGTERM", jobs=1)
    assert tree.stop().exit_reason() == "shutdown"
    assert journal.events() == ["ready", "ready", "finally"]
