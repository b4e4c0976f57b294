"""Elections in PostgreSQL, on real servers: the lines PGSQL-01 to 14 of their contract."""

import copy
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from types import SimpleNamespace

import psycopg
import pytest

from otpy import process
from otpy._runtime.ports import SystemClock
from otpy.election._machine import MAX_DRIFT
from otpy.election._postgres import RIGHTS, SCHEMA, Postgres
from otpy.election.store import Acquired, Holder, Lost, Taken
from otpy.terms.errors import BadArgument, StoreError, StoreRefused
from tests.helpers.paths import FORMATS
from tests.helpers.servers.postgres import Pooler
from tests.helpers.time_limits import within
from tests.helpers.waiting import until
from tests.tools.leading import Hosts

now = SystemClock.boottime


@pytest.fixture(scope="module")
def server(servers):
    return servers("postgres")


@pytest.fixture
def standby(server, own_server):
    return own_server("postgres", source=server)


@pytest.fixture(scope="module")
def pooler(server):
    with closing(Pooler(server)) as running:
        yield running


@pytest.fixture
def name(request):
    return f"{request.node.name}-{time.monotonic_ns()}"


def stores(election, *candidates):
    return [election.store(candidate, now) for candidate in candidates]


def together(calls):
    """Make each call on a thread of its own, all at once; return their results."""
    start, results = threading.Barrier(len(calls)), []

    def run(call):
        start.wait()
        results.append(call())

    threads = [threading.Thread(target=run, args=(call,)) for call in calls]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(results) == len(calls), "one of them has raised"
    return results


def test_pgsql_01_an_expired_holder_is_replaced_though_the_server_was_paused(server, name):
    one, two = stores(Postgres(name, server.url(), ttl=4.0), "one", "two")
    held = one.acquire(None, 5.0)
    taken = two.acquire(None, 5.0)
    server.pause()
    try:
        with pytest.raises(StoreError):
            one.renew(held.session, 0.1)
        time.sleep(taken.again)  # until the row has expired
    finally:
        server.resume()
    assert isinstance(one.renew(held.session, 5.0), Lost)
    assert two.acquire(None, 5.0).token > held.token
    assert one.renew(held.session, 5.0) == Lost("other_holder")


@pytest.mark.parametrize("races", [20, pytest.param(60, marks=pytest.mark.full_run)])
def test_pgsql_01_every_race_has_one_winner(server, name, races):
    racing = stores(Postgres(name, server.url()), *"abcd")
    tokens = [0]
    for _ in range(races):
        answers = together([lambda store=store: store.acquire(None, 5.0) for store in racing])
        (won,) = (answer for answer in answers if isinstance(answer, Acquired))
        assert won.token > tokens[-1]
        tokens.append(won.token)
        racing[0].release(won.session, 5.0)


def test_pgsql_02_a_pooler_may_be_in_between(pooler, server, name):
    racing = stores(Postgres(name, pooler.url()), *"abcdefgh")  # more than the pool's connections
    for _ in range(10):
        answers = together([lambda store=store: store.acquire(None, 5.0) for store in racing])
        (won,) = (answer for answer in answers if isinstance(answer, Acquired))
        for store in racing:
            assert isinstance(store.renew(won.session, 5.0), float)
            assert store.holder(5.0).token == won.token
        racing[0].release(won.session, 5.0)
    left = "current_setting('statement_timeout'), current_setting('synchronous_commit')"
    assert pooler.sql(f"SELECT {left}") == [("0", "on")]
    assert pooler.sql("SELECT * FROM pg_prepared_statements") == []


def test_pgsql_03_time_zones_and_clients_clocks_do_not_matter(server, name):
    berlin, utc = (server.url(options=f"-ctimezone%3D{zone}") for zone in ("Europe/Berlin", "UTC"))
    (one,), (two,) = stores(Postgres(name, utc), "one"), stores(Postgres(name, berlin), "two")
    wrong = Postgres(name, berlin).store("three", lambda: now() + 1e6)
    held = one.acquire(None, 5.0)
    for other in (two, wrong):
        again = other.acquire(None, 5.0).again
        assert 4.9 - (now() - held.sent) < again <= 5.0
    assert isinstance(one.renew(held.session, 5.0), float)


