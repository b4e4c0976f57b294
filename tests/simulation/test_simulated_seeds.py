"""The seeds under which clusters are searched in every run of the tests, in chunks.

They are the same ones each time. ``OTPY_SEEDS_TIMES=200``, as in ``tox -e search``, runs 200 times
as many.
"""

import os
from dataclasses import dataclass

import pytest

from tests.simulation import (
    global_cluster,
    global_elsewhere,
    lease_changes,
    lease_cluster,
    pg_cluster,
)
from tests.simulation.searches import Search

CHUNK = 10


@dataclass(frozen=True, slots=True)
class Share:
    """A search, and its number of seeds. Only a long run goes beyond the first chunk."""

    name: str
    search: Search
    seeds: int


SHARES = (
    Share("global", global_cluster.SEARCH, 30),
    Share("global_restless", global_cluster.RESTLESS, 10),
    Share("global_busy", global_cluster.BUSY, 10),
    Share("global_elsewhere", global_elsewhere.SEARCH, 10),
    Share("global_elsewhere_one_way", global_elsewhere.ONE_WAY, 10),
    Share("pg", pg_cluster.SEARCH, 30),
    Share("leases", lease_cluster.SEARCH, 20),
    Share("leases_skewed", lease_cluster.SKEWED, 10),
    Share("leases_changed", lease_changes.SEARCH, 10),
)
CHUNKS = [
    pytest.param(
        share.search, first, id=f"{share.name}-{first}", marks=pytest.mark.long if first else ()
    )
    for share in SHARES
    for first in range(0, share.seeds, CHUNK)
]

pytestmark = [pytest.mark.usefixtures("quiet_log"), pytest.mark.search]


@pytest.mark.parametrize(("search", "first"), CHUNKS)
def test_what_is_promised_holds_under_every_seed(search: Search, first: int) -> None:
    times = int(os.environ.get("OTPY_SEEDS_TIMES", "1"))
    size = CHUNK * times
    ran = search.run(range(first * times, first * times + size))
    assert ran == size or "OTPY_SEED" in os.environ


def test_each_part_is_searched_and_no_seed_twice() -> None:
    assert {share.name for share in SHARES} >= {"global", "pg", "leases", "leases_changed"}
    assert len({chunk.id for chunk in CHUNKS}) == len(CHUNKS)
