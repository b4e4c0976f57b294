"""The manual's unit under systemd. Two copies on the host stand in for two hosts."""

from uuid import uuid4

import pytest

from tests.across.recipes.as_root.debian import ADDRESS, PROJECT, UNPLUGGED
from tests.across.recipes.as_root.load import Load
from tests.across.recipes.as_root.services import Service
from tests.across.recipes.manual import FOR_LEAD, FOR_UVICORN, INSTALL, START_UNIT
from tests.helpers.waiting import until

pytestmark = [pytest.mark.full_run, pytest.mark.timeout(1800)]

COOKIE = "a-cookie-for-these-tests-only"
OTPY = "/srv/app/bin/otpy"
SET_UP = f"""
cd {PROJECT}
{INSTALL}
/srv/app/bin/pip install fastapi uvicorn
cp worker.py beat.sh /srv/app
pg_createcluster "$(ls /usr/lib/postgresql)" main -o listen_addresses='*'
echo 'host all all all scram-sha-256' >> "$(ls /etc/postgresql/*/main/pg_hba.conf)"
systemctl daemon-reload
systemctl start "postgresql@$(ls /usr/lib/postgresql)-main"
runuser -u postgres -- psql -c "CREATE ROLE app LOGIN PASSWORD 'secret'"
"""
DATABASE = '"postgresql@$(ls /usr/lib/postgresql)-main"'
LEAD = FOR_LEAD.partition(" -- ")[0] + " -- /srv/app/beat.sh /var/lib/app/lock"
WARNINGS = "--priority=warning"


@pytest.fixture(scope="module")
def installed(host):
    host.run(SET_UP)


@pytest.fixture
def url(host, installed):
    """The URL of a new database, which ``/etc/app/env`` names."""
    name = f"app_{uuid4().hex}"
    until(lambda: host.succeeds("pg_isready"))  # the host may have just booted
    host.run(f"runuser -u postgres -- createdb --owner app {name}")
    url = f"postgresql://app:secret@localhost/{name}?sslmode=require"
    host.write("/etc/app/env", f"OTPY_CLUSTER={url}\nOTPY_COOKIE={COOKIE}\n")
    host.path("/etc/app/env").chmod(0o600)
    return url


@pytest.fixture
def service(host, url):
    """Install a copy of the unit. The first is named ``app``, as in the manual."""
    made = []

    def install(*settings):
        number = len(made)
        made.append(Service(host, f"app{number or ''}", 8000 + number, settings))
        return made[-1]

    yield install
    for one in made:
        one.remove()


def runs(command):
    return f"ExecStart=\nExecStart={command}"


def kill(service):
    service.host.run(f"kill -9 {service.show('MainPID')}")


def test_two_copies_serve_through_a_restart_and_a_kill(host, service):
    first, second = service(), service()
    first.do("start").logs("bills")
    second.do("start")
    until(lambda: len(second.get("nodes").split()) == 2)
    assert first.get("square/7") == "49"
    until(lambda: "billing" in first.show("StatusText"))
    with Load(host) as load:
        load.goes_to(first.address, second.address)
        first.do("restart")
        second.logs("bills")
        load.goes_to(first.address, second.address)
        assert first.journal(WARNINGS) == second.journal(WARNINGS) == []

        kill(second)
        second.becomes("NRestarts", "1").becomes("ActiveState", "active")
        until(lambda: (first.journal() + second.journal()).count("bills") == 3)
        load.goes_to(first.address, second.address)
        load.finish()
    assert [one.do("stop").show("Result") for one in (first, second)] == ["success", "success"]


def test_after_a_reboot_the_service_waits_for_the_network_and_has_its_state(host, service):
    app = service()
    assert f"@{ADDRESS}" in host.run(START_UNIT)
    assert app.get(f"add/shoes/3/{uuid4()}") == "3"

    host.write(UNPLUGGED, "")
    host.reboot()
    try:
        until(lambda: host.succeeds("pg_isready"))
        assert host.run("systemctl list-jobs --no-legend app.service").endswith("waiting")
    finally:
        host.run(f"rm {UNPLUGGED}; systemctl start cable")
    app.becomes("ActiveState", "active")
    assert app.get("nodes").endswith(f"@{ADDRESS}")  # and not 127.0.0.1, like the database
    assert app.get(f"add/shoes/1/{uuid4()}") == "4"
    app.logs("bills", times=2)


def test_one_program_leads_through_a_restart_a_kill_and_a_reboot(host, service, url):
    host.write("/etc/app/env", f"OTPY_ELECTION={url}\n")
    first, second = service("ExecStart=", LEAD), service("ExecStart=", LEAD)

    def lines():
        return first.journal() + second.journal()

    first.do("enable --now").logs("works")
    second.do("enable --now").logs("follows in 'beat'")
    first.do("restart").logs("ends cleanly")
    second.logs("works")

    kill(second)
    second.becomes("NRestarts", "1").becomes("ActiveState", "active")
    until(lambda: lines().count("works") == 3)

    host.reboot()
    for one in (first, second):
        one.becomes("ActiveState", "active")
    until(lambda: host.run("pgrep --count --exact beat.sh", code=None) == "1")
    assert "two at once" not in lines()


def test_systemd_keeps_trying_while_a_dependency_is_away(host, service):
    """Without pauses, systemd would give up after five starts."""
    host.write("/srv/app/relay.py", RELAY)
    app = service(runs(f"{OTPY} run relay:children")).do("start --no-block")
    app.logs("the module of relay:children raised", times=12, options=WARNINGS)
    host.run("systemd-run --unit=cache python3 -m http.server --bind 127.0.0.1 6379")
    app.becomes("ActiveState", "active")
    host.run("systemctl stop cache")


