"""Proxies of an actor that may not exist yet, or may be replaced.

Pykka's proxy inspects the actor to learn which attributes are methods, which are traversable and
which are values. It does that when it is made, and again whenever it meets an unknown name.
"""

from collections.abc import Generator
from functools import reduce
from types import FunctionType, MethodType
from typing import Any, cast

import pykka
from pykka.messages import ProxyGetAttr, ProxySetAttr

from otpy._runtime.actor_refs._futures import AwaitableFuture

# Relies on internals of Pykka: a proxy keeps its actor in ``_actor``, and inspects it with ``dir``,
# ``__class__`` and ``__dict__``. If that changes, proxies from names find no attributes. Check with
# tests/pykka_/test_contract.py and tests/pykka_/test_restarts.py.


class ActorView:
    """What a proxy inspects in place of the actor: the latest actor of a ``FollowingRef``.

    Until there is one, the view shows only the methods and properties of the class, because
    ``__init__`` may replace any other attribute of the class.
    """

    __slots__ = ("_first", "_ref", "_shown")

    def __init__(self, ref: Any) -> None:
        self._ref, self._shown = ref, ref.find_actor()
        self._first = ref if self._shown is None else self._shown  # for a hash that never changes

    def __dir__(self) -> list[str]:
        """Begin an inspection. Only this moves the view on, so an inspection sees one actor."""
        if (actor := self._ref.find_actor()) is not None:
            self._shown = actor
        if self._shown is not None:
            return dir(self._shown)
        cls, fixed = self._ref.actor_class, (FunctionType, MethodType, property)
        return [name for name in dir(cls) if isinstance(getattr(cls, name, None), fixed)]

    @property  # type: ignore[misc]
    def __class__(self) -> Any:  # pyright: ignore[reportIncompatibleMethodOverride]
        return self._ref.actor_class if self._shown is None else self._shown.__class__

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        shown: object = self._shown
        return {} if shown is None else vars(shown)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__class__ if self._shown is None else self._shown, name)

    def __eq__(self, other: object) -> bool:
        return bool(self._first == (other._first if type(other) is ActorView else other))

    def __hash__(self) -> int:
        return hash(self._first)

    def __str__(self) -> str:
        return str(self._ref if self._shown is None else self._shown)


class FollowingProxy(pykka.ActorProxy[Any]):
    """A proxy that accepts any public name until it has seen the actor."""

    def __getattr__(self, name: str) -> Any:
        try:
            return super().__getattr__(name)
        except AttributeError:
            if self._actor._shown is not None or _is_probe(name):
                raise
        return EarlyAttribute(self, (name,))


def _is_probe(name: str) -> bool:
    """Return whether Python or Pykka asks for a name only to learn what an object is."""
    return name.startswith("_") or name == "pykka_traversable"


class EarlyAttribute:
    """An attribute that ``__init__`` may yet make a value, a method or a traversable object.

    The way in which it is used says which. Only names that a future has are ambiguous, such as
    ``get`` and ``filter``, because a traversable object may have them too.
    """

    __slots__ = ("_path", "_proxy", "_value")

    def __init__(self, proxy: FollowingProxy, path: tuple[str, ...]) -> None:
        self._proxy, self._path = proxy, path
        # The read is sent at once, as Pykka does, so that it keeps its place among the messages.
        read = proxy.actor_ref.ask(ProxyGetAttr(path), block=False)
        self._value = cast(AwaitableFuture, read)

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        method = pykka.CallableProxy(actor_ref=self._proxy.actor_ref, attr_path=self._path)
        return method(*args, **kwargs)

    def __await__(self) -> Generator[Any, None, Any]:
        return self._value.__await__()

    def get(self, *args: Any, **kwargs: Any) -> Any:
        """Return the value, or call the method ``get`` of a traversable object."""
        return self._decided(kwargs.get("timeout")).get(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        if _is_probe(name):
            raise AttributeError(name)
        if name == "actor_ref":
            return self._proxy.actor_ref
        if self._is_known() or name == "defer" or hasattr(pykka.Future, name):
            return getattr(self._decided(None), name)
        return EarlyAttribute(self._proxy, (*self._path, name))

    def __setattr__(self, name: str, value: Any) -> None:
        if name in self.__slots__:
            object.__setattr__(self, name, value)
        else:
            self._proxy.actor_ref.ask(ProxySetAttr((*self._path, name), value))

    def _is_known(self) -> bool:
        view = self._proxy._actor
        return view._shown is not None or view._ref.find_actor() is not None

    def _decided(self, timeout: float | None) -> Any:
        """Wait for ``__init__``, and return what Pykka's proxy has for this attribute.

        Raises ``ActorDeadError`` if the actor has ended, because then the proxy cannot tell.
        """
        if not self._is_known():
            if not self._value.wait(timeout):
                raise pykka.Timeout(f"{timeout} seconds")
            if not self._is_known():
                raise pykka.ActorDeadError(f"{self._proxy.actor_ref} stopped before it answered")
        try:
            found: Any = reduce(getattr, self._path, self._proxy)
        except AttributeError:
            return self._value
        return self._value if isinstance(found, pykka.Future) else found
