"""What the tests of the documentation share."""

from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest

from tests.helpers.programs import own_home


@pytest.fixture
def own_cluster(tmp_path: Path) -> dict[str, str]:
    """The environment of a program whose nodes find only those of the same test."""
    return own_home(tmp_path)


@pytest.fixture
def postgres_url(database_servers) -> Iterator[str]:
    """The URL of an empty database on loopback."""
    server, name = database_servers("postgres"), f"manual_{uuid4().hex}"
    server.sql(f"CREATE DATABASE {name}")
    yield server.url(database=name)
    server.sql(f"DROP DATABASE {name} WITH (FORCE)")