RELAY = """
import socket

cache = socket.create_connection(("127.0.0.1", 6379))
children = []
"""


def test_the_service_starts_when_its_database_is_back(host, service):
    host.run(f"systemctl stop {DATABASE}")
    try:
        app = service().do("start --no-block")
        app.logs("worker:children did not start", options=WARNINGS)
    finally:
        host.run(f"systemctl start {DATABASE}")
    app.becomes("ActiveState", "active").logs("bills")


def test_a_migration_may_take_longer_than_systemd_usually_allows(host, service):
    host.write("/srv/app/migrating.py", MIGRATING)
    app = service(runs(f"{OTPY} run migrating:children")).do("start --no-block")
    app.logs("migration begins")
    # This command fails when the usual time for a start is over.
    host.run("systemd-run --service-type=notify sleep infinity", code=1)
    assert app.show("ActiveState") == "activating"
    host.run("touch /var/lib/app/migrated")
    app.becomes("ActiveState", "active")
    assert app.journal().count("migration begins") == 1


MIGRATING = """
import os

from otpy import election, process


def migrate():
    print("migration begins")
    while not os.path.exists("/var/lib/app/migrated"):
        process.sleep(0.1)


children = [election.once(election.in_database("migration", os.environ["OTPY_CLUSTER"]), migrate)]
"""


def test_the_journal_shows_a_crash_among_its_warnings(service):
    app = service().do("start")
    app.get("crash")
    app.logs("Fragile.crash raised ZeroDivisionError", options="--priority=err")
    app.logs("    return 1 / 0", options="--priority=err")
    app.logs("bills")
    assert [line for line in app.journal(WARNINGS) if " INFO " in line or line == "bills"] == []
    assert [line for line in app.journal() if line.startswith("<")] == []


@pytest.mark.parametrize("settings", ["", "KillMode=control-group"], ids=["manual", "default kill"])
def test_the_watchdog_names_the_code_that_hangs_and_restarts_the_service(host, service, settings):
    first, second = service(settings), service()
    first.do("start").logs("bills")
    second.do("start")
    host.run(f"curl -s -m 1 http://{first.address}/hang", code=None)
    second.logs("bills")
    assert "worker.py" in first.logs("in hang", options=WARNINGS)[0]
    first.becomes("NRestarts", "1").becomes("ActiveState", "active")


@pytest.mark.parametrize("has_account", [False, True])
def test_the_service_can_write_only_to_its_own_folders(host, service, has_account, request):
    """With an account, its home would be in /home, where libpq looks for certificates."""
    if has_account:
        host.run("useradd --create-home app")
        request.addfinalizer(lambda: host.run("userdel --force --remove app"))
    app = service().do("start")
    folders = ["var/lib/app", "tmp", "srv/app", "etc", "home/app", "var/lib"]
    assert [one for one in folders if app.get(f"writable/{one}") == "True"] == folders[:2]
    assert app.get("tls") == "True"
    assert host.succeeds("systemd-analyze security --threshold=29 app")
    assert "app.service" not in host.run("systemd-analyze verify app.service 2>&1")


STARTS = {
    "run": f"{OTPY} run idle:children",
    "no cluster": f"env OTPY_CLUSTER=none {OTPY} run idle:children",
    "static": f"{OTPY} run idle:children --name a@{ADDRESS} --discovery static:a@{ADDRESS}:9100",
    "first use": "/srv/app/bin/python idle.py",
}
IDLE = """
import threading

from fastapi import FastAPI

from otpy import Task, asgi, supervisor

children = [(Task, lambda: print("has started"))]
app = FastAPI(lifespan=asgi.lifespan(children, node="web"))
if __name__ == "__main__":
    supervisor.start_link(children)
    threading.Event().wait()
"""


@pytest.mark.parametrize("start", STARTS)
def test_a_node_starts_in_the_sandbox_without_a_database(host, service, start):
    host.write("/etc/app/env", f"OTPY_COOKIE={COOKIE}\n")
    host.write("/srv/app/idle.py", IDLE)
    app = service(runs(STARTS[start]), "Type=exec", "WatchdogSec=0").do("start")
    app.logs("has started")
    assert (app.journal(WARNINGS), app.show("NRestarts")) == ([], "0")


def test_a_web_server_starts_with_the_lines_for_it(host, service):
    host.write("/etc/app/env", f"OTPY_COOKIE={COOKIE}\n")
    host.write("/srv/app/app.py", IDLE)
    app = service("ExecStart=", FOR_UVICORN).do("start")
    app.logs("has started")
    until(lambda: app.get("docs"))
    assert (app.show("WatchdogUSec"), app.do("stop").show("Result")) == ("0", "success")


def test_a_start_that_hangs_can_be_asked_where_it_waits(host, service):
    host.write("/srv/app/stuck.py", "print('connects')\nimport time\ntime.sleep(600)\n")
    app = service(runs(f"{OTPY} run stuck:children")).do("start --no-block")
    app.logs("connects")
    app.do("kill --kill-who=main -s ABRT").logs("stuck.py, line", options=WARNINGS)
    app.logs("connects", times=2)


def test_a_unit_that_forbids_netlink_is_told_so(service):
    families = "RestrictAddressFamilies=\nRestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX"
    app = service(families, "Restart=no").do("start --no-block")
    app.logs("AF_NETLINK", options=WARNINGS)
    assert app.becomes("ActiveState", "failed").show("ExecMainStatus") == "3"
