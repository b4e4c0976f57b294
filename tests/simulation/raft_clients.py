"""Clients of a simulated Raft cluster."""

from otpy import process, ra

NODES = ("a@sim", "b@sim", "c@sim")
PAUSE = 0.4  # virtual seconds between two commands of a client
TIMINGS = ra.Timings(heartbeat=0.3, election=1.8, snapshot_entries=20)


class Clients:
    """A client on each node, which starts again with its node, and what they were answered."""

    def __init__(self, sim):
        self.sim, self.sent, self.sending = sim, 0, True
        self.answered, self.refused, self.nodes = {}, [], {}

    def keep_sending(self, seconds):
        until = self.sim.elapsed + seconds
        while self.sim.elapsed < until:
            for name, node in self.sim.nodes.items():
                if self.nodes.get(name) is not node:
                    self.nodes[name] = node
                    node.make("green", self.send).start()
            self.sim.let_pass(0.5)

    def send(self):
        while self.sending:
            number = self.sent = self.sent + 1
            try:
                self.answered[number] = ra.process_command("ledger", number).reply
            except ra.NotDone:
                self.refused.append(number)
            except ra.MaybeDone:
                pass
            process.sleep(PAUSE)
