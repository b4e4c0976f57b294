"""The rights of a visitor: none, to read, or to take some actions as well."""

from collections.abc import Awaitable, Callable, Collection, MutableMapping
from inspect import isawaitable
from typing import Any, Literal

from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown

ACTIONS = ("stop", "trace", "log-level", "cron", "tasks")
Scope = MutableMapping[str, Any]
Answer = Literal["none", "read"] | Collection[str]
Access = Callable[[Scope], Answer | Awaitable[Answer]]


def check_actions(what: str, actions: Collection[str]) -> frozenset[str]:
    """Return the actions; raises ``BadArgument`` if there is none of such a name."""
    for action in actions:
        if action not in ACTIONS:
            raise BadArgument(f"{what}: {shown(action)}; expected some of {', '.join(ACTIONS)}")
    return frozenset(actions)


async def allowed(access: Access, scope: Scope) -> frozenset[str] | None:
    """Return the actions that a visitor may take; None for one who may not even read."""
    answer = access(scope)
    if isawaitable(answer):
        answer = await answer
    if answer == "none":
        return None
    if answer == "read":
        return frozenset()
    if isinstance(answer, str) or not isinstance(answer, Collection):
        raise BadArgument(f"access returned {shown(answer)}; expected 'none', 'read' or actions")
    return check_actions("access returned actions", answer)


def visitor(scope: Scope) -> str:
    """Return who asks, for the log of a node: the user's name or the address."""
    user = scope.get("user")
    for name in (user, *(getattr(user, key, None) for key in ("display_name", "username"))):
        if isinstance(name, str) and name:
            return name
    client = scope.get("client")
    return str(client[0]) if client else "unknown"
