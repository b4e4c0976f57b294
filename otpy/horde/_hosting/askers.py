"""The processes that wait for a horde server's answer while a key starts or moves."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from otpy._behaviours._supervision.children import start_error
from otpy._runtime.process_state import From
from otpy.gen_server import reply
from otpy.horde._routing._machines.search import ABSENT, CRASHED, Answer, Start
from otpy.horde._routing.key_values import IGNORED, LOAD_FAILED
from otpy.terms.pid import Pid
from otpy.terms.reasons import is_word
from otpy.terms.values import is_tuple

ENDED = "its process has ended right after its start"


@dataclass(slots=True, eq=False)
class Asker:
    """A process that waits for the pid of a key. It knows that the pid ``dead`` has ended."""

    from_: From
    dead: Pid | None
    start: Start
    since: float  # by ``Answers.ticked``
    has_seen_failure: bool = False
    # True once this lookup has caused a start of the key. To cause another start, the waiting
    # process must send a new lookup, which it does only after a pause.
    has_had_start: bool = False

    @property
    def has_request(self) -> bool:
        """True if the asker has a call or a cast, rather than an alarm, a stop or a deletion."""
        return self.start is True


class Askers(dict[bytes, list[Asker]]):
    """The processes that wait for a horde server's answer, by the identity of the wanted key."""

    def answer(
        self, identity: bytes, answer: Answer, only: Callable[[Asker], bool] | None = None
    ) -> None:
        for asker in self.pop(identity, ()):
            if only is None or only(asker):
                reply(asker.from_, answer)
            else:
                self.setdefault(identity, []).append(asker)

    def found(self, identity: bytes, pid: Pid | None) -> None:
        self.answer(identity, ("found", pid), lambda one: one.dead != pid)

    def has_no_row(self, identity: bytes) -> None:
        self.answer(identity, ABSENT, lambda one: one.start is not True)

    def start_failed(self, identity: bytes, reason: Any) -> None:
        self.answer(identity, failed_start(reason), lambda one: bool(one.start))

    def ended_at_once(self, identity: bytes) -> None:
        """Notify the waiting processes that the key's process ended right after its start.

        This need not be a crash. For example, ``handle_alarm`` may have deleted the key.
        """
        self.answer(identity, ABSENT, lambda one: one.start in (False, "alarm"))
        self.answer(identity, ("failed", ENDED, CRASHED), lambda one: one.start == "deletion")
        self.answer(identity, ("failed", ENDED, None))


def failed_start(reason: Any) -> Answer:
    if is_tuple(reason) and reason and is_word(reason[0], LOAD_FAILED):
        return "failed", reason[1], None
    if is_word(reason, IGNORED):
        return "failed", "its init returned IGNORE, or it ended at once", ("start", reason)
    return "failed", f"it did not start: {start_error(reason)}", ("start", reason)
