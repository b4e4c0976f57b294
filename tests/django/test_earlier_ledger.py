"""A project gets the app after its ``Cron`` has run without a ledger of its own choice."""

import json
import re

import pytest

PROGRAM = """
import sys

import django
from billing.settings import DATABASES
from django.conf import settings
from otpy import Cron, cron, supervisor
from otpy.django import DatabaseLedger

apps, ledger, statement = sys.argv[1:]
children = [(Cron, {"crontab": [("0 0 29 2 *", print, {"name": "report"})], **eval(ledger)})]
settings.configure(DATABASES=DATABASES, INSTALLED_APPS=apps.split(), OTPY={"CHILDREN": children})
django.setup()
exec(statement)
print("paused:", cron.get("report").paused)
"""
APP = "otpy.django"
START = "supervisor.start_link(children)"
PAUSE = f"{START}; cron.pause('report')"


def run(billing, apps, statement=START, ledger="{}", **options):
    return billing.run("-c", PROGRAM, apps, ledger, statement, **options)


@pytest.mark.parametrize("kind", ["sqlite", "postgres", "mariadb"])
def test_the_default_file_is_not_left_behind(project, kind):
    billing = project(kind)
    run(billing, "", PAUSE)
    assert "and history in" in run(billing, APP, "pass", check=False)  # as a view would ask
    keep = re.search(r"give Cron ({.*?})", run(billing, APP, check=False))[1]
    assert "paused: True" in run(billing, APP, ledger=keep)

    assert "paused: False" in run(billing, APP, ledger="{'ledger': DatabaseLedger()}")
    assert "paused: False" in run(billing, APP)  # a project that has switched already goes on


def test_a_test_ignores_the_default_file(project):
    billing = project("sqlite")
    run(billing, "", PAUSE)
    setup = "import django.test.utils; django.test.utils.setup_test_environment()"
    assert "paused: False" in run(billing, APP, f"{setup}; {START}")
    assert "paused: True" in run(billing, "")


@pytest.mark.parametrize("name", ["", "shop"])
def test_the_ledger_of_the_cluster_is_not_left_behind(project, name):
    billing = project("postgres")
    url = billing.server.url(database=billing.name)
    billing.variables |= {"OTPY_CLUSTER": url, "OTPY_CLUSTER_NAME": name, "OTPY_COOKIE": "c" * 32}
    run(billing, "", PAUSE)
    keep = {}
    if name:  # otherwise Django finds the same tables
        assert '"schema": "otpy_cluster_shop"' in run(billing, APP, check=False)
        keep = {"ledger": url, "schema": "otpy_cluster_shop"}
    assert "paused: True" in run(billing, APP, ledger=json.dumps(keep))


def test_a_project_without_a_cluster_has_no_earlier_ledger(project):
    billing = project("sqlite")
    billing.variables["OTPY_CLUSTER"] = "none"
    assert "paused: False" in run(billing, APP)
