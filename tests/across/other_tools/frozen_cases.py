"""Tests that freeze the time. ``test_freezegun.py`` runs them, in several orders of imports.

They need an OS process of their own, because the order of imports matters.
"""

import asyncio
import datetime as dt
import sqlite3
from contextlib import closing
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from freezegun import freeze_time

from otpy import (
    CallTimeout,
    Leader,
    NotHandled,
    ReceiveTimeout,
    StoreError,
    aio,
    asgi,
    cron,
    election,
    gen_server,
    horde,
    process,
    ra,
    self_pid,
    task,
)
from otpy._distribution import codec
from otpy._distribution.codec._copying import copied
from otpy.cron import _arguments as arguments
from otpy.horde._api import frozen_dates
from otpy.ra._immutable import is_immutable
from otpy.testing import Simulation, assert_receive, eventually, refute_receive
from otpy.testing import aio as testing_aio
from tests.across.other_tools import frozen_shop as shop
from tests.across.other_tools.frozen_shop import Order, now
from tests.runtime.clocks import ManualClock

PAST, FUTURE = "2020-01-01", "2140-01-01"
BERLIN = ZoneInfo("Europe/Berlin")
HOUR = dt.timedelta(hours=1)
in_both_directions = pytest.mark.parametrize("day", [PAST, FUTURE])
for_alarms_and_tasks = pytest.mark.parametrize("event", ["alarm", "timer", "task"])


def dates():
    return [
        dt.date(2020, 2, 29),
        dt.datetime(2020, 1, 1, 12, 30, 15, 999),
        dt.datetime(2020, 1, 1, tzinfo=dt.UTC),
        dt.datetime(2020, 10, 25, 2, 30, tzinfo=BERLIN, fold=1),
        dt.datetime(2020, 1, 1, tzinfo=dt.UTC).astimezone(),
    ]


def dates_of_a_freeze():
    with freeze_time(PAST):
        made = dates()
    assert {type(one).__module__ for one in made} == {"freezegun.api"}
    return made


def texts(values):
    return [shop.text_of(value) for value in values]


@pytest.fixture
def start_shop(start_supervised, tmp_path):
    def start(**options):
        store = f"sqlite:///{tmp_path}/shop.db"
        start_supervised(horde.child_spec(name="shop", store=store, **options))

    return start


def ask(request, key="A", cls=Order):
    return horde.call("shop", (cls, key), request, 30)


def events(key="A"):
    return ask(Order.state(), key).events


def plan(event, when, key="A"):
    ask(getattr(Order, f"set_{event}")(when), key)


def let_other_work_come():
    """Wait until an alarm with a delay has come, which takes as long as several looks at dates."""
    count = len(events("witness"))
    plan("alarm", 0.3, "witness")
    eventually(lambda: len(events("witness")) > count)


# Dates as values.


@pytest.mark.parametrize(
    "form",
    [
        codec.encode,
        codec.encode_stored,
        codec.common_fingerprint,
        lambda values: codec.common_fingerprint(values * 20),  # long lists are hashed by columns
        lambda values: arguments.encode(values, "args"),
    ],
)
def test_a_date_has_the_same_form_inside_and_outside_a_freeze(form):
    real, frozen = dates(), dates_of_a_freeze()
    expected = form(real)
    assert form(frozen) == expected
    with freeze_time(PAST):
        assert [form(real), form(frozen)] == [expected, expected]


def test_a_decoded_date_works_after_the_freeze():
    with freeze_time(PAST):
        sent = codec.decode(codec.encode(dates()))
        stored = arguments.decode(arguments.encode(dates(), "args"))
    assert texts(sent) == texts(stored) == texts(dates())


def test_a_value_with_a_frozen_date_is_copied():
    value = {"dates": dates_of_a_freeze()}
    assert copied(value, __name__)["dates"] is not value["dates"]


def test_raft_knows_that_a_date_cannot_change():
    assert is_immutable((*dates(), *dates_of_a_freeze()))


def test_a_durable_server_saves_dates(start_shop, stop_supervised):
    start_shop()
    real = dates()
    with freeze_time(PAST):
        ask(Order.keep([*real, *dates()]))
    ask(Order.keep(real), "B")
    stop_supervised("shop")
    start_shop()
    assert texts(ask(Order.state()).value) == texts(real * 2)
    assert texts(ask(Order.state(), "B").value) == texts(real)


