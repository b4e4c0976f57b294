"""The caller's side of ``horde.call(..., request_id=)``."""

from collections.abc import Callable
from typing import Any
from uuid import UUID

from otpy._behaviours._methods import MethodCall
from otpy._distribution.codec import common_fingerprint, encode
from otpy.horde._routing.repeats import ID_REUSED, Once, is_refused_kind, repeating
from otpy.horde._storage.store import digest_of
from otpy.terms.errors import (
    BadArgument,
    CallExit,
    NotHandled,
    NotSendable,
    RequestIdReused,
    with_request,
)
from otpy.terms.reasons import is_word
from otpy.terms.texts import shown

Id = str | int | bytes | UUID
Call = Callable[[Any, Any, Any, float | None], Any]  # ``horde.call`` without an id


def call_with_id(
    call: Call, horde: Any, child: Any, request: Any, timeout: float | None, id_: Id
) -> Any:
    """Make a call that the key handles only once, and retry it after transient failures."""
    once = Once(request, _digest(id_), _fingerprint(request)).sent()
    try:
        return repeating(lambda left: call(horde, child, once, left), timeout, nodes=1)
    except CallExit as error:
        if is_word(error.reason, ID_REUSED):
            raise RequestIdReused(
                f"the server of the key {shown(child[1], 200)} has already handled another "
                f"request with request_id={shown(id_, 200)}; a repeat must have the same "
                "arguments, and a new request needs a new id"
            ) from None
        if isinstance(error, NotHandled) and is_refused_kind(error):
            raise BadArgument(
                "request_id= needs a server that is saved before each reply: a horde with store= "
                "and without save_interval, and a class without save_state"
            ) from None
        with_request(error, ("horde", "call", (horde, child, request, timeout)))
        raise


def _digest(id_: object) -> str:
    if not isinstance(id_, Id) or isinstance(id_, bool) or id_ in ("", b""):
        raise BadArgument(
            f"request_id={shown(id_):.80}; expected a str or bytes that are not empty, an int, a "
            "UUID, or None"
        )
    data = id_ if isinstance(id_, bytes) else str(id_).encode(errors="surrogatepass")
    return (digest_of(data) or b"").hex()


def _fingerprint(request: Any) -> bytes:
    value = request
    if type(request) is MethodCall:
        names = sorted(request.arguments)
        value = request.name, *names, *map(request.arguments.get, names)
    try:
        return common_fingerprint(value)[1]
    except NotSendable:
        # Raise an error that locates the bad value in the user's request, not in ``value``.
        encode(request, "a request with an id")
        raise
