"""A key on this node, through all its processes: why it starts, and when it starts again."""

from dataclasses import dataclass, field
from typing import Any

from otpy.horde._children.local_child import AfterFailure, LocalChild
from otpy.horde._hosting._machines.failed_starts import FailedStarts
from otpy.horde._hosting._machines.life import Life, Reason
from otpy.horde._hosting.saving import LOG, Saving
from otpy.horde._key_values import LOAD_FAILED, UNREADABLE, KeyedChild, described
from otpy.runtime._current import current
from otpy.terms.pid import Pid
from otpy.terms.plain import reason_text
from otpy.terms.reasons import is_word
from otpy.terms.values import is_tuple

MAX_SUPERSEDED = 3  # restarts in a row; a ``save_state`` may return False forever
GIVEN_UP = (
    "%s is no longer restarted, because its init has kept failing until its idle_timeout: %s. "
    "Its ticks and timers do not run until a request, an alarm or a saved task starts it again"
)


@dataclass(slots=True, eq=False, kw_only=True)
class LocalKey(LocalChild):
    """The record of a key. ``life`` and ``saving`` are those of its latest process."""

    identity: bytes
    reason: Reason  # of its next start
    starts_on_thread: bool
    idle_timeout: float | None
    has_timer: bool  # True if a timer kept it running when a process last checked, on any node
    is_requested: bool = False  # True while a request that has waited for its start is on the way
    has_had_row: bool = False  # in the horde's table
    life: Life | None = field(default=None, repr=False)
    saving: Saving | None = field(default=None, repr=False)
    start_error: Any = None  # the error of a start without a runner, if the exit reason differs
    has_refused_start: bool = False  # True if its latest ``init`` has returned ``Stop``
    winner: Pid | None = None  # the process on another node for which it is dismissed
    superseded: int = 0  # processes that have lost their changes since the last save
    failed_starts: FailedStarts | None = None  # from a failed start here until the first good one

    @property
    def child(self) -> KeyedChild:
        """The class and the key."""
        child: KeyedChild = self.spec.start[1][1]
        return child

    @property
    def title(self) -> str:
        """The key, for messages."""
        return described(*self.spec.start[1])

    @property
    def is_absent(self) -> bool:
        """True if its latest start has ended because the key has no row."""
        return self.life is not None and self.life.phase == "absent"

    @property
    def is_deleted(self) -> bool:
        """True if its latest process has deleted it."""
        return self.life is not None and self.life.phase == "deleted"

    @property
    def may_block(self) -> bool:
        return self.starts_on_thread

    @property
    def hands_off(self) -> bool:
        return True

    def left_behind(self) -> bytes | None:
        return None if self.saving is None else self.saving.hand_off()

    def wants_restart(self, reason: Any) -> bool:
        if self.has_asked_for_restart:
            return True
        return not self.is_deleted and LocalChild.wants_restart(self, reason)

    @property
    def has_asked_for_restart(self) -> bool:
        is_outdated = self.life is not None and self.life.must_restart
        return is_outdated and self.superseded <= MAX_SUPERSEDED

    def after_failed_restart(self, reason: Any) -> AfterFailure:
        word = reason[0] if self.saving is not None and is_tuple(reason) and reason else None
        is_unwanted = self.has_refused_start and self.spec.restart == "temporary"
        if self.is_absent or (self.data is None and (is_unwanted or is_word(word, UNREADABLE))):
            return "finish"  # the next request gets a new key, or the error
        if self._has_failed_until_idle(reason):
            return "finish"
        return "retry" if is_word(word, LOAD_FAILED) else "report"  # loads report themselves

    def _has_failed_until_idle(self, reason: Any) -> bool:
        """Note a failed start; return whether it was the last one, and log that."""
        has_store_failed = self.life is not None and self.life.phase == "loading"
        if has_store_failed or self.data is not None or self.started_as is not None:
            self.failed_starts = None
            return False
        now = current().node.clock.now()
        failed = self.failed_starts or FailedStarts(now, now)
        failed.failed(now, reason)
        self.failed_starts = failed
        if self.has_timer or not failed.is_idle(now, self.idle_timeout):
            return False
        self.start_error = reason
        LOG.error(GIVEN_UP, self.title, reason_text(reason))
        return True

    def report_left_behind(self) -> None:
        if self.saving is None:
            return
        if self.data is not None:
            self.report_loss("is not restarted, so its unsaved changes are lost")
        elif self.saving.life.gate.unsaved:
            self.report_loss("has ended before its save, so its unsaved changes are lost")

    def report_loss(self, what: str) -> None:
        """Log a loss, in a sentence that begins with the key."""
        current().node.deadline.report_loss(LOG, f"{self.title} {what}")
