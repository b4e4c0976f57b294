"""Refuses a row's function that may return None by accident, which would delete the row.

The check reads the source, because ``return None`` and a missing return have the same bytecode.
Without the source, a function is taken as it is.
"""

import ast
import inspect
from collections.abc import Iterable
from functools import partial
from typing import Any

from otpy.terms.errors import BadArgument

LOOPS = (ast.For, ast.While)


def check_returns(function: Any) -> None:
    try:
        code = _underlying(function).__code__
        source = inspect.getsource(code)
        # ``textwrap.dedent`` would fail on a string whose lines are indented less than the code.
        tree = ast.parse(f"if True:\n{source}" if source[0].isspace() else source)
        definition = next(
            one
            for one in ast.walk(tree)
            if isinstance(one, ast.FunctionDef) and one.name == code.co_name
        )
        is_explicit = not (_reaches_end(definition.body) or _has_bare_return(definition))
    except Exception:  # noqa: BLE001 - it is a lambda, or its source is missing or has changed
        return
    if not is_explicit:
        raise BadArgument(
            f"horde.Row: {code.co_name} ({code.co_filename}:{code.co_firstlineno}) can end without "
            "returning a value, which would delete the server's row. Return a dict on every path, "
            "and write `return None` where the server should have no row. If no state can reach "
            "the end, as after a complete `match`, end the function with `raise AssertionError`"
        )


def _underlying(function: Any) -> Any:
    function = inspect.unwrap(function)
    if issubclass(type(function), partial):
        return _underlying(function.func)
    return function if hasattr(function, "__code__") else inspect.unwrap(function.__call__)


def _has_bare_return(node: ast.AST) -> bool:
    if isinstance(node, ast.Return):
        return node.value is None
    return any(
        _has_bare_return(child)
        for child in ast.iter_child_nodes(node)
        if not isinstance(child, (ast.FunctionDef, ast.AsyncFunctionDef))
    )


def _reaches_end(block: list[ast.stmt]) -> bool:
    return all(map(_goes_on, block))


def _goes_on(statement: ast.stmt) -> bool:
    """Return whether the statement after this one may run."""
    match statement:
        case ast.Return() | ast.Raise() | ast.Assert(test=ast.Constant(value=False)):
            return False
        case ast.Expr(value=ast.Call(func=called)):
            return not ast.unparse(called).endswith("assert_never")
        case ast.If():
            return _reaches_end(statement.body) or _reaches_end(statement.orelse)
        case ast.With():
            managers = (ast.unparse(one.context_expr).partition("(")[0] for one in statement.items)
            return _reaches_end(statement.body) or any(x.endswith("suppress") for x in managers)
        case ast.Try() | ast.TryStar():
            paths = [statement.body + statement.orelse, *(one.body for one in statement.handlers)]
            return any(map(_reaches_end, paths)) and _reaches_end(statement.finalbody)
        case ast.Match(cases=cases):
            return not _matches_all(cases[-1]) or any(_reaches_end(one.body) for one in cases)
        case ast.While(test=ast.Constant(value=value)) if value:
            return _has_break(statement.body)
        case ast.While() | ast.For():
            return _has_break(statement.body) or _reaches_end(statement.orelse)
        case _:
            return True


def _matches_all(case: ast.match_case) -> bool:
    return isinstance(case.pattern, ast.MatchAs) and not (case.pattern.pattern or case.guard)


def _has_break(nodes: Iterable[ast.AST]) -> bool:
    """Return whether the body of a loop has a ``break`` of its own."""
    return any(
        isinstance(one, ast.Break)
        or _has_break(one.orelse if isinstance(one, LOOPS) else ast.iter_child_nodes(one))
        for one in nodes
    )
