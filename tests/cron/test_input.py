"""Schedules and ledgers as people have them: the same result as clean ones, or the cause."""

import traceback
from datetime import UTC
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from otpy import BadArgument, cron
from otpy.cron import Cron, MemoryLedger
from otpy.cron._definition import define
from otpy.cron._entry import read_crontab
from otpy.cron._urls import open_database
from otpy.testing import eventually

pytestmark = pytest.mark.usefixtures("node")
RARELY = "0 0 29 2 *"
BERLIN = {"zone": "Europe/Berlin"}


def entry(expression, options):
    return read_crontab([(expression, print, {"name": "job", **options})])["job"].entry


@pytest.mark.parametrize(
    ("expression", "options", "stored"),
    [
        ("\ufeff0 9 * * *\r\n", {}, "0 9 * * * | UTC"),
        ('"0 9 * * *"', {}, "0 9 * * * | UTC"),
        ("0 9 ? * MON", {}, "0 9 * * MON | UTC"),
        ("0 9 * * sat-sun", {}, "0 9 * * sat-7 | UTC"),
        ("CRON_TZ=Europe/Berlin 0 9 * * *", {}, "0 9 * * * | Europe/Berlin"),
        ("CRON_TZ=Europe/Berlin\n0 9 * * *", BERLIN, "0 9 * * * | Europe/Berlin"),
        ("0 9 * * * Europe/Berlin", {}, "0 9 * * * | Europe/Berlin"),
        (
            "'5 0 9 * * MON/2 america/port-au-prince'",
            {},
            "5 0 9 * * MON/2 | America/Port-au-Prince",
        ),
        ("@daily UTC\n", {}, "@daily | UTC"),
        ('tz="europe/berlin" @daily', {}, "@daily | Europe/Berlin"),
        ("0 9 * * *", {"zone": "EUROPE/BERLIN\n"}, "0 9 * * * | Europe/Berlin"),
        ("0 9 * * *", {"zone": "America/New York"}, "0 9 * * * | America/New_York"),
        ("0 9 * * *", {"zone": ZoneInfo("Europe/Berlin")}, "0 9 * * * | Europe/Berlin"),
        ("0 9 * * *", {"zone": "utc"}, "0 9 * * * | UTC"),
        ("0 9 * * *", {"zone": UTC}, "0 9 * * * | UTC"),
        (" 0  9 * * * ", {}, " 0  9 * * *  | UTC"),  # as earlier versions have stored it
    ],
)
def test_the_ledger_gets_a_schedule_in_the_spelling_that_all_versions_read(
    expression, options, stored
):
    assert entry(expression, options).schedule == f"{stored} | either"


def test_the_words_of_options_may_be_in_either_case():
    read = entry(RARELY, {"overlap": "Queue", "promise": "AT_LEAST_ONCE", "days": "Both"})
    assert (read.overlap, read.promise, read.days) == ("queue", "at_least_once", "both")


@pytest.mark.parametrize(
    ("expression", "zone", "why"),
    [
        (RARELY, "GMT+2", "sign is ambiguous.*always 2 h ahead of UTC is Etc/GMT-2"),
        (RARELY, "utc-05:00", r"always 5 h behind UTC is Etc/GMT\+5"),
        (RARELY, "+05:30", "is an offset.*such as Europe/Berlin$"),
        (RARELY, "CEST", "is an abbreviation"),
        (RARELY, "tokyo", "such as Asia/Tokyo$"),
        (f"CRON_TZ=Asia/Tokyo {RARELY}", "Europe/Berlin", "names the zone Asia/Tokyo, but zone="),
        (f"{RARELY} Asia/Tokyo", "Europe/Berlin", "names the zone Asia/Tokyo, but zone="),
        (f"{RARELY} Europe/Berln", "UTC", "such as .*Europe/Berlin"),
        (f"{RARELY} CEST", "UTC", 'the option "zone"'),
        (f"0 {RARELY} +02:00", "UTC", 'the option "zone"'),
        (f"CRON_TZ=GMT+2 {RARELY}", "UTC", "is an offset"),
    ],
)
def test_an_ambiguous_zone_is_refused_with_the_cause(expression, zone, why):
    with pytest.raises(BadArgument, match=why):
        entry(expression, {"zone": zone})


