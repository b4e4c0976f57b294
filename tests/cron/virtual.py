"""Nodes in virtual time that share one ledger in memory."""

from datetime import UTC, datetime

from otpy import Pid, cron, process, self_pid, supervisor
from otpy._runtime._current import current
from otpy.cron import Cron, MemoryLedger
from otpy.testing import Simulation

MINUTE, HOUR, DAY = 60.0, 3600.0, 86_400.0


def at(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


class Ran:
    """A job that remembers its runs: the node, the slot, the attempt and the time."""

    def __init__(self, seconds=0.0):
        self.__qualname__ = self.__name__ = "job"
        self.seconds = seconds
        self.runs = []
        self.ended = []

    def __call__(self, slot, /):
        run = (current().node.name, slot.id, slot.attempt, current().node.clock.wall())
        self.runs.append(run)
        process.sleep(self.seconds)
        self.ended.append(slot.id)

    @property
    def slots(self):
        """The instants of the runs, or what identifies those that were not planned."""
        return [slot.partition("@2026-")[2] or slot for _, slot, _, _ in self.runs]


class World:
    """A few nodes, at first without ``Cron``. The time is that of the UTC clock."""

    def __init__(self, begin="2026-01-01T00:00:30", nodes=("a@sim", "b@sim", "c@sim"), seed=1):
        self.sim = Simulation(seed, nodes)
        self.ledger = MemoryLedger()
        self.trees: dict[str, Pid] = {}
        self.events = []
        for node in self.sim.nodes.values():
            for event in ("cron_ran", "cron_skipped"):
                node.events.attach("test", event, self.note)
        self.until(begin)

    def note(self, event, data):
        self.events.append((data["outcome"], data["slot"], data["reason"]))

    def noted(self, wanted):
        return [event[1:] for event in self.events if event[0] == wanted]

    @property
    def now(self):
        return datetime.fromtimestamp(self.sim.sched.clock.time, UTC)

    def let_pass(self, seconds):
        self.sim.run(process.sleep, seconds, limit=float("inf"))

    def until(self, text):
        self.let_pass((at(text) - self.now).total_seconds())

    def start(self, crontab, node="a@sim", **options):
        """Start ``Cron`` under a supervisor, which lives until ``kill`` or ``stop``."""

        def tree():
            given = {"crontab": crontab, "ledger": self.ledger, **options}
            supervisor.start_link([(Cron, given)], strategy="one_for_one")
            process.sleep(float("inf"))

        def begin():
            self.trees[node] = process.spawn(tree, green=True)

        self.sim.run(begin, node=node)
        self.let_pass(0.01)

    def kill(self, node="a@sim"):
        """End all processes of cron at once, as if the node had died: nothing is written down."""

        def end():
            pids = [pid for pid in self.sim.nodes[node].procs if pid != self_pid()]
            for pid in pids:
                process.exit(pid, "kill")

        self.sim.run(end, node=node)

    def stop(self, node="a@sim"):
        """Stop the supervisor in order, as when its node stops."""

        def end():
            process.flag(trap_exit=True)
            ref = process.monitor(self.trees[node])
            process.exit(self.trees[node], "shutdown")
            process.receive(where=lambda one: getattr(one, "ref", None) == ref)
            while process.whereis("otpy_cron") is not None:
                process.sleep(0.01)

        self.sim.run(end, node=node)

    def ask(self, function, *args, node="a@sim", **options):
        return self.sim.run(lambda: getattr(cron, function)(*args, **options), node=node)

    def problems(self, node="a@sim"):
        return {one["kind"]: one["text"] for one in self.sim.nodes[node].problems.current()}

    def rows(self, name=None):
        return {row.id: row for row in self.ask("runs", name, 10_000)}
