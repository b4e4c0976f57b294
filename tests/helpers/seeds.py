"""The seeds of tests whose course is random.

Every run takes the same seeds, so that a change is not blamed for an old fault that a new seed has
found. ``OTPY_FRESH_SEEDS=1`` draws new ones, as in ``tox -e search``.
"""

import os
import secrets

import pytest

ARE_FRESH = "OTPY_FRESH_SEEDS" in os.environ
USUAL = 1


def seed(variable):
    """Return the seed that this environment variable gives, or else one for this run."""
    return int(os.environ.get(variable) or (secrets.randbits(32) if ARE_FRESH else USUAL))


def batches(count):
    """Return the numbers of a search's batches as parameters. All but the first two are long."""
    return [pytest.param(one, marks=pytest.mark.long if one > 1 else ()) for one in range(count)]
