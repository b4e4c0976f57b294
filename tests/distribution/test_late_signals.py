"""Signals that arrive between the stop of a node and the end of its connections."""

from otpy import At, Node, process
from otpy._distribution.inbox import hand_in
from otpy.terms.signals import SpawnSignal


def test_a_request_to_spawn_is_dropped_without_an_error(caplog):
    with Node("peer@host") as peer, Node("stopped@host") as node:
        sender, ref = peer.run(lambda: (process.self_pid(), process.make_ref()))
    request = SpawnSignal(sender, At("spawn", node.name), ref, (print, ()), False, True, "thread")
    hand_in(node, peer.name, request)
    assert not node.procs
    assert not caplog.records
