"""Patterns for values, in place of Elixir's match specifications.

| pattern       | matches                                                                     |
|---------------|-----------------------------------------------------------------------------|
| ``ANY``       | any value                                                                   |
| ``Var(name)`` | any value, but the same one wherever the name occurs                        |
| a class       | its instances                                                               |
| a function    | the values for which it returns true                                        |
| a tuple       | a tuple of the same length whose parts match                                |
| another value | an equal value; numbers of different types are not equal: Elixir's ``===``  |
"""

import enum
from collections.abc import Callable, Sequence
from functools import partial
from numbers import Number
from typing import Any, cast

from otpy.terms._nesting import check_depth
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_a, is_hashable, is_tuple
from otpy.terms.values import same as equal

PLAIN = frozenset((str, int, bytes, type(None), Pid, Ref))  # types that need no wrapper
Bound = dict[str, Any]
Row = tuple[Any, ...]
Guard = Callable[..., Any]
Matcher = Callable[[Any, Bound], bool]


class Anything(enum.Enum):
    """The type of ``ANY``."""

    ANY = "_"  # as a member of an enum it is the same object on every node

    def __repr__(self) -> str:
        return "ANY"

    __str__ = __repr__


ANY = Anything.ANY


class Var(DataClass, frozen=True):
    """Matches any value, but the same one wherever the name occurs in a pattern: ``:"$1"``."""

    name: str


class Wrapped:
    """A key with the form by which a table compares it.

    The hash is computed once, because that of a mutable object may change.
    """

    __slots__ = ("_form", "_hash", "key")

    def __init__(self, key: Any, form: Any) -> None:
        self.key = key
        self._form = form
        self._hash = hash(form)

    def __hash__(self) -> int:
        return self._hash

    def __repr__(self) -> str:
        return f"{type(self).__name__}({shown(self.key)})"


class Exact(Wrapped):
    """Wraps a key that Python considers equal to a different one: 1.0 and True are not 1."""

    __slots__ = ()
    __hash__ = Wrapped.__hash__

    def __eq__(self, other: object) -> bool:
        return type(other) is Exact and equal(self._form, other._form)


class Guarded(Wrapped):
    """Wraps a key whose hash and comparison are user code, for a table that processes share.

    An exception in the comparison does not reach a caller that looks up another key.
    """

    __slots__ = ()
    __hash__ = Wrapped.__hash__

    def __eq__(self, other: object) -> bool:
        return equal(self._form, other._form if type(other) is Guarded else other)


class Asking(Guarded):
    """A guarded key for a lookup whose caller gets the exceptions of the comparison."""

    __slots__ = ()
    __hash__ = Wrapped.__hash__

    def __eq__(self, other: object) -> bool:  # called first, because this is a subclass
        return bool(self._form == (other._form if isinstance(other, Guarded) else other))


def guarded(key: Any) -> Any:
    """Return the stored form of a hashable key, for a table that compares keys as Python does."""
    return key if type(key) in PLAIN or type(key) is Guarded else Guarded(key, key)


def _compares_as(kind: type, base: type) -> bool:
    return kind.__hash__ is base.__hash__ and kind.__eq__ is base.__eq__


def exact(key: Any) -> Any:
    """Return the form in which a table stores a key. Raises ``BadArgument`` if it has no hash.

    Numbers of different types are different keys, also inside tuples and frozensets. Other keys are
    the same if they are equal in Python.
    """
    kind: type[Any] = type(key)  # pyright: ignore[reportUnknownVariableType]
    if kind in PLAIN:
        return key
    check_depth(key)
    if is_tuple(key):
        parts = tuple(map(exact, key))
        if any(type(part) is Exact for part in parts):
            return Exact(key, (tuple, parts))
        same = all(part is given for part, given in zip(parts, key, strict=True))
        return key if same and _compares_as(kind, tuple) else Guarded(key, parts)
    if issubclass(kind, frozenset):
        return Exact(key, (frozenset, frozenset(map(exact, key))))
    if is_a(key, (Number,)):
        return Exact(key, (kind, key))
    if any(_compares_as(kind, base) for base in (object, str, bytes)):
        return key
    if not is_hashable(key):
        raise BadArgument(f"{shown(key)} is a {kind.__name__}; expected a key that can be hashed")
    return Guarded(key, key)


