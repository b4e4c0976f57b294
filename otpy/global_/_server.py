"""The name server of one node: the process that runs the state machines for names and locks.

It survives any message of another node and any error in a user's resolver function.
"""

from typing import Any, Protocol

import msgspec

from otpy import gen_server, process
from otpy._behaviours.results import NoReply, Ok, Reply
from otpy._distribution.codec import function_of
from otpy._runtime._current import current
from otpy._runtime._ending.term import check_holder
from otpy._runtime.connections import SessionUp
from otpy._runtime.logger import LOG_THREAD, logger
from otpy._runtime.node import Node
from otpy._runtime.process_state import From
from otpy._runtime.unreadable import UnreadMessage, accept_unread
from otpy.gen_server import GenServer
from otpy.global_._machines.locks import REFUSED, Locks
from otpy.global_._machines.names import (
    Again,
    Answer,
    Effects,
    ExitPid,
    Freed,
    Gone,
    Lost,
    Message,
    Names,
    Notify,
    Resolve,
    Send,
    Sync,
    Unwatch,
    Watch,
    read,
    registration_of,
)
from otpy.global_._machines.rate_alarm import RateAlarm
from otpy.terms.errors import NotDistributed, NotSendable
from otpy.terms.gaps import readable_reason
from otpy.terms.messages import Down, NameFree, NodeDown, Response
from otpy.terms.names import At, is_node_name
from otpy.terms.pid import Pid, Ref
from otpy.terms.plain import name_text, pid_text
from otpy.terms.reasons import NOPROC, is_word
from otpy.terms.values import is_hashable

LOG = logger("otpy.global")
SERVER = "global_name_server"
# Seconds that a resolver function has to settle a name conflict.
RESOLVER_DEADLINE = 5.0


class Service(Protocol):
    names: Names
    since: dict[Pid, float]
    rate_alarm: RateAlarm | None


def server_of(node: Node) -> Pid:
    pid = node.names.whereis(SERVER)
    if pid is None:
        raise NotDistributed(
            f"the global name server of {node.name} does not run; call global_.start(node) first"
        )
    return pid


class NameServer(GenServer["State"]):
    _otpy_kind = "cluster"

    def init(self, arg: Service) -> Ok["State"]:
        process.flag(trap_exit=True)
        me, state = current(), State(arg)
        accept_unread(me.node, me.pid, state)
        for up in me.node.connections.watch(me):
            state.began(up)
        return Ok(state)

    def handle_call(self, request: Any, from_: From, state: "State") -> Any:
        match request:
            case (str("register"), parts) if (registration := registration_of(parts)) is not None:
                state.do(state.names.register(state.asked(from_), registration))
                return NoReply()
            case (str("register_or_monitor"), parts, Ref() as ref) if (
                registration := registration_of(parts)
            ) is not None:
                watcher = (registration.pid, ref)
                state.do(state.names.register(state.asked(from_), registration, watcher))
                return NoReply()
            case (str("unregister"), name) if is_hashable(name):
                state.do(state.names.unregister(name))
                return Reply(None)
            case (str("lock"), (resource, requester)) if is_hashable(resource):
                answer = state.locks.take(resource, requester, from_.pid)
                state.watch_locks(from_.pid)
                return Reply(answer)
            case (str("unlock"), (resource, requester)) if is_hashable(resource):
                state.locks.release(resource, requester, from_.pid)
                state.watch_locks(from_.pid)
                return Reply(None)
            case (str("lock" | "unlock" as what), (resource, _)):
                # It was hashable on the caller's node. Answer, so that the caller does not wait.
                name = state.node.name
                LOG.warning("%s: %s of %r, which has no hash here", name, what, resource)
                return Reply(REFUSED if what == "lock" else None)
            case (str("sync"),):
                return Reply(None)
            case (str("sync"), str(peer)):
                state.sync_with(peer, from_)
                return NoReply()
            case (str("renamed"), str(name)):
                state.names.node = name  # the node has no peers while it is renamed
                return Reply(None)
            case _:
                name = state.node.name
                LOG.warning("%s: the name server does not know the call %r", name, request)
                return NoReply()  # OTP's name server does not answer either

    def handle_cast(self, request: Any, state: "State") -> None:
        match request:
            case (str("monitor"), name, Pid() as pid, Ref() as ref) if is_hashable(name):
                state.do(state.names.monitor(name, pid, ref))
            case _:
                LOG.warning(
                    "%s: the name server does not know the cast %r", state.node.name, request
                )

    def handle_info(self, message: Any, state: "State") -> None:
        match message:
            case (str("global"), str(sender), body):
                state.message(sender, body)
            case UnreadMessage():
                state.unread(message)
            case SessionUp(peer) if is_node_name(peer):
                state.began(message)
            case NodeDown(peer) if is_node_name(peer):
                for pid in [pid for pid in state.locks.held_by if pid.node == peer]:
                    state.locks.release_all(pid)
                    state.watch_locks(pid)
                state.node_down(peer)
                state.sessions.pop(peer, None)
            case Down(Ref() as ref, _, reason):
                state.down(ref, reason)
            case Response(Ref() as ref, ok, reason) if ref in state.syncing:
                gen_server.reply(state.syncing.pop(ref), ok or is_word(reason, NOPROC))
            case (str("resolver_deadline"), Ref() as ref) if ref in state.conflicts:
                process.exit(state.conflicts[ref].pid, "kill")
            case _:
                pass  # garbage is ignored, as in OTP


