"""Assertions about messages and exits, as ExUnit has them, and waiting for a condition."""

import inspect
import time
from collections.abc import Callable
from typing import Any, Self

from otpy import process
from otpy._runtime import waiting
from otpy._runtime._current import check_may_wait, current, current_or_none, may_wait
from otpy._runtime.arguments import check_function, check_seconds
from otpy._runtime.mailbox import queued
from otpy._system import clocks
from otpy._system.frozen_time import frozen_now
from otpy.terms.errors import BadArgument, CallExit, ProcessExit, ReceiveTimeout
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_a, same
from otpy.testing._timeouts import CONFIGURED as CONFIGURED
from otpy.testing._timeouts import TIMEOUTS as TIMEOUTS

FIRST_PAUSE = 0.001  # seconds between two probes, at first
LAST_PAUSE = 0.02  # seconds between two probes, in the end
SHOWN_MESSAGES = 10  # messages that a failed assertion lists
UNDER_FREEZEGUN = (
    "freezegun has frozen the time, but delays take real seconds: moving its clock does not "
    "shorten the delay of a timer, an alarm or a saved task. To skip the delay of an alarm or a "
    "saved task, use time-machine"
)
Where = Callable[[Any], bool]


class Probing[T]:
    """The results of repeated probes, until one is true or the time is over."""

    def __init__(self, timeout: float, now: Callable[[], float]) -> None:
        self._timeout = timeout
        self._now = now
        self._began = now()
        self._value: Any = None
        self._error: AssertionError | None = None

    def saw(self, value: T) -> None:
        self._value, self._error = value, None

    def failed(self, error: AssertionError) -> None:
        """Record a failed assertion, which counts as not yet true."""
        self._value, self._error = None, error

    @property
    def over(self) -> bool:
        return bool(self._value) or self._now() >= self._began + self._timeout

    @property
    def pause(self) -> float:
        """Seconds until the next probe: a fiftieth of the wait so far, to spare CPU time."""
        waited = self._now() - self._began
        return min(max(waited / 50, FIRST_PAUSE), LAST_PAUSE)

    def result(self) -> T:
        """Return the first true result. Raises ``AssertionError`` if there was none."""
        if self._value:
            value: T = self._value
            return value
        late = f"never true within {self._timeout} seconds: {shown(self._value)}"
        if frozen_now() is None:
            raise self._error or AssertionError(late)
        if self._error is None:
            raise AssertionError(f"{late}. {UNDER_FREEZEGUN}")
        self._error.add_note(UNDER_FREEZEGUN)
        raise self._error


def eventually[T](probe: Callable[[], T], timeout: Seconds | None = None) -> T:
    """Call ``probe`` repeatedly until it returns something true, and return that value.

    ::

        pid = eventually(lambda: gen_server.whereis("stock"))

    The test fails after ``timeout`` seconds. The default is 5, unless you set
    ``otpy_eventually_timeout`` in your pytest configuration. ``probe`` may contain assertions: an
    ``AssertionError`` counts as "not yet", and the last such error is raised at the timeout.

    A green or simulated process lets other processes run meanwhile, and measures the time by its
    node's clock. In a coroutine, use ``await otpy.testing.aio.eventually(...)``.
    """
    timeout = in_seconds(timeout)
    check_function("eventually", probe)
    timeout = check_seconds("timeout", TIMEOUTS.eventually if timeout is None else timeout)
    check_may_wait("testing.eventually", "otpy.testing.aio.eventually")
    return probed(probe, timeout)


def probed[T](probe: Callable[[], T], timeout: float) -> T:
    """Run ``eventually``, even in a coroutine, where it blocks the event loop."""
    me = current_or_none() if may_wait() else None
    probing: Probing[T] = Probing(timeout, clocks.monotonic if me is None else me.node.clock.now)
    while True:
        try:
            probing.saw(probe())
        except AssertionError as error:
            probing.failed(error)
        if probing.over:
            return probing.result()
        if me is None:
            time.sleep(probing.pause)
        else:
            process.sleep(probing.pause)


class Expected:
    def __init__(self, what: tuple[Any, ...], where: Where | None) -> None:
        kinds = tuple(one for one in what if isinstance(one, type))
        if not what and where is None:
            raise BadArgument("expected types, a value or where= to say which message is meant")
        if what and len(kinds) != len(what) and len(what) != 1:
            raise BadArgument(f"{shown(what)}: expected types, or one value")
        self.what = what
        self.kinds: tuple[type, ...] = kinds
        self.where = where

    def matches(self, message: Any) -> bool:
        if self.kinds:
            meant = is_a(message, self.kinds)
        else:
            meant = not self.what or same(message, self.what[0])
        return meant and (self.where is None or self.where(message))

    def __str__(self) -> str:
        what = ", ".join(one.__name__ if isinstance(one, type) else shown(one) for one in self.what)
        return " where ".join(filter(None, (what, getattr(self.where, "__name__", None))))


def _mailbox() -> str:
    messages = queued(current())
    if not messages:
        return "The process mailbox is empty."
    first = "The process mailbox:"
    if len(messages) > SHOWN_MESSAGES:
        first = f"Showing {SHOWN_MESSAGES} of {len(messages)} messages in the mailbox"
    return "\n".join([first, *(f"  {shown(message)}" for message in messages[-SHOWN_MESSAGES:])])


