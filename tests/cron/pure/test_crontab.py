"""Cron expressions: the golden tables of the contract, and two other implementations as opponents.

``dumb_next`` tries every minute. It is slow and has no cleverness to be wrong in.
"""

import os
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from random import Random
from zoneinfo import ZoneInfo

import pytest

from otpy.cron._machines.expressions import NICKNAMES, BadExpression, Expression, parse

GOLDEN = [
    # id, expression, zone, after, next runs; all local times
    (50, "*/25 * * * *", "UTC", "2026-01-01T00:00", "01-01T00:25 01-01T00:50 01-01T01:00"),
    (51, "5/15 * * * *", "UTC", "2026-01-01T00:00", "01-01T00:05 01-01T00:20 01-01T00:35"),
    (52, "0 9-17/4 * * 1-5", "UTC", "2026-01-02T09:30", "01-02T13:00 01-02T17:00 01-05T09:00"),
    (53, "0 0 31 * *", "UTC", "2026-01-31T00:00", "03-31T00:00 05-31T00:00 07-31T00:00"),
    (54, "0 0 29 2 *", "UTC", "2096-03-01T00:00", "2104-02-29T00:00 2108-02-29T00:00"),
    (55, "0 0 L 1,2 *", "UTC", "2027-12-31T00:00", "2028-01-31T00:00 02-29T00:00 2029-01-31T00:00"),
    (56, "0 0 LW * *", "UTC", "2026-01-01T00:00", "01-30T00:00 02-27T00:00 03-31T00:00"),
    (57, "0 0 * * 5L", "UTC", "2026-01-01T00:00", "01-30T00:00 02-27T00:00 03-27T00:00"),
    (58, "0 0 * * 5#5", "UTC", "2026-01-01T00:00", "01-30T00:00 05-29T00:00 07-31T00:00"),
    (59, "0 0 * 2 MON#5", "UTC", "2026-01-01T00:00", "2044-02-29T00:00 2072-02-29T00:00"),
    (60, "0 0 13 * FRI", "UTC", "2026-01-01T00:00", "01-02T00:00 01-09T00:00 01-13T00:00"),
    (61, "0 0 1-7 * */7", "UTC", "2026-01-01T00:00", "01-04T00:00 02-01T00:00 03-01T00:00"),
    (62, "0 0 30 2 MON", "UTC", "2026-01-01T00:00", "02-02T00:00 02-09T00:00 02-16T00:00"),
    (63, "0 0 * * 7", "UTC", "2026-01-01T00:00", "01-04T00:00 01-11T00:00"),
    (63, "0 0 * * sun", "UTC", "2026-01-01T00:00", "01-04T00:00 01-11T00:00"),
    (64, "@weekly", "UTC", "2026-01-01T00:00", "01-04T00:00 01-11T00:00"),
    (65, "*/15 * * * * *", "UTC", "2026-01-01T00:00", "01-01T00:00:15 01-01T00:00:30"),
    (66, "30 2 * * *", "Europe/Berlin", "2027-03-27T12:00", "03-28T03:00+02 03-29T02:30+02"),
    (67, "0,30 2 * * *", "Europe/Berlin", "2027-03-27T12:00", "03-28T03:00+02 03-29T02:00+02"),
    (68, "*/30 2 * * *", "Europe/Berlin", "2027-03-27T12:00", "03-29T02:00+02 03-29T02:30+02"),
    (69, "30 2 * * *", "Europe/Berlin", "2026-10-24T12:00", "10-25T02:30+02 10-26T02:30+01"),
    (70, "30 2 * * *", "Europe/Berlin", "2026-10-25T02:10+01", "10-26T02:30+01"),
    (71, "30 * * * *", "Europe/Berlin", "2026-10-25T01:45+02",
     "10-25T02:30+02 10-25T02:30+01 10-25T03:30+01"),
    (72, "0 1-3 * * *", "Europe/Berlin", "2026-10-24T23:59",
     "10-25T01:00+02 10-25T02:00+02 10-25T03:00+01"),
    (73, "0 30 2 * * *", "Europe/Berlin", "2026-10-24T12:00", "10-25T02:30+02 10-26T02:30+01"),
    (74, "0 0 * * *", "America/Santiago", "2026-09-05T12:00", "09-06T01:00-03 09-07T00:00-03"),
    (75, "0 */4 * * *", "Australia/Lord_Howe", "2026-10-04T00:00+10:30",
     "10-04T04:00+11 10-04T08:00+11"),
    (76, "0 0 * * *", "Pacific/Apia", "2011-12-29T00:00-10", "12-31T00:00+14 2012-01-01T00:00+14"),
    (77, "0 */4 * * 0", "America/Santiago", "2026-09-05T12:00", "09-06T04:00-03 09-06T08:00-03"),
]  # fmt: skip


