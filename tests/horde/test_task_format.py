"""Rows with saved tasks and receipts open in every later version, and damaged ones are refused."""

from contextlib import suppress
from random import Random

import pytest

from otpy import StartError
from otpy._distribution.codec import DecodeError
from otpy.horde._storage.row_body import unpacked
from otpy.horde._tasks.traces import LINK
from tests.helpers.paths import FORMATS
from tests.horde.key_shop import A
from tests.horde.stored_shop import sql
from tests.horde.workers import Worker
from tests.horde.workers import workshop as workshop

SAMPLE = FORMATS / "otpy-saved-tasks-1.sql"


@pytest.fixture
def s(workshop):
    made = workshop(hosts="a")
    sql(made, SAMPLE.read_text())
    return made


def test_the_tasks_and_receipts_of_format_1_go_on(s):
    assert [s.once(f"id {n}", Worker.note(n), key="ids") for n in (0, 16)] == [1, 17]
    assert s.after(60) == [("reply", "int"), "paid", "timer", "alarm"]
    assert s.saved("bob") is None  # it had handled its request before it was deleted


def test_the_last_fields_of_a_task_keep_their_meaning(workshop):
    s = workshop(hosts="a")
    sql(s, SAMPLE.with_name("otpy-saved-tasks-1-traces.sql").read_text())
    header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    assert [(task.frames, task.is_unhandled, task.trace) for task in s.tasks()] == [
        ('File "tests/horde/workers.py", line 33, in work', False, None),
        (None, False, LINK + header),
        (None, False, header),
        (None, True, None),
    ]
    s.sim.jump_clock(5000)
    assert s.after(30) == ["reminder"]
    assert s.saved("bob") == ["first", "second"]


def test_a_damaged_row_is_refused(s):
    ((column,),) = sql(s, "SELECT state FROM otpy_keys WHERE key_text = 'ann'")
    random = Random(1)
    for _ in range(2000):
        damaged = bytearray(column)
        damaged[random.randrange(len(column))] = random.randrange(256)
        with suppress(DecodeError):
            unpacked(bytes(damaged), None)
    sql(s, "UPDATE otpy_keys SET state = substr(state, 1, 99) WHERE key_text = 'ann'")
    with pytest.raises(StartError, match="saved tasks are damaged"):
        s.call(A, Worker.notes())
