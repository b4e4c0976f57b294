"""What ``cron.add`` and the option ``jobs`` accept, and what they say about the rest."""

import enum
import json
import os
import subprocess
import sys
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import wraps
from queue import Queue
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from otpy import cron, process
from otpy._distribution import codec
from otpy.cron import Call, Cron, Entry, MemoryLedger
from otpy.cron._arguments import bind, decode, encode
from otpy.cron._definition import Definition
from otpy.cron._entry import read_crontab, read_jobs
from otpy.terms.errors import BadArgument
from otpy.testing import assert_receive

LATER = datetime(2100, 1, 1, tzinfo=UTC)
CYCLE = []
CYCLE.append(CYCLE)


class Color(enum.StrEnum):
    RED = "red"


def remind(user_id, text=""):
    pass


def test_arguments_come_back_as_they_were():
    repeated_hour = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
    value = [
        *(None, True, 2**70, 0.1, float("inf"), "\0\ud800", b"\xff", Decimal("1.10"), UUID(int=7)),
        *(repeated_hour, LATER, datetime(2026, 1, 1), date(2026, 1, 1), timedelta(-1, 2, 3)),
        time(9, tzinfo=timezone(timedelta(hours=2))),
        {1: (2, {3}), "date": {"dict": frozenset()}, (4,): []},
    ]
    assert repr(decode(json.loads(json.dumps(encode(value, "args"))))) == repr(value)


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (lambda slot, a: 0, (["slot", 1], {})),
        (lambda a, slot: 0, ([1, "slot"], {})),
        (lambda a, b=0, slot=None: 0, ([1], {"slot": "slot"})),
        (lambda a, *, slot: 0, ([1], {"slot": "slot"})),
        (lambda a: 0, ([1], {})),
    ],
)
def test_only_a_parameter_named_slot_gets_the_slot(job, expected):
    assert bind(job, [1], {}, "slot") == expected


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (
            {"args": [{"user": [object()]}]},
            r"args\[0\]\['user'\]\[0\] cannot be stored.*Pass an id",
        ),
        ({"args": [Color.RED]}, "a member of Color. Pass its .value"),
        ({"kwargs": {"user_id": remind}}, r"kwargs\['user_id'\] cannot be stored"),
        ({"args": [CYCLE]}, "contains itself"),
        ({"args": [10**5000]}, "too many digits"),
        ({"args": ["x" * 100_000]}, "at most 64,000; keep the data elsewhere"),
        ({"args": "42"}, "expected a list"),
        ({"args": [1], "kwargs": {1: 2}}, "names as keys"),
        ({"args": []}, r"do not fit the job's parameters \(user_id, text\)"),
        ({"at": datetime(2100, 1, 1)}, "has no time zone"),
        ({"at": LATER.date()}, "expected a datetime"),
        ({"at": datetime.min.replace(tzinfo=UTC)}, "expected one from 1971"),
        ({"at": None}, "either a cron expression, or every= or at="),
        ({"expression": "@daily"}, "either a cron expression, or every= or at="),
        ({"at": None, "expression": "@reboot"}, "belongs in a crontab"),
        ({"at": None, "expression": "61 * * * *"}, "minute"),
        ({"every": timedelta(0)}, "expected whole seconds"),
        ({"every": 1.5}, "expected whole seconds"),
        ({"every": float("inf")}, "expected a timedelta"),
        ({"zone": "Berlin"}, "Europe/Berlin"),
        ({"max_attempt": 2}, "expected max_attempts"),
        ({"queue": "mail"}, "give it where the job is declared"),
        ({"backoff": lambda attempt: 1.0}, "give it where the job is declared"),
        ({"job": lambda user_id: None}, "give the name under which it is declared"),
        ({"job": Call("server", "request")}, "declare a function"),
        ({"job": Queue().put}, "give the name under which it is declared"),
        ({"job": ""}, "expected a printable str"),
        ({"name": "a@b"}, "without @"),
        ({"name": 42}, "expected a printable str"),
        ({"ledger": "mongodb://db"}, "expected sqlite"),
        ({"ledger": 42}, "expected sqlite"),
    ],
)
def test_a_bad_entry_is_refused_with_its_cause(node, given, why):
    good = {"name": "one", "job": remind, "at": LATER, "args": [1], "ledger": MemoryLedger()}
    with pytest.raises(BadArgument, match=why):
        cron.add(**good | given)


