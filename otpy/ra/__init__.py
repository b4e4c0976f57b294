"""Raft: replicated state machines with one leader, as RabbitMQ's ``ra`` gives them on the BEAM.

A machine is a class with ``init`` and ``apply``. Its state is the same on all members of a cluster,
and survives as long as a majority of them does::

    class Counter(ra.Machine[int]):
        def init(self, config):
            return 0

        def apply(self, meta, command, state):
            return state + command, state + command

    ra.start_link("data")                                   # on each node
    ra.start_cluster("hits", Counter, ["a@h1", "b@h2", "c@h3"])
    reply, leader = ra.process_command("hits", 5)

A *server* argument is the name of a cluster with a member on this node, ``At(cluster, node)`` for
the member on another node, or a list of these, which are tried in turn.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, get_args

from otpy.behaviours import gen_server
from otpy.behaviours.child_spec import ChildSpec
from otpy.distribution.codec import encode_released
from otpy.machines.raft_membership import Vote
from otpy.machines.raft_messages import NEVER, Membership, pack
from otpy.machines.raft_state import Timings
from otpy.machines.replicated import (
    AppendCommand,
    Aux,
    AuxMeta,
    Call,
    Checkpoint,
    Demonitor,
    Failure,
    Machine,
    Meta,
    Monitor,
    NewVersion,
    ProcessDown,
    ReadLog,
    ReleaseCursor,
    SendMessage,
    TimedOut,
    Timer,
)
from otpy.ra._applier import Applied, AuxCommand, MachineEvent, Rejected
from otpy.ra._election import Elections, Raft
from otpy.ra._errors import CommandFailed, MaybeDone, NotDone, RaftError, RaftStoreError
from otpy.ra._member import (
    Ask,
    Change,
    GoOnAlone,
    ListMembers,
    Pipeline,
    ReadIndex,
    Stand,
    Transfer,
)
from otpy.ra._requests import Server, ask, members_of, propose, query
from otpy.ra._sqlite import SqliteStore
from otpy.ra._store import Birth, MemoryStore, Store
from otpy.ra._system import SERVER, Create, Manage, Members, Options, System
from otpy.ra._trial import Step, try_out
from otpy.ra._worker import Folders
from otpy.runtime import process
from otpy.runtime._current import check_may_wait, current, current_for_blocking
from otpy.runtime.arguments import check_seconds, checked_path
from otpy.terms.errors import BadArgument, CallExit, CallTimeout
from otpy.terms.names import At, is_node_name
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import is_whole

ELECTION_RETRY = 1.0  # seconds until a member stands again: that begins the election anew
LEADER_RETRY = 0.02  # seconds until a new cluster is asked again for its leader


class Replied(NamedTuple):
    """The reply to a command, and the node that leads: the best one for the next command."""

    reply: Any
    leader: str | None


class Answer(NamedTuple):
    """The result of a query; ``applied`` and ``term`` are those of the last entry that it saw."""

    value: Any
    leader: str | None
    applied: int
    term: int


class Started(NamedTuple):
    """The nodes on which a cluster was started, and those that could not be reached."""

    started: list[str]
    not_started: list[str]


# Starting.


def start_link(data_dir: str | Path | Store, *, timings: Timings | None = None) -> Pid:
    """Start the Raft members of this node, linked to the caller: ``ra:start_in/1``.

    ``data_dir`` is a folder of this node alone; ``MemoryStore()`` is for tests. The members that
    the folder has are started. Raises ``StartError`` if the folder is in use, belongs to another
    node or is damaged, and ``AlreadyStarted``.
    """
    check_may_wait("ra.start_link")
    return gen_server.start_link(System, _options(data_dir, timings), name=SERVER)


def start(data_dir: str | Path | Store, *, timings: Timings | None = None) -> Pid:
    """Start the Raft members of this node as ``start_link`` does, but without a link."""
    check_may_wait("ra.start")
    return gen_server.start(System, _options(data_dir, timings), name=SERVER)


def _options(data_dir: str | Path | Store, timings: Timings | None) -> Options:
    if not (timings is None or isinstance(timings, Timings)):
        raise BadArgument(f"timings={shown(timings)}; expected ra.Timings(...) or None")
    if not isinstance(data_dir, Store):
        folder, simulated = checked_path("data_dir", data_dir), current().node.own(Folders).open
        data_dir = SqliteStore(folder) if simulated is None else simulated(folder)
    return Options(data_dir, timings or Timings())


def child_spec(data_dir: str | Path | Store) -> ChildSpec:
    """Return the child specification of ``start_link``."""
    where = data_dir if isinstance(data_dir, Store) else str(checked_path("data_dir", data_dir))
    return ChildSpec(id="ra", start=(start_link, (where,)), shutdown=None)


def start_cluster(
    cluster: str,
    machine: type[Machine[Any]],
    nodes: Sequence[str],
    config: Any = None,
    *,
    timeout: float = 10.0,
) -> Started:
    """Start a member on each node and have one elected: ``ra:start_cluster/3``.

    Nodes that cannot be reached are no members; ``add_member`` adds them later. Raises ``NotDone``
    if there is no majority, and then no member is left, or if the cluster exists.
    """
    check_may_wait("ra.start_cluster")
    check_seconds("timeout", timeout)
    _check_cluster(cluster)
    if not (isinstance(machine, type) and issubclass(machine, Machine)):
        raise BadArgument(f"machine={shown(machine)}; expected a subclass of ra.Machine")
    if not is_whole(machine.version, 0):
        name, version = machine.__qualname__, shown(machine.version)
        raise BadArgument(f"{name}.version = {version}; expected an int of at least 0")
    for node in nodes:
        if not is_node_name(node):
            raise BadArgument(f"nodes: {shown(node)} is not the name of a node")
    if not nodes or len(set(nodes)) < len(nodes):
        raise BadArgument(f"nodes={shown(nodes)}; expected at least one, and each one once")
    encode_released(machine().init(config), "state")
    asked = {node: _manage(node, "metrics", cluster) for node in nodes}
    reached = [node for node in nodes if asked[node][0]]
    lacking = [node for node in nodes if node not in reached]
    if len(reached) * 2 <= len(nodes):
        why = f"cluster_not_formed: no answer from {', '.join(lacking)}"
        if idle := [node for node in lacking if asked[node][1] == "noproc"]:
            why += f"; first call ra.start_link(data_dir) on {', '.join(idle)}"
        raise NotDone(why)
    uid = f"{current().node.entropy.getrandbits(64):016x}"
    setup = encode_released((machine, config, machine.version), "config")
    birth = Birth(cluster, uid, setup, Membership(tuple(reached)))
    answers = {node: _create(node, birth) for node in reached}
    failed = {node: answer for node, answer in answers.items() if answer != "ok"}
    if failed:
        _delete([node for node in reached if node not in failed], cluster)
        running = [node for node in failed if asked[node][1] is not None]
        if running:
            raise NotDone(
                f"cluster_not_formed: exists: {cluster!r} already runs on {', '.join(running)}",
                "start a cluster once, because its members restart with their nodes",
            )
        why = "; ".join(_why_not_created(node, cluster, answer) for node, answer in failed.items())
        raise NotDone(f"cluster_not_formed: {why}")
    clock = current().node.clock
    deadline, first, stood = clock.now() + timeout, At(cluster, reached[0]), float("-inf")
    while True:
        try:
            if clock.now() >= stood + ELECTION_RETRY:
                stood = clock.now()
                _call(first, Stand())
            ask([first], ReadIndex(), max(0.0, deadline - clock.now()))
        except RaftError:
            if clock.now() >= deadline:
                _delete(reached, cluster)
                raise
            process.sleep(LEADER_RETRY)
            continue
        return Started(reached, lacking)


def _delete(nodes: Sequence[str], cluster: str) -> None:
    """Delete the members of a cluster that has not been formed."""
    for node in nodes:
        _manage(node, "delete", cluster)


def _check_cluster(cluster: object) -> None:
    if not (isinstance(cluster, str) and cluster and cluster != SERVER):
        raise BadArgument(f"cluster={shown(cluster)}; expected a str other than {SERVER!r}")
    At(cluster, current().node.name)  # raises ``NotAName`` for a str that is none


def _create(node: str, birth: Birth) -> Any:
    request: Any = Create(birth)
    try:
        return gen_server.call(At(SERVER, node), request)
    except CallExit as gone:
        return gone.reason


def _why_not_created(node: str, cluster: str, answer: Any) -> str:
    if answer != "exists":
        return f"{node}: {answer}"
    return (
        f"exists: {node} has data of {cluster!r}; ra.restart_server starts that member, and "
        "ra.force_delete_server deletes it"
    )


def _manage(node: str, what: str, cluster: str) -> tuple[bool, Any]:
    """Return whether the node answered, and its answer or the reason."""
    request: Any = Manage(what, cluster)
    try:
        return True, gen_server.call(At(SERVER, node), request)
    except CallExit as gone:
        return False, gone.reason


def _member_of(server: Server) -> At:
    """Return the one member that a server argument names. Raises ``BadArgument``."""
    if isinstance(server, At):
        return server
    found = members_of(server)
    if len(found) > 1:
        raise BadArgument(f"server={shown(server)}; expected one member")
    return found[0]


def _managed(server: Server, what: str) -> Any:
    member = _member_of(server)
    there, answer = _manage(member.node, what, str(member.name))
    if not there or (what != "metrics" and answer != "ok"):
        raise NotDone(answer)
    return answer


def restart_server(server: Server) -> None:
    """Start a stopped member with its data. Raises ``NotDone``: "already_started", or no data."""
    check_may_wait("ra.restart_server")
    _managed(server, "restart")


def stop_server(server: Server) -> None:
    """Stop a member; its data stays. A second call does nothing."""
    check_may_wait("ra.stop_server")
    _managed(server, "stop")


def force_delete_server(server: Server) -> None:
    """Stop a member and delete its data, without asking the others."""
    check_may_wait("ra.force_delete_server")
    _managed(server, "delete")


def delete_cluster(server: Server, *, timeout: float = 5.0) -> list[str]:
    """Delete a cluster on all nodes; return the nodes that did not answer, or could not do it.

    Needs a majority. Raises ``NotDone`` or ``MaybeDone``. The leader is the first to go, so that
    its machine can carry out the effects of its end.
    """
    check_may_wait("ra.delete_cluster")
    names, leader = members(server, timeout=timeout)
    names.sort(key=lambda node: node != leader)
    ask(members_of(server), ReadIndex(), timeout)
    cluster = str(members_of(server)[0].name)
    return [node for node in names if _manage(node, "delete_cluster", cluster) != (True, "ok")]


def trigger_election(server: Server) -> None:
    """Make a member stand for election now. Raises ``NotDone`` if it does not run."""
    check_may_wait("ra.trigger_election")
    _call(_member_of(server), Stand())


def _call(member: At, request: Any) -> None:
    try:
        gen_server.call(member, request)
    except CallExit as gone:
        raise NotDone({member.node: gone.reason}) from None


# Commands.


def process_command(
    server: Server,
    command: Any,
    *,
    timeout: float = 5.0,
    once: tuple[str, int] | None = None,
    reply_from: str | None = None,
) -> Replied:
    """Apply a command on all members; return the machine's reply when it is applied.

    Any member finds the leader. If the leader changes meanwhile, the command is sent again and
    still counts once. ``once=(client, number)`` extends that over calls: a command that is sent
    again with the same client and number gets the first reply. The last 16 numbers are kept of
    each client of the last minute, and of the latest 10,000 clients.

    ``reply_from`` names a node, or is "local" for this one: the member there answers, so it has
    then applied the command. The leader answers if that node has no member. If the member is down,
    the command is applied, and the call raises ``MaybeDone``.

    Raises ``CommandFailed`` if ``apply`` raised, which changes nothing; ``NotDone`` if the command
    was surely not applied, ``MaybeDone`` if nobody knows, and ``NotSendable``.
    """
    if reply_from == "local":
        reply_from = current_for_blocking("ra.process_command").node.name
    elif reply_from is not None and not is_node_name(reply_from):
        raise BadArgument(
            f"reply_from={shown(reply_from)}; expected the name of a node, or 'local'"
        )
    return Replied(*propose(server, command, timeout, once, reply_from or ""))


def pipeline_command(server: Server, command: Any, correlation: Any = None) -> None:
    """Send a command without waiting for it.

    With a correlation, the process gets ``Applied(leader, ((correlation, reply), ...))``, or
    ``Rejected`` if the member does not lead. Without one nobody is notified.
    """
    member = _member_of(server)
    me = current()
    request = Pipeline(
        encode_released(command, "command"), me.pid, encode_released(correlation, "correlation")
    )
    gen_server.cast(member, request if me.node.renamed else pack(request))


# Queries.


def local_query(
    server: Server, function: Callable[[Any], Any], *, index: int = 0, timeout: float = 5.0
) -> Answer:
    """Call a function with the state of the member that is asked, which may be old.

    With ``index`` it waits until the member has applied that entry. The function must not change
    the state. For a member of another node it must be one that can be sent: defined in a module.
    """
    check_may_wait("ra.local_query")
    if not is_whole(index, 0):
        raise BadArgument(f"index={shown(index)}; expected an int of at least 0")
    return _answer(ask(members_of(server), Ask(function, "local", index), timeout))


def leader_query(server: Server, function: Callable[[Any], Any], *, timeout: float = 5.0) -> Answer:
    """Call a function with the state of the leader. It may be old if there is a newer leader."""
    check_may_wait("ra.leader_query")
    return _answer(ask(members_of(server), Ask(function, "leader"), timeout))


def consistent_query(
    server: Server, function: Callable[[Any], Any], *, timeout: float = 5.0
) -> Answer:
    """Call a function with a state that has every command answered before this call.

    The function runs on the member that is asked, when that has applied all such commands. Raises
    ``NotDone`` if no majority answers.
    """
    check_may_wait("ra.consistent_query")
    return _answer(query(server, function, timeout))


def _answer(answer: Any) -> Answer:
    _, value, index, term, leader = answer
    return Answer(value, leader, index, term)


# The state that each member has for itself.


def aux_command(server: Server, command: Any, *, timeout: float = 5.0) -> Any:
    """Give a command to ``handle_aux`` of one member, and return its reply.

    Raises ``CommandFailed`` if ``handle_aux`` raised, ``NotDone`` if the member does not run, and
    ``MaybeDone`` after the timeout, because the command is not sent again.
    """
    check_may_wait("ra.aux_command")
    member = _member_of(server)
    request: Any = AuxCommand(command)
    try:
        answer: Any = gen_server.call(member, request, timeout=timeout)
    except CallTimeout:
        raise MaybeDone({member.node: "timeout"}) from None
    except CallExit as gone:
        known = gone.reason in ("noproc", "nodedown")
        raise (NotDone if known else MaybeDone)({member.node: gone.reason}) from None
    if answer[0] == "failed":
        raise CommandFailed(answer[1])
    return answer[1]


def cast_aux_command(server: Server, command: Any) -> None:
    """Give a command to ``handle_aux`` of one member without waiting for it."""
    member = _member_of(server)
    gen_server.cast(member, AuxCommand(command))


# Members and leadership.


def add_member(
    server: Server, node: str, *, vote: Vote = "later", timeout: float = 10.0
) -> tuple[int, int]:
    """Start a member on a node and add it to the cluster.

    Returns the index and the term of the change when it is in the leader's log.

    ``vote="later"``: it counts for majorities when it has caught up; "now": at once; "never".
    Raises ``NotDone``: "already_member", or data of such a member on the node; and ``MaybeDone`` if
    no leader has answered in time.
    """
    check_may_wait("ra.add_member")
    targets = members_of(server)
    if vote not in get_args(Vote):
        raise BadArgument(f"vote={shown(vote)}; expected one of {get_args(Vote)}")
    if not is_node_name(node):
        raise BadArgument(f"node={shown(node)}; expected the name of a node")
    names, leader = members(server, timeout=timeout)
    if node in names:
        raise NotDone("already_member")
    cluster = str(targets[0].name)
    there, birth = _manage(leader or targets[0].node, "birth", cluster)
    if not there or not isinstance(birth, Birth):
        raise NotDone(birth)
    answer = _create(node, Birth(cluster, birth.uid, birth.machine, Membership(())))
    if answer != "ok":
        raise NotDone(_why_not_created(node, cluster, answer))
    return _change(targets, Change(node, vote), timeout)


def remove_member(server: Server, node: str, *, timeout: float = 10.0) -> tuple[int, int]:
    """Remove a member, which may be lost; its data stays.

    Returns the index and the term of the change when it is in the leader's log. Raises ``NotDone``:
    "not_member"; and ``MaybeDone`` as ``add_member``.
    """
    check_may_wait("ra.remove_member")
    return _change(members_of(server), Change(node, None), timeout)


def replace_member(server: Server, node: str, *, timeout: float = 10.0) -> tuple[int, int]:
    """Replace a member whose data is damaged or lost by a new one, which gets all from the others.

    To be called on another node of the cluster. The data on ``node`` is deleted. Returns the index
    and the term of the change as ``add_member`` does.
    """
    check_may_wait("ra.replace_member")
    if node in members(server, timeout=timeout)[0]:
        remove_member(server, node, timeout=timeout)
    there, answer = _manage(node, "delete", str(members_of(server)[0].name))
    if not there or answer != "ok":
        raise NotDone(answer)
    return add_member(server, node, timeout=timeout)


def leave_and_delete_server(server: Server, node: str, *, timeout: float = 10.0) -> None:
    """Remove a member, and delete its data if its node answers."""
    check_may_wait("ra.leave_and_delete_server")
    remove_member(server, node, timeout=timeout)
    _manage(node, "delete", str(members_of(server)[0].name))


def transfer_leadership(server: Server, node: str, *, timeout: float = 5.0) -> None:
    """Make the member on a node the leader; return when it leads.

    Raises ``NotDone``: "already_leader", "unknown_member", "non_voter", or "timeout" if the member
    did not take over, in which case the old leader leads on.
    """
    check_may_wait("ra.transfer_leadership")
    _change(members_of(server), Transfer(node), timeout)


def _change(targets: list[At], request: Any, timeout: float) -> tuple[int, int]:
    match ask(targets, request, timeout)[1]:
        case ("ok", int(index), int(term)):
            return index, term
        case "ok":
            return 0, 0
        case why:
            raise NotDone(why)


def force_shrink_to(server: Server) -> int:
    """Go on with one member, after a majority of a cluster was lost for good.

    Returns the index of the last entry that the member has. Commands after it are lost, also those
    that were answered. Add new members afterwards. Raises ``NotDone`` if a majority answers, or if
    another member that answers has more.
    """
    check_may_wait("ra.force_shrink_to")
    member = _member_of(server)
    own = key_metrics(member)
    found: dict[str, dict[str, Any]] = {}
    for node in own["members"]:
        there, metrics = _manage(node, "metrics", str(member.name))
        if there and metrics is not None:
            found[node] = metrics
    if len(found) * 2 > len(own["members"]):
        raise NotDone(f"a majority is there: {', '.join(found)}")
    found[member.node] = own
    best = max(found, key=lambda node: _end_of_log(found[node]))
    if _end_of_log(found[best]) > _end_of_log(own):
        raise NotDone(f"{best} has more; go on with that member")
    _call(member, GoOnAlone())
    last: int = own["last_index"]
    return last


def _end_of_log(metrics: dict[str, Any]) -> tuple[int, int]:
    """Return what decides which of two members has more, as in an election."""
    return metrics["last_term"], metrics["last_index"]


def members(
    server: Server, *, own: bool = False, timeout: float = 5.0
) -> tuple[list[str], str | None]:
    """Return the nodes of the members and the leader.

    ``own``: as the member that is asked sees them, whether it leads or not.
    """
    check_may_wait("ra.members")
    _, voters, others, leader = ask(members_of(server), ListMembers(own), timeout)
    return [*voters, *others], leader


def members_info(
    server: Server, *, own: bool = False, timeout: float = 5.0
) -> dict[str, dict[str, Any]]:
    """Return the members by their node, with the figures of ``key_metrics`` and a "status".

    The status is "voter", "promotable" or "non_voter". A member that does not answer has no
    figures. ``own`` is as for ``members``.
    """
    check_may_wait("ra.members_info")
    targets = members_of(server)
    _, voters, others, _ = ask(targets, ListMembers(own), timeout)
    found: dict[str, dict[str, Any]] = {node: {"status": "voter"} for node in voters}
    for node, index in others.items():
        found[node] = {"status": "non_voter" if index == NEVER else "promotable"}
    for node, info in found.items():
        there, metrics = _manage(node, "metrics", str(targets[0].name))
        if there and metrics is not None:
            info.update(metrics)
    return found


def lookup_leader(cluster: str) -> str | None:
    """Return the leader that this node's member knows, without a message."""
    metrics = current().node.own(Members).metrics(cluster)
    return None if metrics is None else metrics["leader"]


