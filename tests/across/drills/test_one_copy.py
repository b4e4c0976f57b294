"""Two copies of ``otpy lead`` never run their program at once, and a deploy loses no job."""

import pytest

from tests.devtools.benchmarks.one_copy import FAULTS, Series, measure, otpy_on, port_of
from tests.tools.running import LEAD

pytestmark = pytest.mark.linux
CASES = [
    *(("postgres", "a shell loop", fault) for fault in FAULTS),
    ("postgres", "celery beat", "deploy"),
    ("postgres", "celery worker", "deploy"),
    ("mariadb", "a shell loop", "cut connection"),
    ("redis", "a shell loop", "freeze"),
    ("sqlite", "a shell loop", "`kill -9`"),
]


@pytest.mark.every_case
@pytest.mark.parametrize(("store", "program", "fault"), CASES)
def test_the_successor_begins_after_the_end_of_the_program(database_servers, store, program, fault):
    kinds = {store} - {"sqlite"}
    if program.startswith("celery"):
        pytest.importorskip("celery")
        kinds.add("redis")
    ports = {kind: port_of(database_servers(kind)) for kind in kinds}
    (outcome,) = measure(Series(otpy_on(store, LEAD), program, fault), ports)
    assert outcome.takeover is not None
    assert not outcome.overlaps
    if fault == "deploy" and program != "celery beat":
        assert not outcome.is_job_lost
