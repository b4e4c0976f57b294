"""Data classes that stand for tagged tuples and structs of Elixir.

The annotations of their fields are checked when a term becomes such an object. They may use the
types that terms have in Python, ``Union``, ``Literal``, enums, and other such classes.
"""

import enum
import typing
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Any, Final, Literal, TypeVar, Union, get_args, get_origin
from weakref import WeakValueDictionary

import msgspec

from otpy._distribution.codec.format import Unfit
from otpy.terms.atom import MAX_ATOM, Atom, elixir, to_bytes
from otpy.terms.data_class import is_dataclass
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import LARGEST_FLOAT, is_tuple, type_of

# Relies on internals of CPython and attrs: the names and file names of the methods that dataclasses
# and attrs generate. If these change, a valid class is refused as an Elixir struct. Check with
# tests/beam/test_values.py.

STRUCT: Final = Atom("__struct__")  # the key of a struct's module
_FORM: Final = "__beam_form__"  # the attribute of a class that has its ``Form``

# The classes of structs by module. They are declared once in a program, as all classes are.
_STRUCTS: WeakValueDictionary[str, type[Any]] = WeakValueDictionary()


class TypeMismatch(Unfit):
    """A value does not fit an annotation. ``path`` leads to that value, last step first.

    ``is_near`` is true if the value has the right tag, and only its fields are wrong.
    """

    is_near = False

    def __str__(self) -> str:
        path = "".join(reversed(self.path)).removeprefix(".")
        return f"{path}: {self.why}" if path else self.why


class Form:
    """The term for the objects of a class: a tuple with a tag, or a struct of a module."""

    def __init__(self, kind: type[Any], word: Atom, is_struct: bool) -> None:
        self.kind = kind
        self.word = word
        self.is_struct = is_struct
        self.fields, self.required = _fields(kind)

    @cached_property  # an annotation may name a class that is defined later
    def hints(self) -> dict[str, Any]:
        try:
            return typing.get_type_hints(self.kind)
        except Exception as error:  # noqa: BLE001 - an annotation may be any expression
            raise TypeMismatch(f"the annotations of {self.kind.__qualname__}: {error}") from None

    def made(self, given: Iterable[tuple[str, Any]]) -> Any:
        """Return the object with these fields. Raises ``TypeMismatch``."""
        hints = self.hints
        values: dict[str, Any] = {}
        for name, value in given:
            try:
                values[name] = fit(value, hints.get(name, Any))
            except TypeMismatch as misfit:
                misfit.path.append(f".{name}")
                raise
        return self.kind(**values)


def _fields(kind: Any) -> tuple[tuple[str, ...], frozenset[str]]:
    if is_dataclass(kind):
        import dataclasses  # takes long; here the program has done it

        fields = [field for field in dataclasses.fields(kind) if field.init]
        missing = dataclasses.MISSING
        required = {
            field.name
            for field in fields
            if field.default is missing and field.default_factory is missing
        }
        return tuple(field.name for field in fields), frozenset(required)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        found = msgspec.structs.fields(kind)
        return tuple(field.name for field in found), frozenset(
            field.name for field in found if field.required
        )
    raise BadArgument(
        f"{shown(kind)} is not a data class; write @dataclass below @tagged or @struct"
    )


