"""The message loop of a key's process: that of a GenServer, with what a key adds to it.

- It acknowledges the casts of routers (``_machines/routes.py``).
- It begins with the state that its predecessor handed over, or else with the saved one.
- It saves the state. Without a ``save_interval`` the replies wait until that has succeeded.
- It ends when it has been idle for long enough.
- When its supervisor stops it, it encodes the state for a successor, in ``handed_off``.
"""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from otpy import gen_server, process
from otpy.behaviours._callback_module import CallbackModule
from otpy.behaviours._loop import BehaviourLoop
from otpy.behaviours._server_loop import Loop
from otpy.behaviours._start import LOOP_MAKER
from otpy.behaviours.results import UNSET, NoReply, Ok, Reply
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode_stored
from otpy.horde._key_saving import (
    HAND_OFF,
    SAVED_HAND_OFF,
    Saving,
    StoreFailed,
    Superseded,
    digest_of,
)
from otpy.horde._key_values import Displaced, KeyedChild, Posted, described, key_text
from otpy.horde._supervisor_server import Horde, find
from otpy.horde._tenure import tenure_of
from otpy.runtime._current import current
from otpy.runtime.delivery import answer
from otpy.runtime.logger import logger
from otpy.runtime.mailbox import hold, queue_length
from otpy.runtime.marks import handles_message
from otpy.runtime.problems import Problem
from otpy.runtime.process_state import Call, Cast, From, Process
from otpy.terms.awaitables import is_awaitable, is_coroutine
from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.messages import Notice
from otpy.terms.pid import Pid
from otpy.terms.reasons import SHUTDOWN, is_shutdown, is_word
from otpy.terms.texts import text_of
from otpy.terms.values import type_of

LOG = logger("otpy.horde")
TAKEN = "$horde_taken"  # begins the acknowledgement of a ``Posted``
LOAD_FAILED = "load_failed"  # begins the reason of a start that is worth repeating
IDLE, OUTDATED, SUPERSEDED = (SHUTDOWN, "idle"), (SHUTDOWN, "outdated"), (SHUTDOWN, "superseded")
FIRST_PAUSE = 0.1  # seconds between a failed save and the next attempt
LONGEST_PAUSE = 2.0  # seconds
LAST_REQUESTS_TIME = 0.5  # seconds for which a process that is to move still takes requests


class Alarm(Notice):
    """The message of a timer of the loop itself."""

    __slots__ = ("step",)

    def __init__(self, step: Callable[[], Any]) -> None:
        self.step = step


def start_key(horde: str, child: KeyedChild) -> Any:
    """Start the process of a key through the ``start_link`` of its class, with a ``KeyLoop``."""
    cls, key = child
    tenure = tenure_of(current())
    assert tenure is not None
    hand_off, tenure.handed_over = tenure.handed_over, None  # only the loop knows its form
    setup = find(current().node, horde), horde, child, tenure.key, _opened(hand_off, horde, child)
    used: list[bool] = []

    def make(module: CallbackModule, *arguments: Any) -> BehaviourLoop | None:
        if type(module) is not cls or used:
            return None
        used.append(True)
        return KeyLoop(module, *arguments).of_key(*setup)

    current().standby_allowed = None  # the horde takes over a key; a standby would hold its casts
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


def _opened(hand_off: Any, horde: str, child: KeyedChild) -> Any:
    """Return a hand-off with its state decoded, or None if the state must be loaded instead.

    After a rollback the class may be unable to read the state, but ``load_state`` still can.
    """
    if hand_off is None or hand_off[0] != SAVED_HAND_OFF:
        return hand_off
    try:
        return HAND_OFF, decode_exact(hand_off[1]), hand_off[2]
    except DecodeError as error:
        if not hasattr(child[0], "load_state"):
            raise
        LOG.debug("%s loads its state from the store: %s", described(horde, child), error)
        return None


