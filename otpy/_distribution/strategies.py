"""The protocols of discovery strategies, and two of them: local directory and fixed list."""

from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

from msgspec.structs import replace

from otpy._distribution._machines.dialing import MAX_PORT, Entry, bare, merged, wrong
from otpy._distribution.directory import Directory, outside_test_run, user_directories
from otpy._distribution.transport import Transport
from otpy._runtime.arguments import checked_path
from otpy._runtime.ports import Clock
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.pid import Creation
from otpy.terms.texts import shown

STATIC_EXPECTED = (
    f"'name@host:port' with a port from 1 to {MAX_PORT}, (name, host, port), or an Entry"
)
OnFound = Callable[[list[Entry]], None]


class Here(DataClass, frozen=True):
    """The node that uses a strategy: its address, its incarnation, its cookie and its clock."""

    entry: Entry
    life: Creation
    cookie: str
    clock: Clock

    def __repr__(self) -> str:  # without the cookie
        return f"Here(entry={self.entry!r}, life={self.life!r}, clock={self.clock!r})"


class Strategy(Protocol):
    """A way to find nodes."""

    def found(self) -> list[Entry]:
        """The nodes that the strategy knows at present; this node may be among them.

        Called on the node's discovery thread, every 0.25 s. It may block, and may raise.
        """
        ...


class Opened(Strategy, Protocol):
    """A strategy that was opened for one node."""

    def leave(self) -> None:
        """Announce, if possible, that the node can no longer be found, because it drains."""

    def close(self) -> None:
        """Release all resources, because the node has stopped."""


@runtime_checkable
class Opens(Protocol):
    """A strategy with resources or state for each node that uses it."""

    def open(self, here: Here) -> Opened:
        """Open the strategy for a node. Its exceptions are raised by ``start_mesh``."""
        ...


class GuessesNames:
    """Marks a strategy that finds addresses and guesses the names: see ``Finding.set_name``."""


class Finding(Protocol):
    """The discovery of a mesh."""

    def open(self, here: Entry, incarnation: Creation, wire: Transport, on_found: OnFound) -> None:
        """Begin. At each tick ``on_found`` gets all found nodes, on the transport's thread."""

    def get(self, name: str) -> Entry | None:
        """The entry of a node, without waiting; None if it is not found."""
        ...

    def first(self, seconds: float) -> list[Entry]:
        """The found nodes, after every strategy was asked or ``seconds`` have passed."""
        ...

    def set_name(self, address: str, name: str | None) -> None:
        """Replace the name that a strategy has guessed for an address; None restores the guess."""

    def leave(self) -> None:
        """Stop polling, and announce that the node can no longer be found, because it drains."""

    def close(self) -> None:
        """Release all resources, because the node has stopped."""


class LocalDirectory(DataClass, frozen=True):
    """The nodes of this machine and user, one file each. It replaces epmd.

    ``path`` is the directory; the default is the user's own. Two live nodes cannot have the same
    name in it: starting the second one raises ``NodeNameTaken``. Raises ``BadArgument``.

    Without a path it uses both ``XDG_RUNTIME_DIR`` and the directory of temporary files, so that
    login sessions and services find each other. A killed node can restart under its name at once,
    also in a container.
    """

    path: str | Path | None = None

    def __post_init__(self) -> None:
        if self.path is not None:
            checked_path("directory", self.path)

    def open(self, here: Here) -> "OpenDirectory":
        return OpenDirectory(self.path, here.entry)


class OpenDirectory:
    """The directories that contain the entry of one node: the given one, or all of the user."""

    def __init__(self, path: str | Path | None, me: Entry, suffix: str = "") -> None:
        self.me = me
        self.is_default = path is None and not suffix
        self.tables = user_directories(suffix) if path is None else [Directory(path)]
        try:
            for table in self.tables:
                table.add(me)
        except BaseException:
            self.close()
            raise

    def found(self) -> list[Entry]:
        """The live nodes. Raises the error of a directory if none can be read."""
        answers: list[list[Entry]] = []
        failures: list[Exception] = []
        for table in self.tables:
            try:
                answers.append(table.all())
            except (OSError, NodeError) as error:  # such as the end of the user's last session
                failures.append(error)
        if not answers:
            raise failures[0]
        return sorted(merged(answers), key=lambda entry: entry.name)

    def get(self, name: str) -> Entry | None:
        for table in self.tables:
            entry = table.get(name)
            if entry is not None:
                return entry
        return outside_test_run(name) if self.is_default else None

    def leave(self) -> None:
        """Do nothing, because the node keeps its name while it drains."""

    def close(self) -> None:
        for table in self.tables:
            table.remove(self.me)


class Static:
    """A fixed list: ``Static(["a@10.0.0.2:9100", ("b@db", "10.0.0.3", 9100)])``.

    A str holds the node's name and its port; the host is the part after the ``@``. An IPv6 host may
    have brackets, which do not belong to the node's name. Raises ``BadArgument``.
    """

    def __init__(self, nodes: Iterable[str | tuple[str, str, int] | Entry]) -> None:
        given: Any = nodes
        if isinstance(given, (str, bytes)) or not isinstance(given, Iterable):
            raise BadArgument(f"Static({shown(nodes):.80}): expected a list of {STATIC_EXPECTED}")
        self._nodes = [_entry(node) for node in nodes]

    def found(self) -> list[Entry]:
        """The nodes of the list."""
        return list(self._nodes)

    def __repr__(self) -> str:
        return f"Static({self._nodes!r})"


def _entry(node: Any) -> Entry:
    entry: Any = node
    if isinstance(node, str):
        name, _, port = node.rpartition(":")
        entry = Entry(name, name.partition("@")[2], int(port) if port.isdecimal() else 0)
    elif isinstance(node, tuple) and len(node) == 3:  # pyright: ignore[reportUnknownArgumentType]
        entry = Entry(*node)  # pyright: ignore[reportUnknownArgumentType]
    why = wrong(entry)
    if why is not None:
        raise BadArgument(f"Static([{shown(node):.80}]): {why}; expected {STATIC_EXPECTED}")
    checked: Entry = entry
    return replace(checked, name=bare(checked.name), host=bare(checked.host))
