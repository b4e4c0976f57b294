"""The removal of old rows, in transactions of its own between which jobs go on."""

from otpy._runtime._current import current
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy.cron._database import Database
from otpy.cron._ledger import MAX_STEP, Ledger
from otpy.cron._roster import FIRST_NODES, Roster
from otpy.cron._stored import COUNTER, StoredTable
from otpy.terms.errors import StoreError

LOG = logger("otpy.cron")

PRUNE_INTERVAL = 86_400.0  # seconds between two removals of all old rows
RETRY_INTERVAL = 5.0  # seconds of the pause after a step that has failed
SPACING = 2.0  # seconds between the first steps of nodes that start together
LEAST_PAUSE = 0.02  # seconds between two steps, in which other nodes can use the ledger
STEP_TIME = 0.25  # seconds that a step should take at most
FAILURE_TIME = 60.0  # seconds for which steps may fail without a warning

MAX_ROWS = 10_000  # rows of one step


class Pruning:
    def __init__(self, name: str, database: Database, keep: float, roster: Roster) -> None:
        self.node = current().node
        self.ledger = Ledger(database)  # a failure here says nothing about other nodes
        self.keep = keep
        self.roster = roster
        self.problem = Problem(self.node, LOG, "cron_pruning", name)
        self.next_step = float("-inf")  # by the node's clock
        self.rows = MAX_STEP

    def wait_for_earlier_nodes(self) -> None:
        """Put off the next step, so that many workers that start together do not all prune then."""
        if (earlier := len(self.roster.nodes) - FIRST_NODES) > 0:
            self.next_step = max(self.next_step, self.node.clock.now() + earlier * SPACING)

    def make_room(self) -> float:
        """Do a step in a full store; return the seconds until the next one is worth trying."""
        self.step(abandons=False)  # a node that cannot join does not know the entries of others
        pause, self.next_step = self.next_step - self.node.clock.now(), float("-inf")
        return pause

    def step(self, abandons: bool = True) -> None:
        clock = self.node.clock
        try:
            with self.ledger.turn() as turn:
                began = clock.now()
                count = turn.prune(self.keep, self.rows)
                if count < self.rows and abandons:
                    known, jobs = self.roster.known_entries(), self.roster.known_jobs()
                    count += turn.abandon(self.keep, known, self.rows - count, jobs)
                if count < self.rows and turn.number(COUNTER):
                    count += StoredTable(turn).prune(self.keep, self.rows - count)
        except StoreError as error:
            text = f"{self.node.name}: cron cannot remove old rows from its ledger: {error}"
            self.problem.report(text, after=FAILURE_TIME)
            self.rows = max(1, self.rows // 8)
            self.next_step = clock.now() + RETRY_INTERVAL
            return
        self.problem.clear()
        took = clock.now() - began
        if count < self.rows:
            self.rows, self.next_step = MAX_STEP, clock.now() + PRUNE_INTERVAL
            return
        if took < STEP_TIME / 2:
            self.rows = min(2 * self.rows, MAX_ROWS)
        elif took > STEP_TIME:
            self.rows = max(self.rows // 2, min(self.rows, MAX_STEP // 8))
        self.next_step = clock.now() + max(took, LEAST_PAUSE)
