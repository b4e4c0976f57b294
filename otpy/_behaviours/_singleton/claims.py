"""The claims of a node's processes to cluster-wide names and elections.

A tree that drains or stops is *leaving*. It takes over no leadership, because the work would soon
be cut short. Standbys, electors and cron all ask ``is_leaving``. Two kinds of process may still
lead in such a tree, unless they find that another process already leads:

- a restarted leader, because the tree had that leadership already;
- a process that the program starts explicitly while the tree is leaving, as with ``start_child``,
  because a request is waiting for that process.
"""

from collections.abc import Callable, Hashable
from typing import Any

from otpy._behaviours._singleton.holders import above
from otpy._runtime.node import Node
from otpy._runtime.process_state import Process, behaviour_of
from otpy._runtime.reports import stands_for_another
from otpy.terms.pid import Pid
from otpy.terms.texts import unredacted

MIN_KEPT_CLAIMS = 1_000  # the number of claims at which the claims of dead processes are pruned


def leave(node: Node, top_supervisor: Pid, when: Callable[[], bool] = lambda: True) -> None:
    """Mark a supervision tree as leaving, from the moment at which ``when()`` returns true."""
    claims = node.own(Claims)
    running = {pid: test for pid, test in claims.leaving.items() if pid in node.procs}
    claims.leaving = {**running, top_supervisor: when}


def is_leaving(proc: Process) -> bool:
    node = proc.node
    if node.readiness.phase in ("draining", "stopping"):
        return True
    return any(_is_to_stop(one) for one in (proc, *above(proc)))


def _is_to_stop(proc: Process) -> bool:
    node = proc.node
    if proc.ending.is_awaited or node.deadline.applies_to(proc.pid):
        return True
    when = node.own(Claims).leaving.get(proc.pid)
    if when is not None and when():
        return True
    module: object = behaviour_of(proc).module
    return stands_for_another(type(module)) and getattr(module, "is_stopping", False)


def _is_requested(proc: Process) -> bool:
    """Return whether the program has asked for this process, as with ``start_child``.

    The result is False if the process starts as part of the start or restart of its tree.
    """
    loop: Any = proc.server
    if loop.as_child is None:
        return True
    for supervisor in above(proc):
        loop = behaviour_of(supervisor)
        child = None if loop.module is None else loop.starting_child
        if child is not None and child.starts == 0 and loop.starter is None:
            return True
    return False


def name_key(registry: Hashable, name: Any) -> Hashable:
    """Return the key of the claims to a name. The registry of global names is "global"."""
    return registry, unredacted(name)


class Claim:
    """A process's claim to a cluster-wide name or an election, made when the process starts.

    All claims to the same name or election have the same ``key``. ``subject`` describes the name or
    election in the log. ``code`` is the name of the class that the process runs. If other code on
    this node has the same claim, ``conflict`` says why the process must not start.
    """

    def __init__(self, proc: Process, key: Hashable, subject: str, code: str) -> None:
        self.node = proc.node
        self.pid = proc.pid
        self.key = key
        self.code = code
        claims = self.node.own(Claims)
        succeeds_leader = claims.take_place_of_leader(self)
        self.is_exempt = is_leaving(proc) and (succeeds_leader or _is_requested(proc))
        self.conflict = claims.add(self, subject)

    @property
    def is_alive(self) -> bool:
        """True until the death of the claiming process has been announced."""
        return self.pid in self.node.procs

    def may_lead(self) -> bool:
        """Return whether the process may begin to lead now. Any thread may call this."""
        proc = self.node.procs.get(self.pid)
        return self.is_exempt or proc is None or not is_leaving(proc)

    def leads(self) -> None:
        self.node.own(Claims).leaders[self.key] = self

    def follows(self) -> None:
        """Record that another process leads, or that this process's term is over."""
        self.is_exempt = False
        leaders = self.node.own(Claims).leaders
        if leaders.get(self.key) is self:
            leaders.pop(self.key, None)


class Claims:
    """The claims of one node. Any thread may change the dicts, so loops iterate over copies."""

    def __init__(self) -> None:
        # For the top supervisor of each tree passed to ``leave``, a function that returns whether
        # the tree is leaving yet.
        self.leaving: dict[Pid, Callable[[], bool]] = {}
        self.takeover_pause = 0.0  # seconds a standby waits after a graceful end of the holder
        self.oldest: dict[Hashable, Claim] = {}
        # The claims that have won. A dead leader's claim stays here, so that its restart can be
        # recognised.
        self.leaders: dict[Hashable, Claim] = {}
        self.given_up: set[Hashable] = set()  # the names that a restart leaves to other nodes
        self._prune_at = MIN_KEPT_CLAIMS

    def take_place_of_leader(self, claim: Claim) -> bool:
        """Forget a dead leader with the same key as this claim; return whether there was one."""
        leader = self.leaders.get(claim.key)
        if leader is None or leader.is_alive:
            return False
        self.leaders.pop(claim.key, None)
        return True

    def add(self, claim: Claim, subject: str) -> str | None:
        """Record a claim. Return an error's text if other code claims the same name or election."""
        if len(self.oldest) >= self._prune_at:
            self._prune()
        rival = self.oldest.setdefault(claim.key, claim)
        if not rival.is_alive:
            self.oldest[claim.key] = claim
        elif rival.code != claim.code:
            first, second = sorted((rival.code, claim.code))
            return (
                f"{first} and {second} have the same {subject}, so only one of them would ever "
                "run. Give each its own name"
            )
        return None

    def _prune(self) -> None:
        for claims in (self.oldest, self.leaders):
            for key, claim in claims.copy().items():
                if not claim.is_alive:
                    claims.pop(key, None)
        self._prune_at = max(MIN_KEPT_CLAIMS, 2 * len(self.oldest))
