"""Drills: rehearse a deploy or an outage on a real application while its clients keep sending."""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from otpy._distribution._listing import CLUSTER_VARIABLE, cluster_options
from otpy._runtime.arguments import check_seconds
from otpy._system import clocks
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.terms.values import Seconds, all_in_seconds, in_seconds, is_whole
from otpy.testing._cluster import CALL_TIMEOUT
from otpy.testing._hosts import Host, Hosts, Target
from otpy.testing._proxy import Address, Proxy
from otpy.testing._records import Record
from otpy.testing._witness import WAIT_TIMEOUT, Clients, Witness, Work
from otpy.testing.tally import DrillFailed, Notice

# The length of a fault: seconds, or a function that runs during the fault and ends it by returning.
During = Seconds | Callable[[], object]
Which = str | Iterable[str] | None  # one host, several, or all
STALL = 10.0  # seconds without a success, which the log or ``otpy ls`` must explain


class DrillStore(ABC):
    """The database of a drill's application. Subclass it for your server."""

    @abstractmethod
    def address(self) -> Address:
        """Return the host and port of the server that takes writes now."""

    @abstractmethod
    def stop(self) -> None:
        """Stop or kill the server."""

    @abstractmethod
    def start(self) -> None:
        """Start the server with its data, and return when it takes connections."""

    def fail_over(self) -> None:
        """Make another server the one that takes writes. Only ``fail_over_store`` needs this."""
        raise NotImplementedError(f"{type(self).__name__} does not define fail_over")


