"""The limits of the options of ``Cron`` and of its entries."""

import pytest

from otpy.cron import Cron
from otpy.cron._entry import read_crontab
from otpy.terms.errors import BadArgument
from tests.cron.virtual import DAY

YEAR = 365 * DAY


@pytest.mark.parametrize(
    ("option", "good", "bad"),
    [
        ("name", ["x" * 199], ["x" * 200, "a!b", "a\n", 1]),
        ("grace", [1, YEAR], [0.9, YEAR + 1, None]),
        ("jitter", [0, YEAR], [-1, YEAR + 1, "1"]),
        ("max_attempts", [1], [0, 1.5]),
        ("backoff", [0, abs], [-1, None]),
        ("timeout", [None, 0.5], [-1, "1"]),
        ("queue", ["mail"], ["", 1]),
        ("isolated", [False], ["no"]),
        ("max_memory", [None], [0]),
    ],
)
def test_an_entry_takes_each_option_up_to_its_limits(option, good, bad):
    for value in good:
        (planned,) = read_crontab([("@daily", print, {option: value})]).values()
        assert getattr(planned.entry, option) == value
    for value in bad:
        with pytest.raises(BadArgument, match=f"{option}="):
            read_crontab([("@daily", print, {option: value})])


@pytest.mark.parametrize("entry", [("@daily",), ("@daily", print, 1), ("@daily", print, {}, 1), 1])
def test_an_entry_of_another_shape_is_refused(entry):
    with pytest.raises(BadArgument, match=r"expected (a dict|\(expression, job\))"):
        read_crontab([entry])


@pytest.mark.parametrize(
    ("option", "good", "bad"),
    [
        ("poll", [0.5, YEAR], [0, YEAR + 1, "1"]),
        ("keep", [0], [-1, None]),
        ("shutdown", [0], [-1]),
        ("wait_for_killed", [False], [0]),
        ("queues", [{}, {"mail": 1}], [["mail"], {"mail": 1.5}]),
    ],
)
def test_cron_takes_each_option_up_to_its_limits(option, good, bad):
    for value in good:
        Cron.child_spec({"jobs": [], option: value})
    for value in bad:
        with pytest.raises(BadArgument, match=f"{option}="):
            Cron.child_spec({"jobs": [], option: value})
