"""The guardian: the first process of ``otpy run``, which starts the program and watches it.

A program cannot answer a signal while C code holds the interpreter's lock. The guardian runs no
user code, so it always can:

- It ends the program at a second signal other than SIGTERM, at SIGQUIT, and when a stop is late.
- With ``--nodes N`` it runs N programs, and starts one that dies again.
- It passes on what the programs report to systemd, which listens to the first process only.
- When systemd's watchdog fires, it names the code that hangs; see ``_hangs.py``.
- As the process with id 1 it collects the orphaned processes of the container.

Ctrl-C and systemd send a signal to the guardian and to each program, ``kill`` to one of them only.
So each program reports its signals, through a socket to which Python's C code writes even while the
interpreter is locked. The process with the most signals says how often a stop was asked for.
That socket holds only a few hundred signals, so the program's other reports have one of their own.
SIGHUP stops a program that neither ignores nor handles it. It never counts as a second signal,
because a closing terminal sends several.

A signal of ``otpy lead --forward`` has none of these effects; see ``_relay.py``.
"""

import os
import select
import signal
import socket
import sys
from contextlib import suppress
from types import FrameType
from typing import Any

from otpy._system import clocks
from otpy._system.journal import ERROR, INFO, is_journal, print_to_stderr
from otpy._system.signal_states import is_suspended
from otpy._system.terminal import discard_failing_output
from otpy.tools.run._hangs import Countdown, Hang, StackReader
from otpy.tools.run.pipe import (
    END_GRACE,
    ENDED,
    LATE,
    MISUSED,
    NOT_STARTED,
    ORPHANED,
    ORPHANED_EXIT_TIME,
    STOPS,
    Pipe,
    StopRequests,
    ignore,
)
from otpy.tools.run.stacks import places
from otpy.tools.run.systemd import Notifier

# The kernel raises these for a fault of the process itself. A handler would return to the fault.
FAULTS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGILL)
FORWARDED = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP, signal.SIGCHLD, *FAULTS}
# A shell stops and continues all processes of a job by these. The first process of a container has
# no shell.
JOB_CONTROL = (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU, signal.SIGCONT)
RESTART_PAUSE = 1.0  # seconds until a node that died is started again
RECOVERY_TIME = 5.0  # seconds; a node whose tree was up for less has not recovered
MAX_RESTARTS = 3  # restarts of a node that does not recover
MAX_REPORT_BYTES = 1 << 16  # bytes of one report
MAX_READS = 1000  # reads of one socket in a row, so that a flood cannot hold up the guardian


class Member:
    """A program: a node of ``--nodes``, or the only one."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.due: float | None = 0.0  # when to start it; None if it runs or has ended permanently
        self.restarts = 0  # since it last recovered
        self.code = 0
        self.status = ""  # for systemd
        self.pid = 0  # 0 if it does not run

    def begin(self, pid: int, channel: socket.socket, signals: socket.socket, stacks: int) -> None:
        """Note a new process, with sockets for its reports and signals, and a pipe for stacks."""
        self.pid, self.channel, self.signals = pid, channel, signals
        channel.setblocking(False)
        signals.setblocking(False)
        self.stacks = StackReader(pid, stacks)
        self.hang = Hang(pid, self.stacks)
        self.due = None
        self.heard = StopRequests()  # signals that reached it, by its own account
        self.stops_on_hangup = False
        self.passed = 0  # signals that the guardian sent to it
        self.budget: float | None = None  # seconds for its stop; None until it handles signals
        self.deadline = float("inf")  # the deadline of its stop
        self.up: float | None = None  # since when its tree is up
        self.reported_code: int | None = None  # its exit code, by its own account
        self.last = ""  # a line to write when it has ended
        self.verdict: int | None = None  # its exit code, if the guardian ends it

    def end(self, verdict: int) -> None:
        """Kill it. ``verdict`` counts as its exit code."""
        self.verdict, self.deadline = verdict, float("inf")
        os.kill(self.pid, signal.SIGKILL)

    def close(self) -> None:
        for connection in (self.channel, self.signals, self.stacks):
            connection.close()


def _receive(sock: socket.socket) -> list[bytes]:
    """Return what has arrived on a socket, without waiting."""
    pieces: list[bytes] = []
    with suppress(OSError):
        while len(pieces) < MAX_READS and (piece := sock.recv(MAX_REPORT_BYTES)):
            pieces.append(piece)
    return pieces


def name_of(number: int) -> str:
    """Return the name of a signal; most real-time signals have none."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