class Conflict(msgspec.Struct):
    """A conflict over a name whose resolver function is running."""

    name: Any
    first: Pid
    second: Pid
    pid: Pid
    timer: Ref


class State:
    def __init__(self, service: Service) -> None:
        self.node = current().node
        self.names = service.names
        self.since = service.since
        self.rate_alarm = service.rate_alarm
        self.locks = Locks()
        self.watched: dict[tuple[str, Any], Ref] = {}  # by machine, and pid or node
        self.refs: dict[Ref, tuple[str, Any]] = {}
        self.conflicts: dict[Ref, Conflict] = {}
        self.requests: dict[int, From] = {}  # by their numbers in messages
        self.syncing: dict[Ref, From] = {}  # callers that wait for another node's name server
        self.heard: dict[str, None] = {}  # nodes whose name server has sent a message
        self.sessions: dict[str, int] = {}  # the announced session of each node that is up

    def asked(self, from_: From) -> int:
        """Return a number for a request that no earlier server or run of this node has used."""
        run = self.node.original_identity.bits & 0x7FFFFFFF
        number = run << 32 | next(self.node.numbers) & 0xFFFFFFFF
        self.requests[number] = from_
        return number

    # Effects of the state machines.

    def do(self, effects: Effects) -> None:
        for effect in effects:
            match effect:
                case Send(node, message):
                    self.send(node, message)
                case Answer(request, value, others, name):
                    if value:
                        self.registered(name)
                    gen_server.reply(self.requests.pop(request), (value, others))
                case Watch(pid):
                    self.watch("names", pid, pid)
                case Unwatch(pid):
                    self.since.pop(pid, None)
                    self.unwatch("names", pid)
                case Freed(name, reason, watchers):
                    for pid, ref in watchers:
                        process.send(pid, NameFree(ref, name, reason))
                case ExitPid(pid, reason):
                    process.exit(pid, reason)
                case Notify(pid, message):
                    process.send(pid, message)
                case Resolve(name, first, second, resolver):
                    self.resolve(name, first, second, resolver)
                case Lost(name, kept, lost, resolver):
                    self.node.events.emit(
                        "name_conflict",
                        name=name_text(name),
                        kept=None if kept is None else pid_text(kept),
                        lost=pid_text(lost),
                        resolver=resolver,
                    )
        for effect in effects:  # last, so that the loser of a conflict has its exit signal
            if isinstance(effect, Unwatch):
                check_holder(self.node.procs.get(effect.pid))

    def registered(self, name: Any) -> None:
        for pid in self.names.table.get(name, ()):
            if self.node.is_here(pid):
                self.since.setdefault(pid, self.node.clock.now())
        alarm = self.rate_alarm and self.rate_alarm.record(self.node.clock.now())
        if not alarm:
            return
        self.node.events.emit(
            "names_registered_often",
            name=name,
            count=alarm.count,
            seconds=alarm.seconds,
            rate=alarm.rate,
        )
        self.node.events.handler_thread.wait()
        LOG.warning(
            "%s: %d global names registered within %.1f s, the last one %r: each is sent to every "
            "node, and granted by one; otpy.registry on one node, or otpy.pg, does better",
            self.node.name,
            alarm.count,
            alarm.seconds,
            name,
        )
        LOG_THREAD.wait()

    def watch_locks(self, pid: Pid) -> None:
        if pid in self.locks.held_by:
            self.watch("locks", pid, pid)
        else:
            self.unwatch("locks", pid)

    def send(self, node: str, message: Message | Again) -> None:
        me, session = current(), self.sessions.get(node, 0)
        dest, mine = At(SERVER, node), self.node.name
        body = message.to_tuple()
        try:
            me.node.delivery.send_in_session(me, dest, ("global", mine, body), session)
        except NotSendable as error:
            # It is an exit reason, which may be any object; names and resolvers were checked.
            LOG.error("%s: %s to %s: %s", mine, body[0], node, error)
            if isinstance(message, Gone):
                sendable = Gone(message.name, message.pid, ("not_sendable", str(error)))
                me.node.delivery.send_in_session(
                    me, dest, ("global", mine, sendable.to_tuple()), session
                )

    def sync_with(self, peer: str, from_: From) -> None:
        """Reply when this server and that of another node know each other's names.

        The reply says whether the session lasted that long. This server asks for the caller,
        because only messages to the same process keep their order: the answer arrives here after
        all names that the other server sent before it.
        """
        request = gen_server.send_request(At(SERVER, peer), ("sync",))
        self.syncing[request.ref] = from_

    def watch(self, machine: str, who: Any, target: Pid | At) -> None:
        """Monitor a process, at most once for each state machine."""
        if (machine, who) not in self.watched:
            ref = process.monitor(target)
            self.watched[machine, who] = ref
            self.refs[ref] = (machine, who)

    def unwatch(self, machine: str, who: Any) -> None:
        ref = self.watched.pop((machine, who), None)
        if ref is not None:
            del self.refs[ref]
            process.demonitor(ref, flush=True)

    # Events.

    def message(self, sender: str, body: Any) -> None:
        """Handle a message of another name server, which may be unknown until then."""
        if not self.node.connections.sees(sender):
            return
        message = read(body)
        if isinstance(message, Again):
            self.node_down(sender)
            self.node_up(sender)
            return
        if sender not in self.names.peers and not isinstance(message, Sync):
            self.send(sender, Again())  # its earlier messages were lost here
            self.node_up(sender)
            return
        self.node_up(sender)
        self.heard[sender] = None
        if message is not None:  # garbage is ignored, as in OTP
            self.do(self.names.message(sender, message))

    def unread(self, message: UnreadMessage) -> None:
        """Free a name although the exit reason of its holder cannot be read."""
        match message.read():
            case (str("global"), str(sender), (str("gone"), name, pid, reason)):
                self.message(sender, ("gone", name, pid, readable_reason(reason)))
            case _:
                message.drop(self.node)

    def began(self, up: SessionUp) -> None:
        """Note a new session. Messages to the node belong to it, even if it has ended by now."""
        self.sessions[up.node] = up.session
        self.node_up(up.node)

    def node_up(self, peer: str) -> None:
        """Add a node, which takes part for as long as a name server runs there."""
        if peer not in self.names.peers:
            self.watch("server", peer, At(SERVER, peer))
            self.do(self.names.node_up(peer))

    def node_down(self, peer: str) -> None:
        self.heard.pop(peer, None)
        self.unwatch("server", peer)
        self.do(self.names.node_down(peer))

    def server_down(self, peer: str, reason: Any) -> None:
        """Handle the end of another node's name server, or that the monitor found none there."""
        heard = is_word(reason, NOPROC) and peer in self.heard
        self.node_down(peer)
        if heard and self.node.connections.sees(peer):
            # The server started just after the monitor found none, and has sent a message since.
            # Messages to it may have arrived too early, so both servers begin anew.
            self.send(peer, Again())
            self.node_up(peer)

    def down(self, ref: Ref, reason: Any) -> None:
        if ref in self.conflicts:
            self.decided(ref, reason)
            return
        found = self.refs.pop(ref, None)
        if found is None:
            return
        machine, who = found
        del self.watched[machine, who]
        if machine == "names":
            self.do(self.names.pid_down(who, reason))
        elif machine == "locks":
            self.locks.release_all(who)
        else:
            self.server_down(who, reason)

    # Resolver functions.

    def resolve(self, name: Any, first: Pid, second: Pid, resolver: str) -> None:
        """Run a user's resolver in a thread process of its own, with a deadline."""
        pid, ref = process.spawn_monitor(_decide, resolver, name, first, second)
        timer = process.send_after(
            process.self_pid(), ("resolver_deadline", ref), RESOLVER_DEADLINE
        )
        self.conflicts[ref] = Conflict(name, first, second, pid, timer)

    def decided(self, ref: Ref, reason: Any) -> None:
        conflict = self.conflicts.pop(ref)
        process.cancel_timer(conflict.timer)
        first, second = conflict.first, conflict.second
        winner: Pid | None = first
        match reason:
            case (str("decided"), value):
                winner = value if isinstance(value, Pid) and value in (first, second) else None
            case _:
                LOG.error(
                    "%s: the resolver of %r gave no answer (%r); %r keeps the name",
                    self.node.name,
                    conflict.name,
                    reason,
                    first,
                )
        self.do(self.names.resolved(conflict.name, first, second, winner))


def _decide(resolver: str, name: Any, first: Pid, second: Pid) -> None:
    process.exit(("decided", function_of(resolver)(name, first, second)))
