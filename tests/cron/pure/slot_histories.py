"""The histories of one slot on two nodes, with every fault at every commit.

Cron decides partly in SQL and partly in its processes, whose state cannot be copied or compared.
So a state of this search is just a list of faults, and each list is played from the beginning, on
real ``Cron`` processes in a simulation. That is why the number of faults has to be limited.

The nodes meet only in the ledger, where one transaction runs at a time. A commit that arrives late
holds the lock until then, so it has the same effect as one whose reply is lost.
"""

from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from itertools import product
from math import inf
from typing import NamedTuple

from otpy import process, supervisor
from otpy._runtime._current import current
from otpy._runtime.spawning import launch
from otpy.cron import Cron, MemoryLedger
from otpy.cron._scheduler import NAME
from otpy.terms.errors import OtpyError, StoreError
from otpy.testing import Simulation
from tests.cron.virtual import at
from tests.helpers.every_order import Violation, explore

NODES = ("a@sim", "b@sim")
ENDS = ("done", "failed", "skipped", "interrupted")
DUE = at("2026-01-01T00:01:00")

# All times are in seconds.
CLAIM_TIME = 15.0
POLL = 5.0
WARM_UP = 9.0  # before the slot is due, because a new node takes no other one for dead
MOMENT = 0.5
BRIEF = 3.0
LONG = 22.0  # enough for a claim to expire, and for the other node to notice
RECOVERY = 120.0  # after the last fault, by when the slot must have ended


class Fault(Enum):
    LOST_COMMIT = "the commit is lost"
    LOST_REPLY = "the reply is lost"
    CUT_BEFORE = f"the commit is lost, and the node is cut off for {LONG:g} s"
    CUT_AFTER = f"the reply is lost, and the node is cut off for {LONG:g} s"
    OUTAGE = f"the reply is lost in an outage of {LONG:g} s, after which the node reconnects last"
    FREEZE = f"the node freezes for {LONG:g} s before it reads the reply"
    KILL = "the node is killed before it reads the reply, and restarts"
    STOP = "a deploy then restarts the node"


ROLLED_BACK = {Fault.LOST_COMMIT, Fault.CUT_BEFORE}
UNANSWERED = {Fault.LOST_REPLY, Fault.CUT_AFTER, Fault.OUTAGE}
HARMLESS = {Fault.LOST_COMMIT, Fault.LOST_REPLY, Fault.OUTAGE}  # these must cost no node its claim
FATAL = {Fault.KILL, Fault.STOP}


@dataclass(frozen=True)
class Job:
    """What the user's job does, and the options of its entry."""

    promise: str
    seconds: float = MOMENT  # of the first attempt; later ones are short, to limit the search
    writes: bool = False  # whether it ends with ``slot.transaction()``
    failures: int = 0  # how many attempts raise; the entry allows one more
    shutdown: float = 60.0  # how long it may go on in a deploy


class Row(NamedTuple):
    """The slot in the ledger."""

    state: str = "not due"
    attempt: int = 0
    holder: str = ""
    until: int | None = None

    @classmethod
    def read(cls, made):
        rows = made.rows("SELECT state, attempt, holder, until FROM otpy_cron_slot")
        return cls(*rows[0]) if rows else cls()

    def is_claim_of(self, node, attempt):
        return (self.state, self.attempt) == ("claimed", attempt) and self.holder.startswith(node)

    def change_from(self, old):
        if self.state != "claimed":
            return f"records the slot as {self.state}"
        is_renewal = self == old._replace(until=self.until)
        return f"{'renews' if is_renewal else 'claims'} attempt {self.attempt}"


class Connection(MemoryLedger):
    """A node's connection to the ledger, over which the faults of a history strike."""

    def __init__(self, history, node):
        super().__init__(history.ledger.path)
        self.history = history
        self.node = node

    def again(self):
        return Connection(self.history, self.node)

    @contextmanager
    def transaction(self, exclusive=True):
        history = self.history
        if history.now < history.cut_off_until[self.node]:
            raise StoreError("the ledger is out of reach")
        with super().transaction(exclusive) as made:
            yield made
            row = Row.read(made)
            fault = history.fault_at_commit(self.node, row)
            if not exclusive:
                self.is_lost = fault in ROLLED_BACK or fault in UNANSWERED
            if fault in ROLLED_BACK:
                history.strike(self.node, fault)
                raise StoreError("no reply")
        history.committed(self.node, row)
        if fault is not None:
            history.strike(self.node, fault)
        if fault in UNANSWERED:
            raise StoreError("no reply")


