"""The message loop of a key's process: that of a GenServer, with what a key adds to it.

- It acknowledges each cast of ``horde.cast`` to the router of the sending node.
- It begins with the state that its predecessor handed over.
- It ends when it has been idle for long enough.
- When its supervisor stops it, it encodes the state for a successor, in ``handed_off``.

``_machines/life.py`` has its phases, and ``durable_loop.py`` the subclass for keys with a store.

The methods that are marked ``@waits`` are plain blocking code, and so is the function of a
``Step``. In an async process they run in a greenlet, which lets the event loop go on while they
wait. Such code must use ``complete`` to call a marked method, or any method that can reach one of
the user's callbacks.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import wraps
from math import inf
from typing import Any, NoReturn

from msgspec.structs import replace

from otpy import process
from otpy._behaviours._callback_module import CallbackModule
from otpy._behaviours._methods import MethodCall, call_method
from otpy._behaviours._server_loop import Loop
from otpy._behaviours._ticker import Ticker
from otpy._behaviours.results import UNSET, Ignore, Ok, Reply, Stop
from otpy._distribution.codec import DecodeError, decode, decode_exact, encode_stored
from otpy._distribution.codec._copying import needs_no_copy
from otpy._distribution.codec.format import PLAIN
from otpy._runtime._current import current
from otpy._runtime._mistakes import warn_once
from otpy._runtime.delivery import answer_later
from otpy._runtime.mailbox import hold, queued, unread
from otpy._runtime.marks import handles_message
from otpy._runtime.node import Node
from otpy._runtime.process_state import Call, Cast, From
from otpy.horde._children.local_child import ChildLoop, Report, callback
from otpy.horde._children.unsendable import explained
from otpy.horde._key._machines.life import Ending, Life
from otpy.horde._key.copies import copy_of_reply
from otpy.horde._key.horde import LocalHorde
from otpy.horde._key.local_key import LocalKey
from otpy.horde._key.saving import LOG
from otpy.horde._routing.key_values import (
    DELETED,
    HAND_OFF,
    IGNORED,
    TAKEN,
    Displaced,
    Posted,
    key_text,
)
from otpy.horde._rows.row import ClassRows, check_rows_of
from otpy.horde._storage.store import Maybe
from otpy.terms.awaitables import is_awaitable, is_coroutine
from otpy.terms.errors import BadArgument, NotSendable
from otpy.terms.messages import Exit, Notice
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import class_name
from otpy.terms.reasons import SHUTDOWN, is_shutdown, is_word
from otpy.terms.secrets import redacted
from otpy.terms.values import same, type_of

IDLE = (SHUTDOWN, "idle")
ARRIVAL_TIME = 30.0  # seconds for which a key waits for the request that has started it
# Seconds for which a key runs after a move, even if its ``idle_timeout`` has passed. It may then
# resume its tasks, and get the requests that were sent during the move.
TIME_AFTER_MOVE = 1.0
CHECKED_STATES = 20  # after how many requests of each class a node test-encodes the state
LONG_IDLE = 5  # warn if timers keep a key running for this many times its ``idle_timeout``
REPLACED = (
    "{}.init has called horde.handed_over() and returned another state, which replaces the saved "
    "or moved one. Unless this is a migration, return what handed_over() has given you, as in "
    "Ok(horde.handed_over(default=[]))"
)


class Step(Notice):
    """A message that makes a key's process call ``step`` between two callbacks."""

    __slots__ = ("step",)

    def __init__(self, step: Callable[[], None]) -> None:
        self.step = step


def waits(method: Callable[..., None]) -> Callable[..., Any]:
    """Let a method of a loop block. In an async process, the method then returns an awaitable."""

    @wraps(method)
    def enter(loop: Loop, *arguments: Any) -> Any:
        if not loop.is_async:
            return method(loop, *arguments)
        from otpy._runtime.tasks import run_sync

        return run_sync(method, loop, *arguments)

    return enter