def tagged[T](tag: str) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that maps a dataclass to a tuple that begins with an atom.

    For example, with ``@tagged("put")``, your ``Put(key, value)`` stands for
    ``{:put, key, value}``. To receive such objects in a callback of a ``GenServer``, annotate the
    request or message with the class. Without that annotation, the callback gets the plain tuple.
    So does a callback whose annotation otpy cannot evaluate.

    This server receives its requests as ``Put``:

    ```python
    from dataclasses import dataclass

    from otpy import GenServer, Reply, gen_server
    from otpy.beam import Atom, tagged


    @tagged("put")
    @dataclass
    class Put:
        key: str
        value: bytes


    class Store(GenServer, name="store"):
        def handle_call(self, request: Put, from_, state):
            return Reply(Atom("ok"), state | {request.key: request.value})


    gen_server.start(Store, {})
    ```

    ```elixir
    GenServer.call({:store, :"py@127.0.0.1"}, {:put, "a", <<255>>})  # => :ok
    ```

    You can annotate the fields with any type that can cross the connection, ``bytes``, ``float``,
    unions, ``Literal``, enums, ``list[...]``, ``tuple[...]``, ``dict[...]`` and other tagged
    classes. If a call does not fit the annotations, such as ``{:put, 1, 2}``, it exits with
    ``{:badarg, why}``, and your server keeps running. A cast that does not fit is logged and
    dropped. Any other message reaches ``handle_info`` unchanged.

    Raises ``BadArgument`` for an unsuitable class.
    """
    word = _word(tag, "tagged")

    def declare(kind: type[T]) -> type[T]:
        setattr(kind, _FORM, Form(kind, word, False))
        return kind

    return declare


def struct[T](module: str) -> Callable[[type[T]], type[T]]:
    """Return a class decorator that maps a dataclass to a struct of an Elixir module.

    For example, with ``@struct("Shop.Order")``, your ``Order(id=1)`` is sent as
    ``%Shop.Order{id: 1}``, and each such struct arrives as an ``Order``. A struct whose fields do
    not fit your annotations arrives as a dict.

    Your class must not run code of its own when an object is created, because that would hold up
    the messages of every node. Raises ``BadArgument`` for an unsuitable class.
    """
    word = elixir(_word(module, "struct"))

    def declare(kind: type[T]) -> type[T]:
        form = Form(kind, word, True)
        if hasattr(kind, "__post_init__") or not _is_generated(kind):
            raise BadArgument(
                f"struct({module!r}): {kind.__qualname__} runs code when an object is created; "
                "expected a data class without __init__ and __post_init__"
            )
        other = _STRUCTS.get(word)
        if other is not None and other.__qualname__ != kind.__qualname__:  # else imported twice
            name = f"{other.__module__}.{other.__qualname__}"
            raise BadArgument(f"struct({module!r}): {name} is the class of this struct")
        setattr(kind, _FORM, form)
        _STRUCTS[word] = kind
        return kind

    return declare


def _word(text: object, what: str) -> Atom:
    most = MAX_ATOM - len("Elixir.")
    if not isinstance(text, str) or not 0 < len(text) <= most:
        raise BadArgument(f"{what}({shown(text)}); expected a str of 1 to {most} characters")
    return Atom(text)


def _is_generated(kind: type[Any]) -> bool:
    """Return whether ``__init__`` is the one that dataclasses or msgspec make."""
    code = getattr(kind.__init__, "__code__", None)
    return code is None or code.co_filename == "<string>"


def form_of(kind: type[Any]) -> Form | None:
    found: Form | None = vars(kind).get(_FORM)
    return found


def struct_of(found: dict[Any, Any]) -> Any:
    """Return the object for a map with the key ``__struct__``, or the map itself."""
    module = found[STRUCT]
    kind = _STRUCTS.get(module) if type(module) is Atom else None
    form = None if kind is None else form_of(kind)
    if form is None or not all(name in found for name in form.required):
        return found
    try:
        return form.made((name, found[name]) for name in form.fields if name in found)
    except Exception:  # noqa: BLE001 - also of a ``default_factory``
        return found


def names_form(annotation: Any) -> bool:
    if get_origin(annotation) is Union:
        return any(map(names_form, get_args(annotation)))
    return isinstance(annotation, type) and form_of(annotation) is not None


# Checking values.


def fit(value: Any, annotation: Any) -> Any:
    """Return a value as its annotation wants it. Raises ``TypeMismatch``.

    A binary becomes ``bytes``, an integer a ``float``, an atom or number a member of an enum, and a
    tuple with a tag the object that it stands for.
    """
    if annotation is Any or isinstance(annotation, TypeVar):
        return value
    origin = get_origin(annotation)
    if origin is not None:
        if not hasattr(annotation, "__args__"):  # ``typing.List`` without the type of its items
            return fit(value, origin)
        return _fit_generic(value, annotation, origin)
    if annotation is None:
        annotation = type(None)
    if not isinstance(annotation, type):
        inner = getattr(annotation, "__supertype__", None) or getattr(annotation, "__value__", None)
        if inner is None:
            raise TypeMismatch(f"the annotation {annotation!r} cannot be checked")
        return fit(value, inner)  # the inner type of a NewType, or of a ``type`` statement
    kind = type_of(value)
    if annotation is bytes and kind is str:
        return to_bytes(value)
    if annotation is float and kind is int and abs(value) <= LARGEST_FLOAT:
        return float(value)
    if kind is not annotation:
        form = form_of(annotation)
        if form is not None and not form.is_struct and is_tuple(value):
            return _fit_tagged(value, form)
        if issubclass(annotation, enum.Enum) and not isinstance(value, annotation):
            return _fit_enum(value, annotation)
        if not isinstance(value, annotation) or (kind is bool and annotation is int):
            raise TypeMismatch(f"expected {_shown(annotation)}, got {shown(value, 80)}")
    return value


def _fit_tagged(value: tuple[Any, ...], form: Form) -> Any:
    if len(value) != len(form.fields) + 1 or value[0] != form.word:
        raise TypeMismatch(f"expected {_shown_form(form)}, got {shown(value, 80)}")
    try:
        return form.made(zip(form.fields, value[1:], strict=True))
    except TypeMismatch as misfit:
        misfit.is_near = True
        raise
    except (ValueError, TypeError) as error:  # its ``__post_init__`` has raised
        refused = TypeMismatch(str(error))
        refused.is_near = True
        raise refused from None


def _fit_enum(value: Any, annotation: type[enum.Enum]) -> Any:
    for member in annotation:
        if type(member.value) is not bool and member.value == value and type(value) is not bool:
            return member
    values = ", ".join(repr(member.value) for member in annotation)
    raise TypeMismatch(f"expected one of {values:.200}, got {shown(value, 80)}")


def _fit_generic(value: Any, annotation: Any, origin: Any) -> Any:
    args = get_args(annotation)
    if origin is Union:
        return _fit_union(value, annotation, args)
    if origin in (typing.Annotated, typing.Final):
        return fit(value, args[0])
    if origin is Literal:
        if any(value == one and (type(value) is bool) is (type(one) is bool) for one in args):
            return value
        raise TypeMismatch(f"expected one of {', '.join(map(repr, args))}, got {shown(value, 80)}")
    if not isinstance(value, origin):
        raise TypeMismatch(f"expected {_shown(annotation)}, got {shown(value, 80)}")
    if origin is list:
        return [_fit_item(item, args[0], number) for number, item in enumerate(value)]
    if origin is tuple:
        if len(args) == 2 and args[1] is Ellipsis:
            args = args[:1] * len(value)
        if len(args) != len(value):
            raise TypeMismatch(f"expected {_shown(annotation)}, got {len(value)} items")
        return tuple(_fit_item(item, args[number], number) for number, item in enumerate(value))
    if origin is dict:
        pairs = [(fit(key, args[0]), _fit_item(item, args[1], key)) for key, item in value.items()]
        try:
            return dict(pairs)
        except TypeError:
            kind = getattr(args[0], "__qualname__", args[0])
            raise TypeMismatch(f"{kind} has no hash, and cannot be a key") from None
    return value


def _fit_item(item: Any, annotation: Any, place: Any) -> Any:
    try:
        return fit(item, annotation)
    except TypeMismatch as misfit:
        misfit.path.append(f"[{shown(place, 40)}]")
        raise


def _fit_union(value: Any, annotation: Any, members: tuple[Any, ...]) -> Any:
    if type_of(value) in members or (value is None and None in members):
        return value  # a str stays one in ``bytes | str``
    misfits: list[TypeMismatch] = []
    for member in members:
        try:
            return fit(value, member)
        except TypeMismatch as misfit:
            misfits.append(misfit)
    for found in misfits:
        if found.is_near:
            raise found
    raise TypeMismatch(f"expected {_shown(annotation)}, got {shown(value, 80)}")


def _shown_form(form: Form) -> str:
    return f"{{{', '.join((f':{form.word}', *form.fields))}}}"


def _shown(annotation: Any) -> str:
    if get_origin(annotation) is Union:
        return " or ".join(map(_shown, get_args(annotation)))
    if not isinstance(annotation, type):
        return str(annotation)
    form = form_of(annotation)
    return annotation.__qualname__ if form is None or form.is_struct else _shown_form(form)
