"""Facts about a function's bytecode: which instruction can follow which, and what it works on.

``Flow`` follows every path through a function, and describes each value on the stack by the set of
its possible origins. Whatever it does not understand has the origin ``UNKNOWN``, so a caller that
draws no conclusion from that origin is never misled.
"""

import builtins
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import pairwise
from opcode import opname
from types import CodeType, FrameType, FunctionType, GetSetDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from otpy.terms.values import UNSET, is_tuple, type_of

if TYPE_CHECKING:
    from dis import Instruction

# Relies on internals of CPython: the names of the instructions, and their effects on the stack. On
# any other version, otpy does not notice a rebound state or a request that is thrown away. Check
# with tests/behaviours/test_bytecode.py.
IS_KNOWN_PYTHON = sys.implementation.name == "cpython" and sys.version_info < (3, 16)

MAX_PATH = 6  # steps of a ``Path``, which could otherwise grow without end in a loop
STARRED = 0x04 | 0x08  # the flags of code with ``*args``, and with ``**kwargs``
STORES = ("STORE_FAST", "STORE_DEREF")
JUMPS = ("JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT")
ENDS = ("RETURN_VALUE", *JUMPS, "RAISE_VARARGS", "RERAISE")  # the next instruction does not follow
CALLS = ("CALL", "CALL_KW", "CALL_FUNCTION_EX")
# Prefixes of instructions that leave the rest of the stack as it is.
KEEPS = (
    *("POP_", "STORE_", "DELETE_", "JUMP_", "END_FOR", "END_SEND", "SEND", "CLEANUP_THROW", "NOP"),
    *("NOT_TAKEN", "RESUME", "EXTENDED_ARG", "MAKE_CELL", "COPY_FREE_VARS"),
    *("LIST_", "SET_ADD", "SET_UPDATE", "MAP_ADD", "DICT_", "RETURN_GENERATOR"),
    *("MATCH_SEQUENCE", "MATCH_MAPPING", "GET_LEN"),
)
# Prefixes of instructions whose result has the origin ``COMPUTED``.
COMPUTES = ("BUILD_", "BINARY_OP", "UNARY_", "FORMAT_", "COMPARE_OP", "IS_OP", "CONTAINS_OP")

UNKNOWN = "unknown"
COMPUTED = "computed"  # by an operator, a comprehension or a literal such as ``[x]``
ITEM, AWAIT = "[]", "<await>"  # steps of a ``Path``


class Constant(NamedTuple):
    value: Any


class Called(NamedTuple):
    positional: int | None  # the number of such arguments; None with ``*args`` or ``**kwargs``
    keywords: tuple[str, ...] = ()


class Path(NamedTuple):
    """The origin of a value such as ``a.b(c)[d]``. A step is mostly the name of an attribute."""

    variable: str
    steps: tuple[str | Called, ...] = ()


Value = frozenset[str | Constant | Path]
ANYTHING: Value = frozenset([UNKNOWN])
NULL: Value = frozenset()  # fills one of the two places that a call has for its function


