"""Start processes anywhere in the cluster, and have them restarted elsewhere when a node ends.

A horde is a supervisor that runs under the same name on every node, usually from
``horde.child_spec(name=...)``. This module is for the children that you start yourself with
``start_child``, and corresponds to Elixir's ``Horde.DynamicSupervisor``. For servers that start at
their first request, use ``horde.call`` instead.

**Lost nodes.** If a node ends, or is unreachable for ``takeover_after`` seconds, another node
starts its children again, whatever their ``restart`` option says. So in a long network split, both
sides run all children. When the split heals, the horde stops the originals, which lose their state,
and keeps the replacements.

If two copies of a child would do harm, give the horde a ``quorum``. A frozen node cannot stop its
children even then, so they may run for a moment when it wakes up. If that would do damage, give the
job an election, and protect its writes with ``election.fence``.

**Failures.** Only a failure of a child's very first start is raised in the caller. If a later start
fails, or if the child keeps crashing, the horde restarts it after growing pauses, and no other
child is affected. The node reports this as ``horde_children_fail``, and ``failing_children`` lists
such children.

**Moves.** When the horde stops gracefully on one node, the children of that node move, and can pass
their state on with ``hand_off``. When a node joins, by default no child moves to it until you call
``redistribute``.

**Names.** The names that a child takes in a ``horde.registry`` while it starts stay reserved while
it moves or is unreachable. So ``start_child`` waits for the child instead of starting a second,
empty one. If a process outside the horde takes such a name, the child waits for the name, and keeps
its state.

**Deploys.** A node starts a child only if it can decode the child's specification and handed-over
state. If no node can, as after a rollback, the child waits, and the nodes report this as
``horde_children_wait``. Its state exists only in memory, so keep at least one node up until you
have deployed code that can read it.
"""

from inspect import Signature
from pathlib import PurePath
from types import EllipsisType
from typing import Any, Literal, NamedTuple, Required, TypedDict, Unpack

from otpy import gen_server
from otpy._behaviours._machines.supervision import check_intensity, wrong_flag
from otpy._behaviours._supervision.children import ChildCount, ChildInfo
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_keys, keywords
from otpy._crdt.values import stored_key
from otpy._distribution.codec import DecodeError, decode
from otpy._runtime._current import current, current_for_blocking
from otpy._runtime.arguments import check_flag, check_seconds, check_timeout
from otpy._runtime.node import Node
from otpy._runtime.signatures import signature
from otpy._stores.address import Url
from otpy.dynamic_supervisor import _check_child, _check_pid
from otpy.horde import registry
from otpy.horde._api.elixir_options import check_members, check_ported
from otpy.horde._children._machines.entries import FINAL, Entry, claim
from otpy.horde._children.choosing import Function as Choose
from otpy.horde._children.member import Name, Options
from otpy.horde._children.runner import handed_over
from otpy.horde._children.starting import add_child, started
from otpy.horde._hosting.gateway import Gateway
from otpy.horde._hosting.listing import keys_everywhere
from otpy.horde._hosting.server import HordeServer
from otpy.horde._key.horde import KeyOptions, LocalHorde, find
from otpy.horde._members._machines.liveness import TAKEOVER_AFTER
from otpy.horde._routing.addresses import GATEWAY, start_on_demand
from otpy.horde._storage.table import FrameworkStore, table_at
from otpy.horde._storage.turns import STORE_CONCURRENCY
from otpy.horde._tasks.options import checked_time_limit
from otpy.horde._tools.questions import add_questions
from otpy.terms._nesting import check_depth
from otpy.terms.backoff import BackoffOption, backoff_of
from otpy.terms.defaults import MAX_RESTARTS, MAX_SECONDS, NET_TICKTIME
from otpy.terms.errors import BadArgument, CallTimeout, ChildError, with_request
from otpy.terms.names import Via, local_key, quorum_of
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import ByName, Seconds, all_in_seconds, in_seconds, is_whole

