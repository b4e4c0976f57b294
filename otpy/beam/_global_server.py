"""The server of the names that this node has in ``global`` of BEAM nodes.

It carries out what ``beam/_machines/names.py`` decides, and never waits. What takes time runs in
processes of its own: an *application* registers a face, and a *check* asks whether all BEAM nodes
know the held names.

A name is registered by a BEAM node, as for C nodes. So the lock of ``global`` is held there.
"""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from otpy import erpc, gen_server, process
from otpy._behaviours._internal_server import InternalServer
from otpy._behaviours._supervision.children import stop_trees
from otpy._behaviours.results import NoReply, Ok, Reply
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.node import Node
from otpy._runtime.nodes import connect
from otpy._runtime.process_state import Call, From, LoopInterface, Process, System, TracedCall
from otpy._runtime.spawning import launch
from otpy.beam._machines.names import (
    Answer,
    Apply,
    BeamNames,
    Claim,
    Effects,
    End,
    ExitLoser,
    Name,
    TermOver,
)
from otpy.beam._pg_server import beams_of
from otpy.global_ import _end_holders
from otpy.terms.atom import Atom
from otpy.terms.errors import AlreadyStarted, NodeError, ProcessExit, RemoteError
from otpy.terms.messages import Down, Exit
from otpy.terms.pid import Pid, Ref
from otpy.terms.reasons import KILL, NORMAL, is_word
from otpy.terms.signals import CallSignal
from otpy.terms.texts import shown

LOG = logger("otpy.beam")
SERVER: Final = "beam_names"
CHECKS_PER_TICKTIME = 8  # the minimum number of checks within one ``net_ticktime``
# This node gives up its global names when a BEAM node has been silent for this fraction of
# ``net_ticktime``, because the BEAM node may have dropped this node by then.
SILENCE_SHARE = 0.5
RETRY_PAUSE = 0.1  # seconds between two attempts
ANSWER_TIMEOUT = 5.0  # seconds for a BEAM node to answer a question
ALONE: Final = "this node is connected with no BEAM node; call node.connect first"


@dataclass(frozen=True, slots=True)
class Register:
    """The request for a name. The answer is that of the effect ``Answer``.

    ``elector`` is that of a leader. It gets ``("lease_lost", name)`` when the name is given up.
    """

    name: Name
    pid: Pid
    elector: Pid | None = None


@dataclass(frozen=True, slots=True)
class Release:
    """The request to give up a name, if ``holder`` has it; by default whoever has it.

    The answer is the face that the name had, or None.
    """

    name: Name
    holder: Pid | None = None


@dataclass(frozen=True, slots=True)
class Applied:
    """The outcome of an application; see ``BeamNames.applied``."""

    face: Pid
    result: bool | str
    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Checked:
    """The outcome of a check for each face; see ``BeamNames.checked``."""

    faces: tuple[tuple[Pid, bool | None], ...]


@dataclass(frozen=True, slots=True)
class Lost:
    """The end of the connection with a BEAM node, and the processes that it has monitored."""

    monitored: frozenset[Pid]


class Tick:
    """A message of the server to itself."""


class HeldNames:
    """The names of a node, for those who read them without the server."""

    def __init__(self) -> None:
        self.machine = BeamNames()
        self.known = False  # true once the node asks for them
        self.nodes: tuple[str, ...] = ()  # the BEAM nodes at which a name was registered last

    def holder(self, pid: Pid) -> Pid:
        """Return the process behind a face of this node; any other pid is returned unchanged."""
        claim = self.machine.faces.get(pid)
        return pid if claim is None else claim.holder

    def names_of(self, pid: Pid) -> list[Any]:
        """Return the names of a process, which it keeps until its code has stopped."""
        return [name.value for name in self.machine.held.get(pid, {}).copy()]

    def end_holders(self, _reason: object, seconds: float) -> None:
        """End the processes that hold names, before their node disconnects.

        Supervision trees are stopped first: else a supervisor would start its child again.
        """
        node = current().node
        until = node.clock.now() + seconds
        stop_trees(node, seconds)
        _end_holders(list(self.machine.held.copy()), max(0.0, until - node.clock.now()))


