"""Dynamic supervisor whose children are spread over all nodes: ``Horde.DynamicSupervisor``.

Start it under the same name on every node, best as a child of a supervisor. ``start_child`` can be
called on any node, and starts the child on the node that the distribution chooses. If that node
ends, another one starts the child again, whatever its restart type is. ``start_child`` returns when
two nodes know of the child, and a child is lost only if all nodes that know of it end.

- A node that is out of reach counts as ended after ``takeover_after`` seconds, so a connection that
  breaks for a moment moves no child.
- After a longer split both sides run all children. When the split heals, the horde stops the copy
  that started first, and the log counts it. That does not count as a restart.
- A child that cannot start again, or crashes more than ``max_restarts`` times in ``max_seconds``,
  is restarted after growing pauses. Only a failure of its very first start goes to the caller.
- When a supervisor stops gracefully, each of its children moves as soon as it has stopped. The
  horde suspends the child and calls its ``hand_off(state)``, which may block or be async. A busy
  child has its ``shutdown`` time for that, and at least 5 s. The successor's ``init`` gets the
  result from ``handed_over()``. The horde keeps it until an ``init`` has succeeded, also through
  further moves. The event ``child_moved`` gives the reason of each move.
- The names that a child and the processes below it take in a ``horde.registry`` while it starts are
  reserved while it moves or is out of reach. ``start_child`` waits for it, and does not start a
  second, empty one. A process outside the horde can take a reserved name; the child then waits for
  the name, with its state.
- A node starts a child only if it can read all of its specification and hand-off, including every
  field that does not have its default. A child that no node can read waits with its hand-off, as
  the problem ``horde_children_wait``, until the module is imported or a newer node joins.
"""

from pathlib import PurePath
from typing import Any, Literal, NamedTuple, Required, TypedDict, Unpack

from otpy import gen_server
from otpy._stores.address import Url
from otpy.behaviours._machines.supervision import check_intensity, wrong_flag
from otpy.behaviours._supervision.children import ChildCount, ChildInfo
from otpy.behaviours.child_spec import AnyOptions, ChildSpec, check_keys, keywords
from otpy.crdt.values import stored_key
from otpy.distribution.codec import DecodeError, decode
from otpy.dynamic_supervisor import _check_child, _check_pid
from otpy.horde import registry
from otpy.horde._children._machines.entries import FINAL, claim
from otpy.horde._children.choosing import Function as Choose
from otpy.horde._children.member import Name, Options
from otpy.horde._children.runner import handed_over
from otpy.horde._children.starting import add_child, started
from otpy.horde._elixir_options import check_members, check_ported
from otpy.horde._hosting.gateway import Gateway
from otpy.horde._hosting.horde import Horde, KeyOptions, find
from otpy.horde._hosting.listing import keys_everywhere
from otpy.horde._hosting.server import HordeServer
from otpy.horde._routing.addresses import GATEWAY, start_on_demand
from otpy.horde._storage.table import FrameworkStore, table_at
from otpy.horde._storage.turns import STORE_CONCURRENCY
from otpy.horde._tools.questions import add_questions
from otpy.runtime._current import current, current_for_blocking
from otpy.runtime.arguments import check_flag, check_timeout
from otpy.runtime.node import Node
from otpy.terms.backoff import BackoffOption, backoff_of
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS, NET_TICKTIME
from otpy.terms.errors import BadArgument, CallTimeout, ChildError, with_request
from otpy.terms.names import Via, local_key, quorum_of
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, all_in_seconds, in_seconds, is_seconds, is_whole

CALL_TIMEOUT = 30.0  # seconds
Store = Url | PurePath | FrameworkStore
Status = Literal["alive", "shutting_down", "dead"]


class FailingChild(NamedTuple):
    """A row of ``failing_children``. ``spec`` is None if this node cannot read it."""

    id: Any
    spec: ChildSpec | None
    reason: str
    given_up: bool


