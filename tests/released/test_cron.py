"""A node of the latest release and a current one on one ledger of cron."""

import os
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from otpy import cron
from otpy.cron import Cron
from otpy.testing import eventually
from tests.cron.ledgers import ledger, postgres  # noqa: F401 - fixtures
from tests.released.members import home_of
from tests.released.released import SECOND

RARELY, DAILY = "0 0 29 2 *", "0 9 * * *"
PROGRAM = f"""
import sys
from otpy import cron, supervisor

def job(slot):
    with open(sys.argv[2], "a") as effects:
        effects.write(slot.id + "\\n")

times = {{"tick": "* * * * * *", "boot": "@reboot", "report": "{RARELY}"}}
crontab = [(expression, job, {{"name": name}}) for name, expression in times.items()]
options = {{"crontab": crontab, "ledger": sys.argv[1], "poll": 0.1, "claim_time": 6.0}}
supervisor.start_link([(cron.Cron, options)], strategy="one_for_one")
for line in sys.stdin:
    print(cron.entries()["report"], flush=True)
"""


@contextmanager
def released_node(home, *arguments):
    """Run the release; yield a function that returns the expression by which its report runs."""
    environment = {**os.environ, "PYTHONPATH": str(home), "PYTHONSAFEPATH": "1"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    command = [sys.executable, "-c", PROGRAM, *arguments]
    with subprocess.Popen(command, env=environment, **pipes) as program:

        def expression():
            print(file=program.stdin, flush=True)
            return program.stdout.readline().strip()

        try:
            yield expression
        finally:
            program.kill()


@pytest.mark.usefixtures("node")
def test_a_canary_doubles_no_slot_and_leaves_no_schedule_behind(
    ledger,  # noqa: F811
    tmp_path,
    tmp_path_factory,
    start_supervised,
    stop_supervised,
):
    effects = tmp_path / "effects"
    effects.touch()

    def job(slot):
        with effects.open("a") as file:
            file.write(f"{slot.id}\n")

    def slots():
        return Counter(effects.read_text().splitlines())

    times = {"tick": "* * * * * *", "boot": "@reboot", "report": DAILY}
    crontab = [(expression, job, {"name": name}) for name, expression in times.items()]
    with released_node(home_of(SECOND, tmp_path_factory), ledger, effects) as expression:
        assert expression() == RARELY
        eventually(lambda: "boot!start 1" in slots())
        start_supervised((Cron, {"crontab": crontab, "ledger": ledger}), id="canary")
        eventually(lambda: expression() == DAILY)
        requested = [cron.run_now("report") for _ in range(5)]
        eventually(lambda: slots().keys() >= {*requested} and slots().total() >= 11)
        stop_supervised("canary")
        eventually(lambda: expression() == RARELY)
    assert set(slots().values()) == {1}
    assert [slot for slot in slots() if slot.startswith("boot")] == ["boot!start 1"]


@pytest.mark.usefixtures("node")
def test_stored_entries_run_beside_a_release_and_outlast_a_roll_back(
    ledger,  # noqa: F811
    tmp_path,
    tmp_path_factory,
    start_supervised,
    stop_supervised,
):
    effects, runs = tmp_path / "effects", []
    effects.touch()
    options = {"jobs": {"note": lambda text: runs.append(text)}, "ledger": ledger, "poll": 0.1}

    def ticks():
        return effects.read_text().count("tick@")

    cron.add("before", "note", at=datetime.now(UTC), args=["before"], ledger=ledger)
    with released_node(home_of(SECOND, tmp_path_factory), ledger, effects) as expression:
        assert expression() == RARELY
        start_supervised((Cron, options), id="canary")
        eventually(lambda: runs == ["before"])
        stop_supervised("canary")
        cron.add("meanwhile", "note", at=datetime.now(UTC), args=["meanwhile"], ledger=ledger)
        cron.run_now("before", ledger=ledger)
        seen = ticks()
        eventually(lambda: ticks() >= seen + 2)
        assert cron.get("meanwhile", ledger=ledger).health == "no job"
        start_supervised((Cron, options), id="again")
        eventually(lambda: sorted(runs) == ["before", "before", "meanwhile"])
        assert expression() == RARELY