class KeyLoop(Loop):
    """The loop of one key."""

    __slots__ = (
        "child",
        "handed_off",
        "horde",
        "identity",
        "inherited",
        "init_asks",
        "is_blank",
        "is_quick",
        "key_text",
        "last_request",
        "now",
        "pause",
        "refuses_from",
        "replies",
        "save_is_due",
        "saving",
        "supervisor",
        "taken",
    )

    def of_key(
        self, found: Horde, horde: str, child: KeyedChild, identity: Any, hand_off: Any
    ) -> "KeyLoop":
        """Set up a new loop, and return it."""
        self.horde, self.child, self.key_text = horde, child, key_text(child[1])
        self.supervisor, self.identity = found, identity
        self.saving = Saving(child, found.store_calls) if hasattr(child[0], "save_state") else None
        self.inherited: tuple[Any, ...] = ()  # the state to begin with, if there is one
        self.init_asks = False  # for that state
        self.is_blank = True  # it has neither inherited a state nor had a request
        self.handed_off: bytes | None = None
        self.taken: dict[Pid, int] = {}  # the latest cast of each router
        self.replies: list[tuple[From, Any]] = []  # that wait for a save
        self.save_is_due = False  # a timer is armed for it
        self.pause = 0.0  # after the latest failed save; 0 while saves succeed
        self.refuses_from: float | None = None  # when it leaves requests to its successor
        self.is_quick = False  # True while a call needs nothing but its callback
        if hand_off is not None:
            _, state, saved = hand_off[:3]
            self.inherited = (state,)
            if self.saving is not None and saved is not None:
                self.saving.version, self.saving.attempts = saved[0], list(saved[1])
                self.save_is_due = saved[2]
        self._hold_replies()
        return self

    def run(self, module: CallbackModule) -> None:
        Loop.run(self, module)
        if hasattr(self, "saving"):  # ``sys.change_code`` has changed the class
            self._hold_replies()

    def _hold_replies(self) -> None:
        if self.saving is not None and self.supervisor.options.save_interval is None:
            self.handle_call = partial(self._holding_reply, self.handle_call)

    def attach(self, proc: Process) -> None:
        Loop.attach(self, proc)
        self.now = proc.node.clock.now
        self.last_request = self.now()

    def ends_in_order(self, sender: Pid) -> bool:
        return sender == self.parent

    # The start.

    def run_init(self) -> Any:
        # A predecessor without callbacks for saving does not know the version in the store.
        if self.saving is None or (self.inherited and (self.saving.version or self.save_is_due)):
            return Loop.run_init(self)
        self.begin_work()
        return self._then(self._waiting(self._load), partial(Loop.run_init, self))

    def _load(self) -> None:
        assert self.saving is not None
        try:
            loaded = self.saving.load(self.module)
        except StoreFailed as error:
            self._report(error)
            self.quit((SHUTDOWN, LOAD_FAILED), (LOAD_FAILED, str(error)))
        except TypeError as error:
            self._init_failed(error)
        self._problem().clear()
        self.save_is_due = bool(self.inherited)
        self.inherited = self.inherited or loaded

    def handed_over(self, default: Any) -> Any:
        """Give ``init`` the state to begin with. What ``init`` returns then counts."""
        self.init_asks = True
        return self.inherited[0] if self.inherited else default

    def init_done(self, result: Any) -> Any:
        inherited, self.inherited = self.inherited, ()
        self.is_blank = not inherited
        continues, noted = False, None
        if type_of(result) is Ok:
            state: Any = inherited[0] if inherited and not self.init_asks else result.state
            result = Ok(state, result.timeout, result.continue_)
            continues = result.continue_ is not UNSET
            if self.supervisor.options.idle_timeout is not None:
                self._arm(self.supervisor.options.idle_timeout, self._stop_if_idle)
            if self.save_is_due:
                self._arm(0.0, self._save_on_time)
            elif self.saving is not None:
                self.state = state
                noted = self._waiting(self._note_unchanged)
        outcome = self._then(noted, partial(Loop.init_done, self, result))
        return self._then(outcome, self._changed) if continues else outcome

    def _note_unchanged(self) -> None:
        """Note that the first state needs no saving."""
        assert self.saving is not None
        try:
            self.saving.digest = digest_of(self._kept())
        except Exception as error:  # noqa: BLE001 - of ``hand_off``; the starter gets it
            self._init_failed(error)

    # Messages.

    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        if kind is Call and self.is_quick and not self.special:
            self.last_request = self.now()
            return self._call(item)
        is_post = kind is Posted
        is_request = is_post or issubclass(kind, (Call, Cast))
        if self.suspended and (is_post or kind is Alarm or kind is Displaced):
            return self._hold(item)
        if kind is Displaced:
            return self._succeed(item)
        if kind is Alarm:
            return item.step()
        if is_request:
            self.last_request = self.now()
            refuses = self.refuses_from is not None and self.last_request >= self.refuses_from
            if refuses and not issubclass(kind, Cast):  # nobody would send that one again
                return self._hold(item)
        if is_post and (item := self._take(item)) is None:
            return None
        if is_request:
            self.is_blank = False
            if self.saving is None:
                self.is_quick = self.refuses_from is None
        outcome = Loop.handle(self, item)
        return outcome if self.saving is None else self._then(outcome, self._changed)

    def _hold(self, item: Any) -> None:
        hold(self.proc, item)
        if self.proc.limit is not None:
            self.proc.limit.settle_held()

    def _take(self, post: Posted) -> Cast | None:
        """Acknowledge a post; return its cast if that is the next one."""
        router, taken = post.router, self.taken.get(post.router, 0)
        limit = self.proc.limit
        stated = None if limit is None else (limit.size, limit.overflow)
        if post.body is None:
            process.send(router, (TAKEN, post.target, taken, True, stated))
        if post.body is None or post.previous != taken:
            return None
        self.taken[router] = post.number
        process.send(router, (TAKEN, post.target, post.number, False, stated))
        try:
            return Cast(decode(post.body))
        except DecodeError as error:
            LOG.error("a cast of %s to %s is dropped: %s", router.node, self._described(), error)
            return None

    def go_on(self, arg: Any) -> Any:
        if not self.replies:
            return Loop.go_on(self, arg)
        return self._then(self._changed(), partial(Loop.go_on, self, arg))

    # Saving.

    def _holding_reply(self, callback: Callable[..., Any], *args: Any) -> Any:
        """Call ``handle_call``, and keep its reply until the state is saved."""

        def held(result: Any) -> Any:
            reply: Reply[Any] = result
            if not issubclass(type_of(result), Reply):
                return result
            self.replies.append((args[1], reply.reply))
            return NoReply(reply.state, reply.timeout, reply.continue_)

        async def later(result: Any) -> Any:
            return held(await result)

        result = callback(*args)
        return later(result) if self.is_async and is_awaitable(result) else held(result)

    def _changed(self) -> Any:
        """Save the state, now or later, because a callback may have changed it."""
        if self.saving is None or self.save_is_due:
            return None
        interval = self.supervisor.options.save_interval
        if interval is None:
            return self._waiting(self._save_or_stop)
        self.save_is_due, self.is_quick = True, self.refuses_from is None
        self._arm(interval, self._save_on_time)
        return None

    def _save_on_time(self) -> Any:
        self.save_is_due = self.is_quick = False
        return self._waiting(self._save_or_stop)

    def _save_or_stop(self) -> None:
        try:
            self._save()
        except StoreFailed:
            if not self.save_is_due:
                self.save_is_due = True
                self._arm(self.pause, self._save_on_time)
        except Superseded as error:
            self._report_superseded(error)
            self.stop(SUPERSEDED, None)
        except Exception as error:  # noqa: BLE001 - ends this process, with a report
            self.crash(error, None)

    def _save(self) -> None:
        """Save the state, and send the replies that have waited for that."""
        assert self.saving is not None
        try:
            self.saving.save(self.module, self._kept())
        except StoreFailed as error:
            self.pause = min(max(FIRST_PAUSE, 2 * self.pause), LONGEST_PAUSE)
            self._report(error)
            raise
        if self.pause:
            self.pause = 0.0
            self._problem().clear()
        replies, self.replies = self.replies, []
        for from_, value in replies:
            gen_server.reply(from_, value)

    def _kept(self) -> Any:
        """Return the part of the state that moves and is saved. This may wait."""
        hand_off = getattr(self.module, "hand_off", None)
        if hand_off is None:
            return self.state
        kept = hand_off(self.state)
        return process.await_coroutine(kept) if is_coroutine(kept) else kept

    def _problem(self) -> Problem:
        return Problem(self.proc.node, LOG, "horde_store", self.horde, owner=self.supervisor.pid)

    def _report(self, error: StoreFailed) -> None:
        text = f"the store fails for {self._described()}: {error}"
        self._problem().report(text, logging.ERROR, exc_info=error.__cause__)

    def _report_superseded(self, error: Superseded) -> None:
        self.saving = None
        why = f"another process has saved the key: {error}"
        self._report_loss(f"ends and loses its unsaved changes, because {why}")

    def _report_loss(self, what: str) -> None:
        self.proc.node.deadline.report_loss(LOG, f"{self._described()} {what}")

    # The end.

    def _stop_if_idle(self) -> Any:
        timeout = self.supervisor.options.idle_timeout
        assert timeout is not None
        left = self.last_request + timeout - self.now()
        if left > 0 or queue_length(self.proc) or self.proc.deferred:
            self._arm(left if left > 0 else timeout, self._stop_if_idle)
            return None

        def stop() -> None:
            if self.pause or queue_length(self.proc):  # the store has failed, or has taken a while
                self._arm(timeout, self._stop_if_idle)
            else:
                self.stop(IDLE, None)

        return self._then(None if self.saving is None else self._waiting(self._save_or_stop), stop)

    def hurry(self) -> None:
        """Leave the requests to a successor soon, because the process is about to be stopped.

        Its supervisor calls this. A long queue would otherwise use up the time to shut down.
        """
        self.refuses_from, self.is_quick = self.now() + LAST_REQUESTS_TIME, False

    def hand_off_during_save(self) -> bytes | None:
        """Return a hand-off with the state that is being saved, or None if no save is under way.

        The supervisor calls this, on its own thread, if the process is slow to stop. The successor
        treats the save as one that has failed and may have succeeded after all.
        """
        saving = self.saving
        if saving is None or (under_way := saving.under_way) is None:
            return None
        state, version, attempts = under_way
        try:
            data = encode_stored((HAND_OFF, state, (version, attempts, True)))
        except Exception:  # noqa: BLE001 - the supervisor logs the loss
            return None
        return data if saving.under_way is under_way else None  # else the state may have changed

    def overflow(self) -> None:
        """End the process, because a node has too many casts for it. The locator calls this.

        A process that is about to move is spared, because it leaves requests to its successor.
        """
        limit = self.proc.limit
        if limit is not None and limit.overflow == "exit" and self.refuses_from is None:
            limit.end()

    def run_terminate(self, reason: Any) -> Any:
        terminate = partial(Loop.run_terminate, self, reason)
        if reason is SUPERSEDED or not is_shutdown(reason):
            return terminate()
        return self._then(self._waiting(partial(self._finish, reason)), terminate)

    def _finish(self, reason: Any) -> None:
        """Save the state for the last time, and encode it if the process ends for a move."""
        failure: StoreFailed | None = None
        try:
            if self.saving is not None:
                self._save()
        except StoreFailed as error:
            failure = error
        except Superseded as error:
            self._report_superseded(error)
            self._fail_call(SUPERSEDED)
            return
        except Exception as error:
            self._report_loss(f"ends; its unsaved changes are lost: {text_of(error)}")
            raise
        if failure is not None:
            self._fail_call(("not_saved", str(failure)))
        if self.refuses_from is not None and is_word(reason, SHUTDOWN):
            self._encode(failure is not None)
        else:
            self._tell_winner()
        if failure is not None and self.handed_off is None:
            self._report_loss(f"ends; its unsaved changes are lost: {failure}")
        elif failure is not None:  # the horde reports the loss if there is no successor
            text = "%s ends; its unsaved changes are lost unless it has a successor: %s"
            LOG.warning(text, self._described(), failure)

    def _fail_call(self, reason: Any) -> None:
        """Fail the request that has ended the process, because its effect is not saved."""
        from_, self.proc.handling = self.proc.handling, None
        if from_ is not None:
            answer(self.proc, from_, False, reason)

    def _encode(self, is_unsaved: bool) -> None:
        saving = self.saving
        saved = None if saving is None else (saving.version, saving.attempts, is_unsaved)
        try:
            if saving is None or is_unsaved:
                self.handed_off = encode_stored((HAND_OFF, self._kept(), saved))
            else:
                state = encode_stored(self._kept())
                self.handed_off = encode_stored((SAVED_HAND_OFF, state, saved))
        except NotSendable as error:
            if saving is None:
                LOG.error(
                    "%s loses its state in a move: %s; define hand_off(state) to return the part "
                    "that can be sent",
                    self._described(),
                    error,
                )

    # Two processes of one key, after a long split. The horde stops one, whatever their states are.

    def _tell_winner(self) -> None:
        entry = self.supervisor.children.entry(self.identity)
        winner = None if entry is None else entry.pid
        if winner is None or self.proc.node.is_here(winner):
            return
        if self.saving is not None:
            process.send(winner, Displaced(self.saving.version, None))
        elif not self.is_blank and not self.init_asks:
            with suppress(NotSendable):  # the horde logs that it has stopped this process
                process.send(winner, Displaced(0, encode_stored(self.state)))

    def _succeed(self, loser: Displaced) -> Any:
        """Take the loser's state if this process has none; end if the store has a newer one."""
        if self.saving is not None and self.saving.version < loser.version:
            self.stop(OUTDATED, None)
        if loser.state is not None and self.is_blank and not self.init_asks:
            with suppress(DecodeError):
                self.state, self.is_blank = decode_exact(loser.state), False

    # Helpers.

    def _described(self) -> str:
        return described(self.horde, self.child)

    def _arm(self, seconds: float, step: Callable[[], Any]) -> None:
        if seconds != float("inf"):
            node = self.proc.node
            node.timers.arm(self.now() + seconds, node.new_ref(), self.proc.pid, Alarm(step))

    def _waiting(self, work: Callable[[], None]) -> Any:
        """Do work that may wait. In an async process, return the awaitable that does it."""
        if not self.is_async:
            return work()
        from otpy.runtime.tasks import run_sync

        return run_sync(work)

    def _then(self, outcome: Any, step: Callable[[], Any]) -> Any:
        """Take a step after another one, whose ``outcome`` may have to be awaited."""
        if not (self.is_async and is_awaitable(outcome)):
            return step()

        async def both() -> None:
            await outcome
            last = step()
            if is_awaitable(last):
                await last

        return both()