def test_pgsql_04_who_is_refused_learns_when_the_row_expires(server, name):
    one, two = stores(Postgres(name, server.url(), ttl=4.0), "one", "two")
    held = one.acquire(None, 5.0)
    taken = two.acquire(None, 5.0)
    assert 0.0 < taken.again <= 4.0
    time.sleep(taken.again)
    successor = two.acquire(None, 5.0)
    assert isinstance(successor, Acquired)
    assert successor.sent >= held.sent + 4.0 * (1 - MAX_DRIFT)  # the server goes by the wall clock


def test_pgsql_05_a_failover_does_not_set_the_token_back(server, standby, name):
    (one,) = stores(Postgres(name, server.url(), ttl=1.0), "one")
    tokens = [one.acquire(None, 5.0).token]
    ((written,),) = server.sql("SELECT pg_current_wal_flush_lsn()::text")
    replayed = "SELECT 1 WHERE pg_last_wal_replay_lsn() >= %s::pg_lsn"
    until(lambda: standby.sql(replayed, written))  # until then the table may be missing
    assert standby.sql("SELECT 1 FROM otpy_elections WHERE name = %s", name)
    standby.kill()
    # The standby misses as many numbers as the server writes to its log at once, and more.
    tokens += [one.acquire(None, 5.0).token for _ in range(40)]
    server.kill()
    try:
        standby.start()
        standby.sql("SELECT pg_promote()")
        (two,) = stores(Postgres(name, standby.url(), ttl=1.0), "two")
        answer = two.acquire(None, 5.0)
        while isinstance(answer, Taken):  # the row as the standby knows it
            time.sleep(answer.again)
            answer = two.acquire(None, 5.0)
    finally:
        server.start()
    assert tokens == sorted(set(tokens))
    assert answer.token > tokens[-1]
    assert answer.token % 2**40 < tokens[-1] % 2**40, "this failover lost no number"


def test_pgsql_05_an_upgrade_that_begins_with_the_first_timeline_again_does_not_either(
    server, name
):
    (one,) = stores(Postgres(name, server.url()), "one")
    one.release(one.acquire(None, 5.0).session, 5.0)
    before = 7 << 40  # as if the row had been written on the seventh timeline
    server.sql("UPDATE otpy_elections SET token = %s WHERE name = %s", before, name)
    assert one.acquire(None, 5.0).token > before


def test_pgsql_05_a_server_that_hides_its_timeline_repeats_no_token(server, name):
    server.sql("DROP TABLE IF EXISTS otpy_elections; DROP SEQUENCE IF EXISTS otpy_election_tokens")
    server.sql(SCHEMA)
    server.sql("CREATE ROLE guest LOGIN")
    server.sql(RIGHTS.replace("...", "guest"))
    election = Postgres(name, server.url("guest"))
    one, two = stores(election, "one", "two")
    held = one.acquire(None, 5.0)
    assert held.token > 2**40, "an ordinary role may read the timeline"

    def take_and_lose(store):
        """Return the token of a term that a failover has lost."""
        token = store.acquire(None, 5.0).token
        server.sql("UPDATE otpy_elections SET token = token - 1, until = 'epoch'")
        server.sql("ALTER SEQUENCE otpy_election_tokens RESTART")
        return token

    server.sql("REVOKE EXECUTE ON FUNCTION pg_walfile_name FROM public")
    try:
        one.release(held.session, 5.0)
        hidden = take_and_lose(two)
        assert held.token < hidden < two.acquire(None, 5.0).token
    finally:
        server.sql("GRANT EXECUTE ON FUNCTION pg_walfile_name TO public")
    server.sql("UPDATE otpy_elections SET until = 'epoch'")
    assert take_and_lose(one) < one.acquire(None, 5.0).token  # on a server that shows it


@pytest.fixture
def database(server):
    """The name of an empty database."""
    made = f"db{time.monotonic_ns()}"
    server.sql(f"CREATE DATABASE {made}")
    return made