def assert_receive(
    *what: Any,
    where: Where | None = None,
    timeout: Seconds | None = CONFIGURED,
    message: str | None = None,
) -> Any:
    """Wait for a matching message, remove it from the test's mailbox, and return it.

    Pass the type or the value that you expect, and optionally a condition::

        assert_receive("pong")
        assert_receive(Down, where=lambda down: down.ref == ref)

    If nothing matches within ``timeout`` seconds, you get an ``AssertionError`` that shows your
    ``message``, or else the contents of the mailbox. The default is 0.1 seconds, as in Elixir's
    ExUnit, unless you set ``otpy_assert_receive_timeout`` in your pytest configuration.

    ``timeout=None`` waits without a limit. If you set ``otpy_timeout_none_is_default``, None means
    the default instead, both here and in ``refute_receive``.

    In a coroutine, use ``await otpy.testing.aio.assert_receive(...)``.
    """
    timeout = in_seconds(timeout)
    expected = Expected(what, where)
    timeout = TIMEOUTS.chosen(timeout, TIMEOUTS.assert_receive)
    _check_may_wait("assert_receive", timeout)
    try:
        return process.receive(where=expected.matches, timeout=timeout)
    except ReceiveTimeout:
        pass
    raise missing(expected, timeout, message)


def _check_may_wait(function: str, timeout: float | None) -> None:
    if timeout != 0:
        check_may_wait(f"testing.{function}", f"otpy.testing.aio.{function}")


def missing(expected: Expected, timeout: float | None, message: str | None) -> AssertionError:
    """Return the error for a message that did not come in time; ``message`` replaces its text."""
    if message is not None:
        return AssertionError(message)
    if any(expected.matches(late) for late in queued(current())):
        return AssertionError(
            f"Found message matching {expected} after {timeout} s; it came just too late: "
            "increase the timeout"
        )
    return AssertionError(f"no matching message after {timeout} s: {expected}\n{_mailbox()}")


def assert_received(*what: Any, where: Where | None = None, message: str | None = None) -> Any:
    """Take a message as ``assert_receive`` does, but only if it is in the mailbox already."""
    expected = Expected(what, where)
    try:
        return waiting.receive_nowait(where=expected.matches)
    except ReceiveTimeout:
        text = message or f"no matching message in the mailbox: {expected}\n{_mailbox()}"
        current().yield_now()  # a polling process must yield, or the sender never runs
    raise AssertionError(text)


def refute_receive(
    *what: Any,
    where: Where | None = None,
    timeout: Seconds | None = CONFIGURED,
    message: str | None = None,
) -> None:
    """Fail the test if a matching message comes within ``timeout`` seconds.

    The default is the ini option ``otpy_refute_receive_timeout``, or 0.1 seconds, as in ExUnit.
    In a coroutine use ``await otpy.testing.aio.refute_receive``.
    """
    timeout = in_seconds(timeout)
    expected = Expected(what, where)
    timeout = TIMEOUTS.chosen(timeout, TIMEOUTS.refute_receive)
    _check_may_wait("refute_receive", timeout)
    try:
        found = process.receive(where=expected.matches, timeout=timeout)
    except ReceiveTimeout:
        return
    raise unexpected(expected, found, message)


def unexpected(expected: Expected, found: Any, message: str | None) -> AssertionError:
    """Return the error for a message that should not come; ``message`` replaces its text."""
    return AssertionError(
        message or f"Unexpectedly received message {shown(found)} (which matched {expected})"
    )


def refute_received(*what: Any, where: Where | None = None, message: str | None = None) -> None:
    """Fail the test if a matching message is in the mailbox now."""
    refute_receive(*what, where=where, timeout=0, message=message)


def catch_exit(fn: Callable[[], Any]) -> Any:
    """Return the reason with which ``fn()`` exits: ExUnit's ``catch_exit``.

    The reason of a ``CallExit`` is ``(reason, (module, function, args))``. Raises
    ``AssertionError`` if ``fn`` does not exit, and ``BadArgument`` if its result must be awaited,
    for which there is ``await otpy.testing.aio.catch_exit``. An exit that ends the process from
    outside is not caught.
    """
    check_function("catch_exit", fn)
    with Catching() as caught:
        result = fn()
        if inspect.isawaitable(result):
            if inspect.iscoroutine(result):
                result.close()
            raise BadArgument(
                f"catch_exit({shown(fn)}): what it gives has to be awaited; "
                "use await otpy.testing.aio.catch_exit(...)"
            )
    return caught.reason


class Catching:
    """A context manager for a block that must exit; ``reason`` is the exit reason."""

    reason: Any = None

    def __enter__(self) -> Self:
        self._me = current()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        if isinstance(error, CallExit):
            self.reason = error.exit_reason
        elif isinstance(error, ProcessExit) and self._me.alive:
            self.reason = error.reason
        elif error is None:
            raise AssertionError("Expected to catch exit, got nothing")
        else:
            return False
        return True