@pytest.mark.parametrize(
    ("expression", "zone", "why"),
    [
        ("*/90 * * * *", "UTC", "minute '*/90' means only 0"),
        (RARELY, "Etc/GMT+2", "is 2 h behind UTC"),
        (RARELY, "EST", "has no summer time"),
        ("* */5 2 * 3 0L", "Europe/Berlin", "it never runs"),
    ],
)
def test_a_doubtful_schedule_starts_with_one_warning(
    start_supervised, caplog, expression, zone, why
):
    crontab = [(expression, print, {"name": name, "zone": zone}) for name in "abc"]
    start_supervised((Cron, {"crontab": crontab, "ledger": MemoryLedger()}))
    (record,) = eventually(lambda: [one for one in caplog.records if why in one.message])
    assert (record.levelname, "entry a " in record.message) == ("WARNING", True)


def test_a_stored_entry_has_its_zone_where_all_versions_read_it():
    assert '"CRON_TZ=Asia/Tokyo 0 9 * * *"' in define("a", "job", "0 9 * * * Asia/Tokyo")[2]


def test_reschedule_reads_the_same_forms(start_supervised, caplog):
    crontab = [(RARELY, print, {"name": "job", **BERLIN})]
    start_supervised((Cron, {"crontab": crontab, "ledger": MemoryLedger()}))
    cron.reschedule("job", "CRON_TZ=asia/tokyo */90 9 ? * SAT-SUN\n")
    eventually(lambda: cron.explain("job") == "at 09:00, on Saturday and Sunday, Asia/Tokyo")
    eventually(lambda: "means only 0" in caplog.text)


@pytest.mark.parametrize(
    "spell",
    [
        "{kind}://{rest}\n".format,
        "\ufeff{kind}://{rest} \r\n".format,
        "'{kind}://{rest}'".format,
        "{kind}+driver://{rest}".format,
        lambda kind, rest: f"{kind.upper()}://{rest}",
    ],
    ids=["newline", "byte-order mark", "quotes", "driver", "upper case"],
)
def test_a_url_names_the_same_ledger_in_each_spelling(start_supervised, ledger, spell):
    kind, _, rest = ledger.partition("://")
    crontab = [(RARELY, print, {"name": "job"})]
    start_supervised((Cron, {"crontab": crontab, "ledger": spell(kind=kind, rest=rest)}))
    start_supervised((Cron, {"crontab": crontab, "ledger": ledger, "name": "clean"}))
    id_ = cron.run_now("job")
    assert cron.last_run("job", cron="clean").id == id_


def test_a_path_names_an_sqlite_file(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for ledger in (tmp_path / "50%?.db", Path("~/50%?.db"), "sqlite:///~/50%25%3F.db"):
        assert open_database(ledger).path == f"{tmp_path}/50%?.db"


def test_the_name_of_a_raft_cluster_is_trimmed():
    assert open_database("RAFT\n").cluster == "cron"
    assert open_database("raft://Jobs\n").cluster == "Jobs"


SECRET = "hunter2"
URL = f"postgresql://shop:{SECRET}@127.0.0.1/shop"


@pytest.mark.parametrize(
    "options",
    [
        URL,
        [("ledger", URL)],
        {"ledger": URL},
        {"crontabb": [], "ledger": URL},
        {"crontab": [], "ledgr": f"shop:{SECRET}@127.0.0.1"},
        {"crontab": URL},
        {"crontab": [(RARELY, print, {"ledger": URL})]},
        {"crontab": [(RARELY, print, {}, {"ledger": URL})]},
        *({"crontab": [], key: URL} for key in ("poll", "queues", "around")),
        *(
            {"crontab": [], "ledger": ledger}
            for ledger in (
                URL.encode(),
                [URL],
                {"password": SECRET},
                URL.replace("://", ":/"),
                URL.replace("://", "//"),
                URL.replace("postgresql", "postgress"),
                URL.replace("postgresql", "raft"),
                URL.replace("postgresql", "sqlite"),
                URL.replace("postgresql://", ""),
                f"jdbc:postgresql://127.0.0.1/shop?user=shop&password={SECRET}",
                f"host=127.0.0.1 password={SECRET} dbnam=shop",
                f"password='a {SECRET}",
            )
        ),
    ],
)
def test_a_mistyped_option_does_not_show_a_password(options):
    with pytest.raises(BadArgument) as refused:
        Cron.start_link(options)
    assert SECRET not in "".join(traceback.format_exception(refused.value))
