"""``otpy demo``: a leader on three nodes survives ``kill -9`` and a network split."""

import json
import os
import queue
import secrets
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Generator, Iterable
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, TextIO

from otpy._system import clocks
from otpy._system.executables import why_no_python
from otpy._system.signals import KILL_COMMAND, OWN_GROUP, existing, interruptible_get
from otpy._system.terminal import takes_escapes

HOST = "127.0.0.1"
STEP_TIMEOUT = 20.0  # seconds to wait for any one step
SIGNS = {"leader": "●", "standby": "○", "dead": "✕", "waiting": "·"}
COLOURS = {
    "leader": "\x1b[1;32m",
    "standby": "\x1b[36m",
    "dead": "\x1b[1;31m",
    "waiting": "\x1b[2m",
}


class DemoFailed(Exception):
    """The cluster did not do what the demo shows."""


class Unread(Exception):
    """The output of the demo cannot be written, because its reader is gone."""


@dataclass
class Member:
    """An OS process of the demo, and the state that it last reported."""

    name: str
    child: "subprocess.Popen[str]"
    leader: str | None = None
    pid: str | None = None
    nodes: list[str] = field(default_factory=list[str])

    @property
    def alive(self) -> bool:
        return self.child.poll() is None

    @property
    def state(self) -> str:
        if not self.alive:
            return "dead"
        if self.leader is None:
            return "waiting"
        return "leader" if self.leader == self.name else "standby"


class Timeline:
    """Prints one line for each event, with a column for each node."""

    def __init__(self, plain: bool, out: TextIO) -> None:
        self.plain = plain
        self.out = out
        self.start = clocks.monotonic()

    def show(self, members: Iterable[Member], text: str) -> None:
        cells = [self._cell(member.name, member.state) for member in members]
        self.write(f"{clocks.monotonic() - self.start:8.3f} s  {'  '.join(cells)}  {text}")

    def write(self, line: str) -> None:
        try:
            print(line, file=self.out, flush=True)
        except OSError as error:
            raise Unread(str(error)) from None

    def _cell(self, name: str, state: str) -> str:
        short = name.split("@")[0]
        if self.plain:
            return f"{short}:{state:<7}"
        return f"{COLOURS[state]}{short} {SIGNS[state]} {state:<7}\x1b[0m"


