"""Django's ``OPTIONS`` lead otpy to the driver's server, with TLS that is at least as strict."""

import ssl
from types import SimpleNamespace

import pytest

from otpy import BadArgument, StoreRefused
from otpy._stores.mysql import mysql_url
from tests.helpers.servers.certificates import certificate

pymysql = pytest.importorskip("pymysql")
pytest.importorskip("django")

from otpy.django._databases import _conninfo  # noqa: E402
from otpy.django._mysql_options import C_VARIABLES, url_for  # noqa: E402

PYMYSQL, MYSQLCLIENT = True, False
LOGIN = '[client]\nuser = me\npassword = "p@/ #%s"\nhost = db\nport = 7\n'


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    made = tmp_path_factory.mktemp("options")
    certificate(made).rename(made / "ca.pem")
    return made


@pytest.fixture(autouse=True)
def environment(folder, monkeypatch):
    monkeypatch.chdir(folder)
    for name in C_VARIABLES.values():
        monkeypatch.delenv(name, raising=False)


def arguments(file, options):
    with open("my.cnf", "w", encoding="utf-8", newline="") as written:
        written.write(file)
    return {"database": "a b", "read_default_file": "my.cnf", **options}


def read(driver, file="", **options):
    return mysql_url(url_for(arguments(file, options), driver))


def strictness(context, is_required):
    return is_required, context.verify_mode != ssl.CERT_NONE, context.check_hostname


@pytest.mark.parametrize(
    ("file", "options"),
    [
        (LOGIN, {"host": "::1", "ssl": {"use_tls": True}}),
        (f"{LOGIN}[shop]\nuser=you\n", {"read_default_group": "shop"}),
        (f"{LOGIN}socket=/s\n!includedir /none\n", {}),
        (f"{LOGIN}ssl_ca='ca.pem'\nssl-mode=DISABLED\nssl-verify-server-cert=0\n", {}),
        (LOGIN, {"ssl": {"ca": "ca.pem"}}),
        (f"{LOGIN}ssl-disabled=1\n", {"ssl": {"ca": "ca.pem"}}),
        (f"{LOGIN}ssl-verify-identity=off\n", {"ssl": {"ca": "ca.pem"}}),
        (f"{LOGIN}ssl-verify-cert=0\n", {"ssl": {"ca": "ca.pem", "check_hostname": False}}),
        (f"{LOGIN}ssl-mode=PREFERRED\n", {"ssl": {"ca": "ca.pem", "check_hostname": False}}),
        (LOGIN, {"ssl": {"capath": "."}}),
        (LOGIN, {"ssl": {"ca": "ca.pem", "check_hostname": False}}),
        (LOGIN, {"ssl": {"ca": "ca.pem", "check_hostname": False, "verify_mode": "none"}}),
        (LOGIN, {"ssl": {"verify_mode": "required", "check_hostname": False}}),
        (LOGIN, {"ssl": {"cipher": "ECDHE-RSA-AES256-GCM-SHA384"}}),
        (LOGIN, {"ssl": False, "ssl_ca": "ca.pem", "ssl_verify_identity": True}),
    ],
)
def test_otpy_agrees_with_pymysql(file, options):
    ours = read(PYMYSQL, file, **options)
    theirs = pymysql.Connection(defer_connect=True, **arguments(file, options))
    server = (theirs.unix_socket, 0) if theirs.unix_socket else (theirs.host, theirs.port)
    assert (ours.hosts, ours.user, ours.database) == ([server], theirs.user, theirs.db)
    assert ours.password.encode() == theirs.password
    context = ours.tls.context()
    assert strictness(context, ours.needs_tls) == strictness(theirs.ctx, theirs._ssl_required)
    if "cipher" in str(options):
        assert context.get_ciphers() == theirs.ctx.get_ciphers()