def key_metrics(server: Server) -> dict[str, Any]:
    """Return role, term, leader and indexes of a member, also while it is busy.

    ``busy`` names the command or query that its machine runs now, and for how many seconds.
    ``slow`` names the latest one that took longer than 0.1 s.

    Raises ``NotDone`` if the member does not run.
    """
    check_may_wait("ra.key_metrics")
    found = _managed(server, "metrics")
    if found is None:
        raise NotDone("noproc")
    metrics: dict[str, Any] = found
    return metrics


__all__ = [
    "Answer",
    "AppendCommand",
    "Applied",
    "Aux",
    "AuxMeta",
    "Call",
    "Checkpoint",
    "CommandFailed",
    "Demonitor",
    "Elections",
    "Failure",
    "Machine",
    "MachineEvent",
    "MaybeDone",
    "MemoryStore",
    "Meta",
    "Monitor",
    "NewVersion",
    "NotDone",
    "ProcessDown",
    "Raft",
    "RaftError",
    "RaftStoreError",
    "ReadLog",
    "Rejected",
    "ReleaseCursor",
    "Replied",
    "SendMessage",
    "Started",
    "Step",
    "TimedOut",
    "Timer",
    "Timings",
    "add_member",
    "aux_command",
    "cast_aux_command",
    "child_spec",
    "consistent_query",
    "delete_cluster",
    "force_delete_server",
    "force_shrink_to",
    "key_metrics",
    "leader_query",
    "leave_and_delete_server",
    "local_query",
    "lookup_leader",
    "members",
    "members_info",
    "pipeline_command",
    "process_command",
    "remove_member",
    "replace_member",
    "restart_server",
    "start",
    "start_cluster",
    "start_link",
    "stop_server",
    "transfer_leadership",
    "trigger_election",
    "try_out",
]
