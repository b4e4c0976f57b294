"""With a database in ``cluster=``, a server with a ``Global`` name ticks only under a lease."""

import threading
from contextlib import ExitStack
from queue import Empty, SimpleQueue

import pytest
import sqlalchemy

from otpy import GenServer, Global, StartError, election, gen_server, process, supervisor
from otpy.testing._proxy import Proxy
from tests.helpers.waiting import until
from tests.joining.databases import LOOPBACK, WAIT, Database, each_store, problems
from tests.joining.tickers import (
    NAME,
    Async,
    Isolated,
    Jobs,
    Linking,
    LinkingServer,
    Report,
    tokens,
)

ROW = "otpy ticks 'report'"


class OtherReport(GenServer, name=Global("other"), every=3600):
    def handle_tick(self, state):
        pass


@pytest.fixture
def ticks():
    return SimpleQueue()


def serve(db, child, **options):
    """Start a node with a supervisor of one child, and return both."""
    node = db.service(**options)
    with node.attached():
        top = supervisor.start_link([child])
        process.unlink(top)
    return node, top


def ask(node):
    with node.attached():
        return gen_server.call(NAME, None, timeout=WAIT, wait=True)


def next_tick(ticks, is_wanted):
    while not is_wanted(tick := ticks.get(timeout=WAIT)):
        pass
    return tick


def drained(ticks):
    found = []
    while True:
        try:
            found.append(ticks.get_nowait())
        except Empty:
            return found


def rows(db):
    names = db.sql("SELECT name FROM otpy_elections")
    return sorted(name if isinstance(name, str) else name.decode() for (name,) in names)


def proxy_to(db):
    return db.stack.enter_context(Proxy((LOOPBACK, db.server.port)))


def take_lease_away(db):
    db.sql("DELETE FROM otpy_elections")


@each_store
@pytest.mark.parametrize("child", [Report, pytest.param(Jobs, marks=pytest.mark.long)])
def test_of_two_nodes_that_cannot_connect_only_the_first_ticks(db, ticks, child):
    first, top = serve(db, (child, ticks))
    _, (token,) = ticks.get(timeout=WAIT)
    second, _ = serve(db, (child, ticks), refused=[first.name], sync_nodes_timeout=0)
    until(lambda: "waiting_tick" in problems(second), WAIT)
    assert {name for name, _ in drained(ticks)} == {first.name}
    assert rows(db) == [ROW]
    with first.attached():
        supervisor.stop(top)
    _, (later,) = next_tick(ticks, lambda tick: tick[0] == second.name)
    assert later > token
    assert "waiting_tick" not in problems(second)


def test_the_servers_below_a_global_supervisor_share_one_lease(db, ticks):
    serve(db, (Jobs, ticks))
    (seen,) = {tuple(ticks.get(timeout=WAIT)[1]) for _ in range(10)}
    assert len(seen) == 1
    assert rows(db) == [ROW]


def test_clusters_with_different_names_have_a_lease_each(db, ticks):
    for name in ("shop", "blog"):
        node, _ = serve(db, (Report, ticks), cluster_name=name)
        next_tick(ticks, lambda tick, node=node: tick[0] == node.name)
    assert rows(db) == [f"{ROW} in 'blog'", f"{ROW} in 'shop'"]


@pytest.mark.parametrize("name", ["https://feed/?api_key=hunter2", "x" * 255, "\0é%"], ids=len)
def test_any_name_gets_a_row_that_shows_no_secret(db, ticks, name):
    with db.service().attached():
        gen_server.start(Report, ticks, name=Global(name))
    ticks.get(timeout=WAIT)
    (row,) = rows(db)
    assert "hunter2" not in row


def test_a_function_may_give_the_url(db, ticks):
    serve(db, (Report, ticks), cluster=lambda: db.url)
    assert len(ticks.get(timeout=WAIT)[1]) == 1


@each_store
def test_the_row_of_a_name_that_has_ended_is_removed(db, ticks):
    node, top = serve(db, (Report, ticks))
    ticks.get(timeout=WAIT)
    with node.attached():
        supervisor.stop(top)
    until(lambda: rows(db) == [], WAIT)

    # A killed node leaves its row behind, which the next node to start removes.
    past = "'epoch'" if db.kind == "postgres" else "1"
    for name in ("otpy ticks killed", "an election"):
        db.sql(f"INSERT INTO otpy_elections VALUES ('{name}', 'gone', 1, {past})")
    serve(db, (Report, ticks))
    until(lambda: rows(db) == ["an election", ROW], WAIT)


