"""A killed job whose code runs on still counts as running, for each ``Cron`` of the ledger."""

import asyncio
import threading

import pytest

from otpy import Node, Task, aio, cron, process, supervisor, task
from otpy.cron import Cron
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("node")
RARELY, EVERY_SECOND = "0 0 29 2 *", "* * * * * *"
PATIENCE = 30.0


class Driver:
    """A call that no kill can end. It counts how many ran at once."""

    def __init__(self):
        self.may_end = threading.Event()
        self.calls = 0
        self.inside = []
        self.most = 0

    def query(self):
        self.inside.append(True)
        self.most = max(self.most, len(self.inside))
        self.calls += 1
        self.may_end.wait()
        self.inside.pop()

    def jobs(self):
        """Return the ways in which a job may wait in the call, by name."""
        query = self.query

        async def to_thread():
            await asyncio.to_thread(query)

        async def blocking():
            await aio.blocking(query)

        class Export(Task):
            @classmethod
            def start_link(cls, slot):
                return task.start_link(query)

        return {
            "thread": query,
            "to_thread": to_thread,
            "aio.blocking": blocking,
            "returned coroutine": lambda: to_thread(),
            "await_coroutine": lambda: process.await_coroutine(to_thread()),
            "linked task": lambda: task.await_(task.async_(query), None),
            "class": Export,
        }


@pytest.fixture
def driver():
    made = Driver()
    yield made
    made.may_end.set()


@pytest.fixture
def options(tmp_path):
    """Return the options of a ``Cron`` with one entry. All share a ledger."""

    def of(expression, job, entry, **more):
        crontab = [(expression, job, {"name": "job", "backoff": 0, **entry})]
        return {"crontab": crontab, "ledger": f"sqlite:///{tmp_path}/cron.db", "poll": 0.05, **more}

    return of


@pytest.fixture
def on_two_nodes(start_supervised, driver):
    """Start ``Cron`` on the test's node and on another one; return the problems of both."""
    with Node("other@127.0.0.1", orphan_grace=0.1) as other:

        def tree(given):
            supervisor.start_link([(Cron, given)], strategy="one_for_one")
            process.sleep(float("inf"))

        def start(given):
            start_supervised((Cron, given))
            with other.attached():
                process.spawn(tree, given)

        start.other = other
        yield start
        driver.may_end.set()


def hanging(*nodes):
    """Wait for the report of code that runs on, which comes a second after the kill."""

    def reports():
        found = [one for node in nodes for one in node.problems.current()]
        return [one["text"] for one in found if one["kind"] == "cron_job_hanging"]

    return eventually(reports, PATIENCE)[0]


@pytest.mark.parametrize("shape", list(Driver().jobs()))
def test_the_next_attempt_waits_for_the_code_of_the_last(
    on_two_nodes, options, driver, node, shape
):
    entry = {"timeout": 0.5, "max_attempts": 9, "overlap": "allow"}
    on_two_nodes(options(RARELY, driver.jobs()[shape], entry))
    cron.run_now("job")
    assert "its code runs on" in hanging(node, on_two_nodes.other)
    assert (driver.calls, cron.last_run("job").state) == (1, "claimed")
    driver.may_end.set()
    eventually(lambda: cron.last_run("job").state == "done", PATIENCE)
    assert driver.most == 1
    assert "cron_job_hanging" not in {one["kind"] for one in node.problems.current()}


@pytest.mark.parametrize(
    "entry",
    [
        {"overlap": "skip", "timeout": 0.5},
        {"overlap": "queue", "timeout": 0.5},
        {"overlap": "replace"},
    ],
    ids=lambda entry: entry["overlap"],
)
def test_later_slots_do_not_begin_beside_it(on_two_nodes, options, driver, entry):
    on_two_nodes(options(EVERY_SECOND, driver.query, entry))
    eventually(lambda: [row.state for row in cron.runs()].count("skipped") >= 2, PATIENCE)
    assert driver.calls == 1
    driver.may_end.set()
    eventually(lambda: driver.calls > 1, PATIENCE)
    assert driver.most == 1


def test_it_keeps_its_place_in_the_queue(start_supervised, options, driver, node):
    entry = {"overlap": "allow", "timeout": 0.5}
    start_supervised((Cron, options(RARELY, driver.query, entry, queues={"default": 1})))
    cron.run_now("job"), cron.run_now("job")
    assert "keeps its place in the queue" in hanging(node)
    assert sorted(row.state for row in cron.runs()) == ["failed", "waiting"]
    driver.may_end.set()
    eventually(lambda: driver.calls == 2, PATIENCE)


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_a_restarted_cron_waits_for_what_its_predecessor_has_left(
    start_supervised, stop_supervised, options, driver, node, how, caplog
):
    given = options(RARELY, driver.query, {"promise": "at_least_once"}, claim_time=1, shutdown=1.5)
    pid = start_supervised((Cron, given))
    cron.run_now("job")
    eventually(lambda: driver.calls, PATIENCE)
    if how == "kill":
        process.exit(pid, "kill")
    else:
        stop_supervised(("cron", "otpy_cron"))
        assert "When its claim has lapsed, another node may run the job beside it" in caplog.text
        start_supervised((Cron, given))
    assert "waits, because the code of job!" in hanging(node)
    driver.may_end.set()
    eventually(lambda: cron.last_run("job").state == "done", PATIENCE)
    assert (driver.calls, driver.most) == (2, 1)


def test_a_new_slot_waits_for_the_code_that_a_killed_cron_has_left(
    start_supervised, options, driver, node
):
    pid = start_supervised((Cron, options(RARELY, driver.query, {}, claim_time=1)))
    cron.run_now("job")
    eventually(lambda: driver.calls, PATIENCE)
    cron.run_now("job")
    process.exit(pid, "kill")
    assert "waits, because the code of job!" in hanging(node)
    driver.may_end.set()
    eventually(lambda: driver.calls == 2, PATIENCE)
    assert driver.most == 1


@pytest.mark.linux
def test_a_job_that_computes_past_its_timeout_is_interrupted(options):
    def spin():
        while True:
            pass

    with Node("brief@127.0.0.1", orphan_grace=0.1) as brief, brief.attached():
        given = options(RARELY, spin, {"timeout": 0.1})
        supervisor.start_link([(Cron, given)], strategy="one_for_one")
        cron.run_now("job")
        eventually(lambda: cron.last_run("job").state == "failed", PATIENCE)


def test_without_wait_for_killed_the_next_attempt_and_slot_run_beside_the_code(
    driver, options, start_supervised, quiet_log
):
    entry, more = {"timeout": 0.5, "max_attempts": 2}, {"queues": {"default": 1}}
    start_supervised((Cron, options(RARELY, driver.query, entry, wait_for_killed=False, **more)))
    for _ in range(2):
        cron.run_now("job")
    eventually(lambda: [row.state for row in cron.runs()] == ["failed"] * 2, PATIENCE)
    assert driver.most > 1
