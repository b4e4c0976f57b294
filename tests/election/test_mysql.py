"""What is special about MySQL and MariaDB: their URLs, logins, rights and settings."""

import re
import ssl
import sys
import time
from contextlib import closing
from dataclasses import replace

import pytest

from otpy import BadArgument, MySQL, StoreError, StoreRefused
from otpy._stores.mysql import NOW, mysql_url
from otpy.cron._tables import TABLES
from otpy.cron._urls import open_database
from otpy.election._machine import MAX_DRIFT
from otpy.election.store import Taken
from otpy.testing.suites._elections import now, wait_until_held
from otpy.tools.cli import main
from tests.cron.stored_suite import check_a_role_without_the_right
from tests.election.fixtures import unshared
from tests.helpers.paths import FORMATS
from tests.helpers.servers import ORACLE, module_of
from tests.helpers.servers.certificates import certificate

pytestmark = pytest.mark.usefixtures("node")
FORMAT = FORMATS / "otpy-elections-mysql-1.sql"


@pytest.fixture(scope="module", params=["mariadb", ORACLE])
def server(request, tmp_path_factory):
    """A server with users and TLS."""
    folder = tmp_path_factory.mktemp(request.param)
    pem = certificate(folder)
    tls = [f"--ssl-{what}={pem}" for what in ("ca", "cert", "key")]
    with closing(module_of(request.param).Server(folder, *tls, accounts=True)) as made:
        made.pem = pem
        yield made


@pytest.fixture
def database(server):
    return server.new_database()


@pytest.fixture
def url(server, database):
    return server.url_of("root", database)


@pytest.fixture
def user(server, database):
    """A user who may enter the database, and nothing else."""
    server.sql(f"CREATE USER {database} IDENTIFIED BY 'pä/ss@'")
    server.sql(f"GRANT SHOW VIEW ON {database}.* TO {database}")
    return server.url_of(f"{database}:p%C3%A4%2Fss@", database)


def store(url, candidate="one"):
    return MySQL("job", url, 1.0).store(candidate, now)


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("mysql://me:p@ss@a/shop", {"hosts": [("a", 3306)], "password": "p@ss", "user": "me"}),
        ("mariadb+pymysql://a:1,b/shop?charset=utf8", {"hosts": [("a", 1), ("b", 3306)]}),
        ("db+mysql://me@/shop?unix_socket=/run/m.sock", {"hosts": [("/run/m.sock", 0)]}),
        ("mysql2://me@%2Frun%2Fm.sock/shop\n", {"hosts": [("/run/m.sock", 3306)]}),
        ("mysql+mysqldb://a/shop?ssl-mode=REQUIRED", {"needs_tls": True, "database": "shop"}),
        ("mysql://a/shop?ssl_disabled=true", {"tls": None}),
    ],
)
def test_urls_of_other_tools(url, parts):
    assert {name: getattr(mysql_url(url), name) for name in parts} == parts


@pytest.mark.parametrize(
    ("url", "why"),
    [
        ("postgresql://me:hunter2@host/shop", "the scheme is neither mysql nor mariadb"),
        ("mysql://me:hunter2@host", "the name of the database is missing"),
        ("mysql://me:12/hunter2@host/shop", "urllib.parse.quote"),
        ("mysql://me:hunter2@host/shop?ssl_mode=on", "none of DISABLED, PREFERRED"),
        ("mysql://me:hunter2@host/shop?sslca=x", "'sslca' is not one of .*ssl_ca"),
    ],
)
def test_a_bad_url_is_refused_without_its_password(url, why):
    with pytest.raises(BadArgument, match=why) as raised:
        MySQL("job", url)
    assert "hunter2" not in f"{raised.value} {raised.value.__context__}"


@pytest.mark.parametrize("use", [lambda url: MySQL("job", url), open_database])
def test_a_missing_driver_is_named(monkeypatch, use):
    monkeypatch.delitem(sys.modules, "otpy._stores.mysql_connection", raising=False)
    monkeypatch.setitem(sys.modules, "pymysql", None)
    with pytest.raises(StoreRefused, match=r"pip install 'otpy-actors\[mysql\]'"):
        use("mysql://host/shop")


def test_a_wrong_password_or_database_is_refused(server, user):
    for url in (user.replace("%C3%A4", "a"), server.url_of("root", "none")):
        with pytest.raises(StoreRefused, match="check the user"):
            store(url).acquire(None, 5.0)


