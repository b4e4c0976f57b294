"""Which lines of a function are in a ``finally`` block, read from its bytecode.

The compiler copies such a block to each way out of its ``try``, and marks none of the copies. But
one copy is an exception handler, and all copies have the same lines.
"""

from functools import lru_cache
from itertools import pairwise
from types import CodeType

from otpy._runtime._watch.loop_places import handlers_of

BEGIN_OTHER_HANDLERS = ("WITH_EXCEPT_START", "POP_TOP")  # of a ``with``, and of a bare ``except``
MATCHES = ("CHECK_EXC_MATCH", "CHECK_EG_MATCH")


@lru_cache(maxsize=256)
def finally_lines(code: CodeType) -> frozenset[int]:
    """Return the numbers of the lines that belong to a ``finally`` block."""
    import dis

    steps = list(dis.get_instructions(code))
    handlers = handlers_of(code)

    # The body of each handler has a handler of its own, which therefore identifies that body.
    bodies = {
        handlers.get(first.offset): first.offset
        for first, second in pairwise(steps)
        if first.opname == "PUSH_EXC_INFO" and second.opname not in BEGIN_OTHER_HANDLERS
    }
    for step in steps:
        if step.opname in MATCHES:
            bodies.pop(handlers.get(step.offset), None)

    def is_in_body(at: int) -> bool:
        while at in handlers:
            if bodies.get(handlers[at], at) != at:  # the ``try`` leads here through the beginning
                return True
            at = handlers[at]
        return False

    lines = (x.positions.lineno for x in steps if x.positions and is_in_body(x.offset))
    return frozenset(filter(None, lines))
