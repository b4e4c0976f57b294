"""The pauses between the restarts of a child: the policy behind ``backoff=``."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from msgspec.structs import force_setattr

from otpy.terms.data_class import DataClass
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import INFINITE, Seconds, in_seconds, is_seconds, is_tuple, plain_number

# Relies on internals of tenacity: a wait policy reads only ``attempt_number``. If a policy reads
# more, ``backoff=`` refuses it. Check with tests/behaviours/test_backoff.py.

FIRST_PAUSE = 0.1  # seconds
LONGEST_PAUSE = 10.0  # seconds, unless the first pause is longer than a tenth of this


class Backoff(DataClass, frozen=True):
    """The growing pauses between the restarts of a child, for the option ``backoff=``.

    For example, with ``Backoff(first=1, longest=60)`` the pauses are about 1, 2, 4 and 8 seconds,
    and so on up to a minute. Give times in seconds or as a ``timedelta``.

    - ``first`` is the pause after the first failure.
    - ``longest`` limits the pause. The default is 10 seconds, or ten times ``first`` if that is
      more.
    - ``factor`` multiplies the pause with each further failure.
    - ``jitter`` lengthens each pause at random by up to this fraction, within those limits. That
      keeps children that have failed together from all returning together.
    - ``reset_after`` is how long the child must run before its pauses begin at ``first`` again. The
      default is ``longest``.
    - ``at_start=True`` lets the supervisor start even if the child's first start fails, and tries
      the child again later. By default the supervisor's start fails too, so that a wrong
      configuration stops a deploy. The option does not help a node that needs the database to join
      its cluster.
    - ``wait`` is one of tenacity's policies, such as ``wait_incrementing()``, which then decides
      the pauses. A policy cannot be sent to another node.

    With ``backoff=True``, a class with ``every=`` recovers sooner than ``reset_after``: if three
    ticks have returned, a crash in the next tick counts as a first failure. For example, a consumer
    that meets one bad job in fifty pauses for about 0.1 seconds each time, while a consumer that
    cannot connect still slows down. This rule does not apply if you pass a ``Backoff``.

    The supervisor gives a wait policy the number of failures in a row, but not the exception. Any
    policy that needs only this number works, such as ``wait_fixed(5)``. For example, this consumer
    pauses for about 0.05, 0.1 and 0.15 seconds::

        from tenacity import wait_incrementing, wait_random

        from otpy import GenServer, Ok, gen_server, supervisor
        from otpy.testing import eventually

        failures = [ConnectionError("the broker is down")] * 3
        pauses = wait_incrementing(start=0.05, increment=0.05, max=30) + wait_random(0, 0.01)

        class Consumer(GenServer, name="consumer", backoff=pauses):
            def init(self, arg):
                return Ok(None, continue_="connect")

            def handle_continue(self, arg, state):
                if failures:
                    raise failures.pop()

        supervisor.start_link([Consumer])
        eventually(lambda: not failures and gen_server.whereis("consumer"))

    During a pause, the supervisor answers calls, and lists the child as "restarting".
    ``supervisor.terminate_child`` cancels the restart. With "one_for_all" and "rest_for_one", the
    affected siblings stop at once, and start again together with the child.

    Raises ``BadArgument`` for a wrong value.
    """

    first: float = FIRST_PAUSE
    longest: float = 0.0
    factor: float = 2.0
    jitter: float = 0.5
    reset_after: float = 0.0
    at_start: bool = False
    wait: Any = None

    if TYPE_CHECKING:

        def __init__(
            self,
            first: Seconds = ...,
            longest: Seconds = ...,
            factor: float = ...,
            jitter: float = ...,
            reset_after: Seconds = ...,
            at_start: bool = ...,
            wait: Callable[[Any], float] | None = ...,
        ) -> None: ...

    def __post_init__(self) -> None:
        first = _number("first", in_seconds(self.first), 0.0)
        if not first:
            raise BadArgument("backoff: first=0; expected seconds above 0")
        longest = in_seconds(self.longest) or max(LONGEST_PAUSE, 10 * first)
        force_setattr(self, "first", first)
        force_setattr(self, "longest", _number("longest", longest, first))
        reset_after = in_seconds(self.reset_after) or longest
        force_setattr(self, "reset_after", _number("reset_after", reset_after, 0.0))
        force_setattr(self, "factor", plain_number(self.factor))
        force_setattr(self, "jitter", plain_number(self.jitter))
        _number("factor", self.factor, 1.0)
        _number("jitter", self.jitter, 0.0)
        if not isinstance(self.at_start, bool):
            raise BadArgument(f"backoff: at_start={shown(self.at_start)}; expected True or False")
        if self.wait is not None and self._waited(1) is None:
            raise BadArgument(
                f"backoff: {shown(self.wait)} gives no pause; expected one of tenacity's policies "
                "that depend on the number of the attempt, such as wait_exponential(max=30)"
            )

    def pause(self, failures: int, draw: float) -> float:
        """Return the seconds to wait after so many failures in a row; ``draw`` is from 0 to 1."""
        if self.wait is not None:
            waited = self._waited(failures)
            return self.longest if waited is None else waited
        try:
            grown = self.first * float(self.factor) ** (failures - 1)
        except OverflowError:
            grown = INFINITE
        high = min(self.longest, grown * (1 + self.jitter))
        low = max(self.first, high / (1 + self.jitter))
        return float(min(high, low + (high - low) * draw))

    def count(self, failures: int, ran: float) -> int:
        """Return the failures in a row after one more, of a child that ran for ``ran`` seconds."""
        return 1 if ran >= self.reset_after else failures + 1

    def _waited(self, failures: int) -> float | None:
        """Return the pause by ``wait``, or None if that fails."""
        try:
            # tenacity's policies read only this of its ``RetryCallState``.
            seconds = in_seconds(self.wait(SimpleNamespace(attempt_number=failures)))
        except Exception:  # noqa: BLE001 - user code must not end the supervisor
            return None
        return float(seconds) if is_seconds(seconds) and seconds < INFINITE else None


BackoffOption = Backoff | bool | Seconds | tuple[Seconds, Seconds] | Callable[[Any], float] | None


def _number(name: str, value: Any, least: float) -> float:
    if not is_seconds(value) or not least <= value < INFINITE:
        raise BadArgument(
            f"backoff: {name}={shown(value)}; expected a finite number of at least {least:g}"
        )
    return float(value)


def backoff_of(option: Any, default: Backoff | None = None) -> Backoff | None:
    """Return the policy that a value of ``backoff=`` stands for; None for no pauses.

    The option None stands for ``default``, and False for no pauses. Raises ``BadArgument``.
    """
    if option is None:
        return default
    if isinstance(option, bool):
        return Backoff() if option else None
    if isinstance(option, Backoff):
        return option
    given: Any = option
    if is_tuple(option) and len(option) == 2:
        return Backoff(*option)
    if is_seconds(in_seconds(option)):
        return Backoff(given)
    if callable(option) and not isinstance(option, type):
        return Backoff(wait=given)
    raise BadArgument(
        f"backoff={shown(option)}; expected True, the seconds of the first pause, (first, "
        "longest), Backoff(...), or one of tenacity's wait policies"
    )
