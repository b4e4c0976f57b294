"""Methods that are requests: ``@gen_server.request``.

``Auction.bid(5)`` builds a ``MethodCall``, which travels like any other request. The server's loop
gives it to ``call_method`` or ``cast_method``, in place of ``handle_call`` or ``handle_cast``.
"""

import sys
from collections import ChainMap
from collections.abc import Callable, Coroutine, Mapping
from functools import partial, wraps
from opcode import opmap
from types import (
    AsyncGeneratorType,
    CodeType,
    CoroutineType,
    FrameType,
    FunctionType,
    GeneratorType,
    MethodType,
)
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar, overload

import msgspec

from otpy._behaviours._bytecode import (
    IS_KNOWN_PYTHON,
    Called,
    Path,
    definition,
    discarded_values,
    looked_up,
)
from otpy._behaviours._read_only import ReadOnlyCheck
from otpy._behaviours._requests import Request
from otpy._behaviours.results import UNSET, NoReply, Ok, Reply, Stop
from otpy._runtime._test_program import is_test_program
from otpy._runtime.arguments import check_flag
from otpy._runtime.logger import logger
from otpy._runtime.source_lines import drop_old_raises
from otpy.terms._advice import OPTIONAL_CALLBACKS
from otpy.terms.errors import BadArgument
from otpy.terms.handover import Failure, Unhandled
from otpy.terms.names import FORMER_NAMES
from otpy.terms.plain import class_name
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, same, type_of

P = ParamSpec("P")
R = TypeVar("R")
S = TypeVar("S")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
LOG = logger("otpy.gen_server")
NOBODY = object()  # passed as ``from_`` when a request comes as a cast, and so has no caller
Expected = type[Exception] | tuple[type[Exception], ...]
POP_TOP = opmap.get("POP_TOP") if IS_KNOWN_PYTHON else None
HAS_DEFAULT = "="  # a prefix of names in ``MethodCall.optional``
NOT_A_REPLY = frozenset((CoroutineType, Ok, GeneratorType, AsyncGeneratorType))
OK = "returns Ok(...), which is only for init. Return the reply itself, or Reply(reply, new_state)"
GENERATOR = "returns a generator, whose code would not run in the server. Return a list instead"


class MethodCall(msgspec.Struct, Request[Any], frozen=True):
    """The request to run a method. A server finds that by its name, so classes can be renamed."""

    owner: str  # the name of the class, for reports
    name: str
    arguments: dict[str, Any]
    # The sender's parameters with defaults. A server may lack such a parameter if the argument is
    # that default, which a further entry "=name" says.
    optional: list[str]

    # ``CallExit`` adds this to its text if an exception has ended the server.
    _otpy_crash_hint = (
        ": the server has crashed. If the exception is expected, raise it before the method "
        "changes the state, and only then declare it with @gen_server.request(raises=...): changes "
        "that were made before a declared exception are kept, and saved"
    )

    def __repr__(self) -> str:
        arguments = ", ".join(f"{name}={value!r}" for name, value in self.arguments.items())
        return f"{self.owner}.{self.name}({arguments})"


def unmarked(request: Any) -> Any:
    """Return a request without the marks in ``optional``, on which no derived id may depend."""
    if type(request) is not MethodCall:
        return request
    # A request that otpy 1.0 has sent or saved may have "!name" in place of a name.
    names = [x.removeprefix("!") for x in request.optional if not x.startswith(HAS_DEFAULT)]
    return msgspec.structs.replace(request, optional=names)


def request_name(request: object) -> str:
    if type(request) is MethodCall:
        return f"{request.owner}.{request.name}"
    return class_name(type(request))


