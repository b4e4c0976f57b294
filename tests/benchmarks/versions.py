"""``python -m tests.benchmarks.versions COMMIT``: the checkout beside an earlier version.

Each version runs its own benchmarks, in a new OS process for each round. Rounds alternate between
the versions, so that what slows the machine slows both.
"""

import argparse
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from tests.benchmarks.table import Unit, shown
from tests.released.released import REPOSITORY, NoHistory, unpack

TOLERANCE = 1.05  # a figure counts as slower if it is surely more than this many times the old one
DOUBT = 0.05  # the chance that the true ratio is outside of the printed range
SIZE_VERDICTS = {"SLOWER": "LARGER", "faster": "smaller"}
ROUND_TIMEOUT = 900.0  # seconds
# These programs use only what the benchmarks of all versions have.
LIST = "from tests.benchmarks.__main__ import ROWS; print(*ROWS)"
MEASURE = """
import dataclasses, json, os, sys
import otpy
from tests.benchmarks import plan
from tests.benchmarks.__main__ import ROWS

assert os.path.dirname(os.path.dirname(otpy.__file__)) == os.getcwd(), otpy.__file__
sys.setswitchinterval(0.0005)
made = ROWS[sys.argv[1]](dataclasses.replace(getattr(plan, sys.argv[2]), beam=False))
print(json.dumps([dataclasses.asdict(one) for one in made if one.value]))
"""
Key = tuple[str, str, Unit]  # the row and the candidate of a figure, and its unit


@dataclass(frozen=True)
class Comparison:
    """The rounds of one figure in both versions, in pairs."""

    old: list[float]
    new: list[float]

    @property
    def ratios(self) -> list[float]:
        """The new figure of each round as a multiple of the old one, in ascending order."""
        return sorted(new / old for old, new in zip(self.old, self.new, strict=True))

    @property
    def range(self) -> tuple[float, float]:
        """The bounds of the true ratio by the sign test, which assumes nothing about the noise."""
        ratios, outside = self.ratios, 0
        count = len(ratios)
        while 2 * sum(math.comb(count, k) for k in range(outside + 2)) <= DOUBT * 2**count:
            outside += 1
        return ratios[outside], ratios[-1 - outside]

    @property
    def verdict(self) -> str:
        """The word at the end of the line."""
        low, high = self.range
        if low > TOLERANCE:
            return "SLOWER"
        if high > TOLERANCE:
            return "unclear"
        return "faster" if high < 1 else "same"


def _run(folder: Path, *program: str) -> str:
    """Run a program with the version in ``folder``; return its last line."""
    done = subprocess.run(
        [sys.executable, "-c", *program],
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(folder), "PYTHONDONTWRITEBYTECODE": ""},
        capture_output=True,
        text=True,
        timeout=ROUND_TIMEOUT,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"the benchmark in {folder} has failed:\n{done.stderr}")
    return done.stdout.splitlines()[-1]


def compare(old: Path, new: Path, row: str, rounds: int, plan: str) -> dict[Key, Comparison]:
    """Measure a row in the versions of two folders; return the figures that both have."""
    taken: dict[Key, tuple[list[float], list[float]]] = defaultdict(lambda: ([], []))
    sides = [(0, old), (1, new)]
    for _ in range(rounds):
        for side, folder in sides:
            for one in json.loads(_run(folder, MEASURE, row, plan)):
                # Other work on the machine only adds time, so the best one varies least.
                value = min(one["rounds"]) if one["unit"] == "op" else one["value"]
                taken[one["row"], one["candidate"], one["unit"]][side].append(value)
        sides.reverse()
    return {key: Comparison(*both) for key, both in taken.items() if len(both[0]) == len(both[1])}


def line(key: Key, found: Comparison) -> str:
    """Return the line of one figure."""
    row, candidate, unit = key
    old, new = (shown(statistics.median(rounds), unit) for rounds in (found.old, found.new))
    ratio, (low, high) = statistics.median(found.ratios), found.range
    cells = f"{row:<24} {candidate:<26} {old:>11} {new:>11} {ratio:>6.2f}"
    verdict = SIZE_VERDICTS.get(found.verdict, found.verdict) if unit == "B" else found.verdict
    return f"{cells}  {low:.2f} to {high:.2f}  {verdict}"


def main() -> int:
    """Print the table; the exit code is 1 if a figure of otpy is slower or larger."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.benchmarks.versions", description=__doc__
    )
    parser.add_argument("commit", help="the earlier version")
    parser.add_argument("rows", nargs="*", help="by default all that both versions have")
    parser.add_argument("--rounds", type=int, default=9, help="more of them narrow the range")
    parser.add_argument("--full", action="store_true", help="full sizes, which vary less")
    options = parser.parse_intermixed_args()
    plan = "FULL" if options.full else "QUICK"
    slower = False
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as name:
        try:
            old = unpack(Path(name).resolve(), "otpy", "tests", "examples", commit=options.commit)
        except NoHistory as error:
            parser.error(str(error))
        known = _run(old, LIST).split()
        rows = [row for row in _run(REPOSITORY, LIST).split() if row in known]
        if unknown := set(options.rows) - set(rows):
            parser.error(f"not both versions have {', '.join(sorted(unknown))}")
        print(f"{'row':<24} {'candidate':<26} {'before':>11} {'now':>11} {'ratio':>6}  range")
        for row in options.rows or rows:
            for key, found in compare(old, REPOSITORY, row, options.rounds, plan).items():
                print(line(key, found), flush=True)
                slower |= found.verdict == "SLOWER" and "otpy" in key[1]
    return int(slower)


if __name__ == "__main__":
    sys.exit(main())