CALL_TIMEOUT = 30.0  # seconds
Store = Url | PurePath | FrameworkStore
Status = Literal["alive", "shutting_down", "dead"]


class FailingChild(NamedTuple):
    """A child that ``failing_children`` lists.

    ``spec`` is the child's specification, or None if this node cannot decode it. ``reason`` says
    why the child is not running. ``given_up`` is True if the horde no longer restarts the child.
    """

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
    store: Store
    store_concurrency: int
    max_running_keys: int | None
    recover_keys: bool
    share_saves: bool
    check_rows: bool
    max_running_tasks: int


class DynamicSupervisor:
    """Another way to put a horde in a list of children, with its options in a dict.

    ``(horde.DynamicSupervisor, {"name": "jobs"})`` is the same as
    ``horde.child_spec(name="jobs")``.
    """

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
    store: ByName[Store | EllipsisType] = ...,
    idle_timeout: Seconds | None = None,
    max_running_keys: int | None = None,
    max_running_tasks: int = 100,
    save_interval: Seconds | None = None,
    takeover_after: Seconds = TAKEOVER_AFTER,
    recover_keys: bool = True,
    quorum: list[str] | tuple[str, ...] | None = None,
    net_ticktime: Seconds = NET_TICKTIME,
    check_rows: bool = True,
    share_saves: bool = False,
    store_concurrency: int = STORE_CONCURRENCY,
    process_redistribution: Literal["passive", "active"] = "passive",
    distribution: ByName[Literal["hash", "least_loaded"] | Choose] = "hash",
    max_children: int | None = None,
    limit_moves: bool = True,
    distribute_moves: bool = True,
    hand_off_timeout: Seconds | None = None,
    max_restarts: int = MAX_RESTARTS,
    max_seconds: Seconds = MAX_SECONDS,
    backoff: ByName[BackoffOption] = None,
    strategy: Literal["one_for_one"] = "one_for_one",
    members: Literal["auto"] = "auto",
) -> Pid:
    """Start this node's part of a horde, linked to the caller, and return its pid.

    Most programs give ``horde.child_spec`` to a supervisor instead. That function takes the same
    options, and explains them.

    Raises ``BadArgument``, ``BadFlags`` or ``NotAName`` for a wrong option, and ``AlreadyStarted``
    if the name is taken on this node. In a coroutine it raises ``WouldBlockLoop``.
    """
    max_seconds = in_seconds(max_seconds)
    me = current_for_blocking("horde.dynamic_supervisor.start_link")
    if strategy != "one_for_one":
        raise wrong_flag("invalid_strategy", strategy, "the strategy one_for_one")
    _check_store(store)
    check_members(members)
    check_intensity(max_restarts, max_seconds)
    if max_children is not None and not is_whole(max_children, 0):
        raise BadArgument(f"max_children={shown(max_children)}; expected an int from 0 up, or None")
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
    backoff_of(backoff)
    if save_interval is not None:
        save_interval = check_seconds("save_interval", save_interval)
    check_flag("recover_keys", recover_keys)
    check_flag("share_saves", share_saves)
    check_flag("check_rows", check_rows)
    check_flag("limit_moves", limit_moves)
    check_flag("distribute_moves", distribute_moves)
    _check_count("store_concurrency", store_concurrency)
    _check_count("max_running_tasks", max_running_tasks)
    if max_running_keys is not None:
        _check_count("max_running_keys", max_running_keys)
    options = Options(
        name=name,
        max_restarts=max_restarts,
        max_seconds=max_seconds,
        max_children=max_children,
        takeover_after=check_seconds("takeover_after", takeover_after),
        redistribution=process_redistribution,
        distribution=distribution,
        quorum=None if quorum is None else tuple(quorum),
        net_ticktime=check_seconds("net_ticktime", net_ticktime),
        backoff=backoff,
        limit_moves=limit_moves,
        distribute_moves=distribute_moves,
        hand_off_timeout=checked_time_limit("hand_off_timeout", hand_off_timeout),
    )
    key_options = KeyOptions(
        idle_timeout=checked_time_limit("idle_timeout", idle_timeout),
        save_interval=save_interval,
        share_saves=share_saves,
        table=None if store is ... else table_at(store, local_key(name)),
        store_concurrency=store_concurrency,
        max_running_keys=max_running_keys,
        recover_keys=recover_keys,
        check_rows=check_rows,
        max_running_tasks=max_running_tasks,
    )
    start_on_demand(me.node, GATEWAY, Gateway)
    if store is not ...:
        add_questions(me.node)
    return gen_server.start_link(HordeServer, (options, key_options), name=name)


