"""The steps for clusters, their databases and the rights in them."""

import re
import tomllib

import pytest

from tests.across.upgrading.databases import Database
from tests.across.upgrading.databases import postgres as postgres
from tests.across.upgrading.steps import OLD, RUN, code_of, shown_by, step
from tests.helpers.paths import ROOT
from tests.helpers.programs import COOKIE
from tests.helpers.releases import git, needing_history

ELSEWHERE = [
    shown_by(
        "cookie",
        "across/released/test_joining.py::test_a_cluster_without_a_cookie_must_stop_before_the_deploy",
        "across/released/test_joining.py::test_one_service_leads_in_a_deploy_and_a_rollback",
    ),
    shown_by(
        "too-old",
        "across/released/test_too_old.py::test_a_node_does_not_start_and_says_how_to_upgrade",
        error="Upgrade one release at a time, or stop all old nodes",
    ),
    shown_by(
        "loopback",
        "joining/hosts/test_addresses.py::"
        "test_a_host_name_that_leads_to_loopback_is_refused_beside_another_host",
        error="resolves to a loopback address",
    ),
    shown_by(
        "other-server",
        "django/test_mysql_options.py::test_otpy_agrees_with_pymysql",
        "django/test_mysql_options.py::test_mysqlclient_uses_a_socket_only_for_localhost",
    ),
]
SERVICE = """
from otpy import GenServer, Global, Ok

class Report(GenServer, {options}):
    def init(self, arg):
        print("started", flush=True)
        return Ok(None)

    def handle_tick(self, state):
        print("ticks", flush=True)

children = [Report]
"""
PLAIN = SERVICE.format(options="every=60")
TICKING = SERVICE.format(options='name=Global("report"), every=60')
LEADER = """
import os, threading
from otpy import Leader, Postgres, election, supervisor

has_led = threading.Event()

class Report(Leader, election={election}):
    def elected(self, state, lease):
        has_led.set()

supervisor.start_link([Report])
has_led.wait()
print("has led")
"""


@step("python")
def test_the_page_names_the_least_versions_and_09_accepts_them():
    with needing_history():
        old = tomllib.loads(git("show", f"{OLD}:pyproject.toml").decode())["project"]
    new = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert new["requires-python"] == ">=3.14"
    assert re.match(r"(?i)django>=5\.2\.8\b", *new["optional-dependencies"]["django"])
    assert "Programming Language :: Python :: 3.14" in old["classifiers"]


@step("cookie", error="the cluster needs a cookie")
def test_a_cluster_in_postgres_needs_a_cookie(release, postgres):
    release.write("shop.py", PLAIN)
    release.serves_only_on_09(RUN, "ticks\n", **postgres.cluster() | {"OTPY_COOKIE": None})
    release.serves(RUN, "ticks\n", **postgres.cluster())


@step("cookie", error="the cluster needs a cookie")
def test_a_script_passes_the_cookie_to_postgres(release, postgres):
    script = 'import otpy\notpy.start_node("script", cluster={!r}, host="127.0.0.1", {}).stop()'
    release.breaks(script.format(postgres.url(), ""))
    release.runs(script.format(postgres.url(), f"cookie={COOKIE!r}"))


@step("another-cookie", error="so both would run the same jobs")
@pytest.mark.full_run
def test_two_applications_in_postgres_need_names(release, postgres):
    release.write("shop.py", PLAIN)
    release.start(RUN, **postgres.cluster()).prints("ticks\n")
    blog = postgres.cluster() | {"OTPY_COOKIE": "the cookie of another application"}
    release.serves_only_on_09(RUN, "ticks\n", **blog)
    release.serves(RUN, "ticks\n", **blog, OTPY_CLUSTER_NAME="blog")


@step("name-without-cluster", error="has no effect without OTPY_CLUSTER")
def test_a_name_needs_a_cluster(release):
    release.write("shop.py", PLAIN)
    release.serves_only_on_09(RUN, "ticks\n", OTPY_CLUSTER_NAME="shop")
    release.serves(RUN, "ticks\n")


@step("url-as-name", error=("BadArgument", "but this is a URL"), warning="is the name, not the URL")
def test_a_url_is_no_name_for_postgres(release, postgres):
    server = postgres.server
    release.variables |= {"PGHOST": "127.0.0.1", "PGPORT": server.port, "PGUSER": "postgres"}
    release.variables |= {"PGDATABASE": postgres.name, "URL": postgres.url()}
    release.breaks(LEADER.format(election='Postgres(os.environ["URL"])'), "has led")
    release.runs(LEADER.format(election='Postgres("report", os.environ["URL"])'), "has led")
    elections = postgres.sql("SELECT count(*) FROM otpy_elections")
    assert elections == [(2 if release.is_old else 1,)]


