"""Names of processes: local, cluster-wide, or on another node."""

import sys
from types import ModuleType
from typing import TYPE_CHECKING, Any, TypeGuard

import msgspec
from msgspec.structs import force_setattr

from otpy.terms._nesting import check_depth
from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument, NotAName
from otpy.terms.pid import Pid
from otpy.terms.released_names import stable_module
from otpy.terms.texts import shown
from otpy.terms.values import await_hint, is_tuple, is_whole

FORMER_NAMES = "__otpy_former_names__"  # the attribute that ``formerly`` sets
MAX_NAME = 255  # characters
EXPECTED = "a str of 1 to 255 characters or a module-level class"
NODE_EXPECTED = "'name@host', 3 to 255 printable characters without a space"
NO_NODE = "nonode@nohost"  # a node without distribution, to itself; no other node knows it
Quorum = int | list[str] | tuple[str, ...]


def is_node_name(name: object) -> TypeGuard[str]:
    return (
        isinstance(name, str)
        and 3 <= len(name) <= MAX_NAME
        and name.count("@") == 1
        and name[0] != "@" != name[-1]
        and " " not in name
        and name.isprintable()
    )


def class_wire_name(cls: type) -> str:
    """Return the text by which every node knows a class, ``module:qualname``.

    Raises ``NotAName`` for a class that another node could not name in the same way.
    """
    module: str | None = stable_module(cls.__module__)
    if "<locals>" in cls.__qualname__:
        raise NotAName(
            f"{cls.__qualname__} is defined inside a function, so another node cannot name it; "
            "move it to the top of a module, or use a str"
        )
    if module == "__main__":
        module = module_of_program()
        if module is None:
            raise NotAName(
                f"{cls.__qualname__} belongs to a script without a module name, so another node "
                "would know it by another name; run it with python -m, or use a str"
            )
    return f"{module}:{cls.__qualname__}"


def module_of_program() -> str | None:
    """Return the name by which others import ``__main__``: ``shop.worker`` of ``python -m``.

    The result is None for a script.
    """
    spec = getattr(sys.modules.get("__main__"), "__spec__", None)
    return None if spec is None else str(spec.name).removesuffix(".__main__")


def local_key(name: object) -> str:
    """Return the form in which a local name is stored. Raises ``NotAName``."""
    if isinstance(name, str):
        if not 0 < len(name) <= MAX_NAME:
            raise NotAName(f"{name[:40]!r} has {len(name)} characters; a name is {EXPECTED}")
        return name
    if isinstance(name, type):
        module = stable_module(name.__module__)
        if module == "__main__":  # ``At`` has the name by which other nodes import the class
            module = module_of_program() or module
        return f"{module}:{name.__qualname__}"
    hint = await_hint(name)
    if is_tuple(name) and len(name) == 2 and is_node_name(name[1]):  # as in Erlang
        hint = f"; At{shown(name)} is a name on another node"
    raise NotAName(f"{shown(name)} is a {type(name).__name__}; a name is {EXPECTED}{hint}")


def _global_key(name: object) -> Any:
    if isinstance(name, type):
        return class_wire_name(name)
    if is_tuple(name):
        check_depth(name, "name")
        return tuple(_global_key(part) for part in name)
    if isinstance(name, (int, bytes)) and not isinstance(name, bool):
        return name
    return _sendable(local_key(name))


def _sendable(key: str) -> str:
    """Return the name of a process if other nodes can decode it. Raises ``NotAName``."""
    try:
        key.encode()
    except UnicodeEncodeError as error:
        raise NotAName(
            f"{key[:40]!r} is not valid Unicode, so it cannot be sent: {error}"
        ) from None
    return key


def quorum_of(quorum: Any) -> tuple[str, ...] | int:
    """Return the form in which a quorum is stored: sorted node names, or the number of nodes.

    Raises ``BadArgument``.
    """
    if is_whole(quorum, 1):
        return quorum
    if isinstance(quorum, (list, tuple)) and quorum:
        names: list[Any] = [*quorum]
        if all(map(is_node_name, names)) and len(set(names)) == len(names):
            return tuple(sorted(names))
    raise BadArgument(
        f"quorum={shown(quorum)}; expected a list of different node names, or the number of nodes"
    )


