"""One key through many processes, with a store that fails, for a search over ``SavedLife``.

A state is the sequence of the changes so far, one byte for each. The model drives the machine as
the loop of a key does, and checks the numbered rules against its own records.
"""

from collections import Counter
from dataclasses import dataclass
from random import Random

from otpy.horde._key._machines.life import PATIENCE, VIOLATION_TIME, Attempt
from otpy.horde._storage._machines.gate import Alarm

STEPS = 250  # at most one change in each, so a byte can number them
REASONS = ("request", "request", "alarm", "deletion", "move", "recovery", "restart")


@dataclass(eq=False)
class Row:
    state: bytes
    alarm: Alarm


@dataclass(eq=False)
class Reply:
    number: int
    shown: bytes
    is_wanted: bool = True


@dataclass(eq=False)
class Message:
    row_changes: int  # by other processes, before its arrival


class Ended(Exception):
    """The process of the key has ended."""


class Key:
    def __init__(self, seed, make):
        self.random = Random(seed)
        self.make = make
        self.saves = self.random.choice(["each", "shared", "interval"])
        self.checks_rows = self.random.random() < 0.5
        self.row_changes = 0
        self.seen = Counter()
        self.now = 0.0
        self.number = 0
        self.row = None
        self.has_had_row = False
        self.store = "up"
        self.refusing = set()  # changes that the store refuses
        self.crashed = set()
        self.others_saved_at = [-1.0]
        self.unfinished_rings = 0
        self.life = None

    def play(self):
        events = {
            self.call: 10,
            self.cast: 2,
            self.set_alarm: 3,
            self.check_alarm: 8,
            self.flush: 8,
            self.let_pass: 6,
            self.change_store: 2,
            self.time_out: 1,
            self.wait_behind: 1,
            self.crash: 0.5,
            self.stop: 0.5,
            self.kill: 0.3,
            self.change_row: 1,
        }
        for self.number in range(1, STEPS):
            try:
                if self.life is None:
                    self.start()
                else:
                    self.random.choices([*events], [*events.values()])[0]()
            except Ended:
                self.life = None
        return self.seen

    # The process.

    def start(self):
        reason = self.random.choice(REASONS)
        life = self.make(reason, self.saves)
        if self.row is not None:
            life.found_row(self.row.alarm)
        else:
            may_start = reason == "request" or not (self.has_had_row or reason in REASONS[2:4])
            assert life.found_no_row(self.has_had_row) == may_start, "rule 1"
            self.seen["starts without a row"] += 1
            if not may_start:
                return
        self.life = life
        self.known_row = self.row
        self.known_changes = self.row_changes
        self.mailbox = []
        life.checked_at = self.now
        self.has_had_row = self.row is not None
        self.state = life.gate.saved_digest = self.row.state if self.row else b""
        self.alarm_at = life.alarm_time
        self.waiting = []
        self.callers = {}  # by change; None for a cast or an answered one
        self.attempts = []
        self.rejected_since = self.violated_since = None
        self.has_had_caller = False  # since a violation has lasted long enough
        self.is_unchecked = reason == "recovery"
        life.started()

    def request(self):
        """Return whether a request is handled."""
        life = self.life
        self.mailbox += [Message(self.row_changes) for _ in range(self.random.randrange(1, 3))]
        if len(self.mailbox) > 1 and self.random.random() < 0.3:
            del self.mailbox[0]  # a callback has received it
        message = self.mailbox.pop(0)
        if life.needs_check(message, True, self.now if self.checks_rows else -1.0):
            self.check_row()
            life.checked(self.now, self.mailbox, True)
        if self.saves == "interval" or not life.gate.unsaved:
            assert not self.is_unchecked or self.row is self.known_row, "rule 9"
            assert not self.checks_rows or message.row_changes <= self.known_changes, "rule 10"
        self.is_unchecked = False
        if not self.life.takes_requests(self.now):
            assert self.life.gate.unsaved, "rule 5"
            self.seen["held requests"] += 1
            return False
        self.life.begin_message(self.random.randrange(4), self.now)
        return True

    def change(self, caller=None):
        self.state += bytes([self.number])
        self.callers[self.number] = None if self.saves == "interval" else caller
        if self.random.random() < 0.04:
            self.refusing.add(self.number)

    def reply(self, changes):
        reply = Reply(self.number, b"")
        if changes:
            self.change(reply)
        reply.shown = self.state
        self.waiting.append(reply)
        self.life.hold(reply)

    def call(self):
        if self.request():
            self.reply(changes=self.random.random() < 0.7)
            self.after_callback()

    def cast(self):
        if self.request():
            self.change()
            self.after_callback()

    def after_callback(self):
        life = self.life
        self.release(life.record(self.state, self.state))
        saves_later = self.saves == "interval" or life.phase == "retrying"
        if not (saves_later or life.is_batch_open(1, self.now)):
            self.flush()

    def release(self, waiters):
        for waiter in waiters:
            if isinstance(waiter, Attempt):
                self.attempts.append(waiter)
                continue
            assert waiter.number not in self.crashed, "rule 3"
            saved = self.known_row.state if self.known_row else b""
            is_exempt = self.saves == "interval" or self.life.ending == "deletion"
            assert is_exempt or saved.startswith(waiter.shown), "rule 2"
            assert waiter is self.waiting.pop(0), "rule 2"
            self.seen["replies"] += 1

    # The alarm, which only the table has.

    def set_alarm(self):
        if self.saves != "each" and self.request():
            self.alarm_at = self.random.choice([None, self.now, self.now, self.now + 50])
            self.life.set_alarm(self.alarm_at)
            self.unfinished_rings = 0
            self.change()
            self.after_callback()

    def check_alarm(self):
        life = self.life
        assert life.alarm_time == self.alarm_at, "rule 4"
        if self.attempts:
            if life.ring(self.attempts.pop(0)):
                self.ring()
        elif life.is_alarm_due(self.now):
            self.attempt_began = self.now
            self.release(life.begin_attempt(self.state, self.state, self.now, self.random.random()))
            self.flush()

    def ring(self):
        assert self.alarm_at is not None and self.alarm_at <= self.now, "rule 4"  # noqa: PT018
        saved = self.known_row.alarm.at if self.known_row else None
        pause = min(2**self.unfinished_rings, 200)
        assert (saved or -1) >= self.attempt_began + pause, "rule 4"
        self.seen["rings"] += 1
        if self.random.random() < 0.6:
            self.unfinished_rings += 1
            raise Ended
        self.alarm_at = None
        self.unfinished_rings = 0
        self.change()
        self.after_callback()

    # The store.

    def flush(self):
        life = self.life
        while life.gate.unsaved:
            snapshot = life.next_save()
            if self.store == "away":
                self.rejected_since = self.violated_since = None
                life.failed()
                return
            self.check_row()
            if self.store in ("rejecting", "violated"):
                self.reject()
                return
            if self.refusing & {*snapshot.data}:
                self.refuse(snapshot)
            else:
                self.write(snapshot)
        assert not self.waiting or life.ending == "crash", "rule 2"

    def unsaved_changes(self):
        saved = self.known_row.state if self.known_row else b""
        return [one for one in self.state[len(saved) :] if one not in self.crashed]

    def write(self, snapshot):
        before = self.row.state if self.row else b""
        assert not self.crashed & {*snapshot.data}, "rule 3"
        assert self.saves != "each" or snapshot.data[:-1] == before, "rule 5"
        self.row = self.known_row = Row(snapshot.data, snapshot.alarm)
        self.has_had_row = True
        self.is_unchecked = False
        self.rejected_since = self.violated_since = None
        self.release(self.life.saved(snapshot))

    def refuse(self, snapshot):
        oldest = self.life.gate.unsaved[0]
        if not self.life.refused(snapshot):
            assert self.refusing & {*oldest.data}, "rule 6"
            self.seen["refusals"] += 1
            raise Ended

    def reject(self):
        if self.rejected_since is None:
            self.rejected_since = self.now
        others = [at for at in self.others_saved_at if at > self.rejected_since]
        is_long = bool(others) and others[-1] - others[0] >= PATIENCE
        callers = [self.callers[one] for one in self.unsaved_changes()]
        have_left = all(one is not None and not one.is_wanted for one in callers)
        is_violation = self.store == "violated"
        saved_at = self.others_saved_at[-1]
        if self.life.rejected(self.now, saved_at, lambda one: one.is_wanted, is_violation):
            assert is_long or have_left, "rule 7"
            self.seen["dropped after five minutes" if is_long else "dropped after timeouts"] += 1
            raise Ended
        if self.saves == "each":  # no alarm and no shared snapshot can be the reason
            assert not have_left or any(one.is_wanted for one in self.waiting), "rule 7"
        self.check_violation(is_violation)

    def check_violation(self, is_violation):
        if not is_violation:
            self.violated_since = None
        elif self.violated_since is None:
            self.violated_since = self.now
            self.has_had_caller = False
        has_caller = any(one.is_wanted for one in self.waiting)
        is_refusal = self.has_violation_lasted() and (has_caller or self.has_had_caller)
        assert self.life.is_refusal(self.now, lambda: has_caller) == is_refusal, "rule 11"
        if is_refusal:
            self.seen["refused violations"] += 1
            raise Ended

    def has_violation_lasted(self):
        since = self.violated_since
        return self.saves != "interval" and since is not None and self.now >= since + VIOLATION_TIME

    def wait_behind(self):
        """A router reminds the key of a caller."""
        self.life.caller_waits(self.now)
        self.has_had_caller |= self.has_violation_lasted()

    def check_row(self):
        if self.row is not self.known_row:
            self.life.drop_changes()
            if self.life.ending is None:
                self.life.stop("outdated")
                self.life.stopped(has_succeeded=True)
                assert self.life.must_restart, "rule 8"
                self.seen["outdated"] += 1
            raise Ended

    # Ends.

    def crash(self):
        self.reply(changes=True)
        self.crashed.add(self.waiting.pop().number)
        self.end("crash")

    def stop(self):
        if self.request():
            self.reply(changes=True)
            self.end(self.random.choice(["graceful", "deletion"]))

    def end(self, ending):
        life = self.life
        life.stop(ending)
        if life.keeps_last_changes:
            self.release(life.record(self.state, self.state))
        if ending == "deletion" and self.store == "up":
            self.row = None
            self.unfinished_rings = 0
            self.release(life.removed())
        else:
            self.flush()
        life.stopped(has_succeeded=not life.gate.unsaved)
        assert ending != "crash" or life.phase == "unsaved", "rule 3"
        assert life.phase != "saved" or self.row.state == self.state, "rule 2"
        assert life.phase != "deleted" or self.row is None, "rule 2"
        assert not life.must_restart, "rule 8"
        raise Ended

    def kill(self):
        raise Ended

    # The world.

    def let_pass(self):
        self.now += self.random.choice([0.01, 1.0, 10.0, 200.0])
        if self.random.random() < 0.6:
            self.others_saved_at.append(self.now)

    def change_store(self):
        self.store = self.random.choice(["up", "up", "up", "away", "rejecting", "violated"])

    def time_out(self):
        for reply in self.waiting:
            reply.is_wanted = False

    def change_row(self):
        """Another process saves or deletes the key."""
        if self.row is not None:
            changed = Row(self.row.state + bytes([self.number]), self.row.alarm)
            self.row = self.random.choice([None, changed, changed])
            self.row_changes += 1
