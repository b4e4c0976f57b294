"""A replica's part of a server: it carries out the effects of ``_crdt/_machines/exchange.py``."""

from typing import Any

from otpy import process
from otpy._crdt._machines.exchange import Effects, Exchange, Send, SendChanges
from otpy._crdt._machines.messages import Message, Received, packed, read
from otpy._crdt._machines.replicated_map import Key
from otpy._runtime._role import Role
from otpy._runtime.connections import NodeExited
from otpy._runtime.process_state import Process
from otpy._system.thread_locks import RLock
from otpy.terms.messages import Down, NodeDown, NodeUp
from otpy.terms.names import At
from otpy.terms.node_messages import Unwatch, Watch
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import NOCONNECTION, is_word

TAG = "horde"  # the first part of each message between replicas
# Seconds between two exchanges of the vectors that say which changes each replica has seen.
EXCHANGE_INTERVAL = 1.0
TICK_MESSAGE = ("$tick",)


class Replica:
    """The replicated map of a server, and its peers on other nodes.

    The peers have the same local name. The map is changed only under the lock, because other
    processes of the node write it, too.
    """

    def __init__(self, me: Process, name: str) -> None:
        self.me = me
        self.name = name
        self.exchange = Exchange(me.pid)
        self.map = self.exchange.map
        self.lock = RLock()
        self.watched: dict[Ref, Pid] = {}
        self.flushing = 0  # processes that are sending own changes
        self.expects = False
        self.greeted: dict[str, Ref] = {}  # monitors that tell if a node has no replica

    def start(self, expects: bool = False) -> None:
        """With ``expects``, ``Exchange.is_synced`` also waits for peers that are still unknown."""
        self.expects = expects
        self.me.node.own(Role).is_service = True
        for up in self.me.node.connections.watch(self.me):
            self._greet(up.node)
        process.send_after(self.me.pid, TICK_MESSAGE, EXCHANGE_INTERVAL)

    def discover(self) -> None:
        """Look for peers again, because the greeting of a new one may still be on its way."""
        for node in self.me.node.connections.visible():
            if node not in self.exchange.peers:
                self._greet(node)

    def handle(self, message: Any) -> list[Key] | None:
        """Return the keys that may have changed, or None if the message is not about replicas."""
        now = self.me.node.clock.now()
        match message:
            case (str("horde"), body):
                return self._receive(body, now)
            case (str("$tick"),):
                self.flush()
                with self.lock:
                    effects = self.exchange.tick(now)
                self.do(effects)
                process.send_after(self.me.pid, TICK_MESSAGE, EXCHANGE_INTERVAL)
            case Down(ref, _, reason) if ref in self.watched:
                pid = self.watched.pop(ref)
                with self.lock:
                    effects = self.exchange.lost(pid, not is_word(reason, NOCONNECTION), now)
                self.do(effects)
            case Down(ref, At(_, node), _) if self.greeted.get(node) == ref:
                del self.greeted[node]
                self.exchange.nobody_on(node)
            case NodeUp(node):
                self._greet(node)
            case NodeDown():
                pass  # the peer's ``Down`` reports it
            case NodeExited(creation):
                with self.lock:
                    effects = self.exchange.exited(creation, now)
                self.do(effects)
            case _:
                return None
        return []

    def _receive(self, body: Any, now: float) -> list[Key]:
        message = read(body, yield_between_steps)
        connections = self.me.node.connections
        if message is None or message.pid.node in connections.hidden:
            return []
        connected = connections.peers.get(message.pid.node) == message.pid.creation
        return self._apply(message, connected, now)

    def _apply(self, message: Received, connected: bool, now: float) -> list[Key]:
        with self.lock:
            changed, effects = self.exchange.message(message, now, connected)
        self.do(effects)
        return changed

    def flush(self, ask: bool = False) -> None:
        """Send the changes of this node to the others; ``ask`` them to say what they have seen."""
        with self.lock:
            effects = self.exchange.flush(ask)
            if not effects:
                return
            self.flushing += 1
        try:
            self.do(effects)
        finally:
            with self.lock:
                self.flushing -= 1

    def do(self, effects: Effects) -> None:
        for effect in effects:
            match effect:
                case Send(pid, message):
                    self._send(pid, message)
                case SendChanges():
                    self._answer(effect)
                case Watch(pid):
                    self._demonitor(pid.node)
                    self.watched[process.monitor(pid)] = pid
                case Unwatch(pid):
                    for ref in [ref for ref, one in self.watched.items() if one == pid]:
                        del self.watched[ref]
                        process.demonitor(ref, flush=True)

    def _answer(self, answer: SendChanges) -> None:
        self._send(answer.pid, packed(self.me.pid, answer.changes, True, yield_between_steps))

    def _greet(self, node: str) -> None:
        if not self.me.node.connections.is_otpy(node):
            return
        with self.lock:
            greeting = self.exchange.greeting()
        self._send(At(self.name, node), greeting)
        if self.expects and node not in self.exchange.peers:
            self._demonitor(node)
            self.greeted[node] = process.monitor(At(self.name, node))
            self.exchange.expect(node, self.me.node.clock.now())

    def _demonitor(self, node: str) -> None:
        if (ref := self.greeted.pop(node, None)) is not None:
            process.demonitor(ref, flush=True)

    def _send(self, to: Pid | At, message: Message) -> None:
        process.send(to, (TAG, message.to_tuple()))


def yield_between_steps() -> None:
    """Let the other processes of the scheduler run before the next step of long work."""
    process.sleep(0)
