"""otpy's functions in isolated code: each runs in the parent, as the process that calls it.

An isolated process has its record in the parent, like any other: its mailbox, links, monitors and
names. The child has no node. So the child replaces the functions of otpy's public modules by stubs
before it loads code of the user. A stub sends its arguments to the parent, where the process's own
thread calls the real function. The annotation of a parameter says whether its function is lent,
so that it runs in the child (``terms/values.py``).
"""

import importlib
import sys
from collections.abc import Callable, Sequence
from contextvars import copy_context
from functools import cache, partial, wraps
from importlib.machinery import ModuleSpec, PathFinder
from itertools import cycle
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, NoReturn, cast, get_args

import otpy
from otpy._distribution.codec import DecodeError
from otpy._runtime import _default
from otpy._runtime._current import current, current_or_none
from otpy._runtime.delivery import answer_call
from otpy._runtime.mailbox import end_position
from otpy._runtime.process_state import RECEIVE, Call, Cast, System
from otpy._runtime.signal_handlers import is_in_handler
from otpy._runtime.signatures import annotations, signature
from otpy._runtime.threads import ThreadProcess
from otpy.peer._conversation import Conversation, Handler, Lent, Proxy, Result, Side
from otpy.peer._loading import IMPORTING, Unguarded
from otpy.peer._pickling import is_handle
from otpy.peer._wire import NOTHING, Packed, pack
from otpy.terms.errors import BadArgument, NodeError, NotSendable
from otpy.terms.patterns import is_constant
from otpy.terms.signals import CancelCallSignal, From
from otpy.terms.texts import shown
from otpy.terms.values import is_tuple, type_of

if TYPE_CHECKING:
    from otpy.peer._child import Child

FORWARDED = """agent application consumer_supervisor cron dynamic_supervisor election erpc ets
    gen_server gen_stage gen_statem global_ horde horde.dynamic_supervisor horde.registry node
    partition_supervisor peer pg pool presence process pubsub ra registry rpc supervisor sys task
    task_supervisor timer"""
MODULES = {f"otpy.{name}" for name in FORWARDED.split()}
# Functions that need no node, and those that cannot work in a child.
LOCAL = ("child_spec", "enter_loop", "fence", "hms", "hours", "in_database", "init", "minutes",
         "once", "reply_error", "request", "seconds", "task_options", "tc", "try_out")  # fmt: skip
# The functions that a module may call while the child is importing it.
AT_IMPORT = frozenset(("get_env", "fetch_env", "fetch_env_", "get_all_env"))
INTERNAL = {"otpy.gen_server": ("_me",)}  # what the default callbacks need
# The functions whose messages return to the mailbox if their result does not reach the caller.
RECEIVING = frozenset(
    ("await_", "receive", "receive_response", "wait_response", "yield_", "yield_many")
)
_signature = cache(signature)
_module = cache(importlib.import_module)


# In the parent.


def _call(talk: Conversation, value: Packed, module: str, name: str) -> Result:
    side = talk.side
    try:
        args, kwargs = side.open(talk, value)
    except DecodeError as error:
        raise NotSendable("message", str(error)) from None
    if name == "receive" and kwargs.get("where") is not None:
        kwargs["where"] = partial(_matches, kwargs["where"])
    if name in RECEIVING and isinstance(me := current(), ThreadProcess):
        me.undo = talk.undo  # until the request is answered
    result = getattr(_module(module), name)(*args, **kwargs)
    if module == "otpy.process" and name == "send" and not kwargs:
        return (), NOTHING  # it returns the message, which the child has
    if type(result) is tuple:
        return (), pack(tuple(_outward(side, one) for one in result), "result")  # pyright: ignore[reportUnknownVariableType, reportUnknownArgumentType]
    return (), pack(_outward(side, result), "result")


def _matches(where: Callable[[Any], bool], message: Any) -> bool:
    """Ask the child whether it wants a message. It never wants a request to its server."""
    try:
        return not isinstance(message, (Call, Cast, System)) and where(message)
    except NotSendable:
        return False


