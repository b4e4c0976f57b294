"""Which connections a candidate ends, and what it does if it may not."""

import json
import time
from functools import partial

import pytest

from otpy import Postgres, StoreRefused, election, task
from otpy.election._fence import sweep
from otpy.election._fence.mark import Mark, election_lock
from otpy.election._postgres import SCHEMA
from otpy.testing import eventually
from tests.election.fence.shop import INSERT, NUMBERS, inside, leads
from tests.helpers.paths import FORMATS


def open_transaction(shop, leader, url=None):
    connection = shop.connection(url)
    inside(leader, election.fence, connection)
    connection.execute(INSERT.replace("invoice", "public.invoice"))
    return connection


def new_role(shop):
    """Return a role that has only the rights which an election has always needed."""
    role = f"role{next(NUMBERS)}"
    shop.server.sql(SCHEMA)
    shop.server.sql(
        f"CREATE ROLE {role} LOGIN; GRANT SELECT, INSERT, UPDATE ON otpy_elections TO {role};"
        f"GRANT USAGE ON otpy_election_tokens TO {role}"
    )
    return role


def revoke(shop, right):
    shop.server.sql(f"REVOKE {right} FROM PUBLIC")
    shop.cleanup.callback(shop.server.sql, f"GRANT {right} TO PUBLIC")


def blockade(node):
    return "".join(one["text"] for one in node.problems.current() if one["kind"] == "former_leader")


def test_all_versions_must_take_the_same_lock():
    sample = json.loads((FORMATS / "otpy-fence-lock.json").read_text())
    mark = Mark(sample["election"], "anybody", 1, "shop", "public", sample["table_oid"])
    assert mark.lock == sample["lock"]


def test_two_spellings_of_one_table_share_their_mark(shop):
    open_transaction(shop, shop.leader())
    shop.expire()
    shop.leader(Postgres(shop.name, shop.server.url(), schema="public"))
    assert shop.marks() == 0


def test_other_tenants_elections_and_requests_are_left_alone(shop):
    old = shop.leader()
    shop.server.sql("CREATE SCHEMA tenant")
    shop.cleanup.callback(shop.server.sql, "DROP SCHEMA tenant CASCADE")
    tenant = shop.leader(shop.election(shop.server.url(options="-csearch_path%3Dtenant")))
    other = shop.leader(shop.election(name="mailing"))
    spared = [open_transaction(shop, one) for one in (tenant, other)]
    spared.append(shop.connection().execute(INSERT).connection)
    open_transaction(shop, old)
    shop.successor()
    for connection in spared:
        connection.commit()
    assert (shop.invoices(), shop.marks()) == (3, 0)


def test_odd_names_stay_text(shop):
    shop.leader()
    chosen = shop.election(
        name="it's 100% \\ $$ 請求", schema='"Ann\'s" %s :a $$ $otpy_fence$ 請求'
    )
    open_transaction(shop, shop.leader(chosen), shop.server.url(client_encoding="LATIN1"))
    assert shop.marks() == 1


@pytest.mark.parametrize("frozen_before", [sweep.LIST, sweep.END], ids=["list", "end"])
def test_a_candidate_that_froze_in_its_sweep_spares_the_present_leader(shop, frozen_before):
    connection = open_transaction(shop, shop.leader())
    shop.expire()
    store = Postgres(shop.name, shop.server.url()).store("frozen", time.monotonic)
    freezes = [frozen_before]

    def ask(really_ask, statements, *args, **values):
        if statements in freezes:
            freezes.clear()
            connection.rollback()  # so the same connection serves the next leader, as in a pool
            inside(shop.successor(), election.fence, connection)
        return really_ask(statements, *args, **values)

    store.table.ask = partial(ask, store.table.ask)
    assert store.acquire(None, 60).session is None
    assert (freezes, shop.marks()) == ([], 1)
    connection.commit()


def follower(shop):
    """Return the store of a candidate that has followed a leader whose lease is now over."""
    chosen = Postgres(shop.name, shop.server.url(), 600)
    leader, store = (chosen.store(name, time.monotonic) for name in ("leader", "follower"))
    assert leader.acquire(None, 60).session is not None
    assert store.acquire(None, 60).session is None
    shop.expire()
    return store


