"""The lease server of one node: the process that runs the state machines for leases.

It grants leases to candidates on any node, and asks for leases for the processes of its own node
(``_lease_candidates.py``). ``LeaseRestarter`` starts the server, and starts it again when it has
ended. The processes of the node have lost their leases then.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, assert_never

from otpy import gen_server, process
from otpy._behaviours.results import NoReply, Ok
from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.process_state import From
from otpy._runtime.unreadable import UnreadMessage, accept_unread
from otpy.gen_server import GenServer
from otpy.global_._lease_candidates import NEVER, SERVER, Candidates, Leases, held
from otpy.global_._lease_store import LeaseStore, StoredLeases, UnusableStateDir
from otpy.global_._machines.lease import HOLDING
from otpy.global_._machines.lease_granter import Drop, Effects, Granter, Send, Write
from otpy.global_._machines.lease_messages import Ask, Propose, Quorum, Release, read
from otpy.terms.errors import BadArgument, CallExit, StartError
from otpy.terms.gaps import readable_reason
from otpy.terms.messages import Down, Exit, NameFree, NodeDown, NodeUp
from otpy.terms.names import At, is_node_name, quorum_of
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import is_hashable

LOG = logger("otpy.global")
RETRY_PAUSE = 1.0  # seconds until the next try
STOP_TIMEOUT = 1.0  # seconds that a stopping node waits for its granters; one may be frozen


def start_leases(leases: Leases) -> None:
    """Start the lease server. Raises ``NodeError`` or ``OSError`` for a bad ``state_dir``."""
    node, store = leases.node, leases.store
    if store is not None:
        node.after_stop(lambda _: store.close())
        try:
            leases.kept = store.load()
        except BaseException as error:
            store.close()
            if isinstance(error, OSError) and error.errno is not None:
                text = (
                    f"state_dir of {node.name}: {store.folder} cannot be used "
                    f"({error.strerror}); expected a directory that this user can write to, "
                    "such as a volume of the container"
                )
                kind = UnusableStateDir if type(error) is OSError else OSError
                raise kind(error.errno, text, error.filename) from None
            raise
    gen_server.start(LeaseRestarter, leases)
    node.before_stop(partial(_give_back, leases))


def _give_back(leases: Leases, _reason: object, seconds: float) -> None:
    """End the leases of a node that stops, so that no other node must wait for their expiry."""
    if not leases.candidacies:
        return
    try:
        gen_server.call(At(SERVER, leases.node.name), ("stop",), min(seconds, STOP_TIMEOUT))
    except CallExit as failed:
        LOG.warning("%s: who granted its leases may not know it: %s", leases.node.name, failed)


class LeaseServer(GenServer["LeaseServerState"]):
    _otpy_kind = "cluster"

    def init(self, arg: Leases) -> Ok["LeaseServerState"]:
        process.flag(trap_exit=True)
        me, state = current(), LeaseServerState(arg)
        accept_unread(me.node, me.pid, state)
        for up in me.node.connections.watch(me):
            state.node_up(up.node)
        state.flush()
        return Ok(state)

    def handle_call(self, request: Any, from_: From, state: "LeaseServerState") -> Any:
        match request:
            case (str("register"), name, Pid() as pid, given, None | Ref() as ref) if (
                is_hashable(name) and (quorum := _configured(given)) is not None
            ):
                state.register(from_, name, pid, quorum, ref)
            case (str("unregister"), name):
                state.unregister(name)
                gen_server.reply(from_, None)
            case (str("change"), name, str(action), str(member)):
                state.change(from_, name, action, member)
            case (str("stop"),):
                state.stop(from_)
            case (str("renamed"), str(here)):
                state.renamed(here)
                gen_server.reply(from_, None)
            case (str("members"), name):
                candidacy = state.holding(name)
                found = None if candidacy is None else candidacy.candidate.quorum.members
                gen_server.reply(from_, found)
            case _:
                LOG.warning("%s: the lease server does not know the call %r", state.here, request)
        state.flush()
        return NoReply()

    def handle_cast(self, request: Any, state: "LeaseServerState") -> None:
        match request:
            case (str("monitor"), name, Pid() as pid, Ref() as ref) if is_hashable(name):
                state.watch(pid)
                state.freed(state.holders.monitor(name, pid, ref))
            case (str("decline"), name, Pid() as pid) if is_hashable(name):
                if (candidacy := state.candidacies.get((name, pid))) is not None:
                    state.refuse(candidacy)
            case _:
                LOG.warning("%s: the lease server does not know the cast %r", state.here, request)
        state.flush()

    def handle_info(self, message: Any, state: "LeaseServerState") -> None:
        match message:
            case (str("lease"), str(sender), body):
                state.message(sender, body)
            case UnreadMessage():
                state.unread(message)
            case (str("lease_due"), float(wake)):
                state.due(wake)
            case NodeUp(peer) if is_node_name(peer):
                state.node_up(peer)
            case NodeDown(peer) if is_node_name(peer):
                state.node_down(peer)
            case Down(_, Pid() as pid, reason):
                state.down(pid, reason)
            case _:
                pass  # garbage is ignored, as by the name server
        state.flush()

    def terminate(self, reason: Any, state: "LeaseServerState") -> None:
        state.abandon()


class LeaseServerState(Candidates):
    def __init__(self, service: Leases) -> None:
        super().__init__(service)
        self.timer: tuple[float, Ref] | None = None
        self.abandon()
        self.resume()
        kept = self.load()
        self.incarnation = kept.incarnation
        durable = service.store is not None
        self.granter = Granter(self.here, self.lease, self.now(), durable, kept.records, kept.floor)

    def renamed(self, here: str) -> None:
        """Begin anew under another node name, as leases and promises belong to the old name.

        The holders of this node lose their leases, and its standbys register again. The node
        grants nothing until all promises of any earlier node with the new name have expired.
        """
        self.here = here
        self.granter = Granter(here, self.lease, self.now())
        for candidacy in list(self.candidacies.values()):
            name, pid, ref = candidacy.candidate.name, candidacy.candidate.pid, candidacy.ref
            if candidacy.candidate.state == HOLDING:
                self.lost(candidacy)
            else:
                self.end(candidacy, "renamed")
                if ref is not None:
                    process.send(pid, NameFree(ref, name, "renamed"))

    # The disk.

    def load(self) -> StoredLeases:
        """Return what this node has granted before. Raises as ``LeaseStore.load``."""
        kept, self.service.kept = self.service.kept, None
        store = self.service.store
        if store is None:
            return StoredLeases(0, (), 0)
        if kept is not None:
            return kept  # ``start_leases`` has read it
        return store.load() if self.node.simulated else process.blocking(store.load)

    def disk(self, what: str, so: str, method: Callable[..., None], *args: Any) -> bool:
        write = partial(method, self.service.store, self.incarnation, *args)
        try:
            if self.node.simulated:
                write()
            else:
                process.blocking(write)
        except OSError as error:
            LOG.error("%s: cannot write %s in state_dir (%s); it %s", self.here, what, error, so)
            return False
        return True

    # Effects of the state machines.

    def grant(self, effects: Effects) -> None:
        """Carry out the effects that the granter returned, in their order: the disk first."""
        for effect in effects:
            match effect:
                case Write(record):
                    what = f"the promise of {record.name!r}"
                    if not self.disk(what, "is not given", LeaseStore.write, record):
                        self.granter.unwritten(record)
                        return  # without an answer, no candidate relies on the promise
                case Drop(names, floor):
                    # If this fails, a later lease server removes the names.
                    self.disk("what is over", "stays there", LeaseStore.drop, names, floor)
                case Send(node, message):
                    self.send(node, message)
                case _:
                    assert_never(effect)

    def flush(self) -> None:
        while self.own:
            self.dispatch(self.here, self.own.popleft())
        wake = min((candidacy.wake for candidacy in self.candidacies.values()), default=NEVER)
        if wake == NEVER or (self.timer is not None and self.timer[0] <= wake):
            return
        if self.timer is not None:
            process.cancel_timer(self.timer[1], info=False)
        timer = process.send_after(
            process.self_pid(), ("lease_due", wake), max(0.0, wake - self.now())
        )
        self.timer = (wake, timer)

    # Events.

    def message(self, sender: str, body: Any) -> None:
        if not self.node.connections.sees(sender):
            return
        match body:
            case (str("held"), name, Pid() as pid, int(token)) if self.is_of(name, pid, sender):
                self.holders.held(name, pid, token)
                self.vacancies.filled(name)
                self.refuse_waiting(name)
            case (str("gone"), name, Pid() as pid, reason) if self.is_of(name, pid, sender):
                self.freed(self.holders.gone(name, pid, reason))
            case (str("hello"),) if type(body) is tuple:
                for candidacy in self.candidacies.values():
                    if candidacy.announced:
                        self.send(sender, held(candidacy))
            case (str("sync"),) if type(body) is tuple:
                self.send(sender, ("synced",))
            case (str("synced"),) if type(body) is tuple:
                self.note_confirmed(sender)
            case _:
                self.dispatch(sender, body)

    def unread(self, message: UnreadMessage) -> None:
        """Free a name although the exit reason of its holder cannot be read."""
        match message.read():
            case (str("lease"), str(sender), (str("gone"), name, pid, reason)):
                self.message(sender, ("gone", name, pid, readable_reason(reason)))
            case _:
                message.drop(self.node)

    def is_of(self, name: Any, pid: Pid, sender: str) -> bool:
        """Return whether ``pid`` is the sender's, because a node reports only its own holders."""
        return is_hashable(name) and pid.node == sender

    def dispatch(self, sender: str, body: Any) -> None:
        message = read(body)
        if message is None:
            return
        if isinstance(message, Ask | Release | Propose):
            self.grant(self.granter.message(sender, message, self.now()))
            return
        for candidacy in self.of(message.name):
            now, draw = self.now(), self.node.entropy.random()
            self.contend(candidacy, candidacy.candidate.message(sender, message, now, draw))

    def due(self, wake: float) -> None:
        """Handle the timer: run what is due, and refuse registrations past their deadline."""
        if self.timer is not None and self.timer[0] == wake:
            self.timer = None
        now = self.now()
        for candidacy in list(self.candidacies.values()):
            if candidacy.candidate.wake <= now:
                self.tick(candidacy)
            if candidacy.deadline <= now:
                self.refuse(candidacy)

    def node_up(self, peer: str) -> None:
        self.granter.node_up(peer)
        self.send(peer, ("hello",))
        for candidacy in self.candidacies.values():
            candidacy.candidate.node_up(peer, self.now(), self.node.entropy.random())

    def node_down(self, peer: str) -> None:
        self.granter.node_down(peer)
        for candidacy in self.candidacies.values():
            candidacy.candidate.node_down(peer)
        self.freed(self.holders.node_down(peer))
        self.note_confirmed(peer)

    def down(self, pid: Pid, reason: Any) -> None:
        self.service.electors.pop(pid, None)
        self.watched.pop(pid, None)
        self.holders.pid_down(pid)
        for candidacy in list(self.candidacies.values()):
            if candidacy.candidate.pid == pid:
                self.end(candidacy, reason)


