"""The instructions between two iterations of a loop, at which an exception may be raised.

Up to Python 3.13 the compiler leaves two instructions out of a function's exception table, because
they cannot fail: the ``NOP`` of a ``try``, and the backward jump that follows a condition. An
exception there would bypass the ``with`` and ``finally`` around the loop.
"""

import opcode
from itertools import pairwise
from types import CodeType
from typing import Any

BACKWARD_JUMPS = frozenset(
    number
    for name, number in opcode.opmap.items()
    if "JUMP_BACKWARD" in name and "NO_INTERRUPT" not in name
)


def loop_places(code: CodeType) -> frozenset[int]:
    """Return the offset of one such instruction for each backward jump.

    The jump itself is preferred, because a ``try`` within the loop does not catch what it raises.
    """
    import dis

    bytecode: Any = dis.Bytecode(code)
    covered = {at for entry in bytecode.exception_entries for at in range(entry.start, entry.end)}
    places: set[int] = set()
    steps = [one for one in bytecode if one.opname != "EXTENDED_ARG"]
    for before, jump in pairwise(steps):
        if jump.opcode not in BACKWARD_JUMPS:
            continue
        follows_condition = before.opname.startswith("POP_JUMP")
        has_handler = jump.offset in covered or (follows_condition and before.offset in covered)
        if jump.opname == "JUMP_BACKWARD" and has_handler == (jump.offset in covered):
            places.add(_with_prefix(code, jump.offset))
        elif has_handler:
            places.add(min(at for at in covered if at >= jump.argval))
        else:
            places.add(jump.argval)
    return frozenset(places)


def _with_prefix(code: CodeType, offset: int) -> int:
    """Return where an instruction begins, together with the extensions of its argument."""
    while code.co_code[offset - 2] == opcode.EXTENDED_ARG:
        offset -= 2
    return offset
