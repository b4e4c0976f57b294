"""The dispatchers with one mistake each, for tests that must find them."""

from typing import Any

from otpy.gen_stage._machine import (
    BroadcastDispatcher,
    Chunk,
    DemandDispatcher,
    Dispatcher,
    PartitionDispatcher,
    Send,
    Subscriber,
)


class LooksOnlyWhenItAsks(BroadcastDispatcher):
    """GenStage 1.3.2: demand that asks the producer for nothing new leaves the buffer alone."""

    looks = False

    def ask(self, key: Any, demand: int, handled: int, held: int = 0) -> None:
        super().ask(key, demand, handled, held)
        self.looks = self.missing() > 0

    def accept(self, events: list[Any], number: int) -> None:
        super().accept(events, number)
        self.looks = True

    def step(self) -> list[Send]:
        return super().step() if self.looks else []


class WaitsForTheDead(BroadcastDispatcher):
    """The pace stays that of a consumer that has ended."""

    slowest = 0

    def cancel(self, key: Any, crashed: bool) -> None:
        self.slowest = 10**6 if self.subscribers[key].credit == 0 else self.slowest
        super().cancel(key, crashed)

    def _lowest(self) -> int:
        return super()._lowest() - self.slowest


class AsksAgain(DemandDispatcher):
    """Forgets what the producer owes, so more events come than consumers want."""

    def request(self) -> int:
        self.owed = 0
        return super().request()

    def step(self) -> list[Send]:
        sends = super().step()
        assert self.queue.size <= 60, "events that nobody asked for"
        return sends


class AsksOnce(DemandDispatcher):
    """Counts only new demand, so that of a consumer that ends is lost for the others."""

    def cancel(self, key: Any, crashed: bool) -> None:
        self.owed += self.subscribers[key].credit
        super().cancel(key, crashed)


class LosesTheFlight(DemandDispatcher):
    def put_back(self, gone: Subscriber, parcels: list[Chunk]) -> None:
        pass


class ReturnsInReverse(PartitionDispatcher):
    """Gives back the events in flight behind newer ones that it forgets to count."""

    def put_back(self, gone: Subscriber, parcels: list[Chunk]) -> None:
        self.by_partition[gone.place].chunks.extend(parcels)


class ConfirmsTooMuch(DemandDispatcher):
    def ask(self, key: Any, demand: int, handled: int, held: int = 0) -> None:
        super().ask(key, demand, handled + 1 if handled else 0, held)


class WaitsForTheSlowest(PartitionDispatcher):
    """The partition with the lowest demand decides, as in GenStage: one that hangs stops all."""

    def wanted(self) -> int:
        queues = self.by_partition
        return min(
            (one.credit - queues[one.place].size for one in self.subscribers.values()), default=0
        )


MISTAKES: list[type[Dispatcher]] = [
    LooksOnlyWhenItAsks,
    WaitsForTheDead,
    AsksAgain,
    AsksOnce,
    LosesTheFlight,
    ReturnsInReverse,
    ConfirmsTooMuch,
    WaitsForTheSlowest,
]
