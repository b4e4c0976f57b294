"""The row about the stop of a node whose idle thread keys have unsaved changes, in PostgreSQL."""

import tempfile
from contextlib import closing
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import worker
from tests.helpers.paths import ROOT
from tests.helpers.releases import RELEASES, NoHistory, unpack

ROW = "last saves, CPU time"
RELEASED = "0.5"


def _measure(server, keys: int, release: Path | None) -> float:
    server.sql("DROP TABLE IF EXISTS otpy_keys")
    with worker("last_saves_ends:Keys", server.url(), release=release) as node:
        assert Path(node.do("source")).is_relative_to(release or ROOT)
        node.do("change", keys)
        seconds = node.do("stop")
    assert server.sql("SELECT count(*) FROM otpy_keys") == [(keys,)]
    return seconds


def beside_release(plan: Plan) -> list[Figure]:
    """The node's CPU time from the beginning of its stop until all 10,000 keys are saved."""
    postgres = import_module("tests.helpers.servers.postgres")
    if postgres.MISSING:
        return [Figure(ROW, "otpy", "s", skipped=postgres.MISSING)]
    with (
        closing(postgres.Server(settings=postgres.DEFAULTS)) as server,
        tempfile.TemporaryDirectory() as folder,
    ):
        measure = partial(_measure, server, plan.count(10_000))
        candidates = {"otpy": partial(measure, None)}
        skipped = []
        try:
            if plan.extras:
                release = unpack(Path(folder), "otpy", commit=RELEASES["0.5"])
                candidates[RELEASED] = partial(measure, release)
        except (NoHistory, FileNotFoundError) as error:
            skipped = [Figure(ROW, RELEASED, "s", skipped=str(error))]
        made = figures(ROW, "s", alternate(candidates, plan.few)) + skipped
    judge(made, "otpy", Reach("<= 0.2 x 0.5", 0.2, RELEASED))
    return made