@pytest.mark.parametrize(
    ("function", "returns"),
    [
        ("pg_current_wal_lsn()", "pg_lsn"),
        ("pg_notify(text, text)", "void"),
        ("pg_backend_pid()", "integer"),
        ("pg_advisory_xact_lock(integer, integer)", "void"),
    ],
)
def test_a_service_that_refuses_a_function_elects_without_it(server, database, function, returns):
    server.sql(
        f"CREATE OR REPLACE FUNCTION pg_catalog.{function} RETURNS {returns} LANGUAGE plpgsql AS "
        "$$ BEGIN RAISE 'not here' USING ERRCODE = '55000'; END $$",
        database=database,
    )
    election = Postgres("job", server.url(database=database))
    one, two = stores(election, "one", "two")
    held = one.acquire(None, 5.0)
    assert election.watch("two", now).wait(0.0) is False
    one.release(held.session, 5.0)
    assert two.acquire(None, 5.0).token > held.token


@pytest.fixture
def roles(server, database):
    """The URLs of two roles that have a schema each, and may create others."""
    names = [f"{colour}_{database}" for colour in ("blue", "green")]
    for role in names:
        server.sql(
            f"CREATE ROLE {role} LOGIN; CREATE SCHEMA AUTHORIZATION {role}; "
            f"GRANT CREATE ON DATABASE {database} TO {role}",
            database=database,
        )
    return {role: server.url(role, database) for role in names}


def test_of_two_roles_with_a_schema_each_only_one_makes_a_table(roles):
    def attempt(url):
        try:
            return Postgres("job", url).store(url, now).acquire(None, 10.0)
        except StoreRefused as error:
            with pytest.raises(StoreRefused):  # and not "nobody leads"
                Postgres("job", url).store(url, now).holder(5.0)
            return str(error)

    answers = together([lambda url=url: attempt(url) for url in roles.values()])
    (refusal,) = (answer for answer in answers if not isinstance(answer, Acquired))
    assert "already has the table otpy_elections" in refusal


@pytest.mark.linux
def test_otpy_lead_advises_the_search_path_in_place_of_an_argument(roles, tmp_path):
    with ExitStack() as stack:
        hosts = Hosts(tmp_path, stack)
        other, hosts.url = roles.values()
        Postgres("job", other).store("other", now).acquire(None, 10.0)
        copy = hosts.lead("a", "job", "--", "true").prints("SET search_path")
    assert "schema=" not in copy.text


def test_two_roles_share_the_schema_that_they_are_given(server, database, roles):
    schema = 'Shared "100%"'
    (blue,), (green,) = (stores(Postgres("job", url, schema=schema), url) for url in roles.values())
    assert isinstance(blue.acquire(None, 5.0), Acquired)
    with pytest.raises(StoreRefused, match="GRANT USAGE ON SCHEMA") as refused:
        green.acquire(None, 5.0)
    remedy = str(refused.value).partition("must run:")[2]
    server.sql(remedy.replace("...", list(roles)[1]), database=database)
    assert isinstance(green.acquire(None, 5.0), Taken)


def test_roles_that_name_their_own_schemas_get_a_table_each_as_in_0_2(roles):
    for role, url in roles.items():
        (store,) = stores(Postgres("job", url, schema=role), role)
        assert isinstance(store.acquire(None, 5.0), Acquired)


def test_the_schema_is_part_of_the_value():
    given = Postgres("job", "host=db", schema="shop")
    assert given == copy.copy(given) == replace(Postgres("job", "host=db"), schema="shop")
    assert given not in (Postgres("job", "host=db"), replace(given, schema="bank"))
    assert replace(given, ttl=9.0).schema == "shop"


@pytest.mark.parametrize("comment", ["'otpy elections 1'", "NULL", "'elections of the shop'"])
@pytest.mark.every_case
def test_a_stored_table_goes_on_with_or_without_its_version(server, database, comment):
    server.sql((FORMATS / "otpy-elections-1.sql").read_text(), database=database)
    server.sql(f"COMMENT ON TABLE otpy_elections IS {comment}", database=database)
    (held,), (free,) = (
        stores(Postgres(name, server.url(database=database)), "me") for name in ("held", "free")
    )
    assert held.holder(5.0).token == 1099511627778
    assert isinstance(held.acquire(None, 5.0), Taken)
    assert free.acquire(None, 5.0).token == 1099511627779