def server_of(node: Node) -> str:
    """Return the name of the server, started if necessary. Raises ``BadArgument``."""
    beams_of(node)
    if node.names.whereis(SERVER) is None:
        with suppress(AlreadyStarted):
            gen_server.start(NamesServer, None, name=SERVER)
    return SERVER


class Face(LoopInterface):
    """The loop of a face: it passes on all that it gets to the holder of the name."""

    def __init__(self, node: Node, holder: Pid) -> None:
        self.node = node
        self.holder = holder

    @property
    def initial_call(self) -> str:
        return "otpy.beam.global_"

    def handle(self, item: Any) -> None:
        """Pass on one item of the mailbox, or let its sender know that the holder is dead."""
        if type(item) is Unlink:
            for pid in [*(current().links or ())]:
                if pid != item.server:
                    process.unlink(pid)
            return
        if type(item) is Over:
            raise ProcessExit(NORMAL)
        if isinstance(item, (Call, System)):
            self._forward_call(item)
        elif (target := self.node.procs.get(self.holder)) is not None:
            self.node.delivery.pass_on([target], item)

    def _forward_call(self, call: Call | System) -> None:
        """Send a call as a signal, which gets an answer even if the holder is ending."""
        caller = call.from_
        kind = call.kind if isinstance(call, System) else "call"
        trace = call.trace.context if isinstance(call, TracedCall) else None
        signal = CallSignal(caller.pid, self.holder, caller.ref, kind, call.request, trace)
        self.node.delivery.signal(signal)


@dataclass(frozen=True, slots=True)
class Unlink:
    """The request to a face to end its links, except that with the server.

    ``global`` links to a process that it has registered. It needs no link, as it has a monitor, and
    its end should not be taken for that of a process that belongs to the holder.
    """

    server: Pid


@dataclass(frozen=True, slots=True)
class Over:
    """The request to a face to end as its holder has, with "normal"."""


class NamesServer(InternalServer["State"]):
    """The server. BEAM nodes can reach it, too, so it ignores what it does not know."""

    title = "the server of names in global"

    def init(self, arg: None) -> Ok["State"]:
        me = current()
        process.flag(trap_exit=True)
        state = State(me)
        launch(me, "kernel", guard, (me.pid,))
        state.do(state.names.restarted())
        state.tick()
        return Ok(state)

    def handle_call(self, request: Any, from_: From, state: "State") -> Any:
        match request:
            case Register(name, pid, elector):
                effects = state.names.claim(name, pid, elector)
                if effects is None:
                    claim = state.names.claims[name]
                    again = elector is not None and claim.elector == elector and not claim.new
                    return Reply(claim.face if again else False)
                state.callers[name] = from_
                state.watch(pid)
                state.do(effects)
                return NoReply()
            case Release(name, holder):
                effects = state.names.release(name, holder)
                state.do(effects)
                return Reply(next((one.face for one in effects if isinstance(one, End)), None))
            case _:
                return super().handle_call(request, from_, state)

    def handle_cast(self, request: Any, state: "State") -> Any:
        match request:
            case Applied(face, result, nodes):
                state.applied(face, result, nodes)
            case Checked(faces):
                for face, known in faces:
                    state.do(state.names.checked(face, known))
            case _:
                super().handle_cast(request, state)

    def handle_info(self, message: Any, state: "State") -> Any:
        match message:
            case Lost(monitored):
                state.do(state.names.lost(monitored))
            case Tick():
                state.tick()
            case Exit(pid, reason):
                state.do(state.names.face_ended(pid, reason))
            case Down(ref, Pid() as pid, reason) if state.monitors.get(pid) == ref:
                del state.monitors[pid]
                state.do(state.names.holder_ended(pid, reason))
            case _:
                super().handle_info(message, state)