if TYPE_CHECKING:
    Async = Coroutine[Any, Any, T]
    Result = Reply[Any, R] | Stop[Any, R] | NoReply[Any]

    class Builder(Generic[P, T_co]):
        """The type of ``Auction.bid``, which derives the reply from the method's result ``T_co``.

        A bare ``Result`` has its own overload, because mypy cannot match it to ``R | Result[R]``.
        """

        @overload
        def __call__(
            self: "Builder[P, NoReply[Any] | Async[NoReply[Any]]]", *args: P.args, **named: P.kwargs
        ) -> Request[Any]: ...
        @overload
        def __call__(
            self: "Builder[P, Result[R] | Async[Result[R]]]", *args: P.args, **named: P.kwargs
        ) -> Request[R]: ...
        @overload
        def __call__(
            self: "Builder[P, Async[R | Result[R]]]", *args: P.args, **named: P.kwargs
        ) -> Request[R]: ...
        @overload
        def __call__(
            self: "Builder[P, R | Result[R]]", *args: P.args, **named: P.kwargs
        ) -> Request[R]: ...
        def __call__(self, *args: Any, **named: Any) -> Any: ...


class RequestMethod(Generic[S, P, T_co]):
    """A decorated method. On its class it builds the request; on ``self`` it is a plain method."""

    def __init__(self, function: Any, raises: Expected, is_read_only: bool = False) -> None:
        from otpy._runtime.signatures import signature  # ``inspect`` is slow to import

        if not isinstance(function, FunctionType):
            raise BadArgument(
                f"gen_server.request({shown(function)}): expected a method that is defined with "
                "def or async def, without a decorator that turns it into an object. Options are "
                "keywords, as with raises= and read_only="
            )
        self.function, self.raises = function, raises
        self.is_read_only = is_read_only
        self.may_be_patched = is_test_program()  # so that production pays for no check
        self.__doc__, self.__code__ = function.__doc__, function.__code__  # for help and stacks
        whole = signature(function)
        parameters = [*whole.parameters.values()]
        own, named = parameters[:2], parameters[2:]
        if sum(one.kind <= one.POSITIONAL_OR_KEYWORD for one in own) < 2 or any(
            one.kind not in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY) for one in named
        ):
            raise BadArgument(
                f"the request {function.__qualname__}{whole} must take self, the state, and then "
                "only parameters that can be passed by name"
            )
        self.signature, self.state_name = whole.replace(parameters=named), own[1].name
        self.positional = tuple(one.name for one in named if one.kind < one.KEYWORD_ONLY)
        self.defaults = {one.name: one.default for one in named if one.default is not one.empty}
        self.optional = [*self.defaults]
        self.known = frozenset(one.name for one in named)
        self.required = self.known.difference(self.optional)
        self.name = ""

    def __set_name__(self, owner: type, name: str) -> None:
        if not self.name:  # a second name is an alias
            self.name, self.build = name, self._builder(owner.__name__, name)

    def _builder(self, owner: str, name: str) -> Callable[..., MethodCall]:
        positional, optional, required = self.positional, self.optional, len(self.required)
        checked: set[Any] = set()  # the forms of calls that are known to fit the signature
        keepers: dict[int, CodeType] = {}  # by offset, the code whose call there keeps its result

        @wraps(self.function, updated=())
        def build(*args: Any, **arguments: Any) -> MethodCall:
            form = (len(args), *arguments) if arguments else len(args)
            if form not in checked:
                try:
                    self.signature.bind(*args, **arguments)
                except TypeError as error:
                    text = f"{owner}.{name}(): {error}"
                    if len(args) > len(positional) or self.state_name in arguments:
                        text += f"; the server itself passes its state as {self.state_name!r}"
                    raise TypeError(text) from None
                checked.add(form)
            try:
                caller = sys._getframe(1)
            except ValueError:  # no Python code has called this function
                pass
            else:
                if keepers.get(caller.f_lasti) is not caller.f_code and self._is_kept_by(caller):
                    keepers[caller.f_lasti] = caller.f_code
            at = 0
            for value in args:  # much faster than ``zip`` or ``enumerate`` for a few values
                arguments[positional[at]] = value
                at += 1  # noqa: SIM113
            if optional and len(arguments) > required:
                return MethodCall(owner, name, arguments, self._marked(arguments))
            return MethodCall(owner, name, arguments, optional)

        vars(build)["__signature__"] = self.signature
        return build

    @overload
    def __get__(self, server: None, owner: type, /) -> "Builder[P, T_co]": ...
    @overload
    def __get__(self, server: object, owner: type, /) -> Callable[Concatenate[S, P], T_co]: ...
    def __get__(self, server: object, owner: object = None, /) -> Any:
        return self.build if server is None else MethodType(self.function, server)

    def fitted(self, request: MethodCall) -> dict[str, Any] | str:
        """Return the arguments that apply, or why none do: the sender may run another release."""
        given, name = request.arguments, self.function.__qualname__
        if self.required <= given.keys() <= self.known:
            return given
        unknown = given.keys() - self.known
        if missing := self.required.difference(given):
            return f"{name} needs the argument {min(missing)!r}"
        if needed := [one for one in unknown if HAS_DEFAULT + one not in request.optional]:
            return (
                f"{name} takes no argument {min(needed)!r}; if it is new, deploy it to all nodes "
                "before you pass it"
            )
        return {one: value for one, value in given.items() if one in self.known}

    def patch_complaint(self, cls: type) -> str | None:
        """Return an error's text if a test has replaced this method, other than by wrapping it."""
        found = definition(cls.__mro__, self.name)
        if found is UNSET or type(found) is RequestMethod:
            return None
        if any(one is self or one is self.build for one in getattr(found, "__dict__", {}).values()):
            return None  # a spy has the original as an attribute
        return (
            f"{cls.__qualname__}.{self.name} is patched, but a server cannot run the patch of a "
            "request method. Patch a function that the method calls instead"
        )

    def _marked(self, arguments: dict[str, Any]) -> list[str]:
        """Return ``MethodCall.optional`` for a request that passes an optional argument."""
        marked = self.optional.copy()
        for name, default in self.defaults.items():
            if name in arguments:
                value = arguments[name]
                if type(value) is type(default) and same(value, default):
                    marked.append(HAS_DEFAULT + name)
        return marked

    def _is_kept_by(self, caller: FrameType) -> bool:
        """Return whether a frame keeps the result of its present call.

        Raises ``TypeError`` if it discards this request. It may discard another value, as in
        ``requests.extend(map(Cart.add, items))``.
        """
        code, offset = caller.f_code.co_code, caller.f_lasti + 2
        while offset < len(code) and not code[offset]:  # skip the inline caches of the call
            offset += 2
        if offset == len(code) or code[offset] != POP_TOP:
            return True
        names = ChainMap(caller.f_locals, caller.f_globals)
        origins = discarded_values(caller.f_code, offset)
        if all(isinstance(one, Path) and self._is_built_by(one, names) for one in origins):
            raise TypeError(
                f"{self.function.__qualname__}(...) only builds a request, and this line throws it "
                "away. Pass it to a function such as gen_server.call or horde.call. Within the "
                f"server, write self.{self.name}({self.state_name}, ...)"
            )
        return False

    def _is_built_by(self, call: Path, names: Mapping[str, Any]) -> bool:
        steps = call.steps[:-1]
        callee = looked_up(names, call.variable, steps)
        is_own_class = steps[-2:] == ("__class__", self.name) or (
            call.variable == "type" and steps == (Called(1), self.name)
        )
        return type(callee) is RequestMethod or callee is self.build or is_own_class