def read(text, zone, year):
    """Return an instant written as in the golden table."""
    text = text if text[4:5] == "-" else f"{year}-{text}"
    at = datetime.fromisoformat(text)
    return at if at.tzinfo is not None else at.replace(tzinfo=zone)


@pytest.mark.parametrize(("number", "text", "zone", "after", "runs"), GOLDEN)
def test_cron_50_to_77_the_golden_table(number, text, zone, after, runs):
    zone = ZoneInfo(zone)
    at = read(after, zone, 0)
    expression = parse(text)
    year = at.year
    for expected in runs.split():
        wanted = read(expected, zone, year)
        year = wanted.year
        at = expression.next_after(at, zone)
        assert at == wanted, f"CRON-{number}: {at.astimezone(zone)} instead of {wanted}"


REFUSED = [
    ("* * * *", "has 4 fields; expected 5"),
    ("", "has 0 fields"),
    ("* * * * * * *", "has 7 fields"),
    ("60 * * * *", "minute '60': 60 is out of range; expected 0 to 59"),
    ("* 24 * * *", "hour '24': 24 is out of range; expected 0 to 23"),
    ("* * 0 * *", "day of month '0': 0 is out of range; expected 1 to 31"),
    ("* * * 13 *", "month '13': 13 is out of range; expected 1 to 12"),
    ("* * * * 8", "day of week '8': 8 is out of range; expected 0 to 7"),
    ("*/0 * * * *", "minute '*/0': the step is '0'"),
    ("* * * * 1#6", "day of week '1#6': '6' after #; expected 1 to 5"),
    ("1,,2 * * * *", "minute '' in '1,,2': '' is not a number"),
    ("5- * * * *", "minute '5-': '' is not a number"),
    ("1.5 * * * *", "minute '1.5': '1.5' is not a number"),
    ("0 0 30 2 *", "no such day in any year"),
    ("0 0 31 4,6 *", "no such day in any year"),
    ("0 0 * * FRI-MON", "runs backwards; write FRI-SAT,SUN-MON"),
    ("0 9 * * MON, WED", "has a blank beside a comma"),
    ("0 9 ,17 * * *", "has a blank beside a comma"),
    ("? * * * *", "'?' stands only for a whole day of month or day of week"),
    ("0 12 * * ? *", "six fields begin with seconds, and do not end with seconds, a year or"),
    ("* * * * * 30", "six fields begin with seconds, and do not end with seconds"),
    ("0 9 * * * /usr/bin/backup", "a year or a command"),
    ("0 0 12 * * ? 2027", "without a year"),
    ("0 9 * MON *", "'MON' is not the name of a month; expected 1 to 12 or JAN to DEC"),
    ("0 22-2 * * *", "runs backwards; write 22-23,0-2"),
    ("* * * FOO *", "month 'FOO': 'FOO' is not the name of a month; expected"),
    ("0 0 * * SUNDAY", "expected SUN"),
    ("@dayly", "expected @daily"),
]


@pytest.mark.parametrize(("text", "why"), REFUSED)
def test_cron_80_to_85_a_bad_expression_is_explained(text, why):
    with pytest.raises(BadExpression) as refused:
        parse(text)
    assert why in str(refused.value)


