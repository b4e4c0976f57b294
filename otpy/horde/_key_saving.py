"""Loading and saving the state of a key, through ``load_state`` and ``save_state`` of its class.

Each save has the next version, and the store must refuse it unless it has the version before. So
a process that has been replaced, for example during a split, learns of that at its next save.
"""

from hashlib import blake2b
from typing import Any, NamedTuple

from otpy import process
from otpy.distribution.codec import encode_stored
from otpy.horde._key_values import KeyedChild
from otpy.runtime._current import current
from otpy.terms.awaitables import is_coroutine, is_coroutine_function
from otpy.terms.errors import NotSendable, OtpyError
from otpy.terms.texts import text_of
from otpy.terms.values import is_tuple, is_whole

HAND_OFF = "otpy key 1"  # begins a hand-off
SAVED_HAND_OFF = "otpy saved key 1"  # begins one whose state is encoded again, and is in the store
MAX_ATTEMPTS = 100  # failed saves that are remembered, because one of them may have succeeded


class StoreFailed(OtpyError):
    """A callback raised the exception that is the cause of this one."""


class Superseded(OtpyError):
    """The store has a version that another process has saved."""


class StoreCall(NamedTuple):
    """A callback that has not returned yet."""

    callback: str
    child: KeyedChild
    since: float


StoreCalls = dict["Saving", StoreCall]  # of one horde on one node, the oldest first


class Saving:
    """The version of one key in the store. The methods wait for the callbacks."""

    __slots__ = ("attempts", "calls", "child", "digest", "under_way", "version")

    def __init__(self, child: KeyedChild, calls: StoreCalls) -> None:
        self.child, self.calls = child, calls
        # During a save: the state, and ``version`` and ``attempts`` as they are if that save fails.
        self.under_way: tuple[Any, int, list[bytes | None]] | None = None
        self.version = 0  # that the store has; 0 if it has none
        self.digest: bytes | None = None  # of the state that needs no saving, if that is known
        self.attempts: list[bytes | None] = []  # the digests of the saves that raised since

    def load(self, module: Any) -> tuple[Any] | tuple[()]:
        """Return the saved state in a tuple, which is empty if there is none."""
        found = self._read(module)
        if found is None:
            return ()
        self.version = found[1]
        return (found[0],)

    def save(self, module: Any, state: Any) -> None:
        """Save a state if it has changed. Raises ``StoreFailed`` and ``Superseded``."""
        digest = digest_of(state)
        if digest is not None and digest == self.digest and not self.attempts:
            return
        try:
            while not self._write(module, state, digest):
                found = self._read(module) if self.attempts else None
                if found is None or found[1] != self.version + 1 or not self._attempted(found[0]):
                    raise Superseded(f"the store has refused version {self.version + 1}")
                self.version, self.attempts = found[1], []  # only the answer to that save was lost
        finally:
            self.under_way = None
        self.version, self.digest, self.attempts = self.version + 1, digest, []

    def _attempted(self, state: Any) -> bool:
        digest = digest_of(state)
        return digest is not None and digest in self.attempts

    def _read(self, module: Any) -> tuple[Any, int] | None:
        found = self._run(module, "load_state")
        if found is not None and not (
            is_tuple(found) and len(found) == 2 and is_whole(found[1], 1)
        ):
            raise TypeError(
                f"{type(module).__qualname__}.load_state returned a bad {type(found).__name__}; "
                "expected (state, version) as save_state got them, or None for a new key"
            )
        return None if found is None else (found[0], found[1])

    def _write(self, module: Any, state: Any, digest: bytes | None) -> bool:
        self.under_way = state, self.version, [*self.attempts, digest]
        try:
            saved = self._run(module, "save_state", state, self.version + 1)
        except StoreFailed:
            if digest not in self.attempts and len(self.attempts) < MAX_ATTEMPTS:
                self.attempts.append(digest)
            raise
        if not isinstance(saved, bool):
            what = "None" if saved is None else f"a value of type {type(saved).__name__}"
            raise TypeError(
                f"{type(module).__qualname__}.save_state returned {what}; expected True, or False "
                "if the store does not have the version before this one"
            )
        return saved

    def _run(self, module: Any, name: str, *more: Any) -> Any:
        """Run a callback where it blocks neither a scheduler nor an event loop."""
        callback, args = getattr(module, name), (self.child[1], *more)
        try:
            self.calls[self] = StoreCall(name, self.child, current().node.clock.now())
            is_async = is_coroutine_function(callback)
            result = callback(*args) if is_async else process.blocking(callback, *args)
            return process.await_coroutine(result) if is_coroutine(result) else result
        except Exception as error:
            raise StoreFailed(f"{name} raised {type(error).__name__}: {text_of(error)}") from error
        finally:
            self.calls.pop(self, None)


def digest_of(state: Any) -> bytes | None:
    """Return bytes that differ for different states; None for a state that cannot be encoded."""
    try:
        return blake2b(encode_stored(state), digest_size=16).digest()
    except NotSendable:
        return None
