"""What a node makes of the rows that it has read."""

from functools import partial

import pytest
from msgspec.structs import replace

from otpy._joining.roster import FRESH_TIME, Apart, Roster, Row, proof_of


def row(number, **fields):
    usual = Row(f"app@10.0.0.{number}", f"10.0.0.{number}", 9100, key=f"{number:064x}")
    return replace(usual, **fields)


def roster(*rows):
    """Return the roster of a node that finds every row's signature valid."""
    return Roster(row(1), rows, lambda one: one.proof, 0.0)


def admitted(*rows, signing_key):
    proof = partial(proof_of, cluster="shop", signing_key=signing_key)
    return Roster(row(1), rows, proof, 0.0).keys


def test_all_rows_are_admitted_but_only_running_services_are_missed():
    rows = [row(2), row(3, script=True), row(4, hidden=True), row(5, age=FRESH_TIME)]
    found = roster(row(1), *rows)
    assert found.keys == {one.key for one in rows}
    assert found.running() == rows[:2]
    assert found.services == rows[:1]


@pytest.mark.parametrize("same", [{"name": row(2).name}, {"host": row(2).host}])
def test_the_row_of_a_predecessor_is_not_dialed(same):
    earlier = row(3, age=4.0, **same)
    found = roster(earlier, row(2, age=1.0))
    assert [*found.peers.values()] == [row(2, age=1.0)]
    assert "the same" in found.obstacles[earlier.key]


def test_a_row_with_the_nodes_own_name_or_address_is_missed_but_not_dialed():
    found = roster(row(2, name=row(1).name), row(3, host=row(1).host))
    assert (found.peers, len(found.services)) == ({}, 2)


def test_a_signature_holds_only_for_its_own_row_cookie_and_cluster():
    signed = row(2, proof=proof_of(row(2), "shop", b"key"))
    assert admitted(signed, signing_key=b"key") == {signed.key}
    assert not admitted(signed, signing_key=b"another key")
    changes = {"key": row(3).key, "host": "10.0.0.9", "port": 1, "name": "b@c", "proof": "é"}
    others = [replace(signed, **{field: value}) for field, value in changes.items()]
    others += [row(2), row(2, proof=proof_of(row(2), "blog", b"key"))]
    assert not admitted(*others, signing_key=b"key")


def test_the_stale_rows_of_one_host_or_of_scripts_do_not_crowd_out_the_others():
    script = row(2, script=True, age=20.0)
    first, second = (row(n, host="10.0.0.3", port=n, age=30.0 + n) for n in (3, 4))
    elsewhere = row(5, age=50.0)
    found = roster(script, second, first, elsewhere, row(6), row(7, hidden=True, age=20.0))
    assert found.stale() == [first, elsewhere, second, script]


def test_a_damaged_row_is_skipped():
    found = roster(row(2, key="zz"), row(3, port=0), row(4, name="nobody"), row(5, host=""), row(6))
    assert found.services == found.running() == [row(6)]


def test_a_row_of_a_later_format_is_reported_and_not_used():
    found = roster(row(2, format=2))
    assert not found.keys
    assert "later version" in found.obstacles[found.services[0].key]


def test_a_series_of_starts_does_not_add_up():
    apart = Apart(grace=15.0)
    assert not any(apart.overdue([row(n), row(n + 1)], n * 10, n * 10) for n in range(2, 9))
    assert apart.overdue([row(9), row(10)], 95, 95) == [row(9)]


def test_a_node_that_ends_during_an_outage_of_the_table_is_not_reported():
    apart = Apart(grace=15.0)
    assert not apart.overdue([row(2)], read_at=0, now=20)
    assert not apart.overdue([row(2)], read_at=25, now=25)