@pytest.mark.timeout(120)
def test_through_an_outage_the_server_stays_and_its_tick_waits(db, ticks):
    proxy = proxy_to(db)
    nodes = [serve(db, (Report, ticks), cluster=db.url_at(proxy.port))[0] for _ in range(2)]
    _, before = ticks.get(timeout=WAIT)
    holder, _ = ask(nodes[1])
    proxy.cut()

    def has_waited():  # for longer than a holder that is alone with its problem would stay
        found = nodes[0].problems.current()
        return any(one["kind"] == "waiting_tick" and one["seconds"] > 5 for one in found)

    until(has_waited, WAIT)
    assert ask(nodes[1]) == (holder, [])
    proxy.heal()
    assert next_tick(ticks, lambda tick: tick[1] != before)[0] == nodes[0].name
    assert ask(nodes[1]) == (holder, [])


@each_store
@pytest.mark.timeout(120)
@pytest.mark.parametrize("has_rival", [True, False], ids=["rival", "alone"])
def test_after_an_outage_only_a_rival_that_has_left_restarts_the_holder(db, ticks, has_rival):
    proxy = proxy_to(db)
    first, _ = serve(db, (Report, ticks), cluster=db.url_at(proxy.port))
    _, before = ticks.get(timeout=WAIT)
    holder, _ = ask(first)
    proxy.cut()
    until(lambda: "waiting_tick" in problems(first), WAIT)
    # The row looks as after ten minutes. A node that starts now must not clear it away.
    past = "until - interval '10 minutes'" if db.kind == "postgres" else "`until` - 600000000"
    db.sql(f"UPDATE otpy_elections SET {past.partition(' ')[0]} = {past}")
    child = (Report, ticks) if has_rival else OtherReport
    second, top = serve(db, child, refused=[first.name], sync_nodes_timeout=0)
    if has_rival:
        next_tick(ticks, lambda tick: tick[0] == second.name)
    with second.attached():
        supervisor.stop(top)
    until(lambda: rows(db) == ([] if has_rival else [ROW]), WAIT)
    proxy.heal()
    next_tick(ticks, lambda tick: tick[0] == first.name and tick[1] != before)
    assert (ask(first)[0] != holder) == has_rival


@pytest.mark.timeout(120)
@pytest.mark.parametrize("kind", ["postgres", pytest.param("mariadb", marks=pytest.mark.long)])
def test_a_holder_that_alone_has_lost_the_database_gives_way(db, ticks, caplog):
    proxy = proxy_to(db)
    first, _ = serve(db, (Report, ticks), cluster=db.url_at(proxy.port))
    serve(db, (Report, ticks), cluster=db.url_at(proxy.port))  # this standby is cut off, too
    third, _ = serve(db, (Report, ticks))
    assert ticks.get(timeout=WAIT)[0] == first.name
    proxy.cut()
    assert next_tick(ticks, lambda tick: tick[0] != first.name)[0] == third.name
    assert ask(first)[0].node == third.name
    assert caplog.text.count("gives up the name") == 1


def test_a_standby_without_the_rights_fails_with_the_sql(db, ticks):
    check_rights(db, ticks)


@pytest.mark.long
def test_a_standby_without_the_rights_fails_in_mariadb_too(own_server, ticks):
    with ExitStack() as stack:
        check_rights(Database("mariadb", own_server("mariadb", accounts=True), stack), ticks)


def check_rights(db, ticks):
    serve(db, (Report, ticks))
    role = f"role_{db.name}"[:30]
    is_postgres = db.kind == "postgres"
    db.sql(f"CREATE USER {role}")
    db.sql(f"GRANT SELECT, INSERT, UPDATE, DELETE ON otpy_nodes TO {role}")
    url = db.url_at(db.server.port, role)
    serve(db, GenServer, cluster=url)  # a node without such a server needs no further rights

    def advice():
        with pytest.raises(StartError, match="GRANT SELECT, INSERT, UPDATE, DELETE ON") as caught:
            serve(db, (Report, ticks), cluster=url)
        return str(caught.value).partition("must run:")[2]

    advice()
    db.sql(f"GRANT SELECT, INSERT, UPDATE ON otpy_elections TO {role}")
    if is_postgres:
        db.sql(f"GRANT USAGE ON SEQUENCE otpy_election_tokens TO {role}")
    (grant,) = [line for line in advice().splitlines() if "DELETE ON" in line]
    db.sql(grant.partition(";")[0].replace("...", role))
    serve(db, (Report, ticks), cluster=url)