class History:
    """One simulation. ``faults`` has pairs of the number of a commit and the fault at it."""

    def __init__(self, job, faults):
        self.job = job
        self.faults = dict(faults)
        self.sim = Simulation(1, ("outside@sim", *NODES))
        self.sim.jump_clock(DUE.timestamp() - WARM_UP - self.sim.sched.clock.wall())
        self.ledger = MemoryLedger()
        self.cut_off_until = dict.fromkeys(NODES, -inf)
        self.calm_at = 0.0  # when the faults so far are over
        self.changed_at = 0.0
        self.row = Row()
        self.commits = []  # a sentence for each one that changes the slot
        self.begun = []  # the numbers of the attempts
        self.running = {}  # the node of each attempt whose code runs
        self.must_end = {}  # by when each attempt must end whose node has seen a later one
        self.has_succeeded = False
        self.story = []
        self.broken = []

    @property
    def now(self):
        return self.sim.sched.clock.wall() - DUE.timestamp()

    def note(self, text):
        if not self.broken:
            self.story.append(f"{self.now:8.1f} s: {text}")

    def play(self):
        """Run until the slot has ended. Raises ``Violation``."""
        with closing(self.ledger), self.sim.sched.sandbox.up():
            with self.ledger.transaction() as made:
                made.write("CREATE TABLE invoice (attempt INTEGER)")
            for node in NODES:
                self.sim.run(process.spawn, self.serve, node=node)
            self.sim.run(self.watch)
            broken = list(self.broken)  # the clean-up is no part of the history
            for node in NODES:
                self.sim.sched.resume(self.sim.nodes[node])
                self.sim.run(kill_all, node=node)
        if broken:
            raise Violation(broken[0])

    def watch(self):
        self.outside = current()
        while not (self.broken or self.is_over or self.now > self.calm_at + RECOVERY):
            process.sleep(POLL)
        self.check_end()

    @property
    def is_over(self):
        is_quiet = self.now > max(self.calm_at, self.changed_at) + BRIEF and not self.running
        return is_quiet and self.row.state in ENDS

    # The user's program.

    def serve(self):
        entry = {"name": "job", "promise": self.job.promise, "backoff": BRIEF}
        entry["max_attempts"] = self.job.failures + 1
        options = {
            "crontab": [("1 0 * * *", self.attempt, entry)],
            "ledger": Connection(self, current().node.name),
            "claim_time": CLAIM_TIME,
            "poll": POLL,
            "shutdown": self.job.shutdown,
        }
        supervisor.start_link([(Cron, options)], name="tree")
        process.sleep(inf)

    def attempt(self, slot):
        node, number = current().node.name, slot.attempt
        self.note(f"{node} begins attempt {number}")
        self.check_beginning(node, number)
        self.begun.append(number)
        self.running[number] = node
        try:
            process.sleep(self.job.seconds if number == 1 else MOMENT)
            has_overrun = self.now > self.must_end.get(number, inf)
            self.require(not has_overrun, "a job goes on although its slot was taken over")
            if number <= self.job.failures:
                raise LookupError("no data")
            if self.job.writes:
                with slot.transaction() as connection:
                    connection.execute("INSERT INTO invoice VALUES (?)", (number,))
            self.has_succeeded = True
        finally:
            self.running.pop(number, None)
            self.note(f"attempt {number} ends on {node}")

    # The faults.

    def fault_at_commit(self, node, row):
        if row == self.row:
            return None
        fault = self.faults.get(len(self.commits))
        commit = f"{node} {row.change_from(self.row)}"
        self.commits.append(f"at {self.now:.0f} s, {commit}")
        self.note(commit if fault is None else f"{commit}, but {fault.value}")
        return fault

    def strike(self, node, fault):
        self.calm_at = max(self.calm_at, self.now)
        match fault:
            case Fault.CUT_BEFORE | Fault.CUT_AFTER:
                self.cut_off(node, LONG)
            case Fault.OUTAGE:
                for one in NODES:
                    self.cut_off(one, LONG + BRIEF if one == node else LONG)
            case Fault.FREEZE:
                self.calm_at = max(self.calm_at, self.now + LONG)
                launch(self.outside, "green", self.thaw, (current().node,))
                self.sim.sched.pause(current().node)
                process.sleep(LONG)
            case Fault.KILL:
                process.exit(process.whereis(NAME), "kill")  # its jobs are linked to it
                process.sleep(inf)
            case Fault.STOP:
                process.spawn(deploy)

    def cut_off(self, node, seconds):
        self.cut_off_until[node] = max(self.cut_off_until[node], self.now + seconds)
        self.calm_at = max(self.calm_at, self.now + seconds)

    def thaw(self, node):
        process.sleep(LONG)
        self.sim.sched.resume(node)

    # The promises.

    def require(self, condition, otherwise):
        """Record a broken promise. An exception would only be handled by the code under test."""
        if not condition:
            self.note(otherwise)
            self.broken.append(otherwise)

    def check_beginning(self, node, attempt):
        self.require(self.row.is_claim_of(node, attempt), "a job begins without the claim")
        self.require(attempt not in self.begun, "an attempt begins twice")
        if self.job.promise == "at_most_once":
            may_begin = len(self.begun) <= self.job.failures and not self.running
            self.require(may_begin, "an at_most_once job is repeated")

    def committed(self, node, row):
        if row != self.row:
            self.require(self.row.state != "done", "a slot that was done has changed")
            self.row = row
            self.changed_at = self.now
        for attempt, runner in self.running.items():
            if not row.is_claim_of(runner, attempt) and row[:2] != ("done", attempt):
                self.require({*self.faults.values()} - HARMLESS, "a healthy node loses its claim")
                if runner == node and row.attempt > attempt:
                    self.must_end.setdefault(attempt, self.now + BRIEF)

    def check_end(self):
        is_done = self.row.state == "done"
        self.require(self.is_over, "the slot does not end")
        if self.job.promise == "at_least_once":
            self.require(is_done, "an at_least_once slot is given up")
        if FATAL.isdisjoint(self.faults.values()):
            self.require(self.begun, "the job never begins, although no node has ended")
            self.require(is_done or not self.has_succeeded, "a success is not recorded")
        if self.job.writes:
            invoices = len(self.ledger.read("SELECT * FROM invoice"))
            self.require(
                invoices == int(is_done), "a transaction does not take effect exactly once"
            )
        else:
            self.require(self.has_succeeded or not is_done, "a slot is done without a success")