@pytest.mark.parametrize(
    ("lines", "options", "needs_tls", "verification"),
    [
        ("ssl", {}, True, "none"),
        ("ssl-verify-server-cert", {}, True, "identity"),
        ("init-command=x\n  loose_ssl_verify_server_cert = ON", {}, True, "identity"),
        ("[Client-MariaDB]\nssl-verify-server-cert=true", {"ssl": True}, True, "identity"),
        ("[shop]\nssl-mode=VERIFY_CA", {"read_default_group": "shop"}, True, "authority"),
        ("[mysqld]\nssl-crl=x", {}, False, "none"),
        ("skip-ssl-verify-server-cert\nssl-fips-mode=OFF\ntls-version=TLSv1.2", {}, False, "none"),
        ("", {"ssl": {"ca": "ca.pem"}}, True, "authority"),
        ("ssl-disabled\nssl-verify-cert=0", {"ssl": {"ca": "ca.pem"}}, True, "authority"),
        ("ssl-mode=PREFERRED\nssl-ca=ca.pem", {}, False, "none"),
        ("", {"ssl": {"capath": "."}, "ssl_mode": "REQUIRED"}, True, "authority"),
        ("", {"ssl": {"ca": "ca.pem"}, "ssl_mode": "VERIFY_IDENTITY"}, True, "identity"),
        ("", {"client_flag": pymysql.constants.CLIENT.SSL}, True, "none"),
    ],
)
def test_what_mysqlclient_verifies(lines, options, needs_tls, verification):
    url = read(MYSQLCLIENT, f"{LOGIN}{lines}\n", **options)
    assert (url.needs_tls, url.tls.verification) == (needs_tls, verification)


def test_mysqlclient_uses_a_socket_only_for_localhost(monkeypatch):
    file = "[client-server]\nsocket=/s\n"
    monkeypatch.setenv("MYSQL_TCP_PORT", "7")
    assert read(MYSQLCLIENT, file).hosts == [("/s", 0)]
    assert read(MYSQLCLIENT, file, host="db").hosts == [("db", 7)]
    assert read(MYSQLCLIENT, f"{file}protocol=TCP\n").hosts == [("localhost", 7)]


@pytest.mark.parametrize("driver", [PYMYSQL, MYSQLCLIENT])
def test_a_file_as_windows_saves_it(driver):
    file = f"\ufeff# login\n{LOGIN}compress\ncharset = utf8 # or so\n[client]\nport = 8\n"
    url = read(driver, file.replace("\n", "\r\n"))
    assert (url.user, url.password, url.hosts) == ("me", "p@/ #%s", [("db", 8)])


@pytest.mark.parametrize(
    ("driver", "file", "options", "why"),
    [
        (PYMYSQL, f"!includedir /etc\n{LOGIN}", {}, "follow !include .* line 1 of my.cnf"),
        (PYMYSQL, "password=hunter2\n", {}, r"before the first \[group\], as in line 1"),
        (PYMYSQL, "[client]\n=hunter2\n", {}, "no option in line 2"),
        (MYSQLCLIENT, "[mysqld]\n!include more.cnf\n", {}, "follow !include in my.cnf"),
        (MYSQLCLIENT, "[client]\npassword=hunter2 # old\n", {}, "password in my.cnf has a comment"),
        (MYSQLCLIENT, "[client]\npassword=hunter2\\s\n", {}, "or an escape"),
        (MYSQLCLIENT, "[client]\nssl-crl=crl.pem\n", {}, "the TLS setting ssl_crl"),
        (MYSQLCLIENT, "", {"tls_ciphersuites": ["x"]}, "the TLS setting tls_ciphersuites"),
        (MYSQLCLIENT, "", {"option_files": "my.cnf"}, "option_files"),
        (MYSQLCLIENT, "", {"read_default_file": None, "read_default_group": "a"}, "group"),
        (PYMYSQL, "", {"ssl": {"password": "hunter2"}}, "the TLS setting ssl_password"),
        (PYMYSQL, "", {"ssl": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "ssl_ca": "a"}, "both"),
    ],
)
def test_what_otpy_cannot_honour_is_refused_by_its_name(driver, file, options, why):
    with pytest.raises(StoreRefused, match=why) as raised:
        read(driver, file, **options)
    assert "hunter2" not in f"{raised.value} {raised.value.__context__}"


def test_a_context_is_used_as_it_is_and_cannot_get_lost():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    url = url_for({"database": "shop", "ssl": context}, PYMYSQL)
    assert (mysql_url(url).tls.context(), mysql_url(url).needs_tls) == (context, True)
    with pytest.raises(BadArgument, match="ssl_context"):
        mysql_url(f"{url}")


def test_a_setting_of_postgres_may_be_any_object_as_for_psycopg():
    class Lazy:
        def __str__(self):
            return "verify-full"

    given = {"sslmode": Lazy(), "sslcert": None, "context": object()}
    wrapper = SimpleNamespace(get_connection_params=lambda: given, settings_dict={"OPTIONS": {}})
    assert _conninfo(wrapper) == "sslmode='verify-full'"
