"""What the tests of the documentation share."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest


@pytest.fixture
def own_cluster(tmp_path: Path) -> dict[str, str]:
    """The environment of a program whose nodes find only those of the same test."""
    own = dict.fromkeys(("HOME", "TMPDIR", "XDG_RUNTIME_DIR"), str(tmp_path))
    return {**os.environ, **own}


@pytest.fixture
def postgres_url() -> Iterator[str]:
    """The URL of an empty database on loopback."""
    pytest.importorskip("psycopg")
    from tests.helpers.servers import postgres

    if postgres.MISSING:
        pytest.skip(postgres.MISSING)
    with closing(postgres.Server()) as server:
        yield server.url()
