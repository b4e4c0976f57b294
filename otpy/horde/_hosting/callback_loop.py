"""The message loop of a key whose class has ``load_state`` and ``save_state``."""

from typing import Any

from otpy.horde._hosting._machines.life import Ending
from otpy.horde._hosting.held_reply import still_waits
from otpy.horde._hosting.loop import Step
from otpy.horde._hosting.overload import Overload
from otpy.horde._hosting.saved_loop import SavedKeyLoop
from otpy.horde._key_values import Displaced, Posted
from otpy.horde._routing._machines.routes import REMINDER
from otpy.horde._storage.callback_store import CallbackStore
from otpy.horde._storage.store import Maybe, Refused, Superseded
from otpy.runtime.marks import handles_message
from otpy.runtime.process_state import Call, Process
from otpy.terms.errors import StoreError
from otpy.terms.values import type_of

ROW_CHECK_PAUSE = 1.0  # seconds after which a failed check of the row is due again


class CallbackKeyLoop(SavedKeyLoop):
    """The loop of a key that is stored through ``load_state`` and ``save_state``."""

    __slots__ = ("overload",)
    store: CallbackStore

    def attach(self, proc: Process) -> None:
        SavedKeyLoop.attach(self, proc)
        self.overload = None if self.life.saves == "interval" else Overload(proc, self.child[0])

    @handles_message
    def handle(self, item: Any) -> Any:
        life = self.life
        kind = type_of(item)
        if kind is Posted and item.previous == REMINDER:
            return SavedKeyLoop.handle(self, Step(self._caller_waits))
        if life.rejection and issubclass(kind, Call) and still_waits(self.proc, item.from_):
            self._caller_waits()
        if life.must_check_row and issubclass(kind, (Call, Posted)) and not self.suspended:
            self._hold(item)  # the next process gets the request if the row check ends this process
            return self._then(self._check_row(None), self._resume_requests)
        if self.overload is not None:
            self.is_quick &= not life.gate.unsaved
            if life.saves == "each" and issubclass(kind, Call) and self.overload.sheds(item):
                return None
        return SavedKeyLoop.handle(self, item)

    def _caller_waits(self) -> None:
        if self.life.caller_waits(self.now()):
            self._save_in(0.0)  # try once more, because the violated constraint may hold by now

    def _save_recorded(self, live: Maybe, at_once: bool) -> None:
        SavedKeyLoop._save_recorded(self, live, at_once)
        if self.overload is not None and not self.life.gate.unsaved:
            self.overload.forget_if_idle()

    def _check_row(self, rival_version: int | None) -> Any:
        """End the process if the store has a newer state."""

        def check_again() -> None:
            self.life.must_check_row = True

        def check() -> None:
            self.life.must_check_row = False
            try:
                is_outdated = self.store.is_outdated(rival_version)
            except (StoreError, Refused):
                self.arm(ROW_CHECK_PAUSE, check_again)
                return
            if is_outdated:
                if self.save_timer is not None:
                    # Take a snapshot, so that the loss of any unsaved changes is reported.
                    self._record()
                raise Superseded("its row was changed")

        return self._or_stop(check)

    def _meet_rival(self, loser: Displaced) -> Any:
        return self._check_row(loser.version)

    def _ending(self, reason: Any, error: BaseException | None, has_reply: bool) -> Ending:
        ending = SavedKeyLoop._ending(self, reason, error, has_reply)
        return "graceful" if ending == "deletion" else ending
