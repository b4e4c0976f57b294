"""The machine of global names in servers that are busy while sessions end and begin.

As in ``test_global.py``, but each server has a mailbox and reads it late. So it may answer for a
session that is over, while the next one is up already or has yet to begin. What it sends then is
lost.
"""

from collections import deque
from typing import Any

import pytest

from otpy.global_._machines import names as g
from otpy.global_._machines.names import Ask, ClaimResult, Grant, Registration
from otpy.terms.pid import Pid, Ref
from tests.global_.pure.network import NODES, Network, received


class BusyServers(Network):
    """With ``keeps_late``, a message for a session that is over reaches the next one."""

    def __init__(self, seed: int, keeps_late: bool) -> None:
        self.keeps_late = keeps_late
        self.boxes: dict[str, deque[Any]] = {name: deque() for name in NODES}
        self.sessions: dict[frozenset[str], int] = {}  # how many have ended
        self.read: dict[tuple[str, str], int] = {}  # the session that a node's server believes in
        self.early: dict[tuple[str, str], deque[Any]] = {}  # what waits for the next session
        super().__init__(seed, g.Names)

    def up(self, one: str, other: str) -> None:
        if (one, other) in self.links:
            return
        session = self.sessions.setdefault(frozenset((one, other)), 0)
        for node, peer in ((one, other), (other, one)):
            self.links[node, peer] = self.early.pop((node, peer), deque())
            self.boxes[node].append(("up", peer, session))

    def down(self, one: str, other: str) -> None:
        if (one, other) not in self.links:
            return
        self.sessions[frozenset((one, other))] += 1
        for node, peer in ((one, other), (other, one)):
            del self.links[node, peer]
            self.boxes[node].append(("down", peer))

    def do(self, node: str, effects: g.Effects) -> None:
        for effect in effects:
            match effect:
                case g.Send(peer, message):
                    self.send(node, peer, message)
                case g.Watch(pid) if pid not in self.alive:
                    self.watched.add(pid)
                    self.boxes[node].append(("dead", pid))
                case g.Unwatch(pid):
                    self.watched.discard(pid)
                    if ("dead", pid) in self.boxes[node]:  # what has come is taken back
                        self.boxes[node].remove(("dead", pid))
                case g.Freed(name, reason, watchers):
                    living = [watcher for watcher in watchers if watcher[0] in self.alive]
                    super().do(node, [g.Freed(name, reason, living)])
                case _:
                    super().do(node, [effect])

    def send(self, node: str, peer: str, message: g.Message) -> None:
        present = self.sessions[frozenset((node, peer))]
        if not self.keeps_late and self.read[node, peer] != present:
            return
        link = self.links.get((node, peer))
        if link is None:
            link = self.early.setdefault((node, peer), deque())
        link.append(message.to_tuple())

    def kill(self, pid: Pid) -> None:
        self.waits.pop(pid, None)
        if self.alive.pop(pid, 0) is None and pid in self.watched:
            self.boxes[pid.node].append(("dead", pid))

    def deliver_one(self) -> bool:
        """A frame comes in, or a server handles what it reads next."""
        frames = [link for link, queue in self.links.items() if queue]
        servers = [node for node, box in self.boxes.items() if box]
        if not frames and not servers:
            return False
        number = self.draw.randrange(len(frames) + len(servers))
        if number < len(frames):
            sender, dest = frames[number]
            message = self.links[sender, dest].popleft()
            self.boxes[dest].append(("message", sender, message))
        else:
            node = servers[number - len(frames)]
            self.handle(node, self.boxes[node].popleft())
        return True

    def handle(self, node: str, event: Any) -> None:
        machine = self.machines[node]
        match event:
            case ("up", peer, session):
                self.read[node, peer] = session
                self.do(node, machine.node_up(peer))
            case ("down", peer):
                self.do(node, machine.node_down(peer))
            case ("dead", pid):
                self.watched.discard(pid)
                self.do(node, machine.pid_down(pid, "killed"))
            case (_, sender, message):
                self.do(node, machine.message(sender, received(message)))


def play(seeds: int, *, keeps_late: bool = False) -> None:
    for seed in range(seeds):
        network = BusyServers(seed, keeps_late)
        try:
            for _ in range(60):
                network.step()
            network.check()
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise


def test_all_nodes_agree_on_living_holders_though_their_servers_were_busy() -> None:
    play(300)


@pytest.mark.full_run
def test_what_is_sent_late_must_be_lost() -> None:
    """Where no node binds its messages to a session, no machine can put all of it right."""
    with pytest.raises(AssertionError):
        play(1000, keeps_late=True)


def test_a_standby_asks_again_if_only_the_dead_stand_in_its_way() -> None:
    """Another node has yet to hear of the holder's end. Nobody may be left to tell the standby."""
    holder, standby, ref = Pid(0, "b", 0, 1), Pid(1, "c", 0, 1), Ref(1, "c", 0, 2, 1)
    machine = g.Names("c", is_dead=lambda pid: pid == holder)
    machine.node_up("a")
    machine.register(7, Registration("x", standby, g.DEFAULT), (standby, ref))
    again = machine.message("a", Grant(7, False, (holder,)))
    told = Registration("x", standby, g.DEFAULT, dead=(holder,))
    assert again == [g.Send("a", Ask(7, told))]
    machine.message("a", Grant(7, True, ()))
    assert g.Answer(7, True, name="x") in machine.message("a", ClaimResult(7, True, ()))


def test_a_second_sync_of_a_node_replaces_its_claims() -> None:
    """Two name servers may begin anew within one session, as after the restart of one."""
    names = g.Names("a")
    names.node_up("b")
    kept, dropped = (g.SyncedClaim(name, Pid(1, "b", 1, 1), None) for name in ("kept", "dropped"))
    names.message("b", g.Sync((kept, dropped)))
    names.message("b", g.Sync((kept,)))
    assert [*names.table] == ["kept"]
