"""A proof that ``apply`` has changed nothing before it raised.

Building a state again costs as much as the state is large, and most machines check a command before
they change anything. So after a failure the traceback is compared with the source: for each frame,
all that may have run before the point of the failure must be known to be harmless.

| harmless                                                                                       |
|------------------------------------------------------------------------------------------------|
| names, operators, attributes, and items of built-in containers other than ``defaultdict``      |
| built-in functions and methods that only read; logging; making exceptions and plain data       |
| functions of the program whose whole source is harmless                                        |
| changes of a container that the function has made itself, or that is a variable of its module  |

Anything else is a doubt, as is code without its source, and then the state is built again.

The class of a value is not always known, so properties and operators are judged by their names:
``_hidden_changes.py`` finds those that change something. That covers the properties of all classes
that the codec has met, and the operators of those that the machine's code or its modules name. The
operators of other classes are assumed to change nothing.
"""

import ast
import builtins
import enum
import inspect
import linecache
import logging
import re
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from types import (
    BuiltinFunctionType,
    CodeType,
    FunctionType,
    MemberDescriptorType,
    MethodDescriptorType,
    MethodType,
    ModuleType,
    TracebackType,
)
from typing import Any

import msgspec

from otpy.distribution.codec.layouts import LAYOUTS
from otpy.ra._code_digest import codes_in, is_library, parts_of
from otpy.ra._hidden_changes import changing_readers
from otpy.ra._machines.user_machine import Machine
from otpy.terms.values import type_of

MAX_CALL_DEPTH = 6  # of functions that are followed into
UNKNOWN: Any = object()  # in place of a value
NEW: Any = object()  # in place of an exception that is being made
CONTAINERS = (dict, list, set, deque, OrderedDict, Counter, bytearray)
IMMUTABLE = (str, bytes, int, float, bool, complex, tuple, frozenset, range, type(None))
VALUE_MODULES = ("math", "decimal", "datetime", "uuid", "fractions", "re")
FUNCTIONS = """
    abs all any bool bytes callable chr dict divmod enumerate float format frozenset getattr hasattr
    hash int isinstance issubclass len list max min ord print range repr reversed round set
    sorted str sum super tuple type zip
"""
READERS = """
    copy count difference get index intersection isdisjoint issubset issuperset items keys
    most_common total union values
"""
ATOMIC = ("pop", "popleft", "popitem", "remove", "move_to_end")  # if they raise, nothing is changed
INDIRECT = ("sub", "subn", "format_map")  # they call a function, or read items
ITEM_FIELD = re.compile(r"%\(|\{[^}]*[\[.]")  # in a format string, which then reads by itself
HOOKS = ("__post_init__", "__attrs_post_init__")
LOOPS = (ast.For, ast.While, ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp, ast.Lambda)
DISPLAYS = (ast.List, ast.Dict, ast.Set, ast.ListComp, ast.DictComp, ast.SetComp)
OPAQUE = (ast.With, ast.ClassDef, ast.Import, ast.ImportFrom, ast.Await, ast.AsyncFunctionDef)
Span = tuple[tuple[int, int], tuple[int, int]]


class MaybeChanged(Exception):
    """Something may have changed the state. The argument names it."""