class Demo:
    def __init__(self, directory: str, timeline: Timeline) -> None:
        self.directory = directory
        self.timeline = timeline
        self.cookie = secrets.token_hex(32)
        self.events: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self.members: dict[str, Member] = {}

    def show(self, text: str) -> None:
        self.timeline.show(self.members.values(), text)

    def start(self, short: str) -> None:
        if why := why_no_python():
            raise DemoFailed(why)
        name = f"{short}@{HOST}"
        child = subprocess.Popen(
            [sys.executable, "-m", "otpy.tools.demo_node", name, self.directory],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, "OTPY_DEMO_COOKIE": self.cookie},
            **OWN_GROUP,  # so that Ctrl-C reaches only the demo, which then ends its nodes
        )
        self.members[name] = Member(name, child)
        threading.Thread(target=self._read, args=(child,), daemon=True).start()

    def _read(self, child: "subprocess.Popen[str]") -> None:
        assert child.stdout is not None
        for line in child.stdout:
            self.events.put({**json.loads(line), "os_pid": child.pid})
        self.events.put({"event": "gone", "os_pid": child.pid})

    def send_command(self, name: str, command: str) -> None:
        stdin = self.members[name].child.stdin
        assert stdin is not None
        try:
            print(command, file=stdin, flush=True)
        except OSError as error:
            raise DemoFailed(f"{name} has ended and cannot {command}: {error}") from None

    def until(self, condition: Callable[[], bool], what: str) -> float:
        """Take events until ``condition`` is true; return the latest time of these events."""
        limit = clocks.monotonic() + STEP_TIMEOUT
        at = clocks.monotonic()
        while not condition():
            left = limit - clocks.monotonic()
            try:
                event = self.events.get(timeout=max(0.0, left))
            except queue.Empty:
                views = {
                    name: (m.state, m.child.poll(), m.leader, m.nodes)
                    for name, m in self.members.items()
                }
                raise DemoFailed(
                    f"waited {STEP_TIMEOUT} s for: {what}; last seen: {views}"
                ) from None
            at = max(at, self._take(event) or at)  # events of different nodes come in any order
        return at

    def _take(self, event: dict[str, Any]) -> float | None:
        for member in self.members.values():
            if member.child.pid == event["os_pid"]:
                if event["event"] == "view":
                    member.leader, member.pid = event["leader"], event["pid"]
                    member.nodes = event["nodes"]
                elif event["event"] == "gone":
                    member.child.wait()
        at: float | None = event.get("at")
        return at

    def leaders(self, names: list[str]) -> set[str | None]:
        return {self.members[name].pid for name in names}

    def agreed(self, names: list[str]) -> bool:
        """Return whether all these nodes see the same leader, which runs on one of them."""
        found = self.leaders(names)
        return len(found) == 1 and None not in found and self.members[names[0]].leader in names

    def play(self) -> None:
        """Run the steps: start, kill the leader, bring its node back, split, heal."""
        for short in "abc":
            self.start(short)
        everyone = list(self.members)
        self._await_whole("one leader")
        self.show("three nodes, the same child list: one leader, two standbys")
        first = str(self.members[everyone[0]].leader)
        survivors = [name for name in everyone if name != first]
        self._kill(first, survivors)
        self.start(first.split("@")[0])
        self._await_whole("the node is back")
        self.show(f"{first} came back, as a standby")
        self._split_and_heal(everyone)

    def _await_whole(self, what: str) -> float:
        everyone = list(self.members)
        return self.until(lambda: self._meshed(everyone) and self.agreed(everyone), what)

    def _meshed(self, names: list[str]) -> bool:
        return all(len(self.members[name].nodes) == len(names) - 1 for name in names)

    def _kill(self, victim: str, survivors: list[str]) -> None:
        before = clocks.monotonic()
        self.members[victim].child.kill()
        self.show(f"kill -9 {victim}")
        old = self.leaders(survivors)
        done = self.until(
            lambda: self.agreed(survivors) and self.leaders(survivors) != old, "a new leader"
        )
        self.members[victim].child.wait()
        new = self.members[survivors[0]].leader
        took = (done - before) * 1000
        self.show(f"{new} took over; both survivors see it after {took:.1f} ms")

    def _split_and_heal(self, everyone: list[str]) -> None:
        a, b, c = everyone
        for one, other in ((a, c), (b, c), (c, a), (c, b)):
            self.send_command(one, f"cut {other}")
        self.until(lambda: self.agreed([a, b]) and self.agreed([c]), "a leader on either side")
        self.show("the network is split, {a, b | c}: a leader on either side")
        before = clocks.monotonic()
        for one, other in ((a, c), (b, c), (c, a), (c, b)):
            self.send_command(one, f"heal {other}")
        done = self._await_whole("one leader after the heal")
        took = (done - before) * 1000
        leader = self.members[a].leader
        self.show(f"healed: {leader} stays, the other stands by; {took:.1f} ms")

    def stay(self) -> None:
        """Leave the cluster running and show its changes until no node is left."""
        self.show("the cluster stays up; Ctrl-C stops it")
        for name, member in self.members.items():
            self.timeline.write(f"  {KILL_COMMAND} {member.child.pid} ends {name}")
        self.timeline.write(
            f'  start_node("me@{HOST}", cookie="{self.cookie}", directory="{self.directory}") joins'
        )
        before = self._shown()
        while any(member.alive for member in self.members.values()):
            self._take(interruptible_get(self.events))
            now = self._shown()
            if now != before:
                before = now
                leaders = sorted({name for name, (state, _) in now.items() if state == "leader"})
                self.show(f"leader: {', '.join(leaders) or 'none'}")

    def _shown(self) -> dict[str, tuple[str, str | None]]:
        return {name: (member.state, member.leader) for name, member in self.members.items()}

    def close(self) -> None:
        """End all nodes, and kill those that do not end within 10 seconds."""
        for member in self.members.values():
            if member.alive and member.child.stdin is not None:
                with suppress(OSError):  # the node has just ended, with a command unread
                    member.child.stdin.close()
        for member in self.members.values():
            try:
                member.child.wait(timeout=10)
            except subprocess.TimeoutExpired:
                member.child.kill()
                member.child.wait()


@contextmanager
def _ended_by_signals() -> Generator[None]:
    """Let SIGTERM and SIGHUP raise ``SystemExit``, so that the nodes are ended too."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def end(number: int, _frame: object) -> None:
        sys.exit(128 + number)

    before = {number: signal.signal(number, end) for number in existing("SIGTERM", "SIGHUP")}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def run(*, keep: bool = False, plain: bool = False) -> int:
    """The exit code is 1 if a step has failed or the output cannot be written, and otherwise 0."""
    out: TextIO | None = sys.stdout
    if out is None:  # the process was started without a standard output
        sys.stderr.write("otpy demo: standard output is closed\n")
        return 1
    timeline = Timeline(plain or not takes_escapes(out), out)
    with (
        _ended_by_signals(),
        tempfile.TemporaryDirectory(prefix="otpy-demo-", ignore_cleanup_errors=True) as directory,
    ):
        return _play(Demo(directory, timeline), keep)


def _play(demo: Demo, keep: bool) -> int:
    played = False
    try:
        demo.play()
        played = True
        if keep:
            demo.stay()
    except DemoFailed as failed:
        sys.stderr.write(f"otpy demo: {failed}\n")
        return 1
    except Unread as unread:
        sys.stderr.write(f"otpy demo: cannot write: {unread}\n")
        # Python flushes the rest of the buffer again when it exits, which must not fail.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except KeyboardInterrupt:
        return 0 if played else 128 + signal.SIGINT
    finally:
        demo.close()
    return 0