class KeyLoop(ChildLoop):
    """The message loop of a key without a store, and the base class for stored keys."""

    __slots__ = (
        "child",
        "handed_off",
        "handler",
        "horde",
        "inherited",
        "init_reads_state",
        "is_blank",
        "is_on_local_cast",
        "is_quick",
        "last_request",
        "life",
        "local",
        "local_casts",
        "now",
        "taken",
    )

    def __init__(
        self, horde: LocalHorde, local: LocalKey, life: Life, inherited: Maybe, *arguments: Any
    ) -> None:
        self.horde = horde
        self.local = local
        self.life = life
        self.child = local.child
        self.now = horde.storage.now
        self.last_request = self.now()
        self.inherited = inherited  # the moved or loaded state
        self.init_reads_state = False  # True once ``init`` has called ``handed_over``
        # True while the process has neither inherited a state nor handled a request.
        self.is_blank = True
        self.is_quick = False  # True while calls can skip the checks in ``handle``
        self.taken: dict[Pid, int] = {}  # the number of the last cast accepted from each router
        # The number of casts accepted so far, not counting ``horde.cast`` from other nodes. A
        # program that is ending uses the count to find out whether its own casts are finished.
        self.local_casts = 0
        self.is_on_local_cast = False  # True if the latest message was counted in ``local_casts``
        # The encoded state for the next process, set during the stop; empty if it needs nothing.
        self.handed_off: bytes | None = None
        Loop.__init__(self, *arguments)

    @property
    def instance_name(self) -> str:
        """The key, which tools and reports show as the name of the process."""
        return redacted(key_text(self.child[1]))

    @property
    def has_hand_off(self) -> bool:
        return callback(self, "hand_off") is not None

    def local_child(self) -> LocalKey:
        return self.local

    @property
    def finishes_on_shutdown(self) -> bool:
        return False  # the horde times the stop of its keys, and passes their requests on

    @property
    def cleanup_time(self) -> float:
        return 0.0  # all keys stop together, in the time that the deadline keeps for them

    def ends_in_order(self, sender: Pid) -> bool:
        return sender == self.parent

    # The start.

    def run_init(self) -> Any:
        horde, cls = self.horde, self.child[0]
        # Check the class's ``horde.Row`` here too, because the caller's node may not know whether
        # the horde has a database.
        if rows := horde.node.own(ClassRows)[cls]:
            try:
                check_rows_of(cls, rows, None if horde.storage.queue else horde.name)
            except BadArgument as error:
                self._init_failed(error)
        self.local.has_reached_init = True
        return ChildLoop.run_init(self)

    def handed_over(self, default: Any) -> Any:
        self.init_reads_state = True
        return self.inherited[0] if self.inherited else default

    @waits
    def init_done(self, result: Any) -> None:
        inherited, self.inherited = self.inherited, ()
        given: Ok[Any] = result
        self.local.has_refused_start = isinstance(result, Stop)
        if not issubclass(type_of(result), Ok):
            return self.complete(Loop.init_done, self, result)  # fails the start
        self.is_blank = not inherited
        self.state = inherited[0] if inherited and not self.init_reads_state else given.state
        if inherited and self.init_reads_state and not self.has_hand_off:
            self._warn_if_replaced(inherited[0])
        self._own_first_state(given, inherited)
        timeout = self.horde.key_options.idle_timeout
        if timeout is not None:
            left = max(timeout - self.local.idle_for, min(timeout, TIME_AFTER_MOVE))
            self.arm(left, self._stop_if_idle)
            # Set ``has_timer`` before the start is reported. Other nodes then learn of the timer
            # together with the start, even if this node is lost right afterwards.
            self.local.has_timer |= given.timeout is not None or self._has_timer()
        self._begin()
        self.complete(Loop.init_done, self, Ok(self.state, given.timeout, given.continue_))
        if timeout is not None:
            self._note_timers()

    def _warn_if_replaced(self, given: Any) -> None:
        with suppress(NotSendable):
            if self.state is given or encode_stored(self.state) == encode_stored(given):
                return
        text = REPLACED.format(class_name(self.child[0]))
        warn_once(self.horde.node, "replaced_saved_state", text)

    def _own_first_state(self, given: Ok[Any], inherited: Maybe) -> None:
        """Make sure that the state belongs to this key alone, if it is saved."""

    def _begin(self) -> None:
        """Check and record the first state, after ``init`` and before the start is reported."""
        self.life.started()
        self.local.reason = "restart"
        if self.is_blank and self._moves_whole_state() and (why := self._why_unmovable()):
            self._init_failed(TypeError(why))

    def answer_starter(self, ok: bool, value: Any) -> None:
        if self.parent != self.horde.pid:
            return Loop.answer_starter(self, ok, value)
        self.starter: From | None = None
        self.proc.release_call()
        self.local.starting = False
        process.send(self.horde.pid, Report(self.local, "started", (value, self.local.names)))

    def quit(self, reason: Any, start_error: Any) -> NoReturn:
        self.local.start_error = IGNORED if isinstance(start_error, Ignore) else start_error
        Loop.quit(self, reason, start_error)

    # Finding out long before the first deploy whether the state will survive a move.

    def _moves_whole_state(self) -> bool:
        # The result of ``hand_off`` is not tested, because that callback may expect to run only
        # when the process ends.
        return self.local.saving is None and not self.has_hand_off

    def _why_unmovable(self) -> str | None:
        try:
            encode_stored(self.state)
        except NotSendable as error:
            why = explained(error)
            return f"{self.local.title} would lose its state in a move to another node: {why}"
        return None

    def _check_changed_state(self) -> None:
        self.horde.checked_states[self.child[0]] += 1
        if (why := self._why_unmovable()) is not None:
            self.horde.checked_states[self.child[0]] = CHECKED_STATES
            # The request cannot be refused, because there is no earlier state to return to.
            LOG.error("%s", why)

    # Replies.

    def run(self, module: CallbackModule) -> None:
        Loop.run(self, module)
        self.handler, self.handle_call = self.handle_call, self._run_handler

    def break_cycles(self) -> None:
        # These replace the wrappers from ``run``, which refer to this loop.
        self.handler = self.handle_call = self.module.handle_call

    def call_method(self, request: MethodCall, from_: Any, state: Any, /) -> Any:
        result = call_method(self, request, from_, state)
        if type(result) is Reply and type(result.reply) in PLAIN:
            return result  # pyright: ignore[reportUnknownVariableType]
        return self._finish_handler(from_, result)

    def _run_handler(self, request: Any, from_: From, state: Any, /) -> Any:
        return self._finish_handler(from_, self.handler(request, from_, state))

    def _finish_handler(self, from_: From, result: Any) -> Any:
        result = self.completed(result)
        if self.is_async and is_awaitable(result):
            return self._take_awaited_reply(from_, result)
        try:
            return self._take_reply(from_, result)
        finally:
            del result  # it may hold an error, whose traceback leads to this frame

    async def _take_awaited_reply(self, from_: From, result: Any) -> Any:
        return self._take_reply(from_, await result)

    def _take_reply(self, from_: From, result: Any) -> Any:
        has_reply = issubclass(type_of(result), (Reply, Stop)) and result.reply is not UNSET
        if not has_reply or needs_no_copy(result.reply):
            return result
        return replace(result, reply=self._copy_for(from_, result.reply))

    def _copy_for(self, from_: From, value: Any) -> Any:
        """Copy a reply for a local caller. A reply to another node is copied by being sent."""
        is_local = self.proc.node.is_here(from_.pid)
        return copy_of_reply(self.child[0], value, self.state) if is_local else value

    def holds_reply(self, from_: From, value: Any) -> bool:
        """Send a copy of a reply that this process gives with ``gen_server.reply``."""
        me = current()
        is_own_call = me is self.proc and from_.server == me.pid
        if is_own_call:
            answer_later(me, from_, True, self._copy_for(from_, value))
        return is_own_call

    # Messages.

    # This method is not marked ``@waits``, because a greenlet would take longer than a whole cast.
    @handles_message
    def handle(self, item: Any) -> Any:
        kind = type_of(item)
        self.is_on_local_cast = False
        if kind is Call and self.is_quick and not self.special:
            self.last_request = self.now()
            return self._call(item)
        is_step = issubclass(kind, Step)
        if self.suspended and (kind is Posted or is_step or kind is Displaced):
            return self._set_aside(item)
        if is_step:
            return self._run_step(item)
        if kind is Displaced:
            return self._meet_rival(item)
        # Treat every exit of the parent as a request to stop gracefully, even if it was killed.
        if kind is Exit and self.of_parent(item):
            return Loop.handle(self, Exit(item.pid, SHUTDOWN))
        if kind is not Posted and not issubclass(kind, (Call, Cast)):
            # Look for pending timers only after the callback, because the callback may set a timer.
            outcome = Loop.handle(self, item)
            has_timeout = self.horde.key_options.idle_timeout is not None
            return self._then(outcome, self._note_timers) if has_timeout else outcome
        self.last_request = self.now()
        self.local.idle_for = 0.0
        if not self.life.takes_requests(self.last_request) and self._can_wait(item):
            return self._set_aside(item)
        if kind is Posted and (item := self._take(item)) is None:
            return None
        if issubclass(kind, Cast):
            self._note_local_cast()
        if not self.is_quick:
            self.life.has_had_request = True
            self.local.is_requested = False
            self.is_blank = False
            is_class_checked = self.horde.checked_states[self.child[0]] >= CHECKED_STATES
            if not is_class_checked and self._moves_whole_state():
                return self._then(Loop.handle(self, item), self._check_changed_state)
            self.is_quick = not self.life.is_moving
        return Loop.handle(self, item)

    @waits
    def _run_step(self, item: Step) -> None:
        item.step()

    def _then(self, outcome: Any, check: Callable[[], None]) -> Any:
        """Call ``check``, which must not block, once the callback behind ``outcome`` has ended."""

        async def later() -> None:
            await outcome
            check()

        return later() if self.is_async and is_awaitable(outcome) else check()

    def _can_wait(self, request: Any) -> bool:
        """Return whether a request may be held back, perhaps until the process has ended."""
        if isinstance(request, Call):
            # A negative tag means that the caller sends the call again if this process never
            # handles it. Other calls are held back only during a move, because later casts from the
            # same caller would overtake them.
            return request.from_.tag < 0 or self.life.is_moving
        # A router resends its casts, but a cast sent directly to the pid would be lost.
        return isinstance(request, Posted)

    def _set_aside(self, item: Any) -> None:
        hold(self.proc, item)
        if self.proc.limit is not None:
            self.proc.limit.settle_held()

    def _take(self, post: Posted) -> Cast | None:
        """Acknowledge a message of ``horde.cast``, and return the cast if it arrived in order."""
        router = post.router
        taken = self.taken.get(router, 0)
        limit = self.proc.limit
        stated = None if limit is None else (limit.size, limit.overflow)
        if post.body is None:
            process.send(router, (TAKEN, post.target, taken, True, stated))
        if post.body is None or post.previous != taken:
            return None
        self.taken[router] = post.number
        if router.node == self.proc.pid.node:
            self._note_local_cast()  # count the cast before the router drops its own record
        process.send(router, (TAKEN, post.target, post.number, False, stated))
        try:
            return Cast(decode(post.body))
        except DecodeError as error:
            LOG.error(
                "a cast from the node %s to %s is dropped, because this node cannot decode it: %s",
                router.node,
                self.local.title,
                error,
            )
            return None

    def _note_local_cast(self) -> None:
        self.is_on_local_cast = True
        self.local_casts += 1

    def kept_state(self) -> Any:
        """Return the part of the state that moves and is saved. This may wait."""
        hand_off = getattr(self.module, "hand_off", None)
        if hand_off is None:
            return self.state
        kept = hand_off(self.state)
        return process.await_coroutine(kept) if is_coroutine(kept) else kept

    # The option ``idle_timeout``.

    def _stop_if_idle(self) -> None:
        timeout = self.horde.key_options.idle_timeout
        assert timeout is not None
        self._note_timers()
        left = self._idle_time_left()
        # A key that has just moved may be busy only with its start. Check it again soon, because it
        # may move on before a whole timeout has passed.
        pause = left if left > 0 else min(timeout, self.now() - self.last_request)
        # Any message restarts the ``timeout=`` that a callback has returned, and so would this
        # check. Delay the next check, so that the callback's timeout can fire first.
        self.arm(pause + (self.idle_timeout or 0), self._stop_if_idle)
        if self.now() - self.last_request >= LONG_IDLE * timeout and self._has_timer():
            warn_once(
                self.proc.node,
                "never_idle_server",
                f"Timers keep a server of the class {class_name(self.child[0])} running long past "
                f"the idle_timeout of the horde {self.horde.name}. For periodic work, give the "
                "class every= and handle_tick, which let an idle server stop; for a deadline, "
                "use horde.set_alarm. A server that stops loses its state, unless the state is "
                "saved",
            )
        if left > 0:
            return
        if not self._has_work():
            self._stop_idle()
        elif unread(self.proc) and not self._has_timer():
            # A periodic message may be due at the same instant as each of these checks. So check
            # once more behind the messages that wait now.
            self.proc.put(Step(self._stop_if_still_idle))

    def _stop_if_still_idle(self) -> None:
        if self._idle_time_left() <= 0 and not self._has_work():
            self._stop_idle()

    def _idle_time_left(self) -> float:
        timeout = self.horde.key_options.idle_timeout
        assert timeout is not None
        return self.last_request + timeout - self.local.idle_for - self.now()

    def _has_timer(self) -> bool:
        return self.idle_timeout is not None or self.proc.node.timers.has_pending(self.proc.pid)

    def _note_timers(self) -> None:
        """Let the key's next node know whether a timer keeps the key running."""
        local = self.local
        # A timer that has just fired is in the mailbox, and its handler may set the next one.
        has_timer = self._has_timer() or (local.has_timer and unread(self.proc) > 0)
        if has_timer != local.has_timer:
            local.has_timer = has_timer
            self.horde.changed_keys.append(local.identity)

    def _note_idle_time(self) -> None:
        """Let the key's next node know for how long the key has been idle."""
        local = self.local
        # Timers and unanswered calls end with the process, and need time to reach the next one.
        if local.has_timer or self.proc.deferred:
            local.idle_for = 0.0
        else:
            local.idle_for += self.now() - self.last_request

    def _has_work(self) -> bool:
        """Return whether a message, an owed reply or a timer is pending. Ticks do not count."""
        has_message = any(type_of(item) is not Ticker for item in queued(self.proc, 2))
        is_busy = has_message or bool(self.proc.deferred)
        return is_busy or self._has_timer() or self._awaits_request()

    def _awaits_request(self) -> bool:
        is_early = self.now() - self.last_request < ARRIVAL_TIME
        return self.local.is_requested and not self.life.has_had_request and is_early

    def _stop_idle(self) -> None:
        if not self._has_work():
            self.stop(IDLE, None)

    # Methods that other processes call.

    def evict(self) -> bool:
        """Ask the process to stop as if idle; return False if a stop would lose state or work."""
        return False

    def hurry(self) -> None:
        """Announce a move, so that the process soon leaves new requests to the next process."""
        self.life.hurry(self.now())
        self.is_quick = False

    def overflow(self) -> None:
        """Apply ``overflow="exit"`` because a router holds too many casts for this key."""
        limit = self.proc.limit
        if limit is not None and limit.overflow == "exit" and not self.life.is_moving:
            limit.end()

    # The end.

    def stop(
        self,
        reason: Any,
        item: Any,
        then: Callable[[], None] | None = None,
        error: BaseException | None = None,
    ) -> NoReturn:
        if self.standby is None:
            self.life.stop(self._ending(reason, error, has_reply=then is not None))
        Loop.stop(self, reason, item, then, error)

    def _ending(self, reason: Any, error: BaseException | None, has_reply: bool) -> Ending:
        if same(reason, DELETED):
            return "deletion"
        return "graceful" if has_reply or is_shutdown(reason) else "crash"

    @waits
    def run_terminate(self, reason: Any) -> None:
        if self.proc.term is not None and (reason is IDLE or same(reason, DELETED)):
            self.proc.term.is_done = True
        if self.life.is_moving and self.horde.key_options.idle_timeout is not None:
            self._note_timers()
            self._note_idle_time()
        self._finish(reason)
        self._call_terminate(reason)

    def _call_terminate(self, reason: Any) -> None:
        self.complete(Loop.run_terminate, self, reason)

    def _finish(self, reason: Any) -> None:
        if self.life.is_moving and is_word(reason, SHUTDOWN):
            self._encode()
        elif is_shutdown(reason):
            self._tell_winner()
        self.life.stopped(has_succeeded=self.life.ending == "deletion")

    def _encode(self) -> None:
        try:
            self.handed_off = encode_stored((HAND_OFF, self.kept_state(), None))
        except NotSendable as error:
            LOG.error(
                "%s loses its state in a move to another node: %s",
                self.local.title,
                explained(error),
            )

    def _terminate_failed(self, error: BaseException) -> tuple[Any, BaseException]:
        failure = Loop._terminate_failed(self, error)
        caller = self.proc.handling
        if self.life.phase == "deleted" and caller is not None and caller.tag > 0:
            # ``terminate`` has failed, but the key is deleted, so ``horde.delete`` succeeds.
            self.refuse_request(caller, DELETED)
        return failure

    # Duplicate processes of one key, after a long network split. The horde stops one of the two
    # without comparing their states.

    def _winner(self) -> Pid | None:
        entry = self.horde.children.entry(self.local.identity)
        winner = (None if entry is None else entry.pid) or self.local.winner
        return None if winner is None or self.proc.node.is_here(winner) else winner

    def _tell_winner(self) -> None:
        if self.is_blank or self.init_reads_state:
            return
        if (winner := self._winner()) is not None:
            with suppress(NotSendable):  # no warning needed: the horde logs this stop
                process.send(winner, Displaced(0, encode_stored(self.state)))

    def _meet_rival(self, loser: Displaced) -> Any:
        """Adopt the state of a stopped duplicate, if this process has only its initial state."""
        if loser.state is not None and self.is_blank and not self.init_reads_state:
            with suppress(DecodeError):
                self.state = decode_exact(loser.state)
                self.is_blank = False

    # Helpers.

    def arm(self, seconds: float, step: Callable[[], None], kind: type[Step] = Step) -> Ref:
        ref = self.proc.node.new_ref()
        if seconds < inf:
            self.proc.node.timers.arm(self.now() + seconds, ref, self.proc.pid, kind(step))
        return ref

    def complete(self, method: Callable[..., Any], *arguments: Any) -> None:
        """Call a method that may reach a callback, and wait until an async callback has finished.

        In an async process, the asyncio task makes the call and not the greenlet. Otherwise a
        blocking call in a plain callback would succeed instead of raising ``WouldBlockLoop``.
        """
        if self.is_async:
            from otpy._runtime.tasks import step_in_task

            step_in_task(method, *arguments)
        else:
            method(*arguments)


def loop_of(node: Node, pid: Pid | None) -> KeyLoop | None:
    proc = None if pid is None else node.procs.get(pid)
    return proc.server if proc is not None and isinstance(proc.server, KeyLoop) else None