def _check_count(option: str, value: object) -> None:
    if not is_whole(value, 1):
        raise BadArgument(f"{option}={shown(value)}; expected an int above 0")


def _check_store(store: object) -> None:
    if store is None:
        raise BadArgument(
            "store=None would save nothing. If the URL comes from a setting or an environment "
            "variable, that is missing. If the horde is to have no database, leave store= out"
        )


def child_spec(**options: Unpack[HordeOptions]) -> ChildSpec:
    """Return the child specification of a horde, to put in the list of children of every node.

    Most programs need only the first three options. For example, this horde saves its servers in a
    database, and stops each server after ten minutes without a request::

        children = [horde.child_spec(name="orders", store="sqlite:///shop.db", idle_timeout=600)]

    Give times in seconds or as a ``timedelta``. Below, a *server* is the server of a key, and a
    *child* is either such a server or a process from ``horde.dynamic_supervisor.start_child``.

    **The usual options**

    ``name`` is the name that you pass to ``horde.call``. All connected nodes that use the same name
    form one horde.

    ``store`` makes the servers durable. It is the URL of an SQLite, PostgreSQL or MySQL database,
    or a function that returns the URL. In Django, pass ``DatabaseStore()``. All nodes need the same
    database.

    ``idle_timeout`` stops a server that has had no call or cast for this long, and a state that is
    not saved is then lost. By default, idle servers keep running. A pending ``process.send_after``
    or ``timeout=``, an unanswered call, a running saved task and a watcher all keep a server
    running. ``every=``, ``timer.send_interval``, a distant alarm and an ordinary ``Task`` do not.

    ``max_running_keys`` limits the number of servers that this node keeps in memory. Above the
    limit, the least recently used durable servers stop. A node must be able to move all its running
    servers within its time to stop, so set a limit such as 15,000 if you have many keys.

    ``max_running_tasks`` is the number of saved tasks (``horde.start_task``) that this node runs at
    a time.

    ``save_interval`` trades safety for speed. By default, each reply waits until its change is
    saved. With ``save_interval=5``, replies do not wait, and a kill loses up to five seconds of
    changes. With ``float("inf")``, changes are saved only when the server stops. The option rules
    out saved tasks, ``horde.tell`` and ``request_id``.

    **When a node is lost**

    ``takeover_after`` is how long a node must be unreachable before the other nodes start its
    children. A frozen node counts as unreachable only after ``net_ticktime``. Calls to its servers
    wait meanwhile, and so do some calls to other keys, so keep your timeouts well above this time.

    A horde with a ``store`` skips this wait if another node on the same Linux host has seen the
    lost node's OS process end, as after a ``kill -9`` of one web worker. It still waits if it has a
    ``save_interval``, a ``quorum``, ``check_rows=False`` or a ``takeover_after`` above the default.

    ``recover_keys`` says whether the other nodes restart the running servers of a lost node by
    themselves. If the next request or alarm is soon enough, pass False to save memory. Classes with
    ``every=``, ``backoff=`` or ``restart="transient"`` are restarted in either case.

    ``quorum`` is a fixed list of node names. Children then run only on nodes that reach more than
    half of the listed nodes. To let the smaller side stop its children, the majority delays each
    takeover by ``net_ticktime`` and six more seconds.

    ``net_ticktime`` is used only for that delay. If you have changed the option of the same name in
    ``start_node``, give the horde the same value.

    **Tuning the saves**

    ``check_rows`` makes a server check before each message or batch of messages whether another
    program has changed its row, and reload the state if so. This costs a query each time. If all
    programs that use the database form one cluster, you can pass False.

    ``share_saves`` lets queued requests share one call of your ``save_state``, which then does not
    see every change. Pass True if that method writes the whole state. A ``store`` always shares
    saves.

    ``store_concurrency`` is the number of ``load_state`` and ``save_state`` calls that this node
    runs at a time. A number that you pass is a strict limit, whereas the default is exceeded to
    avoid a deadlock or to meet the deadline of a stop.

    **Where children run**

    ``process_redistribution`` says what happens when a node joins. With "passive", running children
    stay where they are. With "active", the children that belong on the new node move there.

    ``distribution`` chooses the node of a child at every start and move. "hash" always chooses the
    same node for the same specification, and "least_loaded" chooses the node with the fewest
    children. You can also pass a function that takes the specification and the names of the nodes,
    and returns one of the names.

    ``max_children`` limits the number of children on this node. The horde refuses a new child for a
    full node. A moving child goes to another node, or waits with its state if none has room.

    With ``max_children``, or a ``distribution`` other than "hash", every node keeps a full record
    of every server, so plan for at most 10,000 servers on a node. The same goes for servers that
    have a name in a ``horde.registry``, or whose class overrides ``child_spec``.

    ``limit_moves`` can be False to apply ``max_children`` only to new children.

    ``distribute_moves`` can be False, on all nodes, to let ``distribution`` choose only a child's
    first node. The hash then chooses the later ones.

    ``hand_off_timeout`` is how long a moving child of ``start_child`` may take to finish its
    current callback, and again to run ``hand_off``. After that, the child is shut down, and loses
    its state. By default, it has its ``shutdown`` time for both steps, and is then killed.

    **Restarts**

    ``max_restarts`` and ``max_seconds`` apply to each child separately. Beyond that limit, and
    after a failed start, the horde pauses for 0.25 to 5 seconds before each restart.

    ``backoff`` is the default for children that have no ``backoff`` of their own. With a policy
    such as True, the horde pauses before every restart. With False, it never pauses, and gives a
    child up after ``max_restarts``.

    ``strategy`` and ``members`` exist for code from Elixir, and accept only their default values.

    Raises ``BadArgument`` if an option is unknown or ``name`` is missing. The values are checked
    when the horde starts.
    """
    check_ported("horde.child_spec", options)
    check_keys("horde.dynamic_supervisor.child_spec", options, HordeOptions)
    _check_store(options.get("store", ...))
    if "name" not in options:
        raise BadArgument("horde.dynamic_supervisor.child_spec: a name is required")
    return ChildSpec(
        options["name"],
        (_start_child, (all_in_seconds(options),)),
        type="supervisor",
        modules=(DynamicSupervisor,),
    )