@pytest.mark.parametrize(
    "use", [lambda url: store(url).acquire(None, 5.0), lambda url: open_database(url).open()]
)
def test_a_missing_right_is_refused_with_the_statements_that_help(server, database, user, use):
    with pytest.raises(StoreRefused, match="Its owner must run") as raised:
        use(user)
    for statement in re.findall(r"(?s)(\w.*?);", str(raised.value).partition("must run:")[2]):
        server.sql(statement.replace("...", database), database=database)
    use(user)


@pytest.mark.parametrize("hidden", [False, True])
def test_the_command_names_the_statements_that_grant_a_missing_right(
    server, database, url, user, capsys, hidden
):
    assert main(["cron", "list", url]) == 0
    assert "no node has run" in "".join(capsys.readouterr())
    with closing(open_database(url)) as ledger:
        ledger.open()
    if hidden:  # a user sees only the tables on which it has a right
        server.sql("CREATE TABLE orders (id INT)", database=database)
        server.sql(f"GRANT SELECT ON {database}.orders TO {database}")
        server.sql(f"REVOKE SHOW VIEW ON {database}.* FROM {database}")
    assert main(["cron", "list", user]) == 2
    assert "GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_cron_entry" in capsys.readouterr().err


def test_djangos_ssl_context_decides_which_server_is_trusted(server, database):
    url_for = pytest.importorskip("otpy.django._mysql_options").url_for

    def holder(**options):
        given = {"host": "127.0.0.1", "port": server.port, "user": "root", "database": database}
        return store(lambda: url_for(given | options, is_pymysql=True)).holder(5.0)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with pytest.raises(StoreRefused, match="certificate is not accepted"):
        holder(ssl=context)
    context.load_verify_locations(server.pem)
    assert holder(ssl=context) is None
    with pytest.raises(StoreRefused, match=r"^otpy cannot honour the TLS setting ssl_crl"):
        holder(ssl_crl="crl.pem")


def test_tls_and_a_socket(server, database, user):
    assert store(f"mysql://root@/{database}?unix_socket={server.socket}").holder(5.0) is None
    server.sql(f"GRANT SELECT ON {database}.* TO {database}")
    assert store(f"{user}?ssl_mode=disabled").holder(5.0) is None
    server.sql(f"ALTER USER {database} REQUIRE SSL")
    by_name = user.replace("127.0.0.1", "localhost")
    for good in (unshared(user), f"{user}?ssl_ca={server.pem}"):
        assert store(good).holder(5.0) is None
    assert store(f"{by_name}?ssl_ca={server.pem}&ssl_mode=VERIFY_CA").holder(5.0) is None
    for bad in (f"{user}?ssl_mode=VERIFY_CA", f"{by_name}?ssl_ca={server.pem}"):
        with pytest.raises(StoreRefused, match=r"certificate is not accepted .*ssl_ca="):
            store(bad).holder(5.0)
    server.sql(f"ALTER USER {database} REQUIRE X509")
    assert store(f"{user}?ssl_cert={server.pem}").holder(5.0) is None
    with pytest.raises(StoreRefused, match="denied"):
        store(unshared(user)).holder(5.0)


def test_a_server_that_becomes_read_only_is_left(server, url):
    one = store(url)
    wait_until_held(one, 0.0)
    server.sql("SET GLOBAL read_only = ON")
    try:
        for _ in ("the connection that was kept", "a new one"):
            with pytest.raises(StoreError, match="it is read-only"):
                one.holder(5.0)
    finally:
        server.sql("SET GLOBAL read_only = OFF")


def test_a_server_that_has_lost_its_quorum_is_left(server, database):
    """A member of Galera without a quorum takes connections, and then gives this error."""
    hosts = f"127.0.0.1:{server.port},localhost:{server.port}"
    one = store(f"mysql://root@{hosts}/{database}")
    with pytest.raises(StoreError, match=r"at 127\.0\.0\.1"):
        one.ask("SIGNAL SQLSTATE '08S01' SET MYSQL_ERRNO = 1047", time.monotonic() + 5.0)
    assert one.holder(5.0) is None
    where = one.client.ask(lambda link, _: link.where, time.monotonic() + 5.0)
    assert "at localhost" in where


def test_a_setting_that_loses_commits_is_warned_of(server, url, caplog):
    store(url).acquire(None, 5.0)
    assert caplog.text == ""
    server.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 2")
    try:
        store(url).acquire(None, 5.0)
        open_database(url).open()
    finally:
        server.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 1")
    assert caplog.text.count("with innodb_flush_log_at_trx_commit = 2 a crash may undo") == 2