@pytest.mark.parametrize(
    ("text", "classic"),
    [
        ("0 9 ? * MON", "0 9 * * MON"),
        ("0 0 9 15 * ?", "0 0 9 15 * *"),
        ("0 9 * * SAT-SUN", "0 9 * * 6,0"),
        ("0 9 * * mon-sun", "0 9 * * *"),
        ("0 9 * * TUE,5-0", "0 9 * * 0,2,5,6"),
        ("0 9 * * MON-SUN/2", "0 9 * * 0,1,3,5"),
        ("0 9 * * SUN-SUN", "0 9 * * 0"),
        ("0 9 * * 0-0,7-0", "0 9 * * 0"),
    ],
)
def test_the_spellings_of_other_tools(text, classic):
    assert replace(parse(text), text=classic) == parse(classic)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("*/90 * * * *", "minute '*/90' means only 0: a step begins anew with each hour"),
        ("*/45 * * * *", "means only 0 and 45"),
        ("5-59/120 * * * *", "means only 5"),
        ("*/90 * * * * *", "second '*/90'"),
        ("0 */36 * * *", "begins anew with each day"),
        ("0 0 */30 * *", "means only 1 and 31"),
        ("0 0 * * */14", "begins anew with each week"),
        ("* * * * * */10", "croniter reads it as seconds"),
        ("*/5 * * * * 0", "croniter reads it as seconds"),
        ("0 0 9 ? * 2-6", "Quartz counts from 1"),
    ],
)
def test_what_is_probably_meant_otherwise_is_doubted(text, why):
    assert why in " ".join(parse(text).doubts)


@pytest.mark.parametrize(
    "text",
    [
        *NICKNAMES,
        "*/7 */5 */2 */6 */2",
        "*/60 */24 * */12 *",
        "*/10 * * * * *",
        "0 */5 * * * 1-5",
        "0 0 9 * * 0",
        "0 0 9 ? * MON#2",
    ],
)
def test_an_ordinary_expression_is_not_doubted(text):
    assert parse(text).doubts == ()


@pytest.mark.parametrize("text", ["*/5 2 * 3 0L", "* * 2 * 3 0L"])
def test_the_search_gives_up_on_an_expression_that_lies_in_the_gap(text, monkeypatch):
    searches = []
    search = Expression._wall_from
    monkeypatch.setattr(Expression, "_wall_from", lambda *on: searches.append(on) or search(*on))
    after = datetime(2026, 1, 1, tzinfo=UTC)
    assert parse(text).next_after(after, ZoneInfo("Europe/Berlin")) is None
    assert len(searches) < 200


def test_cron_01_every_form_of_a_field():
    same = [
        ("0 0 * JAN,mar *", "0 0 * 1,3 *"),
        ("0 0 * * mon-Fri", "0 0 * * 1-5"),
        ("0 0 * * 5-7", "0 0 * * FRI,SAT,SUN"),
        ("0-59/20 * * * *", "0,20,40 0-23 * * *"),
        ("0 0 1 1 *", "@yearly"),
        ("0 0 1 1 *", "@ANNUALLY"),
    ]
    start = datetime(2026, 3, 1, tzinfo=UTC)
    for one, other in same:
        at = start
        for _ in range(10):
            assert (at := parse(one).next_after(at)) == parse(other).next_after(
                at - timedelta(seconds=1)
            )


def test_cron_02_both_days_must_match_if_asked():
    after = datetime(2026, 1, 1, tzinfo=UTC)
    assert parse("0 0 13 * FRI", "both").next_after(after) == datetime(2026, 2, 13, tzinfo=UTC)


def test_cron_07_the_next_run_is_later():
    zone = ZoneInfo("Europe/Berlin")
    for text in ("* * * * *", "30 2 * * *", "0-59 0-23 * * *", "*/7 * * * * *"):
        at = datetime(2026, 10, 24, 23, 0, tzinfo=UTC)
        for _ in range(200):
            later = parse(text).next_after(at, zone)
            assert later > at
            at = later


def dumb_next(expression, after, zone, hours=75):
    """Return the next run by trying every minute, by the two rules as they are written."""
    at = (after + timedelta(minutes=1)).replace(second=0, microsecond=0)
    minutes, hours_ = set(expression.minutes), set(expression.hours)

    def fits(wall):
        if wall.minute not in minutes or wall.hour not in hours_:
            return False
        days = expression.month_days.match(wall.date()), expression.week_days.match(wall.date())
        day = all(days) if expression.both_days else any(days)
        return day and wall.month in expression.months

    minute = timedelta(minutes=1)
    previous = (at - minute).astimezone(zone).replace(tzinfo=None)
    for _ in range(hours * 60):
        local = at.astimezone(zone)
        wall = local.replace(tzinfo=None)
        if expression.elapsed:
            if fits(wall):
                return at
        else:
            repeated = local.fold == 1
            if fits(wall) and not repeated:
                return at
            skipped = previous + minute
            while skipped < wall:  # what the clock has skipped just now
                if fits(skipped):
                    return at
                skipped += minute
        at, previous = at + minute, wall
    return None


