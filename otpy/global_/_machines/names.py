"""The state machine for one node's part of the cluster-wide names.

Theory of operation. A process holds a name by a *claim*. Only the process's own node makes
and withdraws the claim. It sends its claims, in order, to every node it is connected to, and
sends all of them to a node that comes up. The other nodes mirror the claims and forget them
when that node goes down. The holder is the claim that sorts first, so nodes with the same
claims agree.

A registration first asks the *coordinator*, the node that sorts first among the known nodes. The
coordinator grants a name to one owner at a time. The owner then claims the name on every node and
answers when all have it, so the name is visible everywhere when ``register_name`` returns.
If two nodes both consider themselves the coordinator, a node that knows another claim refuses, and
the new claim is withdrawn. A node that comes up during the registration is asked as well.
Only a confirmed claim can take a name from its holder.

| event                          | effect                                                       |
|--------------------------------|--------------------------------------------------------------|
| register                       | ask the coordinator; if it goes down, ask the next one       |
| granted                        | claim the name on every node; answer when all have accepted  |
| a node refuses the claim       | withdraw the claim, answer no                                |
| a local process ends           | withdraw its claims                                          |
| node up                        | send it our claims; ask it about the unconfirmed ones        |
| node down                      | forget its claims                                            |
| a node sends all its claims    | forget its other claims: the two servers have begun anew     |
| the last claim on a name ends  | notify the watchers of the name                              |
| another claim on our name      | the resolver of the claim that sorts first decides           |

The resolvers "default", "random_exit", "random_notify" and "notify_all" need no message,
because each owner can work out the fate of its own claim. A resolver function runs once, on
the node of the claim that sorts first, and that node notifies the other owner. Nodes know the
function only by its text ``module:qualname``, so a node that has not loaded it can take part.

The caller of a registration may know that a holder is dead before other nodes do. It lists
such holders in ``Registration.dead``, and their claims are ignored. A refusal lists the claims that
caused it, so the caller can check whether those processes are dead and ask again. For a
registration with a watcher, this machine does so itself.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, assert_never, get_args

import msgspec

from otpy.terms.names import NO_NODE
from otpy.terms.node_messages import NodeMessage, by_tag, from_tuple
from otpy.terms.node_messages import Unwatch as Unwatch
from otpy.terms.node_messages import Watch as Watch
from otpy.terms.pid import Pid, Ref
from otpy.terms.typed_decoding import converter
from otpy.terms.values import is_hashable

# The messages between the name servers of two nodes; see ``node_messages.py`` for how they travel.

Pids = tuple[Pid, ...]


class Registration(NamedTuple):
    """The arguments of a registration; ``dead`` are holders known to have ended."""

    name: Any
    pid: Pid
    resolver: str
    force: bool = False
    dead: Pids = ()


class SyncedClaim(NamedTuple):
    """A claim, as sent to a node that comes up."""

    name: Any
    pid: Pid
    resolver: str


class RegistrationMessage(NodeMessage, frozen=True):
    request: Any
    registration: Registration

    def to_tuple(self) -> tuple[Any, ...]:
        return (self.__struct_config__.tag, self.request, tuple(self.registration))


class Verdict(NodeMessage, frozen=True):
    """The base class of the answers; ``others`` are the claims that caused a refusal."""

    request: Any
    ok: bool
    others: Pids


class RegisterHere(RegistrationMessage, frozen=True, tag="own"):
    """Ask the node of a process to register that process."""


class RegisterResult(Verdict, frozen=True, tag="owned"):
    """Answer ``RegisterHere``."""


class Ask(RegistrationMessage, frozen=True, tag="ask"):
    """Ask the coordinator whether the sender may claim a name."""


class Grant(Verdict, frozen=True, tag="grant"):
    """Answer ``Ask``; if ``ok``, no other node may claim the name until ``Done``."""


class Claim(RegistrationMessage, frozen=True, tag="claim"):
    """Claim a name for a process of the sender; every node gets this message."""


class ClaimResult(Verdict, frozen=True, tag="said"):
    """Answer ``Claim``; the sender refuses it if it knows another claim."""


class Done(NodeMessage, frozen=True, tag="done"):
    """Let the coordinator grant the name again."""

    name: Any
    request: Any


class Free(NodeMessage, frozen=True, tag="free"):
    """Ask the node of a process to withdraw the claim of that process."""

    name: Any
    pid: Pid


class Gone(NodeMessage, frozen=True, tag="gone"):
    """Withdraw a claim of the sender; every node gets this message."""

    name: Any
    pid: Pid
    reason: Any


class Sync(NodeMessage, frozen=True, tag="sync"):
    """Send all claims of the sender to a node that comes up."""

    claims: tuple[SyncedClaim, ...]

    def to_tuple(self) -> tuple[Any, ...]:
        return (self.__struct_config__.tag, tuple(map(tuple, self.claims)))


class Resolved(NodeMessage, frozen=True, tag="resolved"):
    """Notify the node of a process that a resolver function decided against the process."""

    name: Any
    pid: Pid


class Again(NodeMessage, frozen=True, tag="again"):
    """Ask another name server to treat the sender as a node that has just connected."""


Message = (
    RegisterHere
    | RegisterResult
    | Ask
    | Grant
    | Claim
    | ClaimResult
    | Done
    | Free
    | Gone
    | Sync
    | Resolved
)
KINDS = by_tag(get_args(Message | Again))
_as_registration = converter(Registration)


def read(message: Any) -> Message | Again | None:
    typed: Message | Again | None = from_tuple(message, KINDS)
    match typed:
        case Gone():  # its reason may be any value
            return typed if is_hashable(typed.name) else None
        case Sync():
            return Sync(tuple(claim for claim in typed.claims if is_hashable(claim.name)))
        case _:
            return typed if is_hashable(typed) else None


def registration_of(parts: Any) -> Registration | None:
    try:
        registration = _as_registration(parts)
    except msgspec.ValidationError:
        return None
    return registration if registration == parts and is_hashable(registration.name) else None


# The other effects of the machine of names.

Watcher = tuple[Pid, Ref]


class Send(msgspec.Struct):
    node: str
    message: Message


class Answer(msgspec.Struct):
    """Answer a request of this node; ``others`` are the claims that caused a refusal."""

    request: Any
    value: bool
    others: Pids = ()
    name: Any = None


class Freed(msgspec.Struct):
    """Notify the watchers of a name that it has no holder any more."""

    name: Any
    reason: Any
    watchers: list[Watcher]


class ExitPid(msgspec.Struct):
    """Send an exit signal to a local process that lost its name."""

    pid: Pid
    reason: Any


class Notify(msgspec.Struct):
    """Send a message to a local process that lost its name and keeps running."""

    pid: Pid
    message: tuple[Any, ...]


class Resolve(msgspec.Struct):
    """Run a resolver function, ``module:qualname``, once; report its choice to ``resolved``."""

    name: Any
    first: Pid
    second: Pid
    resolver: str


class Lost(msgspec.Struct):
    """Report that the process ``lost`` had the name, too, and ``kept`` keeps it, or nobody does."""

    name: Any
    kept: Pid | None
    lost: Pid
    resolver: str


Effect = Send | Answer | Watch | Unwatch | Freed | ExitPid | Notify | Resolve | Lost
Effects = list[Effect]


DEFAULT = "default"
RANDOM_EXIT = "random_exit"
RANDOM_NOTIFY = "random_notify"
NOTIFY_ALL = "notify_all"
BUILT_IN = (DEFAULT, RANDOM_EXIT, RANDOM_NOTIFY, NOTIFY_ALL)


Asking = tuple[str, Any, Registration]
MAX_FREED_NAMES = 1024  # free names for which the last holder and its exit reason are remembered


class Request(msgspec.Struct):
    registration: Registration
    asked: str  # the coordinator, or the node of a remote process
    missing: dict[str, None] | None = None  # nodes still to answer; None before the grant
    refused: bool = False
    others: Pids = ()  # the claims that caused the refusal
    watch: Watcher | None = None  # after a refusal, notified when the name is free


class Names(msgspec.Struct):
    """The machine of one node. The claims of a name are replaced, never changed in place."""

    node: str
    table: dict[Any, dict[Pid, str]] = msgspec.field(default_factory=dict[Any, dict[Pid, str]])
    # Claims that a newer claim has replaced, until their node withdraws them. That node may never
    # receive the newer claim. The old claims are then valid again when the newer one is gone.
    superseded: dict[Any, dict[Pid, str]] = msgspec.field(default_factory=dict[Any, dict[Pid, str]])
    named: dict[Pid, dict[Any, None]] = msgspec.field(default_factory=dict[Pid, dict[Any, None]])
    peers: dict[str, None] = msgspec.field(default_factory=dict[str, None])
    requests: dict[Any, Request] = msgspec.field(default_factory=dict[Any, Request])
    origins: dict[Any, str] = msgspec.field(default_factory=dict[Any, str])
    granted: dict[Any, tuple[str, Any]] = msgspec.field(default_factory=dict[Any, tuple[str, Any]])
    queued: dict[Any, list[Asking]] = msgspec.field(default_factory=dict[Any, list[Asking]])
    watchers: dict[Any, list[Watcher]] = msgspec.field(default_factory=dict[Any, list[Watcher]])
    # Claims of this node that may still be refused.
    pending: dict[tuple[Any, Pid], Any] = msgspec.field(default_factory=dict[tuple[Any, Pid], Any])
    # For free names, the last holder and its exit reason.
    ended: dict[Any, tuple[Pid, Any]] = msgspec.field(default_factory=dict[Any, tuple[Pid, Any]])
    # The number of names that each watcher waits for.
    waiting: dict[Pid, int] = msgspec.field(default_factory=dict[Pid, int])
    many_names: bool = False
    is_dead: Callable[[Pid], bool] = lambda pid: False  # True if this node knows that it has ended

    # Requests of this node.

    @property
    def coordinator(self) -> str:
        return min([self.node, *self.peers])

    def owns(self, pid: Pid) -> bool:
        """Return whether the process is local; it may be older than the node's name."""
        return pid.node == self.node or pid.node == NO_NODE

    def register(
        self, request: Any, registration: Registration, watch: Watcher | None = None
    ) -> Effects:
        """Register a name; ``Answer(request, ok)`` follows.

        If the answer is no, ``watch`` starts to watch the name. Both are one step, so the end of
        the present holder is not missed.
        """
        pid = registration.pid
        asked = self.coordinator if self.owns(pid) else pid.node
        self.requests[request] = Request(registration, asked, watch=watch)
        if not self.owns(pid):
            if pid.node not in self.peers:
                return self._done(request, False)
            return [Send(pid.node, RegisterHere(request, registration))]
        if not registration.force and not self.many_names and pid in self.named:
            return self._done(request, False)
        return self._ask_coordinator(request)

    def _ask_coordinator(self, request: Any) -> Effects:
        asked = self.requests[request]
        asked.asked = self.coordinator
        if asked.asked == self.node:
            return self._ask(self.node, request, asked.registration)
        return [Send(asked.asked, Ask(request, asked.registration))]

    def unregister(self, name: Any) -> Effects:
        effects: Effects = []
        for pid in [*self.superseded.pop(name, {}), *self.table.get(name, {})]:
            if self.owns(pid):
                effects += self._withdraw(name, pid, "unregistered")
            else:
                effects.append(Send(pid.node, Free(name, pid)))
                effects += self._drop(name, pid, "unregistered")
        return effects

    def monitor(self, name: Any, pid: Pid, ref: Ref, since: Pids = ()) -> Effects:
        """Notify ``pid``, a local process, when the name is free; at once if it is free now.

        In that case the reason is the last holder's exit reason if the holder is in ``since``,
        and "noproc" otherwise.
        """
        if name not in self.table:
            last, reason = self.ended.get(name, (None, "noproc"))
            return [Freed(name, reason if last in since else "noproc", [(pid, ref)])]
        self.watchers.setdefault(name, []).append((pid, ref))
        self.waiting[pid] = self.waiting.get(pid, 0) + 1
        return [Watch(pid)]

    # Events.

    def pid_down(self, pid: Pid, reason: Any) -> Effects:
        effects: Effects = []
        if self.waiting.pop(pid, 0):
            for name, waiting in list(self.watchers.items()):
                left = [watcher for watcher in waiting if watcher[0] != pid]
                if left:
                    self.watchers[name] = left
                else:
                    del self.watchers[name]
        for name in list(self.named.get(pid, ())):
            effects += self._withdraw(name, pid, reason)
        return effects

    def node_up(self, peer: str) -> Effects:
        self.peers[peer] = None
        mine = tuple(
            SyncedClaim(name, pid, self.table[name][pid])
            for pid, names in self.named.items()
            if self.owns(pid)
            for name in names
            if (name, pid) not in self.pending
        )
        effects: Effects = [Send(peer, Sync(mine))]
        for (name, pid), request in self.pending.items():
            asked = self.requests.get(request)
            if asked is None or asked.missing is None:
                continue
            if pid in self.table.get(name, {}):
                asked.missing[peer] = None
                effects.append(Send(peer, Claim(request, asked.registration)))
        return effects

    def node_down(self, peer: str) -> Effects:
        self.peers.pop(peer, None)
        effects = self._forget_peer(peer, ())
        for request in list(self.requests):
            pending = self.requests.get(request)
            if pending is None:
                continue
            if pending.missing is not None:
                effects += self._answered(request, peer, True)
            elif pending.asked == peer and pending.registration.pid.node == peer:
                effects += self._done(request, False)
            elif pending.asked == peer:
                effects += self._ask_coordinator(request)
        return effects

    def _forget_peer(self, peer: str, claims: Iterable[SyncedClaim]) -> Effects:
        """Forget all that a node has claimed or asked for, except ``claims``."""
        kept = {(claim.name, claim.pid) for claim in claims}
        effects: Effects = []
        gone = [(n, pid) for n, pids in self.superseded.items() for pid in pids if pid.node == peer]
        for name, pid in gone:
            self._forget_superseded(name, pid)
        lost = [(n, pid) for pid, names in self.named.items() if pid.node == peer for n in names]
        for name, pid in lost:
            if (name, pid) not in kept:
                effects += self._drop(name, pid, "noconnection")
        for name in list(self.queued):
            self.queued[name] = [item for item in self.queued[name] if item[0] != peer]
        for name in [name for name, (owner, _) in self.granted.items() if owner == peer]:
            effects += self._next(name)
        return effects

    def message(self, sender: str, message: Message) -> Effects:
        match message:
            case Claim(request, registration):
                return self._claimed(sender, request, registration)
            case ClaimResult(request, ok, others):
                return self._answered(request, sender, ok, others)
            case Gone(name, pid, reason):
                self._forget_superseded(name, pid)
                return self._drop(name, pid, reason)
            case Ask(request, registration):
                return self._ask(sender, request, registration)
            case Grant(request, ok, others):
                asked = self.requests.get(request)
                if asked is None or asked.asked != sender:
                    return []  # another node has been asked since
                return self._granted(request, ok, others)
            case Done(name, request):
                return self._next(name) if self.granted.get(name) == (sender, request) else []
            case RegisterHere(request, registration):
                key = (sender, request)
                self.origins[key] = sender
                return self.register(key, registration)
            case RegisterResult(request, ok, others):
                return self._done(request, ok, others)
            case Free(name, pid):
                return self._withdraw(name, pid, "unregistered") if self.owns(pid) else []
            case Sync(claims):
                effects = self._forget_peer(sender, claims)
                for name, pid, resolver in claims:
                    self._put(name, pid, resolver)
                    effects += self._conflict(name, pid)
                return effects
            case Resolved(name, pid):
                return self._resolved_elsewhere(name, pid)
            case _:
                assert_never(message)

    # The coordinator.

    def _ask(self, owner: str, request: Any, registration: Registration) -> Effects:
        if registration.name in self.granted:
            self.queued.setdefault(registration.name, []).append((owner, request, registration))
            return []
        if others := self._others(registration):
            return self._send(owner, Grant(request, False, others))
        self.granted[registration.name] = (owner, request)
        return self._send(owner, Grant(request, True, ()))

    def _others(self, registration: Registration) -> Pids:
        if registration.force:
            return ()
        claims = self.table.get(registration.name, {})
        return tuple(
            pid for pid in claims if pid != registration.pid and pid not in registration.dead
        )

    def _next(self, name: Any) -> Effects:
        self.granted.pop(name, None)
        effects: Effects = []
        for owner, request, registration in self.queued.pop(name, []):
            effects += self._ask(owner, request, registration)
        return effects

    # The owner.

    def _granted(self, request: Any, ok: bool, others: Pids) -> Effects:
        asked = self.requests.get(request)
        if asked is None or asked.missing is not None:
            return []
        if not ok:
            return self._done(request, False, others)
        registration = asked.registration
        if others := self._others(registration):
            effects = self._send(asked.asked, Done(registration.name, request))
            return effects + self._done(request, False, others)
        asked.missing = dict.fromkeys((self.node, *self.peers))
        if not registration.force:
            self.pending[registration.name, registration.pid] = request
        effects = self._take(registration)
        claim = Claim(request, registration)
        effects += [Send(peer, claim) for peer in self.peers]
        effects.append(Watch(registration.pid))  # after the messages that other nodes wait for
        return effects + self._answered(request, self.node, True)

    def _take(self, registration: Registration) -> Effects:
        """Add the new claim, then remove those that it replaces, so the name is never free."""
        name = registration.name
        replaced = [pid for pid in self.table.get(name, {}) if pid != registration.pid]
        self._put(name, registration.pid, registration.resolver)
        effects: Effects = []
        for pid in replaced:
            if self.owns(pid):
                effects += self._withdraw(name, pid, "unregistered")
            else:
                self.superseded.setdefault(name, {})[pid] = self.table[name][pid]
                effects += self._drop(name, pid, "unregistered")
        return effects

    def _answered(self, request: Any, node: str, ok: bool, others: Pids = ()) -> Effects:
        asked = self.requests.get(request)
        if asked is None or asked.missing is None:
            return []
        asked.missing.pop(node, None)
        asked.refused = asked.refused or not ok
        asked.others += others
        if asked.missing:
            return []
        name, pid = asked.registration.name, asked.registration.pid
        self.pending.pop((name, pid), None)
        effects: Effects = []
        if asked.refused:
            effects += self._withdraw(name, pid, "noproc")
        held = pid in self.table.get(name, {})
        effects += self._send(asked.asked, Done(name, request))
        return effects + self._done(request, held, asked.others)

    def _done(self, request: Any, ok: bool, others: Pids = ()) -> Effects:
        asked = self.requests.pop(request, None)
        if asked is None:
            return []
        if asked.watch is not None and others and not ok and all(map(self.is_dead, others)):
            # The holders are dead, but other nodes do not know that yet. Ask again: there may be
            # no holder left whose end would notify the watcher.
            registration = asked.registration._replace(dead=asked.registration.dead + others)
            return self.register(request, registration, asked.watch)
        if request in self.origins:  # it came from another node
            origin = self.origins.pop(request)
            result = RegisterResult(request[1], ok, others)
            return [Send(origin, result)] if origin in self.peers else []  # else no node waits
        answer: Effects = [Answer(request, ok, others, asked.registration.name)]
        if ok or asked.watch is None:
            return answer
        return answer + self.monitor(asked.registration.name, *asked.watch, others)

    def _withdraw(self, name: Any, pid: Pid, reason: Any) -> Effects:
        if pid not in self.table.get(name, {}):
            return []
        gone = Gone(name, pid, reason)
        sends: Effects = [Send(peer, gone) for peer in self.peers]
        return sends + self._drop(name, pid, reason)

    # Every node.

    def _claimed(self, owner: str, request: Any, registration: Registration) -> Effects:
        name, pid = registration.name, registration.pid
        effects: Effects = []
        for mine in [own for own in self._others(registration) if (name, own) in self.pending]:
            if pid < mine:  # neither is confirmed yet: the claim that sorts first continues
                effects += self._withdraw_pending(name, mine, pid)
        if others := self._others(registration):
            return [*effects, Send(owner, ClaimResult(request, False, others))]
        return [*effects, *self._take(registration), Send(owner, ClaimResult(request, True, ()))]

    def _put(self, name: Any, pid: Pid, resolver: str) -> None:
        self._forget_superseded(name, pid)
        self.table[name] = {**self.table.get(name, {}), pid: resolver}
        self.named.setdefault(pid, {})[name] = None

    def _forget_superseded(self, name: Any, pid: Pid) -> None:
        left = self.superseded.get(name, {})
        if left.pop(pid, None) is not None and not left:
            del self.superseded[name]

    def _drop(self, name: Any, pid: Pid, reason: Any) -> Effects:
        claims = self.table.get(name, {})
        if pid not in claims:
            return []
        effects: Effects = []
        left = {other: how for other, how in claims.items() if other != pid}
        names = self.named[pid]
        del names[name]
        if not names:
            del self.named[pid]
        if left:
            self.table[name] = left
        elif name in self.superseded:
            self.table[name] = self.superseded.pop(name)
            for other in self.table[name]:
                self.named.setdefault(other, {})[name] = None
        else:
            del self.table[name]
            self.ended.pop(name, None)
            self.ended[name] = (pid, reason)
            if len(self.ended) > MAX_FREED_NAMES:
                del self.ended[next(iter(self.ended))]
            watchers = self.watchers.pop(name, [])
            if watchers:
                effects.append(Freed(name, reason, watchers))
            for watcher, _ in watchers:
                self.waiting[watcher] -= 1
                if not self.waiting[watcher]:
                    del self.waiting[watcher]
                    effects += self._unwatch(watcher)
        return self._unwatch(pid) + effects

    def _unwatch(self, pid: Pid) -> Effects:
        unused = pid not in self.named and pid not in self.waiting
        return [Unwatch(pid)] if unused and self.owns(pid) else []

    # Conflicts.

    def _conflict(self, name: Any, pid: Pid) -> Effects:
        """Decide the fate of our claims on ``name``, which another node claims for ``pid``."""
        claims = self.table.get(name, {})
        effects: Effects = []
        for mine in [own for own in claims if self.owns(own) and own != pid]:
            if (name, mine) in self.pending:
                effects += self._withdraw_pending(name, mine, pid)
                continue
            first, second = sorted((mine, pid))
            how = claims[first]
            if how not in BUILT_IN:
                if mine == first:
                    effects.append(Resolve(name, first, second, how))
            elif how == NOTIFY_ALL:
                effects += self._withdraw(name, mine, "name_conflict")
                effects.append(Notify(mine, ("global_name_conflict", name, pid)))
                effects.append(Lost(name, None, mine, how))
            elif mine == second:
                effects += self._withdraw(name, mine, "name_conflict")
                if how == RANDOM_NOTIFY:
                    effects.append(Notify(mine, ("global_name_conflict", name)))
                else:
                    reason = "kill" if how == RANDOM_EXIT else ("name_conflict", name, first)
                    effects.append(ExitPid(mine, reason))
                effects.append(Lost(name, first, mine, how))
        return effects

    def _withdraw_pending(self, name: Any, mine: Pid, winner: Pid) -> Effects:
        """Withdraw our unconfirmed claim. Its process only learns that it did not get the name."""
        asked = self.requests.get(self.pending[name, mine])
        if asked is not None:
            asked.others += (winner,)
        return self._withdraw(name, mine, "name_conflict")

    def resolved(self, name: Any, first: Pid, second: Pid, winner: Pid | None) -> Effects:
        """Apply the choice of a resolver function that ran here; None frees the name.

        If one of the two claims is gone by now, nothing changes.
        """
        claims = self.table.get(name, {})
        if first not in claims or second not in claims:
            return []
        effects: Effects = []
        if winner != second and second.node in self.peers:
            effects.append(Send(second.node, Resolved(name, second)))
        if winner != first:
            effects.append(Lost(name, winner, first, claims[first]))
            effects += self._withdraw(name, first, "name_conflict")
        return effects

    def _resolved_elsewhere(self, name: Any, pid: Pid) -> Effects:
        """Withdraw our claim, because a resolver function of another node has decided so."""
        claims = self.table.get(name, {})
        effects: Effects = []
        if pid in claims:
            kept = min((one for one in claims if one != pid), default=None)
            effects.append(Lost(name, kept, pid, claims[pid]))
        return effects + self._withdraw(name, pid, "name_conflict")

    def _send(self, node: str, message: Message) -> Effects:
        if node == self.node:
            return self.message(node, message)
        return [Send(node, message)]
