"""The secrets among the arguments of a task, which operators must not see."""

from collections.abc import Iterable
from typing import Any

from otpy._runtime.signatures import signature
from otpy.terms.secrets import SHORTEST_PIECE, is_secret_name


def named_arguments(
    function: Any, args: Iterable[Any], keywords: dict[str, Any]
) -> dict[str, Any] | None:
    """Return the positional arguments by parameter name.

    Return None if the names are uncertain, because a secret under the wrong name would not be
    hidden.
    """
    try:
        found = signature(function)
        found.bind(*args, **keywords)
    except TypeError, ValueError:
        return None
    first = next(iter(found.parameters.values()), None)
    is_forwarding = first is not None and first.kind is first.VAR_POSITIONAL
    # A decorator may insert a positional argument. The saved arguments would then be matched with
    # the wrong parameter names, and a secret could go unrecognized.
    may_shift = hasattr(function, "__wrapped__") and any(map(is_secret_name, found.parameters))
    return None if is_forwarding or may_shift else found.bind_partial(*args).arguments


def secrets_in(function: Any, args: Iterable[Any], keywords: dict[str, Any]) -> list[str]:
    """Return the strings among the arguments that may be secret, which an error might quote."""
    named = named_arguments(function, args, keywords)
    values = [*args] if named is None else []
    values += (x for name, x in (keywords | (named or {})).items() if is_secret_name(name))
    texts = (one for one in values if type(one) is str and len(one) >= SHORTEST_PIECE)
    return sorted(texts, key=len, reverse=True)
