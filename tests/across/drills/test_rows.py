"""Through kills and a deploy, no row is behind a reply, and none differs from its saved state."""

import pytest

from otpy._distribution.codec import decode
from otpy.horde._storage.proof_rows import PROOF
from otpy.horde._storage.row_body import unpacked
from otpy.testing import eventually
from tests.across.drills import listed_orders
from tests.across.drills.key_databases import DATABASES, database
from tests.across.drills.listed_orders import PATIENT, TABLE, query

KILLS = ["a", ["a", "b", "c"], "b"]  # after the second one, no node can have repaired a row
# One statement reads both tables at the same instant, also while the nodes write. It leaves
# out the temporary rows with which nodes prove that they share the database.
BOTH = f"""SELECT key_text, state, NULL, NULL FROM otpy_keys
WHERE horde = 'orders' AND key_text <> '{PROOF}'
UNION ALL SELECT name, NULL, placed, paid FROM orders"""


class Tables:
    """Compares the rows with the saved states. It asks no key, whose start could repair a row."""

    def __init__(self, url):
        self.url = url
        self.compared = 0
        self.differing = []

    def compare(self):
        """Note the rows that are wrong, missing or without a key; return the states."""
        found = query(self.url, BOTH)
        rows = {name: counts for name, body, *counts in found if body is None}
        states = {name: decode(unpacked(body, None).state) for name, body, *_ in found if body}
        expected = {name: [len(one["placed"]), len(one["paid"])] for name, one in states.items()}
        for name in rows | expected:
            self.compared += 1
            if rows.get(name) != expected.get(name):
                self.differing.append((name, rows.get(name), expected.get(name)))
        return states

    def compare_during(self, clients, count):
        """Keep comparing until the clients have made so many more requests."""
        goal = len(clients.requests) + count
        eventually(lambda: self.compare() and len(clients.requests) >= goal, PATIENT)

    def are_paid(self):
        return all(sorted(one["placed"]) == sorted(one["paid"]) for one in self.compare().values())


@pytest.mark.parametrize(
    ("kind", "rounds", "scale", "interval"),
    [
        ("postgres", 1, 1, 0.1),
        pytest.param("postgres", 1, 3, 0.02, marks=pytest.mark.full_run),
        *(pytest.param(one, 4, 3, 0.02, marks=pytest.mark.long) for one in DATABASES),
    ],
)
def test_rows_agree_with_replies_and_states(drill, tmp_path, kind, rounds, scale, interval):
    with database(kind, tmp_path) as (store, url):
        tables = Tables(
            url if kind == "sqlite" else url.format(store=f"127.0.0.1:{store.address()[1]}")
        )
        query(tables.url, TABLE)
        d = drill(listed_orders.children, env={"STORE": url}, store=store, new_names=True)
        buyers = d.clients(listed_orders.place, 3 * scale, interval=interval, timeout=PATIENT)
        leavers = d.clients(
            listed_orders.place_and_delete, scale, interval=interval, timeout=PATIENT
        )
        for hosts in KILLS * rounds:
            tables.compare_during(buyers, 30)
            d.kill(hosts, tables.compare)
            d.settle()
        d.deploy(2)
        d.settle()
        buyers.stop()
        leavers.stop()
        eventually(tables.are_paid, PATIENT)
        states = tables.compare()

        placed, deleted = (
            [one.answer for one in clients.requests if one.outcome == "answered"]
            for clients in (buyers, leavers)
        )
        print(
            f"{kind}, {len(KILLS) * rounds} kills and a deploy: a row was behind "
            f"{placed.count(False)} of {len(placed)} replies and "
            f"{deleted.count(False)} of {len(deleted)} deletions; "
            f"{len(tables.differing)} of {tables.compared} compared rows differed"
        )
        assert tables.differing == []
        assert {*placed} == {*deleted} == {True}
        buyers.count([number for one in states.values() for number in one["paid"]]).check(
            failed=None
        )