# ``help`` shows this signature, without annotations because they would bury the defaults. The
# function itself takes ``**options``, so that it can suggest the right name for a misspelt option,
# and so that a specification holds only the options that were given.
vars(child_spec)["__signature__"] = Signature(
    [one.replace(annotation=one.empty) for one in signature(start_link).parameters.values()],
    return_annotation=ChildSpec,
)


def _start_child(options: dict[str, Any]) -> Pid:
    return start_link(**options)


def start_child(
    horde: Name, child: Any, *, node: str | None = None, timeout: Seconds | None = CALL_TIMEOUT
) -> Pid | None:
    """Start a child on some node of the horde. Return its pid, or None if it started no process.

    ``child`` is what ``dynamic_supervisor.start_child`` takes, such as ``(Device, "A7")``, and must
    be a sendable value. ``node`` chooses the node, but only for the child's first start. The horde
    skips nodes that have not imported the child's module.

    When this function returns, two nodes know of the child, and you can look up the names that it
    has taken in a ``horde.registry``. If such a name belongs to another child that is moving or
    unreachable, the function waits for that child, and then raises ``AlreadyStarted``. If the other
    child keeps failing and has no state to lose, the new child replaces it.

    Raises:

    - ``BadChildSpec`` or ``NotSendable`` if ``child`` is not valid or cannot be sent.
    - ``StartError`` if the start fails, or its subclass ``AlreadyStarted`` if the child's name is
      taken.
    - ``ChildError`` with the reason "max_children", "not_a_member", "quorum_not_met" or
      "shutting_down".
    - ``CallTimeout`` if the child has not started in time. The child will not start later.
    """
    me = current_for_blocking("horde.dynamic_supervisor.start_child")
    timeout = check_timeout(timeout)
    found, spec = _running(me.node, horde), _check_child(child)
    check_depth(spec.id, "id of the child")
    try:
        return add_child(found, spec, node, timeout)
    except CallTimeout as error:
        error.add_note(
            "A child with this name may be failing, or waiting for newer code. "
            "Run `otpy ls` to find out."
        )
        called = ("horde.dynamic_supervisor", "start_child", (horde, child))
        raise with_request(error, called) from None