class Flow:
    """The paths through a function, whose instructions are identified by their offsets.

    An assignment to one of the ``followed`` variables is seen through, so that ``x = f()`` gives
    ``x`` the origin ``f()``. Any other variable is an origin itself.
    """

    def __init__(self, code: CodeType, followed: Collection[str] = ()) -> None:
        import dis  # slow to import, and few programs get here

        self.code = code
        self.instructions = {one.offset: one for one in dis.get_instructions(code)}
        offsets = [*self.instructions]
        self.following = dict(pairwise(offsets))
        self.preceding = {after: before for before, after in self.following.items()}
        self.successors: dict[int, set[int]] = {offset: set() for offset in offsets}
        self.stacks: dict[int, list[Value]] = {}  # before each instruction that can be reached
        self._variables: dict[int, dict[str, Value]] = {}
        self._pending: list[int] = []
        bytecode: Any = dis.Bytecode(code)
        first: dict[str, Value] = {name: frozenset() for name in followed}
        first |= {name: frozenset([Path(name)]) for name in parameters_of(code) if name in first}
        self._arrive(0, [], first)
        while self._pending:
            offset = self._pending.pop()
            instruction = self.instructions[offset]
            if instruction.opname not in ENDS:
                self._go(instruction, self.following[offset], is_jump=False)
            if instruction.opcode in dis.hasjrel and instruction.opname != "END_ASYNC_FOR":
                self._go(instruction, instruction.argval, is_jump=True)
            for handler in bytecode.exception_entries:
                if handler.start <= offset < handler.end:
                    stack = self.stacks[offset][: handler.depth]
                    stack += [ANYTHING] * (handler.depth + 1 + handler.lasti - len(stack))
                    self.successors[offset].add(handler.target)
                    self._arrive(handler.target, stack, self._variables[offset])

    def returns(self) -> dict[int, Value]:
        return {
            offset: stack[-1]
            for offset, stack in self.stacks.items()
            if self.instructions[offset].opname == "RETURN_VALUE"
        }

    def assignments(self, variable: str) -> dict[int, Value]:
        return {
            offset: stack[-1 - stored.index(variable)]
            for offset, stack in self.stacks.items()
            if variable in (stored := _stored_names(self.instructions[offset]))
        }

    def call_at(self, offset: int) -> tuple[Value, list[Value]]:
        depth_after = len(self.stacks[self.following[offset]])
        callee, other, *arguments = self.stacks[offset][depth_after - 1 :]
        return callee | other, arguments

    def reachable(self, start: int, avoiding: Collection[int] = ()) -> set[int]:
        """Return the instructions that can run from ``start`` on, without passing certain ones."""
        found, pending = {start}, [start]
        while pending:
            new = self.successors[pending.pop()].difference(found, avoiding)
            found |= new
            pending += new
        return found

    def _go(self, instruction: "Instruction", target: int, is_jump: bool) -> None:
        import dis

        stack = self.stacks[instruction.offset].copy()
        variables = self._variables[instruction.offset].copy()
        depth = len(stack) + dis.stack_effect(instruction.opcode, instruction.arg, jump=is_jump)
        self._run(instruction, stack, variables, depth)
        self.successors[instruction.offset].add(target)
        self._arrive(target, stack[:depth] + [ANYTHING] * (depth - len(stack)), variables)

    def _arrive(self, offset: int, stack: list[Value], variables: dict[str, Value]) -> None:
        if offset in self.stacks:
            old_stack, old_variables = self.stacks[offset], self._variables[offset]
            stack = [old | new for old, new in zip(old_stack, stack, strict=True)]
            variables = {name: old | variables[name] for name, old in old_variables.items()}
            if stack == old_stack and variables == old_variables:
                return
        self.stacks[offset], self._variables[offset] = stack, variables
        self._pending.append(offset)

    def _run(
        self, one: "Instruction", stack: list[Value], variables: dict[str, Value], depth: int
    ) -> None:
        """Apply an instruction. The caller then cuts or fills the stack to the new ``depth``."""
        name, arg = one.opname, one.arg or 0
        if name.startswith(("LOAD_FAST", *STORES)) or name in ("LOAD_DEREF", "LOAD_NAME"):
            stored = _stored_names(one)
            for variable in stored:
                value = stack.pop()
                if variable in variables:
                    variables[variable] = value
            loaded = _names(one)[len(stored) :]
            stack += [variables.get(each, frozenset([Path(each)])) for each in loaded]
        elif name == "LOAD_GLOBAL":
            stack += [NULL] * (arg & 1) + [frozenset([Path(one.argval)])]
        elif name in ("LOAD_CONST", "LOAD_SMALL_INT", "LOAD_COMMON_CONSTANT"):
            stack.append(frozenset([Constant(one.argval)]))
        elif name == "PUSH_NULL":
            stack.append(NULL)
        elif name == "COPY":
            stack.append(stack[-arg])
        elif name in ("UNPACK_SEQUENCE", "UNPACK_EX"):
            stack[-1:] = [_after(stack[-1], ITEM)] * (depth - len(stack) + 1)
        elif name == "GET_ITER":  # an iterator counts as what it iterates over
            stack += stack[-1:] * (depth - len(stack))
        elif name == "FOR_ITER":
            stack.append(_after(stack[-1], ITEM))
        elif name == "SWAP":
            stack[-1], stack[-arg] = stack[-arg], stack[-1]
        elif name == "LOAD_ATTR":
            stack[-1:] = [_after(stack[-1], one.argval)] * (depth - len(stack) + 1)
        elif name == "LOAD_SUPER_ATTR":
            method = _after(_after(stack[-3], Called(2 if arg & 2 else 0)), one.argval)
            stack[-3:] = [method] * (depth - len(stack) + 3)
        elif name == "BINARY_SLICE" or (name, one.argrepr) == ("BINARY_OP", ITEM):
            stack[depth - 1] = _after(stack[depth - 1], ITEM)
        elif name == "GET_AWAITABLE":
            stack[-1] = _after(stack[-1], AWAIT)
        elif name in CALLS:
            stack[depth - 1] = self._result(one, stack, depth)
        elif name == "MAKE_FUNCTION":
            stack[depth - 1] = stack[-1]  # a function counts as its code
        elif name.startswith(COMPUTES):
            stack[depth - 1 :] = [frozenset([COMPUTED])]
        elif not name.startswith(KEEPS):
            del stack[max(0, min(len(stack), depth) - 1) :]

    def _result(self, call: "Instruction", stack: list[Value], depth: int) -> Value:
        callee = stack[depth - 1] or stack[depth]  # the other place may hold NULL
        if call.opname == "CALL_FUNCTION_EX":
            return _after(callee, Called(None))
        keywords: tuple[str, ...] = ()
        match [*stack[-1]]:
            case [Constant(names)] if call.opname == "CALL_KW":
                keywords = names
        return _after(callee, Called((call.arg or 0) - len(keywords), keywords))