def test_many_entries_are_checked_before_any_is_stored(node):
    ledger = MemoryLedger()
    entries = [{"name": str(n), "job": "job", "at": LATER, "args": [n]} for n in range(1000)]
    with pytest.raises(BadArgument, match="entry 'bad'"):
        cron.add_many([*entries, {"name": "bad", "job": "job"}], ledger=ledger)
    assert cron.find(ledger=ledger) == []
    cron.add_many(entries, ledger=ledger)
    assert len(cron.find(most=1000, ledger=ledger)) == 1000


@pytest.mark.parametrize(
    ("jobs", "why"),
    [
        (remind, "expected a list of functions"),
        (["shop:remind"], "not its name"),
        ([lambda: None], "has no name of its own"),
        ([Queue().put], "has no name of its own"),
        ([remind, remind], "two jobs have the name"),
        ([(remind, {"zone": "UTC"})], "give it to cron.add"),
        ([(remind, {"overlap": "no"})], "expected 'skip'"),
        ([("@daily", remind)], r"expected a function or \(function, options\)"),
    ],
)
def test_a_bad_declaration_is_refused(jobs, why):
    with pytest.raises(BadArgument, match=why):
        read_jobs(jobs)


def test_a_bad_interval_of_a_crontab_is_refused():
    with pytest.raises(BadArgument, match="expected whole seconds"):
        read_crontab([(timedelta(milliseconds=10), print)])
    with pytest.raises(BadArgument, match="an interval comes first"):
        read_crontab([("@daily", print, {"every": timedelta(hours=1)})])
    with pytest.raises(BadArgument, match="an expression and every="):
        Entry("@daily", print, every=timedelta(hours=1))


async def notify(name):
    process.send(name, "ran")


def test_a_function_finds_its_declaration_under_another_name(node, start_supervised):
    process.register(process.self_pid(), "test")
    start_supervised((Cron, {"jobs": {"short": notify}, "ledger": MemoryLedger()}))
    cron.add("once", notify, at=datetime.now(UTC) - timedelta(seconds=1), args=["test"])
    assert_receive("ran", timeout=30.0)


FORKING = """
import os, sys
from otpy import cron

cron.add("parent", "job", "@daily", ledger=sys.argv[1])
if (pid := os.fork()) == 0:
    cron.add("child", "job", "@daily", ledger=sys.argv[1])
    sys.exit()
assert os.waitpid(pid, 0)[1] == 0
print(*(one.name for one in cron.find(ledger=sys.argv[1])))
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork")
def test_a_web_server_may_fork_after_it_has_used_the_ledger(ledger):
    command = [sys.executable, "-W", "ignore", "-c", FORKING, ledger]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.stdout, done.stderr) == ("child parent\n", "")


@pytest.mark.parametrize("write", [codec.encode, codec.encode_released])
def test_an_entry_with_an_interval_travels(write):
    entry = Entry(job=remind, every=timedelta(minutes=90), queue="mail")
    assert codec.decode(write(entry)) == entry == Entry("@every 1h30m", remind, queue="mail")


def test_a_decorator_may_supply_arguments_of_a_job():
    @wraps(remind)
    def remind_admin(**options):
        remind(0, **options)

    assert bind(remind_admin, [], {"text": "hi"}, "slot") == ([], {"text": "hi"})


@pytest.mark.parametrize("text", ["null", "7", "[]", "{}"])
def test_a_row_with_json_that_is_no_entry_is_called_damaged(text):
    with pytest.raises(BadArgument, match="its row in the ledger is damaged"):
        Definition.read(text)