class State:
    def __init__(self, me: Process) -> None:
        self.me = me
        self.node = me.node
        self.beams = beams_of(me.node).beams
        self.callers: dict[Name, From] = {}
        self.monitors: dict[Pid, Ref] = {}  # the monitors of the names' holders
        self.check: Pid | None = None  # the latest one
        self.complaints: dict[Name, str] = {}  # why names that were given up are still missing
        self.held = held = me.node.own(HeldNames)
        self.names = held.machine
        for pid in self.names.held:
            self.watch(pid)
        self.beams.on_end = lambda gone: me.node.delivery.put_message(me.pid, Lost(gone))
        if not held.known:
            held.known = True
            me.node.names_of.append(held.names_of)
            me.node.before_stop(held.end_holders)
            self.beams.published.by_name[Atom("global"), Atom("resolve_it")] = resolve_it

    def watch(self, holder: Pid) -> None:
        if holder not in self.monitors:
            self.monitors[holder] = process.monitor(holder)

    def tick(self) -> None:
        """Look for silent nodes, apply for names that were given up, and check the others."""
        tick = self.beams.tick
        interval = min(self.beams.timings.check_interval, tick / CHECKS_PER_TICKTIME)
        process.send_after(self.me.pid, Tick(), interval)
        for monitored in self.beams.silent(tick * SILENCE_SHARE):
            self.do(self.names.lost(monitored))
        self.do(self.names.tick())
        held = [(face, one.name) for face, one in self.names.faces.items() if one.held]
        if held and (self.check is None or not process.alive(self.check)):
            self.check = launch(self.me, "kernel", check, (self.me.pid, held))[0].pid
        wanted = {claim.holder for claim in self.names.claims.values()}
        for pid in [pid for pid in self.monitors if pid not in wanted]:
            process.demonitor(self.monitors.pop(pid), flush=True)

    def applied(self, face: Pid, result: bool | str, nodes: tuple[str, ...]) -> None:
        claim = self.names.faces.get(face)
        if claim is None:
            return  # it was given up in the meantime
        if result is True:
            self.held.nodes = nodes
        if not isinstance(result, str):
            self.complaints.pop(claim.name, None)
        elif not claim.new and self.complaints.get(claim.name) != result:
            self.complaints[claim.name] = result
            LOG.warning(
                "%s: the name %s is missing in global: %s",
                self.node.name,
                shown(claim.name.value),
                result,
            )
        self.do(self.names.applied(face, result))

    def do(self, effects: Effects) -> None:
        for effect in effects:
            match effect:
                case Apply(claim):
                    self.apply(claim)
                case End(face, reason) if is_word(reason, NORMAL):
                    process.send(face, Over())  # an exit signal "normal" would be ignored
                case End(face, reason):
                    process.exit(face, reason)
                case Answer(claim, result):
                    gen_server.reply(self.callers.pop(claim.name), result)
                case TermOver(elector, name):
                    process.send(elector, ("lease_lost", name.value))
                case ExitLoser(claim, reason):
                    LOG.warning(
                        "%s: %r has lost the name %s in global, and gets the exit signal %s",
                        self.node.name,
                        claim.holder,
                        shown(claim.name.value),
                        shown(reason),
                    )
                    process.exit(claim.holder, reason)

    def apply(self, claim: Claim) -> None:
        loop = Face(self.node, claim.holder)
        face = launch(self.me, "kernel", None, server=loop, link=True)[0].pid
        self.names.began(claim, face)
        timeout = self.beams.timings.name_timeout
        launch(self.me, "kernel", apply, (self.me.pid, face, claim.name, timeout))


# The guard, applications and checks: processes that may wait.


def guard(server: Pid) -> None:
    """Start the server again when it has ended, because names without one get two holders."""
    process.monitor(server)
    process.receive(Down)
    server_of(current().node)


class NotNow(NodeError):
    """The BEAM nodes cannot be asked, or cannot register a name, at the moment."""