def test_a_new_table_names_its_format_and_a_later_one_is_refused(server, database):
    election = Postgres("job", server.url(database=database))
    election.store("one", now).acquire(None, 5.0)
    described = "SELECT obj_description('otpy_elections'::regclass)"
    assert server.sql(described, database=database) == [("otpy elections 1",)]
    server.sql("COMMENT ON TABLE otpy_elections IS 'otpy elections 2'", database=database)
    with pytest.raises(StoreRefused, match=r"a later version of otpy .*format 2"):
        election.store("two", now).acquire(None, 5.0)


def test_pgsql_06_neither_a_deleted_row_nor_a_crash_sets_the_token_back(server, name):
    one, two = stores(Postgres(name, server.url()), "one", "two")
    first = one.acquire(None, 5.0)
    server.delete_key(name)
    assert one.renew(first.session, 5.0) == Lost("key_gone")
    second = two.acquire(None, 5.0)
    assert second.token > first.token
    server.kill()
    server.start()
    two.release(second.session, 5.0)
    assert one.acquire(None, 5.0).token > second.token


def test_pgsql_06_a_crash_loses_no_take_over_though_the_server_commits_lazily(server, name):
    lazy = Postgres(name, server.url(options="-csynchronous_commit%3Doff"))
    one, two = stores(lazy, "one", "two")
    two.release(two.acquire(None, 5.0).session, 5.0)
    server.sql("CHECKPOINT")
    held = one.acquire(None, 5.0)
    server.kill()
    server.start()
    assert isinstance(two.acquire(None, 5.0), Taken)
    assert isinstance(one.renew(held.session, 5.0), float)


def test_pgsql_07_a_release_wakes_the_others(server, pooler, name):
    election = Postgres(name, pooler.url(), direct=server.url())
    other, one = stores(Postgres(name + "x", pooler.url()), "a") + stores(election, "one")
    held, elsewhere = one.acquire(None, 5.0), other.acquire(None, 5.0)
    mine, theirs = election.watch("one", now), election.watch("two", now)
    assert [watch.wait(0.01) for watch in (mine, theirs)] == [False, False]
    other.release(elsewhere.session, 5.0)
    assert theirs.wait(0.1) is False
    woken = []
    waiting = threading.Thread(target=lambda: woken.append((theirs.wait(20.0), now())))
    waiting.start()
    one.release(held.session, 5.0)
    released = now()
    waiting.join()
    assert woken[0][0] is True
    assert woken[0][1] < released + 1.0
    assert mine.wait(0.1) is False, "who resigns must let the others go first"


def test_pgsql_07_a_watch_through_a_pooler_says_that_it_hears_nothing(pooler, name, caplog):
    election = Postgres(name, pooler.url())
    (one,) = stores(election, "one")
    held = one.acquire(None, 5.0)
    watch = election.watch("two", now)
    assert watch.wait(0.01) is False
    one.release(held.session, 5.0)
    assert watch.wait(0.1) is False
    assert "direct= should lead to the server itself" in caplog.text


@pytest.mark.linux
def test_otpy_lead_behind_a_pooler_advises_its_variable(pooler, name, tmp_path):
    (leader,) = stores(Postgres(name, pooler.url(), ttl=600), "leader")
    leader.acquire(None, 5.0)
    with ExitStack() as stack:
        hosts = Hosts(tmp_path, stack)
        hosts.url = pooler.url()
        copy = hosts.lead("a", name, "--", "true").prints("OTPY_ELECTION leads to a pooler")
    assert "direct=" not in copy.text


def test_pgsql_07_notices_pass_a_pooler_that_keeps_sessions(server, name, caplog):
    with closing(Pooler(server, "session")) as pooler:
        election = Postgres(name, pooler.url())
        (one,) = stores(election, "one")
        held = one.acquire(None, 5.0)
        watch = election.watch("two", now)
        assert watch.wait(0.01) is False
        one.release(held.session, 5.0)
        assert watch.wait(10.0) is True
    assert "direct=" not in caplog.text