def _configured(quorum: Any) -> Quorum | None:
    try:
        return Quorum.of(quorum_of(quorum))
    except BadArgument:
        return None


class LeaseRestarter(GenServer[Pid | None]):
    """Keeps the lease server running. Its state is that server, or None while there is none.

    It is not a supervisor, because it must never give up: without a lease server the node would
    still count as a member, but grant nothing. A server that ends with the restarter ends the
    node's leases in ``terminate``. Otherwise the next server does so, even if its start then fails.
    """

    _otpy_kind = "cluster"  # as the lease server, so that a stopping node kills both in order

    def init(self, arg: Leases) -> Ok[Pid | None]:
        process.flag(trap_exit=True)
        self.service = arg
        return Ok(gen_server.start_link(LeaseServer, arg, name=SERVER))

    def handle_info(self, message: Any, state: Pid | None) -> Any:
        match message:
            case Exit(pid, reason) if pid == state:
                LOG.error(
                    "%s: the lease server ended: %r. No process of this node holds a lease any "
                    "more; it is started again",
                    current().node.name,
                    reason,
                )
                return self._start()
            case (str("again"),) if state is None:
                return self._start()
            case _:
                return None  # garbage is ignored, as by the lease server

    def _start(self) -> Any:
        try:
            return NoReply(gen_server.start_link(LeaseServer, self.service, name=SERVER))
        except StartError as error:
            LOG.error(
                "%s: the lease server does not start: %s; this node grants nothing. Trying again "
                "in %s s",
                current().node.name,
                error,
                RETRY_PAUSE,
            )
            process.send_after(process.self_pid(), ("again",), RETRY_PAUSE)
            return NoReply(None)
