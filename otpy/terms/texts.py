"""Short texts of any values, for reports, logs and errors.

``repr`` and ``str`` may run user code. They may raise, and for a state with a million entries they
take seconds and return megabytes. The functions here never raise, limit the size of the text, and
read only the beginning of large values. The text of a small value is its ``repr``, without
the secrets in it (``secrets.py``) and without the result in an exit reason such as
``("bad_return_value", result)``.
"""

import collections
import functools
import gc
import linecache
import re
import sys
import traceback
from array import array
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from types import (
    BuiltinFunctionType,
    CodeType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
    ModuleType,
    TracebackType,
)
from typing import Any, NamedTuple

import msgspec

from otpy.terms.secrets import (
    HIDDEN,
    LONGEST_SECRET,
    is_secret,
    may_name_secret,
    redacted,
    redacted_address,
    redacted_value,
    up_to_nested_secret,
    without_secret_arguments,
)
from otpy.terms.values import type_of

# Relies on internals of CPython: what ``gc.get_referents`` returns, and that each instruction takes
# two bytes. If these change, a report of a large value is slow, or a report marks the wrong code.
# Check with tests/runtime/test_reports.py.

MAX_TEXT = 1_000  # characters of a value in an error or a log line
MAX_WITH_SQL = 10_000  # characters of an error that has statements for an administrator
SQL_TO_RUN = re.compile(r" run:\s+(ALTER|CREATE|DO|GRANT|REVOKE|SET) ")
MAX_TRACEBACK = 100_000  # characters of a traceback
HEAVY_REPR = 20_000  # objects in a value, or bits of an int, above which its repr is not called
MAX_LEVELS = 6  # levels of nested containers that are shown
SMALL_INT = 1 << 64  # smaller ints need no further check
HIDDEN_LEVELS = 2  # levels of nested objects with a custom repr that are searched
FAILED_START = "failed_to_start_child"  # begins a supervisor's reason that looks like a call
UNSHOWN = "<a value that cannot be shown>"
# These begin the exit reasons that hold the invalid result of a callback.
BAD_RESULTS = (
    *("bad_return_value", "bad_return_from_init", "bad_return_from_state_function"),
    *("bad_state_enter_return_from_state_function", "bad_action_from_state_function"),
    *("bad_state_enter_action_from_state_function", "bad_reply_action_from_state_function"),
)
_SIGNS_OF_HIDDEN_PARTS = (*BAD_RESULTS, "<function ", "<bound method ")  # in the repr of a value

# Python adds advice or other lines to the text of these exceptions.
_WITH_MORE_TEXT = (SyntaxError, NameError, AttributeError, ImportError, BaseExceptionGroup)
# The repr of these shows none of the objects that they refer to.
_LEAVES = (
    *(type, ModuleType, FunctionType, BuiltinFunctionType, CodeType, FrameType, TracebackType),
    *(GeneratorType, CoroutineType, int, float, complex),
)
_ATOMS = frozenset((bool, float, type(None), type))  # frequent types without parts
_SIZED: tuple[type[Any], ...] = (
    *(dict, list, tuple, set, frozenset, collections.deque, array, str, bytes, bytearray),
)
_TEXTS = (str, bytes, bytearray, array)  # they contain no objects


def _repr_of(kind: Any) -> Any:
    """Return ``kind.__repr__``; type checkers do not know the item type of a bare container."""
    return kind.__repr__


_BRACKETS: dict[Any, tuple[str, str]] = {
    _repr_of(list): ("[", "]"),
    _repr_of(tuple): ("(", ")"),
    _repr_of(set): ("{", "}"),
    _repr_of(frozenset): ("frozenset({", "})"),
    _repr_of(collections.deque): ("deque([", "])"),
}
_DICTS: tuple[Any, ...] = (
    _repr_of(dict),
    _repr_of(collections.OrderedDict),
    _repr_of(collections.defaultdict),
    _repr_of(collections.Counter),
)


def shown(value: Any, most: int = MAX_TEXT) -> str:
    """Return the ``repr`` of a value without its secrets, cut to about ``most`` characters."""
    return redacted(_written(value, most, redacting=True))


def unredacted(value: Any) -> str:
    """Return what ``shown`` does, but with the secrets: for a string that identifies the value."""
    return _written(value, MAX_TEXT, redacting=False)


