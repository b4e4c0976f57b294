"""A cluster of real nodes for tests, each an OS process, on loopback or in a network of its own.

The test process is not a node. It talks to the nodes over channels that no partition cuts, so it
can query both sides of a netsplit, and a node that is cut off from all others.
"""

import os
import sys
import tempfile
from collections.abc import Callable, Coroutine, Iterable
from itertools import permutations, product
from pathlib import Path
from types import ModuleType
from typing import Any, Literal, overload

from otpy._cluster.options import PerNode, for_each_node, full_name
from otpy._distribution._listing import is_none
from otpy._distribution.codec import encode
from otpy._distribution.cookie import check_cookie, cookie_for_test
from otpy._runtime.arguments import check_timeout
from otpy._system.forks import register_at_fork
from otpy.erpc import LOST, Outcome, _value_of
from otpy.terms.defaults import NET_TICKTIME
from otpy.terms.errors import BadArgument
from otpy.terms.pid import Pid
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, in_seconds, is_whole
from otpy.testing import _cluster_node as there
from otpy.testing._assertions import probed
from otpy.testing._cluster_process import ClusterFailed as ClusterFailed
from otpy.testing._cluster_process import (
    Expected,
    Program,
    await_noticed,
    await_views,
    named,
    named_module,
    save_coverage_of,
)
from otpy.testing._fork_server import ForkServer
from otpy.testing._namespaces import APART, MAX_NODES, Namespaces, check_possible, host
from otpy.testing._node_options import classes_in, packed

Network = Literal["mesh", "netns"]
LETTERS = "abcdefghijklmnopqrstuvwxyz"
LOOPBACK = "127.0.0.1"
CALL_TIMEOUT = 10.0  # seconds, for one call
SHUTDOWN_TIMEOUT = 5.0  # seconds for the supervisors of a node that stops
CLUSTER_TIMEOUT = 20.0  # seconds until all nodes must have the expected view
SHOWN_LINES = 200  # lines of a node's log that a failed test shows
WIDEST_LINE = 2000  # characters of such a line
# Cookies of clusters that have ended, for the next ones. A new one costs each program that uses it
# 60 ms, because the derivation of its key is slow on purpose.
FREE_COOKIES: list[str] = []
register_at_fork(after_in_child=FREE_COOKIES.clear)  # the parent passes them on


