"""Copies the state that a durable server's ``init`` returns.

After ``Ok(EMPTY)`` or ``Ok(dict(DEFAULTS))``, all new servers would otherwise change the same
objects, and save each other's data.

But ``init`` may also keep a reference to its state, as in ``self.index = Index(state.items)``.
Changes through that reference would never reach a copy, so such a state is left alone.
"""

import gc
from collections.abc import Container, Iterator
from types import FunctionType, ModuleType
from typing import Any

from otpy.behaviours._loop import BehaviourLoop
from otpy.behaviours.results import UNSET, Ok
from otpy.distribution.codec import PLAIN
from otpy.distribution.codec._copying import copied_template
from otpy.horde._key.given_away import GivenAway, owners_of, variables_of
from otpy.horde._key.state_warnings import attributes_of
from otpy.runtime._mistakes import warn_once
from otpy.runtime.node import Node
from otpy.runtime.process_state import Process
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

MAX_SEARCHED = 200  # objects for each attribute, because a client can lead to the whole program
NOT_SEARCHED = (type, ModuleType, Node, Process, BehaviourLoop)


def own_first_state(node: Node, server: object, given: Ok[Any], away: GivenAway | None) -> Any:
    """Return a copy of the state in ``given``, or that state if the server still refers to it.

    ``away`` is None unless ``init`` has called ``handed_over``.
    """
    # Collect the references first, because a task may change the state and end during the copy.
    kept = _kept_by_init(server, given)
    if away is not None:
        kept += [(name, one) for name, held in away.places().items() for one in held[:MAX_SEARCHED]]
    copy, originals = copied_template(given.state, owners_of(server))
    if not originals or not kept:
        return copy
    constants = set(map(id, variables_of(server)))
    for name, value in kept:
        if not any(id(one) in originals for one in _reachable(value, constants)):
            continue
        # With ``handed_over``, the reference is right in later starts too. It is then a mistake
        # only if the state is shared.
        if away is None or not constants.isdisjoint(originals):
            warn_once(
                node,
                f"{class_name(type(server))}.init keeps its state, or a part of it, in {name}. So "
                "the state is not copied, and new servers share whatever init has not created "
                f"itself. Changes through {name} can also be lost after a restart. Use only the "
                "state parameter of each callback",
            )
        return given.state
    return copy


def _kept_by_init(server: object, given: Ok[Any]) -> list[tuple[str, Any]]:
    """Return the objects that later callbacks get beside the state, with their names."""
    kept = {f"self.{name}": value for name, value in attributes_of(server).items()}
    if given.continue_ is not UNSET:
        kept["continue_"] = given.continue_
    return [(name, value) for name, value in kept.items() if type_of(value) not in PLAIN]


def _reachable(value: object, constants: Container[int]) -> Iterator[object]:
    """Yield a value and the objects nearest to it, without running any of their code.

    The search does not enter constants, because ``self.defaults = DEFAULTS`` is no reference to the
    server's own state.
    """
    found = [value]
    seen = {id(value)}
    for one in found:  # the list grows meanwhile
        yield one
        if len(found) >= MAX_SEARCHED or id(one) in constants:
            continue
        for part in _parts(one)[:MAX_SEARCHED]:
            if type_of(part) not in PLAIN and id(part) not in seen:
                seen.add(id(part))
                found.append(part)


def _parts(value: Any) -> list[Any]:
    if type_of(value) is FunctionType:  # leave out its globals
        return [value.__closure__, value.__defaults__, value.__kwdefaults__]
    return [] if issubclass(type_of(value), NOT_SEARCHED) else gc.get_referents(value)