def parameters_of(code: CodeType) -> tuple[str, ...]:
    starred = (code.co_flags & STARRED).bit_count()
    return code.co_varnames[: code.co_argcount + code.co_kwonlyargcount + starred]


def _names(instruction: "Instruction") -> tuple[str, ...]:
    return instruction.argval if is_tuple(instruction.argval) else (instruction.argval,)


def _stored_names(instruction: "Instruction") -> tuple[str, ...]:
    """Return the variables that an instruction assigns to. It may combine two loads or stores."""
    if not instruction.opname.startswith(STORES):
        return ()
    return _names(instruction)[: instruction.opname.count("STORE")]


def _after(value: Value, step: str | Called) -> Value:
    return frozenset(
        Path(one.variable, (*one.steps, step))
        if isinstance(one, Path) and len(one.steps) < MAX_PATH
        else UNKNOWN
        for one in value
    )


def may_assign(code: CodeType, position: int) -> bool:
    """Return False if a function never assigns to a parameter. This is much faster than a flow."""
    return IS_KNOWN_PYTHON and any(
        opname[operation].startswith(STORES) and position in (arg, arg >> 4, arg & 15)
        for operation, arg in zip(code.co_code[::2], code.co_code[1::2], strict=True)
    )


@lru_cache(maxsize=64)
def discarded_values(code: CodeType, offset: int) -> Value:
    """Return the origins of the value that the ``POP_TOP`` at an offset discards."""
    return Flow(code).stacks.get(offset, [ANYTHING])[-1]


def discards_result_of(frame: FrameType, function: str) -> bool:
    """Return whether a frame is in a statement that only calls a function of this name."""
    code, at = frame.f_code, frame.f_lasti + 2
    if not IS_KNOWN_PYTHON:
        return False
    while at < len(code.co_code) and not code.co_code[at]:  # skip the inline caches of the call
        at += 2
    if at >= len(code.co_code) or opname[code.co_code[at]] != "POP_TOP":
        return False
    return all(
        isinstance(one, Path) and (one.variable, *one.steps)[-2:-1] == (function,)
        for one in discarded_values(code, at)
    )


def names_of(function: FunctionType) -> dict[str, Any]:
    """Return the present values of the names that a function takes from outside."""
    code = function.__code__
    outside: dict[str, Any] = vars(builtins) | function.__globals__
    own = (*code.co_varnames, *code.co_cellvars, *code.co_freevars)
    found = {name: outside[name] for name in code.co_names if name in outside and name not in own}
    return found | closure_of(function)


def closure_of(function: FunctionType) -> dict[str, Any]:
    """Return the present values of the variables that a function takes from an outer function."""
    found: dict[str, Any] = {}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value yet
            found[name] = cell.cell_contents
    return found


def constants_of(function: FunctionType) -> dict[str, Any]:
    """Return the closure's constants: parameters of outer functions to which no code assigns."""
    import dis

    code = function.__code__
    if not (IS_KNOWN_PYTHON and code.co_freevars):
        return {}
    name, *steps = code.co_qualname.partition(".<locals>")[0].split(".")
    outermost = looked_up(function.__globals__, name, steps)
    if type(outermost) in (staticmethod, classmethod):
        outermost = outermost.__func__
    codes = [*codes_in(outermost.__code__)] if type(outermost) is FunctionType else []
    if not any(one is code for one in codes):
        return {}
    assigned = {
        instruction.argval
        for one in codes
        for instruction in dis.get_instructions(one)
        if instruction.opname in ("STORE_DEREF", "DELETE_DEREF")
    }
    return {name: value for name, value in closure_of(function).items() if name not in assigned}


def codes_in(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from codes_in(constant)


def definition(classes: Iterable[type], name: Any) -> Any:
    """Return the first definition of an attribute in some classes, or ``UNSET``."""
    return next((vars(one)[name] for one in classes if name in vars(one)), UNSET)


def looked_up(names: Mapping[str, Any], variable: str, steps: Iterable[object]) -> Any:
    """Return the value of a name such as ``a.b.c``, or ``UNSET``. This runs no user code."""
    value = names.get(variable, UNSET)
    for step in steps:
        value = _attribute(value, step)
    return value


def _attribute(value: Any, name: Any) -> Any:
    kind = type_of(value)
    if issubclass(kind, ModuleType):
        if value.__dict__.get("__name__") == "otpy" and str(name)[0].isupper():
            return getattr(value, str(name), UNSET)  # the package imports a class on its first use
        return value.__dict__.get(name, UNSET)
    if issubclass(kind, type):
        return definition(value.__mro__, name)
    if type(definition(kind.__mro__, "__dict__")) is not GetSetDescriptorType:
        return UNSET
    own: dict[str, Any] = object.__getattribute__(value, "__dict__")
    return own.get(name, definition(kind.__mro__, name))
