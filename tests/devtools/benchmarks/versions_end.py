"""One version's side of ``versions``: ``python -P versions_end.py FOLDER MODULE:ROW PLAN``.

It runs a row of the benchmarks in ``FOLDER``, and stops wherever the row alternates between its
candidates. It answers each line of its input with a line of JSON:

- The first line waits until everything is imported.
- An empty line runs the row up to its next ``candidates``, or to its ``figures`` at the end.
- The name of a candidate measures that candidate once.

It uses only what the benchmarks of all versions have.
"""

import dataclasses
import json
import os
import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from pathlib import Path


def alternate(candidates: Mapping[str, Callable[[], float]], rounds: int) -> dict[str, list[float]]:
    """Measure the candidates that are asked for, in place of ``plan.alternate``."""
    taken: dict[str, list[float]] = {name: [] for name in candidates}
    while True:
        print(json.dumps({"candidates": [*candidates]}), flush=True)
        name = input()
        if not name:
            return {name: taken[name] or [0.0] for name in candidates}  # ``main`` drops zeros
        taken[name].append(candidates[name]())


def main(folder: str, row: str, plan_name: str) -> None:
    """Run the row with the code in ``folder``."""
    os.chdir(folder)
    os.environ["PYTHONPATH"] = folder  # for the programs that the row starts
    sys.path.insert(0, folder)
    module, _, function = row.partition(":")
    plans = import_module("tests.devtools.benchmarks.plan")
    vars(plans)["alternate"] = alternate  # before the rows import it
    # Import only this row's module, because a version with more rows would have a larger heap.
    measure = getattr(import_module(module), function)
    assert Path(import_module("otpy").__path__[0]).parent == Path(folder)
    input()
    print(json.dumps("ready"), flush=True)
    input()
    made = measure(dataclasses.replace(getattr(plans, plan_name), beam=False))
    print(json.dumps({"figures": [dataclasses.asdict(one) for one in made if one.value]}))


if __name__ == "__main__":
    main(*sys.argv[1:])
