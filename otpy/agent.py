"""Agent: a process that keeps a state and runs functions on it.

The names and guarantees are those of Elixir's ``Agent``. Where Elixir takes a function, or module,
function and arguments, these functions take ``fn, *args``. The agent's process calls
``fn(state, *args)``, at the start ``fn(*args)``, one function after the other. If ``fn`` raises,
the agent ends and the caller gets ``CallExit``. Functions that wait raise ``WouldBlockLoop`` in a
coroutine; use ``await aio.agent.get(...)`` there.
"""

import inspect
from collections.abc import Callable
from typing import Any, ClassVar, Unpack

from otpy import gen_server
from otpy._behaviours._callback_module import (
    FunctionClass,
    ProcessOptions,
    checked_stall_limit,
    name_of,
)
from otpy._behaviours._internal_server import refuse
from otpy._behaviours._published import PublishedFunctions
from otpy._behaviours.child_spec import ChildSpec, of_class
from otpy._behaviours.results import NoReply, Ok, Reply, Stop
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_flag, check_function
from otpy._runtime.limits import Overflow
from otpy._runtime.logger import logger
from otpy._runtime.reports import function_name
from otpy.gen_server import GenServer
from otpy.process import Dest
from otpy.terms.atom import Atom
from otpy.terms.errors import BadArgument
from otpy.terms.names import Global, Via
from otpy.terms.pid import Pid
from otpy.terms.reasons import NORMAL
from otpy.terms.texts import shown, shown_result
from otpy.terms.values import CalledBack, Seconds, is_tuple

LOG = logger("otpy.gen_server")
Name = str | type | Global | Via | None


class Agent(FunctionClass):
    """The base class of agents, which are processes that only hold a state.

    In a list of children, ``(Agent, fn)`` is an agent whose first state is ``fn()``. In a subclass,
    ``first(arg)`` runs in the agent, and returns its first state. A subclass takes the options
    ``restart``, ``shutdown``, ``id``, ``green``, ``name``, ``hide_state`` and ``stall_limit`` of
    ``GenServer``, and is "permanent" by default. In Elixir, this is ``use Agent``.
    """

    _otpy_takes_name = True
    _otpy_own_options = ("stall_limit",)
    _otpy_stall_limit: ClassVar[float | None] = None

    def __init_subclass__(
        cls, *, stall_limit: Seconds | None = None, **options: Unpack[ProcessOptions]
    ) -> None:
        super().__init_subclass__(**options)
        if stall_limit is not None:
            cls._otpy_stall_limit = checked_stall_limit(cls, stall_limit)

    @classmethod
    def first(cls, arg: Any, /) -> Any:
        """Return the first state; it is ``arg`` unless overridden."""
        return arg

    @classmethod
    def start_link(cls, arg: Any, /) -> Pid:
        """Start the agent, linked to the caller."""
        if cls is Agent:
            return start_link(arg)
        current_for_blocking("agent.start_link")
        module, planned = _plan("start_link", cls.first, (arg,), cls.green)
        if cls._otpy_hides_state:
            module = _HidingGreenAgentServer if cls.green else _HidingAgentServer
        planned = (*planned, cls._otpy_stall_limit)
        max_queue, overflow = cls._otpy_limit or (None, None)
        return gen_server.start_link(
            module, planned, name=name_of(cls, arg), max_queue=max_queue, overflow=overflow
        )

    @classmethod
    def child_spec(cls, arg: Any, /) -> ChildSpec:
        """Return the child specification for a supervisor."""
        if cls is Agent:
            check_function("Agent.child_spec", arg)
        # With ``election=`` the start, which checks this too, may come much later.
        request("start_link", arg if cls is Agent else cls.first, ())
        return of_class(cls, arg)


class AgentServer(GenServer[Any]):
    began: str | None = None
    _otpy_runs_user_code = True

    def _otpy_initial_call(self) -> str:
        return self.began or super()._otpy_initial_call()

    def _otpy_callback_class(self) -> type:
        return Agent

    def init(self, arg: tuple[Any, ...]) -> Any:
        fn, args, *of_class = arg
        if of_class:
            (self._otpy_stall_limit,) = of_class
            current().node.stalls.expect(self._otpy_stall_limit)
        self.began = function_name(fn)
        return Ok(fn(*args))

    def handle_call(self, request: Any, from_: Any, state: Any) -> Any:
        match request:
            case (str("get"), fn, args):
                return Reply(fn(state, *args))
            case (str("update"), fn, args):
                return Reply(None, fn(state, *args))
            case (str("get_and_update"), fn, args):
                result = fn(state, *args)
                if is_tuple(result) and len(result) == 2:
                    return Reply(*result)
                hidden = shown_result(result) if self._otpy_hides_state else result
                return Stop(("bad_return_value", hidden))
            case (str("get" | "update" | "get_and_update") as how, asked):
                return self._of_elixir(how, asked, from_, state)
            case _:
                return super().handle_call(request, from_, state)

    def _of_elixir(self, how: str, asked: Any, from_: Any, state: Any) -> Any:
        """Run a function that Elixir names, or refuse it: the agent goes on."""
        found = current().node.own(PublishedFunctions).find(asked)
        if isinstance(found, str):
            return refuse(from_, (Atom("badarg"), found))
        fn, args = found
        result = self.handle_call((how, fn, args), from_, state)
        return Reply(Atom("ok"), result.state) if how == "update" else result

    def handle_cast(self, request: Any, state: Any) -> Any:
        match request:
            case (str("cast"), fn, args):
                return NoReply(fn(state, *args))
            case (str("cast"), asked):
                found = current().node.own(PublishedFunctions).find(asked)
                if isinstance(found, str):
                    LOG.error("%r dropped a cast: %s", current().pid, found)
                    return NoReply()
                return NoReply(found[0](state, *found[1]))
            case _:
                return super().handle_cast(request, state)


