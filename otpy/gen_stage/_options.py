"""The checks of a subscription's options."""

from collections.abc import Mapping
from difflib import get_close_matches
from typing import Any, get_args

from otpy.gen_stage._machine import NO_LIMIT
from otpy.gen_stage._messages import CancelPolicy, Options
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import in_seconds, is_list, is_mapping, is_seconds, is_tuple, is_whole

LIKENESS = 0.75  # from 0 to 1: an unknown option that is so like a known one is a typing error


def subscriptions(given: object) -> list[tuple[Any, Options]]:
    """Return producers with their checked options. Raises ``BadArgument``."""
    if not (is_list(given) or is_tuple(given)):
        raise BadArgument(f"subscribe_to={shown(given)}; expected a list of producers")
    found: list[tuple[Any, Options]] = []
    for item in given:
        if is_tuple(item) and len(item) == 2 and isinstance(item[1], (Mapping, Options)):
            found.append((item[0], checked_options(item[1])))
        else:
            found.append((item, Options()))
    return found


def checked_options(given: Any) -> Options:
    if isinstance(given, Options):
        return given
    options = {key: value for key, value in given.items() if key in Options.__struct_fields__}
    options["extra"] = _extra(given)
    most = options.setdefault("max_demand", 1000)
    if not is_whole(most, 1):
        raise BadArgument(f"max_demand={shown(most)}; expected an int of at least 1")
    if options.get("min_demand") is None:
        options["min_demand"] = most // 2
    if not is_whole(options["min_demand"], 0) or options["min_demand"] >= most:
        raise BadArgument(
            f"min_demand={shown(options['min_demand'])}; expected an int from 0 to {most - 1}, "
            "less than max_demand"
        )
    if options.get("cancel", "permanent") not in get_args(CancelPolicy):
        raise BadArgument(
            f"cancel={shown(options['cancel'])}; expected one of "
            f"{', '.join(get_args(CancelPolicy))}"
        )
    deliveries = options.get("max_deliveries")
    if not (deliveries is None or is_whole(deliveries, 1) or deliveries == NO_LIMIT):
        raise BadArgument(
            f"max_deliveries={shown(deliveries)}; expected an int of at least 1, infinity or None"
        )
    for name in ("batch", "rate"):
        options[name] = _checked_pair(name, options.get(name))
    batch, rate = options.get("batch"), options.get("rate")
    if batch is not None and (batch[0] > most or (rate is not None and batch[0] > rate[0])):
        raise BadArgument(f"batch={batch}; more events than max_demand or the rate allow")
    if not (options.get("selector") is None or callable(options["selector"])):
        raise BadArgument(f"selector={shown(options['selector'])}; expected a function, or None")
    return Options(**options)


def _extra(given: Mapping[Any, Any]) -> dict[str, Any]:
    """Return the options that are the user's own; refuse what looks like a misspelt one."""
    extra = given.get("extra", {})
    if not is_mapping(extra):
        raise BadArgument(f"extra={shown(extra)}; expected a dict")
    known = Options.__struct_fields__
    own = {key: value for key, value in given.items() if key not in known}
    for key in own:
        if not isinstance(key, str) or get_close_matches(key, known, 1, LIKENESS):
            raise BadArgument(
                f"unknown option {shown(key)}; expected one of {', '.join(known)}. Put an option "
                "of your own with a similar name into extra={...}"
            )
    return {**extra, **own}


def _checked_pair(name: str, pair: Any) -> tuple[int, float] | None:
    if pair is None:
        return None
    if is_tuple(pair) and len(pair) == 2:
        events, seconds = map(in_seconds, pair)
        if is_whole(events, 1) and is_seconds(seconds) and seconds > 0:
            return events, seconds
    raise BadArgument(f"{name}={shown(pair)}; expected (events, seconds), both above 0")
