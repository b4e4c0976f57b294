"""A network of name machines."""

import random
from collections import deque
from typing import Any

from otpy.global_._machines import names as g
from otpy.global_._machines.names import Registration
from otpy.terms.pid import Pid, Ref

NODES = ("a", "b", "c", "d")


def received(travelled: Any) -> g.Message:
    """Return the message that another machine has sent as this tuple."""
    message = g.read(travelled)
    assert message is not None, f"not a message: {travelled}"
    assert not isinstance(message, g.Again), "only servers send this"
    return message


class Network:
    """Machines, links, and the processes that are alive."""

    def __init__(self, seed: int, machine: type[g.Names] = g.Names) -> None:
        self.draw = random.Random(seed)
        self.machines = {name: machine(name) for name in NODES}
        self.links: dict[tuple[str, str], deque[Any]] = {}
        self.alive: dict[Pid, None] = {}
        self.number = 0
        self.answers: dict[Any, bool] = {}
        self.asked: list[Any] = []
        self.watched: set[Pid] = set()
        self.waits: dict[Pid, tuple[str, str]] = {}
        self.elsewhere: dict[int, None] = {}  # asked of another node than the process's
        for one in NODES:
            for other in NODES:
                if one < other:
                    self.up(one, other)

    def up(self, one: str, other: str) -> None:
        if (one, other) in self.links:
            return
        self.links[one, other] = deque()
        self.links[other, one] = deque()
        self.do(one, self.machines[one].node_up(other))
        self.do(other, self.machines[other].node_up(one))

    def down(self, one: str, other: str) -> None:
        if (one, other) not in self.links:
            return
        del self.links[one, other], self.links[other, one]
        self.do(one, self.machines[one].node_down(other))
        self.do(other, self.machines[other].node_down(one))

    def do(self, node: str, effects: g.Effects) -> None:
        dead: list[Pid] = []  # a driver hears of deaths in later messages
        ended: list[Pid] = []
        for effect in effects:
            match effect:
                case g.Send(peer, message):
                    if (node, peer) in self.links:
                        self.links[node, peer].append(message.to_tuple())
                case g.Answer(request, value):
                    assert request not in self.answers
                    self.answers[request] = value
                case g.Watch(pid):
                    assert pid.node == node
                    if pid in self.alive:
                        self.watched.add(pid)
                    else:
                        dead.append(pid)
                case g.Unwatch(pid):
                    self.watched.discard(pid)
                case g.ExitPid(pid, (_, _, winner)):
                    assert winner < pid, "who sorts first stays"
                    has_it = self.answers.get(winner.number) or winner.number in self.elsewhere
                    assert has_it, f"for {winner}, which has no name"
                    ended.append(pid)
                case g.Freed(name, _, watchers):
                    for pid, _ in watchers:
                        assert self.waits.pop(pid, None) == (node, name), "told though dead"
                case _:
                    pass  # a network of machines has no use for it
        for pid in dead:
            self.do(node, self.machines[node].pid_down(pid, "noproc"))
        for pid in ended:
            self.kill(pid)

    def kill(self, pid: Pid) -> None:
        self.waits.pop(pid, None)
        if self.alive.pop(pid, 0) is None and pid in self.watched:
            self.watched.discard(pid)
            self.do(pid.node, self.machines[pid.node].pid_down(pid, "killed"))

    def register(self, node: str, name: str, owner: str | None = None) -> None:
        """Ask a node to register a process, of its own or of another node."""
        self.number += 1
        owner = owner or node
        if owner != node:
            self.elsewhere[self.number] = None
        pid = Pid(NODES.index(owner), owner, 0, self.number)
        self.alive[pid] = None
        self.asked.append(self.number)
        machine = self.machines[node]
        dead = tuple(held for held in machine.table.get(name, ()) if held not in self.alive)
        wanted = Registration(name, pid, g.DEFAULT, dead=dead)
        self.do(node, machine.register(self.number, wanted))

    def monitor(self, node: str, name: str) -> None:
        """A watcher of its own for each: it must be told once, when nobody has the name."""
        self.number += 1
        pid = Pid(NODES.index(node), node, 0, self.number)
        self.alive[pid] = None
        self.waits[pid] = (node, name)
        self.do(node, self.machines[node].monitor(name, pid, Ref(0, node, 0, self.number)))

    def deliver_one(self) -> bool:
        ready = [link for link, queue in self.links.items() if queue]
        if not ready:
            return False
        sender, dest = link = self.draw.choice(ready)
        message = received(self.links[link].popleft())
        self.do(dest, self.machines[dest].message(sender, message))
        return True

    def settle(self) -> None:
        while self.deliver_one():
            pass

    def step(self) -> None:
        one, other = sorted(self.draw.sample(NODES, 2))
        match self.draw.randrange(9):
            case 0:
                self.down(one, other)
            case 1:
                self.up(one, other)
            case 2 if self.alive:
                self.kill(self.draw.choice(list(self.alive)))
            case 3:
                self.register(one, self.draw.choice("xy"))
            case 4:
                self.register(one, self.draw.choice("xy"), self.draw.choice(NODES))
            case 5:
                self.monitor(one, self.draw.choice("xy"))
            case _:
                for _ in range(self.draw.randrange(6)):
                    self.deliver_one()

    def check(self) -> None:
        """Heal everything, let it come to rest, and compare."""
        for one in NODES:
            for other in NODES:
                if one < other:
                    self.up(one, other)
        self.settle()
        assert sorted(self.answers) == self.asked, "a request was never answered"
        views = [
            {name: sorted(claims) for name, claims in machine.table.items()}
            for machine in self.machines.values()
        ]
        assert all(view == views[0] for view in views), f"views differ: {views}"
        assert all(len(pids) == 1 for pids in views[0].values()), "two claims at rest"
        assert all(pids[0] in self.alive for pids in views[0].values()), "a dead holder"
        waits = {
            pid: (node, name)
            for node, machine in self.machines.items()
            for name, watchers in machine.watchers.items()
            for pid, _ in watchers
        }
        assert waits == self.waits, "a watcher was forgotten, or is kept though it is dead"
        for machine in self.machines.values():
            known = {pid: set(names) for pid, names in machine.named.items()}
            assert known == {
                pid: {name for name, claims in machine.table.items() if pid in claims}
                for claims in machine.table.values()
                for pid in claims
            }
            mine = {pid for pid in known if pid.node == machine.node} | machine.waiting.keys()
            assert mine == {pid for pid in self.watched if pid.node == machine.node}
            assert not machine.requests
            assert not machine.origins
            assert not machine.granted
            assert not machine.queued
            assert not machine.pending
