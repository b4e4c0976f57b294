"""The witness of a drill, outside the cluster: its clients, and its view of the nodes' own work."""

import itertools
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any, Literal

from otpy._distribution.codec import DecodeError
from otpy._system import clocks
from otpy._system.signals import process_exists
from otpy.erpc import _value_of
from otpy.terms.reasons import Crash
from otpy.terms.values import Seconds, in_seconds
from otpy.testing._drill_node import LOGGED
from otpy.testing._hosts import Host, Hosts, Named, Target
from otpy.testing._records import Record, Records
from otpy.testing.tally import (
    DrillFailed,
    Notice,
    Request,
    Tally,
    tally_of_requests,
    tally_of_work,
)

WAIT_TIMEOUT = 60.0  # seconds for which a drill waits for its application
POLL_INTERVAL = 0.02  # seconds between two checks while the test waits
WATCH_INTERVAL = 0.1  # seconds between two checks whether something stands still
FAILURE_PAUSE = 0.05  # seconds that a client waits at least after an error


class Witness:
    """The observer of a drill. It reads ``otpy ls`` when requests or work stand still.

    It does so after half of ``stall`` seconds, and again whenever the pause has grown by half.
    """

    def __init__(self, hosts: Hosts, stall: float) -> None:
        self.hosts, self.stall = hosts, stall
        self.records = Records(hosts.records)
        self.traffic: list[Traffic] = []
        self.numbers = itertools.count(1)
        self._listed: list[Notice] = []
        self._listing = threading.Lock()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="otpy-witness", daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._closed.set()
        for one in self.traffic:
            one.stop()
        self._thread.join()

    def _watch(self) -> None:
        looked = float("-inf")
        while not self._closed.wait(WATCH_INTERVAL):
            now = clocks.monotonic()
            for last in [one.last_success() for one in self.traffic if one.stopped is None]:
                if now - last > max(self.stall / 2, (looked - last) * 1.5):
                    looked = now
                    self.problems()

    def problems(self) -> list[str]:
        """Return what ``otpy ls`` shows now, and keep it as notices."""
        with self._listing:
            at = clocks.monotonic()
            found = self.hosts.problems()
            self._listed += [Notice(at, "otpy ls", text) for text in found]
            return found

    def notices(self) -> list[Notice]:
        """Return the warnings and errors of all logs, and what ``otpy ls`` has shown, by time."""
        logged = [Notice(one.at, one.node, one.details["text"]) for one in self.records.of(LOGGED)]
        with self._listing:
            return sorted([*logged, *self._listed], key=lambda notice: notice.at)

    def complete(self, tally: Tally) -> Tally:
        """Add to the counts what the hosts, their logs and ``otpy ls`` say."""
        if tally.lost:
            self.problems()
        tally.stall, tally.exits, tally.notices = self.stall, [*self.hosts.exits], self.notices()
        return tally

    def failure(self, text: str) -> DrillFailed:
        """Return the error for an application that does not go on."""
        exits = self.hosts.exits[-len(self.hosts.all) :]
        shown = [f"otpy ls: {line}" for line in self.problems()]
        return DrillFailed("\n".join([text, *exits, *shown]))

    def call(self, hosts: list[Host], fn: Target, args: Iterable[Any], timeout: float) -> Any:
        """Return the result of ``fn(*args)`` on the first of these hosts that takes requests."""
        asked = self.hosts.ask(hosts, self.hosts.named(fn), [*args], timeout)
        if asked is None:
            raise self.failure(f"no node is up on {', '.join(host.letter for host in hosts)}")
        return _value_of(asked[1])


class Traffic(ABC):
    """Requests or work that should go on during the whole drill."""

    def __init__(self, witness: Witness, subject: str) -> None:
        self.subject = subject
        self.began = clocks.monotonic()
        self.stopped: float | None = None
        self._witness = witness

    @abstractmethod
    def last_success(self) -> float:
        """Return the time of the latest success, or of the beginning."""

    @abstractmethod
    def _missing(self, count: int, since: float) -> str | None:
        """Describe what is missing of ``count`` successes that began after ``since``, if any."""

    def wait(self, count: int = 1, timeout: Seconds = WAIT_TIMEOUT) -> None:
        """Wait for ``count`` successes that begin from now on. Raises ``DrillFailed``."""
        since, timeout = clocks.monotonic(), in_seconds(timeout)
        while (missing := self._missing(count, since)) is not None:
            if clocks.monotonic() > since + timeout:
                raise self._witness.failure(f"{self.subject}: {missing} within {timeout} s")
            time.sleep(POLL_INTERVAL)

    def settle(self, timeout: Seconds) -> None:
        """Wait until the traffic flows. Raises ``DrillFailed``."""
        self.wait(1, in_seconds(timeout))

    def stop(self) -> float:
        """End the time in which pauses count, and return that instant."""
        if self.stopped is None:
            self.stopped = clocks.monotonic()
        return self.stopped


