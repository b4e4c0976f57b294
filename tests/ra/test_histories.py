"""What clients see of a cluster of OS processes that are killed, suspended and cut off.

``OTPY_RAFT_ROUNDS=50 pytest tests/ra/test_histories.py`` plays longer.
"""

import os

import pytest

from tests.ra.histories import play

pytestmark = pytest.mark.search

ROUNDS = int(os.environ.get("OTPY_RAFT_ROUNDS", "1"))


@pytest.mark.parametrize("seed", range(ROUNDS))
def test_histories_are_linearizable_whatever_happens_to_a_minority(
    seed, tmp_path, otpy_fork_server
):
    play(tmp_path, seed, forks=otpy_fork_server)
