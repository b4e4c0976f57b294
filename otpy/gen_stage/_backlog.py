"""The lasting problem of a stage whose buffer is full, and which drops no events."""

from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Process
from otpy.gen_stage._consuming import LOG
from otpy.gen_stage._machine import Dispatcher, PartitionDispatcher
from otpy.terms.plain import pid_text
from otpy.terms.texts import shown

BURST_TIME = 1.0  # seconds for which a full buffer is a mere burst, and is not reported
COUNT_STEP = 1_000  # events by which a backlog changes before it is reported anew


class Backlog:
    """Reports the problem ``stage_backlog`` of one stage."""

    def __init__(self, proc: Process, name: str) -> None:
        self.stage = f"{name} {pid_text(proc.pid)}"
        self.problem = Problem(proc.node, LOG, "stage_backlog", self.stage)
        self.size = 0  # the events of the last report

    def update(self, dispatcher: Dispatcher) -> bool:
        """Report the longest queue, or end the problem. Return whether there still is a backlog."""
        full = dispatcher.full
        if not full:
            self.problem.clear(f"The backlog of {self.stage} is over")
            return False
        partition = max(full, key=lambda name: full[name].size)
        size = full[partition].size
        if abs(size - self.size) >= COUNT_STEP:
            self.size = size
            self.problem.report(self._text(dispatcher, partition), after=BURST_TIME)
        return True

    def _text(self, dispatcher: Dispatcher, partition: object) -> str:
        text = f"{self.stage} has a backlog of about {self.size} events"
        if isinstance(dispatcher, PartitionDispatcher):
            return (
                f"{text} in the partition {shown(partition)}, whose consumer is slow or missing. "
                "A full partition holds up the others, unless the dispatcher has when_full='fail'"
            )
        return (
            f"{text} that no consumer has asked for, and its memory grows with them. Emit only "
            "what handle_demand asks for, add consumers, or give up the surplus with buffer_size"
        )
