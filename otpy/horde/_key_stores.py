"""The two stores of a key: the horde's table, and ``load_state`` and ``save_state`` of its class.

They differ in what they know after a failed write. A row of the table has the tag of its write, and
an error says whether it concerns the row or the database. Callbacks have only a version number and
any exception, so both questions take further requests.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from otpy import gen_server, process
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode_stored
from otpy.horde._key_queue import Job
from otpy.horde._key_saving import (
    PAUSES,
    Alarm,
    Known,
    Maybe,
    Refused,
    Saving,
    Snapshot,
    Superseded,
    digest_of,
    send,
)
from otpy.horde._key_table import MAX_STATE, Row, RowRefused, Write
from otpy.runtime.logger import logger
from otpy.terms._doubling import Doubling
from otpy.terms.awaitables import is_coroutine, is_coroutine_function
from otpy.terms.errors import CallExit, NotSendable, StoreError, StoreRefused
from otpy.terms.texts import text_of
from otpy.terms.values import is_tuple, is_whole

LOG = logger("otpy.horde")
MAX_ATTEMPTS = 100  # failed saves that are remembered, because one of them may have succeeded
# The attempts in which a refused state fails. After those that are True, the saved state must be
# accepted. They are many and irregular, so that random or periodic failures do not look like this.
TRIALS = (False, True, True, False, False, True, False, True, True, True, True, True)
TRIAL_PAUSE = 0.04  # seconds
PLAIN_PAUSE = 0.3  # seconds to which the pause between plain retries grows before the trials begin
NEW_KEY_TIME = 10.0  # seconds for which all saves of a new key may fail while its loads succeed
MEMBER_TIMEOUT = 2.0  # seconds in which the other nodes must show that they are within reach


class TableSaving(Saving):
    """Saves in the table. A version is a tag, or None while the key has no row."""

    known = Known(None)
    tag = ""  # the tag of this process's attempts on the known version

    @property
    def records_each_message(self) -> bool:
        return True

    def load(self) -> Maybe:
        row = self._read()
        if row is None:
            return ()
        try:
            state = decode_exact(row.state)
        except DecodeError as error:
            raise Refused(f"the stored state cannot be read: {error}") from None
        self.known, self.alarm = Known(row.tag), Alarm(row.alarm, row.failures)
        self.saved = None, self.alarm
        return (state,)

    def is_outdated(self, version: int) -> bool:
        row = self._read()
        return (row and row.tag) not in (self.known.version, *self.known.attempts)

    def delete(self) -> None:
        """Remove the row, and send the replies that wait. Raises as ``flush``."""
        try:
            self._write(None, Alarm())
        except StoreError:
            self.failed()
            raise
        send([reply for snapshot in self.unsaved for reply in snapshot.replies])
        self.unsaved.clear()

    def resume(self, knowledge: tuple[Any, ...]) -> bool:
        match knowledge:
            case (None, (tag, attempts, at, failures, *_)):
                self.known, self.alarm = Known(tag, attempts), Alarm(at, failures)
                return True
            case _:
                return False

    def _knowledge(self, known: Known, alarm: Alarm) -> tuple[Any, ...]:
        return None, (*known, *alarm)

    def _encoded(self, state: Any) -> bytes:
        try:
            data = encode_stored(state)
        except NotSendable as error:
            raise Refused(f"{error}; define hand_off(state) to return the part to save") from None
        if len(data) > MAX_STATE:
            raise Refused(f"the state has {len(data):,} bytes, and the limit is {MAX_STATE:,}")
        return data

    def _store(self, snapshot: Snapshot, live: Maybe) -> None:
        try:
            self._write(snapshot.data, snapshot.alarm)
        except StoreRefused as error:  # such as a missing right; other changes wait for the remedy
            if all(one.is_awaited for one in self.unsaved):
                raise Refused(str(error)) from None
            raise

    def _write(self, data: bytes | None, alarm: Alarm) -> None:
        while True:
            version, attempts = self.known
            if self.tag not in attempts:
                last = int(self.tag, 16) if self.tag else self.queue.node.entropy.getrandbits(127)
                self.tag = f"{last + 1:032x}"
                self.known = Known(version, (*attempts, self.tag))
            row = None if data is None else Row(data, self.tag, *alarm)
            if self._ask(Job("write", Write(self.identity, self.child, version, row))):
                break
            found = self._read()
            if found is None and row is None:
                break
            if found is None or found.tag not in self.known.attempts:
                raise Superseded(f"its row was {'deleted' if found is None else 'changed'}")
            self.known = Known(found.tag)  # only the answer to an earlier attempt was lost
        self.known = Known(row and row.tag)

    def _read(self) -> Row | None:
        row: Row | None = self._ask(Job("load", self.identity))
        return row

    def _ask(self, job: Job) -> Any:
        try:
            return self.queue.ask(self._begun(job))
        except RowRefused as error:
            raise Refused(str(error)) from None
        finally:
            self.job = None


class CallbackSaving(Saving):
    """Saves through callbacks. A version is a number, and an attempt the digest of its state."""

    known = Known(0)
    known_at = float("-inf")  # when the store was last seen to have that version
    first: bytes | None = None  # the state after ``init``, while the key has no row
    # When a new key first failed, and when any key had last saved before its latest failure.
    failing: tuple[float, float] | None = None

    def load(self) -> Maybe:
        self.known_at, found = self.now(), self._read()
        if found is None:
            return ()
        self.known = Known(found[1])
        return (found[0],)

    def begin(self, state: Any, is_unsaved: bool) -> None:
        super().begin(state, is_unsaved)
        if not (self.known.version or is_unsaved):
            self.first = self._encoded(state)

    def is_outdated(self, version: int) -> bool:
        return bool(self.known.version < version)

    def resume(self, knowledge: tuple[Any, ...]) -> bool:
        if knowledge[0] is None:
            return False
        version, attempts, _, *more = knowledge[0]  # otpy 0.3 sends the first three
        was_alone, self.first = [*more, None, None][:2]
        self.known = Known(version, tuple(attempts))
        if was_alone:
            self.known_at = self.now()
        return True

    def _knowledge(self, known: Known, alarm: Alarm) -> tuple[Any, ...]:
        return ((*known, True, self.horde.liveness.is_whole_since(self.known_at), self.first),)

    def _encoded(self, state: Any) -> bytes | None:
        try:
            return encode_stored(state)
        except NotSendable:
            return None

    def _store(self, snapshot: Snapshot, live: Maybe) -> None:
        """Save a state. It counts as refused if it keeps failing while the saved one does not."""
        if not live and snapshot.data is None:
            raise Refused("the state cannot be sent, so it has no copy from before the crash")
        state, trials = live[0] if live else decode(snapshot.data or b""), list(TRIALS)
        while True:
            try:
                return self._write(state, snapshot.digest)
            except StoreError as error:
                failure = error
            try:
                found = self._read()
            except StoreError:
                raise failure from failure.__cause__
            if found is not None and found[1] > self.known.version:
                if (digest := self._claim(found)) is not None and digest == snapshot.digest:
                    return None
                raise failure
            if self.pause < PLAIN_PAUSE:
                self.pause = Doubling(TRIAL_PAUSE, PAUSES.longest).after(self.pause)
                self.rest(self.pause)
                continue
            if trials.pop(0) and not self._accepts(found):
                if not self._is_hopeless():
                    raise failure
                trials.clear()
            if not trials:
                raise Refused(str(failure)) from failure.__cause__
            self.rest(TRIAL_PAUSE)  # here, so that a rate limit does not favour the saved state

    def _accepts(self, found: tuple[Any, int] | None) -> bool:
        """Save the state again that the store has, or a new key's first one; return the success."""
        if found is None and self.first is not None:
            found = decode(self.first), 0
        if found is None or found[1] != self.known.version:
            return False
        try:
            self._write(found[0], digest_of(self._encoded(found[0])))
        except StoreError:
            return False
        return True

    def _is_hopeless(self) -> bool:
        """Return whether to give up a new key, for which the store has never accepted any state."""
        now = self.now()
        first, saved_at = self.failing or (now, now)
        self.failing = first, self.queue.saved_at  # only a failure after that save proves anything
        if self.known.version or self.has_given_up or now - first < NEW_KEY_TIME:
            return False
        return saved_at > first + NEW_KEY_TIME or all(one.is_awaited for one in self.unsaved)

    def _write(self, state: Any, digest: bytes | None) -> None:
        while True:
            before, began = self.known, self.now()
            saved = self._run("save_state", state, before.version + 1, digest=digest)
            if not isinstance(saved, bool):
                what = "None" if saved is None else f"a value of type {type(saved).__name__}"
                raise TypeError(
                    f"{type(self.module).__qualname__}.save_state returned {what}; expected True, "
                    "or False if the store does not have the version before this one"
                )
            if saved:
                self.known, self.known_at, self.first = Known(before.version + 1), began, None
                return
            self.known = before
            self._claim(self._read() if before.attempts else None)

    def _claim(self, found: tuple[Any, int] | None) -> bytes | None:
        """Go on from a row that a failed attempt may have written; return its digest.

        Raises ``Superseded`` if another process may have written it, unless the state is one that
        this process has had, too. Later changes then fit it, but no caller can be told of success.
        """
        version, attempts = self.known
        if found is None or found[1] != version + 1:
            raise Superseded(f"the store has refused version {version + 1}")
        digest = digest_of(self._encoded(found[0]))
        if not self._is_alone():
            why = f"a node was out of reach, so it is unknown who has saved version {found[1]}"
            if digest is None or digest not in attempts:
                raise Superseded(why)
            LOG.warning("%s may have lost a change: %s", self.title, why)
            self.doubt = "maybe_saved", why
            for one in self.unsaved:
                replies, one.replies, one.copied = one.replies, [], 0
                send([(from_, self.doubt) for from_, _ in replies], ok=False)
        self.known, self.first = Known(found[1]), None
        return digest

    def _is_alone(self) -> bool:
        """Return whether the key cannot have had a second process since its version was known."""
        is_whole = partial(self.horde.liveness.is_whole_since, self.known_at)
        try:  # after a freeze, this node may not have noticed yet that the others have given it up
            for member in self.horde.members()[::-1] if is_whole() else ():
                gen_server.call(member, ("sync",), MEMBER_TIMEOUT)
        except CallExit:
            raise StoreError(
                "a save has failed, and a node that may have the key is silent"
            ) from None
        return is_whole()

    def _read(self) -> tuple[Any, int] | None:
        found = self._run("load_state")
        if found is not None and not (
            is_tuple(found) and len(found) == 2 and is_whole(found[1], 1)
        ):
            raise TypeError(
                f"{type(self.module).__qualname__}.load_state returned a bad "
                f"{type(found).__name__}; expected (state, version) as save_state got them, or "
                "None for a new key"
            )
        return None if found is None else (found[0], found[1])

    def _run(self, name: str, *more: Any, digest: bytes | None = None) -> Any:
        """Run a callback in its turn, where it blocks neither a scheduler nor an event loop."""
        callback: Callable[..., Any] = getattr(self.module, name)

        def run() -> Any:
            version, attempts = self.known
            if name == "save_state" and digest not in attempts and len(attempts) < MAX_ATTEMPTS:
                self.known = Known(version, (*attempts, digest))
            try:
                args, is_async = (self.child[1], *more), is_coroutine_function(callback)
                result = callback(*args) if is_async else process.blocking(callback, *args)
                return process.await_coroutine(result) if is_coroutine(result) else result
            except Exception as error:
                raise StoreError(
                    f"{name} raised {type(error).__name__}: {text_of(error)}"
                ) from error

        return self.queue.call(self._begun(Job("callback", (name, self.child))), run)