def _running(node: Node, horde: Name) -> LocalHorde:
    found = find(node, horde)
    if found.is_leaving:
        raise ChildError("shutting_down")
    return found


def terminate_child(
    horde: Name, pid: Pid | Via | FailingChild, *, timeout: Seconds | None = CALL_TIMEOUT
) -> None:
    """Stop a child for good, on whatever node it runs, or remove a child that is not running.

    ``pid`` is the child's latest pid, the ``Via`` name with which the child was started, or a row
    of ``failing_children``. Any other value raises ``BadArgument``.

    Raises ``ChildError`` with the reason "not_found", or with "shutting_down" if the horde is
    stopping on this node.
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
    """Start a child that the horde has given up, and return its new pid.

    ``child`` identifies the child as in ``terminate_child``. If a handed-over state is still
    waiting for the child, the new process gets that state.

    Raises ``StartError`` if the horde gives the child up again. Raises ``ChildError`` with the
    reason "not_found", "running", "shutting_down", or "restarting" if the child is moving or
    pausing between restarts. It can also raise ``CallTimeout`` and ``BadArgument``.
    """
    timeout = in_seconds(timeout)
    me = current_for_blocking("horde.dynamic_supervisor.restart_child")
    found = _running(me.node, horde)
    request = ("restart_child", _key_of(found, child, timeout))
    return started(me.node, *gen_server.call(found.pid, request, timeout=timeout))


def _key_of(found: LocalHorde, child: Pid | Via | FailingChild, timeout: float | None) -> Any:
    """Return a child's key in the replicated map. Raises ``ChildError`` and ``BadArgument``."""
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
        elif child.module is registry:
            name = claim(local_key(child.key[0]), stored_key(child.key[1]))
            key = next(iter(children.claims.get(name, ())), None)
        else:
            key = None
        if key is not None:
            return key
        for server in found.members() if found.has_keys else ():
            if isinstance(child, Pid) and server.node == child.node:
                # The server of a key may be missing from the map, so ask its node to add it.
                gen_server.call(server, ("enter", child), timeout)
        # The child's entry may still be in the mailbox of this node's supervisor.
        gen_server.call(found.pid, ("sync",), timeout)
    raise ChildError("not_found")


def failing_children(horde: Name) -> list[FailingChild]:
    """Return the children that pause between restarts, wait for a name, or were given up.

    The list covers all nodes. It comes from what this node knows, so the function does not wait.
    """
    found = find(current().node, horde)
    rows: list[FailingChild] = []
    for key in list(found.children.failing):
        entry = found.children.entry(key)
        if entry is None or entry.state in FINAL:
            continue
        reason = entry.facts.failure or "it crashed too often"
        rows.append(FailingChild(key, _spec(found, key, entry), reason, entry.state == "given_up"))
    return rows