def given(kept: Any) -> Any:
    """Return the original key of a stored form."""
    return kept.key if type(kept) in (Exact, Guarded) else kept


def same(one: Any, other: Any) -> bool:
    """Compare as ``===``: numbers must have the same type, also inside tuples and lists."""
    if type(one) in PLAIN and type(other) is type(one):
        return bool(one == other)
    if isinstance(one, Number) or isinstance(other, Number):
        return type(one) is type(other) and equal(one, other)
    if isinstance(one, (tuple, list)) and isinstance(other, (tuple, list)):
        parts, others = cast("Sequence[Any]", one), cast("Sequence[Any]", other)
        kinds = isinstance(one, tuple) == isinstance(other, tuple)
        return kinds and len(parts) == len(others) and all(map(same, parts, others))
    return equal(one, other)


def matcher(pattern: Any) -> Matcher:
    """Return a function that tests a value, and stores those of the pattern's variables."""
    if pattern is ANY:
        return lambda value, bound: True
    if isinstance(pattern, Var):
        return partial(_is_bound, pattern.name)
    if is_tuple(pattern):
        return _tuple_matcher(pattern)
    if isinstance(pattern, type):
        return lambda value, bound: isinstance(value, pattern)
    if callable(pattern):
        return lambda value, bound: bool(pattern(value))
    return lambda value, bound: same(pattern, value)


def _is_bound(name: str, value: Any, bound: Bound) -> bool:
    if name in bound:
        return same(bound[name], value)
    bound[name] = value
    return True


def _tuple_matcher(pattern: tuple[Any, ...]) -> Matcher:
    size = len(pattern)
    plain: list[tuple[int, type[Any], Any]] = [
        (at, type(part), part) for at, part in enumerate(pattern) if type(part) in PLAIN
    ]
    others = [
        (at, matcher(part))
        for at, part in enumerate(pattern)
        if part is not ANY and type(part) not in PLAIN
    ]

    def test(value: Any, bound: Bound) -> bool:
        if not is_tuple(value) or len(value) != size:
            return False
        for at, kind, part in plain:  # first, because that takes the least time
            held = value[at]
            if not (held == part if type(held) is kind else same(part, held)):
                return False
        for at, matches_part in others:  # noqa: SIM110 - ``all`` takes twice the time
            if not matches_part(value[at], bound):
                return False
        return True

    return test


def is_constant(pattern: Any) -> bool:
    """Return whether a pattern matches only values that are equal to it."""
    if is_tuple(pattern):
        return all(map(is_constant, pattern))
    return not isinstance(pattern, (Anything, Var)) and not callable(pattern)


def check_guards(guards: Any) -> Sequence[Guard]:
    if isinstance(guards, (list, tuple)):
        checked = cast("Sequence[Any]", guards)
        if all(map(callable, checked)):
            return checked
    raise BadArgument(f"guards={shown(guards)}; expected a list of functions")


def value_test(pattern: Any, guards: Any) -> Callable[[Any], bool]:
    """Return a function that tests a value by a pattern and by guards, functions of the value."""
    checked, matches_pattern = check_guards(guards), matcher(pattern)

    def test(value: Any) -> bool:
        return matches_pattern(value, {}) and all(guard(value) for guard in checked)

    return test


