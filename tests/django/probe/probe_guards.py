"""What otpy refuses or replaces because of Django's settings. ``test_inside.py`` runs this."""

from datetime import timedelta

import pytest

from otpy import BadArgument, Cron, StartError, Task, cron, election, process, supervisor
from otpy.cron import Entry
from otpy.cron._entry import read_crontab
from otpy.cron._urls import ledger_of
from otpy.testing import assert_receive
from tests.helpers.ports import free_port

pytestmark = pytest.mark.django_db(transaction=True)


def job():
    pass


@pytest.mark.parametrize(
    ("zone", "expression", "is_refused"),
    [
        ("Asia/Tokyo", "0 9 * * *", True),
        ("Asia/Tokyo", "@daily", True),
        ("Asia/Tokyo", "* * * * MON", True),
        ("Asia/Tokyo", "0 0-22 * * *", True),
        ("Asia/Tokyo", "0 */2 * * *", True),
        ("Asia/Tokyo", "0 */3 * * *", False),
        ("Asia/Tokyo", "0 9 * * * UTC", False),
        ("Asia/Tokyo", "TZ=UTC 0 9 * * *", False),
        ("Asia/Tokyo", "@reboot", False),
        ("Asia/Tokyo", timedelta(days=1), False),
        ("Asia/Kolkata", "@hourly", True),
        ("Asia/Kolkata", "*/15 * * * *", False),
        ("Europe/Berlin", "@hourly", False),
        ("Europe/London", "0 9 * * *", True),
        ("Europe/London", "0 9 * JAN *", False),
        ("Atlantic/Reykjavik", "0 9 * * *", False),
        ("UTC", "0 9 * * *", False),
    ],
)
def test_a_zone_is_needed_where_it_changes_the_times(settings, zone, expression, is_refused):
    settings.TIME_ZONE = zone
    for entry in ((expression, job), (expression, job, {"name": "a"}), Entry(expression, job)):
        if is_refused:
            with pytest.raises(BadArgument, match=f'"zone": "{zone}"'):
                read_crontab([entry])
        else:
            read_crontab([entry])
    read_crontab([(expression, job, {"zone": "UTC"})])
    read_crontab([Entry(expression, job, zone="UTC")])


def test_new_schedules_need_a_zone_and_stored_ones_run_on(
    settings, start_supervised, stop_supervised
):
    me = process.self_pid()
    options = {"jobs": {"job": lambda: process.send(me, "ran")}}
    settings.TIME_ZONE = "UTC"
    start_supervised((Cron, options))
    cron.add("old", "job", "0 9 * * *")
    stop_supervised(("cron", "otpy_cron"))

    settings.TIME_ZONE = "Asia/Tokyo"
    with pytest.raises(StartError, match="TIME_ZONE"):
        start_supervised((Cron, {"crontab": [Entry("0 9 * * *", job)]}))
    start_supervised((Cron, options))
    with pytest.raises(BadArgument, match="TIME_ZONE"):
        cron.add("new", "job", "0 9 * * *")
    cron.add("new", "job", "0 9 * * *", zone="UTC")
    cron.add("often", "job", "0 * * * *")
    with pytest.raises(BadArgument, match="TIME_ZONE"):
        cron.reschedule("often", "0 9 * * *")
    cron.remove("often")
    cron.reschedule("new", "0 10 * * *")
    assert cron.get("old").next_run.hour == 9
    cron.run_now("old")
    assert_receive("ran", timeout=60.0)


@pytest.mark.parametrize(
    ("location", "options", "is_refused"),
    [
        ("redis://127.0.0.1:1/1", {}, True),
        (["redis://:secret@localhost:1/1", "redis://127.0.0.1:2/1"], {}, True),
        ("redis://127.0.0.1:1", {"db": "1"}, True),
        ("redis://127.0.0.1:1", {}, False),
        ("redis://127.0.0.1:2/1", {}, False),
    ],
)
def test_a_ledger_in_the_database_of_a_cache_is_refused(settings, location, options, is_refused):
    backend = "django.core.cache.backends.redis.RedisCache"
    settings.CACHES = {"default": {"BACKEND": backend, "LOCATION": location, "OPTIONS": options}}
    if is_refused:
        with pytest.raises(BadArgument, match=r"cache\.clear\(\) would delete it"):
            ledger_of({"ledger": "redis://127.0.0.1:1/1"}, {})
    else:
        ledger_of({"ledger": "redis://127.0.0.1:1/1"}, {})


@pytest.mark.parametrize(
    ("kind", "url"),
    [
        (election.Postgres, "postgresql://app@127.0.0.1:{}/shop"),
        (election.MySQL, "mysql://app@127.0.0.1:{}/shop"),
        (election.Redis, "redis://127.0.0.1:{}"),
        (election.Etcd, "http://127.0.0.1:{}"),
    ],
)
def test_an_election_on_a_server_is_held_in_memory(start_supervised, kind, url):
    me, real = process.self_pid(), kind(kind.__name__, url.format(free_port()))

    def lead():
        process.send(me, "leads")
        process.receive()

    start_supervised(election.once(real, process.send, me, "once"))
    assert_receive("once", timeout=60.0)
    start_supervised(supervisor.child_spec((Task, lead), election=real))
    assert_receive("leads", timeout=60.0)
