"""The default of an option that several functions take stands once, in ``terms/defaults.py``."""

import ast
from pathlib import Path

import pytest

import otpy
from otpy.terms import defaults

HOME = Path(otpy.__file__).parent
OPTIONS = {name.lower() for name in vars(defaults) if name.isupper()}


def defaults_in(tree):
    """The parameters and fields that have a default, each with it."""
    for node in ast.walk(tree):
        match node:
            case ast.arguments():
                last = zip(node.args[::-1], node.defaults[::-1], strict=False)
                keywords = zip(node.kwonlyargs, node.kw_defaults, strict=True)
                yield from ((arg.arg, default) for arg, default in (*last, *keywords))
            case ast.AnnAssign(ast.Name(name), _, default):
                yield name, default


@pytest.mark.second_tier
def test_no_signature_repeats_a_shared_default():
    repeated = [
        (path.relative_to(HOME).as_posix(), name)
        for path in HOME.rglob("*.py")
        for name, default in defaults_in(ast.parse(path.read_text(encoding="utf-8")))
        if name in OPTIONS and isinstance(default, ast.Constant) and default.value is not None
    ]
    assert repeated == [("beam/_options.py", "net_ticktime")]  # that of Erlang nodes
