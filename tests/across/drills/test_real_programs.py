"""Nothing outlives its term behind sudo or cron, and a deploy loses no job of cron or huey."""

import os
import re
import signal

import pytest

from tests.across.drills.real_programs import BehindCron, BehindSudo, Direct, InCrowdedTree
from tests.devtools.benchmarks.one_copy import (
    URLS,
    Series,
    Tool,
    copies,
    details,
    measure,
    otpy_on,
    trial,
)
from tests.helpers.programs import PYTHON
from tests.tools.running import LEAD

pytestmark = [pytest.mark.linux, pytest.mark.every_case]
SHORT_TTL = "3"  # seconds
DEFAULT_TTL = "5"
each_fault = pytest.mark.parametrize(
    "fault", ["`kill -9`", "freeze", "cut connection"], ids=["kill", "freeze", "cut"]
)


@pytest.fixture
def ports(database_servers):
    return {"postgres": database_servers("postgres").port}


@pytest.fixture(params=[1, pytest.param(10, marks=pytest.mark.long)], ids=["short", "long"])
def rounds(request):
    return request.param


@pytest.fixture
def ttl(rounds):
    return SHORT_TTL if rounds == 1 else DEFAULT_TTL


def check(series, ports, kind):
    outcomes = measure(series, ports, kind)
    report = details(series, outcomes)
    print(report)
    assert all(one.takeover is not None for one in outcomes), report
    assert not any(one.overlaps for one in outcomes), report
    if series.fault == "deploy":
        assert not any(one.is_job_lost for one in outcomes), report


@each_fault
def test_a_worker_behind_sudo_ends_before_its_successor_begins(ports, fault, rounds, ttl):
    tool = otpy_on("postgres", options=["--ttl", ttl])
    check(Series(tool, "obeys SIGTERM", fault, rounds), ports, BehindSudo)


@pytest.mark.parametrize("fault", ["deploy", "`kill -9`"], ids=["deploy", "kill"])
def test_the_log_names_a_worker_behind_sudo_that_otpy_cannot_end(ports, fault):
    tool = otpy_on("postgres", options=["--ttl", SHORT_TTL, "--shutdown", "2"])
    with copies(Series(tool, "ignores SIGTERM", fault), ports, BehindSudo) as start:
        old = start()
        old.await_next_job()
        assert trial(old, start(), fault, 0).overlaps
        report = re.compile(rf"could not end .*\b{old.program()}\b")
        old.terminal.satisfies(report.search)
        os.kill(old.program(), signal.SIGKILL)  # it keeps the output open
        old.terminal.wait()
        assert "killed" not in old.terminal.text


@each_fault
def test_a_job_of_cron_ends_with_its_term_beside_other_children(ports, fault, rounds, ttl):
    words = [PYTHON, "-m", "otpy", "run", "tests.across.drills.crowded_tree:children"]
    variables = {"OTPY_ELECTION": URLS["postgres"], "ELECTION": "{name}", "TTL": ttl}
    tool = Tool("`otpy run`", "postgres", words, variables)
    check(Series(tool, "ignores SIGTERM", fault, rounds), ports, InCrowdedTree)


def test_a_deploy_lets_a_job_of_cron_clean_up(ports, rounds):
    tool = otpy_on("postgres")
    tool.words.extend(["cron", "-f"])
    check(Series(tool, "handles SIGTERM", "deploy", rounds), ports, BehindCron)


def test_a_deploy_with_sigint_lets_huey_finish_its_job(ports, rounds):
    pytest.importorskip("huey")
    tool = otpy_on("postgres", LEAD, ["--stop-signal", "INT"])
    check(Series(tool, "huey", "deploy", rounds), ports, Direct)
