"""The hosts of a drill: a ``Cluster`` with a process manager on each host, and a load balancer.

A host keeps its letter, its disk and its log, while its node may get a new name at each start.
``Cluster`` knows each host by the first name of its node, here called its slot.

Each process manager is a thread. Two locks guard the hosts, and are taken in this order:

| lock         | guards                                                       |
|--------------|--------------------------------------------------------------|
| ``_control`` | forks, signals, cuts, and the release of a process's handles |
| ``_changed`` | the fields of every ``Host``                                 |
"""

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any

from otpy._distribution._listing import CLUSTER_VARIABLE, NAME_VARIABLE, cluster_options, is_none
from otpy._distribution.codec import encode
from otpy._system.networks import HAS_MANY_LOOPBACKS
from otpy.erpc import Outcome
from otpy.terms.errors import BadArgument
from otpy.terms.texts import shown
from otpy.testing import _drill_node
from otpy.testing import _records as records
from otpy.testing._cluster import CLUSTER_TIMEOUT, Cluster
from otpy.testing._cluster_process import ClusterFailed, Program, named, save_coverage_of

Target = Callable[..., Any] | str
Named = tuple[str, str | None, str]  # a module, its file, and ``module:name``
RESTART_PAUSE = 0.2  # seconds before a process manager starts a process again
STOP_TIMEOUT = 8.0  # seconds for a graceful stop, as under ``otpy run``
KILL_MARGIN = 12.0  # further seconds before a node that stops is killed; the machine may be busy
OTPY_TIMEOUT = 120.0  # seconds after which a command counts as hung
LS_TIMEOUT = 2.0  # seconds that ``otpy ls`` waits for a node


@dataclass(slots=True)
class Host:
    letter: str
    slot: str
    node: str
    release: int = 1
    disks: int = 1  # the number of disks that the host has had
    wanted: bool = False  # whether the process manager keeps a node running
    program: Program | None = None
    up: bool = False  # whether the node runs and answers questions
    serving: bool = False  # whether its tree is up, so that it gets requests
    in_flight: int = 0  # questions without an answer


