"""In none of its forms does a job that is frozen between its read and its write double a number."""

from contextlib import closing

import pytest

from tests.across.drills.frozen_jobs import FORMS, Plan, Tree
from tests.helpers.servers.postgres import Server

WAIT = 60
# These are ended as soon as their node wakes, which may be before their next statement.
MAY_BE_ENDED = ("global", "cron", "cron_asyncpg", "cron_isolated", "django_cron")


@pytest.fixture
def postgres():
    with closing(Server()) as server:
        server.sql("CREATE TABLE invoice (number int)")
        yield server


@pytest.mark.parametrize("is_atomic", [True, False], ids=["transaction", "autocommit"])
@pytest.mark.parametrize("form", FORMS)
def test_a_frozen_job_doubles_no_number(cluster, postgres, tmp_path, form, is_atomic):
    for package in ("django", "asyncpg"):
        if package in form:
            pytest.importorskip(package)
    two = cluster(2, **({"cluster": postgres.url()} if form == "global" else {}))
    if form == "global":
        two.partition({"a"}, {"b"})

    def start(host):
        two.start(host, [(Tree, Plan(form, postgres.url(), str(tmp_path), host, is_atomic))])

    def await_note(name):
        two.wait_for((tmp_path / name).exists, WAIT)

    start("a")
    await_note("a read")
    two.pause("a")
    start("b")
    await_note("b billed")
    (tmp_path / "go").touch()
    if form == "cron_isolated":  # its OS process is not frozen, so let it get ahead of its node
        await_note("a goes on")
    two.resume("a")
    if form != "cron_isolated":  # a kill leaves no time for a note
        await_note("a ended")
    two.stop("a")

    numbers = postgres.sql("SELECT number FROM invoice")
    assert len(numbers) == len(set(numbers))
    assert form in MAY_BE_ENDED or (tmp_path / "a LeaseLost").exists()
