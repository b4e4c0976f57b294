"""The requests of a candidate with ``spread=True``, which may leave a free key to another node."""

from otpy.election._answers import Acquired, Holder, Lost, Taken, Undecided
from otpy.election._messages import Send
from otpy.election._shared.jobs import Busy
from otpy.election._spread.balancer import Balancer
from otpy.election._spread.bids import PREFIX, node_of
from otpy.election.store import RowStore, Store
from otpy.terms.pid import Pid

CHECKS = 4  # polls in one interval of the balancer, to see if another node has taken the key


class SpreadStore(Store[int]):
    """A store that waits before it takes a key that should go to another node.

    That is so if another node bids for the key, if this node has its share already, or if a worker
    has failed here. The wait is short, so an election never stays without a leader.
    """

    def __init__(self, store: RowStore, balancer: Balancer) -> None:
        self.store, self.balancer = store, balancer
        self.has_asked = False  # whether the store has seen a request, which checks the rights
        self.free_since: float | None = None

    def acquire(self, session: int | None, timeout: float) -> Acquired[int] | Taken[int]:
        store, balancer, clock = self.store, self.balancer, self.balancer.node.clock
        until, name = clock.now() + timeout, store.name
        try:
            rows = store.read([name, PREFIX + name], timeout)
        except Busy:
            return Undecided(balancer.interval / CHECKS)
        row, bid = rows.get(name), rows.get(PREFIX + name)
        if row is None:
            delay = balancer.delay(name, None if bid is None else node_of(bid.candidate))
            self.free_since = clock.now() if self.free_since is None else self.free_since
            if (left := self.free_since + delay - clock.now()) > 0:
                return Undecided(min(left, balancer.interval / CHECKS))
            balancer.taking.add(name)
        elif self.has_asked and row.candidate != store.candidate:
            self.free_since = None
            return Taken(row.seconds_left, token=row.token or None)
        is_acquired = False
        try:
            answer = store.acquire(session, until - clock.now())
            is_acquired = isinstance(answer, Acquired)
        finally:
            if not is_acquired:
                balancer.taking.discard(name)
        if not isinstance(answer, Undecided):
            self.has_asked, self.free_since = True, None
        return answer

    def renew(self, session: int, timeout: float) -> float | Lost:
        return self.store.renew(session, timeout)

    def _otpy_post_renewal(self, order: Send, elector: Pid, requester: Pid) -> bool:
        return self.store._otpy_post_renewal(order, elector, requester)

    def release(self, session: int, timeout: float) -> None:
        self.balancer.taking.discard(self.store.name)  # its term may never have begun
        self.store.release(session, timeout)

    def holder(self, timeout: float) -> Holder | None:
        return self.store.holder(timeout)
