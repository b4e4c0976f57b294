"""Rows about what a look costs: for a crowded node, and for the one who runs the command."""

import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from unittest.mock import patch

from otpy import Node, process
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.inspection.crowd import LOOKS, crowded
from tests.tools.looking import OTPY, Shop


def _slices(look: Callable[[Node], object], node: Node) -> list[float]:
    """Return the processor time of each slice of a look."""
    pauses = [time.thread_time()]
    with patch.object(process, "sleep", lambda seconds: pauses.append(time.thread_time())):
        look(node)
    pauses.append(time.thread_time())
    return [end - start for start, end in pairwise(pauses)]


def look(plan: Plan) -> list[Figure]:
    """The processor time of each kind of look, and of its longest slice."""
    made: list[Figure] = []
    with crowded(plan.crowd) as node:
        for row, total, reach in (
            (f"look at {plan.crowd:,}", sum, Reach("<= 100 ms", 0.1)),
            ("look, longest slice", max, Reach("<= 5 ms", 0.005)),
        ):
            candidates = {
                f"otpy, {name}": lambda one=one, total=total: total(_slices(one, node))
                for name, one in LOOKS.items()
            }
            found = figures(row, "s", alternate(candidates, plan.rounds))
            for name in candidates:
                judge(found, name, reach)
            made += found
    return made


def _seconds_of_ls(shop: Shop) -> float:
    began = time.perf_counter()
    subprocess.run([*OTPY, "ls"], env=shop.environment, capture_output=True, check=True, timeout=60)
    return time.perf_counter() - began


def ls(plan: Plan) -> list[Figure]:
    """The time that ``otpy ls`` takes for two nodes, with the start of its interpreter."""
    with tempfile.TemporaryDirectory() as folder, closing(Shop(Path(folder))) as shop:
        shop.start("a", "b")
        made = figures("ls", "s", alternate({"otpy": lambda: _seconds_of_ls(shop)}, plan.rounds))
    judge(made, "otpy", Reach("<= 1 s", 1.0))
    return made
