"""The worlds of ``rafts.py`` with two releases of the machine, and with commands that fail.

Members restart with either release, and ``apply`` sometimes has no memory. Each member follows the
rules of ``Results`` as an applier does, some time after its core. A command must have the same
result wherever it is applied or skipped, so no answer is ever taken back.

When the faults end, the deploy is finished. An operator then fails the commands that are in doubt.
That loses nothing, because the new release accepts all that the old one did.
"""

from collections import deque

from otpy.ra._machines.commands import Command, read_verdict, write_command
from otpy.ra._machines.results import Held, Results
from otpy.ra._machines.state import Apply, Load, RoleChanged
from otpy.ra._machines.user_machine import Failure, Raised

from .rafts import LENGTH, Member, Register, World, check


class New(Register):
    starves_at = 0  # the index of a command for which there is no memory

    def apply(self, meta, command, state):
        if meta.index == self.starves_at:
            raise MemoryError
        if command % 4 == 3:
            raise ValueError("refused by both releases")
        return super().apply(meta, command, state)


class Old(New):
    def apply(self, meta, command, state):
        if command % 4 == 2:
            raise ValueError("an unknown command")
        return super().apply(meta, command, state)


class DeployedMember(Member):
    def release(self):
        world = self.world
        return world.dice.choice(world.releases) if world.now < LENGTH else New

    def start_applying(self):
        self.rules = self.world.rules(self.state, self.state.newest.__name__.encode())
        self.raft.greeting = self.rules.code
        self.verdicts = self.state.verdicts
        if self.state.index == self.disk.snapshot.index:
            self.verdicts.skip_to(self.state.index)
        self.rules.note_loaded(self.state.index)
        self.mailbox, self.queue = deque(), deque()
        self.applied_term = self.raft.log.term(self.state.index)
        self.stopped = False

    def stop(self):
        """Stop gracefully in the worlds that have checkpoints; otherwise die without a word."""
        if self.raft is not None and self.world.checkpoints:
            self.change_term(0)
            self.checkpoint = (self.state.index, self.applied_term, self.state.dump())
        self.raft = None
        self.life += 1

    def carry_out(self, effect):
        if not isinstance(effect, (Apply, Load, RoleChanged)):
            super().carry_out(effect)
            return
        if isinstance(effect, Apply):
            for index, entry in enumerate(effect.entries, effect.first):
                self.note_committed(index, entry)
        self.mailbox.append(effect)
        self.soon(self.take)

    def soon(self, what, *args):
        """Do something a little later, unless the member has stopped by then."""
        self.world.later(self.world.dice.random() * 0.004, self.if_alive, self.life, what, args)

    def if_alive(self, life, what, args):
        if life == self.life and self.raft and not self.wait(self.if_alive, life, what, args):
            what(*args)

    def take(self):
        match self.mailbox.popleft():
            case Apply(first, entries):
                pairs = zip(entries, self.verdicts.receive(first, entries), strict=True)
                self.queue.extend(enumerate(pairs, first))
            case Load(snapshot):
                self.queue.clear()
                self.verdicts.skip_to(snapshot.index)
                self.state.load(snapshot.data)
                self.rules.note_loaded(snapshot.index)
                self.applied_term, self.stopped = snapshot.term, False
            case RoleChanged(role, term):
                self.change_term(term if role == "leader" else 0)
        self.advance()

    def change_term(self, term):
        if term != self.rules.term and self.rules.lead(term):
            self.tell_others()

    def tell_others(self):
        for other in self.world.members.values():
            if other is not self and (self.name, other.name) not in self.world.cut:
                other.soon(other.hear, self.rules.knowledge())

    def hear(self, knowledge):
        self.verdicts.hear(*knowledge)
        self.advance()

    def tick(self, life):
        super().tick(life)
        if life == self.life and self.world.dice.random() < 0.3:
            self.soon(self.retry)

    def retry(self):
        if self.rules.term or self.stopped:
            self.tell_others()
        if self.stopped and not self.rules.is_failing:
            self.rules.held = None
            self.advance()
        if self.stopped and self.rules.term and self.world.now < LENGTH:
            self.do("transfer", "transfer", self.world.dice.choice(self.raft.members.names))

    def advance(self):
        rules, world = self.rules, self.world
        while self.queue and (not rules.held or rules.held.at in self.verdicts.failed):
            index, (entry, command) = self.queue[0]
            if command is None:
                self.state.index = index
                self.verdicts.forget_before(entry[0])
            elif not self.apply_command(index, entry[0], command):
                break
            self.queue.popleft()
            self.applied_term, self.stopped, rules.held = entry[0], False, None
        if rules.held and (decision := rules.decide(expects_news=False)) != "wait":
            check(world.starves or Old in world.releases, "a member stops without a cause")
            world.results[decision] += 1
            self.stopped = True
            if world.now >= LENGTH and not rules.held.raised.passing:
                world.results["failed by hand"] += rules.fail(rules.held.at) == "ok"
        while rules.proposals:
            self.soon(self.propose, rules.term, *rules.proposals.pop(0))
        self.answer_reads()

    def apply_command(self, index, term, command):
        """Return False if the command has to wait."""
        world = self.world
        starves = world.now < LENGTH and world.dice.random() < world.starves
        self.state.machine.starves_at = index if starves else 0
        try:
            outcome = self.rules.outcome_of(index, term, command)
        except Raised as raised:
            self.rules.held, outcome = Held(index, term, raised), None
        if outcome is None:
            return False
        failed = isinstance(outcome.reply, Failure)
        check(world.failed.setdefault(index, failed) == failed, "two results of the entry", index)
        if command.kind == "failed":
            about = read_verdict(command.body)[0]
            check(self.rules.accept_verdict(about), "two results of the entry", about)
        self.note_applied(index, term, outcome)
        if self.rules.deciding and world.dice.random() < 0.03:
            world.later(0.0, world.harm, self)  # before the leader has told anybody the result
        return True

    def propose(self, term, kind, body):
        if (self.raft.role, self.raft.term) != ("leader", term):
            return
        if self.raft.takes_commands:
            command = Command(0.0, body, kind=kind, settled=self.state.index)
            self.do("propose", [write_command(command)])
        else:
            self.soon(self.propose, term, kind, body)


class Deploy(World):
    member = DeployedMember

    def __init__(self, seed, rules=Results):
        self.rules = rules
        self.releases = [New] if seed % 7 == 0 else [Old, New]
        self.starves = 0.05 if seed % 5 == 0 else 0.0
        self.failed = {}  # whether a command has failed, by its index
        super().__init__(seed)

    def heal(self):
        for member in self.members.values():
            if member.raft is not None and member.state.newest is Old:
                member.stop()
        super().heal()