def test_pgsql_08_a_listener_that_reconnects_looks_once(server, name):
    election = Postgres(name, server.url())
    (one,) = stores(election, "one")
    held = one.acquire(None, 5.0)
    watch = election.watch("two", now)
    assert watch.wait(0.01) is False
    everybody = "FROM pg_stat_activity WHERE application_name = 'otpy'"
    listeners = f"SELECT pid {everybody} AND query LIKE '%LISTEN otpy%'"
    first = server.sql(listeners)
    server.sql(f"SELECT pg_terminate_backend(pid, 5000) {everybody}")
    until(lambda: server.sql(listeners) not in ([], first))
    assert watch.wait(0.1) is False
    server.sql("UPDATE otpy_elections SET until = 'epoch' WHERE token = %s", held.token)
    assert watch.wait(0.1) is False, "there was no notice"
    server.sql(f"SELECT pg_terminate_backend(pid, 5000) {everybody}")
    assert watch.wait(30.0) is True


def test_pgsql_09_a_stopped_server_costs_one_deadline(server, name):
    one, new = stores(Postgres(name, server.url()), "one", "new")
    held = one.acquire(None, 5.0)
    server.pause()
    try:
        for ask in (lambda: one.renew(held.session, 0.3), lambda: new.acquire(None, 0.3)):
            with within(1.5, at_least=0.2), pytest.raises(StoreError, match="no answer in time"):
                ask()
    finally:
        server.resume()
    assert isinstance(one.renew(held.session, 5.0), float)


@pytest.mark.parametrize("what", ["renew", "connect", "watch"])
def test_pgsql_09_killing_the_process_ends_its_wait(server, name, what):
    election = Postgres(name, server.url(), ttl=60.0)
    one, new = stores(election, "one", "new")
    asking, over = threading.Event(), threading.Event()

    def body():
        held = one.acquire(None, 5.0)
        watch = election.watch("two", now)
        assert watch.wait(0.0) is False
        server.pause()
        asking.set()
        try:
            if what == "renew":
                one.renew(held.session, 60.0)
            elif what == "connect":
                new.acquire(None, 60.0)
            else:
                watch.wait(60.0)
        finally:
            over.set()

    pid = process.spawn(body)
    try:
        assert asking.wait(10)
        time.sleep(0.1)  # nothing shows that libpq waits now; an earlier end must work as well
        process.exit(pid, "kill")
        assert over.wait(5)
    finally:
        server.resume()


def test_pgsql_10_a_leader_goes_on_after_a_crash_of_the_server(server, name):
    one, two = stores(Postgres(name, server.url(), ttl=30.0), "one", "two")
    held = one.acquire(None, 5.0)
    server.kill()
    with pytest.raises(StoreError):
        one.renew(held.session, 1.0)
    server.start()
    assert isinstance(one.renew(held.session, 5.0), float)
    assert isinstance(two.acquire(None, 5.0), Taken)


def test_pgsql_11_a_standby_is_passed_over(server, standby, name):
    both = f"postgresql://postgres@127.0.0.1:{standby.port},127.0.0.1:{server.port}/postgres"
    one, two = stores(Postgres(name, both), "one", "two")
    held = one.acquire(None, 5.0)
    assert isinstance(two.acquire(None, 5.0), Taken)
    assert two.holder(5.0).token == held.token
    (alone,) = stores(Postgres(name, standby.url()), "three")
    for ask in (lambda: alone.acquire(None, 5.0), lambda: alone.holder(5.0)):
        with pytest.raises(StoreError, match="read-only"):
            ask()