def test_a_row_takes_a_frozen_date(start_shop, tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.execute("CREATE TABLE payments (id TEXT PRIMARY KEY, day TEXT)")
        start_shop()
        with freeze_time(PAST):
            ask(Order.keep(dt.date.today().toordinal()), cls=shop.Payment)
        assert database.execute("SELECT day FROM payments").fetchall() == [(PAST,)]


def test_an_isolated_task_gets_ordinary_dates(node):
    real = dates()
    with freeze_time(PAST):
        found = task.await_(task.async_(shop.described, real + dates(), isolated=True), 60)
        returned = task.await_(task.async_(shop.echo, real, isolated=True), 60)
    assert found == (texts(real * 2), False)
    assert returned == real


def test_another_node_gets_ordinary_dates(cluster):
    with freeze_time(PAST):
        nodes = cluster(1, modules=[shop])
        found = nodes.call("a", shop.described, dates())
    assert found == (texts(dates()), False)


def test_raft_applies_a_frozen_date(node, start_supervised, tmp_path):
    with freeze_time(PAST):
        spec = ra.ClusterSpec("calendar", shop.Calendar, [node.name])
        start_supervised(ra.child_spec(tmp_path, clusters=[spec]))
        assert ra.process_command("calendar", now(), timeout=30).reply == now()


def test_cron_runs_a_job_with_frozen_dates(start_supervised, tmp_path):
    process.register(self_pid(), "listener")
    with freeze_time(PAST) as clock:
        start_supervised((cron.Cron, {"jobs": [shop.remind], "ledger": f"sqlite:///{tmp_path}/c"}))
        cron.add("reminder", shop.remind, at=now() + HOUR, args=["listener", *dates()])
        assert cron.next_runs("reminder") == [now() + HOUR]
        clock.tick(HOUR)
        found = assert_receive(tuple, timeout=30)
    assert texts(found) == texts(dates())


@pytest.mark.parametrize(
    ("when", "minutes"),
    [
        ({"expression": "*/30 * * * *"}, [30, 60, 90, 120]),
        ({"at": dt.datetime(2020, 10, 25, 1, 30, tzinfo=dt.UTC)}, [90]),
    ],
)
def test_cron_counts_the_repeated_hour_of_a_frozen_night(start_supervised, tmp_path, when, minutes):
    with freeze_time("2020-10-25 00:00"):  # 02:00 in Berlin, for the first time
        start_supervised((cron.Cron, {"jobs": [shop.echo], "ledger": f"sqlite:///{tmp_path}/c"}))
        cron.add("job", shop.echo, args=[1], zone="Europe/Berlin", **when)
        runs = cron.next_runs("job", 4)
        assert [(run.timestamp() - now().timestamp()) / 60 for run in runs] == minutes


# Timers and timeouts.


@in_both_directions
def test_timers_and_timeouts_keep_running(start_supervised, day):
    with freeze_time(day):
        process.send_after(self_pid(), "tick", 0.01)
        assert_receive("tick", timeout=30)
        with pytest.raises(ReceiveTimeout):
            process.receive(timeout=0.01)
        with pytest.raises(CallTimeout):
            gen_server.call(start_supervised(shop.Silent), "anybody?", 0.01)
        assert gen_server.call(start_supervised(shop.Napper), shop.Napper.nap(), 30) == "awake"


def test_a_freeze_does_not_fire_a_timer_early(node):
    process.send_after(self_pid(), "tick", 3600)
    with freeze_time(FUTURE):
        refute_receive("tick")


def test_eventually_gives_up_without_a_node():
    with freeze_time(PAST), pytest.raises(AssertionError):
        eventually(lambda: False, 0.01)


def test_the_timeouts_of_coroutines_keep_running(node, start_supervised):
    silent = start_supervised(shop.Silent)

    async def wait():
        await aio.sleep(0.01)
        for _ in range(2):
            with pytest.raises(CallTimeout):
                await aio.call(silent, "anybody?", 0.3)
        with pytest.raises(AssertionError):
            await testing_aio.eventually(lambda: False, 0.01)
        assert await aio.Node.wait(node, 0.01) is None

    with asyncio.Runner() as runner:
        with freeze_time(FUTURE):
            runner.run(wait())
        runner.run(wait())


def test_a_web_application_starts_and_stops():
    from fastapi import FastAPI
    from fastapi.testclient import TestClient

    app = FastAPI()

    @app.get("/")
    async def index():
        return await aio.call("clock", shop.Clock.today(), 30)

    with freeze_time(PAST), TestClient(asgi.Lifespan(app, [shop.Clock])) as client:
        assert client.get("/").json() == PAST


def test_a_leader_keeps_its_term_through_freezes(start_supervised, tmp_path):
    through = election.in_database("chief", f"sqlite:///{tmp_path}/elections.db", ttl=60)

    class Chief(Leader, election=through):
        pass

    chief = start_supervised(Chief)
    eventually(lambda: election.leader(through) == chief)
    with freeze_time(FUTURE):
        assert election.leader(through) == chief


def test_a_simulation_has_its_own_time():
    def a_day():
        process.sleep(24 * 3600)
        return repr(now().date())

    with freeze_time(PAST):
        inside = Simulation(seed=1).run(a_day, limit=25 * 3600)
    assert inside == Simulation(seed=1).run(a_day, limit=25 * 3600) == "datetime.date(1970, 1, 13)"


# Alarms and saved tasks.


@in_both_directions
@for_alarms_and_tasks
def test_a_delay_takes_real_seconds(start_shop, day, event):
    start_shop()
    plan(event, 3600, "before")
    with freeze_time(day) as clock:
        plan(event, 0.05, "soon")
        plan(event, 3600)
        eventually(lambda: events("soon") == [event])
        clock.tick(2 * HOUR)
        let_other_work_come()
        assert events() == events("before") == []


@in_both_directions
@for_alarms_and_tasks
def test_a_date_comes_when_the_frozen_time_reaches_it(start_shop, day, event):
    start_shop()
    with freeze_time(day) as clock:
        plan(event, now() + HOUR)
        plan(event, now() + 3 * HOUR, "later")
        plan(event, now() - HOUR, "overdue")
        plan(event, now() + dt.timedelta(seconds=0.1), "soon")
        eventually(lambda: events("overdue") == events("soon") == [event])
        let_other_work_come()
        assert events() == []
        clock.tick(HOUR)
        eventually(lambda: events() == [event])
        assert events("later") == []


@for_alarms_and_tasks
def test_a_stopped_server_is_started_for_its_date(start_shop, stop_supervised, event):
    start_shop()
    with freeze_time(PAST) as clock:
        plan(event, now() + HOUR)
        stop_supervised("shop")
        clock.tick(HOUR)
        start_shop()
        eventually(lambda: horde.dynamic_supervisor.count_children("shop").active == 1)
        eventually(lambda: events() == [event])


@pytest.mark.parametrize("error", [NotHandled("overloaded"), StoreError("the database is away")])
def test_a_date_comes_although_the_first_request_for_it_fails(start_shop, monkeypatch, error):
    errors = [error]

    def call(*arguments):
        if errors:
            raise errors.pop()
        return horde.call(*arguments)

    monkeypatch.setattr(frozen_dates, "call", call)
    start_shop()
    with freeze_time(PAST) as clock:
        plan("alarm", now() + HOUR)
        clock.tick(HOUR)
        eventually(lambda: events() == ["alarm"])
    assert errors == []


def test_a_date_from_before_the_freeze_comes_in_it(start_shop):
    start_shop()
    plan("alarm", now() + HOUR)
    with freeze_time(now() + 2 * HOUR):
        eventually(lambda: events() == ["alarm"])


def test_a_date_in_the_real_past_comes_after_the_freeze(start_shop):
    start_shop()
    with freeze_time(PAST):
        plan("alarm", now() + 48 * HOUR)
    eventually(lambda: events() == ["alarm"])


def test_the_real_date_does_not_count_in_a_short_gap_between_freezes():
    dates, node = frozen_dates.FrozenDates(), SimpleNamespace(clock=ManualClock())
    with freeze_time(PAST):
        frozen = dates._read_clock(node)
    node.clock.time += 0.5
    assert dates._read_clock(node) <= frozen
    node.clock.time += 1.0
    assert dates._read_clock(node) > frozen


@in_both_directions
@pytest.mark.parametrize("is_delay", [False, True])
def test_get_alarm_agrees_with_the_frozen_time(start_shop, stop_supervised, day, is_delay):
    start_shop()
    with freeze_time(day):
        plan("alarm", HOUR if is_delay else now() + HOUR)
        assert ask(Order.alarm()) == now() + HOUR
        stop_supervised("shop")
        start_shop()
        assert ask(Order.alarm()) == now() + HOUR


def test_a_replaced_alarm_does_not_come(start_shop):
    start_shop()
    with freeze_time(PAST) as clock:
        plan("alarm", now() + HOUR)
        plan("alarm", now() + 3 * HOUR)
        clock.tick(2 * HOUR)
        let_other_work_come()
        assert events() == []


def test_the_date_of_a_deleted_server_does_not_start_it(start_shop):
    start_shop()
    with freeze_time(PAST) as clock:
        ask(Order.keep(1), cls=shop.Trial)
        horde.delete("shop", (shop.Trial, "A"))
        clock.tick(dt.timedelta(days=31))
        let_other_work_come()
        assert horde.dynamic_supervisor.count_children("shop").active == 1  # the witness


def test_otpy_does_not_advance_a_clock_that_ticks_at_each_reading(start_shop):
    start_shop()
    with freeze_time(PAST, auto_tick_seconds=60) as clock:
        plan("alarm", now() + HOUR)
        before = clock.time_to_freeze
        refute_receive(object, timeout=0.2)
        assert clock.time_to_freeze == before


def test_a_date_counts_in_the_zone_of_the_freeze(start_shop):
    start_shop()
    with freeze_time(PAST, tz_offset=-4):
        plan("alarm", now() + HOUR)
        let_other_work_come()
        assert events() == []