def _outward(side: Side, value: object) -> Any:
    return side.lend(value, type(value)) if is_handle(type(value)) else value


def fail_call(from_: From, why: str) -> None:
    """Fail a call whose reply cannot be sent or read. Its server continues."""
    me = current()
    answer_call(me, from_, False, ("not_sendable", why))
    me.node.delivery.send_signal(me, CancelCallSignal(from_.pid, from_.server, from_.ref))


def _await_mail(_talk: Conversation, _value: Packed, seen: int, seconds: float) -> Result:
    """Wait until the mailbox has items from position ``seen`` on, and return its end."""
    me = current()
    me.park(RECEIVE, me.node.clock.now() + seconds, seen)
    return (), pack(end_position(me))


HANDLERS: dict[str, Handler] = {"otpy": _call, "await_mail": _await_mail}


# In the child.


def install(child: "Child") -> None:
    """Replace otpy's functions by stubs, also in the modules that are imported later."""
    for name in [name for name in sys.modules if name in MODULES]:  # in the order of their imports
        _replace(child, sys.modules[name])
    for name, value in list(vars(otpy).items()):
        if isinstance(value, FunctionType) and name in otpy.__all__:
            delattr(otpy, name)  # ``otpy.self_pid`` is looked up again
    sys.meta_path.insert(0, _Finder(child))
    _default.default_node = _no_node


def _no_node(*_args: object, **_kwargs: object) -> NoReturn:
    raise NodeError(
        "this part of otpy needs the node, which isolated code does not have; let a process that "
        "is not isolated do it"
    )


def _is_public_in_aio(name: str) -> bool:
    private = ("_functions", "_horde", "_run", "_stream", "_wrap", "_node", "_cluster")
    return f"{name}.".startswith("otpy.aio.") and name.rpartition(".")[2] not in private


class _Finder:
    """Has the functions of a module replaced as soon as it is imported."""

    def __init__(self, child: "Child") -> None:
        self.child = child

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        if name not in MODULES and not _is_public_in_aio(name):
            return None
        spec: Any = PathFinder.find_spec(name, path)
        if spec is None:
            return None
        run = spec.loader.exec_module

        def exec_module(module: ModuleType) -> None:
            run(module)
            if name in MODULES:
                _replace(self.child, module)
            else:
                importlib.import_module("otpy.peer._coroutines").replace_aio(self.child, module)

        spec.loader.exec_module = exec_module
        return cast("ModuleSpec", spec)


def _replace(child: "Child", module: ModuleType) -> None:
    own = _process_functions(child) if module.__name__ == "otpy.process" else {}
    if module.__name__ == "otpy.gen_server":
        own["reply"] = partial(_reply, child, module.reply)
    if module.__name__ == "otpy.horde":  # their iterators cannot leave the parent
        own.update(stored_states=_no_node, watch=_no_node)
    for name in (*module.__all__, *INTERNAL.get(module.__name__, ())):
        original = vars(module).get(name)  # ``getattr`` would import the classes that load lazily
        if isinstance(original, FunctionType) and name not in LOCAL:
            stub = _stub(child, module.__name__, name, original, own.get(name))
            home = sys.modules[original.__module__]
            setattr(module, name, stub)
            if vars(home).get(name) is original:  # a function that the parent sends is found there
                setattr(home, name, stub)


def _stub(
    child: "Child",
    module: str,
    name: str,
    original: Callable[..., Any],
    instead: Callable[..., Any] | None,
) -> Any:
    @wraps(original)
    def stub(*args: Any, **kwargs: Any) -> Any:
        if IMPORTING.active and name not in AT_IMPORT and not is_in_handler(above="_load"):
            raise Unguarded(f"it calls {original.__module__}.{name}")
        if current_or_none() is not None:  # the code has started a node of its own
            return original(*args, **kwargs)
        if instead is not None:
            return instead(*args, **kwargs)
        # After a call with ``*`` or through ``partial``, a signal handler could lose the result.
        return forward(child, module, name, original, args, kwargs)

    vars(stub)["travels_as"] = {stub: original}
    return stub