ZONES = {
    "Europe/Berlin": ("2026-03-29", "2026-10-25"),
    "Australia/Lord_Howe": ("2026-04-05", "2026-10-04"),
    "America/Santiago": ("2026-04-05", "2026-09-06"),
    "America/St_Johns": ("2010-03-14", "2010-11-07"),
    "Pacific/Apia": ("2011-12-30", "2012-04-01"),
    "Africa/Casablanca": ("2026-02-15", "2026-03-22"),
}
CASES = int(os.environ.get("OTPY_CRON_CASES", "600"))


def drawn_field(draw, least, most):
    match draw.randrange(6):
        case 0 | 1:
            return "*"
        case 2:
            return f"*/{draw.randint(2, 13)}"
        case 3:
            return ",".join(str(draw.randint(least, most)) for _ in range(draw.randint(1, 3)))
        case 4:
            low = draw.randint(least, most)
            return f"{low}-{draw.randint(low, most)}"
        case _:
            return str(draw.randint(least, most))


def test_a_dumb_implementation_agrees_around_changes_of_the_clock():
    draw = Random(7)
    ran = 0
    for _ in range(CASES):
        zone = draw.choice(list(ZONES))
        day = datetime.fromisoformat(draw.choice(ZONES[zone])).replace(tzinfo=UTC)
        after = day + timedelta(
            minutes=draw.randint(-36 * 60, 24 * 60), seconds=draw.choice((0, 0, 31))
        )
        text = " ".join(
            (
                drawn_field(draw, 0, 59),
                drawn_field(draw, 0, 5),
                "*",
                "*",
                draw.choice(("*", "*", "0", "1-5")),
            )
        )
        expression = parse(text)
        slow = dumb_next(expression, after, ZoneInfo(zone))
        fast = expression.next_after(after, ZoneInfo(zone))
        if slow is not None:
            ran += 1
            assert fast == slow, f"{text!r} in {zone} after {after}: {fast}, the slow one {slow}"
    assert ran > CASES / 2


def test_cronsim_agrees_far_from_changes_of_the_clock():
    cronsim = pytest.importorskip("cronsim")
    draw = Random(8)
    for _ in range(CASES):
        text = " ".join(
            (
                drawn_field(draw, 0, 59),
                drawn_field(draw, 0, 23),
                drawn_field(draw, 1, 28),
                drawn_field(draw, 1, 12),
                draw.choice(("*", "*", "1-5", "MON#2", "5L", "0")),
            )
        )
        after = datetime(
            2026, draw.randint(1, 12), draw.randint(1, 28), draw.randint(0, 23), 17, tzinfo=UTC
        )
        assert parse(text).next_after(after) == next(cronsim.CronSim(text, after)), text


def test_the_last_run_is_found_however_many_there_were():
    until = datetime(2026, 10, 25, 12, 30, 30, tzinfo=UTC)
    since = datetime(2016, 1, 1, tzinfo=UTC)
    assert parse("* * * * * *").last_until(until, since) == until
    assert parse("0 0 29 2 *").last_until(until, since) == datetime(2024, 2, 29, tzinfo=UTC)
    assert parse("0 0 29 2 *").last_until(until, until - timedelta(days=300)) is None


def test_cron_09_an_expression_in_words():
    words = {
        "0 9 * * 1-5": "at 09:00, on Monday, Tuesday, Wednesday, Thursday and Friday",
        "*/5 * * * *": "every 5 minutes from 0 to 55 of every hour, every day",
        "1,2,40 * * * *": "minutes 1, 2 and 40 of every hour, every day",
        "1-3 * * * *": "minutes 1 to 3 of every hour, every day",
        "30 2 13 * FRI": "at 02:30, on day 13 of the month or Friday",
        "0 0 LW 1 *": "at 00:00, on the last weekday of the month in January",
        "0 12 * * MON#2,5L": "at 12:00, on the last Friday and the second Monday",
    }
    assert {text: parse(text).explain() for text in words} == words
    assert all(parse(name).explain() for name in NICKNAMES)
