"""Which tests reach a mutant, and in which order they are worth running."""

import ast
import hashlib
import json
import re
import shutil
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.devtools.mutation.copies import pytest_in, scratch

NEARBY_LINES = 20
# These tests plant a fault and expect a certain seed to find it, so any change can fail them.
PLANTING = "a_search_finds or (_is_found and (pure or test_simulated_) and not cron)"


@dataclass(eq=False)
class Recorded:
    """A test that has passed on the original code."""

    name: str
    seconds: float
    cpu: float
    lines: set[str]

    def __post_init__(self):
        self.lines = set(map(sys.intern, self.lines))
        self.file = self.name.partition("::")[0]
        self.cost = 0.01 + self.cpu + self.seconds / 20  # waiting is cheap, but not free


def digest(paths):
    return hashlib.sha256(b"".join(path.read_bytes() for path in sorted(paths))).hexdigest()[:12]


def recorded(root, files, folder, jobs):
    """Return the tests of these files. Only those run that ``folder`` has no current record of."""
    kept = {file: folder / f"{file}.{digest([root / file])}.json" for file in files}
    if new := [file for file in files if not kept[file].exists()]:
        records = record(root, new, jobs)
        for file in new:
            own = [one for one in records if one["name"].startswith(f"{file}::")]
            kept[file].parent.mkdir(parents=True, exist_ok=True)
            kept[file].write_text(json.dumps(own))
    return [Recorded(**one) for path in kept.values() for one in json.loads(path.read_text())]


def record(root, files, jobs):
    hook = Path(shutil.copy(Path(__file__).with_name("lines.py"), root / "sitecustomize.py"))
    arguments = [f"-p{__package__}.record_plugin", "-pxdist.plugin", f"-n{min(jobs, len(files))}"]
    arguments += ["--dist=worksteal", "--tb=line", "-rfE", "-k", f"not ({PLANTING})", *files]
    with scratch() as folder:
        variables = {"MUTATION_ROOT": str(root), "MUTATION_RECORDS": folder}
        with pytest_in(root, arguments, variables) as program:
            code = program.wait()
        hook.unlink()
        lines = [line for path in Path(folder).iterdir() for line in path.read_text().splitlines()]
    if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) or not lines:
        sys.exit("The tests do not run on the original code.")
    return [json.loads(line) for line in lines]


def covering(mutant, tests):
    """Return the tests that reach a mutant: first the cheap ones that run rare lines near it."""

    def named(numbers):
        return {f"{mutant.path}:{number}" for number in numbers}

    def reaching(lines):
        return [test for test in tests if not lines.isdisjoint(test.lines)]

    numbers, at_import = affected_lines(mutant)
    found = reaching(named(numbers))
    if at_import:
        found = reaching(named(range(mutant.original.count("\n") + 1)))
        folder = f"tests/{mutant.path.split('/')[1]}/"  # for a module without functions
        found = found or [test for test in tests if test.file.startswith(folder)]
    near = named(number + step for number in numbers for step in range(-NEARBY_LINES, NEARBY_LINES))
    counts = Counter(line for test in found for line in near & test.lines)
    per_file = Counter(test.file for test in found)

    def promise(test):
        rarity = sum(1 / counts[line] for line in near & test.lines)
        return (rarity + 0.1 / per_file[test.file]) / test.cost

    return sorted(found, key=promise, reverse=True)


def affected_lines(mutant):
    """Return the lines in which a mutant takes effect, and whether its own line runs at import."""

    def span(node):
        first = min(part.lineno for part in [node, *getattr(node, "decorator_list", [])])
        return range(first, node.end_lineno + 1)

    kinds = ast.stmt | ast.ExceptHandler | ast.pattern
    nodes = ast.walk(ast.parse(mutant.original))
    *outer, inner = (one for one in nodes if isinstance(one, kinds) and mutant.line in span(one))
    if any(isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) for node in outer):
        return range(span(inner).start, mutant.line + 1), False
    match inner:
        case ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)) | ast.ClassDef(name):
            lines = enumerate(mutant.original.split("\n"), 1)
            return [number for number, text in lines if re.search(rf"\b{name}\b", text)], True
    return span(inner), True