def _written(value: Any, most: int, redacting: bool) -> str:
    try:
        if not is_heavy(value):
            try:
                text = _exact(repr(value))
                if len(text) <= most and not (redacting and _has_hidden_parts(text)):
                    return text
            except BaseException:  # noqa: BLE001 - a repr may raise anything
                pass
        return _Writer(most, redacting).of(value)
    except BaseException:  # noqa: BLE001 - a class may run user code anywhere
        return UNSHOWN


def _has_hidden_parts(text: str) -> bool:
    """Return whether a ``repr`` may show a part of its value that only ``_Writer`` can hide."""
    return any(word in text for word in _SIGNS_OF_HIDDEN_PARTS) or may_name_secret(text)


def _ends_with_call(value: Any) -> bool:
    """Return whether a tuple ends with a function and its arguments, as an agent's request does."""
    is_long = type_of(value) is tuple and len(value) >= 2
    return is_long and type_of(value[-1]) is tuple and callable(value[-2])


def is_bad_result(reason: Any) -> bool:
    """Return whether an exit reason is a pair whose second item is a callback's invalid result."""
    is_pair = type_of(reason) is tuple and len(reason) == 2
    return is_pair and type_of(reason[0]) is str and reason[0] in BAD_RESULTS


def shown_result(result: Any) -> str:
    """Return only the type of a callback's invalid result, because it is usually the state."""
    if result is None or (type_of(result) is str and re.fullmatch(r"<hidden \w+>", result)):
        return str(result)
    return f"<hidden {_name_of(type_of(result))}>"


def shown_address(value: object) -> str:
    """Return what was given as a URL without what may be a secret: of most values, the type."""
    if isinstance(value, str):
        return shown(redacted_address(_exact(value)[:LONGEST_SECRET]))
    if value is None or type(value) in (bool, int, float):
        return shown(value)
    return f"<{type_name(value)}>"


def text_of(value: Any, most: int = MAX_TEXT) -> str:
    """Return the ``str`` of a value, cut to about ``most`` characters."""
    kind = type_of(value)
    try:
        if issubclass(kind, str) or (issubclass(kind, BaseException) and _is_plain(value)):
            text = str(value)  # no longer than the text that exists already
        elif kind.__str__ is object.__str__:
            return shown(value, most)
        elif is_heavy(value):
            args = value.args if isinstance(value, BaseException) else ()
            return shown(args[0] if len(args) == 1 else value, most)
        else:
            text = str(value)
        text = _exact(text)
        return _cut(text, most if len(text) <= most else room_for(text, most))
    except BaseException as error:  # noqa: BLE001 - user code may raise anything
        return f"<{_name_of(kind)} whose text cannot be had: {_name_of(type(error))}>"


def room_for(text: str, most: int) -> int:
    """Return where to cut a text: at ``most``, unless that would spoil SQL that must be run."""
    has_sql = len(text) > most and SQL_TO_RUN.search(text, 0, MAX_WITH_SQL)
    return max(most, MAX_WITH_SQL) if has_sql else most


def unwound(reason: Any) -> tuple[Any, str]:
    """Return the cause of an exit reason, and a string with the calls that passed it on.

    A process whose call has failed exits with ``(reason, (module, function, args))``, and so does
    its own caller. The text is empty for other reasons.
    """
    calls = ""
    for _ in range(MAX_LEVELS):
        if type_of(reason) is not tuple or len(reason) != 2 or type_of(reason[1]) is not tuple:
            break
        cause, call = reason
        if tuple(map(type, call[:4])) != (str, str, tuple) or call[0] == FAILED_START:
            break
        module, function, args = call
        calls += f" in {module}.{function}({', '.join(map(shown, args))})"
        reason = cause
    return reason, calls


def _is_plain(error: Any) -> bool:
    args: Any = error.args
    return (
        type_of(error).__str__ is BaseException.__str__ and len(args) == 1 and type(args[0]) is str
    )


def traceback_of(error: BaseException, most: int = MAX_TRACEBACK) -> str:
    """Return the traceback as Python prints it, cut in the middle to about ``most`` characters."""
    return late_traceback(error, most)()


