"""For how long a supervisor that was lost counts as one that may still run children."""

from otpy._crdt._machines.exchange import Exchange
from otpy.horde._members._machines.liveness import Liveness
from otpy.terms.pid import Pid

HOUR = 3600


def test_a_node_that_never_returns_is_forgotten_after_a_day():
    exchange = Exchange(Pid(0, "a@sim", 0, 1))
    exchange.away[Pid(0, "b@sim", 0, 1)] = {}, 0.0
    liveness, whole = Liveness(exchange, 5.0, None, 10.0), {}
    for now in range(0, 26 * HOUR, 60):
        exchange.tick(now)
        liveness.note_absences((), now)
        whole[now] = liveness.is_whole_since(now)
    assert (whole[23 * HOUR], whole[25 * HOUR], exchange.unmet) == (False, True, {})
