"""The current version goes on with the ledgers, elections and keys of a release in a server.

Each test of an election first prolongs the term of the stored leader, which has ended long ago.
"""

import json
import re
from contextlib import closing
from functools import partial
from uuid import uuid4

import pytest

from otpy._distribution.cookie import signing_key
from otpy._joining.roster import proof_of
from otpy._joining.setting import TABLES, kind_of
from otpy.testing import eventually
from tests.across.released import leaders
from tests.across.released.members import COOKIE
from tests.across.released.samples import (
    check_keys,
    check_ledger,
    each_sample,
    is_since,
    succeed_leader,
)

EACH_RECORD = each_sample("elections.json", "otpy-elections.json")


def check_nodes(url, sample):
    """Check that the row of the release's node is read, and that its signature is valid."""
    if is_since("0.6", sample):
        with closing(TABLES[kind_of(url)](url, "shop", creates=False)) as table:
            (row,) = table.read()
        assert (row.name, row.hidden, row.script) == ("listed@127.0.0.1", False, True)
        assert row.proof == proof_of(row, "shop", signing_key(COOKIE))


@each_sample("postgres.sql", "otpy-postgres-1.sql")
def test_tables_of_postgres_keep_the_keys_the_ledger_and_the_election(servers, reader, sample):
    server = servers("postgres")
    server.sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    server.sql(sample.read_text())
    check_nodes(server.url(), sample)
    check_keys(reader, server.url(), sample)
    reader.ask("stored_shop:start_cron", server.url())
    check_ledger(reader, ["log"], sample)
    ((token,),) = server.sql("UPDATE otpy_elections SET until = '2999-01-01' RETURNING token")
    end_term = partial(server.sql, "UPDATE otpy_elections SET until = now()")
    assert succeed_leader(reader, "postgres", server.url(), end_term) > token


@each_sample("mysql.sql")
def test_tables_of_mysql_keep_the_keys_the_ledger_and_the_election(servers, reader, sample):
    server = servers("mariadb")
    database = server.new_database()
    sql, url = partial(server.sql, database=database), server.url_of("root", database)
    for statement in sample.read_text().split(";\n")[:-1]:
        sql(statement)
    check_nodes(url, sample)
    check_keys(reader, url, sample)
    reader.ask("stored_shop:start_cron", url)
    check_ledger(reader, ["log"], sample)
    sql("UPDATE otpy_elections SET `until` = `until` * 2")
    ((token,),) = sql("SELECT token FROM otpy_elections")
    end_term = partial(sql, "UPDATE otpy_elections SET `until` = 0")
    assert succeed_leader(reader, "mariadb", url, end_term) > token


@each_sample("once.json", since="0.5")
@pytest.mark.parametrize("kind", ["postgres", "mariadb"])
def test_once_holds_the_lock_that_a_release_waits_for(servers, reader, sample, kind):
    server, lock = servers(kind), json.loads(sample.read_text())[kind]
    if kind == "postgres":
        url, is_free = server.url(), "SELECT pg_try_advisory_xact_lock(%s)"
    else:
        url, is_free = server.url, "SELECT IS_FREE_LOCK(%s)"
    assert server.sql(is_free, lock) == [(True,)]
    reader.ask("stored_orders:begin_migration", kind, url)
    assert server.sql(is_free, lock) == [(False,)]
    reader.ask("stored_orders:finish_migration")


@pytest.fixture
def result_of(servers, start_members):
    """Runs a function of ``leaders.py`` on the current version, in an empty database."""
    server, database, start = servers("postgres"), f"leaders_{uuid4().hex}", start_members()
    server.sql(f"CREATE DATABASE {database}")

    def start_one(short, **options):
        return start({"imports": "stored_shop", **options}, **{short: "current"})[0]

    return lambda function: function(start_one, server.url(database=database))


@each_sample("ticks.json", since="1.0")
def test_ticks_hold_the_rows_of_postgres_that_a_release_waits_for(result_of, sample):
    assert result_of(leaders.rows_of_ticks) == json.loads(sample.read_text())