class Analysis:
    """Call it with an exception of ``apply``, whose traceback begins in the caller of that.

    ``doubt`` then names what may have changed the state.
    """

    def __init__(self, machine: type | None = None) -> None:
        self.machine = machine
        self.parts: list[Any] | None = None  # of the machine's code
        self.readers: dict[type, frozenset[str]] = {}  # see ``changing_readers``
        self.changing: set[str] = set()  # the names of properties that change something
        self.doubt = ""
        self.definitions: dict[CodeType, ast.FunctionDef | None] = {}

    def __call__(self, error: BaseException) -> bool:
        self.doubt = ""
        step = error.__traceback__ and error.__traceback__.tb_next
        try:
            self.changing = {name for kind in list(LAYOUTS) for name in self.readers_of(kind)}
            if self.parts is None:
                self.parts = [] if self.machine is None else parts_of(self.machine)
            self.check_classes(self.parts)
            while step is not None and not self.is_whole(step, error):
                step = step.tb_next
        except Exception as doubt:  # noqa: BLE001 - whatever goes wrong, nothing is proven
            self.doubt = str(doubt) if isinstance(doubt, MaybeChanged) else "apply"
            return False
        return True

    def readers_of(self, kind: type) -> frozenset[str]:
        """Do as ``changing_readers``, once for each class."""
        if kind not in self.readers:
            self.readers[kind] = changing_readers(kind)
        return self.readers[kind]

    def check_classes(self, values: Iterable[Any]) -> None:
        """Note the properties of classes that change something, and doubt such an operator."""
        for kind in values:
            for name in self.readers_of(kind) if issubclass(type_of(kind), type) else ():
                if name.startswith("__"):
                    raise MaybeChanged(f"{kind.__qualname__}.{name}")
                self.changing.add(name)

    def is_whole(self, step: TracebackType, error: BaseException) -> bool:
        """Check a frame up to its failure; return whether that covers the frames below it."""
        frame = step.tb_frame
        definition = self.definition(frame.f_code, frame.f_globals)
        line, last, column, end = next(
            islice(frame.f_code.co_positions(), step.tb_lasti // 2, None)
        )
        if line is None or last is None or column is None or end is None:
            raise MaybeChanged(f"{frame.f_code.co_qualname}, whose code has no positions,")
        span = ((line, column), (last, end))
        ran = list(_before(definition.body, span))
        scope = Scope(self, frame.f_code, frame.f_globals, dict(frame.f_locals), ran, 0)
        path = _path(ran, span)
        if not path or any(isinstance(node, LOOPS) for node in path):
            scope.check(ran)
            return bool(path)
        return scope.check_failed(ran, path, error, step.tb_next is not None)

    def definition(self, code: CodeType, module: dict[str, Any]) -> ast.FunctionDef:
        """Return the source of a function, if that is the one from which it was compiled."""
        self.check_classes(list(module.values()))
        if code not in self.definitions:
            self.definitions[code] = None
            tree = ast.parse("".join(linecache.getlines(code.co_filename, module)))
            if code in codes_in(compile(tree, code.co_filename, "exec", dont_inherit=True)):
                for node in ast.walk(tree):
                    if isinstance(node, ast.FunctionDef) and node.name == code.co_name:
                        first = min([node.lineno, *(one.lineno for one in node.decorator_list)])
                        if first == code.co_firstlineno:
                            self.definitions[code] = node
        found = self.definitions[code]
        if found is None:
            raise MaybeChanged(f"{code.co_qualname}, whose source is not at hand,")
        return found


def _contains(node: Any, span: Span) -> bool:
    if not hasattr(node, "lineno"):
        return any(_contains(child, span) for child in ast.iter_child_nodes(node))
    begins, ends = (node.lineno, node.col_offset), (node.end_lineno, node.end_col_offset)
    return bool(begins <= span[0] and span[1] <= ends)


def _path(nodes: Iterable[ast.AST], span: Span) -> list[ast.AST]:
    """Return the nodes that contain a span, from the outermost to the innermost."""
    for node in nodes:
        if _contains(node, span):
            return [node, *_path(ast.iter_child_nodes(node), span)]
    return []


def _branches(statement: ast.If | ast.Match) -> list[tuple[list[ast.AST], list[ast.stmt]]]:
    """Return each branch, after what is evaluated in order to choose it."""
    if isinstance(statement, ast.If):
        return [([statement.test], statement.body), ([], statement.orelse)]
    return [
        ([statement.subject], []),
        *(([case.pattern, *filter(None, [case.guard])], case.body) for case in statement.cases),
    ]


def _before(block: Sequence[ast.stmt], span: Span) -> Iterator[ast.AST]:
    """Yield the parts of a block that may have run when it failed in a span, or had ended."""
    for statement in block:
        inside = _contains(statement, span)
        if isinstance(statement, (ast.If, ast.Match)):
            for choice, body in _branches(statement):
                yield from choice
                taken = any(_contains(one, span) for one in body)
                leaves = bool(body) and isinstance(body[-1], (ast.Return, ast.Raise))
                if taken or not (inside or leaves):
                    yield from _before(body, span)
                if taken or any(_contains(one, span) for one in choice):
                    break
        elif isinstance(statement, ast.Try) and any(_contains(s, span) for s in statement.body):
            yield from _before(statement.body, span)
            yield from (*statement.handlers, *statement.finalbody)  # which may have raised it again
        else:
            yield statement
        if inside:
            return


class Scope:
    """The parts of a function that may have run, and what is known of its variables.

    ``known`` has the variables of a frame, or the arguments of a call that has returned.
    """

    def __init__(
        self,
        analysis: Analysis,
        code: CodeType,
        module: dict[str, Any],
        known: Mapping[str, Any],
        parts: Sequence[ast.AST],
        depth: int,
    ) -> None:
        self.analysis, self.code, self.module = analysis, code, module
        self.known, self.depth = known, depth
        count = code.co_argcount + code.co_kwonlyargcount
        count += bool(code.co_flags & inspect.CO_VARARGS)
        count += bool(code.co_flags & inspect.CO_VARKEYWORDS)
        # For each variable, what is assigned to it; None for a value that has no expression.
        self.assigned: dict[str, list[ast.expr | None]] = {
            name: [None] for name in code.co_varnames[:count]
        }
        self.changing: set[str] = set()  # variables that a loop or an operator assigns
        captured: set[str] = set()
        for part in parts:
            if isinstance(part, ast.pattern):  # the cases of one ``match`` may share their names
                names = {*_captures(part)}
                for name in names - captured:
                    self.assigned.setdefault(name, []).append(None)
                captured |= names
            else:
                self.note_bindings(part, False)
                captured = set() if isinstance(part, ast.stmt) else captured

    def note_bindings(self, node: ast.AST, repeats: bool) -> None:
        """Note the variables that a part of the function assigns."""
        children: Iterable[ast.AST] = ast.iter_child_nodes(node)
        name: str | None = None
        value: ast.expr | None = None
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
                children = filter(None, [value])
            case ast.AugAssign(ast.Name(changed), _, operand):
                self.changing.add(changed)
                children = [operand]
            case ast.Name(_, ast.Store() | ast.Del()):
                name = node.id
            case ast.arg(name) | ast.FunctionDef(name) | ast.ExceptHandler(_, name):
                repeats |= isinstance(node, ast.arg)
            case ast.pattern():
                for captured in _captures(node):
                    self.assigned.setdefault(captured, []).append(None)
                    self.changing.add(captured)
            case _:
                pass
        if name is not None:
            self.assigned.setdefault(name, []).append(value)
            if repeats:
                self.changing.add(name)
        for child in children:
            self.note_bindings(child, repeats or isinstance(node, (*LOOPS, ast.FunctionDef)))

    # Values.

    def is_local(self, name: str) -> bool:
        """Return whether a name is not that of a variable of the module."""
        return name in self.assigned or name in (*self.code.co_varnames, *self.code.co_freevars)

    def value(self, node: ast.AST) -> Any:
        """Return the value that an expression had, or ``UNKNOWN``. No code of the program runs."""
        match node:
            case ast.Constant(constant):
                return constant
            case ast.JoinedStr():
                return ""
            case ast.Name(name) if self.is_local(name):
                values = self.assigned.get(name, [None])
                if len(values) > 1 or name in self.changing:
                    return UNKNOWN
                if name in self.known or values[0] is None:
                    return self.known.get(name, UNKNOWN)
                return self.value(values[0])
            case ast.Name(name):
                return self.module.get(name, vars(builtins).get(name, UNKNOWN))
            case ast.Attribute(owner, name):
                return _attribute(self.value(owner), name)
            case ast.Subscript(owner, key) | ast.Call(ast.Attribute(owner, "get"), [key]):
                return _item(self.value(owner), UNKNOWN if _is_text(key) else self.value(key))
            case ast.Call(function, [argument]) if self.value(function) is type:
                found = self.value(argument)
                return UNKNOWN if found is UNKNOWN else type_of(found)
            case _:
                return UNKNOWN

    def is_apart(self, node: ast.AST) -> bool:
        """Return whether an expression is an object that is no part of the state."""
        found = self.value(node)
        if found is NEW or issubclass(type_of(found), (type, ModuleType, Machine)):
            return True
        if isinstance(node, ast.Attribute):
            return isinstance(self.value(node.value), type) and type_of(found) in CONTAINERS
        if not isinstance(node, ast.Name):
            return False
        if not self.is_local(node.id):
            return type_of(found) in CONTAINERS and all(
                found is not one for one in self.known.values()
            )
        values = self.assigned.get(node.id, [None])
        return all(
            isinstance(one, DISPLAYS)
            or (isinstance(one, ast.Call) and _is_in(self.value(one.func), (dict, list, set)))
            for one in values
        )

    def is_immutable(self, target: ast.expr) -> bool:
        """Return whether an operator such as ``+=`` replaces a value, and does not change it."""
        if isinstance(target, ast.Name) and self.is_local(target.id):
            values = self.assigned.get(target.id, [None])
            return all(isinstance(one, ast.Constant) for one in values)
        return type_of(self.value(target)) in IMMUTABLE

    # Checks, which raise ``MaybeChanged``.

    def doubt(self, node: Any) -> MaybeChanged:
        """Return the doubt about a part of the function."""
        return MaybeChanged(
            f"{ast.unparse(node)[:60]!r} in {self.code.co_qualname}, line {node.lineno},"
        )

    def check(self, parts: Iterable[ast.AST], unfinished: Sequence[ast.AST] = ()) -> None:
        """Check parts of the function. The ``unfinished`` nodes have done nothing themselves."""
        for part in parts:
            for node in ast.walk(part):
                if node not in unfinished and not self.is_harmless(node):
                    raise self.doubt(node)

    def is_harmless(self, node: ast.AST) -> bool:
        """Return whether a node itself changes nothing, whatever its children do."""
        match node:
            case ast.Call():
                return self.is_harmless_call(node)
            case ast.Subscript(owner, _, ast.Load()):
                return self.is_readable(owner)
            case ast.Subscript(owner) | ast.Attribute(owner, _, ast.Store() | ast.Del()):
                return self.is_apart(owner)
            case ast.Attribute(owner, name):
                return self.is_harmless_attribute(owner, name)
            case ast.MatchClass(_, _, names):
                return self.analysis.changing.isdisjoint(names)
            case ast.Constant() | ast.Name():
                text = self.value(node)
                return not (
                    type(text) is str
                    and (text in self.analysis.changing or ITEM_FIELD.search(text))
                )
            case ast.AugAssign(target):
                return self.is_immutable(target) or self.is_apart(target)
            case ast.FunctionDef():
                return not node.decorator_list
            case _:
                return not isinstance(node, OPAQUE)

    def is_harmless_attribute(self, owner: ast.expr, name: str) -> bool:
        """Return whether reading an attribute changes nothing."""
        found = self.value(owner)
        member = inspect.getattr_static(type_of(found), name, None)
        if isinstance(member, property) and isinstance(member.fget, FunctionType):
            return is_library(member.fget) or self.is_harmless_body(member.fget, [found], {})
        return name not in self.analysis.changing

    def is_readable(self, owner: ast.expr) -> bool:
        """Return whether reading an item of a value leaves it as it is."""
        kind = type_of(self.value(owner))
        built_in = kind in CONTAINERS or issubclass(kind, IMMUTABLE) or isinstance(owner, DISPLAYS)
        return built_in or self.is_apart(owner)

    def is_harmless_call(self, call: ast.Call) -> bool:
        """Return whether a call changes nothing, if it returns or raises."""
        function = self.value(call.func)
        name = call.func.attr if isinstance(call.func, ast.Attribute) else ""
        if name in INDIRECT or getattr(function, "__name__", "") in INDIRECT:
            return False
        if name == "__init__":  # of a base class of an exception, all of which are checked
            return self.code.co_name == name
        if issubclass(type_of(function), type) and BaseException in function.__mro__:
            bases: tuple[type, ...] = function.__mro__
            return all(
                self.is_harmless_body(init, [NEW], {})
                for base in bases
                for init in (base.__dict__.get("__init__"), base.__dict__.get("__post_init__"))
                if isinstance(init, FunctionType)
                and not (is_library(base) or init.__code__.co_filename == "<string>")
            )
        if any(one.arg in (None, "key") and not self.is_key(one.value) for one in call.keywords):
            return isinstance(function, type) and _makes_data(function)
        if isinstance(call.func, ast.Attribute):
            owner = self.value(call.func.value)
            kind = type_of(owner)
            if kind in IMMUTABLE or kind.__module__ in VALUE_MODULES or kind is logging.Logger:
                return True
            built_in = kind.__module__ in ("builtins", "collections")
            if built_in and issubclass(kind, CONTAINERS) and name in READERS.split():
                return True
            if (kind in CONTAINERS or owner is UNKNOWN) and self.is_apart(call.func.value):
                return True
        if type_of(function) in (FunctionType, MethodType) and function.__module__ not in (
            VALUE_MODULES
        ):
            values = [self.value(one) for one in call.args]
            if any(isinstance(one, ast.Starred) for one in call.args):
                values = []
            named = {one.arg: self.value(one.value) for one in call.keywords if one.arg}
            return self.is_harmless_body(function, values, named)
        return _only_reads(function)

    def is_key(self, node: ast.expr) -> bool:
        """Return whether a function that is given to ``sorted`` or the like is checked."""
        return isinstance(node, ast.Lambda) or _only_reads(self.value(node))

    def is_harmless_body(self, function: Any, values: list[Any], named: dict[str, Any]) -> bool:
        """Check the whole source of a function that was called with these arguments."""
        if isinstance(function, MethodType):
            function, values = function.__func__, [function.__self__, *values]
        if self.depth >= MAX_CALL_DEPTH or not isinstance(function, FunctionType):
            return False
        code = function.__code__
        known = dict(zip(code.co_varnames[: code.co_argcount], values, strict=False)) | named
        body = self.analysis.definition(code, function.__globals__).body
        Scope(self.analysis, code, function.__globals__, known, body, self.depth + 1).check(body)
        return True

    def check_failed(
        self, parts: Sequence[ast.AST], path: list[ast.AST], error: BaseException, deeper: bool
    ) -> bool:
        """Check the parts of a frame whose last node in ``path`` has raised.

        ``deeper``: in a further frame. Returns whether the check has covered that frame.
        """
        failed, unfinished = path[-1], list(path)
        statement = [node for node in path if isinstance(node, ast.stmt)][-1:]
        match statement:
            case [ast.Assign(targets, value)] if value in path or len(targets) == 1:
                unfinished += targets
            case [ast.AnnAssign(target)] | [ast.Delete([target])]:
                unfinished.append(target)
            case [ast.AugAssign(target, _, value) as operation]:
                unfinished.append(target)
                if isinstance(target, ast.Subscript) and not self.is_readable(target.value):
                    raise self.doubt(target)
                missing = target in path and isinstance(error, LookupError)
                if not (value in path or missing or self.is_immutable(target)):
                    raise self.doubt(operation)
            case _:
                pass
        self.check(parts, unfinished)
        if not isinstance(failed, ast.Call):
            return False
        function = self.value(failed.func)
        name = failed.func.attr if isinstance(failed.func, ast.Attribute) else ""
        if type_of(function) in (FunctionType, MethodType) and (
            function.__module__ not in VALUE_MODULES
        ):
            return False
        if deeper and function is UNKNOWN and not any(hasattr(one, name) for one in CONTAINERS):
            return False
        if not deeper and name in ATOMIC and type_of(function) is BuiltinFunctionType:
            return True
        if not self.is_harmless_call(failed):
            raise self.doubt(failed)
        return True


def _captures(pattern: ast.pattern) -> Iterator[str]:
    for node in ast.walk(pattern):
        match node:
            case ast.MatchAs(_, str(name)) | ast.MatchStar(str(name)):
                yield name
            case ast.MatchMapping(_, _, str(name)):
                yield name
            case _:
                pass


def _is_text(node: ast.AST) -> bool:
    return isinstance(node, ast.JoinedStr)


def _is_in(value: Any, values: Iterable[Any]) -> bool:
    return any(value is one for one in values)


def _attribute(owner: Any, name: str) -> Any:
    """Return an attribute, or ``UNKNOWN`` if code of the program would compute it."""
    found = UNKNOWN if owner is UNKNOWN else inspect.getattr_static(owner, name, UNKNOWN)
    kind = type_of(found)
    if kind in (
        FunctionType,
        MemberDescriptorType,
        MethodDescriptorType,
        staticmethod,
        classmethod,
    ):
        return getattr(owner, name, UNKNOWN)
    if kind.__name__ == "_tuplegetter":
        return getattr(owner, name)
    return UNKNOWN if hasattr(kind, "__get__") else found


def _item(owner: Any, key: Any) -> Any:
    """Return an item of a built-in container, or ``UNKNOWN``."""
    if type_of(key) in IMMUTABLE and type_of(owner) in (dict, OrderedDict, list, tuple, deque):
        try:
            return owner[key]
        except (LookupError, TypeError):
            pass
    return UNKNOWN


def _only_reads(function: Any) -> bool:
    """Return whether a built-in function or a class changes none of its arguments."""
    if _is_in(function, (vars(builtins)[name] for name in FUNCTIONS.split())):
        return True
    if isinstance(function, type):
        return function.__module__ in VALUE_MODULES or _makes_data(function)
    known = type_of(function) in (FunctionType, BuiltinFunctionType)
    return known and function.__module__ in VALUE_MODULES


def _makes_data(kind: type[Any]) -> bool:
    """Return whether a class stores its arguments without code of its own."""
    if issubclass(kind, enum.Enum) or kind in CONTAINERS:
        return True
    if any(hasattr(kind, hook) for hook in HOOKS):
        return False
    if issubclass(kind, msgspec.Struct):
        return True
    is_data = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "_fields")
    maker = "__new__" if tuple in kind.__mro__ else "__init__"
    code = getattr(getattr(kind, maker), "__code__", None)
    return is_data and code is not None and code.co_filename.startswith("<")