def apply(server: Pid, face: Pid, name: Name, timeout: float) -> None:
    """Register a face, and report when all BEAM nodes know it, or after ``timeout`` seconds."""
    node = current().node
    until = node.clock.now() + timeout
    result: bool | str = False
    nodes: list[str] = []
    while process.alive(face):
        try:
            nodes = cluster(node)
            result = register(node, nodes, face, name)
            break
        except (NotNow, RemoteError) as error:
            result = str(error)
            if result == ALONE or node.clock.now() > until:
                break
        except Exception as error:
            LOG.exception("%s: the registration of a name in global raised", node.name)
            result = shown(error)
            break
        process.sleep(RETRY_PAUSE)
    process.send(face, Unlink(server))
    gen_server.cast(server, Applied(face, result, tuple(nodes)))


def connected(node: Node) -> list[str]:
    """Return the BEAM nodes to ask, if any is connected or can be again. Raises ``NotNow``."""
    found = beams_of(node).beams.visible()
    found = found or [name for name in node.own(HeldNames).nodes if connect(name)]
    if not found:
        raise NotNow(ALONE)
    return found


def cluster(node: Node) -> list[str]:
    """Return all nodes of the connected clusters, with each of which this node is connected now.

    Raises ``NotNow`` if one cannot be reached.
    """
    found: dict[str, None] = {}
    new = connected(node)
    while new:
        found.update(dict.fromkeys(new))
        answers = ask(new, ":erlang.nodes")
        named = dict.fromkeys(str(name) for names in answers for name in names)
        new = [name for name in named if name not in found]
    return sorted(found)


def ask(nodes: list[str], function: str, *args: Any) -> list[Any]:
    outcomes = erpc.multicall(nodes, function, *args, timeout=ANSWER_TIMEOUT)
    for name, (how, _) in zip(nodes, outcomes, strict=True):
        if how != "ok":
            raise NotNow(f"the BEAM node {name} cannot be reached, so it would not know the name")
    return [value for _, value in outcomes]


def register(node: Node, nodes: list[str], face: Pid, name: Name) -> bool:
    """Register a face in each cluster; return False if another process has the name.

    Raises ``NotNow`` if it has to be tried again.
    """
    before = ask(nodes, ":global.whereis_name", name.value)
    if any(known != face and not is_free(node, known) for known in before):
        return False
    for peer in nodes:
        (known,) = ask([peer], ":global.whereis_name", name.value)
        if known != face:  # the first one of each cluster registers it on all of them
            erpc.call(peer, ":global.register_name_external", name.value, face)
    for peer, known in zip(nodes, ask(nodes, ":global.whereis_name", name.value), strict=True):
        if known != face:
            if is_free(node, known):
                raise NotNow(f"the BEAM node {peer} does not know the name")
            return False
    return True


def is_free(node: Node, known: Any) -> bool:
    """Return whether the answer of ``global:whereis_name`` is no living process.

    A BEAM node may still know a face that has just ended.
    """
    if not isinstance(known, Pid):
        return True
    return known.node in (node.name, node.original_identity.node) and known not in node.procs


def check(server: Pid, held: Iterable[tuple[Pid, Name]]) -> None:
    """Check whether all BEAM nodes know the names."""
    node = current().node
    try:
        nodes = cluster(node)
        faces = [(face, is_known(node, nodes, face, name)) for face, name in held]
    except NotNow, RemoteError:
        faces = [(face, None) for face, _ in held]
    gen_server.cast(server, Checked(tuple(faces)))


def is_known(node: Node, nodes: list[str], face: Pid, name: Name) -> bool | None:
    """Return the result of the check of one name; see ``BeamNames.checked``."""
    answers = ask(nodes, ":global.whereis_name", name.value)
    if all(known == face for known in answers):
        return True
    rivals = [known for known in answers if known != face and not is_free(node, known)]
    return False if rivals else None


def resolve_it(method: Any, name: Any, first: Pid, second: Pid) -> Pid:
    """Resolve a conflict between two processes that got a name in separate clusters.

    ``global`` calls this when the clusters meet. The rule is that of ``global:random_exit_name``.
    """
    node = current().node
    for dead, other in ((first, second), (second, first)):
        if is_free(node, dead):
            return other
    winner, loser = (first, second) if first.node < second.node else (second, first)
    process.exit(loser, KILL)
    return winner
