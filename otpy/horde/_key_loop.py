"""The message loop of a key's process: that of a GenServer, with what a key adds to it.

- It acknowledges the casts of routers (``_machines/routes.py``).
- It begins with the state that its predecessor handed over.
- It ends when it has been idle for long enough.
- When its supervisor stops it, it encodes the state for a successor, in ``handed_off``.

``_saved_key_loop.py`` has the subclass for keys whose state is saved.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn

from otpy import process
from otpy.behaviours._server_loop import Loop
from otpy.behaviours.results import UNSET, Ignore, Ok
from otpy.distribution.codec import DecodeError, decode, decode_exact, encode_stored
from otpy.gen_server import GenServer
from otpy.horde._horde import Horde
from otpy.horde._key_values import (
    DELETED,
    HAND_OFF,
    IGNORED,
    Displaced,
    KeyedChild,
    Posted,
    described,
    key_text,
)
from otpy.horde._tenure import Report, Tenure
from otpy.runtime.logger import logger
from otpy.runtime.mailbox import hold, queue_length
from otpy.runtime.marks import handles_message
from otpy.runtime.process_state import Call, Cast, Process
from otpy.terms.awaitables import is_awaitable, is_coroutine
from otpy.terms.errors import NotSendable
from otpy.terms.messages import Exit, Notice
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import SHUTDOWN, is_shutdown, is_word
from otpy.terms.values import same, type_of

LOG = logger("otpy.horde")
TAKEN = "$horde_taken"  # begins the acknowledgement of a ``Posted``
UNEXPECTED = GenServer[Any].handle_info  # the callback of a class that expects no plain messages
IDLE = (SHUTDOWN, "idle")
CHECKED_STATES = 20  # the first states of a class on a node, which are encoded as a test
CANNOT_MOVE = "%s %s in a move: %s; define hand_off(state) to return the part that can be sent"
LAST_REQUESTS_TIME = 0.5  # seconds for which a process that is to move still takes requests


class Step(Notice):
    """The message of a timer of the loop itself."""

    __slots__ = ("step",)

    def __init__(self, step: Callable[[], Any]) -> None:
        self.step = step


def start_key(horde: str, child: KeyedChild) -> Any:
    """Start the process of a key. The child specifications of all versions name this function."""
    from otpy.horde._key_start import start

    return start(horde, child)


class KeyLoop(Loop):
    """The loop of one key."""

    __slots__ = (
        "child",
        "continued",
        "handed_off",
        "horde",
        "identity",
        "inherited",
        "init_asks",
        "is_blank",
        "is_quick",
        "last_request",
        "now",
        "refuses_from",
        "supervisor",
        "taken",
        "tenure",
    )

    def of_key(self, found: Horde, tenure: Tenure, inherited: tuple[Any, ...]) -> None:
        """Set up a new loop."""
        self.horde: str = tenure.spec.start[1][0]
        self.child: KeyedChild = tenure.spec.start[1][1]
        self.supervisor, self.tenure, self.identity = found, tenure, tenure.key
        self.inherited = inherited  # the state to begin with, if there is one
        self.init_asks = False  # for that state
        self.continued = False  # True if ``handle_continue`` has followed ``init``
        self.is_blank = True  # it has neither inherited a state nor had a request
        self.handed_off: bytes | None = None  # empty if a successor needs nothing
        self.taken: dict[Pid, int] = {}  # the latest cast of each router
        self.refuses_from: float | None = None  # when it leaves requests to its successor
        self.is_quick = False  # True while a call needs nothing but its callback

    @property
    def key_text(self) -> str:
        """The key, which tools and reports show as the name of the process."""
        return key_text(self.child[1])

    def attach(self, proc: Process) -> None:
        Loop.attach(self, proc)
        self.now = proc.node.clock.now
        self.last_request = proc.born

    def ends_in_order(self, sender: Pid) -> bool:
        return sender == self.parent

    # The start.

    def handed_over(self, default: Any) -> Any:
        """Give ``init`` the state to begin with. What ``init`` returns then counts."""
        self.init_asks = True
        return self.inherited[0] if self.inherited else default

    def init_done(self, result: Any) -> Any:
        inherited, self.inherited = self.inherited, ()
        self.is_blank = not inherited
        began = None
        if type_of(result) is Ok:
            self.state = inherited[0] if inherited and not self.init_asks else result.state
            result = Ok(self.state, result.timeout, result.continue_)
            self.continued = result.continue_ is not UNSET
            self.tenure.is_active = self._is_active()
            if self.supervisor.options.idle_timeout is not None:
                self._arm(self.supervisor.options.idle_timeout, self._stop_if_idle)
            began = self._waiting(self._begin)
        return self._then(began, partial(Loop.init_done, self, result))

    def _is_active(self) -> bool:
        """Return whether the process may have work without a request, as ``init`` has left it."""
        proc, cls = self.proc, self.child[0]
        takes_messages = cls.handle_info is not UNEXPECTED or cls._otpy_every is not None
        is_known = proc.name or self.name or proc.monitored_by or len(proc.links or ()) > 1
        is_restarted = self.tenure.spec.restart != "temporary"
        has_work = self.continued or queue_length(proc) or proc.node.timers.has_any(proc.pid)
        return takes_messages or is_restarted or bool(has_work or is_known)

    def answer_starter(self, ok: bool, value: Any) -> None:
        if self.parent != self.supervisor.pid:
            return Loop.answer_starter(self, ok, value)
        self.starter = self.proc.handling = None
        self.tenure.starting = False
        process.send(
            self.supervisor.pid, Report(self.tenure, "started", (value, self.tenure.names))
        )

    def quit(self, reason: Any, start_error: Any) -> NoReturn:
        self.tenure.start_error = IGNORED if isinstance(start_error, Ignore) else start_error
        Loop.quit(self, reason, start_error)

    def _begin(self) -> None:
        """Do what must be done with the first state before the start has succeeded."""
        self._check_state()

    def _is_checked(self) -> bool:
        return self.supervisor.checked_states.get(self.child[0], 0) >= CHECKED_STATES

    def _check_state(self) -> None:
        """Warn of a state that cannot move, long before a deploy would lose it."""
        if self._is_checked():
            return
        checked, cls = self.supervisor.checked_states, self.child[0]
        checked[cls] = checked.get(cls, 0) + 1
        try:
            if not hasattr(cls, "hand_off"):  # that method may expect to be called only at the end
                encode_stored(self.state)
        except NotSendable as error:
            checked[cls] = CHECKED_STATES
            what = "unsaved changes" if hasattr(cls, "save_state") else "state"
            LOG.warning(CANNOT_MOVE, self._described(), f"would lose its {what}", error)

    # Messages.

    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        if kind is Call and self.is_quick and not self.special:
            self.last_request = self.now()
            return self._call(item)
        is_post = kind is Posted
        is_request = is_post or issubclass(kind, (Call, Cast))
        if self.suspended and (is_post or kind is Step or kind is Displaced):
            return self._hold(item)
        if kind is Exit and self.of_parent(item):  # the server may have been killed
            item = Exit(item.pid, SHUTDOWN)
        if kind is Displaced:
            return self._succeed(item)
        if kind is Step:
            return item.step()
        if is_request:
            self.last_request = self.now()
            refuses = self.refuses_from is not None and self.last_request >= self.refuses_from
            if refuses and not issubclass(kind, Cast):  # nobody would send that one again
                return self._hold(item)
        if is_post and (item := self._take(item)) is None:
            return None
        if is_request and not self.is_quick:
            self.is_blank = False
            if not self._is_checked():
                return self._then(Loop.handle(self, item), self._check_state)
            self.is_quick = self.refuses_from is None
        return Loop.handle(self, item)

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

    def _kept(self) -> Any:
        """Return the part of the state that moves and is saved. This may wait."""
        hand_off = getattr(self.module, "hand_off", None)
        if hand_off is None:
            return self.state
        kept = hand_off(self.state)
        return process.await_coroutine(kept) if is_coroutine(kept) else kept

    # The end.

    def _stop_if_idle(self) -> Any:
        timeout = self.supervisor.options.idle_timeout
        assert timeout is not None
        left = self.last_request + timeout - self.now()
        # Any message restarts the ``timeout=`` of a result, so the next check comes after that.
        self._arm((left if left > 0 else timeout) + (self.idle_timeout or 0), self._stop_if_idle)
        return None if left > 0 or self._has_work() else self._stop_idle()

    def _has_work(self) -> bool:
        """Return whether the process has a message, owes a reply, or waits for a timer."""
        proc = self.proc
        has_timer = self.idle_timeout is not None or proc.node.timers.has_pending(proc.pid)
        return has_timer or bool(queue_length(proc) or proc.deferred)

    def _stop_idle(self) -> Any:
        if not self._has_work():
            self.stop(IDLE, None)

    def hurry(self) -> None:
        """Leave the requests to a successor soon, because the process is about to be stopped.

        Its supervisor calls this. A long queue would otherwise use up the time to shut down.
        """
        self.refuses_from, self.is_quick = self.now() + LAST_REQUESTS_TIME, False

    def overflow(self) -> None:
        """End the process, because a node has too many casts for it. The locator calls this.

        A process that is about to move is spared, because it leaves requests to its successor.
        """
        limit = self.proc.limit
        if limit is not None and limit.overflow == "exit" and self.refuses_from is None:
            limit.end()

    def run_terminate(self, reason: Any) -> Any:
        if self.proc.term is not None and (reason is IDLE or same(reason, DELETED)):
            self.proc.term.is_done = True
        terminate = partial(Loop.run_terminate, self, reason)
        return self._then(self._waiting(partial(self._finish, reason)), terminate)

    def _finish(self, reason: Any) -> None:
        """Encode the state if the process ends for a move."""
        if self.refuses_from is not None and is_word(reason, SHUTDOWN):
            self._encode()
        elif is_shutdown(reason):
            self._tell_winner()

    def _encode(self) -> None:
        try:
            self.handed_off = encode_stored((HAND_OFF, self._kept(), None))
        except NotSendable as error:
            LOG.error(CANNOT_MOVE, self._described(), "loses its state", error)

    # Two processes of one key, after a long split. The horde stops one, whatever their states are.

    def _winner(self) -> Pid | None:
        entry = self.supervisor.children.entry(self.identity)
        winner = (None if entry is None else entry.pid) or self.tenure.winner
        return None if winner is None or self.proc.node.is_here(winner) else winner

    def _tell_winner(self) -> None:
        if not self.is_blank and not self.init_asks and (winner := self._winner()) is not None:
            with suppress(NotSendable):  # the horde logs that it has stopped this process
                process.send(winner, Displaced(0, encode_stored(self.state)))

    def _succeed(self, loser: Displaced) -> Any:
        """Take the loser's state if this process has none."""
        if loser.state is not None and self.is_blank and not self.init_asks:
            with suppress(DecodeError):
                self.state, self.is_blank = decode_exact(loser.state), False

    # Helpers.

    def _described(self) -> str:
        return described(self.horde, self.child)

    def _arm(self, seconds: float, step: Callable[[], Any]) -> Ref:
        ref = self.proc.node.new_ref()
        if seconds != float("inf"):
            self.proc.node.timers.arm(self.now() + seconds, ref, self.proc.pid, Step(step))
        return ref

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
