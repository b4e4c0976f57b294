"""One URL serves an engine with asyncpg and every store of otpy, with the TLS that it demands."""

import asyncio
from contextlib import closing

import pytest
from sqlalchemy import NullPool, make_url
from sqlalchemy.ext.asyncio import create_async_engine

from otpy import GenServer, Postgres, Reply, cron, election, horde, start_node
from otpy._stores.conninfo import conninfo_of
from otpy.terms.errors import BadArgument, StoreError
from tests.helpers.programs import PYTHON, own_home
from tests.helpers.servers.certificates import certificate
from tests.helpers.servers.postgres import Server
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

PATIENT = 60.0


def params_of(url):
    (found,) = conninfo_of(url).params
    return found


@pytest.mark.parametrize("scheme", ["postgresql+asyncpg", "postgres"])
@pytest.mark.parametrize(
    ("query", "mode"),
    [
        ("ssl=disable", "disable"),
        ("ssl=require", "require"),
        ("ssl=verify_full", "verify-full"),
        ("ssl=verify%2Dca", "verify-ca"),
        ("prepared_statement_cache_size=0", None),
        ("prepared_statement_cache_size=0&ssl=require&command_timeout=5&port=1", "require"),
        ("ssl=verify-full&sslmode=disable", "verify-full"),
        ("sslmode=verify-full&ssl=require", "verify-full"),
        ("ssl=require&ssl=disable", "require"),
        ("ssl=verify-ca&ssl=true", "verify-ca"),
        ("ssl=true&ssl=disable", "require"),
        # These are libpq's own, in which the last value counts.
        ("ssl=true", "require"),
        ("ssl=true&sslmode=verify-full", "verify-full"),
        ("sslmode=require&sslmode=disable", "disable"),
    ],
)
def test_the_mode_that_a_url_asks_for(scheme, query, mode):
    assert params_of(f"{scheme}://app@127.0.0.1/shop?{query}").get("sslmode") == mode


@pytest.mark.parametrize(
    "url",
    [
        "postgresql+asyncpg://app:a?b&ssl=disable&c@127.0.0.1/shop?ssl=require",
        "postgresql+asyncpg://app@127.0.0.1/shop?password=a%3Fb%26ssl%3Ddisable%26c&ssl=require",
        "host=127.0.0.1 password=a?b&ssl=disable&c sslmode=require",
    ],
)
def test_a_password_that_looks_like_the_option_stays_as_it_is(url):
    found = params_of(url)
    assert (found["password"], found["sslmode"]) == ("a?b&ssl=disable&c", "require")


@pytest.mark.parametrize("query", ["ssl=", "ssl=required", "ssl=1", "ssl=require&colour=red"])
def test_an_unknown_value_is_refused_without_the_password(query):
    with pytest.raises(BadArgument, match=r"ssl= takes one of|colour") as refusal:
        conninfo_of(f"postgresql+asyncpg://app:sesame@127.0.0.1/shop?{query}")
    assert "sesame" not in str(refusal.value)


def url_of(server, mode, user="postgres"):
    url = server.url(user, ssl=mode, prepared_statement_cache_size=0)
    return url.replace("postgresql", "postgresql+asyncpg")


@pytest.fixture(scope="module")
def postgres():
    """A server on which the role ``app`` can log in only with TLS."""
    with closing(Server()) as server:
        server.add_certificate()
        rules = "hostnossl all app all reject\nhost all all all trust\n"
        (server.data / "pg_hba.conf").write_text(rules)
        server.sql("CREATE ROLE app SUPERUSER LOGIN")
        server.sql("ALTER SYSTEM SET ssl = on")
        server.sql("SELECT pg_reload_conf()")
        until(lambda: server.sql("SHOW ssl") == [("on",)])
        yield server


class Echo(GenServer):
    def handle_call(self, request, from_, state):
        return Reply(request)


@pytest.mark.parametrize("mode", ["require", "verify-full"])
def test_one_url_serves_the_engine_and_every_store_in_postgres(
    postgres, mode, start_supervised, monkeypatch, tmp_path
):
    pytest.importorskip("asyncpg")
    authority = str(postgres.data / "server.crt")
    monkeypatch.setenv("PGSSLROOTCERT", authority)
    url = url_of(postgres, mode, "app")

    async def connect():
        async with create_async_engine(url, poolclass=NullPool).connect():
            pass

    asyncio.run(connect())
    for form in (url, make_url(url), lambda: url):
        assert election.leader(Postgres("job", form, direct=form), PATIENT) is None
        assert cron.find(ledger=form) == []
    start_supervised(election.once(election.in_database("tables", url), print))
    start_supervised(horde.child_spec(name="shop", store=url))
    assert horde.call("shop", (Echo, mode), "hello", PATIENT) == "hello"
    start_node(f"{mode}@127.0.0.1", cluster=url).stop()
    env = own_home(tmp_path, OTPY_ELECTION=url, PGSSLROOTCERT=authority)
    command = [PYTHON, "-m", "otpy", "lead", mode, "--", "echo", "working"]
    with Terminal(command, env=env) as lead:
        lead.prints(f"leads '{mode}'")


@pytest.mark.parametrize("mode", ["verify-ca", "verify-full", "verify-full&sslmode=disable"])
def test_postgres_with_another_certificate_is_refused(postgres, node, mode, monkeypatch, tmp_path):
    monkeypatch.setenv("PGSSLROOTCERT", str(certificate(tmp_path)))
    with pytest.raises(StoreError, match="certificate verify failed"):
        election.leader(Postgres("job", url_of(postgres, mode)), PATIENT)


def test_postgres_without_tls_is_refused(database_servers, node):
    with pytest.raises(StoreError, match="does not support SSL"):
        election.leader(Postgres("job", url_of(database_servers("postgres"), "require")), PATIENT)
