"""No comprehension stands in a block that holds a lock.

A comprehension has no frame of its own. If Ctrl-C or the end of a process
interrupts it, the lock of the block around it can stay held for ever. A generator in a call, such
as ``list(x for x in y)``, and a function of its own are safe.
"""

import ast
import re
from pathlib import Path

import otpy

LOCKS = ("lock", "owned")  # parts of the names of otpy's locks
WITH = re.compile(r"^ *with\b", re.MULTILINE)
COMPREHENSIONS = ast.ListComp | ast.SetComp | ast.DictComp


def locked_comprehensions(source):
    """Return the lines of a source on which a comprehension runs with a lock held."""
    if not any(lock in source for lock in LOCKS) or not WITH.search(source):
        return set()  # parsing all modules takes seconds
    return {
        node.lineno
        for block in ast.walk(ast.parse(source))
        if isinstance(block, ast.With)
        and any(lock in ast.unparse(item) for item in block.items for lock in LOCKS)
        for statement in block.body
        for node in ast.walk(statement)
        if isinstance(node, COMPREHENSIONS)
    }


def test_no_comprehension_runs_with_a_lock_held():
    package = Path(otpy.__file__).parent
    found = {
        str(path.relative_to(package)): lines
        for path in package.rglob("*.py")
        if (lines := locked_comprehensions(path.read_text()))
    }
    assert found == {}


def test_a_comprehension_in_a_locked_block_is_found():
    source = "with self.lock:\n    a = list(x for x in y)\n    b = [x for x in y]\n"
    assert locked_comprehensions(source) == {3}
