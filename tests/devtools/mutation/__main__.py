"""Plant a seeded sample of faults, one at a time, and list those that no test finds."""

import argparse
import compileall
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor, as_completed
from itertools import islice

from tests.devtools.mutation.copies import snapshot
from tests.devtools.mutation.covering import covering, digest, recorded
from tests.devtools.mutation.lines import SUBJECTS
from tests.devtools.mutation.mutants import draw
from tests.devtools.mutation.trials import judge
from tests.helpers.paths import ROOT

CODE = [f"otpy/{subject}/**/*.py" for subject in SUBJECTS]
TESTS = [
    *(f"tests/{folder}/**/test_*.py" for folder in (*SUBJECTS, "across/unreadable")),
    "tests/behaviours/test_calls_after_a_lost_node.py",
    "tests/cluster/test_one_job_at_a_time.py",
    "tests/across/conformance/test_global*.py",
    "tests/across/conformance/test_node_start_names.py",
    "tests/inspection/test_names.py",
    "tests/across/released/test_formats.py",
    "tests/across/released/test_old_raft_folders.py",
    "tests/telemetry/test_each_event.py",
    "tests/across/api/test_secrets.py",
    "tests/across/api/test_timedelta.py",
    *(
        f"tests/simulation/test_simulated_{of}.py"
        for of in ("elections", "global", "leases", "raft")
    ),
]


def parse_options():
    parser = argparse.ArgumentParser("tox -e mutate --", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=1)
    add("--count", type=int, default=200, help="mutants in the sample (%(default)s)")
    add("--jobs", type=int, default=6, help="mutants that are tested at once (%(default)s)")
    add("--budget", type=float, default=15, help="CPU seconds of tests per mutant (%(default)s)")
    add("--again", action="store_true", help="test the survivors of an earlier run again")
    add("--code", nargs="+", default=CODE, metavar="GLOB", help="mutate only these files")
    add("--tests", nargs="+", default=TESTS, metavar="GLOB", help="run these files of tests")
    return parser.parse_args()


def matching(root, patterns):
    return sorted({str(path.relative_to(root)) for one in patterns for path in root.glob(one)})


def show(mutant, result):
    if result["killer"]:
        print(f"killed {mutant.name}: {result['killer']} {result['how']}", flush=True)
    else:
        tests = f"{result['chosen']} of the {result['reaching']} tests that reach it"
        print(f"\nSURVIVED {mutant.name}, {tests}\n{mutant.diff()}\n", flush=True)


def run(root, options):
    # Records and results name lines, so they are valid for one state of the code.
    folder = ROOT / "build" / "mutation" / digest(root.glob("otpy/**/*.py"))
    compileall.compile_dir(root, quiet=2)
    tests = recorded(root, matching(root, options.tests), folder, options.jobs)
    sample = list(islice(draw(root, matching(root, options.code), options.seed), options.count))
    journal = folder / f"seed-{options.seed}.jsonl"
    journal.touch()
    results = {one["mutant"]: one for one in map(json.loads, journal.read_text().splitlines())}

    def test(mutant):
        result = results.get(mutant.name)
        if result is None or (options.again and not result["killer"]):
            result = judge(root, mutant, covering(mutant, tests), options.budget)
            with journal.open("a") as file:
                file.write(json.dumps(result) + "\n")
        return mutant, result

    pool, killed, cut_short = ThreadPoolExecutor(options.jobs), 0, 0
    try:
        for future in as_completed(pool.submit(test, mutant) for mutant in sample):
            mutant, result = future.result()
            show(mutant, result)
            killed += bool(result["killer"])
            cut_short += not result["killer"] and result["chosen"] < result["reaching"]
    finally:
        pool.shutdown(cancel_futures=True)
    print(f"Killed {killed} of {len(sample)} mutants: {killed / len(sample):.1%}.")
    print(f"The budget left out some tests for {cut_short} survivors.")
    print(f"This run took {sum(os.times()[:4]) / 60:.1f} CPU minutes. Results: {journal}")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    options = parse_options()
    with snapshot(ROOT) as root:
        run(root, options)