def test_pgsql_11_a_server_that_stops_taking_writes_is_left(server, standby, name):
    # The standby stands for a server that has been promoted meanwhile.
    standby.sql("SELECT pg_promote()")
    both = f"host=127.0.0.1,127.0.0.1 port={server.port},{standby.port} user=postgres"
    one, two = stores(Postgres(name, both), "one", "two")
    assert isinstance(one.acquire(None, 5.0), Acquired)
    read_only = "ALTER SYSTEM SET default_transaction_read_only = {}"
    server.sql(read_only.format("on"))
    server.sql("SELECT pg_reload_conf()")
    try:
        until(lambda: server.sql("SHOW default_transaction_read_only") == [("on",)])
        assert isinstance(one.acquire(None, 5.0), Acquired)
        assert isinstance(two.acquire(None, 5.0), Taken)
        assert standby.sql("SELECT candidate FROM otpy_elections WHERE name = %s", name)
    finally:
        server.sql(read_only.format("off"), options="-cdefault_transaction_read_only%3Doff")
        server.sql("SELECT pg_reload_conf()")


def test_pgsql_11_a_session_that_has_become_read_only_is_replaced(server, database):
    """As in a switchover behind one address: the old session is read-only, a new one is not."""
    (one,) = stores(Postgres("job", server.url(database=database), ttl=60.0), "one")
    held = one.acquire(None, 5.0)
    for ask in (lambda: one.renew(held.session, 5.0), lambda: one.holder(5.0)):
        connection = one.client.ask(lambda link, _: link.connection, time.monotonic() + 5.0)
        connection.execute("SET default_transaction_read_only = on")
        assert isinstance(ask(), (float, Holder))
        assert connection.closed


def test_pgsql_12_no_transaction_is_left_open(server, name):
    one, two = stores(Postgres(name, server.url()), "one", "two")
    held = one.acquire(None, 5.0)
    two.acquire(None, 5.0)
    one.renew(held.session, 5.0)
    states = "SELECT DISTINCT state FROM pg_stat_activity WHERE application_name = 'otpy'"
    assert server.sql(states) == [("idle",)]


def test_pgsql_12_statements_that_nobody_waits_for_do_not_pile_up(server, name):
    one, two = stores(Postgres(name, server.url()), "one", "two")
    held = one.acquire(None, 5.0)
    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
    with closing(psycopg.connect(server.url())) as forgotten:
        forgotten.execute("SELECT * FROM otpy_elections WHERE name = %s FOR UPDATE", (name,))
        for _ in range(3):
            with pytest.raises(StoreError):
                one.renew(held.session, 0.1)
        until(lambda: not server.sql(waiting))
        forgotten.execute("LOCK otpy_elections")
        with pytest.raises(StoreError):
            two.holder(0.1)
        until(lambda: not server.sql(waiting))
    assert isinstance(one.renew(held.session, 5.0), float)
    assert isinstance(two.acquire(None, 5.0), Taken)


def test_pgsql_13_nodes_that_start_together_create_the_table(server, name):
    for turn in range(5):
        server.sql(f"CREATE DATABASE fresh{turn}")
        starting = stores(Postgres(name, server.url(database=f"fresh{turn}")), *"abcdef")
        assert starting[0].holder(5.0) is None
        answers = together([lambda store=store: store.acquire(None, 10.0) for store in starting])
        assert [type(answer) for answer in answers].count(Acquired) == 1


def test_pgsql_13_who_may_not_create_the_table_is_told_what_to_run(server, name):
    server.sql("CREATE DATABASE closed")
    server.sql("CREATE ROLE visitor LOGIN")
    (one,) = stores(Postgres(name, server.url("visitor", "closed")), "one")
    with pytest.raises(StoreRefused, match="permission denied for schema public") as refused:
        one.acquire(None, 5.0)
    assert SCHEMA in str(refused.value)
    server.sql(SCHEMA, database="closed")
    with pytest.raises(StoreRefused, match="permission denied for table") as refused:
        one.acquire(None, 5.0)
    assert RIGHTS in str(refused.value)
    server.sql(RIGHTS.replace("...", "visitor"), database="closed")
    assert isinstance(one.acquire(None, 5.0), Acquired)


