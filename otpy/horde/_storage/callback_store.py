"""Saves a durable server through the callbacks ``load_state`` and ``save_state`` of its class.

Versions are consecutive numbers, and each attempted save is remembered by the digest of its state.
A save that raised may still have succeeded. If the store then has the next version, this process
takes that version for its own only if no second process can have run the same server meanwhile.
"""

from collections.abc import Callable, Iterable
from functools import partial
from math import inf
from typing import Any

from otpy import gen_server, process
from otpy._distribution.codec import decode, encode_stored
from otpy.horde._members._machines.liveness import Liveness
from otpy.horde._routing.key_values import KeyedChild
from otpy.horde._storage._machines.gate import NO_ALARM, Snapshot
from otpy.horde._storage.store import (
    Known,
    Loaded,
    Maybe,
    Refused,
    Rejected,
    Resumed,
    Store,
    Superseded,
    digest_of,
)
from otpy.horde._storage.turns import Turns
from otpy.terms.awaitables import is_coroutine, is_coroutine_function
from otpy.terms.errors import CallExit, NotSendable, StoreError, StoreRefused
from otpy.terms.texts import text_of
from otpy.terms.values import is_tuple, is_whole

MAX_ATTEMPTS = 100  # failed saves that are remembered, because one of them may have succeeded
MEMBER_TIMEOUT = 2.0  # seconds for each other node to confirm that it is still connected
Found = tuple[Any, int]  # a state and its version