def test_tokens_of_format_1_go_on_even_if_the_table_is_lost(server, database, url):
    for statement in FORMAT.read_text().split(";")[:-1]:
        server.sql(statement, database=database)
    one, two = store(url), store(url, "two")
    held = wait_until_held(one, 0.0)
    assert held.token == 4102444800000124  # ahead of the clock
    server.sql("UPDATE otpy_elections SET `until` = `until` * 2", database=database)  # no hurry
    assert isinstance(two.acquire(None, 5.0), Taken)
    server.sql("DROP TABLE otpy_elections", database=database)
    assert wait_until_held(two, 1.0).token == held.token + 1
    assert now() >= held.sent + 1.0 * (1 - MAX_DRIFT)  # the server goes by the wall clock
    server.sql("ALTER TABLE otpy_elections COMMENT = 'otpy elections 2'", database=database)
    with pytest.raises(StoreRefused, match=r"a later version of otpy .*format 2"):
        store(url).acquire(None, 5.0)


def test_a_watch_reports_the_end_of_each_term_once(url):
    election = MySQL("job", url, 30.0)
    one, watch = election.store("one", now), election.watch("two", now)
    for _ in range(2):
        held = wait_until_held(one, 0.0)
        assert not watch.wait(0.3)
        one.release(held.session, 5.0)
        assert watch.wait(30.0)
        assert not watch.wait(0.3)


@pytest.mark.usefixtures("node")
@pytest.mark.parametrize("table", ["missing", "hidden"])
def test_a_user_needs_the_migration_of_cron(server, database, url, user, table, request):
    def sql(script):
        for statement in script.split(";")[:-1]:
            server.sql(statement, database=database)

    with closing(open_database(url)) as ledger:
        ledger.open()
    sql("".join(f"GRANT ALL ON {one} TO {database};" for one in TABLES))
    if table == "missing":
        sql("DROP TABLE otpy_cron_definition;")
    check_a_role_without_the_right(request, user, sql)


@pytest.mark.usefixtures("node")
def test_the_migrations_of_an_empty_database_begin_with_its_tables(server, database, user):
    with closing(open_database(user)) as ledger:
        for statement in ";".join(ledger.migration_scripts()).split(";"):
            server.sql(statement, database=database)
        ledger.open()


def seconds_left(server, database):
    ((left,),) = server.sql(f"SELECT `until` - {NOW} FROM {database}.otpy_elections")
    return left / 1_000_000


def store_with_shifted_clock(election, seconds):
    """Return a store whose statements the server takes to have begun that much later."""
    store = replace(election, url=unshared(election.url)).store("one", now)
    store.ask(f"SET timestamp = {time.time() + seconds}", time.monotonic() + 30)
    return store


@pytest.mark.every_case
@pytest.mark.parametrize("what", ["acquire", "renew"])
def test_a_statement_that_has_waited_does_not_shorten_the_term(server, database, url, what):
    election = MySQL("job", url, ttl=1000)
    held = election.store("one", now).acquire(None, 30)
    late = store_with_shifted_clock(election, -500)
    run = late._run

    def lose_the_answer(primary, job, statements, **values):
        results = run(primary, job, statements, **values)
        if "UPDATE" in statements:
            raise StoreError("no answer in time")
        return results

    late._run = lose_the_answer
    with pytest.raises(StoreError, match="no answer in time"):
        getattr(late, what)(held.session, 30)
    assert seconds_left(server, database) > 750


def test_a_renewal_shortens_the_term_after_the_clock_was_set_back(server, database, url):
    election = MySQL("job", url, ttl=1000)
    held = store_with_shifted_clock(election, 5000).acquire(None, 30)
    assert seconds_left(server, database) > 5000
    election.store("one", now).renew(held.session, 30)
    assert 750 < seconds_left(server, database) <= 1000


def test_a_late_correction_for_the_clock_does_not_undo_a_renewal(server, database, url):
    election = MySQL("job", url, ttl=1000)
    held = store_with_shifted_clock(election, 5000).acquire(None, 30)
    late = store_with_shifted_clock(election, -500)
    ask = late.ask

    def be_overtaken(statements, *arguments, **values):
        election.store("one", now).renew(held.session, 30)
        assert not ask(statements, *arguments, **values)[-1].count
        raise StoreError("no answer in time")

    late.ask = be_overtaken
    with pytest.raises(StoreError, match="no answer in time"):
        late.renew(held.session, 30)
    assert 750 < seconds_left(server, database) <= 1000