def late_traceback(error: BaseException, most: int = MAX_TRACEBACK) -> Callable[[], str]:
    """Return a function that makes the text of ``traceback_of``; it refers to no frame."""
    if is_printable(error, most):
        try:
            if _is_simple(error):
                stand_in, steps = BaseException.__new__(type(error), error.args[0]), _steps(error)
                return lambda: _formatted(_rebuilt(stand_in, steps), most)
            taken = traceback.TracebackException.from_exception(
                error, lookup_lines=False, compact=True
            )
            return lambda: _formatted(taken, most)
        except BaseException:  # noqa: BLE001 - the exception may refer to any object
            pass
    last = f"{type_name(error)}: {text_of(error, most // 2)}\n"
    try:
        frames = "".join(traceback.format_tb(error.__traceback__))
    except BaseException:  # noqa: BLE001 - the source may come from a user's loader
        return lambda: last
    text = f"Traceback (most recent call last):\n{_middle_out(frames, most // 2)}{last}"
    return lambda: text


# ``TracebackException`` takes most of the time of a crash. Most exceptions need only what follows:
# where they passed, and another exception with the same text.
_Step = tuple[CodeType, int, int]  # the code of a frame, the last instruction and the line


def _is_simple(error: BaseException) -> bool:
    """Return whether a traceback has nothing but frames and the text of the exception."""
    return (
        _is_plain(error)
        and error.__cause__ is None
        and (error.__context__ is None or error.__suppress_context__)
        and not hasattr(error, "__notes__")
        and not isinstance(error, _WITH_MORE_TEXT)
        and not hasattr(sys, "tracebacklimit")
    )


def _steps(error: BaseException) -> list[_Step]:
    steps: list[_Step] = []
    trace = error.__traceback__
    while trace is not None:
        frame = trace.tb_frame
        code = frame.f_code
        linecache.lazycache(code.co_filename, frame.f_globals)  # its source may be in an archive
        steps.append((code, trace.tb_lasti, trace.tb_lineno))
        trace = trace.tb_next
    return steps


def _rebuilt(stand_in: BaseException, steps: list[_Step]) -> traceback.TracebackException:
    taken = traceback.TracebackException.from_exception(stand_in)
    for code, _, _ in steps:
        linecache.checkcache(code.co_filename)
    taken.stack = traceback.StackSummary.from_list([_frame(*step) for step in steps])
    return taken


