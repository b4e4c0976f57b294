"""The context that goes along to a child: the trace of each request, and a task's variables."""

import decimal
import sys
from collections.abc import Callable
from contextvars import Context, ContextVar, copy_context
from functools import cache, lru_cache, partial
from typing import Any

from otpy._runtime._mistakes import warning_named
from otpy._runtime.logger import logger
from otpy.peer._pickling import Made, imported, or_else
from otpy.peer._wire import or_text
from otpy.terms.values import type_of

# Relies on internals of structlog: the prefix of its context variables. If the prefix changes,
# isolated code may also get these as ordinary variables. Check with tests/peer/test_context.py.

LOG = logger("otpy.peer")


def trace() -> dict[str, str]:
    """Return the present context of OpenTelemetry as headers; none outside of a trace."""
    headers: dict[str, str] = {}
    if getattr(sys.modules.get("opentelemetry.context"), "get_current", bool)():
        _propagator().inject(headers)
    return headers


def in_trace(headers: dict[str, str], function: Callable[..., Any], *args: Any) -> Any:
    from opentelemetry.context import attach, detach, get_current

    token = attach(_propagator().extract(headers, get_current()))
    try:
        return function(*args)
    finally:
        detach(token)


@cache
def _propagator() -> Any:
    from opentelemetry.baggage.propagation import W3CBaggagePropagator
    from opentelemetry.propagators.composite import CompositePropagator
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    return CompositePropagator([TraceContextTextMapPropagator(), W3CBaggagePropagator()])


def variables(context: Context | None) -> list[Any]:
    """Return the named variables of a context, or of the present one, for ``with_variables``."""
    context = copy_context() if context is None else context
    found: list[Any] = []
    for variable, value in context.items():
        if type(value) is decimal.Context and value is context.copy().run(decimal.getcontext):
            found.append((decimal.setcontext, value))
        elif not variable.name.startswith(("otpy_", "structlog_")) and (place := _place(variable)):
            # A child does not import a whole library only for the sake of its variables.
            file = str(getattr(sys.modules.get(place[0]), "__file__", ""))
            own = "-packages/" not in file and place[0] not in sys.stdlib_module_names
            pair = Made(imported, place[0], f"{place[1]}.set"), value
            found.append(or_else(pair, variable.name, imported) if own else or_else(pair, None))
            if type(found[-1]) is str:
                _warn(found.pop())
    structlog: Any = sys.modules.get("structlog.contextvars")  # it makes its variables on demand
    if hasattr(structlog, "get_contextvars"):
        for key, value in context.copy().run(structlog.get_contextvars).items():
            bind = partial(structlog.bind_contextvars, **{key: or_text(value)})
            found.append(or_else((bind,), None))
    return found


def with_variables(sent: list[Any], function: Callable[..., Any], *args: Any) -> Any:
    context = copy_context()
    for one in filter(None, sent):
        if type(one) is str:
            _warn(one)
        else:
            context.run(*one)
    return context.run(function, *args)


@cache
def _warn(name: str) -> None:
    LOG.warning(
        "the context variable %r cannot be copied, so an isolated task lacks it",
        name,
        extra=warning_named("uncopied_context_variable"),
    )


@lru_cache(maxsize=1024)
def _place(variable: ContextVar[Any]) -> tuple[str, str] | None:
    """Return the first module that has a variable, itself or in a class, and the name there."""
    for module, holder in sorted(sys.modules.copy().items(), key=lambda one: "main__" in one[0]):
        for name, value in dict[str, Any](getattr(holder, "__dict__", {})).items():
            members: Any = [*value.__dict__.items()] if issubclass(type_of(value), type) else ()
            for key, member in (("", value), *members):
                if member is variable:
                    return module, f"{name}.{key}".rstrip(".")
    LOG.info("no module has the context variable %r, so it is not copied", variable.name)
    return None