def test_pgsql_14_no_advisory_lock_is_used_and_each_way_to_the_server_sees_one_leader(
    server, pooler, name
):
    (one,), (two,) = (stores(Postgres(name, at.url()), str(at.port)) for at in (server, pooler))
    held = one.acquire(None, 5.0)
    assert isinstance(two.acquire(None, 5.0), Taken)
    assert server.sql("SELECT * FROM pg_locks WHERE locktype = 'advisory'") == []
    one.release(held.session, 5.0)
    assert isinstance(two.acquire(None, 5.0), Acquired)
    assert isinstance(one.acquire(None, 5.0), Taken)


@pytest.mark.parametrize(
    "odd", ["o'clock", "100%s", 'a\\b"c', "ü€ \U0001f40d", "; DROP TABLE x --"]
)
def test_any_text_can_be_a_name(server, name, odd):
    election = Postgres(odd + name, server.url())
    one, two = stores(election, odd, "two")
    held = one.acquire(None, 5.0)
    assert two.holder(5.0).candidate == odd
    watches = [election.watch(candidate, now) for candidate in (odd, "two")]
    assert [watch.wait(0.0) for watch in watches] == [False, False]
    one.release(held.session, 5.0)
    assert [watch.wait(1.0 * at) for at, watch in enumerate(watches)] == [False, True]


# Configuration.


def test_a_wrong_password_is_refused(server, name):
    server.sql("CREATE ROLE guarded LOGIN SUPERUSER PASSWORD 'right'")
    rules = server.data / "pg_hba.conf"
    before = rules.read_text()
    rules.write_text("host all guarded all scram-sha-256\n" + before)
    server.sql("SELECT pg_reload_conf()")
    try:
        for user in ("guarded:wrong", "guarded", "nobody"):
            (one,) = stores(Postgres(name, server.url(user)), "one")
            with pytest.raises(StoreRefused) as refused:
                one.acquire(None, 5.0)
            assert "wrong" not in str(refused.value)
        election = Postgres(name, server.url("guarded:right"))
        assert isinstance(election.store("one", now).acquire(None, 5.0), Acquired)
        assert "right" not in repr(election)
    finally:
        rules.write_text(before)


@pytest.mark.parametrize(
    ("code", "text", "is_refusal"),
    [
        ("28P01", "Passwort-Authentifizierung fehlgeschlagen", True),
        ("3D000", "la base de données n'existe pas", True),
        ("57P03", "permission denied while the role app does not exist yet", False),
    ],
)
def test_a_refusal_is_known_by_its_code_in_any_language(code, text, is_refusal):
    fields = f"SFATAL\0C{code}\0M{text}\0Fauth.c\0L1\0Rrefuse\0\0".encode()

    def refuse(listener):
        with listener.accept()[0] as client:
            client.recv(1000)
            client.sendall(b"E" + (len(fields) + 4).to_bytes(4) + fields)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=refuse, args=(listener,), daemon=True).start()
        url = f"host=127.0.0.1 port={listener.getsockname()[1]} sslmode=disable gssencmode=disable"
        with pytest.raises(StoreError, match=f"FATAL: {text}$") as failed:
            Postgres("job", url).store("one", now).acquire(None, 5.0)
    assert isinstance(failed.value, StoreRefused) is is_refusal


def test_an_option_that_libpq_refuses_is_a_refusal(server):
    (one,) = stores(Postgres("job", server.url(channel_binding="perhaps")), "one")
    with pytest.raises(StoreRefused, match="channel_binding"):
        one.acquire(None, 5.0)


@pytest.mark.parametrize(
    "form",
    [
        "\ufeffpostgresql://postgres@127.0.0.1:{}/postgres\r\n",
        "postgresql+psycopg://postgres@127.0.0.1:{}/postgres",
        "POSTGRES://postgres:p@ss@127.0.0.1:{}/postgres?sslmode=DISABLE",
        " host=127.0.0.1 port={} user=postgres\n",
    ],
)
def test_a_url_works_as_other_tools_and_files_have_it(server, name, form):
    (one,) = stores(Postgres(name, form.format(server.port)), "one")
    assert isinstance(one.acquire(None, 5.0), Acquired)


