"""Requests for callbacks whose annotation names a class with ``@tagged`` or ``@struct``.

Such a callback gets an object of that class, although an Elixir process has sent a tuple.
"""

import inspect
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from otpy._behaviours._server_loop import ADAPTERS, Loop
from otpy._behaviours.results import NoReply
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.signatures import annotations
from otpy.beam._machines.classes import TypeMismatch, fit, names_form
from otpy.terms.atom import Atom

LOG = logger("otpy.gen_server")
BADARG: Final = Atom("badarg")
_WANTED: Final = "__beam_request__"  # the attribute of a function that has its annotation
_WANTS_ANY: Final = "__beam_requests__"  # the attribute of a class


def adapt(loop: Loop, server: Any) -> None:
    """Let a server's loop convert the requests for which its callbacks have such annotations."""
    if wants_any(server.__class__):
        loop.handle_call = typed_call(server.handle_call, loop.refuse_request)
        loop.handle_cast = typed_cast(server.handle_cast)
        wanted = wanted_by(server.handle_info)
        loop.fitted = None if wanted is None else partial(fitted, wanted=wanted)


ADAPTERS.append(adapt)


def wants_any(kind: type[Any]) -> bool:
    """Return whether a callback of a server's class has such an annotation."""
    known: bool | None = vars(kind).get(_WANTS_ANY)
    if known is None:
        callbacks = (kind.handle_call, kind.handle_cast, kind.handle_info)
        known = any(wanted_by(callback) is not None for callback in callbacks)
        setattr(kind, _WANTS_ANY, known)
    return known


def wanted_by(callback: Callable[..., Any]) -> Any:
    """Return the annotation of a callback's request if requests must fit it, else None."""
    function: Any = getattr(callback, "__func__", callback)
    known: Any = getattr(function, "__dict__", None)
    if known is None:  # no function of Python
        return None
    if _WANTED not in known:
        known[_WANTED] = _annotation(function)
    return known[_WANTED]


def _annotation(function: Any) -> Any:
    """Return the annotation of the first argument after ``self`` if it names such a class."""
    try:
        function = inspect.unwrap(function)
        found = annotations(function).get(function.__code__.co_varnames[1])
        if isinstance(found, str):
            found = eval(found, function.__globals__)
        return found if names_form(found) else None
    except Exception:  # noqa: BLE001 - an annotation may be any expression
        return None


def typed_call(
    callback: Callable[..., Any], refuse: Callable[[Any, Any], None]
) -> Callable[..., Any]:
    """Return ``handle_call`` for requests of the annotated types.

    The others are answered with ``refuse(from_, reason)``.
    """
    wanted = wanted_by(callback)
    if wanted is None:
        return callback

    def handle_call(request: Any, from_: Any, state: Any) -> Any:
        try:
            request = fit(request, wanted)
        except TypeMismatch as misfit:
            refuse(from_, (BADARG, str(misfit)))
            return NoReply()
        return callback(request, from_, state)

    return handle_call


def typed_cast(callback: Callable[..., Any]) -> Callable[..., Any]:
    """Return ``handle_cast`` for requests of the annotated types; others are dropped."""
    wanted = wanted_by(callback)
    if wanted is None:
        return callback

    def handle_cast(request: Any, state: Any) -> Any:
        try:
            request = fit(request, wanted)
        except TypeMismatch as misfit:
            name = type(getattr(callback, "__self__", None)).__qualname__
            LOG.error("%s %r dropped a cast: %s", name, current().pid, misfit)
            return NoReply()
        return callback(request, state)

    return handle_cast


def fitted(message: Any, wanted: Any) -> Any:
    """Return a message for ``handle_info`` as its annotation wants it.

    Any other message stays as it is, because any process may send anything.
    """
    try:
        return fit(message, wanted)
    except TypeMismatch:
        return message