def _spec(found: LocalHorde, key: Any, entry: Entry) -> ChildSpec | None:
    try:
        spec: ChildSpec = decode(found.children.spec(key, entry))
    except DecodeError:  # this node has not imported the child's module
        return None
    return spec


def which_children(horde: Name) -> list[ChildInfo]:
    """Return a ``ChildInfo`` for each child on any node of the horde.

    The ``id`` of every row is "undefined". The ``pid`` is None for a child that is starting, is
    pausing between restarts, or was given up. A child of a lost node shows its old pid until it
    runs again.

    If the horde runs servers of keys, this function asks each reachable node for its servers, and
    warns of a node that does not answer within five seconds. That wait would block an event loop,
    so use ``aio.horde.dynamic_supervisor.which_children`` in a coroutine.
    """
    node = current().node
    found = find(node, horde)
    groups = keys_everywhere(node, found, with_pids=True)
    rows = _with_entries(found)
    for group in groups:
        try:
            code = decode(group.code)
        except DecodeError:  # this node has not imported the child's module
            code = "dynamic"
        pids = [*group.pids, *[None] * (group.total - group.running)]
        rows += [ChildInfo("undefined", pid, group.type, code) for pid in pids]
    return rows


def _with_entries(found: LocalHorde) -> list[ChildInfo]:
    """Return a row for each child in the replicated map, which lacks the servers of most keys."""
    rows: list[ChildInfo] = []
    for key, (_, entry) in list(found.children.entries.items()):
        if entry.state in FINAL:
            continue
        pid = entry.pid
        if entry.state == "assigned" and entry.facts.failure is None and entry.was_lost:
            pid = found.children.last_pid.get(key)
        if (spec := _spec(found, key, entry)) is None:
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
    """Return the sorted names of the reachable nodes that run the horde and accept children."""
    return sorted(one.node for one in find(current().node, horde).able())


def member_status(horde: Name) -> dict[str, Status]:
    """Return "alive", "shutting_down" or "dead" for each node of the horde, by the node's name.

    A node is "dead" if you have listed it in ``set_members``, and it is unreachable or has never
    been up. In Elixir, this is ``Horde.Cluster.members/1``.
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
    """Run the horde's children only on ``nodes``, or with None on every node that runs the horde.

    Call this once, on any node, and the other nodes learn of it. The listed nodes need not be up.
    Children that run elsewhere move to the listed nodes, and hand their state over. Raises
    ``BadArgument`` if ``nodes`` is not a list of node names.
    """
    me = current_for_blocking("horde.dynamic_supervisor.set_members")
    listed = None if nodes is None else quorum_of(nodes)
    if listed is not None and not isinstance(listed, tuple):
        raise BadArgument(f"set_members({shown(nodes)}): expected a list of node names, or None")
    gen_server.call(find(me.node, horde).pid, ("set_members", listed), timeout=None)


def wait_for_quorum(horde: Name, timeout: Seconds | None = CALL_TIMEOUT) -> None:
    """Wait until the horde's ``quorum`` lets children run on this node. Raises ``CallTimeout``."""
    timeout = in_seconds(timeout)
    me = current_for_blocking("horde.dynamic_supervisor.wait_for_quorum")
    gen_server.call(find(me.node, horde).pid, ("wait_for_quorum",), timeout=timeout)


def redistribute(horde: Name) -> None:
    """Move the children of this node that belong on other nodes, for example after a node joins.

    A child can refuse to move by returning False from its method ``may_move``.
    """
    me = current_for_blocking("horde.dynamic_supervisor.redistribute")
    gen_server.call(find(me.node, horde).pid, ("redistribute",), timeout=None)


def stop(horde: Name, reason: Any = "normal", timeout: Seconds | None = None) -> None:
    """Stop this node's part of a horde. The children of this node move to the other nodes."""
    current_for_blocking("horde.dynamic_supervisor.stop")
    gen_server.stop(horde, reason, in_seconds(timeout))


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