class HordeOptions(TypedDict, total=False):
    """The options in ``(DynamicSupervisor, {...})``."""

    name: Required[Name]
    strategy: Literal["one_for_one"]
    members: Literal["auto"]
    max_restarts: int
    max_seconds: Seconds
    max_children: int | None
    takeover_after: Seconds
    process_redistribution: Literal["passive", "active"]
    distribution: Literal["hash", "least_loaded"] | Choose
    quorum: list[str] | tuple[str, ...] | None
    net_ticktime: Seconds
    backoff: BackoffOption
    idle_timeout: Seconds | None
    save_interval: Seconds | None
    limit_moves: bool
    distribute_moves: bool
    hand_off_timeout: Seconds | None
    store: Store | None
    store_concurrency: int
    max_running_keys: int | None
    recover_keys: bool
    share_saves: bool
    check_rows: bool
    max_running_tasks: int


class DynamicSupervisor:
    """As a child: ``(horde.DynamicSupervisor, {"name": "jobs"})``; options as ``start_link``."""

    @classmethod
    def child_spec(cls, arg: HordeOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification; the id is the supervisor's name."""
        check_ported("horde.DynamicSupervisor", arg)
        return child_spec(
            **keywords("DynamicSupervisor", "horde.dynamic_supervisor", arg, HordeOptions)
        )


def start_link(
    *,
    name: Name,
    strategy: Literal["one_for_one"] = "one_for_one",
    members: Literal["auto"] = "auto",
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    max_children: int | None = None,
    takeover_after: Seconds = 5.0,
    process_redistribution: Literal["passive", "active"] = "passive",
    distribution: ByName[Literal["hash", "least_loaded"] | Choose] = "hash",
    quorum: list[str] | tuple[str, ...] | None = None,
    net_ticktime: Seconds = NET_TICKTIME,
    backoff: ByName[BackoffOption] = None,
    idle_timeout: Seconds | None = None,
    save_interval: Seconds | None = None,
    limit_moves: bool = True,
    distribute_moves: bool = True,
    hand_off_timeout: Seconds | None = None,
    store: ByName[Store | None] = None,
    store_concurrency: int = STORE_CONCURRENCY,
    max_running_keys: int | None = None,
    recover_keys: bool = True,
    share_saves: bool = False,
    check_rows: bool = True,
    max_running_tasks: int = 100,
) -> Pid:
    """Start this node's part of a dynamic supervisor, linked to the caller.

    Each child is restarted at once up to ``max_restarts`` times in ``max_seconds``. After that, and
    after a failed start, it pauses for 0.25 to 5 s. ``backoff`` is as in a ``ChildSpec``, for the
    children that do not have their own: with a policy every restart pauses, and with False none
    does, and a child is given up after ``max_restarts``.

    ``distribution`` chooses the node of a child at every start and move: "hash" always takes the
    same one for the same specification, "least_loaded" the one with the fewest children, and a
    function gets the specification and the names of the nodes, and returns one of them. No node
    gets more than its ``max_children``: a new child for a full node is refused, and one that moves
    goes elsewhere. A child without a node waits with its hand-off, as the problem
    ``horde_children_unplaced``. With ``process_redistribution="active"`` children move when a node
    joins on which they belong.

    With ``limit_moves=False`` this node's ``max_children`` refuses only new children, not those
    that move or are taken over. With ``distribute_moves=False`` on all nodes, ``distribution``
    chooses only the first node of a child, and the hash all later ones.

    With ``hand_off_timeout`` a child that moves has that time to finish its callback, and as long
    again for ``hand_off``. After that it is shut down as usual, and the loss of its state is
    logged. By default it has its ``shutdown`` time for both, and is then killed. The option does
    not apply to the processes of keys.

    ``quorum`` is a list of node names. Then children run only on nodes that reach more than half of
    them. In a split the other side stops its children before they start here: that is
    ``takeover_after``, ``net_ticktime`` (as for ``start_node``) and 6 s after the loss. That side
    keeps their state in case the majority returns.

    These options apply to the processes of keys (``horde.call``):

    - ``store`` is the URL of an SQLite, PostgreSQL or MySQL database, or a function that returns
      it. Its table ``otpy_keys`` has the state of each key whose class has no ``save_state``.
    - A key checks the version of its row before each message or batch, and with a ``save_interval``
      at most once a second. ``check_rows=False`` saves that query if all programs of the database
      form one cluster. A key then checks once after a split or a freeze.
    - With ``save_interval`` a changed state is saved within that time instead of before each reply;
      with ``float("inf")`` only when the process stops.
    - At most ``store_concurrency`` calls of ``load_state`` and ``save_state`` run at a time on this
      node. A number that you give is exact. By default, a callback does not count while it is in
      ``horde.call``, and more run if a stop would not finish in time. The ``store`` needs at most
      two connections.
    - With ``share_saves=True``, queued requests share one call of ``save_state``, which then does
      not see each change. The ``store`` always does that.
    - With ``recover_keys=False``, the keys of a lost node wait for their next request or alarm,
      unless their class has ``every=``, ``backoff=`` or ``restart="transient"``. Other nodes then
      need not know of a key, which makes it cheaper.
    - This node runs at most ``max_running_tasks`` functions of ``horde.start_task`` at a time.
      Each function has a queue for these places, and the queues are served in turn. A function
      also waits while as many of its killed attempts still block their threads.
    - A process stops when it has had no request for ``idle_timeout``, and has no timer pending.
      A saved task keeps it running while that task runs, but not while it waits for a place. A new
      process first waits up to 30 seconds for the request that has started it.
    - If this node runs more than ``max_running_keys``, the least recently used ones stop as if they
      were idle. Keys without a saved state count, but do not stop.

    Raises ``BadArgument``, ``BadFlags``, ``NotAName`` and ``AlreadyStarted``; ``StartError`` if a
    connected node runs an incompatible horde; in a coroutine ``WouldBlockLoop``.
    """
    max_seconds = in_seconds(max_seconds)
    takeover_after = in_seconds(takeover_after)
    net_ticktime = in_seconds(net_ticktime)
    me = current_for_blocking("horde.dynamic_supervisor.start_link")
    if strategy != "one_for_one":
        raise wrong_flag("invalid_strategy", strategy, "the strategy one_for_one")
    check_members(members)
    check_intensity(max_restarts, max_seconds)
    if max_children is not None and not is_whole(max_children, 0):
        raise BadArgument(f"max_children={shown(max_children)}; expected an int from 0 up, or None")
    if not is_seconds(takeover_after):
        raise BadArgument(f"takeover_after={shown(takeover_after)}; expected seconds")
    if process_redistribution not in ("passive", "active"):
        raise BadArgument(
            f"process_redistribution={shown(process_redistribution)}; expected passive or active"
        )
    if distribution not in ("hash", "least_loaded") and not callable(distribution):
        raise BadArgument(
            f"distribution={shown(distribution)}; expected 'hash', 'least_loaded' or a function"
        )
    if quorum is not None and not isinstance(quorum_of(quorum), tuple):
        raise BadArgument(f"quorum={shown(quorum)}; expected a list of node names")
    if not is_seconds(net_ticktime):
        raise BadArgument(f"net_ticktime={shown(net_ticktime)}; expected seconds")
    backoff_of(backoff)
    idle = in_seconds(idle_timeout)
    interval = in_seconds(save_interval)
    if idle is not None and not (is_seconds(idle) and idle > 0):
        raise BadArgument(f"idle_timeout={shown(idle_timeout)}; expected seconds above 0, or None")
    if interval is not None and not is_seconds(interval):
        raise BadArgument(f"save_interval={shown(save_interval)}; expected seconds, or None")
    check_flag("recover_keys", recover_keys)
    check_flag("share_saves", share_saves)
    check_flag("check_rows", check_rows)
    check_flag("limit_moves", limit_moves)
    check_flag("distribute_moves", distribute_moves)
    hand_off = in_seconds(hand_off_timeout)
    if hand_off is not None and not (is_seconds(hand_off) and hand_off > 0):
        raise BadArgument(
            f"hand_off_timeout={shown(hand_off_timeout)}; expected seconds above 0, or None"
        )
    if not is_whole(store_concurrency, 1):
        raise BadArgument(f"store_concurrency={shown(store_concurrency)}; expected an int above 0")
    if max_running_keys is not None and not is_whole(max_running_keys, 1):
        raise BadArgument(f"max_running_keys={shown(max_running_keys)}; expected an int above 0")
    if not is_whole(max_running_tasks, 1):
        raise BadArgument(f"max_running_tasks={shown(max_running_tasks)}; expected an int above 0")
    options = Options(
        name=name,
        max_restarts=max_restarts,
        max_seconds=max_seconds,
        max_children=max_children,
        takeover_after=takeover_after,
        redistribution=process_redistribution,
        distribution=distribution,
        quorum=None if quorum is None else tuple(quorum),
        net_ticktime=net_ticktime,
        backoff=backoff,
        limit_moves=limit_moves,
        distribute_moves=distribute_moves,
        hand_off_timeout=hand_off,
    )
    key_options = KeyOptions(
        idle_timeout=idle,
        save_interval=interval,
        share_saves=share_saves,
        table=None if store is None else table_at(store, local_key(name)),
        store_concurrency=store_concurrency,
        max_running_keys=max_running_keys,
        recover_keys=recover_keys,
        check_rows=check_rows,
        max_running_tasks=max_running_tasks,
    )
    start_on_demand(me.node, GATEWAY, Gateway)
    if store is not None:
        add_questions(me.node)
    return gen_server.start_link(HordeServer, (options, key_options), name=name)


def child_spec(**options: Unpack[HordeOptions]) -> ChildSpec:
    """Return the specification of a dynamic supervisor as a child; options as ``start_link``."""
    check_ported("horde.child_spec", options)
    check_keys("horde.dynamic_supervisor.child_spec", options, HordeOptions)
    if "name" not in options:
        raise BadArgument("horde.dynamic_supervisor.child_spec: a name is required")
    return ChildSpec(
        options["name"],
        (_start_child, (all_in_seconds(options),)),
        type="supervisor",
        modules=(DynamicSupervisor,),
    )


def _start_child(options: dict[str, Any]) -> Pid:
    return start_link(**options)


def start_child(
    horde: Name, child: Any, *, node: str | None = None, timeout: Seconds | None = CALL_TIMEOUT
) -> Pid | None:
    """Start a child and return its pid, or None if it started no process.

    ``child`` is as for ``dynamic_supervisor.start_child``, and must be a value that can be sent.
    ``node`` names the node of its first start only. A node that has not loaded the child's module
    is passed over, as in a rolling deploy. When this returns, this node resolves the names that the
    child has registered in a ``horde.registry``. If another child has such a name and is away, this
    waits for its return and raises ``AlreadyStarted``. A failing child without a hand-off is
    replaced.

    Raises ``BadChildSpec``, ``NotSendable``, ``StartError`` (``AlreadyStarted`` if its name is
    taken), ``ChildError`` ("max_children", "not_a_member", "quorum_not_met", or "shutting_down" if
    this node's supervisor stops); ``CallTimeout`` if the child has not started in time, and then it
    will not start later. If the child's node is lost during the start, another node repeats the
    start until that timeout.
    """
    me = current_for_blocking("horde.dynamic_supervisor.start_child")
    timeout = check_timeout(timeout)
    try:
        return add_child(_running(me.node, horde), _check_child(child), node, timeout)
    except CallTimeout as error:
        error.add_note("If a child of this name fails or waits for newer code, `otpy ls` says so.")
        called = ("horde.dynamic_supervisor", "start_child", (horde, child))
        raise with_request(error, called) from None


def _running(node: Node, horde: Name) -> Horde:
    """Return a supervisor that can answer. Raises ``ChildError`` if it is about to stop."""
    found = find(node, horde)
    if found.is_leaving:
        raise ChildError("shutting_down")
    return found


def terminate_child(
    horde: Name, pid: Pid | Via | FailingChild, *, timeout: Seconds | None = CALL_TIMEOUT
) -> None:
    """Stop a child permanently, on whatever node it runs, or remove one that does not run.

    ``pid`` is the child's latest pid, the ``Via`` name with which it was started, or a row of
    ``failing_children``. Raises ``ChildError`` ("not_found", or "shutting_down" if this node's
    supervisor stops), or ``BadArgument`` for another value.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("horde.dynamic_supervisor.terminate_child")
    found = _running(me.node, horde)
    request = ("terminate_child", _key_of(found, pid, timeout))
    child = gen_server.whereis(pid) if isinstance(pid, Via) else pid
    with me.node.deadlocks.awaiting_end(me, child if isinstance(child, Pid) else None):
        ok, value = gen_server.call(found.pid, request, timeout=timeout)
    if not ok:
        raise ChildError(value)


def restart_child(
    horde: Name, child: Pid | Via | FailingChild, *, timeout: Seconds | None = CALL_TIMEOUT
) -> Pid | None:
    """Start a child again that was given up, with any unused hand-off; return its pid.

    ``child`` is as for ``terminate_child``. Raises ``StartError`` if it is given up again,
    ``ChildError`` ("not_found", "running", "restarting" for a child that moves or pauses, or
    "shutting_down"), ``CallTimeout`` and ``BadArgument``.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("horde.dynamic_supervisor.restart_child")
    found = _running(me.node, horde)
    request = ("restart_child", _key_of(found, child, timeout))
    return started(me.node, *gen_server.call(found.pid, request, timeout=timeout))


def _key_of(found: Horde, child: Pid | Via | FailingChild, timeout: float | None) -> Any:
    """Return the key of a child in the map. Raises ``ChildError`` and ``BadArgument``."""
    if isinstance(child, FailingChild):
        return child.id
    children = found.children
    if not isinstance(child, Via):
        _check_pid(child)
    for _ in range(2):
        if not isinstance(child, Via):
            key = children.by_pid.get(child)
        elif (pid := gen_server.whereis(child)) is not None and pid in children.by_pid:
            key = children.by_pid.get(pid)
        else:
            key = next(iter(children.claims.get(_claim_of(child), ())), None)
        if key is not None:
            return key
        for server in found.members() if found.has_keys else ():
            if isinstance(child, Pid) and server.node == child.node:
                gen_server.call(server, ("enter", child), timeout)  # a key may have no entry yet
        gen_server.call(found.pid, ("sync",), timeout)  # the server may not have read its entry yet
    raise ChildError("not_found")


def _claim_of(name: Via) -> bytes:
    if name.module is not registry:
        return b""
    return claim(local_key(name.key[0]), stored_key(name.key[1]))


def failing_children(horde: Name) -> list[FailingChild]:
    """Return the children of all nodes that pause, wait for their names, or were given up.

    This asks no other node.
    """
    children = find(current().node, horde).children
    rows: list[FailingChild] = []
    for key in list(children.failing):
        entry = children.entry(key)
        if entry is None or entry.state in FINAL:
            continue
        try:
            spec: ChildSpec | None = decode(children.spec(key, entry))
        except DecodeError:
            spec = None
        reason = entry.facts.failure or "it crashed too often"
        rows.append(FailingChild(key, spec, reason, entry.state == "given_up"))
    return rows


def which_children(horde: Name) -> list[ChildInfo]:
    """Return a row for each child of all nodes; every id is "undefined".

    The pid is None for a child that is being started, pauses, or was given up. A child of a lost
    node has its old pid until it runs again.

    Only a horde with keys asks the other nodes, and lists the keys of those within reach. It warns
    of a node that does not answer in 5 s. In a coroutine, use the function of ``aio``, because this
    one then blocks the event loop.
    """
    node = current().node
    found = find(node, horde)
    groups = keys_everywhere(node, found, with_pids=True)
    rows = _with_entries(found)
    for group in groups:
        try:
            code = decode(group.code)
        except DecodeError:  # its module is not loaded here
            code = "dynamic"
        pids = [*group.pids, *[None] * (group.total - group.running)]
        rows += [ChildInfo("undefined", pid, group.type, code) for pid in pids]
    return rows


def _with_entries(found: Horde) -> list[ChildInfo]:
    rows: list[ChildInfo] = []
    for key, (_, entry) in list(found.children.entries.items()):
        if entry.state in ("ending", "ended"):
            continue
        pid = entry.pid
        if entry.state == "assigned" and entry.facts.failure is None and entry.was_lost:
            pid = found.children.last_pid.get(key)
        try:
            spec: ChildSpec = decode(found.children.spec(key, entry))
        except DecodeError:  # its module is not loaded here
            rows.append(ChildInfo("undefined", pid, "worker", "dynamic"))
        else:
            rows.append(ChildInfo("undefined", pid, spec.type, spec.code))
    return rows


def count_children(horde: Name) -> ChildCount:
    """Return the numbers of children, running children, supervisors and workers of all nodes.

    It asks other nodes as ``which_children`` does.
    """
    node = current().node
    found = find(node, horde)
    counts = [(x.type, x.total, x.running) for x in keys_everywhere(node, found, with_pids=False)]
    counts += [(row.type, 1, row.pid is not None) for row in _with_entries(found)]
    total = sum(one[1] for one in counts)
    active = sum(one[2] for one in counts)
    supervisors = sum(one[1] for one in counts if one[0] == "supervisor")
    return ChildCount(total, active, supervisors, total - supervisors)


def members(horde: Name) -> list[str]:
    """Return the nodes within reach that run the supervisor and take children, sorted."""
    return sorted(one.node for one in find(current().node, horde).able())


def member_status(horde: Name) -> dict[str, Status]:
    """Return the status of each member by the name of its node: ``Horde.Cluster.members/1``.

    "dead" are nodes of ``set_members`` that are out of reach, or have never been up.
    """
    found = find(current().node, horde)
    leaving = found.children.leaving
    listed = found.children.listed
    status: dict[str, Status] = {
        one.node: "shutting_down" if one in leaving else "alive" for one in found.members()
    }
    if listed is not None:
        return {node: status.get(node, "dead") for node in listed}
    return status


def set_members(horde: Name, nodes: list[str] | tuple[str, ...] | None) -> None:
    """Let only these nodes have children; None stands for all that run the supervisor.

    One call is enough, because all nodes learn it. They need not be up. The children of other nodes
    move to the members, with their hand-offs. Raises ``BadArgument``.
    """
    me = current_for_blocking("horde.dynamic_supervisor.set_members")
    listed = None if nodes is None else quorum_of(nodes)
    if listed is not None and not isinstance(listed, tuple):
        raise BadArgument(f"set_members({shown(nodes)}): expected a list of node names, or None")
    gen_server.call(find(me.node, horde).pid, ("set_members", listed), timeout=None)


def wait_for_quorum(horde: Name, timeout: Seconds | None = CALL_TIMEOUT) -> None:
    """Return when children may run on this node. Raises ``CallTimeout``."""
    timeout = in_seconds(timeout)
    me = current_for_blocking("horde.dynamic_supervisor.wait_for_quorum")
    gen_server.call(find(me.node, horde).pid, ("wait_for_quorum",), timeout=timeout)


def redistribute(horde: Name) -> None:
    """Move the children of this node that belong on others, now that these have joined.

    A child whose class has ``may_move(state)`` is asked first, and stays if that returns False. It
    is asked again after a minute at the earliest.
    """
    me = current_for_blocking("horde.dynamic_supervisor.redistribute")
    gen_server.call(find(me.node, horde).pid, ("redistribute",), timeout=None)


def stop(horde: Name, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop the supervisor of this node. Its children move to the others."""
    timeout = in_seconds(timeout)
    current_for_blocking("horde.dynamic_supervisor.stop")
    gen_server.stop(horde, reason, timeout)


__all__ = [
    "ChildCount",
    "ChildInfo",
    "ChildSpec",
    "DynamicSupervisor",
    "FailingChild",
    "child_spec",
    "count_children",
    "failing_children",
    "handed_over",
    "member_status",
    "members",
    "redistribute",
    "restart_child",
    "set_members",
    "start_child",
    "start_link",
    "stop",
    "terminate_child",
    "wait_for_quorum",
    "which_children",
]
__dir__ = __all__.copy  # ``dir()`` lists only the public names
