"""The nightly job of ``docs/cron.md`` does what the page says, on nodes that share only a URL."""

import os
import re
import signal
from contextlib import ExitStack

import psycopg
import pytest

from otpy import cron
from tests.across.docs.terminal import OtpyRun, run_python
from tests.helpers.paths import DOCS
from tests.helpers.programs import COOKIE
from tests.helpers.waiting import until

PAGE = (DOCS / "cron.md").read_text()
# Only on leap days, so that a test at three o'clock sees no planned run.
NIGHTLY = re.findall(r"(?s)# nightly.py\n(.*?)```", PAGE)[0].replace("0 3 * * *", "0 3 29 2 *")
SENDING = "sending the report"


@pytest.fixture
def env(own_cluster, postgres_url):
    return own_cluster | {"DATABASE_URL": postgres_url}


@pytest.fixture
def start(tmp_path, env, postgres_url):
    """``start(name)`` runs ``nightly.py``."""
    env |= {"OTPY_CLUSTER": postgres_url, "OTPY_HOST": "127.0.0.1", "OTPY_COOKIE": COOKIE}
    with ExitStack() as started:

        def start_host(name):
            terminal = OtpyRun(tmp_path, "nightly:children", name, env)
            started.enter_context(terminal)
            terminal.prints("runs nightly:children")
            return terminal

        yield start_host


def test_one_of_two_hosts_sends_the_report(start, tmp_path, env):
    (tmp_path / "nightly.py").write_text(NIGHTLY)
    hosts = [start("a"), start("b")]
    run, show, *_ = re.findall(r"(?m)^otpy (cron .*?) +#", PAGE)
    for line in (run, show):
        run_python("-m", "otpy.tools.cli", *line.split(), env=env)
    for host in hosts:
        host.close()
        host.wait()  # for the rest of its output
    assert sum(host.text.count(SENDING) for host in hosts) == 1


def test_a_report_whose_node_is_killed_is_logged_and_not_repeated(start, tmp_path, postgres_url):
    endless = NIGHTLY.replace("flush=True)", "flush=True); threading.Event().wait()")
    impatient = endless.replace('"crontab"', '"claim_time": 2, "crontab"')
    (tmp_path / "nightly.py").write_text(f"import threading\n{impatient}")
    a = start("a")
    cron.run_now("report", ledger=postgres_url)
    a.prints(SENDING)
    b = start("b")
    a.close()
    b.prints(re.findall(r'an error that ends with "(.*?)"', " ".join(PAGE.split()))[0])
    until(lambda: cron.last_run("report", ledger=postgres_url).state == "interrupted")
    assert SENDING not in b.text


# The first node freezes between the job's read and its write, and says how that job has ended.
FREEZE = """
import signal, threading
from sqlalchemy import event
from models import Base

def bill_and_tell():
    try:
        bill()
    except Exception as error:
        print("the job ended with", type(error).__name__, flush=True)
    else:
        print("the job ended with a commit", flush=True)

def freeze(*_):
    print("freezing", flush=True)
    signal.pthread_kill(threading.get_ident(), signal.SIGSTOP)

if "FREEZES" in os.environ:
    Base.metadata.create_all(engine)
    event.listen(Session, "before_flush", freeze, once=True)

options = {"claim_time": 2, """


def test_a_frozen_job_commits_nothing_to_postgres(tmp_path, env, postgres_url):
    models = re.search(r"(?s)# models.py\n(.*?)```", (DOCS / "one-job.md").read_text())[1]
    (tmp_path / "models.py").write_text(models)
    page = (DOCS / "cron-writes.md").read_text()
    program = re.search(r"(?s)# fenced.py\n(.*?)```", page)[1].replace("options = {", FREEZE)
    program = program.replace('"0 * * * *", bill', '"0 3 29 2 *", bill_and_tell')
    (tmp_path / "fenced.py").write_text(program)
    env["DATABASE_URL"] = postgres_url.replace("postgresql", "postgresql+psycopg")

    with ExitStack() as started:
        database = started.enter_context(psycopg.connect(postgres_url, autocommit=True))
        a = started.enter_context(OtpyRun(tmp_path, "fenced:children", "a", env | {"FREEZES": "1"}))
        a.prints("runs fenced:children")
        database.execute("INSERT INTO orders (billed) VALUES (false)")
        until(lambda: cron.get("billing", ledger=postgres_url))
        cron.run_now("billing", ledger=postgres_url)
        a.prints("freezing")
        try:
            env["OTPY_COOKIE"] = "b" * 32  # so that this node does not wait for the frozen one
            b = started.enter_context(OtpyRun(tmp_path, "fenced:children", "b", env))
            until(lambda: cron.last_run("billing", ledger=postgres_url).state == "interrupted")
            cron.run_now("billing", ledger=postgres_url)
            b.prints("the job ended with a commit")
        finally:
            os.kill(int(re.search(r"as process (\d+)", a.text)[1]), signal.SIGCONT)
        a.prints("the job ended with LeaseLost")
        assert [number for (number,) in database.execute("SELECT number FROM invoices")] == [1]
