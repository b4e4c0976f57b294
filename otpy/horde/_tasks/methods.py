"""The request methods that get the outcomes of tasks: ``then=``, ``on_error=`` and timers.

Such a method is saved as a request, together with the name of the parameter that will receive the
outcome.
"""

from functools import partial
from typing import Any

from msgspec.structs import replace

from otpy._behaviours._methods import MethodCall, RequestMethod
from otpy._distribution.codec import DecodeError, decode_exact, encode_whole
from otpy.gen_server import GenServer
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import type_of

Server = type[GenServer[Any]]
PLACEHOLDER = "outcome"  # unlike None, this is not taken for the parameter's default


def unwrapped(given: Any) -> tuple[Any, tuple[Any, ...], dict[str, Any]]:
    if type_of(given) is not partial:
        return given, (), {}
    return given.func, given.args, given.keywords


def method_of(cls: Server, function: object) -> RequestMethod[Any, ..., Any] | None:
    """Return the request method that ``Order.paid`` or ``self.paid`` stands for, if any."""
    plain = getattr(function, "__func__", None)
    for base in cls.__mro__:
        for method in vars(base).get("_otpy_methods", {}).values():
            if function is method.build or plain is method.function:
                return cls._otpy_methods[method.name]
    return None


def saved_method(cls: Server, option: str, given: object) -> bytes | None:
    """Encode the value of ``then`` or ``on_error``. Raises ``BadArgument`` and ``NotSendable``."""
    if given is None:
        return None
    function, args, keywords = unwrapped(given)
    if (method := method_of(cls, function)) is None:
        raise BadArgument(
            f"{option}={shown(given):.80}; expected a method of {cls.__qualname__} that has "
            "@gen_server.request, without parentheses, or a functools.partial of one"
        )
    free = [name for name in method.positional[len(args) :] if name not in keywords][:1]
    try:
        request = method.build(*args, **keywords, **dict.fromkeys(free, PLACEHOLDER))
    except TypeError as error:
        raise BadArgument(f"{option}= gets only one argument from its task: {error}") from None
    return saved_request(request, *free)


def saved_request(request: MethodCall, parameter: str | None = None) -> bytes:
    """Encode a request whose ``parameter`` gets the outcome. Raises ``NotSendable``."""
    return encode_whole((request, parameter), f"{request.owner}.{request.name}")


def why_unknown(cls: Server, request: MethodCall) -> str | None:
    method = cls._otpy_methods.get(request.name)
    if method is None:
        return f"{cls.__qualname__} has no request {request.name!r}"
    fitted = method.fitted(request)
    return fitted if isinstance(fitted, str) else None


def request_with(cls: Server, saved: bytes, outcome: Any) -> MethodCall:
    """Decode ``then`` or ``on_error``, and fill in the outcome. Raises ``DecodeError``."""
    parts: tuple[MethodCall, str | None] = decode_exact(saved)
    request, parameter = parts
    if (why := why_unknown(cls, request)) is not None:
        raise DecodeError(
            f"{why}; declare a renamed method with @formerly, and keep its parameters"
        )
    if parameter is None:
        return request
    return replace(request, arguments={**request.arguments, parameter: outcome})
