"""A node's record of one key, which outlives the key's processes and decides on restarts."""

from dataclasses import dataclass, field
from typing import Any

from otpy._runtime._current import current
from otpy.horde._children.local_child import AfterFailure, LocalChild
from otpy.horde._key._machines.failed_starts import FailedStarts
from otpy.horde._key._machines.life import Life, Reason
from otpy.horde._key.saving import LOG, Saving
from otpy.horde._routing.key_values import LOAD_FAILED, UNREADABLE, KeyedChild, described
from otpy.terms.pid import Pid
from otpy.terms.plain import reason_text
from otpy.terms.reasons import is_word
from otpy.terms.values import is_tuple

# The most consecutive restarts after another writer has superseded a save. The limit is needed
# because a ``save_state`` may return False forever.
MAX_SUPERSEDED = 3
GIVEN_UP = (
    "%s is no longer restarted, because its init has kept failing and it has had no request for "
    "its idle_timeout: %s. Its ticks and timers do not run until a request, an alarm or a saved "
    "task starts it again"
)


@dataclass(slots=True, eq=False, kw_only=True)
class LocalKey(LocalChild):
    """The record of a key. ``life`` and ``saving`` are those of its latest process."""

    identity: bytes
    reason: Reason  # why the key's next process starts
    starts_on_thread: bool
    idle_timeout: float | None
    has_timer: bool  # True if a timer kept the key running at the last check, on any node
    is_requested: bool = False  # True while a request that waited for the key's start is on its way
    has_had_row: bool = False  # True if the key is known to have had a row in the horde's table
    idle_for: float = 0.0  # seconds without a request until the latest move; 0 after a request
    life: Life | None = field(default=None, repr=False)
    saving: Saving | None = field(default=None, repr=False)
    start_error: Any = None  # why the start failed, where the exit reason does not tell
    has_reached_init: bool = False  # True once a process has loaded the state, and calls ``init``
    has_refused_start: bool = False  # True if the latest ``init`` returned ``Stop``
    # If this process is being stopped as a duplicate, the process on another node that stays.
    winner: Pid | None = None
    superseded: int = 0  # how many processes since the last save lost changes to another writer
    failed_starts: FailedStarts | None = None  # set at a failed start, until a start succeeds

    @property
    def child(self) -> KeyedChild:
        child: KeyedChild = self.spec.start[1][1]
        return child

    @property
    def title(self) -> str:
        return described(*self.spec.start[1])

    @property
    def is_absent(self) -> bool:
        """True if the latest start was abandoned because the key has no row."""
        return self.life is not None and self.life.phase == "absent"

    @property
    def is_deleted(self) -> bool:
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
            return "finish"  # the next request starts the key afresh, or gets the error
        if self._has_failed_until_idle(reason):
            return "finish"
        # A failed load has been reported already.
        return "retry" if is_word(word, LOAD_FAILED) else "report"

    def _has_failed_until_idle(self, reason: Any) -> bool:
        """Note a failed start; return whether to give up restarting, which is then logged."""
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
        """Log a loss of data. ``what`` continues a sentence that begins with ``title``."""
        current().node.deadline.report_loss(LOG, f"{self.title} {what}")
