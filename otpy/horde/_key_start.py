"""The start of a key's process: its specification, its loop, and what it takes from a hand-off."""

from typing import Any, NamedTuple

from msgspec.structs import replace

from otpy import process
from otpy.behaviours._callback_module import CallbackModule
from otpy.behaviours._loop import BehaviourLoop
from otpy.behaviours._start import LOOP_MAKER
from otpy.behaviours.child_spec import ChildSpec, child_spec, of_class
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode_released
from otpy.gen_server import GenServer
from otpy.horde._horde import Horde, find
from otpy.horde._key_loop import KeyLoop, start_key
from otpy.horde._key_stores import CallbackSaving, TableSaving
from otpy.horde._key_values import KeyedChild
from otpy.horde._saved_key_loop import SavedKeyLoop
from otpy.horde._tenure import Tenure, tenure_of
from otpy.horde._values import named_spec, stored_spec
from otpy.runtime._current import current
from otpy.runtime._term import TermPerChild
from otpy.runtime.process_state import From, Process
from otpy.runtime.spawning import launch
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid

SAVED_HAND_OFF = "otpy saved key 1"  # begins a hand-off of otpy 0.3 whose state is saved, too
UNREAD = "$unread key"  # the id in the specification of a key whose class a node lacked
START_METHODS = ("start_link", "__init__", "__new__")  # these run before the process exists


def defines(cls: type, *names: str) -> bool:
    """Return whether the user's part of a server's class has one of these attributes."""
    return any(name in vars(one) for one in {*cls.__mro__} - {*GenServer.__mro__} for name in names)


class KeyClass(NamedTuple):
    """What the keys of one class have in common."""

    spec: ChildSpec  # from the options of the class
    needs_runner: bool  # True if the start or a move runs user code outside the process
    needs_entry: bool  # True if only user code can make the specification of a key

    @staticmethod
    def of(horde: str, cls: type[GenServer[Any]]) -> "KeyClass":
        """Examine a class, without calling any of its code."""
        needs_runner = defines(cls, *START_METHODS, "may_move") or cls._otpy_name[0] is not None
        spec = key_spec(horde, (cls, None), of_class(cls, None))
        return KeyClass(spec, needs_runner, defines(cls, "child_spec"))

    def spec_of(self, child: KeyedChild) -> ChildSpec:
        """Return the specification of a key."""
        return replace(self.spec, id=child[1], start=(start_key, (self.spec.start[1][0], child)))


def key_spec(horde: str, child: KeyedChild, base: Any) -> ChildSpec:
    """Return the specification of a key, with the other options of the child ``base``."""
    options = child[0]._otpy_child_options
    # ``backoff=``, which ``every=`` implies, asks for restarts.
    restart = options.get("restart", "transient" if options.get("backoff") else "temporary")
    return child_spec(
        base,
        id=child[1],
        start=(start_key, (horde, child)),
        restart="temporary" if restart == "temporary" else "transient",
        modules=(child[0],),
    )


def encoded_spec(horde: str, identity: bytes) -> tuple[bytes, bytes | None]:
    """Return both forms in which the specification of a key stands in its entry.

    A node that lacks the class puts the bytes of the key into a specification without options. Only
    a node that has the class can read the result, and ``completed`` adds the options there.
    """
    try:
        child = decode(identity)
    except DecodeError:
        blank = stored_spec(ChildSpec(UNREAD, (start_key, (horde, UNREAD)), "temporary"))
        before, _, after = blank.rpartition(encode_released(UNREAD))
        return before + identity + after, None
    spec = KeyClass.of(horde, child[0]).spec_of(child)
    return stored_spec(spec), named_spec(spec)


def completed(spec: ChildSpec) -> ChildSpec:
    """Return the specification of any child, with the options that ``encoded_spec`` left out."""
    if spec.start[0] is not start_key or spec.modules is not None:
        return spec
    horde, child = spec.start[1]
    return KeyClass.of(horde, child[0]).spec_of(child)


def start_directly(server: Process, found: Horde, tenure: Tenure) -> Pid:
    """Start a key as a child of the horde's server, which does not wait for its ``init``.

    The process sends a ``Report`` if that succeeds, and else ends. Raises ``StartError``.
    """
    horde, (cls, key) = tenure.spec.start[1]
    nobody = From(server.pid, next(server.node.numbers), server.pid)
    loop = _loop(found, tenure, cls(), key, server.pid, nobody, None)
    kind, function = ("async", loop.module.init) if loop.is_async else (cls._otpy_kind, None)
    own_term, server.term = server.term, TermPerChild(server, horde)
    try:
        limit = cls._otpy_limit
        launch(server, kind, function, server=loop, link=True, attach=loop.attach, limit=limit)
    finally:
        server.term = own_term
    return loop.proc.pid


def start(horde: str, child: KeyedChild) -> Any:
    """Start a key as the child of a runner, through the ``start_link`` of its class."""
    cls, key = child
    found, tenure = find(current().node, horde), tenure_of(current())
    assert tenure is not None
    used: list[bool] = []

    def make(module: CallbackModule, *arguments: Any) -> BehaviourLoop | None:
        if type(module) is not cls or used:
            return None
        used.append(True)
        return _loop(found, tenure, module, *arguments)

    current().starting_child = None  # the horde takes over a key; a standby would hold its casts
    process.put(LOOP_MAKER, make)
    try:
        started = cls.start_link(key)
    finally:
        process.delete(LOOP_MAKER)
    if not used:
        raise BadArgument(
            f"{cls.__qualname__}.start_link did not start the process of its key; expected it to "
            "return gen_server.start_link(cls, ...)"
        )
    return started


def _loop(found: Horde, tenure: Tenure, module: Any, *arguments: Any) -> KeyLoop:
    has_callbacks = hasattr(module.__class__, "save_state")
    hand_off: tuple[Any, ...] = tenure.handed_over or ()
    tenure.handed_over = None
    if hand_off and hand_off[0] == SAVED_HAND_OFF:
        hand_off = () if has_callbacks else (hand_off[0], decode_exact(hand_off[1]))
    saves = has_callbacks or found.store.table is not None
    loop = (SavedKeyLoop if saves else KeyLoop)(module, *arguments)
    loop.of_key(found, tenure, hand_off[1:2])
    if isinstance(loop, SavedKeyLoop):
        kind = CallbackSaving if has_callbacks else TableSaving
        tenure.saving = kind(found, loop.child, tenure.key, module)
        loop.save_with(tenure.saving, hand_off[2:])
    return loop
