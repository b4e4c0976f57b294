"""The layers of an ASGI application: middlewares, each of which refers to the next."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import pairwise
from types import FunctionType, MemberDescriptorType, MethodType
from typing import Any

MAX_LAYERS = 200  # callables that a search visits


class InnerLayer:
    """A layer that ``outer`` leads to, and the place where a middleware can go in front of it."""

    def __init__(self, outer: object, name: str, layer: object) -> None:
        self.layer = layer
        self._name = name  # the attribute in which a layer has the next one
        pairs = pairwise(_chain(outer, name))
        self._before = next((before for before, one in pairs if one is layer), None)

    def replace(self, value: object) -> bool:
        """Put a value that leads to the layer into its place; return False if that is unsafe."""
        chain = {id(one) for one in _chain(value, self._name)}
        if self._before is None or id(self._before) in chain or id(self.layer) not in chain:
            return False
        try:
            setattr(self._before, self._name, value)
        except AttributeError:
            return False
        return True


def is_inner_layer(value: object, outer: object) -> bool:
    """Return whether a layer refers to ``value``, directly or through further layers."""
    layers = [outer]
    for layer in layers:  # breadth first: the loop appends to this list
        for inner in filter(is_layer, _parts(layer)):
            if inner is value:
                return True
            if len(layers) < MAX_LAYERS and not any(inner is one for one in layers):
                layers.append(inner)
    return False


def is_layer(value: object) -> bool:
    return callable(value) and not isinstance(value, type)


def is_same_layer(one: object, other: object) -> bool:
    """Return whether two layers are the same, although each read of a method makes a new object."""
    return one is other or (isinstance(one, MethodType) and one == other)


def _chain(layer: object, name: str) -> list[object]:
    """Return a layer and those that follow it in the attribute ``name``."""
    layers = [layer]
    while len(layers) < MAX_LAYERS and (layer := getattr(layer, name, None)) is not None:
        layers.append(layer)
    return layers


def _parts(layer: object) -> Iterator[Any]:
    """Yield the attributes of an object, and the values that a function has captured."""
    yield from list(getattr(layer, "__dict__", {}).values())
    for cls in type(layer).__mro__:
        for slot in vars(cls).values() if "__slots__" in vars(cls) else ():
            if isinstance(slot, MemberDescriptorType):
                with suppress(AttributeError):  # the slot has no value yet
                    yield slot.__get__(layer)
    if isinstance(layer, partial):
        yield from (layer.func, *layer.args, *layer.keywords.values())
    elif isinstance(layer, MethodType) and getattr(layer, "__name__", None) == "__call__":
        yield from _parts(layer.__self__)  # the object of another method is the whole application
    elif isinstance(layer, FunctionType):
        for cell in layer.__closure__ or ():
            with suppress(ValueError):  # the variable has no value yet
                yield cell.cell_contents