def test_a_follower_looks_for_marks_only_after_its_commit(shop):
    store, gate, old = follower(shop), shop.connection(), shop.connection()
    shop.server.sql("""
        CREATE FUNCTION pass_gate() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN SET LOCAL lock_timeout = 0; LOCK invoice; RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER gate AFTER UPDATE ON otpy_elections INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION pass_gate()""")
    shop.cleanup.callback(shop.server.sql, "DROP FUNCTION pass_gate CASCADE")
    ((oid,),) = shop.server.sql("SELECT 'otpy_elections'::regclass::oid")
    gate.execute("LOCK invoice")
    taking = task.async_(store.acquire, None, 60)
    eventually(lambda: shop.server.sql("SELECT pid FROM pg_locks WHERE NOT granted"))
    old.execute("SELECT pg_advisory_xact_lock_shared(%s)", [election_lock(oid, shop.name)])
    gate.rollback()
    assert task.await_(taking, 60).session is not None
    assert shop.marks() == 0


def test_a_follower_that_may_not_list_locks_takes_over(shop):
    store = follower(shop)
    shop.server.sql("ALTER VIEW pg_catalog.pg_locks RENAME TO hidden_locks")
    shop.cleanup.callback(shop.server.sql, "ALTER VIEW pg_catalog.hidden_locks RENAME TO pg_locks")
    assert store.acquire(None, 60).session is not None


def test_a_candidate_without_the_right_waits_until_it_gets_the_remedy(shop, node):
    application, electing = new_role(shop), new_role(shop)
    open_transaction(shop, shop.leader(), shop.server.url(application))
    shop.expire()
    new = shop.candidate(shop.election(shop.server.url(electing)))
    eventually(lambda: "GRANT pg_signal_backend" in blockade(node))
    assert not leads(new)
    shop.server.sql(f"GRANT pg_signal_backend TO {electing}")
    eventually(lambda: leads(new))
    assert (shop.marks(), blockade(node)) == (0, "")


def test_a_role_that_has_assumed_another_ends_its_own_connections(shop):
    login, assumed = new_role(shop), new_role(shop)
    shop.server.sql(f"GRANT {assumed} TO {login}")
    url = shop.server.url(login, options=f"-crole%3D{assumed}")
    open_transaction(shop, shop.leader(), url)
    shop.expire()
    shop.leader(shop.election(url))
    assert shop.marks() == 0


def test_a_candidate_waits_for_a_prepared_transaction(shop, node):
    open_transaction(shop, shop.leader()).execute("PREPARE TRANSACTION 'old'")
    shop.expire()
    new = shop.candidate()
    eventually(lambda: "ROLLBACK PREPARED" in blockade(node))
    assert not leads(new)
    shop.server.sql("ROLLBACK PREPARED 'old'")
    eventually(lambda: leads(new))


def test_a_candidate_that_may_not_list_locks_waits_for_the_old_transaction(shop, node):
    revoke(shop, "SELECT ON pg_locks")
    url = shop.server.url(new_role(shop))
    connection = open_transaction(shop, shop.leader())
    shop.expire()
    new = shop.candidate(shop.election(url))
    eventually(lambda: "GRANT SELECT ON pg_locks" in blockade(node))
    connection.commit()
    eventually(lambda: leads(new))


def test_an_election_without_a_fence_needs_no_further_right(shop):
    url = shop.server.url(new_role(shop))
    for right in (
        "EXECUTE ON FUNCTION pg_terminate_backend",
        "SELECT ON pg_locks",
        "EXECUTE ON FUNCTION pg_try_advisory_xact_lock(bigint)",
    ):
        revoke(shop, right)
        leader = shop.leader(shop.election(url, name=right))
    with pytest.raises(StoreRefused, match="GRANT SELECT ON pg_locks"):
        open_transaction(shop, leader)


def test_a_server_without_pg_locks_is_not_said_to_have_lost_the_table(shop, node):
    shop.server.sql("ALTER VIEW pg_catalog.pg_locks RENAME TO hidden_locks")
    shop.cleanup.callback(shop.server.sql, "ALTER VIEW pg_catalog.hidden_locks RENAME TO pg_locks")
    shop.leader()
    assert "table_vanished" not in [one["kind"] for one in node.problems.current()]
