"""The instructions between two iterations of a loop, at which an exception may be raised.

The compiler of Python 3.14 leaves some instructions out of a function's exception table, because
they cannot fail: the ``NOP`` of a ``try``, and the jumps that follow a condition. An exception
there would bypass the ``with`` and ``finally`` around the loop.
"""

import opcode
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FrameType
from typing import Any, NamedTuple

# Relies on internals of CPython: ``exception_entries`` in ``dis``, how handlers begin, and which
# jumps the exception table leaves out. If these change, an interruption skips a ``with`` or
# ``finally``, or cuts one short. Check with tests/runtime/test_loop_places.py and
# tests/runtime/test_finally_blocks.py.

BACKWARD_JUMPS = frozenset(
    number
    for name, number in opcode.opmap.items()
    if "JUMP_BACKWARD" in name and "NO_INTERRUPT" not in name
)
FILLERS = ("EXTENDED_ARG", "NOP", "NOT_TAKEN")


class _Jump(NamedTuple):
    """A backward jump, and the place at which its loop can be ended."""

    offset: int
    target: int
    line: int | None
    place: int


@lru_cache(maxsize=256)
def loop_places(code: CodeType) -> frozenset[int]:
    """Return the offset of one such instruction for each backward jump."""
    return frozenset(jump.place for jump in _jumps(code))


def places_around(frame: FrameType) -> frozenset[int]:
    """Return the places of those loops in which a frame is now."""
    at, line = frame.f_lasti, frame.f_lineno
    # The first test of a ``while`` may be a copy that precedes the loop.
    begun = [jump for jump in _jumps(frame.f_code) if jump.target <= at or jump.line == line]
    is_in_loop = any(jump.offset >= at for jump in begun)
    return frozenset(jump.place for jump in begun if is_in_loop)


@lru_cache(maxsize=256)
def item_places(code: CodeType) -> dict[int, int]:
    """Return the instructions that take the next item of a ``for``, each with that of the wait."""
    import dis

    steps = pairwise(dis.get_instructions(code))
    return {taking.offset: step.offset for step, taking in steps if step.opname == "FOR_ITER"}


def waits_for_item(frame: FrameType) -> bool:
    at = frame.f_lasti
    return any(wait <= at < taking for taking, wait in item_places(frame.f_code).items())


def handlers_of(code: CodeType) -> dict[int, int]:
    import dis

    bytecode: Any = dis.Bytecode(code)
    return {at: x.target for x in bytecode.exception_entries for at in range(x.start, x.end)}


def _jumps(code: CodeType) -> list[_Jump]:
    """Return the backward jumps of loops.

    The jump itself is the best place, because a ``try`` in the loop does not catch what it raises.
    """
    import dis

    covered = handlers_of(code)
    jumps: list[_Jump] = []
    was_covered = False  # whether the table has the last instruction that was no jump
    follows_condition = False
    for step in dis.get_instructions(code):
        is_covered = step.offset in covered
        if step.opcode in BACKWARD_JUMPS:
            has_handler = is_covered or (follows_condition and was_covered)
            if step.opname == "JUMP_BACKWARD" and is_covered == has_handler:
                place = _with_prefix(code, step.offset)
            elif has_handler:
                place = min(at for at in covered if at >= step.argval)
            else:
                place = step.argval
            jumps.append(_Jump(step.offset, step.argval, step.line_number, place))
        elif step.opname.startswith("POP_JUMP"):
            follows_condition = True
        elif step.opname not in FILLERS:
            was_covered = is_covered
            follows_condition = False
    return jumps


def _with_prefix(code: CodeType, offset: int) -> int:
    """Return where an instruction begins, together with the extensions of its argument."""
    while code.co_code[offset - 2] == opcode.EXTENDED_ARG:
        offset -= 2
    return offset
