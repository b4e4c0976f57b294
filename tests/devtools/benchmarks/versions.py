"""``python -m tests.devtools.benchmarks.versions COMMIT``: the checkout beside an earlier version.

Each version runs its own benchmarks, in a new OS process for each round. Within a round the two
programs take turns at each candidate, because the speed of a machine changes within seconds.
"""

import argparse
import itertools
import math
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

from tests.devtools.benchmarks.table import Unit, shown
from tests.devtools.benchmarks.worker import Talker
from tests.helpers.paths import ROOT
from tests.helpers.releases import NoHistory, unpack

TOLERANCE = 1.05  # a figure counts as slower if it is surely more than this many times the old one
DOUBT = 0.05  # the chance that the true ratio is outside of the printed range
TURNS_TIME = 0.5  # seconds for which both versions take turns at one candidate, in one round
SIZE_VERDICTS = {"SLOWER": "LARGER", "faster": "smaller"}
END = str(Path(__file__).with_name("versions_end.py"))
LIST = """
from tests.devtools.benchmarks.__main__ import ROWS
for name, row in ROWS.items():
    print(name, f"{row.__module__}:{row.__name__}")
"""
Key = tuple[str, str, Unit]  # the row and the candidate of a figure, and its unit
Answer = dict[str, Any]  # one line of ``versions_end.py``, or one of its figures


@dataclass(frozen=True)
class Comparison:
    """One figure in each round: its old value, its new value, and the new one as a multiple."""

    old: list[float] = field(default_factory=list[float])
    new: list[float] = field(default_factory=list[float])
    ratios: list[float] = field(default_factory=list[float])

    def add(self, old: Answer, new: Answer) -> None:
        """Add the figures of a round. A median is compared turn by turn."""
        self.old.append(old["value"])
        self.new.append(new["value"])
        if all(one["value"] == statistics.median(one["rounds"]) for one in (old, new)):
            turns = zip(old["rounds"], new["rounds"], strict=False)
            self.ratios.append(statistics.median(now / before for before, now in turns if before))
        else:
            self.ratios.append(new["value"] / old["value"])

    @property
    def range(self) -> tuple[float, float]:
        """The bounds of the true ratio by the sign test, which assumes nothing about the noise."""
        ratios, outside = sorted(self.ratios), 0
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


@cache
def _rows(folder: Path) -> dict[str, str]:
    """Return the rows of the version in ``folder``, each with its function."""
    env = {**os.environ, "PYTHONPATH": str(folder), "PYTHONDONTWRITEBYTECODE": ""}
    listed = subprocess.check_output([sys.executable, "-c", LIST], cwd=folder, env=env, text=True)
    return dict(line.split() for line in listed.splitlines())


def _take_turns(programs: list[Talker], candidate: str) -> None:
    """Let both programs measure a candidate, in pairs. They alternate in who goes first."""
    deadline = time.monotonic() + TURNS_TIME
    for pair in itertools.cycle((programs, programs[::-1])):
        for program in pair:
            program.ask(candidate)
        if time.monotonic() > deadline:
            return


def _round(folders: list[Path], row: str, plan: str) -> list[dict[Key, Answer]]:
    """Measure a row in a new program for each folder; return the figures of otpy from each."""
    env = {**os.environ, "PYTHONDONTWRITEBYTECODE": ""}
    with ExitStack() as stack:
        commands = [[sys.executable, "-P", END, str(at), _rows(at)[row], plan] for at in folders]
        programs = [stack.enter_context(closing(Talker(command, env))) for command in commands]
        for program in programs:
            program.ask("ready")  # neither may measure while the other still imports
        answers: list[Answer] = [{"candidates": []}, {"candidates": []}]
        while any("candidates" in answer for answer in answers):
            first, second = (answer.get("candidates", []) for answer in answers)
            for candidate in first:
                if candidate in second and "otpy" in candidate:
                    _take_turns(programs, candidate)
            answers = [
                answer if "figures" in answer else program.ask("")
                for program, answer in zip(programs, answers, strict=True)
            ]
    return [
        {_key(one): one for one in answer["figures"] if "otpy" in one["candidate"]}
        for answer in answers
    ]


def _key(figure: Answer) -> Key:
    """Name a figure. "median of 3" loses its count, because the number of turns varies."""
    return figure["row"], re.sub(r" of \d+$", "", figure["candidate"]), figure["unit"]


def compare(
    old: Path, new: Path, row: str, plan: str, *, rounds: int, seconds: float
) -> dict[Key, Comparison]:
    """Measure a row in the versions of two folders; return the figures that both have.

    More than ``rounds`` are taken while a figure is unclear, until ``seconds`` have passed.
    """
    found: dict[Key, Comparison] = defaultdict(Comparison)
    deadline = time.monotonic() + seconds
    for number in itertools.count():
        unclear = any(one.verdict == "unclear" for one in found.values())
        if number >= rounds and (not unclear or time.monotonic() > deadline):
            break
        step = -1 if number % 2 else 1
        before, now = _round([old, new][::step], row, plan)[::step]
        for key in now:
            if key in before:
                found[key].add(before[key], now[key])
    return found


def line(key: Key, found: Comparison) -> str:
    """Return the line of one figure."""
    row, candidate, unit = key
    old, new = (shown(statistics.median(rounds), unit) for rounds in (found.old, found.new))
    ratio, (low, high) = statistics.median(found.ratios), found.range
    cells = f"{row:<24} {candidate:<26} {old:>11} {new:>11} {ratio:>6.2f}"
    verdict = SIZE_VERDICTS.get(found.verdict, found.verdict) if unit == "B" else found.verdict
    return f"{cells}  {low:.2f} to {high:.2f} {len(found.ratios):>6}  {verdict}"


def main() -> int:
    """Print the table; the exit code is 1 if a figure is slower or larger."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.devtools.benchmarks.versions", description=__doc__
    )
    parser.add_argument("commit", help="the earlier version")
    parser.add_argument("rows", nargs="*", help="by default all that both versions have")
    parser.add_argument("--rounds", type=int, default=6, help="at least so many for each row")
    parser.add_argument(
        "--seconds", type=float, default=120, help="for each row, while it is unclear"
    )
    parser.add_argument("--full", action="store_true", help="full sizes, which vary less")
    options = parser.parse_intermixed_args()
    plan = "FULL" if options.full else "QUICK"
    slower = False
    with tempfile.TemporaryDirectory(prefix="otpy-bench-") as name:
        try:
            old = unpack(Path(name).resolve(), commit=options.commit)
        except NoHistory as error:
            parser.error(str(error))
        rows = [row for row in _rows(ROOT) if row in _rows(old)]
        if unknown := set(options.rows) - set(rows):
            parser.error(f"not both versions have {', '.join(sorted(unknown))}")
        names = f"{'row':<24} {'candidate':<26} {'before':>11} {'now':>11} {'ratio':>6}"
        print(f"{names}  {'range':<12} rounds")
        for row in options.rows or rows:
            limits = {"rounds": options.rounds, "seconds": options.seconds}
            for key, found in compare(old, ROOT, row, plan, **limits).items():
                print(line(key, found), flush=True)
                slower |= found.verdict == "SLOWER"
    return int(slower)


if __name__ == "__main__":
    sys.exit(main())
