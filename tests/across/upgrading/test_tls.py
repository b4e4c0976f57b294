"""The steps for TLS settings that 0.9 has ignored."""

import pytest

from tests.across.upgrading.steps import shown_by, step
from tests.helpers.servers.certificates import certificate
from tests.helpers.waiting import until

ELSEWHERE = [
    shown_by(
        "tls-mysql-options",
        "django/test_mysql_options.py::test_what_otpy_cannot_honour_is_refused_by_its_name",
        "election/test_mysql.py::test_djangos_ssl_context_decides_which_server_is_trusted",
    ),
]


def election(call):
    return f"from otpy.election import Consul, Etcd\n{call}"


@step("tls-consul-etcd", error=("cannot honour CONSUL_CAPATH", "means plain HTTP"))
def test_consul_needs_the_file_of_its_authority_and_https(release):
    authority = certificate(release.folder)
    secure = election('Consul("job", "https://127.0.0.1:1")')
    release.breaks(secure, CONSUL_CAPATH=release.folder)
    release.runs(secure, CONSUL_CACERT=authority)
    release.breaks(election(f'Consul("job", "127.0.0.1:1", ca="{authority}")'))
    release.runs(election(f'Consul("job", "https://127.0.0.1:1", ca="{authority}")'))


@step("tls-consul-etcd", error="does not look up the members")
def test_etcd_needs_its_endpoints(release):
    release.variables["ETCDCTL_DISCOVERY_SRV"] = "example.test"
    release.breaks(election('Etcd("job")'))
    release.runs(election('Etcd("job", endpoints=["http://127.0.0.1:1"])'))


@pytest.fixture
def mariadb(own_server, tmp_path):
    """A server whose certificate is for 127.0.0.1, and is its own authority."""
    (tmp_path / "server").mkdir()
    pem = certificate(tmp_path / "server")
    server = own_server("mariadb", f"--ssl-cert={pem}", f"--ssl-key={pem}")
    server.pem = pem
    return server


@step("tls-mysql-certificate", error="its certificate is not accepted")
def test_the_authority_must_be_that_of_mariadb(release, mariadb):
    program = """
        import os
        from otpy import MySQL, election, supervisor

        supervisor.start_link([election.once(MySQL("job", os.environ["URL"]), print, "has led")])
    """
    url = f"{mariadb.url}?ssl_mode=REQUIRED&ssl_ca="
    release.breaks(program, "has led", URL=f"{url}{certificate(release.folder)}")
    release.runs(program, "has led", URL=f"{url}{mariadb.pem}")


@step("tls-mysql-options", error="cannot honour the TLS setting")
@pytest.mark.full_run
def test_the_password_of_a_key_for_mariadb_needs_a_context(release, mariadb):
    pytest.importorskip("django")
    program = """
        import ssl, django, pymysql
        from django.conf import settings

        pymysql.install_as_MySQLdb()
        server = {{"HOST": "127.0.0.1", "PORT": {port}, "USER": "root", "NAME": "jobs"}}
        database = {{"ENGINE": "django.db.backends.mysql", "OPTIONS": {{"ssl": {ssl}}}, **server}}
        settings.configure(DATABASES={{"default": database}}, INSTALLED_APPS=["otpy.django"])
        django.setup()

        from otpy import election, supervisor
        from otpy.django import DatabaseElection

        supervisor.start_link([election.once(DatabaseElection("job"), print, "has led")])
    """
    pem = str(mariadb.pem)
    files = {"ca": pem, "password": "of the key"}
    release.breaks(program.format(port=mariadb.port, ssl=files), "has led")
    context = f"ssl.create_default_context(cafile={pem!r})"
    release.runs(program.format(port=mariadb.port, ssl=context), "has led")


@step("tls-home", error="may not look there")
@pytest.mark.linux
def test_postgres_needs_its_authority_if_the_home_folder_is_denied(release, own_server):
    server = own_server("postgres")
    authority = server.add_certificate()
    server.sql("ALTER SYSTEM SET ssl = on")
    server.sql("SELECT pg_reload_conf()")
    until(lambda: server.sql("SHOW ssl") == [("on",)])
    program = """
        import os
        from otpy import Postgres, election, supervisor

        def stat(path, *args, stat=os.stat, **options):  # a mode would not keep root out
            if str(path).startswith("/denied/"):
                raise PermissionError(path)
            return stat(path, *args, **options)

        os.stat = stat
        chosen = Postgres("job", os.environ["URL"])
        supervisor.start_link([election.once(chosen, print, "has led")])
    """
    url = server.url(sslmode="require")
    release.breaks(program, "has led", URL=url, HOME="/denied")
    release.runs(program, "has led", URL=f"{url}&sslrootcert={authority}", HOME="/denied")
    release.runs(program, "has led", URL=url)
