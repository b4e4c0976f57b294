"""Functions of Python that BEAM nodes may call with ``:erpc`` and ``:rpc``.

``:erpc`` requests a process that runs ``erpc:execute_call``, and that ends with the outcome as its
exit reason. Here that process runs the function which this node has published under the name.
"""

import inspect
from collections.abc import Callable, Mapping
from typing import Any, Final, NoReturn

from otpy._runtime.marks import expects_exit
from otpy._runtime.reports import reason_of
from otpy.beam._machines.link import Start
from otpy.beam._machines.reasons import Outcome, reason_out
from otpy.terms.atom import Atom, function_name
from otpy.terms.errors import BadArgument, CallExit, ProcessExit, RemoteError
from otpy.terms.reasons import Crash
from otpy.terms.texts import shown
from otpy.terms.values import is_mapping

CALL: Final = ("erpc", "execute_call", 4)  # it takes a reference, module, function and arguments
CAST: Final = ("erpc", "execute_cast", 3)  # it takes a module, function and arguments
RETURN, EXIT, ERROR = Atom("return"), Atom("exit"), Atom("error")


class Published:
    """The functions that a node has published. Raises ``BadArgument`` for what is no function."""

    def __init__(self, functions: Mapping[str, Callable[..., Any]]) -> None:
        given: object = functions
        if not is_mapping(given):
            raise BadArgument(f"functions={shown(given)}; expected a dict of functions by name")
        self.by_name: dict[tuple[Any, Any], Callable[..., Any]] = {}
        for text, function in given.items():
            name = function_name(text) if isinstance(text, str) else None
            if name is None or not callable(function):
                raise BadArgument(
                    f"functions={{{shown(text)}: {shown(function)}}}; expected a function under a "
                    "name like 'Shop.price' or ':shop.price'"
                )
            self.by_name[name] = function

    def __call__(self, entry: Any, args: Any) -> Start | None:
        """Return what a requested process would run, or None if that is not allowed."""
        match args:
            case [ref, module, name, [*given]] if entry == CALL:
                pass
            case [module, name, [*given]] if entry == CAST:
                ref = None
            case _:
                return None
        function = self.by_name.get((module, name))
        if function is None:
            return None
        if inspect.iscoroutinefunction(function):
            return run_later, (ref, function, given), "async"
        return run, (ref, function, given), "thread"


@expects_exit
def run(ref: Any, function: Callable[..., Any], args: list[Any]) -> NoReturn:
    try:
        value = function(*args)
    except BaseException as error:  # noqa: BLE001 - the caller gets any exception
        failed(ref, error)
    raise ProcessExit(Outcome((ref, RETURN, value)))


async def run_later(ref: Any, function: Callable[..., Any], args: list[Any]) -> NoReturn:
    try:
        value = await function(*args)
    except BaseException as error:  # noqa: BLE001 - the caller gets any exception
        failed(ref, error)
    raise ProcessExit(Outcome((ref, RETURN, value)))


def failed(ref: Any, error: BaseException) -> NoReturn:
    if isinstance(error, (ProcessExit, CallExit, RemoteError)):
        raise ProcessExit(Outcome((ref, EXIT, reason_out(reason_of(error))))) from None
    trace = error.__traceback__
    error.__traceback__ = trace.tb_next if trace is not None else None
    exception, stacktrace = reason_out(Crash.of(error))
    raise ProcessExit(Outcome((ref, ERROR, exception, stacktrace))) from None
