"""Running tests against one mutant, and confirming a kill."""

import json
import os
import select
import tempfile
from subprocess import DEVNULL

import pytest

from tests.devtools.mutation.copies import mutated, pytest_in

START_TIMEOUT = 120  # seconds for pytest to collect the tests
FIRST_ROUND = 8  # tests; they kill most mutants, which spares collecting the other files


def judge(root, mutant, tests, budget):
    """Return the result for a mutant, given the tests that reach it."""
    chosen = within(budget, tests)
    result = {"mutant": mutant.name, "killer": None, "chosen": len(chosen), "reaching": len(tests)}
    with mutated(root, mutant) as copy:
        for left in map(by_file, (chosen[:FIRST_ROUND], chosen[FIRST_ROUND:])):
            while left and (failure := first_failure(copy, left)):
                test, how = failure
                if is_confirmed(root, copy, test, how):
                    return result | {"killer": test.name, "how": how}
                del left[: left.index(test) + 1]
    return result


def within(budget, tests):
    """Return the first test, and as many of the others as the budget pays for."""
    chosen = []
    for test in tests:
        if test.cost <= budget or not chosen:
            chosen.append(test)
            budget -= test.cost
    return chosen


def by_file(tests):
    """Put the tests of a file together, because they share servers."""
    files = [test.file for test in tests]
    return sorted(tests, key=lambda test: files.index(test.file))


def is_confirmed(root, copy, test, how):
    """Tell whether a failure is due to the mutant, and not to a busy machine or an earlier test."""
    if how == "failed" and "/pure/" in test.file:
        return True
    return bool(first_failure(copy, [test], patience=2)) and not first_failure(root, [test])


def first_failure(root, tests, patience=1):
    """Return the first test that does not pass, with "failed", "hung" or "crashed"; or None."""
    named = {test.name: test for test in tests}
    arguments = [f"-p{__package__}.trial_plugin", *dict.fromkeys(test.file for test in tests)]
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0) as pipe, tempfile.NamedTemporaryFile("w") as names:
        print(json.dumps(list(named)), file=names, flush=True)
        variables = {"MUTATION_PIPE": str(writing), "MUTATION_TESTS": names.name}
        options = {"pass_fds": [writing], "stdin": DEVNULL, "stdout": DEVNULL, "stderr": DEVNULL}
        with pytest_in(root, arguments, variables, **options) as program:
            os.close(writing)
            test, timeout = tests[0], START_TIMEOUT
            while select.select([pipe], [], [], timeout)[0]:
                if not (line := pipe.readline()):
                    return None if program.wait() == pytest.ExitCode.OK else (test, "crashed")
                event, name = json.loads(line)
                test = named[name]
                if event == "failed":
                    return test, "failed"
                timeout = patience * (12 + 3 * test.seconds)
            return test, "hung"