class Clause:
    """A clause of a ``select``: the parts of a row are the arguments of its guards and body.

    ``test(row, bound)`` says whether a row matches, and stores the values of variables.
    """

    __slots__ = ("body", "guarded", "pattern", "test")

    def __init__(self, pattern: Any, guards: Sequence[Guard], body: Any = ANY) -> None:
        self.pattern = pattern
        self.body = body
        self.guarded = bool(guards)
        matches_pattern = matcher(pattern)

        def test(row: Row, bound: Bound) -> bool:
            if not matches_pattern(row, bound):
                return False
            for guard in guards:  # noqa: SIM110 - ``all`` takes twice the time
                if not guard(*row):
                    return False
            return True

        self.test: Matcher = test if guards else matches_pattern

    def reads(self, positions: Sequence[int]) -> bool:
        """Return whether the outcome may depend on the parts of a row at these positions."""
        if self.guarded or callable(self.body):
            return True
        used = [*_variables(self.pattern), *_variables(self.body)]
        parts = [self.pattern[at] if is_tuple(self.pattern) else self.pattern for at in positions]
        return not all(
            type(part) is Anything or (type(part) is Var and used.count(part.name) == 1)
            for part in parts
        )

    def result(self, row: Row, bound: Bound) -> Any:
        return self.body(*row) if callable(self.body) else _filled(self.body, bound)


def _filled(body: Any, bound: Bound) -> Any:
    if type(body) is Var:
        return bound[body.name]
    if is_tuple(body):
        return tuple(_filled(part, bound) for part in body)
    return body


def _variables(pattern: Any) -> list[str]:
    if isinstance(pattern, Var):
        return [pattern.name]
    if is_tuple(pattern):
        return [name for part in pattern for name in _variables(part)]
    return []


def clauses(what: str, spec: Any, parts: int, width: int | None) -> list[Clause]:
    """Return the clauses of a specification: tuples of ``parts`` parts, for rows of ``width``.

    If ``width`` is None, the rows have any length, and a pattern may also be a function of a row.
    Raises ``BadArgument``.
    """
    wrong = f"invalid match specification in {what}: {shown(spec)}"
    shape = "(pattern, guards, body)" if parts == 3 else "(pattern, guards)"
    if not isinstance(spec, (list, tuple)):
        raise BadArgument(f"{wrong}; expected a list of clauses {shape}")
    made: list[Clause] = []
    for clause in cast("Sequence[Any]", spec):
        if not is_tuple(clause) or len(clause) != parts:
            raise BadArgument(f"{wrong}; expected clauses {shape}")
        pattern, guards = clause[:2]
        if width is None:
            if not is_tuple(pattern) and is_constant(pattern):
                raise BadArgument(f"{wrong}; expected a pattern of a row: a tuple, ANY, a function")
        elif type(pattern) not in (Anything, Var) and not (
            is_tuple(pattern) and len(pattern) == width
        ):
            raise BadArgument(f"{wrong}; expected a pattern (key, pid, value) or ANY")
        body = clause[2] if parts == 3 else ANY
        bound = _variables(pattern)
        missing = [name for name in _variables(body) if name not in bound]
        if missing:
            raise BadArgument(f"{wrong}; the pattern has no Var({missing[0]!r})")
        made.append(Clause(pattern, check_guards(guards), body))
    return made


def narrowed(pattern: Any, rows: list[Row]) -> list[Row]:
    """Return the rows that have the plain constants of a pattern, among them all that match.

    This takes a fraction of the time in which each row could be tested.
    """
    if not is_tuple(pattern):
        return rows
    for at, part in enumerate(pattern):
        if type(part) in PLAIN:
            rows = _with_part(rows, len(pattern), at, part)
    return rows


def _with_part(rows: list[Row], size: int, at: int, part: Any) -> list[Row]:
    kind: type[Any] = part.__class__
    return [
        row
        for row in rows
        if len(row) == size and (row[at] == part if type(row[at]) is kind else same(part, row[at]))
    ]


def row_test(made: Sequence[Clause]) -> Callable[[Row], bool]:
    if len(made) == 1:
        test = made[0].test
        return lambda row: test(row, {})
    return lambda row: any(clause.test(row, {}) for clause in made)


def selected(made: Sequence[Clause], row: Row) -> tuple[Any, ...]:
    """Return the result of the first clause that matches a row, in a tuple; () if none does."""
    for clause in made:
        bound: Bound = {}
        if clause.test(row, bound):
            return (clause.result(row, bound),)
    return ()