def deploy():
    with suppress(OtpyError):  # another deploy may be under way
        supervisor.terminate_child("tree", ("cron", NAME))
        supervisor.restart_child("tree", ("cron", NAME))


def kill_all():
    for pid in [pid for pid in current().node.procs if pid != process.self_pid()]:
        process.exit(pid, "kill")


class Model:
    """The model for ``explore``. An event adds a fault at a commit after the last faulty one."""

    start = ()

    def __init__(self, job, most_faults):
        self.job = job
        self.most_faults = most_faults
        self.commits = {}  # of each history that has been played
        self.latest = None

    def run(self, faults):
        self.latest = History(self.job, faults)
        self.commits[faults] = self.latest.commits
        self.latest.play()
        return faults

    def check(self):
        """Return the number of histories. Raises ``Violation`` for one with the fewest faults."""
        try:
            self.run(self.start)
            return len(explore(self))
        except Violation as violation:
            violation.add_note("\n".join(["The whole history:", *self.latest.story]))
            raise

    def events(self, faults):
        if len(faults) == self.most_faults:
            return []
        first = faults[-1][0] + 1 if faults else 0
        return product(range(first, len(self.commits[faults])), Fault)

    def play(self, faults, event):
        return self.run((*faults, event))

    def describe(self, faults, event):
        number, fault = event
        return f"{self.commits[faults][number]}, but {fault.value}"
