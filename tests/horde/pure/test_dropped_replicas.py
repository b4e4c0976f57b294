"""Which ended replicas a map remembers when there are too many."""

from otpy._crdt._machines.replicated_map import MAX_DROPPED_REPLICAS, ReplicatedMap
from otpy.terms.pid import Pid


def test_a_peer_that_is_behind_does_not_make_a_map_forget_the_latest_ones():
    ahead, behind = (ReplicatedMap(Pid(0, node, 0, 1)) for node in ("a@sim", "b@sim"))
    ended = [Pid(1, "c@sim", 0, number) for number in range(MAX_DROPPED_REPLICAS + 3)]
    for one, dropped in ((ahead, ended), (behind, ended[:-3])):
        one.vector.update(dict.fromkeys(ended, 1))
        assert all(one.drop(pid, []) for pid in dropped)
    ahead.receive(behind.whole())
    behind.put("key", "value")
    assert ahead.receive(behind.own_changes(0)) == ["key"]
