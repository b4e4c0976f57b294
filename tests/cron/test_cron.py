"""Cron on real ledgers: an SQLite file, and PostgreSQL."""
# ruff: noqa: F811 - fixtures

from contextlib import closing
from datetime import UTC, datetime

import pytest

from otpy import GenServer, Ok, Reply, StartError, cron, gen_server, process
from otpy.cron import Call, Cron
from otpy.cron._claims import Claim
from otpy.cron._database import instant
from otpy.cron._urls import open_database
from otpy.terms.errors import BadArgument
from otpy.testing import eventually
from tests.cron.running import (  # noqa: F401 - pytest finds them here
    RARELY,
    database,
    ended,
    next_slot,
    notify,
    start,
)

pytestmark = pytest.mark.usefixtures("node")


@pytest.mark.parametrize("ledger", ["postgres"], indirect=True)
def test_cron_20_the_clock_of_the_server_counts(ledger, monkeypatch):
    import time

    real = time.time
    monkeypatch.setattr(time, "time", lambda: real() + 30.0)
    with closing(open_database(ledger)) as database:
        ahead = database.now().timestamp() - real()
    assert -1.0 < ahead < 0.1


def test_a_ledger_that_is_down_delays_slots_and_ends_nothing(
    own_server, start_supervised, quiet_log
):
    postgres = own_server("postgres")
    postgres.kill()
    crontab = [("* * * * * *", notify(process.self_pid()), {"name": "job"})]
    started = start_supervised((cron.Cron, {"crontab": crontab, "ledger": postgres.url()}))
    postgres.start()
    next_slot()
    postgres.kill()
    postgres.start()
    after = datetime.now(UTC)
    eventually(lambda: next_slot().at > after)
    assert process.whereis("otpy_cron") == started


class Counter(GenServer):
    """A server that a job calls, or that is the job itself."""

    @classmethod
    def start_link(cls, arg):
        return gen_server.start_link(cls, arg)

    def init(self, arg):
        if isinstance(arg, cron.Slot):
            raise LookupError(arg.id)
        return Ok(arg)

    def handle_call(self, request, from_, state):
        process.send(state, ("ran", request))
        return Reply(None)


def test_cron_30_jobs_of_every_kind(start, start_supervised):
    me = process.self_pid()
    server = start_supervised((Counter, me))

    async def coroutine(slot):
        process.send(me, ("ran", slot.name))

    def plain():
        process.send(me, ("ran", "plain"))

    start(
        (RARELY, coroutine, {"name": "coroutine"}),
        (RARELY, plain, {"name": "plain"}),
        (RARELY, Call(server, "call"), {"name": "call"}),
        (RARELY, Counter, {"name": "server"}),
    )
    for name in ("coroutine", "plain", "call"):
        cron.run_now(name)
        assert next_slot() == name
        ended(name)
    id_ = cron.run_now("server")
    assert id_ in ended("server", "failed").reason


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"crontab": [("61 * * * *", print)]}, "entry 'builtins:print': minute '61'"),
        ({"crontab": [(RARELY, print, {"zone": "Berlin"})]}, "zone='Berlin'.*Europe/Berlin"),
        ({"crontab": [(RARELY, print, {"overlaps": 1})]}, "unknown option 'overlaps'.* overlap"),
        ({"crontab": [(RARELY, print, {"grace": 0})]}, "grace=0; expected seconds, at least 1"),
        ({"crontab": [(RARELY, print), (RARELY, print)]}, "two entries have the name"),
        ({"crontab": [(RARELY, lambda: None)]}, "has no name of its own"),
        ({"crontab": [(RARELY, "print")]}, "job 'print'; expected a function"),
        ({"crontab": [(RARELY, divmod)]}, "the job has 2 parameters; expected one for the slot"),
        ({"crontab": "* * * * *"}, "expected a list of"),
        ({"crontab": [cron.Entry(5, print)]}, "entry 5; expected a str such as"),
        ({"crontab": [("9" * 5000, print)]}, r"'9+'\.\.\. is longer than 1000 characters"),
        ({"crontab": [(RARELY, print, {"name": "\ud800"})]}, "name=.* expected a printable str"),
        ({"ledger": "oracle://me:secret@db/jobs"}, r"ledger='oracle://\.\.\.'; expected sqlite"),
        ({"ledger": "sqlite://jobs.db"}, "such as sqlite:///jobs.db"),
        ({"queues": {"reports": 0}}, "queues="),
        ({"claim_time": 0}, "claim_time=0; expected seconds"),
        ({"clain_time": 1}, "Cron got 'clain_time'"),
    ],
)
def test_cron_08_bad_input_is_refused_at_start(options, why):
    with pytest.raises(BadArgument, match=why):
        Cron.start_link({"crontab": [], "ledger": "sqlite:///cron.db", **options})


@pytest.mark.parametrize(
    ("request_", "why"),
    [
        (lambda: cron.pause(["job"]), r"no entry \['job'\]; expected one such as job"),
        (lambda: cron.reschedule("job", "* * * * * | UTC"), "has 7 fields"),
        (lambda: cron.reschedule("job", "@daily", "UTC | both"), "zone='UTC | both'"),
        (lambda: cron.next_runs("job", "all"), "count='all'; expected an int from 0 to 10000"),
        (lambda: cron.runs(most=10**30), "most=1000.*; expected an int from 0 to 1000000"),
    ],
)
def test_cron_08_a_bad_request_harms_only_its_caller(start, request_, why):
    start((RARELY, print, {"name": "job"}))
    with pytest.raises(BadArgument, match=why):
        request_()
    assert cron.entries() == {"job": RARELY}


def test_cron_04_a_machine_without_time_zones(monkeypatch):
    import zoneinfo

    def missing(name):
        raise zoneinfo.ZoneInfoNotFoundError(name)

    monkeypatch.setattr(zoneinfo, "ZoneInfo", missing)
    monkeypatch.setattr(zoneinfo, "available_timezones", set)
    crontab = [(RARELY, print, {"zone": "Europe/Berlin"})]
    with pytest.raises(BadArgument, match="install the package tzdata"):
        Cron.start_link({"crontab": crontab, "ledger": "sqlite:///cron.db"})


def test_a_ledger_that_can_never_be_used_is_refused_at_start(tmp_path, quiet_log):
    process.flag(trap_exit=True)
    (tmp_path / "text").write_text(
        "This is no database, although it is long enough for one.\n" * 99
    )
    for path, why in (("none/cron.db", "there is no folder"), ("text", "not a database")):
        with pytest.raises(StartError, match=why):
            Cron.start_link({"crontab": [], "ledger": f"sqlite:///{tmp_path}/{path}"})


def test_a_claim_names_its_slot():
    assert Claim("job", "2026-01-01T00:00:00Z", instant(0), 1).id == "job@2026-01-01T00:00:00Z"
    assert Claim("job", "ab12", None, 1).id == "job!ab12"