class CallbackStore(Store):
    is_table = False

    def __init__(self, turns: Turns, liveness: Liveness, child: KeyedChild) -> None:
        super().__init__(Known(0))
        self.turns = turns
        self.liveness = liveness
        self.child = child
        self.module: Any = None
        self.known_at = -inf  # when the store was last seen to have the known version

    def use(self, module: Any) -> None:
        self.module = module

    def load(self) -> Loaded | None:
        self.known_at = self.turns.now()
        found = self._read()
        if found is None:
            return None
        self.known = Known(found[1])
        return Loaded(found[0], NO_ALARM)

    def encoded(self, state: Any) -> bytes | None:
        try:
            return encode_stored(state)
        except NotSendable:
            return None

    def is_outdated(self, rival_version: int | None) -> bool:
        """Return whether another process has saved a newer version.

        ``rival_version`` is the version that a second process of this server has reported, if any.
        """
        if rival_version is not None:
            return bool(self.known.version < rival_version)
        _, version = self._read() or (None, 0)
        return version != self.known.version and not self.known.attempts

    def knowledge(self, known: Known, latest: Snapshot, earlier: Iterable[Any]) -> tuple[Any, ...]:
        was_alone = self.liveness.is_whole_since(self.known_at)
        # True and None fill unused places, because ``resume`` on any node reads by position.
        return ((*known, True, was_alone, None, [*earlier]),)

    def resume(self, knowledge: tuple[Any, ...]) -> Resumed | None:
        if knowledge[0] is None:
            return None
        # The map may still hold a shorter hand-off that a node has left before an upgrade.
        version, attempts, _, was_alone, _, earlier = [*knowledge[0], None, None, None][:6]
        self.known = Known(version, tuple(attempts or ()))
        if was_alone:
            self.known_at = self.turns.now()
        return Resumed(NO_ALARM, earlier or ())

    def save(self, snapshot: Snapshot, live: Maybe) -> None:
        if not live and snapshot.data is None:
            raise Refused(
                "the state cannot be sent between nodes, so otpy has no copy from before the "
                "crash to save"
            )
        state = live[0] if live else decode(snapshot.data or b"")
        while True:
            try:
                if self._write(state, snapshot.digest):
                    return
            except StoreError as failure:
                if self._claim(self._read_after(failure), snapshot):
                    return
                raise
            if self._claim(self._read() if self.known.attempts else None, snapshot):
                return

    def _write(self, state: Any, digest: bytes | None) -> bool:
        before = self.known
        began = self.turns.now()

        def write() -> Any:
            if digest not in before.attempts and len(before.attempts) < MAX_ATTEMPTS:
                self.known = Known(before.version, (*before.attempts, digest))
            return self._call("save_state", state, before.version + 1)

        try:
            is_saved = self._in_turn("save_state", write)
        except StoreError as error:
            if not isinstance(error.__cause__, StoreRefused):
                raise
            self.known = before
            raise Refused(str(error)) from error.__cause__
        if not isinstance(is_saved, bool):
            what = "None" if is_saved is None else f"a value of type {type(is_saved).__name__}"
            raise TypeError(
                f"{type(self.module).__qualname__}.save_state returned {what}; expected True, or "
                "False if the stored version is not the given version minus 1"
            )
        self.known = Known(before.version + 1) if is_saved else before
        if is_saved:
            self.known_at = began
        return is_saved

    def _read_after(self, failure: StoreError) -> Found:
        try:
            found = self._read()
        except StoreError:
            raise failure from failure.__cause__
        if found is None or found[1] <= self.known.version:
            raise Rejected(str(failure)) from failure.__cause__
        return found

    def _claim(self, found: Found | None, snapshot: Snapshot) -> bool:
        """Adopt the stored version ``found``, which a seemingly failed save may have written.

        Return whether that version is the save of ``snapshot``.

        Raises ``Superseded`` if another process may have written the version, unless this process
        has tried to save the very same state. In that case later changes can build on the version,
        but ``doubt`` is set, because the waiting callers cannot be told that their changes were
        saved.
        """
        version, attempts = self.known
        if found is None or found[1] != version + 1:
            raise Superseded(
                f"the store has refused version {version + 1}, which another process may have "
                "saved first"
            )
        digest = digest_of(self.encoded(found[0]))
        if not self._is_alone():
            why = (
                "a node was out of reach, so it is unknown which process has saved version "
                f"{found[1]}"
            )
            if digest is None or digest not in attempts:
                raise Superseded(why)
            self.doubt = why
        self.known = Known(found[1])
        # Comparing digests is not enough, because a store such as ``jsonb`` or a journal may return
        # the state in a different form than it was given.
        is_only_attempt = attempts == (snapshot.digest,)
        return snapshot.digest is not None and (digest == snapshot.digest or is_only_attempt)

    def _is_alone(self) -> bool:
        """Return whether this has certainly been the server's only process since ``known_at``."""
        is_whole = partial(self.liveness.is_whole_since, self.known_at)
        try:
            # Call every node, because after a freeze this node may not have noticed yet that the
            # others consider it lost.
            for member in self.liveness.members()[::-1] if is_whole() else ():
                gen_server.call(member, ("sync",), MEMBER_TIMEOUT)
        except CallExit:
            raise StoreError(
                "a save has failed, and a node that may also run this server does not answer"
            ) from None
        return is_whole()

    def _read(self) -> Found | None:
        found = self._in_turn("load_state", partial(self._call, "load_state"))
        if found is None:
            return None
        if not (is_tuple(found) and len(found) == 2 and is_whole(found[1], 1)):
            raise TypeError(
                f"{type(self.module).__qualname__}.load_state returned a bad "
                f"{type(found).__name__}; expected (state, version) as save_state got them, or "
                "None for a new key"
            )
        return found[0], found[1]

    def _in_turn(self, name: str, work: Callable[[], Any]) -> Any:
        try:
            return self.turns.run(self.new_job((name, self.child)), work)
        finally:
            self.job = None

    def _call(self, name: str, *more: Any) -> Any:
        """Run a callback where it blocks neither a scheduler nor an event loop."""
        callback: Callable[..., Any] = getattr(self.module, name)
        args = self.child[1], *more
        try:
            is_async = is_coroutine_function(callback)
            result = callback(*args) if is_async else process.blocking(callback, *args)
            return process.await_coroutine(result) if is_coroutine(result) else result
        except Exception as error:
            raise StoreError(f"{name} raised {type(error).__name__}: {text_of(error)}") from error