@each_sample("bid.json", since="1.0")
def test_a_bid_in_postgres_has_the_row_that_a_release_reads(result_of, sample):
    def meaning(rows):
        """The name of each row, its node, and the election whose term its token names."""
        terms = {token: name for name, candidate, token in rows if candidate.startswith("a@")}
        return [
            (name, re.fullmatch(r"(.+)/\w+\.\w+/\d+", candidate)[1], terms[token])
            for name, candidate, token in rows
        ]

    assert meaning(result_of(leaders.rows_of_a_bid)) == meaning(json.loads(sample.read_text()))


@each_sample("job-lock.json", since="1.0")
def test_a_cron_job_holds_the_lock_of_postgres_that_a_release_looks_for(result_of, sample):
    assert result_of(leaders.lock_of_job) == json.loads(sample.read_text())


@each_sample("redis.json")
def test_keys_of_redis_keep_the_ledger_and_the_election(servers, reader, sample):
    server, keys = servers("redis"), json.loads(sample.read_text())
    url = server.new_ledger()
    for key, fields in keys["hash"].items():
        server.ask("HSET", key, *(one for pair in fields.items() for one in pair))
    for key, scores in keys["zset"].items():
        server.ask("ZADD", key, *(one for pair in scores.items() for one in reversed(pair)))
    if is_since("0.4", sample):
        assert reader.ask("stored_shop:read_history", url) == ["failed", "failed"]
    reader.ask("stored_shop:start_cron", url)
    check_ledger(reader, ["log"], sample)
    stored = keys["hash"]["otpy:election:warmer"]
    change = partial(server.ask, "HSET", "otpy:election:warmer")
    change("until", int(stored["until"]) * 2)
    end_term = partial(change, "until", 0, "blocked", 0)
    assert succeed_leader(reader, "redis", url, end_term) > int(stored["token"])


@EACH_RECORD
def test_a_key_of_etcd_holds_the_election_until_its_lease_ends(servers, reader, sample):
    server, record = servers("etcd"), json.loads(sample.read_text())["etcd"]
    server.post("/v3/lease/grant", {"ID": record["lease"], "TTL": 600})
    server.post("/v3/kv/put", {name: record[name] for name in ("key", "value", "lease")})
    end_term = partial(server.post, "/v3/lease/revoke", {"ID": record["lease"]})
    assert succeed_leader(reader, "etcd", server.url, end_term) > int(record["create_revision"])


@EACH_RECORD
def test_a_key_of_consul_holds_the_election_until_its_session_ends(servers, reader, sample):
    server, record = servers("consul"), json.loads(sample.read_text())["consul"]
    eventually(lambda: server.ask("GET", "catalog/nodes")[1])  # a session needs a registered node
    session = server.ask("PUT", "session/create", {"LockDelay": "1ms"})[1]["ID"]
    lock = {name: record[name] for name in ("Key", "Value", "Flags")}
    assert (
        server.ask("PUT", "txn", [{"KV": {"Verb": "lock", "Session": session, **lock}}])[0] == 200
    )
    end_term = partial(server.ask, "PUT", f"session/destroy/{session}")
    assert succeed_leader(reader, "consul", server.url, end_term) > record["ModifyIndex"]


@EACH_RECORD
def test_a_lease_of_kubernetes_holds_the_election_until_it_expires(servers, reader, sample):
    server, record = servers("kubernetes"), json.loads(sample.read_text())["kubernetes"]
    del record["metadata"]["resourceVersion"]  # the server assigns it
    record["spec"]["renewTime"] = "2999-01-01T00:00:00.000000Z"
    version = server.ask("POST", "", record)[1]["metadata"]["resourceVersion"]
    assert succeed_leader(reader, "kubernetes", server.url, lambda: None) > int(version)
    reader.ask("stored_shop:stop_reading")
    server.delete_key("warmer")