class Hosts(Cluster):
    """The hosts of a drill. ``environment`` returns the variables of a host, at each start."""

    def __init__(
        self,
        tree: Target,
        nodes: int,
        releases: Sequence[Path],
        environment: Callable[[Host], dict[str, str]],
        new_names: bool,
        min_nodes: int,
        **options: Any,
    ) -> None:
        self.releases = releases
        self._tree = self.named(tree)
        super().__init__(nodes, **options)
        self.all = [Host(slot.partition("@")[0], slot, slot) for slot in self._programs]
        self.exits: list[str] = []  # the exits of the OS processes that ended unasked
        self._environment = environment
        self._new_names, self._min_nodes = new_names, min_nodes
        self._starts = 0
        self._closed = False
        self._control = threading.RLock()
        self._changed = threading.Condition()
        self._managers: list[threading.Thread] = []

    def host(self, name: str) -> Host:
        for host in self.all:
            if name in (host.letter, host.node):
                return host
        letters = ", ".join(host.letter for host in self.all)
        raise BadArgument(f"host={shown(name)}; expected one of {letters}")

    def named(self, target: Target) -> Named:
        """Return the name by which each node finds its own release of ``target``."""
        if isinstance(target, str):
            module, _, name = target.partition(":")
            if not module or not name:
                raise BadArgument(f"{shown(target)}: expected MODULE:NAME, as in worker:children")
            return module, None, target
        module, file, text = named(target)
        if file is not None and any(map(Path(file).resolve().is_relative_to, self.releases)):
            file = None
        return module, file, text

    def _own_directory(self) -> Path:
        """Return the directory that ``otpy ls`` reads if ``folder`` is that of temporary files."""
        return self.folder / f"otpy-nodes-{os.getuid()}"

    @property
    def records(self) -> Path:
        return self.folder / "records"

    def disk(self, host: Host) -> Path:
        return self.folder / f"{host.letter}.disk{host.disks}"

    # Starts and ends.

    def _start(self, names: list[str]) -> None:
        """Start the process managers. They start no node yet."""
        for host in self.all:
            manage = partial(self._manage, host)
            manager = threading.Thread(target=manage, name="otpy-drill-host", daemon=True)
            manager.start()
            self._managers.append(manager)

    def close(self) -> None:
        with self._changed:
            self._closed = True
        self.bring_down(self.all, kill=True)
        for manager in self._managers:
            manager.join()
        super().close()

    def save_coverage(self) -> None:
        with self._control:
            save_coverage_of([host.program for host in self.all if host.program is not None])

    def bring_up(self, hosts: Iterable[Host]) -> None:
        """Have the process managers start the nodes of these hosts, and keep them running."""
        with self._changed:
            for host in hosts:
                host.wanted = True
            self._changed.notify_all()

    def await_serving(self, hosts: Sequence[Host], timeout: float) -> list[Host]:
        """Wait until these hosts take requests; return those that do not after ``timeout``."""
        with self._changed:
            self._changed.wait_for(lambda: all(host.serving for host in hosts), timeout)
            return [host for host in hosts if not host.serving]

    def bring_down(self, hosts: Sequence[Host], kill: bool) -> None:
        """End the nodes of these hosts at once, and return when they have ended.

        Unless ``kill``, the hosts first finish their requests, and the nodes stop gracefully.
        """
        with self._changed:
            for host in hosts:
                host.wanted = host.serving = False
            self._changed.notify_all()
            if not kill:
                self._changed.wait_for(lambda: not any(host.in_flight for host in hosts))
        with self._control:
            for host in hosts:
                if host.program is not None and (kill or not host.up):
                    host.program.begin_kill()
                elif host.program is not None:
                    host.program.ask("stop")
        with self._changed:
            limit = STOP_TIMEOUT + KILL_MARGIN
            self._changed.wait_for(lambda: all(host.program is None for host in hosts), limit)
            late = [host for host in hosts if host.program is not None]
            self.exits += [f"{host.node} did not stop within {limit:.0f} s" for host in late]
        if late and not kill:
            self.bring_down(late, kill=True)

    def _manage(self, host: Host) -> None:
        """Keep a node running while it is wanted. This is the body of a thread."""
        while True:
            with self._changed:
                self._changed.wait_for(lambda: host.wanted or self._closed)
                if self._closed:
                    return
            program = self._fork(host)
            if program is None:
                continue
            why = self._run(host, program)
            with self._changed:
                host.up = host.serving = False
                self._changed.wait_for(lambda: not host.in_flight)
            with self._control:
                program.kill()
                self._gone(host.slot)
                with self._changed:
                    host.program = None
                    self._changed.notify_all()
                    unasked = host.wanted
                    if unasked or (program.code != -signal.SIGKILL and program.code and not why):
                        self.exits.append(f"{host.node} {why or f'exited with {program.code}'}")
            if unasked:
                with self._changed:
                    self._changed.wait_for(lambda: not host.wanted, RESTART_PAUSE)

    def _fork(self, host: Host) -> Program | None:
        """Fork the next OS process of a host, unless none is wanted any more."""
        with self._control:
            if not host.wanted:
                return None
            assert self._forks is not None
            self._starts += 1
            if self._new_names:
                host.node = self._new_name(host)
                self._apply()  # the cuts are between hosts, so they hold for the new name
            program = Program(self._forks, self._plan(host.slot))
            program.name = host.slot
            with self._changed:
                self._programs[host.slot] = host.program = program
            return program

    def _new_name(self, host: Host) -> str:
        """Return a name that no node has had. On Linux's loopback it has a new address, too."""
        high, low = divmod(self._starts, 250)
        address = host.slot.partition("@")[2]
        if self.network == "mesh" and HAS_MANY_LOOPBACKS:
            address = f"127.1.{high % 250}.{low + 1}"
        return f"{host.letter}-{self._starts}@{address}"

    def _run(self, host: Host, program: Program) -> str | None:
        """Start the node and its tree, and wait for its end. Return why it did not start."""
        try:
            if self._namespaces is not None:
                program.expect("apart")
                with self._control:
                    self._namespaces.join(self._number(host.slot), program.pid)
                    self._cut_off(program)
                program.channel.send("joined")
            program.expect("runs")
        except (ClusterFailed, OSError) as error:
            return str(error)
        with self._control:
            host.up = True
            self._apply()  # the cuts may have changed during the start
        module, file, text = self._tree
        arguments = encode((module, file, text.partition(":")[2], self._min_nodes))
        asked = program.ask("call", *named(_drill_node.start), False, arguments)
        how, reason = program.answer(asked, None)
        if how != "ok" and host.wanted:
            program.ask("stop")
            program.await_end(STOP_TIMEOUT)
            return f"did not start: {reason}"
        with self._changed:
            host.serving = host.wanted
            self._changed.notify_all()
        program.await_end(None)
        return None

    def _plan(self, name: str) -> dict[str, Any]:
        host = self.all[self._number(name) - 1]
        self.disk(host).mkdir(exist_ok=True)
        plan = super()._plan(name)
        variables = self._environment(host)
        variables[records.VARIABLE] = json.dumps([str(self.records), host.letter, host.node])
        plan["environment"] |= {os.fsencode(k): os.fsencode(v) for k, v in variables.items()}
        if self.releases:
            others = [place for place in sys.path if Path(place).resolve() not in self.releases]
            plan["path"] = [str(self.releases[host.release - 1]), *others]
        # As under ``otpy run``, no other node can send a class before its module is imported.
        plan["modules"] = [*plan["modules"], self._tree[:2]]
        return plan | {"name": host.node, "shutdown": STOP_TIMEOUT}

    def _given_options(self, name: str) -> dict[str, Any]:
        given = super()._given_options(name)
        return given | cluster_options(given, self._environment(self.all[self._number(name) - 1]))

    def _node_options(self, name: str) -> dict[str, Any]:
        options, disks = super()._node_options(name), self.all[self._number(name) - 1].disks
        if options.get("state_dir") is not None and disks > 1:
            options["state_dir"] += f".{disks}"
        return options

    # Faults.

    def freeze(self, host: Host, frozen: bool) -> None:
        with self._control:
            if host.program is not None and frozen:
                host.program.pause()
            elif host.program is not None and host.program.paused:
                host.program.resume(CLUSTER_TIMEOUT)

    def isolate(self, hosts: Sequence[Host]) -> None:
        """Cut these hosts off from the others, in place of all earlier cuts."""
        inside = [host.slot for host in hosts]
        outside = [host.slot for host in self.all if host not in hosts]
        with self._control:
            self._cuts = {*product(inside, outside), *product(outside, inside)}
            self._apply()

    def _apply(self) -> None:
        """Apply the cuts to the nodes that are up. Any of them may end meanwhile."""
        programs = [host.program for host in self.all if host.program is not None and host.up]
        if self._namespaces is not None:
            for program in programs:
                try:
                    self._cut_off(program)
                except OSError:
                    if not program.ended:
                        raise
            return
        for program, asked in self._refuse(programs):
            program.answer(asked, CLUSTER_TIMEOUT)

    def _refused(self, name: str) -> list[str]:
        nodes = {host.slot: host.node for host in self.all}
        return [nodes.get(one, one) for one in super()._refused(name)]

    # Requests.

    def ask(
        self,
        hosts: Sequence[Host],
        function: Named,
        args: Sequence[Any],
        timeout: float,
        what: str = "call",
    ) -> tuple[Host, Outcome] | None:
        """Call a function on the first of these hosts that takes requests; None if none does."""
        question = (what, *function, False, encode(tuple(args), "args"))
        with self._changed:
            host = next((host for host in hosts if host.serving), None)
            if host is None or host.program is None:
                return None
            program = host.program
            host.in_flight += 1
        try:
            return host, program.answer(program.ask(*question), timeout)
        finally:
            with self._changed:
                host.in_flight -= 1
                if not host.serving:
                    self._changed.notify_all()

    def otpy(self, *arguments: str, on: Host | None = None) -> "subprocess.CompletedProcess[str]":
        """Run the command ``otpy`` on a host, so that it finds these nodes and no others."""
        command = [sys.executable, "-m", "otpy", *arguments]
        host = on or next((one for one in self.all if one.up), self.all[0])
        if self._namespaces is not None and host.up and (program := host.program) is not None:
            enter = ["nsenter", "--target", str(program.pid), "--net"]
            command = [*enter, *command, "--node", host.node]
        variables = {key: value for key, value in os.environ.items() if not key.startswith("OTPY_")}
        variables |= dict.fromkeys(("XDG_RUNTIME_DIR", "TMPDIR"), str(self.folder))
        variables["OTPY_COOKIE"] = self.cookie
        if self._directory is not None:
            variables["OTPY_DIRECTORY"] = str(self._directory)
        if (options := self._node_options(host.slot)).get("cluster") is not None:
            variables[CLUSTER_VARIABLE] = str(options["cluster"])
            variables[NAME_VARIABLE] = options["cluster_name"]
            variables["OTPY_DIRECTORY"] = str(options["directory"])
            variables["OTPY_HOST"] = host.slot.partition("@")[2]
        return subprocess.run(
            command, env=variables, capture_output=True, text=True, timeout=OTPY_TIMEOUT
        )

    def problems(self) -> list[str]:
        """Run ``otpy ls``; return the problems that it shows, or its complaint."""
        running = [host for host in self.all if host.up]
        apart = [one for one in running if is_none(self._given_options(one.slot).get("cluster"))]
        if not apart:
            return self._problems_on(None)
        return [problem for host in apart for problem in self._problems_on(host)]

    def _problems_on(self, host: Host | None) -> list[str]:
        done = self.otpy("ls", "--json", "--timeout", str(LS_TIMEOUT), on=host)
        listed: dict[str, Any] = json.loads(done.stdout or "{}")
        if "warnings" not in listed:  # it has found no node
            return [done.stderr.strip()]
        return [
            " ".join(filter(None, (one["node"], one.get("name"), one["text"])))
            for one in listed["warnings"]
        ]
