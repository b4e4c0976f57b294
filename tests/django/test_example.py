"""The example project: its own tests, and a rolling deploy under gunicorn while requests arrive."""

import itertools
import os
import signal
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from urllib.error import HTTPError

import pytest

from tests.django.projects import WAIT, fetch
from tests.helpers.ports import free_port
from tests.helpers.servers import ORACLE
from tests.helpers.waiting import until

long = pytest.mark.long


@pytest.mark.parametrize("kind", ["postgres", "mariadb", ORACLE])
def test_its_tests_pass_and_leave_the_real_database_alone(project, kind):
    pytest.importorskip("pytest_django")
    billing = project(kind)
    plugins = ["-p", "otpy.testing.plugin", "-p", "pytest_django.plugin", "-p", "no:cacheprovider"]
    output = billing.run("-m", "pytest", "-q", *plugins, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert "3 passed in" in output, output  # a database that cannot be dropped gives a warning
    tables = "SELECT 1 FROM information_schema.tables WHERE table_name LIKE 'otpy%'"
    own = "" if kind == "postgres" else " AND table_schema = DATABASE()"
    assert billing.sql(tables + own) == []


class Hosts:
    """Two gunicorns that share only the database, and a client behind a load balancer."""

    def __init__(self, billing):
        self.billing = billing
        self.ports = {"a": free_port(), "b": free_port()}
        self.programs, self.subscribed = {}, []
        self.done = threading.Event()

    def start(self, host, schedule):
        folder = self.billing.home / host
        folder.mkdir(exist_ok=True)
        options = "--workers 2 --preload" if host == "a" else "--workers 1"
        self.programs[host] = self.billing.start(
            f"-m gunicorn --timeout {WAIT:.0f} -b 127.0.0.1:{self.ports[host]} {options} "
            "billing.wsgi",
            BILLING_SCHEDULE=schedule,
            home=folder,
        )

    def await_answer(self, host):
        # On a busy machine the worker serves before its tree runs.
        until(lambda: fetch(self.ports[host], "/status"), ignoring=HTTPError)

    def stop(self, host):
        self.programs[host].terminate()
        assert self.programs[host].wait(WAIT) == 0

    def subscribe(self):
        for number in itertools.count():
            path = f"/subscribe/customer{number}/{0 if number % 10 == 0 else 14}"
            ports = sorted(self.ports.values(), reverse=bool(number % 2))
            assert any(fetch(port, path, "POST") for port in ports), "no host has answered"
            self.subscribed.append(f"customer{number}")
            if self.done.wait(0.2):
                return

    def await_billing(self):
        """Wait until two more runs are mailed."""
        mailed = "SELECT DISTINCT run FROM billing_invoice WHERE mails > 0"
        before = len(self.billing.sql(mailed))
        until(lambda: len(self.billing.sql(mailed)) >= before + 2)


@pytest.mark.parametrize(
    ("kind", "kills"),
    [
        ("postgres", False),
        *(pytest.param(kind, True, marks=long) for kind in ("postgres", "mariadb", "mysql")),
    ],
)
def test_a_rolling_deploy_loses_and_repeats_nothing(project, kind, kills):
    pytest.importorskip("gunicorn")
    billing = project(kind)
    billing.run("manage.py", "migrate")
    hosts, releases = Hosts(billing), ["* * * * * *", "*/1 * * * * *"]
    for host in hosts.ports:
        hosts.start(host, releases[0])
    for host in hosts.ports:
        hosts.await_answer(host)
    with ThreadPoolExecutor(1) as thread:
        client = thread.submit(hosts.subscribe)
        try:
            hosts.await_billing()
            for host in hosts.ports:
                hosts.stop(host)
                hosts.await_billing()
                hosts.start(host, releases[1])
                hosts.await_answer(host)
            if kills:
                hosts.programs["a"].send_signal(signal.SIGHUP)
                hosts.await_billing()
                os.killpg(hosts.programs.pop("b").pid, signal.SIGKILL)
            hosts.await_billing()
        finally:
            hosts.done.set()
        client.result()
    trials = "SELECT customer FROM billing_subscription WHERE in_trial AND customer LIKE '%0'"
    until(lambda: not billing.sql(trials))
    until(lambda: not billing.sql("SELECT 1 FROM otpy_cron_slot WHERE state <> 'done'"))
    for host in hosts.programs:
        hosts.stop(host)
    audit(billing, hosts.subscribed, kills)


def audit(billing, subscribed, kills):
    customers = [name for (name,) in billing.sql("SELECT customer FROM billing_subscription")]
    assert sorted(customers) == sorted(subscribed)
    stored = billing.sql("SELECT 1 FROM otpy_cron_entry WHERE name LIKE '@stored trial%'")
    assert len(stored) == len(subscribed)
    invoices = billing.sql("SELECT subscription_id, run, mails FROM billing_invoice")
    assert set(Counter(row[:2] for row in invoices).values()) == {1}
    assert max(mails for *_, mails in invoices) == 1
    times = sorted({datetime.fromisoformat(run.partition("@")[2]) for _, run, _ in invoices})
    assert {b - a for a, b in itertools.pairwise(times)} == {timedelta(seconds=1)}
    if not kills:  # each worker has left the ledger and given its term back
        assert billing.sql("SELECT holder FROM otpy_cron_node") == []
        assert billing.sql("SELECT 1 FROM otpy_elections WHERE until > now()") == []
    assert "Traceback" not in billing.log


@pytest.mark.parametrize(
    ("kind", "outage", "requests"),
    [
        ("postgres", "kill", 8),
        *(
            pytest.param(kind, outage, 24, marks=long)
            for kind in ("postgres", "mariadb")
            for outage in ("kill", "pause")
        ),
    ],
)
def test_recycled_workers_without_a_home_serve_through_an_outage(
    project, own_server, kind, outage, requests
):
    pytest.importorskip("gunicorn")
    billing = project(kind, servers=own_server, HOME=os.devnull, BILLING_SCHEDULE="* * * * * *")
    port = free_port()
    billing.run("manage.py", "migrate")
    billing.sql("INSERT INTO billing_subscription (customer, in_trial) VALUES ('ada', FALSE)")
    options = f"--timeout {WAIT:.0f} --workers 2 --preload --max-requests 3"
    master = billing.start(f"-m gunicorn -b 127.0.0.1:{port} {options} billing.wsgi")
    hosts = Hosts(billing)
    hosts.await_billing()
    getattr(billing.server, outage)()
    try:
        assert [fetch(port, "/") for _ in range(requests)] == ["Billing"] * requests
        assert billing.log.count("Booting worker") > 2
    finally:
        (billing.server.start if outage == "kill" else billing.server.resume)()
    hosts.await_billing()
    assert fetch(port, "/subscribe/bob/14", "POST")
    assert master.poll() is None
    invoices = billing.sql("SELECT subscription_id, run FROM billing_invoice")
    assert len(invoices) == len(set(invoices))
    assert "with --max-requests" in billing.log