def test_a_service_overrides_the_variables_and_is_read_for_each_connection(
    server, standby, name, tmp_path, monkeypatch
):
    (file := tmp_path / "services").write_text(f"[shop]\nhost=127.0.0.1\nport={standby.port}\n")
    for variable, value in {"SERVICEFILE": file, "HOST": tmp_path, "PORT": 1}.items():
        monkeypatch.setenv(f"PG{variable}", str(value))
    store = Postgres(name, "service=shop user=postgres").store("one", now)
    with pytest.raises(StoreError, match=rf"port {standby.port}: .*read-only"):
        store.acquire(None, 5.0)
    file.write_text(f"[shop]\nhost=127.0.0.1,127.0.0.1\nport={standby.port},{server.port}\n")
    assert isinstance(store.acquire(None, 5.0), Acquired)
    monkeypatch.undo()  # the fixtures connect, too


def test_tls_with_the_files_that_libpq_knows(own_server, name):
    server = own_server("postgres")
    authority = server.add_certificate()
    server.sql("ALTER SYSTEM SET ssl = on")
    server.sql("SELECT pg_reload_conf()")
    until(lambda: server.sql("SHOW ssl") == [("on",)])
    election = Postgres(name, server.url(sslmode="verify-full", sslrootcert=authority))
    assert isinstance(election.store("one", now).acquire(None, 5.0), Acquired)
    encrypted = "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE query LIKE %s"
    assert (True,) in server.sql(encrypted, f"%{name}%")
    stranger = Postgres(name, server.url(sslmode="verify-full", sslrootcert="system"))
    with pytest.raises(StoreError, match="certificate verify failed"):
        stranger.store("one", now).acquire(None, 5.0)


def test_the_variables_of_libpq_are_used(server, name, monkeypatch):
    monkeypatch.setenv("PGHOST", "127.0.0.1")
    monkeypatch.setenv("PGPORT", str(server.port))
    monkeypatch.setenv("PGUSER", "postgres")
    assert isinstance(Postgres(name).store("one", now).acquire(None, 5.0), Acquired)
    assert Postgres(name, None) == Postgres(name)


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"name": ""}, "a str as name"),
        ({"name": "a\0b"}, "at most 1000 bytes, none of them 0"),
        ({"name": "ü" * 501}, "at most 1000 bytes"),
        ({"ttl": 0.5}, "at least 1 seconds"),
        ({"url": 5432}, "a str such as postgresql://"),
        ({"url": "http://10.0.0.1/db"}, "a URL such as postgresql://"),
        ({"url": "postgresql:///?colour=red"}, "colour"),
        ({"url": "host=a,b port=1,2,3"}, "one for each host"),
        ({"url": "port=http"}, "a number from 1 to 65535"),
        ({"url": "postgresql+pg8000://a/b?ssl_context=true"}, "sslmode=verify-full"),
        ({"url": SimpleNamespace(dialect=None, url=None)}, "connect_args"),  # an engine
        ({"url": "sslmode=yes"}, "verify-full"),
        ({"url": "sslrootcert=/no/such.pem"}, "no such file"),
        ({"schema": ""}, "a name of 1 to 63 bytes"),
        ({"direct": "host"}, "a URL such as postgresql://"),
    ],
)
def test_bad_options_are_refused(options, expected):
    with pytest.raises(BadArgument, match=expected):
        Postgres(**{"name": "warmer", **options})


def test_a_url_is_refused_as_the_name():
    with pytest.raises(BadArgument, match="this is a URL") as refused:
        Postgres("postgresql://me:secret@127.0.0.1/db")
    assert "secret" not in str(refused.value)


def test_a_url_that_is_refused_does_not_show_its_password():
    with pytest.raises(BadArgument) as refused:
        Postgres("warmer", "postgresql://me:secret@[::1/db")
    assert "secret" not in str(refused.value)


def test_psycopg_is_imported_only_for_an_election_and_its_absence_explained():
    program = """
import sys
from otpy import process
from otpy.election._postgres import Postgres
assert "psycopg" not in sys.modules
sys.modules["psycopg"] = None
Postgres("warmer")
"""
    ended = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=60
    )
    assert "pip install 'otpy-actors[postgres]'" in ended.stderr.splitlines()[-1]
