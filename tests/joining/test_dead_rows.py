"""The rows of killed nodes neither use up a node's files, nor hide the nodes that are alive."""

import socket
from concurrent.futures import ThreadPoolExecutor
from math import inf

import pytest
from msgspec.structs import replace

from otpy._distribution._machines.handshake_queue import MAX_SILENT
from otpy._distribution.cookie import signing_key
from otpy._distribution.transport import Timings
from otpy._distribution.zeromq import Wire
from otpy._inspection.cluster import inspecting
from otpy._joining import meeting
from otpy._joining.roster import Row, proof_of
from otpy._joining.setting import TABLES, TEST_COOKIE, kind_of
from otpy.testing import eventually
from tests.joining.databases import LOOPBACK, WAIT, each_store

pytestmark = pytest.mark.linux  # other systems refuse a connection when the port's queue is full
NEVER = Timings(row_interval=3600.0)


class Dials:
    """The addresses that the nodes have dialed, and the most links that one node had open."""

    def __init__(self):
        self.addresses = set()
        self.most = 0


@pytest.fixture
def dials(monkeypatch):
    seen, watch = Dials(), Wire.watch

    def counting(wire, link):
        watch(wire, link)
        seen.addresses.add(link.address)
        seen.most = max(seen.most, len(wire.links))

    monkeypatch.setattr(Wire, "watch", counting)
    return seen


def add_dead_rows(db, count, script=False, is_silent=True):
    """Add fresh rows whose ports are closed, or silent like those of a host without power."""
    table = TABLES[kind_of(db.url)](db.url, "", creates=True)
    db.stack.callback(table.close)
    for _ in range(count):
        server = db.stack.enter_context(socket.socket())
        server.bind((LOOPBACK, 0))
        port = server.getsockname()[1]
        if is_silent:
            server.listen(0)
            db.stack.enter_context(socket.create_connection((LOOPBACK, port)))
        row = Row(f"dead{port}@{LOOPBACK}", LOOPBACK, port, key=f"{port:064}", script=script)
        table.write(replace(row, proof=proof_of(row, "", signing_key(TEST_COOKIE))))


def let_rows_age(db):
    db.sql("UPDATE otpy_nodes SET seen_at = seen_at - INTERVAL '1' MINUTE")


def nodes_at_start(db):
    return db.service(sync_nodes_timeout=WAIT).router.nodes()


@each_store
def test_a_start_dials_a_few_stale_rows_and_waits_for_the_nodes_that_a_peer_names(db, dials):
    db.timings = NEVER
    stale, fresh = db.service("a"), db.service("b")
    add_dead_rows(db, 60)
    let_rows_age(db)
    db.sql(
        f"UPDATE otpy_nodes SET seen_at = seen_at + INTERVAL '1' MINUTE WHERE name = '{fresh.name}'"
    )
    assert nodes_at_start(db) == [stale.name, fresh.name]
    assert len(dials.addresses) <= meeting.MAX_STALE + 3


def test_a_closed_port_makes_room_for_the_next_stale_row(db):
    db.timings = NEVER
    old = db.service()
    add_dead_rows(db, 40, is_silent=False)
    let_rows_age(db)
    assert nodes_at_start(db) == [old.name]


def test_after_an_outage_two_new_nodes_wait_until_an_old_one_renews_its_row(db, monkeypatch):
    db.timings = NEVER
    old = db.service()
    add_dead_rows(db, 20)
    let_rows_age(db)
    waits, may_find_more = set(), meeting.Meeting._may_find_more

    def noting(self):
        if self._joined_at == inf and self._waited > meeting.STALE_TIME + 1:
            waits.add(self)
            self._waited -= 1  # so that a busy machine cannot use up the time of the start
            self._read_at -= 1
        return may_find_more(self)

    monkeypatch.setattr(meeting.Meeting, "_may_find_more", noting)
    with ThreadPoolExecutor() as threads:
        starts = [threads.submit(nodes_at_start, db) for _ in range(2)]
        eventually(lambda: len(waits) == 2, WAIT)
        db.sql(f"UPDATE otpy_nodes SET seen_at = now() WHERE name = '{old.name}'")
        assert all(old.name in start.result() for start in starts)


def test_fresh_rows_are_dialed_a_few_at_a_time_and_only_until_they_are_stale(db, hasty, dials):
    old = db.service()
    add_dead_rows(db, 150)
    with ThreadPoolExecutor() as threads:
        start = threads.submit(nodes_at_start, db)
        eventually(lambda: len(dials.addresses) > 2 * MAX_SILENT and old.router.nodes(), WAIT)
        let_rows_age(db)
        assert start.result() == [old.name]
    eventually(lambda: not old.router.handshakes.first, WAIT)
    assert dials.most <= MAX_SILENT + 2 * db.timings.handshakes + 1
    assert len(dials.addresses) < 150


def test_killed_scripts_do_not_hold_up_a_command(db, dials):
    db.timings = NEVER
    old = db.service()
    add_dead_rows(db, 150, script=True)
    with inspecting(cluster=db.url, host=LOOPBACK, timeout=WAIT) as cluster:
        assert cluster.node.router.nodes("all") == [old.name]
        assert len(dials.addresses) < 150
