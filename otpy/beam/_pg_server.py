"""The server of a scope that this node shares with ``pg`` on BEAM nodes.

It is the server of ``pg`` with another protocol (``beam/_machines/pg.py``). Once in a second it
greets the BEAM nodes that have not answered, and asks the others which nodes there are, because a
hidden node is not notified of new ones. If all connections have ended, it greets the nodes that it
met last, because BEAM nodes do not connect to a hidden one again.
"""

from typing import Any, Final

from otpy import gen_server, process
from otpy._behaviours.results import Ok, Reply
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.nodes import monitor_nodes
from otpy._runtime.process_state import From
from otpy.beam._machines.link import FRAGILE
from otpy.beam._machines.pg import BeamGroups, GroupName, read, term_of
from otpy.beam._mesh import MeshWithBeams
from otpy.pg._machine import Discovery, Key, Message
from otpy.pg._server import Join, Leave, Scope, Scopes, ScopeServer, State, UpdateMonitor
from otpy.terms.atom import Atom
from otpy.terms.errors import BadArgument
from otpy.terms.messages import Down, GroupJoin, GroupLeave, NodeDown, NodeUp, Response
from otpy.terms.names import At, is_node_name
from otpy.terms.pid import Pid, Ref
from otpy.terms.texts import shown
from otpy.terms.values import is_list

LOG = logger("otpy.beam")
# Seconds between two rounds of greetings and of questions for further nodes.
GREETING_INTERVAL = 1.0
MAX_REMEMBERED_NODES = 10  # BEAM nodes to remember, in case all connections break
PREFIX: Final = "beam_pg:"  # avoids a name clash with the server of otpy's own ``pg`` scope
# ``erlang:nodes()`` through ``rex``, which answers C nodes as well
NODES: tuple[Any, ...] = (Atom("call"), Atom("erlang"), Atom("nodes"), [], Atom("user"))


class Tick:
    """A message of the server to itself, once in ``GREETING_INTERVAL``."""


def beams_of(node: Node) -> MeshWithBeams:
    router = node.router
    if not isinstance(router, MeshWithBeams):
        raise BadArgument(f"{node.name} is not connected with BEAM nodes; start it with beam=")
    return router


class BeamServer(ScopeServer, kernel=True):
    """The server of a scope. It ignores what it does not know, because BEAM nodes can reach it."""

    def init(self, arg: str) -> Ok[State]:
        me = current()
        scope = Scope(PREFIX + arg, me.pid, BeamGroups(me.pid))
        state = BeamState(me.node, scope, arg)
        me.node.own(Scopes).add(me.node, scope)
        beams_of(me.node).beams.fragile[arg] = FRAGILE["pg"]
        monitor_nodes(True, node_type="hidden")
        state.tick()
        return Ok(state)

    def handle_call(self, request: Any, from_: From, state: State) -> Reply[State]:
        if isinstance(request, (Join, Leave)):
            return super().handle_call(request, from_, state)
        return Reply((Atom("error"), Atom("badarg")))

    def handle_cast(self, request: Any, state: State) -> None:
        self.handle_info(request, state)

    def handle_info(self, message: Any, state: State) -> None:
        assert isinstance(state, BeamState)
        match message:
            case Tick():
                state.tick()
            case UpdateMonitor(pid):
                state.update_monitor(pid)
            case Down(ref, _, _):
                state.down(ref)
            case NodeUp(peer):
                state.greet([peer])
            case NodeDown():
                pass  # ``Down`` reports the end of the scope's server there, if there was one
            case Response():
                state.answered(message)
            case _:
                checked = read(message)
                if checked is None:
                    LOG.error("pg scope %s ignored %s", state.beam_name, shown(message, 200))
                else:
                    state.message(checked)


class BeamState(State):
    """The state machine, the processes that it monitors, and the questions for new nodes."""

    def __init__(self, node: Node, scope: Scope, beam_name: str) -> None:
        super().__init__(node, scope)
        self.beam_name = beam_name
        self.beams = beams_of(node).beams
        self.seen: dict[str, None] = {}  # nodes that others have named
        self.met: dict[str, None] = {}  # the latest nodes that share the scope
        self.questions: dict[Ref, str] = {}  # the node that each waits for

    def tick(self) -> None:
        process.send_after(self.scope.pid, Tick(), GREETING_INTERVAL)
        connected = self.beams.names()
        if not connected:
            self.seen.update(self.met)
        asked = {*self.questions.values()}
        for name in connected:
            if name not in asked:
                self.questions[gen_server.send_request(At("rex", name), NODES).ref] = name
        self.greet([*dict.fromkeys((*connected, *self.seen))])
        self.seen = {}

    def greet(self, nodes: list[str]) -> None:
        groups = self.groups
        assert isinstance(groups, BeamGroups)
        for name in groups.unmet(nodes):
            if name in self.seen or name in self.beams.connections:
                self.discover(name)

    def answered(self, response: Response) -> None:
        """Remember the nodes that a BEAM node has named, for the next greeting."""
        if self.questions.pop(response.ref, None) is None or not is_list(response.value):
            return
        for name in response.value:
            if is_node_name(name) and name != self.node.name:
                self.seen[str(name)] = None

    def send(self, pid: Pid, message: Message) -> None:
        process.send(pid, term_of(message))

    def discover(self, node: str) -> None:
        process.send(At(self.beam_name, node), term_of(Discovery(self.scope.pid)))

    def notify(
        self,
        refs: list[Ref],
        event: type[GroupJoin] | type[GroupLeave],
        key: Key,
        pids: tuple[Pid, ...],
    ) -> None:
        assert isinstance(key, GroupName)
        for ref in refs:
            process.send(ref, event(ref, key.value, pids))

    def message(self, message: Message) -> None:
        name = message.pid.node
        if name not in self.met:
            if len(self.met) == MAX_REMEMBERED_NODES:
                del self.met[next(iter(self.met))]
            self.met[name] = None
        with self.scope.lock:
            effects = self.groups.message(message)
        self.do(effects)