class Guardian:
    def __init__(
        self, command: str = "otpy run", relayed: frozenset[int] = frozenset(), once: bool = False
    ) -> None:
        self.command = command
        # To the user of ``otpy lead``, "the program" is the one that the node runs.
        self.subject = "the node" if command == "otpy lead" else "the program"
        self.relayed = relayed  # the signals of --forward
        self.once = once
        self.result: int | None = None  # with --once, the code of the command that has finished
        self.members = [Member(1)]
        self.notifier = Notifier(os.environ)
        self.countdown = Countdown(self.notifier.watchdog)
        self.has_watchdog_fired = False
        self.agreed: dict[str, set[int]] = {}  # the nodes that have reported a state to systemd
        self.asked = StopRequests()  # signals that reached the guardian
        self.last: int = signal.SIGTERM  # the latest signal that asked for a stop
        self.stopping = False
        self.has_hung_up = False  # whether a SIGHUP has asked for a stop
        self.inbox, self.outbox = socket.socketpair()
        self.noted: set[int] = set()  # the signals since the last read of ``inbox``
        self.handlers: dict[int, Any] = {number: signal.getsignal(number) for number in FORWARDED}
        self._listen()

    @property
    def running(self) -> list[Member]:
        return [member for member in self.members if member.pid]

    def _listen(self) -> None:
        self.inbox.setblocking(False)
        self.outbox.setblocking(False)
        signal.set_wakeup_fd(self.outbox.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, ignore)
        for number, handler in self.handlers.items():
            # Nohup ignores SIGHUP. A shell script ignores SIGINT and SIGQUIT for the programs that
            # it runs with &, but whoever sends these to a service wants it to end.
            ignored = handler == signal.SIG_IGN and number not in (*STOPS, signal.SIGQUIT)
            if not ignored and (os.getpid() == 1 or number not in JOB_CONTROL):
                signal.signal(number, self._note)
        for number in self.relayed:
            signal.signal(number, self._note)

    def _note(self, number: int, _frame: FrameType | None) -> None:
        self.noted.add(number)

    def _say(self, text: str, level: int = ERROR) -> None:
        print_to_stderr(f"{self.command}: {text}", level)

    def run(self) -> Pipe | int:
        """Return the exit code when all programs have ended.

        In the process of a new program, return its connection to here.
        """
        while True:
            for member in self.members:
                if member.due is not None and member.due <= clocks.monotonic():
                    pipe = self._start(member)
                    if pipe is not None:
                        return pipe
            running = self.running
            if not running and all(member.due is None for member in self.members):
                return self._finish()
            self._wait(running)
            for member in running:
                self._read_reports(member)
                member.stacks.read()
            self._examine_silent(running)
            self._take_signals()
            self._collect()
            self._decide()

    def _finish(self) -> int:
        for number in self.relayed:  # at its exit, Python would restore their fatal defaults
            signal.signal(number, signal.SIG_IGN)
        signal.set_wakeup_fd(-1)  # its socket is closed with this object
        return max(member.code for member in self.members) if self.result is None else self.result

    def _start(self, member: Member) -> Pipe | None:
        """Start a program; return None here, and in the new process its connection."""
        outer, inner = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        signals, wakeup = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        read, write = os.pipe()
        me = os.getpid()
        # A signal must not reach the new process while that still reports as the guardian.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        pid = os.fork()
        if pid:
            inner.close()
            wakeup.close()
            os.close(write)
            member.begin(pid, outer, signals, read)
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            return None
        for other in self.running:
            other.close()
        for end in (outer, signals, self.inbox, self.outbox):
            end.close()
        os.close(read)
        pipe = Pipe(inner, wakeup, member.number, self.notifier, self.command)
        pipe.begin(me, write, {**self.handlers, signal.SIGCHLD: signal.SIG_DFL})
        signal.pthread_sigmask(signal.SIG_SETMASK, {*mask, *self.relayed})
        return pipe

    def _wait(self, running: list[Member]) -> None:
        """Wait for a signal, a report, stacks, or the time of the next step."""
        dues = [member.due for member in self.members if member.due is not None]
        due = min([*dues, *(member.deadline for member in running), self.countdown.due])
        left = None if due == float("inf") else max(0.0, due - clocks.monotonic())
        channels = [one.fileno() for member in running for one in (member.channel, member.signals)]
        stacks = [member.stacks.fileno() for member in running if member.stacks.is_open]
        select.select([self.inbox.fileno(), *channels, *stacks], [], [], left)

    # Reports and signals.

    def _read_reports(self, member: Member) -> None:
        # The signals come first, so that every report that was sent before them has arrived.
        numbers = b"".join(_receive(member.signals))
        for report in _receive(member.channel):
            what, _, value = report.decode().partition(" ")
            match what:
                case "handles":  # signals; it stops within so many seconds
                    member.budget = float(value)
                case "stops":  # and will have ended in so many seconds
                    until = clocks.monotonic() + float(value) + END_GRACE
                    first = member.deadline == float("inf")
                    member.deadline = until if first else max(member.deadline, until)
                case "ends":  # with this exit code; Python no longer handles signals then
                    member.reported_code = int(value)
                    if member.reported_code == ORPHANED:  # Python may wait for the orphan's thread
                        member.deadline = clocks.monotonic() + ORPHANED_EXIT_TIME
                case "result":  # of --once, which stands however the node ends
                    self.result = int(value)
                case "hangup":  # is a request to stop for it
                    member.stops_on_hangup = True
                case "nodes":  # are wanted, of which it is the first
                    known = len(self.members)
                    self.members += map(Member, range(known + 1, int(value) + 1))
                case "stuck":  # there, and therefore gives no sign of life
                    member.hang.cause = value
                case "notify":
                    self._notify(member, value.splitlines())
        for number in numbers:
            if number in STOPS:
                member.heard.add(number, clocks.monotonic())
                self.last = number
            elif number == signal.SIGHUP and member.stops_on_hangup:
                self.has_hung_up = True
            elif number == signal.SIGQUIT:
                self._end_all(number)

    def _notify(self, member: Member, states: list[str]) -> None:
        """Report to systemd. It gets "ready" or a sign of life only when all nodes have sent it."""
        outgoing: list[str] = []
        for state in states:
            if state.startswith("STATUS="):
                member.status = state.removeprefix("STATUS=")
                texts = [one.status for one in self.members if one.status]
                outgoing.append(f"STATUS={' | '.join(texts)}")
            elif state == "STOPPING=1":
                outgoing.append(state)
            else:
                if state == "READY=1":
                    member.up = clocks.monotonic()
                elif state == "WATCHDOG=1":
                    member.hang.forget()
                agreed = self.agreed.setdefault(state, set())
                agreed.add(member.number)
                if agreed >= {one.number for one in self.members if one.pid or one.due == 0.0}:
                    agreed.clear()
                    outgoing.append(state)
        for state in outgoing:
            self.countdown.note(state)
        if outgoing:
            self.notifier.send(*outgoing)

    def _new_signals(self) -> list[int]:
        """Return the signals that have reached the guardian since the last call.

        The socket keeps their order and their count, but drops a signal when it is full. The
        handler misses none, so a flood of one signal cannot hide another.
        """
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, FORWARDED)
        numbers = b"".join(_receive(self.inbox))
        noted, self.noted = self.noted, set()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return [*noted.difference(numbers), *numbers]

    def _take_signals(self) -> None:
        numbers = self._new_signals()
        if signal.SIGHUP in numbers:
            discard_failing_output(has_hung_up=True)
        for number in numbers:
            if number in self.relayed:
                for member in self.running:
                    with suppress(OSError):  # it has just ended, or is frozen and has a backlog
                        member.channel.send(bytes([number]))
            elif number in STOPS:
                self.asked.add(number, clocks.monotonic())
                self.last = number
            elif number == signal.SIGQUIT:
                self._end_all(number)
            elif number == signal.SIGABRT:
                self._abort()
            elif number != signal.SIGCHLD:
                for member in self.running:
                    os.kill(member.pid, number)

    # systemd's watchdog.

    def _examine_silent(self, running: list[Member]) -> None:
        """Examine the programs that give no sign of life, if the watchdog is about to fire."""
        if self.countdown.expires():
            for member in running:
                if member.number not in self.agreed.get("WATCHDOG=1", ()):
                    member.hang.examine()

    def _abort(self) -> None:
        """Say where the programs hang, and pass SIGABRT on to them."""
        running = self.running
        if silent := [member for member in running if member.hang.is_examined]:
            self.has_watchdog_fired = True  # systemd now waits for the end of the whole service
            for member in self.members:
                member.due = None
            self._say_findings("SIGABRT from the watchdog: {} hangs", silent)
        elif self.notifier.watchdog is not None or is_journal(sys.stderr):
            for member in running:
                member.hang.examine()
            self._say_findings("SIGABRT for {}", running)
        for member in running:
            member.hang.forget()
            os.kill(member.pid, signal.SIGABRT)
            if is_suspended(member.pid):
                os.kill(member.pid, signal.SIGCONT)

    def _say_findings(self, heading: str, members: list[Member]) -> None:
        for member in members:
            who = self.subject if len(self.members) == 1 else f"node {member.number}"
            with suppress(OSError):  # a broken log must not keep the signal from the programs
                self._say(f"{heading.format(who)}: {member.hang.finding()}")

    # Ends.

    def _collect(self) -> None:
        """Collect all ended processes, also orphans that the kernel gave to this one."""
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            for member in self.members:
                if member.pid == pid:
                    self._ended(member, os.waitstatus_to_exitcode(status))

    def _ended(self, member: Member, code: int) -> None:
        self._read_reports(member)
        member.pid = 0
        member.close()
        if member.last:
            self._say(member.last)
        how = f"ended with exit code {code}"
        if member.verdict is not None:
            code = member.verdict
        elif code < 0 and member.reported_code is not None:
            code = member.reported_code
        elif code < 0:
            how, code = f"was ended by {name_of(-code)}", 128 - code
            if self.stopping or self.has_watchdog_fired or len(self.members) == 1:
                self._say(f"{self.subject} {how}")
        member.code = code
        if self.stopping or self.has_hung_up or self.has_watchdog_fired:
            return
        hopeless = code in (MISUSED, NOT_STARTED) and member.up is None and not member.restarts
        if len(self.members) == 1 or code == 0 or hopeless:
            self._stop(signal.SIGTERM)
            return
        recovered = member.up is not None and clocks.monotonic() - member.up >= RECOVERY_TIME
        member.restarts = 1 if recovered else member.restarts + 1
        if member.restarts > MAX_RESTARTS:
            often = f"{member.restarts} times in a row"
            self._say(f"node {member.number} {how}, {often}: all nodes stop")
            member.code = ENDED
            self._stop(signal.SIGTERM)
            return
        self._say(f"node {member.number} {how} and is started again")
        member.code, member.due = 0, clocks.monotonic() + RESTART_PAUSE

    def _decide(self) -> None:
        """Stop the programs, or end those that should have ended."""
        running = self.running
        asked = max([self.asked.count, *(one.heard.count - one.passed for one in running)])
        if asked > 1:
            self._end_all(self.last)
        elif asked and not self.stopping:
            self._stop(self.last)
        elif self.has_hung_up and not self.stopping:
            self._stop(signal.SIGHUP)
        for member in running:
            if member.deadline > clocks.monotonic():
                continue
            if member.reported_code in (LATE, ORPHANED):  # its last line has named the cause
                member.end(member.reported_code)
            else:
                member.stacks.ask()
                where = places(member.stacks.answer())
                member.end(LATE)
                member.last = (
                    f"killed after {member.budget:g} s, because it did not answer: {where}"
                )

    def _stop(self, number: int) -> None:
        self.stopping = True
        for member in self.members:
            member.due = None
            if not member.pid:
                continue
            if member.budget is None:
                code, level = (128 + number, ERROR) if self.once else (0, INFO)
                self._say(f"{name_of(number)}: stopped before {self.subject} was loaded", level)
                member.end(code)
                continue
            if member.deadline == float("inf"):
                member.deadline = clocks.monotonic() + member.budget
            if not member.heard.count:
                member.passed += number in STOPS
                os.kill(member.pid, number)

    def _end_all(self, number: int) -> None:
        self.stopping = True
        second = "" if number == signal.SIGQUIT else ", the second signal"
        last = f"killed at once because of {name_of(number)}{second}"
        for member in self.members:
            member.due = None
            if member.pid and member.verdict is None:
                member.end(128 + number)
                member.last, last = last, ""  # one line for all nodes
