"""A real migration is applied once, although its node is cut off or paused beyond its lease."""

import fcntl
import time
from contextlib import ExitStack
from functools import partial
from itertools import product

import pytest

from otpy.election._lock import SILENCE_LIMIT
from otpy.testing import eventually
from tests.across.drills import migrations
from tests.helpers.servers import module_of
from tests.helpers.waiting import until

pytest.importorskip("alembic")
pytest.importorskip("django")

TTL = 2.0  # seconds
PATIENCE = 120.0  # seconds; a busy machine takes over ten just to import Django
KINDS = ("postgres", "mariadb")
FORMS = [
    *product(("django", "alembic"), KINDS, ["cut"], [7]),
    *product(("django", "alembic"), KINDS, ["pause"], [3]),
    *product(["alembic"], KINDS, ["cut"], [SILENCE_LIMIT // 2]),
]
USUAL = [("django", "postgres", "cut", 7), ("alembic", "mariadb", "pause", 3)]


@pytest.fixture
def gate(tmp_path):
    """A file that holds up the migration until it is closed."""
    with (tmp_path / "gate").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield file


@pytest.fixture
def nodes(cluster, tmp_path, gate, tool, kind):
    """``a`` is in the middle of the migration, ``b`` waits, and ``c`` has the database."""
    module_of(kind)
    migrations.write_projects(tmp_path)
    nodes = cluster(3, network="netns", modules=[migrations])
    with ExitStack() as stack:
        url = nodes.call("c", migrations.start_database, kind, str(tmp_path), timeout=PATIENCE)
        stack.callback(nodes.call, "c", migrations.stop_database, timeout=PATIENCE)
        nodes.call("a", migrations.begin_start, tool, str(tmp_path), url, TTL, timeout=PATIENCE)
        eventually((tmp_path / "updated").exists, PATIENCE)
        nodes.call("b", migrations.begin_start, tool, str(tmp_path), url, TTL, timeout=PATIENCE)
        yield nodes


@pytest.mark.parametrize(
    ("tool", "kind", "fault", "seconds"),
    [pytest.param(*form, marks=() if form in USUAL else pytest.mark.long) for form in FORMS],
)
def test_a_migration_is_applied_once(nodes, tmp_path, gate, fault, seconds):
    call = partial(nodes.call, timeout=PATIENCE)
    overlaps = (tmp_path / "began.b").exists
    if fault == "cut":
        nodes.partition({"a"}, {"b", "c"})
    else:
        nodes.pause("a")
    end = time.monotonic() + seconds
    eventually(lambda: overlaps() or time.monotonic() > end, 2 * SILENCE_LIMIT)
    until(lambda: overlaps() or call("b", migrations.waits_for_the_lock), PATIENCE)
    if fault == "cut":
        nodes.heal()
    else:
        nodes.resume("a")
    if seconds > 7:  # the lock must also outlast the time that TCP takes to resume
        eventually(lambda: overlaps() or time.monotonic() > end + seconds + 5, SILENCE_LIMIT)
    has_overlapped = overlaps()
    gate.close()
    eventually(lambda: has_overlapped or len(list(tmp_path.glob("started.*"))) == 2, SILENCE_LIMIT)
    assert not has_overlapped
    assert call("c", migrations.sql, "SELECT price FROM prices") == [(500,)]


@pytest.mark.long
@pytest.mark.parametrize(("tool", "kind"), list(product(["django"], KINDS)))
def test_a_dead_host_loses_the_lock_in_the_stated_time(nodes):
    began = time.monotonic()
    nodes.partition({"a"}, {"b", "c"})
    nodes.kill("a")
    eventually(lambda: "has its turn" in nodes.logs("b"), SILENCE_LIMIT + 15)
    assert time.monotonic() - began > SILENCE_LIMIT - 5