Methods = dict[str, RequestMethod[Any, ..., Any]]
Method = Callable[Concatenate[Any, S, P], T]


@overload
def request[S, **P, T](method: Method[S, P, T], /) -> RequestMethod[S, P, T]: ...
@overload
def request(
    *, raises: Expected = (), read_only: bool = False
) -> Callable[[Method[S, P, T]], RequestMethod[S, P, T]]: ...
def request(method: Any = None, /, *, raises: Any = (), read_only: bool = False) -> Any:
    """Turn a method of a ``GenServer`` into a request that other processes can send.

    The method takes the server's state, followed by its own arguments, and returns the reply. It
    may be ``async def``. For example::

        class Auction(GenServer):
            @gen_server.request(raises=ValueError)
            def bid(self, bids, price):
                if price <= max(bids):
                    raise ValueError("too low")
                bids.append(price)
                return price

        pid = gen_server.start(Auction, [0])
        assert gen_server.call(pid, Auction.bid(5)) == 5

    ``Auction.bid(5)`` does not run the method. It builds a ``Request``, which you can pass to any
    function that calls or casts. A cast discards the reply. Instead of a plain reply, the method
    can return ``Reply``, ``NoReply`` or ``Stop``.

    A line that throws the request away raises ``TypeError``. otpy also refuses a method that
    assigns to the state's parameter and returns no new state, or that builds a ``Reply`` without
    returning it. These checks need CPython 3.15 or earlier.

    **Expected exceptions.** ``raises`` is an exception class, or a tuple of classes. If the method
    raises one of them, the exception is raised in the caller, or logged after a cast. The server
    continues, and keeps the changes that the method has already made. Any other exception crashes
    the server.

    **Requests that only read.** A durable server encodes its state after each request, to see
    whether the state has changed. ``read_only=True`` promises that the method changes nothing, so
    the server skips that step, and the request costs the same at any size of state. Under pytest
    and in a simulation, a method that breaks the promise crashes with an ``AssertionError``. In
    production, a node checks only the method's first request, and ignores the option if the state
    has changed. A change that a later request makes in place may be lost. If the method needs a
    cache, use a ``cached_property``.

    **Routers.** Suppose that a server passes requests on to other servers in ``handle_call``. This
    router would take a bare ``Auction.bid(5)`` for a request to one of its own methods, so wrap the
    request, as in ``("route", Auction.bid(5))``.

    **Types.** A return annotation may combine ``Reply``, ``NoReply`` and ``Stop`` with one plain
    type, as in ``int | NoReply[Lot]``, where ``Lot`` is the type of the state. Type checkers cannot
    tell whether a pid belongs to a server of the right class.

    **Deploys.** If the server's code lacks the method, needs another argument, or does not know one
    of the arguments, the call raises ``NotHandled`` with the reason ``("unknown_request", why)``.
    The server keeps running. If the request was a cast, the server logs it and drops it.

    The decorator raises ``BadArgument`` if the method or an option is not valid.
    """
    kinds = raises if is_tuple(raises) else (raises,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise BadArgument(
            f"raises={shown(raises)}; expected a subclass of Exception, or a tuple of them"
        )
    check_flag("read_only", read_only)
    if method is None:
        return partial(request, raises=raises, read_only=read_only)
    return RequestMethod[Any, ..., Any](method, kinds, read_only)


def methods_of(cls: type) -> Methods:
    """Return the requests of a class, with the inherited ones. Raises ``BadArgument``."""
    found: Methods = {}
    own = [base for base in cls.__mro__ if base.__module__.startswith("otpy.")]
    for base in reversed(cls.__mro__[:-1]):
        for name, value in () if base in own else vars(base).items():
            if type(value) is RequestMethod:
                found[name] = value
            elif name in found or (
                type(value) in (FunctionType, classmethod, staticmethod)
                and type(getattr(value, "__wrapped__", None)) is RequestMethod
            ):
                raise BadArgument(
                    f"class {cls.__name__}: {name} overrides or wraps a request, so it needs "
                    "@gen_server.request as its outermost decorator"
                )
    for name in found:
        if name in OPTIONAL_CALLBACKS or any(name in vars(base) for base in own):
            raise BadArgument(f"class {cls.__name__}: otpy uses {name}, so it cannot be a request")
    for method in [*found.values()]:
        for former in getattr(method.function, FORMER_NAMES, ()):
            found.setdefault(former.replace(":", ".").rpartition(".")[2], method)
    return found


def refusal(why: str) -> Reply[Any]:
    return Reply(Failure(Unhandled(("unknown_request", why), final=True)))


# ``host`` has the server's object as its ``module``, and the flag ``checks_read_only``. It is a
# loop, or a child's ``Callbacks``.


def call_method(host: Any, request: MethodCall, from_: Any, state: Any, /) -> Any:
    """Run the method of a request, and return what ``handle_call`` would.

    If ``from_`` is ``NOBODY``, the result may be None in place of a reply that would be discarded.
    """
    server, arguments = host.module, request.arguments
    method = server._otpy_methods.get(request.name)
    if method is None:
        return refusal(
            f"{type(server).__qualname__} has no request {request.name!r}; if it is new, deploy it "
            "to all nodes before you use it"
        )
    # A request with the method's own list was built by that method, which checked its arguments.
    if request.optional is not method.optional:
        arguments = method.fitted(request)
        if isinstance(arguments, str):
            return refusal(arguments)
    if method.may_be_patched:
        cls: type[object] = server.__class__
        present = getattr(cls, method.name, None)
        if present is not method.build and (complaint := method.patch_complaint(cls)):
            return refusal(complaint)
    check = None
    if method.is_read_only and host.checks_read_only:
        check = ReadOnlyCheck(server, method.name, state)
    try:
        result = method.function(server, state, **arguments)
    except method.raises as error:
        return _failed(error) if check is None else check.passed(_failed(error))
    kind = type_of(result)
    if kind in NOT_A_REPLY:
        if kind is not CoroutineType:
            raise _bad_reply(method, result)
        result = _awaited(server, method, state, result)
        return result if check is None else check.awaited(result)
    if server._otpy_doubts:
        _judge(server, method.name, state, result)
    if kind not in server._otpy_results:
        if from_ is NOBODY and check is None:
            return None
        result = Reply(result)
    return result if check is None else check.passed(result)


def _failed(error: Exception) -> Reply[Any]:
    drop_old_raises(error)
    return Reply(Failure(error))


async def _awaited(
    server: Any, method: RequestMethod[Any, ..., Any], state: Any, result: Any
) -> Any:
    try:
        result = await result
    except method.raises as error:
        return _failed(error)
    if type(result) in (Ok, GeneratorType, AsyncGeneratorType):
        raise _bad_reply(method, result)
    if server._otpy_doubts:
        _judge(server, method.name, state, result)
    return result if type(result) in server._otpy_results else Reply(result)


def _bad_reply(method: RequestMethod[Any, ..., Any], reply: object) -> TypeError:
    return TypeError(f"{method.function.__qualname__} {OK if type(reply) is Ok else GENERATOR}")


def _judge(server: Any, name: str, state: Any, result: Any) -> None:
    for doubt in server._otpy_doubts.get(name, ()):
        doubt.judge(server, state, result)


def cast_method(host: Any, request: MethodCall, state: Any, /) -> Any:
    """Run the method of a request, and return what ``handle_cast`` would."""
    result = call_method(host, request, NOBODY, state)
    if result is None:
        return None
    if type(result) is CoroutineType:
        return _awaited_without_reply(request, result)
    try:
        return _without_reply(request, result)
    finally:
        del result  # it may hold an error, whose traceback leads to this frame


async def _awaited_without_reply(request: MethodCall, result: Any) -> Any:
    return _without_reply(request, await result)


def _without_reply(request: MethodCall, result: Any) -> Any:
    kind = type_of(result)
    if kind is not Reply:
        return result if kind is NoReply else msgspec.structs.replace(result, reply=UNSET)
    if type(result.reply) is Failure:
        name, why = request_name(request), result.reply.reason
        LOG.error("The cast %s has failed: %s", name, why[1] if is_tuple(why) else shown(why))
    return NoReply(result.state, result.timeout, result.continue_)
