"""Copies a key's replies to callers on its own node, and the requests to a key in the table.

Callers on other nodes never share an object with the state. Without the copies, the node on which a
key happens to run would decide whether a caller's later edit changes the state.
"""

from typing import Any

from msgspec.structs import replace

from otpy._behaviours._methods import MethodCall
from otpy._distribution.codec._copying import copied, is_named_instance
from otpy._distribution.codec.format import PLAIN
from otpy._runtime.process_state import Call, Process
from otpy.horde._routing.repeats import ONCE_ONLY
from otpy.terms.values import type_of


def copy_of_request(cls: type, request: Any) -> Any:
    """Copy a request. If one argument cannot be copied, the others still are."""
    if type(request) is not MethodCall:
        return copied(request, cls.__module__)
    # A request with an id is wrapped, and only the inner request is mutable.
    if request.name == ONCE_ONLY:
        inner = copy_of_request(cls, request.arguments["request"])
        return replace(request, arguments={**request.arguments, "request": inner})
    if PLAIN.issuperset(map(type_of, request.arguments.values())):
        return replace(request, arguments=request.arguments.copy())
    arguments = copied(request.arguments, cls.__module__)
    if arguments is request.arguments:
        arguments = {name: copied(one, cls.__module__) for name, one in arguments.items()}
    return replace(request, arguments=arguments)


def copy_plain_call(proc: Process, cls: type, call: Call) -> None:
    """Copy a local call to the key's pid, unless the key itself has started the caller."""
    caller = proc.node.procs.get(call.from_.pid)
    if caller is not None and proc.pid not in (*caller.callers, *caller.ancestors):
        call.request = copy_of_request(cls, call.request)


def copy_of_reply(cls: type, value: Any, state: Any) -> Any:
    is_constant = value is not state and is_named_instance(value, cls.__module__)
    return value if is_constant else copied(value, cls.__module__)