def _frame(code: CodeType, at: int, line: int) -> traceback.FrameSummary:
    found = next(islice(code.co_positions(), at // 2, None)) if at >= 0 else (None,) * 4
    first, last, start, end = found
    return traceback.FrameSummary(
        code.co_filename,
        first or line,
        code.co_name,
        lookup_line=False,
        end_lineno=last,
        colno=start,
        end_colno=end,
    )


def _formatted(taken: traceback.TracebackException, most: int) -> str:
    try:
        return _middle_out("".join(taken.format()), most)
    except BaseException:  # noqa: BLE001 - the source may come from a user's loader
        return redacted("".join(taken.format_exception_only()))


def is_printable(error: BaseException, most: int = MAX_TRACEBACK) -> bool:
    """Return whether an exception and its causes print in about ``most`` characters at most."""
    try:
        for one in chain_of(error):
            if not _is_plain(one) and is_heavy(one):
                return False
            most -= len(_exact(str(one)))
            if most < 0:
                return False
            most -= sum(len(note) for note in getattr(one, "__notes__", ()))
    except BaseException:  # noqa: BLE001 - user code may raise anything
        return False
    return True


def shows_secret(error: BaseException) -> bool:
    """Return whether the text of a printable exception, or of one of its causes, has a secret."""
    try:
        texts = [text for one in chain_of(error) for text in (one, *getattr(one, "__notes__", ()))]
        return any(redacted(text) != text for text in map(str, texts))
    except BaseException:  # noqa: BLE001 - user code may raise anything
        return True


def chain_of(error: BaseException) -> Iterator[Any]:
    """Yield an exception, its causes and contexts, and the members of groups."""
    waiting: list[Any] = [error]
    seen: set[int] = set()
    while waiting:
        one = waiting.pop()
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        yield one
        waiting += [one.__cause__, one.__context__]
        if isinstance(one, BaseExceptionGroup):
            group: Any = one  # pyright: ignore[reportUnknownVariableType]  # of any exceptions
            waiting += group.exceptions


@functools.lru_cache(1000)
def short_path(file: str) -> str:
    """Return the path of a source file as seen from the folder that Python imports it from."""
    folders = [folder.rstrip("/\\") for folder in sys.path if folder]
    found = [len(one) for one in folders if file.startswith((f"{one}/", f"{one}\\"))]
    return file[max(found, default=-1) + 1 :]


def suggestion(word: object, known: Iterable[str]) -> str:
    """Return `` (did you mean 'x'?)`` if ``word`` is like a known one, else an empty text."""
    from difflib import get_close_matches  # only errors need it

    near = get_close_matches(text_of(word), known, 1)
    return f" (did you mean {near[0]!r}?)" if near else ""


def type_name(value: Any) -> str:
    """Return the qualified name of a value's class: ``ValueError``, ``shop.orders.OutOfStock``."""
    kind = type_of(value)
    try:
        module = kind.__module__
        return kind.__qualname__ if module == "builtins" else f"{module}.{kind.__qualname__}"
    except BaseException:  # noqa: BLE001 - a metaclass may run user code
        return _name_of(kind)


def _name_of(kind: type) -> str:
    name: str = type.__dict__["__name__"].__get__(kind)  # a metaclass cannot override this
    return name


def _exact(text: str) -> str:
    """Return the text as a plain str, because a subclass may run user code."""
    return str.__str__(text)


def _cut(text: str, most: int) -> str:
    if len(text) <= most:
        return redacted(text)
    start = redacted(text[: most + LONGEST_SECRET])  # half an address would not be recognized
    return f"{start[:most]}... {len(text) - most} characters more"


def _middle_out(text: str, most: int) -> str:
    half, text = most // 2, redacted(text)
    if len(text) <= most:
        return text
    return f"{text[:half]}\n... {len(text) - 2 * half} characters more ...\n{text[-half:]}"


def is_heavy(value: Any) -> bool:
    """Return whether a repr may print more than ``HEAVY_REPR`` objects, or long texts instead.

    This runs no user code, because the garbage collector reports what an object refers to.
    """
    left = HEAVY_REPR
    waiting: list[tuple[Any, int]] = [(value, 0)]
    seen: set[int] = set()
    while waiting:
        one, hidden = waiting.pop()
        kind = type_of(one)
        if kind is int and -SMALL_INT < one < SMALL_INT:
            continue
        if issubclass(kind, _LEAVES):
            if issubclass(kind, int) and int.bit_length(one) > HEAVY_REPR:
                return True
            continue
        sized = next((base for base in _SIZED if issubclass(kind, base)), None)
        if sized is not None:
            size = sized.__len__(one)
            left -= size // 50 if sized in _TEXTS else size
            if left < 0:
                return True
            if sized in _TEXTS:
                continue
        elif kind.__repr__ is object.__repr__:
            continue
        elif not _fields_of(kind):
            hidden += 1
        if id(one) in seen or hidden > HIDDEN_LEVELS:
            continue
        seen.add(id(one))
        inside = gc.get_referents(one)
        left -= len(inside)
        if left < 0:
            return True
        for part in inside:
            if type(part) is str:
                left -= len(part) // 50
            elif type(part) not in _ATOMS:
                waiting.append((part, hidden))
        if left < 0:
            return True
    return False


def _fields_of(kind: Any) -> tuple[str, ...]:
    own = kind.__repr__
    if issubclass(kind, msgspec.Struct) and own is msgspec.Struct.__repr__:
        return tuple(kind.__struct_fields__)
    code = getattr(getattr(own, "__wrapped__", None), "__code__", None)
    if code is not None and code.co_filename == "<string>":  # as in a dataclass
        fields = getattr(kind, "__dataclass_fields__", {})
        return tuple(name for name, field in fields.items() if field.repr)
    return _names_of(kind) if getattr(own, "__code__", None) is _NAMED else ()


def _names_of(named_tuple: Any) -> tuple[str, ...]:
    return tuple(named_tuple._fields)


class _Named(NamedTuple):
    pass


_NAMED: Any = getattr(_Named.__repr__, "__code__", None)  # all named tuples share it


class _Writer:
    """Writes the beginning of a value in about ``most`` characters."""

    def __init__(self, most: int, redacting: bool) -> None:
        self.left = most
        self.redacting = redacting
        self.inside: list[Any] = []  # the containers around the present value

    def of(self, value: Any) -> str:
        kind = type_of(value)
        if len(self.inside) >= MAX_LEVELS or any(one is value for one in self.inside):
            return self._spent("...")
        self.inside.append(value)
        try:
            return self._of(value, kind)
        except BaseException as error:  # noqa: BLE001 - the other values are still shown
            return self._spent(f"<{_name_of(kind)} whose repr raised {_name_of(type(error))}>")
        finally:
            self.inside.pop()

    def _of(self, value: Any, kind: Any) -> str:
        own = kind.__repr__
        if self.redacting and is_bad_result(value):
            return self._spent(f"({value[0]!r}, {shown_result(value[1])})")
        if self.redacting and _ends_with_call(value):
            value = (*value[:-1], tuple(without_secret_arguments(*value[-2:])))
        if own is str.__repr__ or own is bytes.__repr__:
            return self._text(value, kind)
        if own is int.__repr__ and int.bit_length(value) > 10_000:
            return self._spent(f"<int of {int.bit_length(value)} bits>")
        if own is bytearray.__repr__:
            return f"bytearray({self._text(bytes(value[: self.left]), bytes)})"
        if own in _DICTS:
            return self._dict(value, kind, own)
        if own in _BRACKETS:
            return self._items(value, *_BRACKETS[own])
        fields = _fields_of(kind)
        if fields:
            return self._object(kind.__qualname__, fields, value)
        if own is BaseException.__repr__:
            return self._items(value.args, f"{_name_of(kind)}(", ")")
        if not is_heavy(value):
            return self._own_repr(_exact(repr(value)))
        names: Any = getattr(value, "__dict__", None)
        if type_of(names) is dict and names:
            return (
                f"<{type_name(value)}: {self._object('', tuple(islice(names, 100)), value)[1:-1]}>"
            )
        return self._spent(f"<{type_name(value)}, too large to be shown>")

    def _own_repr(self, text: str) -> str:
        room = max(self.left, 40)
        start = text[: room + LONGEST_SECRET]
        if self.redacting and (safe := up_to_nested_secret(start)) != start:
            text = safe
        return self._spent(_cut(text, room))

    def _spent(self, text: str) -> str:
        self.left -= len(text)
        return text

    def _text(self, value: Any, kind: Any) -> str:
        base: Any = str if issubclass(kind, str) else bytes
        size, room = base.__len__(value), max(self.left, 40)
        most = min(size, room)
        start = base.__getitem__(value, slice(0, most + LONGEST_SECRET))
        if base is str and self.redacting:
            start = redacted_value(start)  # half an address would not be recognized
        while len(text := repr(start[:most])) > 2 * room:
            most //= 2  # many of its characters need several in a repr
        if size > most:
            text += f"... {size - most} more"
        return self._spent(text)

    def _object(self, name: str, fields: Iterable[str], value: Any) -> str:
        parts = (lambda key=key: f"{key}={self._under(key, getattr(value, key))}" for key in fields)
        return f"{name}({self._joined(parts, None)})"

    def _under(self, name: Any, value: Any) -> str:
        is_hidden = self.redacting and is_secret(name, value)
        return self._spent(repr(HIDDEN)) if is_hidden else self.of(value)

    def _items(self, value: Any, begin: str, end: str) -> str:
        base = next(base for base in _SIZED if isinstance(value, base))
        size = base.__len__(value)
        if not size and base in (set, frozenset):
            return self._spent(f"{base.__name__}()")
        parts = (lambda item=item: self.of(item) for item in base.__iter__(value))
        text = self._joined(parts, size)
        return f"{begin}{text}{',' if base is tuple and size == 1 and begin == '(' else ''}{end}"

    def _dict(self, value: Any, kind: Any, own: Any) -> str:
        base: Any = dict  # the methods of a subclass may be user code
        parts = (
            lambda pair=pair: f"{self.of(pair[0])}: {self._under(*pair)}"
            for pair in base.items(value)
        )
        text = "{" + self._joined(parts, base.__len__(value)) + "}"
        return text if own is base.__repr__ else f"{_name_of(kind)}({text})"

    def _joined(self, parts: Iterator[Callable[[], str]], size: int | None) -> str:
        written: list[str] = []
        try:
            for part in parts:
                if self.left <= 0:
                    rest = "" if size is None else f" {size - len(written)} more"
                    written.append(f"...{rest}")
                    break
                written.append(part())
                self.left -= 2
        except RuntimeError:  # another thread changed the container meanwhile
            written.append("...")
        return ", ".join(written)
