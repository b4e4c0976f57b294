"""Copies the state that a durable server's ``init`` returns.

After ``Ok(EMPTY)`` or ``Ok(dict(DEFAULTS))``, all new servers would otherwise change the same
objects, and save each other's data.

But ``init`` may also keep a reference to its state, as in ``self.index = Index(state.items)``.
Changes through that reference would never reach a copy, so such a state is left alone.

An ``init`` that calls ``handed_over`` gets the real state at every start, so it may rightly give
that state to anybody, such as a thread or a library. No search could find all those references. Its
state is therefore copied only if it contains a template, and so is known to be shared. The whole
state is copied then, because its other parts may be shared too, for example with another module.
"""

import gc
import sys
from collections.abc import Container, Iterator
from types import FunctionType, ModuleType
from typing import Any

from otpy.behaviours.results import UNSET, Ok
from otpy.distribution.codec import PLAIN
from otpy.distribution.codec._copying import copied_template
from otpy.horde._key.state_warnings import attributes_of, own_classes
from otpy.runtime._current import running_task
from otpy.runtime._mistakes import warn_once
from otpy.runtime.node import Node
from otpy.runtime.process_state import Process
from otpy.terms.plain import class_name
from otpy.terms.values import type_of

MAX_SEARCHED = 200  # objects for each attribute, because a client can lead to the whole program
NOT_SEARCHED = (type, ModuleType, Node, Process)


class Templates(dict[type, dict[int, object]]):
    """For each class of servers, the objects in the variables of its classes and modules, by id."""

    def note(self, server: object) -> None:
        """List them once, before any ``init`` can have put its own state into such a variable."""
        if type(server) not in self:
            variables = _variables(_owners(server))
            found = {id(part): part for one in variables for part in _reachable(one, ())}
            self.setdefault(type(server), found)


def own_first_state(node: Node, server: object, given: Ok[Any], init_reads_state: bool) -> Any:
    """Return a copy of the state in ``given``, or that state if the server still refers to it."""
    owners = _owners(server)
    copy, originals = copied_template(given.state, owners)
    templates = node.own(Templates).get(type(server), {})
    if init_reads_state and not any(one in templates for one in originals):
        return given.state
    if not originals or not (kept := _kept_by_init(server, given)):
        return copy
    constants = set(map(id, _variables(owners)))
    for name, value in kept.items():
        if any(id(one) in originals for one in _reachable(value, constants)):
            warn_once(
                node,
                "uncopied_initial_state",
                f"{class_name(type(server))}.init keeps its state, or a part of it, in {name}. So "
                "the state is not copied, and new servers share whatever init has not created "
                f"itself. Changes through {name} can also be lost after a restart. Use only the "
                "state parameter of each callback",
            )
            return given.state
    return copy


def _owners(server: object) -> list[object]:
    """Return a server's own classes and their modules."""
    classes = own_classes(server)
    return [*classes, *filter(None, (sys.modules.get(one.__module__) for one in classes))]


def _variables(owners: list[object]) -> list[object]:
    return [one for owner in owners for one in vars(owner).copy().values()]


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