@step("bad-port", error="the port is not a number")
def test_each_host_of_postgres_needs_a_valid_port(release, postgres):
    def program(port):
        hosts = f"host=127.0.0.1:{port}&host=127.0.0.1:{postgres.server.port}"
        url = f"postgresql://postgres@/{postgres.name}?{hosts}"
        return LEADER.format(election=f'Postgres("report", "{url}")')

    release.breaks(program("543x"), "has led")
    release.runs(program(postgres.server.port), "has led")


@step("other-server")
def test_the_service_of_postgres_comes_before_the_variables(release, postgres, servers):
    other = servers("postgres")
    other.sql(f"CREATE DATABASE {postgres.name}")
    login = f"user=postgres\ndbname={postgres.name}\nhost=127.0.0.1\nport={postgres.server.port}"
    release.variables |= {"PGSERVICEFILE": release.write("services", f"[shop]\n{login}\n")}
    program = LEADER.format(election='Postgres("report", "service=shop")')
    release.runs(program, "has led", PGHOST="127.0.0.1", PGPORT=other.port)
    used = other if release.is_old else postgres.server
    assert used.sql("SELECT name FROM otpy_elections", database=postgres.name) == [("report",)]


@step("tick-rights", error="ticks only under a lease")
@pytest.mark.full_run
def test_a_ticking_server_needs_rights_in_postgres(release, postgres):
    release.write("shop.py", TICKING)
    release.serves(RUN, "ticks\n", **postgres.cluster())
    role = postgres.role()
    postgres.sql(f"GRANT ALL ON otpy_nodes TO {role}")
    release.serves_only_on_09(RUN, "ticks\n", **postgres.cluster(role))
    if not release.is_old:
        postgres.sql(code_of("tick-rights").replace("your_role", role))
        release.serves(RUN, "ticks\n", **postgres.cluster(role))


@step("tick-rights")
@pytest.mark.full_run
def test_the_error_has_the_sql_if_postgres_lacks_the_table_of_leases(release, postgres):
    release.write("shop.py", PLAIN)
    release.serves(RUN, "ticks\n", **postgres.cluster())
    role = postgres.role()
    postgres.sql(f"GRANT ALL ON otpy_nodes TO {role}")
    release.write("shop.py", TICKING)
    said = release.serves_only_on_09(RUN, "ticks\n", **postgres.cluster(role))
    if not release.is_old:
        postgres.follow(said, role)
        release.serves(RUN, "ticks\n", **postgres.cluster(role))


@step("ticks-wait", error="waits for its lease")
@pytest.mark.full_run  # the node reports the wait only after several seconds
def test_a_tick_waits_for_its_lease_in_postgres(release, postgres):
    release.write("shop.py", TICKING)
    release.start(RUN, **postgres.cluster()).prints("ticks\n").close()
    postgres.sql("DELETE FROM otpy_nodes")
    if release.is_old:
        assert postgres.sql("SELECT to_regclass('otpy_elections')") == [(None,)]
        release.serves(RUN, "ticks\n", **postgres.cluster())
    else:
        postgres.sql("UPDATE otpy_elections SET until = now() + interval '1 hour'")
        assert "ticks\n" not in release.serves(RUN, "waits for its lease", **postgres.cluster())

    leader = SERVICE.format(options='election=Global("report"), every=60')
    release.write("shop.py", leader.replace("GenServer", "Leader"))
    release.serves(RUN, "ticks\n", **postgres.cluster())


@step("supabase", error=("cannot revoke the rights", "permission denied for table"))
@pytest.mark.full_run
def test_a_role_needs_a_grant_of_its_own_in_postgres_as_on_supabase(release, own_server):
    postgres = Database(own_server("postgres"))  # all databases of a server share its roles
    postgres.sql("CREATE ROLE anon; CREATE ROLE authenticated")
    role = postgres.role()
    release.write("shop.py", PLAIN)
    release.serves(RUN, "ticks\n", **postgres.cluster())
    postgres.sql("GRANT ALL ON otpy_nodes TO PUBLIC")
    release.serves_only_on_09(RUN, "ticks\n", **postgres.cluster(role))
    release.serves(RUN, "ticks\n", **postgres.cluster())  # the owner revokes the rights
    release.serves_only_on_09(RUN, "ticks\n", **postgres.cluster(role))
    postgres.sql(f"GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_nodes TO {role}")
    release.serves(RUN, "ticks\n", **postgres.cluster(role))


@step("start-probe")
@pytest.mark.full_run
def test_a_horde_waits_for_a_silent_postgres(release):
    program = """
        import socket, time
        from otpy import horde, supervisor

        silent = socket.create_server(("127.0.0.1", 0))
        store = f"postgresql://shop@127.0.0.1:{silent.getsockname()[1]}/shop"
        began = time.monotonic()
        supervisor.start_link([horde.child_spec(name="shop", store=store)])
        print("seconds:", time.monotonic() - began, flush=True)
    """
    found = release.start(program).satisfies(lambda text: re.search(r"seconds: (.+)\n", text))
    assert (float(found[1]) >= 5) != release.is_old