class _HidingAgentServer(AgentServer, hide_state=True):
    """An agent whose state reports do not show."""


class _HidingGreenAgentServer(_HidingAgentServer, green=True):
    """The same on the user scheduler."""


class GreenAgentServer(AgentServer, green=True):
    """The process behind a green agent, on the user scheduler."""


def request(what: str, fn: Callable[..., Any], args: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return the request to an agent. Raises ``BadArgument`` unless the agent can call ``fn``."""
    check_function(f"agent.{what}", fn)
    if inspect.iscoroutinefunction(fn):
        raise BadArgument(
            f"agent.{what}({shown(fn)}): an agent calls its functions and awaits none; expected "
            "a plain function (an async one can run in an async GenServer)"
        )
    return (what, fn, args)


def _plan(
    how: str, fn: Callable[..., Any], args: tuple[Any, ...], green: bool
) -> tuple[type[GenServer[Any]], Any]:
    """Return the server class behind an agent, and the argument to start it with."""
    request(how, fn, args)
    check_flag("green", green)
    return GreenAgentServer if green else AgentServer, (fn, args)


def start_link(
    fn: CalledBack[Callable[..., Any]],
    *args: Any,
    name: Name = None,
    timeout: Seconds | None = None,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start an agent whose first state is ``fn(*args)``, linked to the caller.

    With ``green=True`` it runs as a green process, and otherwise on a thread of its own. The other
    options are as in ``gen_server.start_link``. Raises ``AlreadyStarted``, or ``StartError`` with
    what ``fn`` raised.
    """
    current_for_blocking("agent.start_link")
    module, arg = _plan("start_link", fn, args, green)
    return gen_server.start_link(
        module, arg, name=name, timeout=timeout, max_queue=max_queue, overflow=overflow
    )


def start(
    fn: CalledBack[Callable[..., Any]],
    *args: Any,
    name: Name = None,
    timeout: Seconds | None = None,
    green: bool = False,
    max_queue: int | None = None,
    overflow: Overflow | None = None,
) -> Pid:
    """Start an agent as ``start_link`` does, without a link."""
    current_for_blocking("agent.start")
    module, arg = _plan("start", fn, args, green)
    return gen_server.start(
        module, arg, name=name, timeout=timeout, max_queue=max_queue, overflow=overflow
    )


def get[T](
    agent: Dest, fn: CalledBack[Callable[..., T]], *args: Any, timeout: Seconds | None = 5.0
) -> T:
    """Return ``fn(state, *args)``.

    ``timeout`` is in seconds, None forever. Raises ``CallTimeout`` (the agent goes on), or
    ``CallExit`` with "noproc" or the agent's exit reason, such as an exception of ``fn``.
    """
    current_for_blocking("agent.get")
    result: T = gen_server.call(agent, request("get", fn, args), timeout)
    return result


def update(
    agent: Dest, fn: CalledBack[Callable[..., Any]], *args: Any, timeout: Seconds | None = 5.0
) -> None:
    """Set the state to ``fn(state, *args)``. Raises as ``get``."""
    current_for_blocking("agent.update")
    gen_server.call(agent, request("update", fn, args), timeout)


def get_and_update[T](
    agent: Dest,
    fn: CalledBack[Callable[..., tuple[T, Any]]],
    *args: Any,
    timeout: Seconds | None = 5.0,
) -> T:
    """Call ``fn(state, *args)``, which returns ``(result, new state)``, and return the result.

    Raises as ``get``. Any other value ends the agent with ``("bad_return_value", value)``.
    """
    current_for_blocking("agent.get_and_update")
    result: T = gen_server.call(agent, request("get_and_update", fn, args), timeout)
    return result


def cast(agent: Dest, fn: CalledBack[Callable[..., Any]], *args: Any) -> None:
    """Update the state without waiting; a missing agent is not an error."""
    gen_server.cast(agent, request("cast", fn, args))


def stop(agent: Dest, reason: Any = NORMAL, timeout: Seconds | None = None) -> None:
    """End an agent and wait for its end. Raises as ``gen_server.stop``."""
    current_for_blocking("agent.stop")
    gen_server.stop(agent, reason, timeout)


def child_spec(arg: Callable[[], Any]) -> ChildSpec:
    """Return the child specification that ``(Agent, fn)`` stands for."""
    return Agent.child_spec(arg)


__all__ = [
    "Agent",
    "cast",
    "child_spec",
    "get",
    "get_and_update",
    "start",
    "start_link",
    "stop",
    "update",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