class Drill:
    """Runs your application on the hosts "a", "b" and so on, to rehearse deploys and outages.

    Each host is imitated by an OS process on your machine. In pytest, use the fixture ``drill``.

    - ``tree`` is your application: "module:name" as for ``otpy run``, a ``Supervisor`` class, or a
      function that returns such a class or a list of children. If the top supervisor ends, so does
      its node, and the drill starts the node again as your platform would.
    - ``releases`` are directories with different versions of the same modules. All hosts begin with
      the first.
    - ``env`` has environment variables for the nodes, whose values may use the placeholders below.
    - ``store`` is your database, as a ``DrillStore``.
    - With ``new_names=True``, a node gets a new name at each start, and on Linux a new address.
    - ``min_nodes`` is the same as in ``otpy run``.
    - If your application makes no progress for more than ``stall`` seconds, its log or ``otpy ls``
      must say why, or ``Tally.check`` fails.
    - The other options are those of ``Cluster``. If your application uses the fencing tokens of a
      quorum, pass ``state_dir=tmp_path``, because the nodes need a folder for them.

    | placeholder | stands for |
    |---|---|
    | ``{disk}`` | a directory that belongs to the host |
    | ``{shared}`` | a directory that all hosts share |
    | ``{host}`` | the host's letter |
    | ``{release}`` | the number of the release that the host runs |
    | ``{store}`` | the ``HOST:PORT`` of a proxy through which the host reaches ``store`` |

    For example, with ``env={"OTPY_CLUSTER": "postgresql://app@{store}/shop"}``, the nodes meet
    through the database, as in production.

    The methods take hosts by their letters. Their argument ``during`` says how long a fault lasts:
    either a number of seconds, or a function that runs in the meantime. A method that starts nodes
    returns once their children have started, and raises ``DrillFailed`` after ``timeout`` seconds.

    Wherever a drill takes a function, you can also pass "module:function". Use plain values as
    arguments and results, because the test and the node may have different releases of a class.

    Each client sends to its own host, and moves only while that host is down or stopping, as behind
    a load balancer. So the clients of a frozen or cut-off host get errors.

    Raises ``BadArgument``.
    """

    def __init__(
        self,
        tree: Target,
        nodes: int = 3,
        *,
        releases: Sequence[str | Path] = (),
        env: Mapping[str, str] | None = None,
        store: DrillStore | None = None,
        new_names: bool = False,
        min_nodes: int = 1,
        stall: Seconds = STALL,
        timeout: Seconds = WAIT_TIMEOUT,
        **options: Any,
    ) -> None:
        stall = check_seconds("stall", stall)
        timeout, options = check_seconds("timeout", timeout), all_in_seconds(options)
        if isinstance(releases, (str, Path)) or not all(Path(one).is_dir() for one in releases):
            raise BadArgument(f"releases={shown(releases)}; expected a list of directories")
        self._env = {name: str(value) for name, value in (env or {}).items()}
        # Pass ``cluster`` through the environment, so that {store} is expanded in it too.
        if isinstance(options.get("cluster"), str):
            self._env[CLUSTER_VARIABLE] = options.pop("cluster")
        # Validate the setting now, so that the error is raised here and not in a process manager.
        cluster_options({"cluster": options.get("cluster")}, self._env)
        if store is None and any("{store}" in value for value in self._env.values()):
            raise BadArgument("env has {store}, but there is no store=")
        if store is not None and options.get("network") == "netns":
            raise BadArgument("a store cannot be reached from network='netns'; leave one out")
        self._store, self._stall, self.timeout = store, stall, timeout
        folders = [Path(one).resolve() for one in releases]
        self._hosts = Hosts(
            tree, nodes, folders, self._environment, new_names, min_nodes, **options
        )
        self._proxies: dict[str, Proxy] = {}
        self._deploys: list[list[tuple[Host, int]]] = []  # the hosts of each, with what they had
        self._opened: Witness | None = None

    def _environment(self, host: Host) -> dict[str, str]:
        values = {
            "disk": self._hosts.disk(host),
            "shared": self.shared,
            "host": host.letter,
            "release": host.release,
            "store": f"127.0.0.1:{self._proxies[host.letter].port}" if self._proxies else "",
        }
        found = dict(self._env)
        for word, value in values.items():
            found = {name: text.replace(f"{{{word}}}", str(value)) for name, text in found.items()}
        return found

    # The drill as a whole.

    def open(self) -> "Drill":
        """Start all nodes at once, and return when their trees are up. Raises ``DrillFailed``."""
        if self._opened is not None:
            raise BadArgument("a drill can be opened once; make a new one")
        self._hosts.open()
        try:
            self._opened = Witness(self._hosts, self._stall)
            self.shared.mkdir(exist_ok=True)
            if self._store is not None:
                self._proxies = {host: Proxy(self._store.address) for host in self.hosts}
            self.start()
        except BaseException as error:
            error.add_note(self.story())
            self.close()
            raise
        return self

    def close(self) -> None:
        """Kill all nodes and stop the clients. The store is left as it is."""
        self._hosts.save_coverage()
        self._hosts.bring_down(self._hosts.all, kill=True)  # so that no client waits for them
        if self._opened is not None:
            self._opened.close()
        self._hosts.close()
        while self._proxies:
            self._proxies.popitem()[1].close()

    def __enter__(self) -> "Drill":
        return self.open()

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if error is not None:
            error.add_note(self.story())
        self.close()

    @property
    def _witness(self) -> Witness:
        if self._opened is None:
            raise DrillFailed("the drill is not open; use it in a with, or call open()")
        return self._opened

    def _chosen(self, hosts: Which) -> list[Host]:
        names = self.hosts if hosts is None else [hosts] if isinstance(hosts, str) else hosts
        return [self._hosts.host(name) for name in names]

    # Looking at the application.

    @property
    def hosts(self) -> list[str]:
        """The letters of all hosts."""
        return [host.letter for host in self._hosts.all]

    @property
    def shared(self) -> Path:
        """The directory that ``{shared}`` stands for."""
        return self._hosts.folder / "shared"

    @property
    def exits(self) -> list[str]:
        """A line for each node that ended by itself, did not start, or did not stop in time."""
        return list(self._hosts.exits)

    def disk(self, host: str) -> Path:
        """Return the directory that ``{disk}`` stands for on a host."""
        return self._hosts.disk(self._hosts.host(host))

    def node(self, host: str) -> str:
        """Return the name of the latest node of a host."""
        return self._hosts.host(host).node

    def host(self, node: str) -> str:
        """Return the letter of the host whose latest node has this name."""
        return self._hosts.host(node).letter

    def pid(self, host: str) -> int | None:
        """Return the id of the OS process of a host, or None while it has none."""
        program = self._hosts.host(host).program
        return None if program is None else program.pid

    def call(self, host: str, fn: Target, *args: Any, timeout: Seconds = CALL_TIMEOUT) -> Any:
        """Return the result of ``fn(*args)`` on a host, as ``Cluster.call`` does.

        The node runs the function of its own release.
        """
        return self._witness.call(self._chosen(host), fn, args, in_seconds(timeout))

    def records(self, kind: str) -> list[Record]:
        """Return what the nodes have recorded of a kind so far."""
        return self._witness.records.of(kind)

    def otpy(self, *arguments: str) -> "CompletedProcess[str]":
        """Run a command that looks at the nodes, such as ``otpy("tree")``; return its result."""
        return self._hosts.otpy(*arguments)

    def problems(self) -> list[str]:
        """Run ``otpy ls``, and return the problems that it shows."""
        return self._witness.problems()

    def notices(self) -> list[Notice]:
        """Return the warnings and errors of all logs, and all that ``otpy ls`` has shown."""
        return self._witness.notices()

    def logs(self, host: str) -> str:
        """Return all that the nodes of a host have printed and logged."""
        return self._hosts.logs(self._hosts.host(host).slot)

    def story(self) -> str:
        """Return the end of every host's log, as a failed test shows it."""
        return self._hosts.story()

    # Traffic.

    def clients(
        self,
        request: Target,
        count: int = 6,
        *,
        interval: Seconds = 0.02,
        timeout: Seconds = CALL_TIMEOUT,
        refusals: Iterable[type[BaseException]] = (),
    ) -> Clients:
        """Start clients that call ``request(number)`` on the nodes; return when each is answered.

        Each request has a new number. A client waits ``interval`` seconds between two requests, and
        ``timeout`` seconds for an answer. ``refusals`` are the exceptions which promise that the
        request was not done. Raises ``DrillFailed``.
        """
        interval = check_seconds("interval", interval)
        timeout = check_seconds("timeout", timeout)
        if not is_whole(count, 1):
            raise BadArgument(f"count={shown(count)}; expected an int of at least 1")
        function = self._hosts.named(request)
        clients = Clients(self._witness, function, count, interval, timeout, refusals)
        self._witness.traffic.append(clients)
        clients.settle(self.timeout)
        clients.began = clocks.monotonic()
        return clients

    def watch(self, kind: str) -> Work:
        """Watch the work that the nodes record under ``kind``; its pauses count from now on."""
        work = Work(self._witness, kind)
        self._witness.traffic.append(work)
        return work

    def settle(self) -> None:
        """Wait until every client is answered again, and all watched work goes on.

        Raises ``DrillFailed``, with what ``otpy ls`` shows.
        """
        self._await([host for host in self._hosts.all if host.wanted])
        for traffic in self._witness.traffic:
            if traffic.stopped is None:
                traffic.settle(self.timeout)

    def _await(self, hosts: list[Host]) -> None:
        if late := self._hosts.await_serving(hosts, self.timeout):
            letters = ", ".join(host.letter for host in late)
            raise self._witness.failure(f"no tree is up on {letters} after {self.timeout} s")

    # Operations on nodes.

    def start(self, hosts: Which = None, *, wait: bool = True) -> None:
        """Start the nodes of stopped hosts, all at once. Without ``wait`` they need not come up."""
        chosen = self._chosen(hosts)
        self._hosts.bring_up(chosen)
        if wait:
            self._await(chosen)

    def stop(self, hosts: Which = None) -> None:
        """Stop nodes gracefully, all at once, and leave them down until ``start``.

        As behind a load balancer, their clients move to other hosts, and requests that are under
        way end first.
        """
        self._hosts.bring_down(self._chosen(hosts), kill=False)

    def restart(self, hosts: Which = None, during: During = 0.0) -> None:
        """Stop nodes as ``stop`` does, and start them again after ``during``."""
        self._outage(self._chosen(hosts), during, kill=False)

    def kill(self, hosts: Which = None, during: During = 0.0) -> None:
        """End nodes with ``kill -9``, all at once, and start them again after ``during``."""
        self._outage(self._chosen(hosts), during, kill=True)

    def replace(self, host: str, during: During = 0.0) -> None:
        """Kill a node, and start it again after ``during`` with an empty disk."""
        chosen = self._hosts.host(host)

        def without_disk() -> None:
            chosen.disks += 1
            _pass(during)

        self._outage([chosen], without_disk, kill=True)

    def _outage(self, hosts: list[Host], during: During, kill: bool) -> None:
        self._hosts.bring_down(hosts, kill)
        _lasting(during, lambda: self._hosts.bring_up(hosts))
        self._await(hosts)

    def deploy(self, release: int, hosts: Which = None, between: During = 0.0) -> None:
        """Restart one host after the other with a release; 1 is the first of ``releases``.

        The next host stops as soon as the tree of the last one is up and ``between`` has passed.
        Name one host for a canary. Without ``releases`` only the number in ``{release}`` changes.
        """
        known = len(self._hosts.releases)
        if not is_whole(release, 1) or 0 < known < release:
            raise BadArgument(f"release={shown(release)}; expected 1 to {known or 'any number'}")
        steps = [(host, release) for host in self._chosen(hosts)]
        self._deploys.append([])
        self._roll(steps, between, self._deploys[-1])

    def roll_back(self, between: During = 0.0) -> None:
        """Undo the latest ``deploy``, also one that has failed, beginning with its last host."""
        if not self._deploys:
            raise BadArgument("roll_back: there is no deploy to undo")
        self._roll(self._deploys.pop()[::-1], between, [])

    def _roll(
        self, steps: list[tuple[Host, int]], between: During, before: list[tuple[Host, int]]
    ) -> None:
        """Give each host its release, and note in ``before`` which one it had."""
        for number, (host, release) in enumerate(steps):
            if number:
                _pass(between)
            self._hosts.bring_down([host], kill=False)
            before.append((host, host.release))
            host.release = release
            self.start(host.letter)

    def freeze(self, host: str, during: During) -> None:
        """Suspend a node with SIGSTOP for ``during``. Its clients and connections stay with it."""
        chosen = self._hosts.host(host)
        self._hosts.freeze(chosen, True)
        _lasting(during, lambda: self._hosts.freeze(chosen, False))

    def split(self, sides: Which, during: During) -> None:
        """Cut a host off from the others for ``during``. Its clients stay with it.

        With several hosts the split moves: each is cut off in turn, in the moment in which the last
        one returns. An item may itself be a list of hosts that are cut off together.
        """
        turns = self.hosts if sides is None else [sides] if isinstance(sides, str) else sides
        groups = [self._chosen(side) for side in turns]
        try:
            for group in groups:
                self._hosts.isolate(group)
                _pass(during)
        finally:
            self._hosts.isolate([])

    # Operations on the store.

    def restart_store(self, during: During = 0.0) -> None:
        """Stop the store, and start it again after ``during``."""
        store = self._the_store()
        store.stop()
        _lasting(during, store.start)

    def fail_over_store(self) -> None:
        """Have the store fail over. New connections through ``{store}`` reach the new server."""
        self._the_store().fail_over()

    def slow_store(self, delay: Seconds, during: During, hosts: Which = None) -> None:
        """Delay the data between hosts and the store by ``delay`` seconds in each direction."""
        delay = in_seconds(delay)
        self._impair(lambda proxy: proxy.slow(delay), during, hosts)

    def silence_store(self, during: During, hosts: Which = None) -> None:
        """Hold back all data between hosts and the store, without an error on either side."""
        self._impair(Proxy.silence, during, hosts)

    def _impair(self, fault: Callable[[Proxy], None], during: During, hosts: Which) -> None:
        self._the_store()
        proxies = [self._proxies[host.letter] for host in self._chosen(hosts)]
        try:
            for proxy in proxies:
                fault(proxy)
            _pass(during)
        finally:
            for proxy in proxies:
                proxy.heal()

    def _the_store(self) -> DrillStore:
        if self._store is None:
            raise BadArgument("this drill has no store; expected Drill(..., store=...)")
        return self._store


def _pass(during: During) -> None:
    if callable(during):
        during()
    else:
        time.sleep(check_seconds("during", during))


def _lasting(during: During, undo: Callable[[], None]) -> None:
    """Let a fault last, and undo it even if ``during`` raises."""
    try:
        _pass(during)
    finally:
        undo()