def forward(
    child: "Child",
    module: str,
    name: str,
    original: Any,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
) -> Any:
    given: Sequence[Any] = args
    if _lending(original):
        given, kwargs = _lend_functions(child, original, args, kwargs)
    given = [_handed_back(one) for one in given]
    named = {key: _handed_back(one) for key, one in kwargs.items()}
    try:
        request = pack((given, named))
    except NotSendable:
        for one in (*given, *named.values()):
            pack(one)  # raises with a path that begins at the argument
        raise
    result = child.ask("otpy", (module, name), request)
    if module == "otpy.process" and name == "send" and not kwargs:
        return args[1]
    return result


def _reply(child: "Child", original: Any, from_: From, value: Any) -> None:
    try:
        forward(child, "otpy.gen_server", "reply", original, (from_, value), {})
    except NotSendable as error:
        forward(child, __name__, "fail_call", fail_call, (from_, str(error)), {})


def _handed_back(value: Any) -> Any:
    return Lent(value.lent.number, "", None) if type(value) is Proxy else value


@cache
def _lending(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the annotations of the parameters that have something to lend."""
    return {name: hint for name, hint in annotations(function).items() if _lends(hint)}


def _lends(hint: Any) -> bool:
    use = getattr(hint, "__metadata__", None)
    return any(map(_lends, get_args(hint))) if use is None else use != ("by name",)


def _lend_functions(
    child: "Child", original: Any, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> tuple[Sequence[Any], dict[str, Any]]:
    if kwargs.get("isolated") or kwargs.get("node"):  # the function runs in a third OS process
        return args, kwargs
    bound = _signature(original).bind(*args, **kwargs)
    arguments = bound.arguments
    last = arguments.pop("args", ())  # the function's own stay here, so they may be anything
    context = copy_context() if original.__module__.startswith("otpy.task") else None

    def run(function: Callable[..., Any], use: str, *first: Any) -> Any:
        call = partial(child.run, function, *first, *last)
        result = call() if context is None else context.copy().run(call)
        return None if use == "called for effect" else result

    def lent(hint: Any, value: Any) -> Any:
        (use,) = getattr(hint, "__metadata__", ("",))
        kind = type_of(value)
        if use == "iterated":
            return child.lend(iter(value), kind)
        if use == "pattern" and is_tuple(value) and not is_constant(value):
            return tuple(lent(hint, part) for part in value)
        if use and callable(value) and not (use == "pattern" and issubclass(kind, type)):
            return child.lend(partial(run, value, use), value)
        if not use and _lends(hint) and issubclass(kind, (list, tuple)):
            parts = map(lent, cycle(get_args(hint)), cast("Any", value))
            return tuple(parts) if is_tuple(value) else list(parts)
        return value

    for name in _lending(original).keys() & arguments.keys():
        arguments[name] = lent(_lending(original)[name], arguments[name])
    arguments.pop("green", None)  # each process whose code runs here has a thread
    return bound.args, bound.kwargs


def _process_functions(child: "Child") -> dict[str, Callable[..., Any]]:
    """Return the functions of ``process`` that work on what the child has."""

    def own(resource: Any, close: Callable[[], Any] | None = None) -> Any:
        close = close or getattr(resource, "close", None)
        if not callable(close):
            raise BadArgument(f"own({shown(resource)}): it has no method close, and none was given")
        child.owned[id(resource)] = lambda _kept=resource: child.run(close)  # type: ignore[misc]
        return resource

    def disown(resource: object) -> None:
        if child.owned.pop(id(resource), None) is None:
            raise BadArgument(f"disown({shown(resource)}): it belongs to nobody")

    def blocking(fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        return fn(*args, **kwargs)

    def await_coroutine(coro: Any) -> Any:
        return child.run(lambda: coro)

    made = (own, disown, blocking, await_coroutine)
    return {"self_pid": child.self_pid, **{one.__name__: one for one in made}}