def test_a_linked_process_keeps_the_term_of_its_tick_and_a_call_has_none(db, ticks):
    node, _ = serve(db, (Linking, ticks))
    helper, first = ticks.get(timeout=WAIT)
    assert len(first) == 1
    assert ask(node)[1] == []
    take_lease_away(db)
    next_tick(ticks, lambda tick: tick[1] != first)
    with node.attached():
        process.send(helper, answers := SimpleQueue())
    assert answers.get(timeout=WAIT) == first


def test_a_linked_server_outlasts_the_loss_of_the_lease(db, ticks):
    serve(db, (LinkingServer, ticks))
    of_helper, first = ticks.get(timeout=WAIT)
    assert of_helper == first
    take_lease_away(db)
    of_helper, second = next_tick(ticks, lambda tick: tick[1] != first)
    assert of_helper == second


def test_an_asyncio_task_works_for_the_term_in_which_it_began(db, ticks):
    node, _ = serve(db, (Async, ticks))
    seen = ticks.get(timeout=WAIT)
    first = seen["own"]
    assert len(first) == 1
    assert seen == {"own": first, "thread": first, "tick": first}
    assert ask(node) == []
    take_lease_away(db)
    seen = next_tick(ticks, lambda seen: seen["own"] != first and "call" in seen)
    assert seen == {"own": seen["own"], "thread": seen["own"], "tick": first, "call": []}


def test_an_isolated_tick_has_the_term(db):
    node, _ = serve(db, Isolated)
    assert len(until(lambda: ask(node)[0], WAIT)) == 1
    assert ask(node)[1] == []


def test_a_long_tick_that_has_lost_its_lease_is_refused_with_advice(db, ticks):
    engine = sqlalchemy.create_engine(db.url.replace("postgresql", "postgresql+psycopg"))
    db.stack.callback(engine.dispose)
    is_lost = threading.Event()

    class Slow(GenServer, name=NAME, every=3600):
        def handle_tick(self, state):
            ticks.put(tokens())
            is_lost.wait(WAIT)
            try:
                with engine.begin() as connection:
                    connection.exec_driver_sql("CREATE TABLE late ()")
            except election.LeaseLost as error:
                ticks.put(str(error))

    serve(db, Slow)
    (token,) = ticks.get(timeout=WAIT)
    take_lease_away(db)
    until(lambda: db.sql(f"SELECT 1 FROM otpy_elections WHERE token > {token}"), WAIT)
    is_lost.set()
    assert 'a Leader with a longer lease, as in election=election.in_database("NAME", url, ttl' in (
        ticks.get(timeout=WAIT)
    )


def test_a_graceful_stop_keeps_the_lease_until_the_tick_has_finished(db, ticks):
    may_finish = threading.Event()

    class Slow(GenServer, name=NAME, every=3600):
        def handle_tick(self, state):
            ticks.put("began")
            may_finish.wait(WAIT)

    def lease_end():
        return db.sql("SELECT until FROM otpy_elections")[0][0]

    node, top = serve(db, Slow)
    ticks.get(timeout=WAIT)
    with node.attached():
        process.spawn(supervisor.stop, top)
    for _ in range(2):
        earlier = lease_end()
        until(lambda earlier=earlier: lease_end() > earlier, WAIT)
    may_finish.set()
    until(lambda: rows(db) == [], WAIT)


def test_the_leases_of_many_names_share_their_connections(db, ticks):
    node = db.service()
    with node.attached():
        for number in range(30):
            gen_server.start(Report, ticks, name=Global(("report", number)))
    until(lambda: len(rows(db)) == 30, WAIT)
    query = "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database()"
    until(lambda: db.sql(query)[0][0] <= 1 + 4, WAIT)  # the budget in docs/stores.md
