"""Reading as much of a value as this node can: see ``terms/gaps.py``."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from otpy._distribution.codec._missing import Missing
from otpy._distribution.codec.format import PID, REF, ROWS, DecodeError, read
from otpy._distribution.codec.matching import plan_for
from otpy._distribution.codec.unpacking import Unpacking, missing_in
from otpy._runtime._current import ends_caller
from otpy.terms.gaps import filled
from otpy.terms.texts import text_of
from otpy.terms.values import type_of


class Salvaging(Unpacking):
    """A reader that never fails. ``term`` gives pids and references their local node name."""

    missing = True

    def __init__(self, parts: Sequence[bytes], term: Callable[[Any], Any] | None) -> None:
        self.parts = parts
        self.term = term

    def unpack(self, value: Any) -> Any:
        made = _or_missing(self._unpack, value)
        gap = None if type_of(made) in (list, tuple) else missing_in([made])
        is_instance = gap is made and hasattr(gap, "read_again")  # as ``instance`` has made it
        if gap is None or is_instance:
            return made
        whole = Missing(gap.why)
        whole.read_again = partial(self.unpack, value)
        return whole

    def _unpack(self, packed: Any) -> Any:
        if type_of(packed) is not list:
            return super().unpack(packed)
        if packed[0] == ROWS and packed[1] is not None:
            columns = [self.unpack(column) for column in packed[2:]]
            shape = self.shape(packed[1])
            return [self.instance(shape, row) for row in zip(*columns, strict=True)]
        made = super().unpack(packed)
        return self.term(made) if self.term is not None and packed[0] in (PID, REF) else made

    def instance(self, shape: Any, values: Sequence[Any]) -> Any:
        made = _or_missing(super().instance, shape, values)
        if type_of(made) is Missing:
            made.values = values
            made.read_again = lambda: self.instance(shape, filled([*values]))
            plan = _or_missing(plan_for, shape)
            made.kind = None if type_of(plan) is Missing else plan.layout.kind
        return made


def _or_missing(make: Callable[..., Any], *args: Any) -> Any:
    try:
        return make(*args)
    except DecodeError as error:
        return Missing(str(error))
    except BaseException as error:  # the value's code may raise anything
        if ends_caller(error):
            raise
        return Missing(f"{type(error).__name__}: {text_of(error)}")


def salvaged(
    packed: Any, parts: Sequence[bytes] = (), term: Callable[[Any], Any] | None = None
) -> Any:
    """Return the value for what MessagePack has decoded, with gaps."""
    return Salvaging(parts, term).unpack(packed)


def salvaged_bytes(
    data: memoryview, parts: Sequence[bytes], term: Callable[[Any], Any] | None
) -> Any:
    return salvaged(_or_missing(read, data), parts, term)
