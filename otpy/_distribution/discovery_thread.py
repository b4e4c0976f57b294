"""The discovery thread of a node. It calls the strategies, so that the I/O thread never blocks."""

import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from otpy._distribution._machines.dialing import Entry, merged, wrong
from otpy._distribution.strategies import (
    GuessesNames,
    Here,
    OnFound,
    OpenDirectory,
    Opened,
    Opens,
    Strategy,
)
from otpy._distribution.transport import Transport
from otpy._runtime._current import ends_caller
from otpy._runtime.logger import logger
from otpy._runtime.ports import Clock
from otpy._runtime.scheduler import start_thread
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Creation
from otpy.terms.texts import shown

LOG = logger("otpy.discovery")
# Seconds between two searches for new nodes.
POLL_INTERVAL = 0.25
LOOKUP_TIMEOUT = 1.0  # seconds that a stopping node waits for a call that is running


class PolledStrategy:
    def __init__(self, strategy: str, finder: Strategy) -> None:
        self.strategy = strategy
        self.finder = finder
        self.last: list[Entry] = []
        self.complained = False
        self._found: list[Entry] = []  # the last result, before any guessed name was corrected
        self._names: dict[str, str] = {}  # the real names that replace guessed names, by address
        self._changing = threading.Lock()

    def set_name(self, address: str, name: str | None) -> None:
        """Replace the name that the strategy guessed for an address; None restores the guess."""
        with self._changing:
            if name is None:
                self._names.pop(address, None)
            else:
                self._names[address] = name
            self._keep(self._found)

    def _keep(self, found: list[Entry]) -> None:
        """Store a result, and forget the corrected names of addresses that are no longer in it.

        The caller must hold the lock.
        """
        self._found = found
        if not self._names:
            self.last = found
            return
        addresses = {entry.address for entry in found}
        self._names = {where: name for where, name in self._names.items() if where in addresses}
        self.last = [replace(one, name=self._names.get(one.address, one.name)) for one in found]

    def ask(self, me: str, ending: threading.Event) -> None:
        """Call the strategy and keep its result. Log a failure, except while the node stops.

        A stopping node may have closed the strategy already.
        """
        try:
            found = _checked(self.finder.found())
            with self._changing:
                self._keep(found)
            self.complained = False
        except BaseException as error:  # a failure must not stop the other strategies
            if ends_caller(error):
                raise
            if not self.complained and not ending.is_set():
                self.complained = True
                LOG.warning(
                    "%s: %s fails, what it found last stays (%s): %s: %s",
                    me,
                    self.strategy,
                    ", ".join(entry.name for entry in self.last) or "nothing",
                    type(error).__name__,
                    error,
                )


def _checked(found: Any) -> list[Entry]:
    if not isinstance(found, (list, tuple)):
        raise BadArgument(f"found() gave {shown(found):.80}; expected a list of Entry")
    entries: list[Any] = list(found)  # pyright: ignore[reportUnknownArgumentType]
    for entry in entries:
        why = wrong(entry)
        if why is not None:
            raise BadArgument(f"found() gave [{shown(entry):.80}]: {why}")
    return entries


def check_strategies(given: Any) -> list[Strategy | Opens]:
    """Return the value of ``discovery=``. Raises ``BadArgument`` unless it lists strategies."""
    if not isinstance(given, (list, tuple)):
        raise BadArgument(f"discovery={shown(given):.80}; expected a list of strategies")
    strategies: list[Any] = list(given)  # pyright: ignore[reportUnknownArgumentType]
    for strategy in strategies:
        finds = callable(getattr(strategy, "found", None)) or isinstance(strategy, Opens)
        if isinstance(strategy, type) or not finds:
            raise BadArgument(
                f"discovery=[{shown(strategy):.80}]; expected Static(...), Dns(...), Gossip(...), "
                "LocalDirectory(...), or an object with found()"
            )
    return strategies


class DiscoveryThread:
    """The discovery of a mesh, on a thread of its own: see ``Finding``."""

    def __init__(self, strategies: Sequence[Strategy | Opens], cookie: str, clock: Clock) -> None:
        self._strategies = strategies
        self._cookie = cookie
        self._clock = clock
        self._asked: list[PolledStrategy] = []
        self._opened: list[Opened] = []
        self._leaving = False
        self._ending = threading.Event()
        self._polled = threading.Event()
        self._thread: threading.Thread | None = None

    def open(self, here: Entry, incarnation: Creation, wire: Transport, on_found: OnFound) -> None:
        """Open the strategies and start the thread. If a strategy raises, close the others."""
        place = Here(here, incarnation, self._cookie, self._clock)
        try:
            for strategy in self._strategies:
                finder: Any = strategy
                if isinstance(strategy, Opens):
                    finder = strategy.open(place)
                    self._opened.append(finder)
                self._asked.append(PolledStrategy(repr(strategy), finder))
            work = partial(self._main, here.name, wire, on_found)
            name = f"otpy-discovery-{here.name}"
            thread = threading.Thread(target=work, name=name, daemon=True)
            start_thread(thread)
            self._thread = thread
        except BaseException:
            self._close_all()
            raise

    def _main(self, me: str, wire: Transport, on_found: OnFound) -> None:
        while not self._ending.is_set():
            for asked in self._asked:
                asked.ask(me, self._ending)
                if self._ending.is_set():
                    break
            else:
                # Merge the results inside the lambda. The I/O thread may call ``set_name`` before
                # it runs the lambda, and results merged here would then have an outdated name.
                wire.soon(lambda: on_found(merged(asked.last for asked in self._asked)))
                self._polled.set()
                self._ending.wait(POLL_INTERVAL)
        if self._leaving:
            self._each(lambda finder: finder.leave())

    def _each(self, do: Callable[[Opened], None]) -> None:
        for finder in self._opened:
            try:
                do(finder)
            except BaseException as error:  # a custom strategy may fail; the others come next
                if ends_caller(error):
                    raise
                LOG.exception("%r cannot leave off", finder)

    def get(self, name: str) -> Entry | None:
        """The entry of a node, from the local directory or the last results of other strategies."""
        for asked in self._asked:
            if isinstance(asked.finder, OpenDirectory):
                entry = asked.finder.get(name)
            else:
                entry = next((entry for entry in asked.last if entry.name == name), None)
            if entry is not None:
                return entry
        return None

    def first(self, seconds: float) -> list[Entry]:
        self._polled.wait(seconds)
        return merged(asked.last for asked in self._asked)

    def set_name(self, address: str, name: str | None) -> None:
        for asked in self._asked:
            if isinstance(asked.finder, GuessesNames):
                asked.set_name(address, name)

    def leave(self) -> None:
        """Let the thread stop and announce that the node can no longer be found. Does not wait."""
        self._leaving = True
        self._ending.set()

    def close(self) -> None:
        self._ending.set()
        thread = self._thread
        if thread is not None and thread is not threading.current_thread():
            thread.join(LOOKUP_TIMEOUT)
        self._close_all()

    def _close_all(self) -> None:
        self._each(lambda finder: finder.close())
        self._opened = []
