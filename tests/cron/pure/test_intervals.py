"""Intervals and single runs."""

from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from otpy.cron._machines.expressions import BadExpression
from otpy.cron._machines.intervals import interval_expression, read_times
from otpy.cron._machines.slots import latest

START = datetime(2026, 3, 29, tzinfo=UTC)  # a day on which the clocks of Europe change
SECONDS = st.integers(-500, 5000).map(lambda count: START + timedelta(seconds=count))


@given(st.none() | st.integers(1, 4000), SECONDS, SECONDS, st.integers(1, 5))
def test_the_latest_slots_are_those_of_a_list(step, since, until, most):
    since, until = sorted((since, until))
    times = read_times(interval_expression(step and timedelta(seconds=step), START))
    listed = [START + timedelta(seconds=count) for count in range(0, 5001, step or 9999)]
    due = [at for at in listed if since < at <= until]
    found = latest(times, ZoneInfo("Europe/Berlin"), since, until, most)
    assert found == (due[-most:], len(due) > most)


def test_spellings_of_an_interval():
    assert read_times("@every 90m").times == read_times(" @EVERY 1h30m").times
    assert interval_expression(timedelta(days=1, seconds=61), None) == "@every 1d1m1s"
    assert read_times("@at 2026-01-31T09:00+01:00").explain() == "once at 2026-01-31T08:00:00Z"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("@every", "such as '@every 1h30m'"),
        ("@every 90 minutes", "such as '@every 1h30m'"),
        ("@every 1.5h", "such as 90s"),
        ("@every 0s", "from one second"),
        ("@every 999999999999d", "to 100 years"),
        ("@at noon", "such as 2026"),
        ("@at 2026-01-31T09:00", "no time zone"),
    ],
)
def test_a_bad_text_is_explained(text, why):
    with pytest.raises(BadExpression, match=why):
        read_times(text)
