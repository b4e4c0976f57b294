"""Checks whether the horde server on another node uses the same database as this node.

The prover writes a row with a random key, asks the other node to list it, and removes the row. So a
copy of the database fails the proof. The other node gets the same query as for
``horde.stored_keys``.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from otpy import gen_server, process
from otpy._runtime._mistakes import warn_once
from otpy.horde._members._machines.admission import Verdict
from otpy.horde._routing.addresses import GATEWAY
from otpy.horde._storage.job import Job
from otpy.horde._storage.proof_rows import MAX_ROWS, PROOF, new_proof, removal
from otpy.horde._storage.queue import TableQueue
from otpy.horde._storage.table import Write
from otpy.terms._doubling import Doubling
from otpy.terms.errors import CallExit, ReceiveTimeout, StoreError
from otpy.terms.messages import Down
from otpy.terms.names import At
from otpy.terms.pid import Pid

ANSWER_TIMEOUT = 15.0  # seconds to wait for the other node; longer than its query may take
# Seconds to wait before asking the other node a second time. That node's horde may still be
# starting, or the proof may not have been replicated to that node's database server yet.
SECOND_LOOK = 0.1
OUTAGE_PAUSE = 0.25  # seconds between two attempts while a database cannot be read
# Seconds between two attempts while the database cannot be written, or the two databases differ.
PAUSES = Doubling(0.5, 60.0)


class Prover:
    def __init__(self, horde: str, queue: TableQueue, other: Pid) -> None:
        self.horde = horde
        self.queue = queue
        self.node = queue.node
        self.other = other
        self.pause = 0.0

    def run(self, verdict: Verdict, report: Callable[[Verdict], None]) -> None:
        """Compare the two databases until they match, or until either horde server is gone."""
        process.monitor(self.queue.server)
        process.monitor(self.other)
        while verdict != "same":  # keep trying: a failover can make one database look like two
            verdict = self._attempt()
            report(verdict)
            with suppress(ReceiveTimeout):
                process.receive(Down, timeout=self.pause)
                return
        process.receive(Down)

    def _attempt(self) -> Verdict:
        word, _ = self._ask()
        if word == "elsewhere":
            process.sleep(SECOND_LOOK)
            word, _ = self._ask()
        if word == "no_store":
            return "same"  # a horde without a store cannot write to the wrong database
        if word != "done" or not self._can_read():
            self.pause = OUTAGE_PAUSE
            return "unproven"
        self.pause = PAUSES.after(self.pause)
        try:
            return self._prove()
        except StoreError as error:
            if self.pause == PAUSES.longest:
                warn_once(
                    self.node,
                    "unverified_horde_database",
                    f"the horde {self.horde} cannot check that {self.other.node} has the same "
                    f"database, because this node may not add and delete rows: {error}",
                )
            return "unproven"

    def _can_read(self) -> bool:
        try:
            self.queue.query(lambda table: table.keys(PROOF, None, 1))
        except StoreError:
            return False
        return True

    def _prove(self) -> Verdict:
        proof = new_proof(self.node.clock.wall(), self.node.entropy.getrandbits(128))
        self.queue.ask("write", Job(proof))
        verdict = self._look_for(proof)
        if verdict == "other":
            process.sleep(SECOND_LOOK)
            verdict = self._look_for(proof)
        was_still_there = False
        with suppress(StoreError):
            was_still_there = self.queue.ask("write", Job(removal(proof)))
        return verdict if was_still_there or verdict == "same" else "unproven"

    def _look_for(self, proof: Write) -> Verdict:
        word, identities = self._ask()
        if word != "done":
            return "unproven"
        return "same" if proof.identity in identities else "other"

    def _ask(self) -> Any:
        question = "table", self.horde, "keys", PROOF, None, MAX_ROWS
        try:
            return gen_server.call(At(GATEWAY, self.other.node), question, ANSWER_TIMEOUT)
        except CallExit:
            return "failed", None
