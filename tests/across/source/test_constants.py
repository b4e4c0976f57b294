"""No test changes a constant of otpy, because that changes it for all nodes of the OS process.

A limit that a test must change is a field of a ``Timings``, or belongs to the object that uses it.
"""

import ast
import re

import pytest

from tests.helpers.paths import ROOT

CONSTANT = re.compile(r"otpy(\.\w+)*\._?[A-Z][A-Z0-9_]*")
PATCHES = re.compile(r"(^|\.)(setattr|delattr|patch|patch\.object)$")
# Parsing all tests would take seconds, so only the files that match this are parsed.
SUSPECT = re.compile(r"""[."']_?[A-Z][A-Z0-9_]*(["']| *(,|(\S{1,2})?=[^=]))""")


def imports_of(nodes):
    """Return the full names of what a file imports, by the names that it gives them."""
    found = {}
    for node in nodes:
        if isinstance(node, ast.Import):
            found.update({one.asname: one.name for one in node.names if one.asname})
        elif isinstance(node, ast.ImportFrom):
            found.update(
                {one.asname or one.name: f"{node.module}.{one.name}" for one in node.names}
            )
    return found


def target_of(node):
    """Return the dotted name that a node of the syntax tree assigns or patches, or ""."""
    if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
        return ast.unparse(node)
    if isinstance(node, ast.Call) and PATCHES.search(ast.unparse(node.func)):
        match node.args:
            case [ast.Constant(str(path)), *_]:
                return path
            case [owner, ast.Constant(str(name)), *_]:
                return f"{ast.unparse(owner)}.{name}"
    return ""


def changed_constants(source):
    """Return the constants of otpy that a source changes, each with its line."""
    if not SUSPECT.search(source):
        return []
    nodes = list(ast.walk(ast.parse(source)))
    imports, found = imports_of(nodes), []
    for node in nodes:
        first, dot, rest = target_of(node).partition(".")
        name = imports.get(first, first) + dot + rest
        if CONSTANT.fullmatch(name):
            found.append((node.lineno, name))
    return found


def test_no_test_changes_a_constant_of_otpy():
    files = [*ROOT.glob("tests/**/*.py"), *ROOT.glob("examples/**/*.py")]
    assert [
        f"{file.relative_to(ROOT)}:{line}: {name}"
        for file in files
        for line, name in changed_constants(file.read_text())
    ] == []


@pytest.mark.parametrize(
    "change",
    [
        'monkeypatch.setattr(vitals, "LONG_QUEUE", 1)',
        'monkeypatch.setattr("otpy._runtime._watch.vitals.LONG_QUEUE", 1)',
        'mock.patch.object(vitals, "LONG_QUEUE", 1)',
        "import otpy._runtime._watch.vitals as figures; figures.LONG_QUEUE = 1",
        "vitals.LONG_QUEUE += 1",
        "vitals.LONG_QUEUE, kept = 1, 2",
    ],
)
def test_each_way_to_change_a_constant_is_found(change):
    source = f"from otpy._runtime._watch import vitals; {change}"
    assert changed_constants(source) == [(1, "otpy._runtime._watch.vitals.LONG_QUEUE")]