class Cluster:
    """A cluster of ``nodes`` nodes, ``a@127.0.0.1`` and so on, with its own cookie and directory.

    ::

        with Cluster(3) as c:
            c.partition({"a"}, {"b", "c"})
            assert c.call("b", node.list_) == ["c@127.0.0.1"]

    Methods accept a node's full name, or the part before its ``@``. Any thread may use ``call`` and
    ``multicall``, but only one thread may change nodes or the network.

    With ``network="mesh"``, both sides notice a cut at once. With "netns", which needs root and
    iproute2, packets are dropped silently, and the nodes notice after ``net_ticktime`` seconds.
    Every node loads ``modules`` at its start, so list those that define your messages. ``folder``
    keeps the logs, which are otherwise deleted in the end.

    Other options are those of ``start_node`` and apply to every node, such as ``lease_time=1.0``.
    ``per_node={"c": {"hidden": True}}`` gives single nodes options of their own.

    - ``port`` is that of the first node, and with "mesh" the others count up from it.
    - With ``cluster="none"`` each node is a host that reaches no other.
    - ``refused`` names nodes that are cut off from the start, until ``heal``.
    - Each node gets a copy of the strategies in ``discovery``, which must have plain attributes.
    - In a ``state_dir`` each node has its own directory, which survives ``kill`` and ``restart``.

    If a node should join late, call ``c.stop("c")`` first, and ``c.restart("c")`` later.

    Each ``call`` runs in a new process, so a supervision tree or an ETS table that the function
    creates is gone afterwards. Define the function at the top level of a module that the nodes can
    import.

    Raises ``BadArgument``, and ``NotSendable`` for an option that cannot reach the nodes.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        network: Network | None = "mesh",
        net_ticktime: Seconds = NET_TICKTIME,
        modules: Iterable[ModuleType | str] = (),
        folder: str | Path | None = None,
        forks: ForkServer | None = None,
        per_node: PerNode | None = None,
        **options: Any,
    ) -> None:
        if not is_whole(nodes, 1) or nodes > MAX_NODES:
            raise BadArgument(
                f"Cluster({shown(nodes)}): expected a number of nodes from 1 to {MAX_NODES}"
            )
        if network not in ("mesh", "netns", None):
            raise BadArgument(
                f"network={shown(network)}; expected 'mesh' or 'netns'. OS processes cannot share "
                "a network in memory; ClusterSimulation has one"
            )
        self.network = network or "mesh"
        self.net_ticktime = in_seconds(net_ticktime)
        numbers = range(1, nodes + 1)
        names = [f"{_short(n)}@{host(n) if network == 'netns' else LOOPBACK}" for n in numbers]
        self._options = self._options_of(names, options, per_node)
        classes = (kind for own in self._options.values() for kind in classes_in(own))
        needed = dict.fromkeys(kind.__module__ for kind in classes)
        self._modules = [named_module(module) for module in (*modules, *needed)]
        self._directory: str | Path | None = options.get("directory")
        self._makes_cookie = self._holds_cookie = options.get("cookie") is None
        self.cookie: str = _take_cookie() if self._makes_cookie else options["cookie"]
        self._temporary: tempfile.TemporaryDirectory[str] | None = None
        self._folder = None if folder is None else Path(folder)
        self._forks = forks if self.network == "mesh" else None  # else one in a network of its own
        self._forks_are_ours = self._forks is None
        self._namespaces: Namespaces | None = None
        self._programs: dict[str, Program | None] = dict.fromkeys(names)
        self._cuts: set[tuple[str, str]] = {  # (sender, receiver)
            (other, name) for name in names for other in self._options[name].pop("refused")
        }

    def _options_of(
        self, names: list[str], common: dict[str, Any], per_node: PerNode | None
    ) -> dict[str, dict[str, Any]]:
        """Return the options of each node. Most values are checked when the node starts."""
        port = common.get("port")
        found = for_each_node("Cluster", names, common, per_node)
        with_port = {
            full_name(one, names) for one, own in (per_node or {}).items() if "port" in own
        }
        for index, (name, own) in enumerate(found.items()):
            if own.pop("network", None) is not None:
                raise BadArgument("per_node has a network; expected network= for the whole cluster")
            if own.get("cookie") is not None:
                check_cookie(own["cookie"])
            if is_whole(port, 1) and self.network == "mesh" and name not in with_port:
                own["port"] = port + index
            if own.get("state_dir") is not None:
                own["state_dir"] = str(Path(own["state_dir"]) / name)
            own.setdefault("net_ticktime", self.net_ticktime)
            packed(own)  # so that it raises here, and not in a thread of a drill
        return found

    # The cluster as a whole.

    def open(self) -> "Cluster":
        """Start all nodes in parallel, and return when they all see each other.

        Raises ``ClusterFailed``, and ``NoNamespaces`` where "netns" is not possible.
        """
        if self.network == "netns":
            check_possible()
        if self._makes_cookie and not self._holds_cookie:  # opened again
            self.cookie, self._holds_cookie = _take_cookie(), True
        try:
            if self.network == "netns":
                self._forks = ForkServer(APART)
                self._namespaces = Namespaces(self._forks.pid, len(self._programs))
            elif self._forks is None:
                self._forks = ForkServer()
            if self._folder is None:
                self._temporary = tempfile.TemporaryDirectory(prefix="otpy-cluster-")
                self._folder = Path(self._temporary.name)
            self._folder.mkdir(parents=True, exist_ok=True)
            self._start(list(self._programs))
        except BaseException as error:
            error.add_note(self.story())
            self.close()
            raise
        return self

    def close(self) -> None:
        """Kill all nodes that still run. No process of the cluster is left."""
        programs = list(filter(None, self._programs.values()))
        save_coverage_of(programs)
        for program in programs:
            program.kill()
        if self._forks is not None and self._forks_are_ours:
            self._forks.close()
            self._forks = None
        if self._temporary is not None:
            self._temporary.cleanup()
        if self._holds_cookie:
            self._holds_cookie = False
            FREE_COOKIES.append(self.cookie)

    def __enter__(self) -> "Cluster":
        return self.open()

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if error is not None:
            error.add_note(self.story())
        self.close()

    @property
    def folder(self) -> Path:
        """The directory of the cluster's files. Raises ``ClusterFailed`` before ``open``."""
        if self._folder is None:
            raise ClusterFailed("the cluster is not open; use it in a with, or call open()")
        return self._folder

    @property
    def directory(self) -> Path:
        """The directory in which the nodes find each other.

        A node in the test process joins the cluster with ``start_node(directory=..., cookie=...)``.
        """
        return self._own_directory() if self._directory is None else Path(self._directory)

    def _own_directory(self) -> Path:
        return self.folder / "nodes"

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes, including those that have ended."""
        return list(self._programs)

    def name(self, node: str) -> str:
        """Return the full name of a node. Raises ``BadArgument``."""
        return full_name(node, self._programs)

    def pid(self, node: str) -> int:
        """Return the OS process id of a running node. Raises ``BadArgument``."""
        return self._running(node).pid

    # Calls.

    @overload
    def call[T](
        self,
        node: str,
        fn: Callable[..., Coroutine[Any, Any, T]],
        *args: Any,
        timeout: Seconds | None = CALL_TIMEOUT,
        green: bool = False,
    ) -> T: ...
    @overload
    def call[T](
        self,
        node: str,
        fn: Callable[..., T],
        *args: Any,
        timeout: Seconds | None = CALL_TIMEOUT,
        green: bool = False,
    ) -> T: ...
    def call(
        self,
        node: str,
        fn: Callable[..., Any],
        *args: Any,
        timeout: Seconds | None = CALL_TIMEOUT,
        green: bool = False,
    ) -> Any:
        """Return the result of ``fn(*args)``, run as a process on a node: ``peer:call``.

        ``fn`` runs on a thread, as a green process with ``green``, or as a task if it is async.
        Raises what ``erpc.call`` raises.
        """
        timeout = in_seconds(timeout)
        return _value_of(self.multicall([node], fn, *args, timeout=timeout, green=green)[0])

    def multicall(
        self,
        nodes: Iterable[str],
        fn: Callable[..., Any],
        *args: Any,
        timeout: Seconds | None = CALL_TIMEOUT,
        green: bool = False,
    ) -> list[Outcome]:
        """Run ``call`` on several nodes in parallel: ``erpc:multicall``.

        Return one outcome for each node, in the order of ``nodes``: ``("ok", value)``, or "error"
        or "exit" with the reason of a ``RemoteError``. Raises ``NotSendable`` and ``BadArgument``.
        """
        timeout = check_timeout(timeout)
        if isinstance(nodes, str):
            raise BadArgument(f"multicall({shown(nodes)}): expected several nodes' names")
        programs = [self._programs[self.name(node)] for node in nodes]
        question = ("call", *named(fn), green, encode(args, "args"))
        asked = [
            (program, None if program is None else program.ask(*question)) for program in programs
        ]
        return [
            ("error", LOST) if program is None else program.answer(number, timeout)
            for program, number in asked
        ]

    def start(self, node: str, children: Any, **options: Any) -> Pid:
        """Start a supervisor on a node, as ``supervisor.start_link`` does, and return its pid.

        The supervisor lives as long as the node. When the node stops, the supervisor stops its
        children first. Raises ``RemoteError`` if the supervisor does not start.
        """
        (pid,) = self.start_all(children, [node], **options)
        return pid

    def start_all(
        self,
        children: Any,
        nodes: Iterable[str] | None = None,
        timeout: Seconds | None = CALL_TIMEOUT,
        **options: Any,
    ) -> list[Pid]:
        """Run ``start`` on all nodes, or on these, in parallel, and return the pids in order.

        Use it for supervision trees that wait for each other.
        """
        timeout = in_seconds(timeout)
        chosen = self.nodes if nodes is None else nodes
        started = self.multicall(chosen, there.start_tree, children, options, timeout=timeout)
        return [_value_of(outcome) for outcome in started]

    def wait_for[T](self, condition: Callable[[], T], timeout: Seconds = CALL_TIMEOUT) -> T:
        """Return the first true result of ``condition``, as ``eventually`` does.

        Raises ``AssertionError``. Like all methods of a cluster it blocks the thread, even that of
        an event loop.
        """
        return probed(condition, in_seconds(timeout))

    def logs(self, node: str) -> str:
        """Return all that a node has printed and logged (from INFO on), over all its restarts."""
        file = self.folder / f"{self.name(node)}.log"
        return file.read_text(errors="replace") if file.exists() else ""

    def story(self) -> str:
        """Return the end of every node's log, as a failed test shows it."""
        if self._folder is None or not self._folder.exists():
            return ""
        lines: list[str] = []
        for name in self._programs:
            lines.append(f"----- {name} -----")
            lines += [line[:WIDEST_LINE] for line in self.logs(name).splitlines()[-SHOWN_LINES:]]
        return "\n".join(lines)

    # The network.

    def partition(self, *sides: Iterable[str]) -> None:
        """Cut the network between groups of nodes: ``partition({"a"}, {"b", "c"})``.

        A node in none of the groups still sees all nodes. Cuts accumulate until ``heal``. They also
        apply to nodes that are paused or restarted meanwhile. The method returns when no connection
        crosses the cut ("mesh"), or no packet does ("netns"). Raises ``BadArgument``.

        To heal only a part of a split, call ``heal`` and then make the remaining cuts again.
        """
        groups = [[self.name(node) for node in _side(side)] for side in sides]
        everyone = [name for group in groups for name in group]
        if len(groups) < 2 or len(set(everyone)) != len(everyone):
            raise BadArgument(
                f"partition{shown(sides)}: expected two sides or more, and no node twice"
            )
        for senders, receivers in permutations(groups, 2):
            self._cuts.update(product(senders, receivers))
        self._apply()

    def cut(self, one: str, other: str) -> None:
        """Cut one direction only: what ``one`` sends does not reach ``other``.

        The session between them ends, because it needs both directions.
        """
        sender, receiver = self.name(one), self.name(other)
        if sender == receiver:
            raise BadArgument(f"cut({shown(one)}, {shown(other)}): expected two nodes")
        self._cuts.add((sender, receiver))
        self._apply()

    def heal(self, timeout: Seconds = CLUSTER_TIMEOUT) -> None:
        """Undo every cut, and wait until the nodes see each other and know their global names.

        Raises ``ClusterFailed`` when that takes longer than ``timeout`` seconds.
        """
        timeout = in_seconds(timeout)
        self._cuts = set()
        self._apply()
        self.whole(timeout)

    def _apply(self) -> None:
        if self._namespaces is not None:
            for program in self._alive():
                self._cut_off(program)
            return
        for program, number in self._refuse(self._alive()):
            if number is not None:
                _value_of(program.answer(number, CLUSTER_TIMEOUT))
        self._see(present=False, timeout=CLUSTER_TIMEOUT)

    def _refuse(self, programs: list[Program]) -> list[tuple[Program, int | None]]:
        """Send the current cuts to the nodes that lack them; return the questions' numbers."""
        changed = [one for one in programs if one.refused != self._refused(one.name)]
        return [(one, one.refuse(self._refused(one.name))) for one in changed]

    def _refused(self, name: str) -> list[str]:
        return sorted(one for one, other in self._cuts if other == name)

    def _cut_off(self, program: Program) -> None:
        """Apply the current cuts in a node's namespace."""
        assert self._namespaces is not None
        lost = {self._number(other) for one, other in self._cuts if one == program.name}
        self._namespaces.cut(self._number(program.name), program.pid, lost)

    def _number(self, name: str) -> int:
        return list(self._programs).index(name) + 1

    def whole(self, timeout: Seconds = CLUSTER_TIMEOUT) -> None:
        """Wait until all running nodes see each other, except across cuts.

        By then they also know each other's global names. Paused nodes are left out. Raises
        ``ClusterFailed``.
        """
        self._see(present=True, timeout=in_seconds(timeout))

    def _see(self, present: bool, timeout: float) -> None:
        awake = [program for program in self._alive() if not program.paused]
        expected: list[Expected] = []
        for program in awake:
            me = program.name
            cut = [n for n in self._programs if (me, n) in self._cuts or (n, me) in self._cuts]
            others = [one.name for one in awake if one is not program and one.name not in cut]
            near = [name for name in others if self._dials(me, name) or self._dials(name, me)]
            absent = cut if self.network == "mesh" else []
            expected.append(Expected(program, near if present else [], absent))
        await_views(expected, timeout)

    def _dials(self, one: str, other: str) -> bool:
        """Return whether the options of two nodes let ``one`` connect to ``other`` by itself."""
        mine, theirs = self._node_options(one), self._node_options(other)
        if mine.get("hidden") or theirs.get("hidden") or mine["cookie"] != theirs["cookie"]:
            return False
        if mine.get("cluster_name", "") != theirs.get("cluster_name", ""):
            return False
        if mine.get("auto_connect") == "never":
            return False
        if mine.get("discovery") is None:
            return Path(mine["directory"]) == Path(theirs["directory"])
        return bool(mine["discovery"])

    # Single nodes.

    def pause(self, node: str) -> None:
        """Suspend a node's OS process with SIGSTOP. Raises ``BadArgument``."""
        self._running(node).pause()

    def resume(self, node: str) -> None:
        """Resume a paused node. Raises ``BadArgument``."""
        self._running(node).resume(CLUSTER_TIMEOUT)

    def kill(self, node: str) -> None:
        """End a node at once with SIGKILL, and wait up to five seconds for the others to notice."""
        self._running(node).kill()
        self._await_gone(self.name(node))

    def stop(self, node: str, timeout: Seconds = CALL_TIMEOUT) -> None:
        """Stop a node gracefully: first the supervisors of ``start``, then the node itself.

        Like ``kill``, it then waits until the other nodes have noticed. Raises ``ClusterFailed`` if
        the node still runs after ``timeout`` seconds, and ``BadArgument``.
        """
        timeout = in_seconds(timeout)
        self._running(node).stop(timeout)
        self._await_gone(self.name(node))

    def restart(self, *nodes: str) -> None:
        """Start new nodes under the names of these. A node that still runs is stopped first.

        The method returns when the new nodes and the others see each other. Raises
        ``ClusterFailed``.
        """
        names = [self.name(node) for node in nodes]
        for name in names:
            program = self._programs[name]
            if program is not None and not program.ended:
                self.stop(name)
            elif program is not None:
                program.reap()
                self._gone(name)
        self._start(names)

    def _await_gone(self, name: str) -> None:
        awake = [program for program in self._alive() if not program.paused]
        await_noticed(name, [one for one in awake if (name, one.name) not in self._cuts])
        self._gone(name)

    def _gone(self, node: str) -> None:
        if self._namespaces is not None:
            self._namespaces.leave(self._number(self.name(node)))

    def _running(self, node: str) -> Program:
        program = self._programs[self.name(node)]
        if program is None or program.ended:
            code = None if program is None else program.code
            raise BadArgument(f"{self.name(node)} does not run (exit code {code})")
        return program

    def _alive(self) -> list[Program]:
        return [program for program in self._programs.values() if program and not program.ended]

    def _start(self, names: list[str]) -> None:
        assert self._forks is not None
        started: list[Program] = []
        for name in names:
            program = self._programs[name] = Program(self._forks, self._plan(name))
            started.append(program)
        if self._namespaces is not None:
            for program in started:
                program.expect("apart")
                self._namespaces.join(self._number(program.name), program.pid)
                self._cut_off(program)
                program.channel.send("joined")
        for program in started:
            program.expect("runs")
        self.whole()

    def _plan(self, name: str) -> dict[str, Any]:
        options = self._node_options(name)
        return {
            "name": name,
            "cookie": options["cookie"],
            "options": packed(options),
            "refused": self._refused(name) if self._namespaces is None else [],
            "modules": self._modules,
            "unshare": self._namespaces is not None,
            "log": str(self.folder / f"{name}.log"),
            "folder": os.getcwd(),
            "environment": dict(os.environb),
            "path": sys.path,
            "shutdown": SHUTDOWN_TIMEOUT,
        }

    def _given_options(self, name: str) -> dict[str, Any]:
        return self._options[name]

    def _node_options(self, name: str) -> dict[str, Any]:
        options = dict(self._given_options(name))
        for option, of_cluster in (("cookie", self.cookie), ("directory", self.directory)):
            if options.get(option) is None:
                options[option] = of_cluster
        if is_none(options.get("cluster")):
            options["directory"] = self.folder / f"{name}.nodes"
        return options


def _take_cookie() -> str:
    try:
        return FREE_COOKIES.pop()
    except IndexError:
        return cookie_for_test()


def _short(number: int) -> str:
    """Return the short name of a node: a, b ... z, a1, b1 ..."""
    turn, letter = divmod(number - 1, len(LETTERS))
    return LETTERS[letter] + (str(turn) if turn else "")


def _side(side: Iterable[str]) -> list[str]:
    if isinstance(side, str):
        raise BadArgument(f"{shown(side)}: expected a side, such as {{{shown(side)}}}")
    return sorted(side)