class Clients(Traffic):
    """The result of ``Drill.clients``. ``requests`` has every request that has ended."""

    def __init__(
        self,
        witness: Witness,
        request: Named,
        count: int,
        interval: Seconds,
        timeout: Seconds,
        refusals: Iterable[type[BaseException]],
    ) -> None:
        self._interval, self._timeout = in_seconds(interval), in_seconds(timeout)
        super().__init__(witness, request[2])
        self.requests: list[Request] = []
        self._request = request
        self._refusals = {name for kind in refusals for name in _names_of(kind)}
        self._answered: list[Request] = []
        self._latest: list[Request | None] = [None] * count  # each client's latest request
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._send, args=(client,), name="otpy-client", daemon=True)
            for client in range(count)
        ]
        for thread in self._threads:
            thread.start()

    def _send(self, client: int) -> None:
        """Send one request after the other, to the client's own host if that takes requests."""
        hosts = self._witness.hosts.all
        own = client % len(hosts)
        preferred = hosts[own:] + hosts[:own]
        while not self._stopping.is_set():
            number, sent = next(self._witness.numbers), clocks.monotonic()
            host, outcome, answer = self._ask(preferred, number)
            request = Request(number, client, host, sent, clocks.monotonic(), outcome, answer)
            self.requests.append(request)
            self._latest[client] = request
            if outcome == "answered":
                self._answered.append(request)
            self._stopping.wait(
                max(self._interval, 0.0 if outcome == "answered" else FAILURE_PAUSE)
            )

    def _ask(
        self, hosts: list[Host], number: int
    ) -> tuple[str | None, Literal["answered", "refused", "unknown"], Any]:
        try:
            asked = self._witness.hosts.ask(
                hosts, self._request, [number], self._timeout, "request"
            )
        except DecodeError as error:
            return None, "unknown", f"the test cannot read the answer: {error}"
        if asked is None:
            return None, "refused", "no node is up"
        host, (how, value) = asked
        if how == "ok":
            return host.letter, "answered", value
        if how == "exit" and value[0] == "exception":
            value = value[1]
        refused = isinstance(value, Crash) and value.type in self._refusals
        return host.letter, "refused" if refused else "unknown", str(value)

    def last_success(self) -> float:
        return self._answered[-1].ended if self._answered else self.began

    def _missing(self, count: int, since: float) -> str | None:
        recent = itertools.takewhile(lambda one: one.ended >= since, reversed(self._answered))
        found = sum(one.sent >= since for one in recent)
        if found >= count:
            return None
        return f"{found} of {count} requests were answered; the latest: {self.requests[-1:]}"

    def settle(self, timeout: Seconds) -> None:
        """Wait until each client has an answer to a new request. Raises ``DrillFailed``."""
        since, timeout = clocks.monotonic(), in_seconds(timeout)
        for client in range(len(self._latest)):
            while (one := self._latest[client]) is None or (
                one.sent < since or one.outcome != "answered"
            ):
                if clocks.monotonic() > since + timeout:
                    text = f"client {client} got no answer within {timeout} s; its latest: {one}"
                    raise self._witness.failure(f"{self.subject}: {text}")
                time.sleep(POLL_INTERVAL)

    def stop(self) -> float:
        """Send no further requests, and wait for those that are under way."""
        stopped = super().stop()
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        return stopped

    def count(self, done: Target | Iterable[int]) -> Tally:
        """Stop the clients, and compare their requests with what was done.

        ``done`` has the number of each request that took effect, as often as it did. It may be a
        function, or ``"module:function"``, that returns these numbers on a node.
        """
        end = self.stop()
        witness = self._witness
        if isinstance(done, str) or callable(done):
            numbers = witness.call(witness.hosts.all, done, (), WAIT_TIMEOUT)
        else:
            numbers = done
        others = {
            request.number
            for one in witness.traffic
            if isinstance(one, Clients) and one is not self
            for request in [*one.requests]
        }
        own = [number for number in numbers if number not in others]
        tally = tally_of_requests(self.subject, self.requests, own, self.began, end)
        return witness.complete(tally)


def _names_of(kind: type[BaseException]) -> list[str]:
    module = "" if kind.__module__ == "builtins" else f"{kind.__module__}."
    below = [name for one in kind.__subclasses__() for name in _names_of(one)]
    return [module + kind.__qualname__, *below]


class Work(Traffic):
    """The work of one kind that the nodes record with ``record`` or ``recording``."""

    @property
    def records(self) -> list[Record]:
        """All records of this kind so far, also those from before the watch began."""
        return self._witness.records.of(self.subject)

    def _successes(self) -> list[Record]:
        return [one for one in self.records if one.ended is not None and one.error is None]

    def last_success(self) -> float:
        return max([self.began, *(one.ended or one.at for one in self._successes())])

    def _missing(self, count: int, since: float) -> str | None:
        found = sum(one.at >= since for one in self._successes())
        return None if found >= count else f"{found} of {count} were done"

    def count(self, expected: Iterable[object] = ()) -> Tally:
        """End the watch, and compare the records with the keys that should have been done."""
        end, records = self.stop(), self.records
        unfinished = {one.pid for one in records if one.ended is None}
        running = {pid for pid in unfinished if process_exists(pid)}
        tally = tally_of_work(self.subject, records, expected, running, self.began, end)
        return self._witness.complete(tally)
