"""Copies the state that a durable server's ``init`` returns.

After ``Ok(EMPTY)`` or ``Ok(dict(DEFAULTS))``, all new servers would otherwise change the same
objects, and save each other's data.

But ``init`` may also keep a reference to its state, as in ``self.index = Index(state.items)``. At
the next start the saved state replaces that object, and the reference leads to stale data. So such
a class is refused before it has saved anything.

An ``init`` that calls ``handed_over`` gets the real state at every start, so it may rightly give
that state to anybody, such as a thread or a library. No search could find all those references. Its
state is therefore copied only if it contains a constant, and so is known to be shared. The whole
state is copied then, because its other parts may be shared too, for example with another module.
"""

import gc
from collections.abc import Container, Iterator
from types import FunctionType, ModuleType
from typing import Any

from otpy._behaviours.results import UNSET, Ok
from otpy._distribution.codec._copying import copied_template
from otpy._distribution.codec.format import PLAIN
from otpy._runtime._current import running_task
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process
from otpy.horde._key.constants import Constants, has_identity
from otpy.horde._key.contents import attributes_of
from otpy.terms.plain import class_name
from otpy.terms.values import is_hashable, type_of

MAX_SEARCHED = 200  # objects for each attribute, because a client can lead to the whole program
NOT_SEARCHED = (type, ModuleType, Node, Process)


def check_first_state(server: object, state: object) -> None:
    if state is server:
        raise _stale_reference(server, "self")
    for name, value in attributes_of(server).items():
        if value is state and _is_mutable(state):
            raise _stale_reference(server, f"self.{name}")


def own_first_state(
    constants: Constants, server: object, given: Ok[Any], init_reads_state: bool
) -> Any:
    """Return a copy of the state in ``given``. Raises ``TypeError`` if the server refers to it."""
    if init_reads_state and not constants.find(given.state):
        return given.state
    copy, originals = copied_template(given.state, constants.owners)
    if not originals:
        return copy
    for name, value in _kept_by_init(server, given).items():
        reached = {*map(id, _reachable(value, constants.variables))}
        if value is given.state or not originals.keys().isdisjoint(reached - constants.variables):
            if init_reads_state and not constants.is_constant(value):
                return given.state  # the reference is right, so only the constants are replaced
            raise _stale_reference(server, name)
    return copy


def _stale_reference(server: object, name: str) -> TypeError:
    return TypeError(
        f"{class_name(type(server))}.init keeps its state, or a part of it, in {name}. A copy or "
        f"the saved state replaces that object, so {name} would be out of date, and its changes "
        "would be lost. Return a separate object from init, as in Ok(State()) with a dataclass, "
        "and use only the state parameter of each callback"
    )


def _is_mutable(value: object) -> bool:
    is_plain_object = has_identity(value) and bool(attributes_of(value))
    return not is_hashable(value) or (is_plain_object and not callable(value))


def _kept_by_init(server: object, given: Ok[Any]) -> dict[str, Any]:
    """Return the objects that later callbacks get beside the state, by name."""
    kept = {f"self.{name}": value for name, value in attributes_of(server).items()}
    if given.continue_ is not UNSET:
        kept["continue_"] = given.continue_
    return {name: value for name, value in kept.items() if type_of(value) not in PLAIN}


def _reachable(value: object, constants: Container[int]) -> Iterator[object]:
    """Yield a value and the objects nearest to it, without running any of their code.

    The search does not enter constants, because ``self.defaults = DEFAULTS`` is no reference to the
    server's own state. It also skips the server's own asyncio task, which holds the state, and to
    which objects such as a task group refer.
    """
    found = [value]
    seen = {id(value), id(running_task())}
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
