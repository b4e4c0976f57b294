"""What each promise holds when workers get ``kill -9`` at any moment.

``OTPY_CRON_KILLS=200`` makes the tests longer.
"""

import itertools
import os
import subprocess
import sys
from collections import Counter
from contextlib import closing
from datetime import timedelta

import pytest

from otpy.cron._ledger import Ledger
from otpy.cron._urls import open_database
from tests.cron.workers import EFFECTS_TABLE, ENTRIES

pytestmark = pytest.mark.search

KILLS = int(os.environ.get("OTPY_CRON_KILLS", "3"))


@pytest.fixture
def figures(ledger, tmp_path, record_property, capsys):
    """Run a crontab among kills; return the rows of the ledger and the effects of each slot."""

    def run(promise):
        effects = tmp_path / "effects"
        with closing(open_database(ledger)) as database:
            database.open()
            with database.transaction() as made:
                made.change(EFFECTS_TABLE)
        command = [sys.executable, "-m", "tests.cron.workers", ledger, effects, promise]
        subprocess.run([*command, str(KILLS)], check=True, timeout=max(280, 120 + KILLS))
        with closing(open_database(ledger)) as database:
            rows = Ledger(database).rows(most=1_000_000)
            with database.transaction() as made:
                found = [slot for (slot,) in made.rows("SELECT slot FROM effect")]
        found += effects.read_text().split()
        counts = Counter(found)
        states = Counter(row.state for row in rows)
        lost = sum(row.id not in counts for row in rows)
        doubled = sum(count > 1 for count in counts.values())
        with capsys.disabled():
            if "OTPY_CRON_KILLS" in os.environ:
                print(
                    f"\n{ledger.partition(':')[0]}, {promise}: {KILLS} kills, {len(rows)} slots, "
                    f"{doubled} doubled, {lost} without effect, {dict(states)}"
                )
        check_no_gap(rows)
        return rows, counts

    return run


def check_no_gap(rows):
    """Every second has its slot of every entry."""
    for number in range(ENTRIES):
        times = sorted(row.at for row in rows if row.name == f"job{number}")
        assert len(times) > 1
        steps = {b - a for a, b in itertools.pairwise(times)}
        assert steps == {timedelta(seconds=1)}


def test_cron_14_at_most_once_doubles_nothing(figures):
    rows, effects = figures("at_most_once")
    assert max(effects.values()) == 1
    interrupted = {row.id for row in rows if row.state == "interrupted"}
    assert {row.id for row in rows} - set(effects) <= interrupted
    assert {row.attempt for row in rows} == {1}


def test_cron_15_at_least_once_loses_nothing(figures):
    rows, effects = figures("at_least_once")
    assert {row.id for row in rows} == set(effects)
    assert {row.state for row in rows} == {"done"}
    assert all(row.attempt > 1 for row in rows if effects[row.id] > 1)


@pytest.mark.parametrize(
    "ledger", [pytest.param("sqlite", marks=pytest.mark.always), "postgres"], indirect=True
)
def test_cron_16_an_effect_in_the_transaction_happens_exactly_once(figures):
    rows, effects = figures("exactly_once")
    assert effects == Counter(row.id for row in rows)
    assert {row.state for row in rows} == {"done"}
