"""Each kind of program joins with the URL and the cookie: without a name or a port."""

import re
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from tests.helpers import needs
from tests.helpers.servers import mariadb
from tests.helpers.waiting import until
from tests.joining.hosts.checks import LS, address_in, formed, job_starts, shown_by
from tests.joining.hosts.database import PASSWORD
from tests.joining.hosts.network import PATIENCE, PROGRAMS

pytestmark = pytest.mark.linux

TWO_WORKERS = ("--workers=2", f"--timeout-worker-healthcheck={PATIENCE}")
DJANGO_APP = "django.core.wsgi:get_wsgi_application()"


def cookie_files(network):
    return list(network.folder.glob("host*/.otpy/cookie"))


def test_web_workers_of_two_hosts_lose_none_of_200_simultaneous_writes(network, database):
    hosts = network.hosts(2)
    servers = [host.uvicorn(database.url, *TWO_WORKERS, STORE=database.url) for host in hosts]
    formed(*servers, nodes=4)
    for server in servers:
        until(server.host.serves)
    assert job_starts(*servers) == 1

    with ThreadPoolExecutor(8) as clients:
        answers = set(clients.map(lambda host: host.request("POST", "/add/1"), hosts * 100))
    assert answers == {(200, str(count)) for count in range(1, 201)}

    for server in servers:
        server.stop()
    assert database.names() == set()
    assert cookie_files(network) == []


def test_services_scripts_and_commands_of_all_kinds_form_one_cluster(network, database):
    url = database.url
    django = {"DJANGO_SETTINGS_MODULE": f"{PROGRAMS}.django_settings", "STORE": url}
    first, second, third, laptop = network.hosts(4)
    services = [
        first.uvicorn(url, STORE=url),
        second.gunicorn(OTPY_CLUSTER=url),
        third.gunicorn(app=DJANGO_APP, **django),
        first.python("django", "otpy", "run", **django),
        second.service(url),
    ]
    names = formed(*services)
    assert [address_in(one.name) for one in services] == [one.host.address for one in services]
    (leader,) = [one.name for one in services if job_starts(one)]

    answer = f"the job runs on {leader}"
    assert answer in laptop.script(url, "call").output()
    assert answer in laptop.python(f"{PROGRAMS}.script", "call_from_django", **django).output()
    assert shown_by(laptop.otpy(url, *LS)) == names
    assert shown_by(laptop.python("django", "otpy", *LS, **django)) == names
    assert database.names() == names
    assert job_starts(*services) == 1

    for service in services:
        service.stop()
        assert PASSWORD not in service.log
    assert database.names() == set()
    assert cookie_files(network) == []


def test_the_observer_shows_the_nodes_of_other_hosts(network, database):
    names = formed(*(host.service(database.url) for host in network.hosts(2)))
    laptop = network.host()
    observer = laptop.otpy(database.url, "observer")
    link = urlsplit(until(lambda: re.search(r"Open (http\S+)\s", observer.log))[1])
    with laptop.http(link.port) as browser:
        browser.request("GET", f"{link.path}?{link.query}")
        cookie = browser.getresponse().headers["Set-Cookie"].partition(";")[0]
    with laptop.http(link.port) as browser:
        browser.request("GET", "/live/cluster", headers={"Cookie": cookie})
        with browser.getresponse() as events:
            assert any(all(name in line.decode() for name in names) for line in events)


def test_sqlite_means_the_nodes_of_one_host(network):
    url = f"sqlite:///{network.folder}/shop.db"
    here, there = network.hosts(2)
    elsewhere = there.service(url).started()
    formed(here.service(url), here.service(url))
    formed(elsewhere)


def test_three_hosts_meet_through_mariadb(network):
    needs.server(mariadb.MISSING)
    host = network.host()
    setup = host.home / "setup.sql"
    setup.write_text(
        "CREATE DATABASE shop;\n"
        f"CREATE USER app IDENTIFIED BY '{PASSWORD}';\n"
        "GRANT ALL ON shop.* TO app;\n"
    )
    common = ["--no-defaults", "--user=root", "--skip-name-resolve", f"--datadir={host.home}/data"]
    common += mariadb.Server.small
    host.start("mariadb-install-db", *common, "--skip-test-db").output()
    files = [f"--socket={host.home}/socket", f"--init-file={setup}"]
    host.start(mariadb.PROGRAM, *common, *files).await_log("ready for connections")

    url = f"mysql://app:{PASSWORD}@{host.address}/shop"
    services = [one.service(url) for one in network.hosts(3)]
    names = formed(*services)
    assert job_starts(*services) == 1
    assert shown_by(network.host().otpy(url, *LS)) == names
