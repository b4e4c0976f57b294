"""The options of a cluster's node, on their way from the test to the node's OS process.

The fork server reads the plan of a node, but has none of the test's modules. So the options travel
as bytes, which the node decodes when it has loaded their modules. A discovery strategy is no value
that can be sent, so the node gets its class and its attributes, and makes a copy.
"""

import os
from pathlib import Path
from typing import Any

from otpy._distribution.codec import decode, encode
from otpy._distribution.discovery_thread import check_strategies
from otpy._distribution.strategies import OpenDirectory
from otpy.discovery import Entry, Here, LocalDirectory
from otpy.terms.errors import NotSendable


class OnlyListed(OpenDirectory):
    """The entry of a node in a directory in which the node itself looks for nobody."""

    def found(self) -> list[Entry]:
        return []

    def get(self, name: str) -> Entry | None:
        return None


class Listed:
    """The strategy by which the test and the commands find a node that has its own discovery."""

    def __init__(self, directory: str | Path) -> None:
        self.directory = directory

    def open(self, here: Here) -> OnlyListed:
        return OnlyListed(self.directory, here.entry)


def classes_in(options: dict[str, Any]) -> list[type]:
    """Return the classes whose modules a node needs for ``unpacked``."""
    values = [*options.values(), *(options.get("discovery") or ())]
    return [value.__class__ for value in values]


def packed(options: dict[str, Any]) -> bytes:
    """Encode the options of ``start_node``. Raises ``BadArgument`` and ``NotSendable``."""
    sent = {name: _plain(value) for name, value in options.items()}
    if options.get("discovery") is not None:
        sent["discovery"] = [_parts(one) for one in check_strategies(options["discovery"])]
    return encode(sent, "options")


def _plain(value: Any) -> Any:
    return os.fspath(value) if isinstance(value, Path) else value


def _parts(strategy: Any) -> tuple[Any, dict[str, Any] | None]:
    """Return the strategy itself if it can be sent, else its class and its attributes."""
    if isinstance(strategy, LocalDirectory):
        return LocalDirectory(_plain(strategy.path)), None
    try:
        encode(strategy, "discovery")
    except NotSendable:
        if not hasattr(strategy, "__dict__"):
            raise
        return strategy.__class__, strategy.__dict__
    return strategy, None


def unpacked(data: bytes) -> dict[str, Any]:
    """Return the keywords for ``start_node``."""
    options: dict[str, Any] = decode(data)
    if options.get("discovery") is not None:
        strategies = [_copy(*parts) for parts in options["discovery"]]
        options["discovery"] = [*strategies, Listed(options.pop("directory"))]
    return options


def _copy(strategy: Any, attributes: dict[str, Any] | None) -> Any:
    if attributes is None:
        return strategy
    made: Any = object.__new__(strategy)
    made.__dict__.update(attributes)
    return made