class Global(DataClass, frozen=True):
    """A name that one process holds for all connected nodes, such as ``Global("stock")``.

    Give it to a server as ``name=``, and any node can call the server by that name. If the name is
    taken, a supervised child waits as a *standby*, and takes over when the name becomes free.
    ``name`` is usually a string, but may also be an int, bytes or a tuple of names. A class is
    stored as its text. In Elixir, this is ``{:global, name}``.

    During a network split, each side can have a holder. To prevent that, pass ``quorum``: a list of
    node names, or the total number of nodes in the cluster. The process that registers the name
    then holds it as a *lease*, which a majority of these nodes must keep granting. The quorum is
    not part of the name, so code that only calls the holder may leave it out.

    **Losing the name.** A process that was started under the name ends when it loses the name, and
    a supervised child then becomes a standby again. The exit reason tells you why:

    - ``("name_conflict", name, winner)``: two holders met after a split, and the other one stays.
    - ``("lease_lost", name)``: the lease could not be renewed, or another node has had it.
    - ``("name_lost", name)``: the name was unregistered, or given to another process. This ends
      only a supervised child.

    If your server has to hand its state over first, let it trap exits and define ``handle_info``.
    When the server loses a conflict or its lease, it then gets an ``Exit`` message, and its ticks
    stop. It has 5 seconds to hand over or to take the name again, and one more second for
    ``terminate``.

    A server that has lost its lease takes no more requests in that time, and may only clean up. It
    handles the ``Exit``, and any message that it sends to itself while doing so. All other messages
    stay in the mailbox.

    Raises ``NotAName`` and ``BadArgument``.
    """

    name: Any
    quorum: tuple[str, ...] | int | None = None
    __uncompared__ = ("quorum",)

    if TYPE_CHECKING:  # it also takes a list

        def __init__(self, name: Any, quorum: Quorum | None = None) -> None: ...

    def __post_init__(self) -> None:
        force_setattr(self, "name", _global_key(self.name))
        if self.quorum is not None:
            force_setattr(self, "quorum", quorum_of(self.quorum))

    def __eq__(self, other: object) -> bool:
        return self.name == other.name if type(other) is Global else NotImplemented

    def __hash__(self) -> int:
        return hash((self.name,))

    def __repr__(self) -> str:
        of = "" if self.quorum is None else f", quorum={self.quorum!r}"
        return f"Global(name={self.name!r}{of})"


class Via(DataClass, frozen=True):
    """``{:via, module, key}``: a name in a custom registry.

    ``module`` has OTP's four functions: ``register_name(key, pid) -> bool``,
    ``unregister_name(key)``, ``whereis_name(key) -> Pid | None`` and
    ``send(key, message) -> Pid``. It has ``waits = False`` if none of them blocks. Then an async
    process calls them directly; otherwise a process on a thread calls them for it.

    A function that takes a name raises ``NotAName`` if ``module`` is not a registry. The classes
    ``registry.Registry`` and ``horde.Registry`` stand for their modules.
    """

    module: ModuleType | Any
    key: Any

    def __post_init__(self) -> None:
        if type(self.module) is type and (path := vars(self.module).get("_otpy_via_module")):
            force_setattr(self, "module", sys.modules[path])

    def __repr__(self) -> str:
        module = self.module.__name__ if isinstance(self.module, ModuleType) else self.module
        return f"Via({module}, {self.key!r})"


def check_via(name: Via) -> None:
    module = name.module
    if not (hasattr(module, "whereis_name") and hasattr(module, "register_name")):
        raise NotAName(
            f"{shown(name)}: expected a registry, with register_name, unregister_name, "
            "whereis_name and send"
        )


class At(msgspec.Struct, frozen=True, array_like=True, tag=13):
    """``{name, node}``: the process registered under a local name on one node.

    Raises ``NotAName`` for a bad name of the process or of the node.
    """

    name: Any
    node: str

    def __post_init__(self) -> None:
        if not is_node_name(self.node):
            raise NotAName(f"node {shown(self.node):.80} of At; expected {NODE_EXPECTED}")
        name = self.name
        if type(name) is not str or not 0 < len(name) <= MAX_NAME:
            name = class_wire_name(name) if isinstance(name, type) else local_key(name)
            msgspec.structs.force_setattr(self, "name", name)
        if not name.isascii():
            _sendable(name)


# Processes as strings, for stores outside the cluster.


def pid_to_stored(pid: Pid) -> str:
    """Return the text by which a store names a process: node, incarnation and number."""
    return f"{pid.node}/{pid.started:x}.{pid.bits:x}/{pid.number}"


def pid_from_stored(text: str) -> Pid | str:
    """Return the process that a store names, or the text itself if another program wrote it."""
    match text.rsplit("/", 2):  # the name of a node may contain a slash
        case [node, incarnation, number] if is_node_name(node):
            try:
                started, bits = incarnation.split(".")
                return Pid(int(started, 16), node, int(bits, 16), int(number))
            except ValueError:
                return text
        case _:
            return text
