"""The check that a replay of the log gives the state that the commands gave the first time.

A member records the digest of its state as often as ``_machines/digest_pace.py`` allows, before it
answers the command. After a restart it *expects* that digest at that entry:

1. Until it gets there it stores no copy of its state, so the old release can still replay the log.
   Under other code it also holds queries back, and repeats no effects.
2. If the state differs, the member stops. It goes on from the state of a leader that has not
   stopped, or when the operator accepts the replay.
3. Followers apply commands later than the leader, so their own records may lack the last ones. The
   record of a former leader therefore *binds* the members that have other code, or have started
   since. A new leader with other code waits briefly for such a record before it applies anything.
4. A member that has applied the commands of a later leader does not stop for that record, because
   callers have got answers from its state too. But the member with the record gets no copy of it.
"""

import time
from contextlib import suppress
from typing import TYPE_CHECKING

from otpy._distribution.codec import DecodeError
from otpy._runtime.process_state import From
from otpy.ra._agreement import QUIET_AFTER, STATUS_TIMEOUT, Status
from otpy.ra._alarm import Alarm
from otpy.ra._machines.digest_pace import Allowance, DigestPace
from otpy.ra._machines.epochs import lineage
from otpy.ra._state_checks import LARGE_STATE, SLOW_DIGEST
from otpy.ra._state_record import StateRecord, digest_of
from otpy.terms.errors import NotSendable

if TYPE_CHECKING:
    from otpy.ra._applier import Applying

CATCH_UP_AFTER = 0.02  # seconds after which a command without a digest gets one, at least

OTHER_RELEASE = (
    "under this release, the old commands give a different state than they first did. Nothing is "
    "lost: start the previous release here once more, and stop it gracefully. To change what a "
    "command does, give the machine a new version, as the reference of ra.NewVersion shows. If "
    "apply reads the clock, no release can repeat its result, so use meta.time instead"
)
SAME_RELEASE = (
    "the old commands give a different state than they first did. Either apply reads the clock "
    "(use meta.time), random numbers, a setting, an attribute of self or the order of a set, or a "
    "query has changed the state. If a setting has changed, start once more with its old value"
)
WAY_ON = (
    ". If no member can rebuild the original state, you can go on with the new one, which may "
    "contradict what callers were told: ra.accept_replay({cluster!r})"
)


class ReplayChecks:
    def __init__(self, applying: "Applying") -> None:
        self.applying, self.agreement, self.node = applying, applying.agreement, applying.node
        self.replicated, self.lineage = applying.replicated, lineage(applying.uid)
        # Elections and cron must go on without an operator, and otpy answers for their upgrades.
        self.is_enabled = not applying.origin.machine.__module__.startswith("otpy.")
        self.pace, self.alarm = DigestPace(), Alarm("digest", least=CATCH_UP_AFTER)
        self.cost = 0.0  # seconds for the latest digest
        self.last_index = self.last_term = 0  # of the latest command
        self.recorded = 0  # the entry up to which no further digest is needed
        self.led = 0  # the latest term in which this member has applied a command as its leader
        self.expected: dict[int, StateRecord] = {}  # by index: records that the replay must match
        self.broken: StateRecord | None = None  # the record for which the member has stopped
        self.refuted: dict[StateRecord, bool] = {}  # whether the past contradicts others' records
        self.accepted_in = 0  # the term in which the operator has overruled all earlier records
        self.first_term = 0  # that of the first leader that this member has known since its start
        own = StateRecord.decode(applying.checkpoints.read_digest(applying.cluster))
        if own is not None and own.lineage == self.lineage:
            self.expected[own.index] = own

    # Recording.

    def note_command(self, index: int, term: int, is_last: bool) -> bool:
        """Check or record the state before a command is answered; return False if it differs."""
        self.last_index, self.last_term = index, term
        if self.expected:
            record = self.expected.pop(index, None)
            if record is not None and self.differs(record, self.replicated.state):
                self.stop(record)
                return False
            self.recorded = index
        elif self.is_enabled:
            if term == self.agreement.term:
                self.led = term
            now = self.applying.activity.began
            allowance = self.pace.allowance_for(self.replicated.latest, is_last, now)
            if allowance is not None and self.is_quick:
                self.record(allowance)
            elif self.alarm.ref is None:
                self.alarm.set(now)
        return True

    @property
    def is_quick(self) -> bool:
        return self.cost <= SLOW_DIGEST and len(self.replicated.saved) <= LARGE_STATE

    def catch_up(self) -> None:
        """Record the state after the latest command, as soon as there is time for it."""
        self.alarm.reset()
        if self.recorded >= self.last_index or self.expected or self.applying.diverged:
            return
        due = self.pace.regular.available_at
        if not self.is_quick:
            due = max(due, self.applying.progress_at + 5 * QUIET_AFTER)
        if self.node.clock.now() >= due:
            self.record(self.pace.regular)
        else:
            self.alarm.set(due)

    def record(self, allowance: Allowance) -> None:
        began, cpu_before = self.node.clock.now(), time.thread_time()
        self.recorded, term, code = self.last_index, self.last_term, self.agreement.code
        with suppress(NotSendable, DecodeError):  # the next snapshot reports such a state
            digest = digest_of(self.replicated.state)
            record = StateRecord(self.lineage, self.recorded, term, code, term == self.led, *digest)
            self.store(record.encode())
        # A wait for the CPU is no cost, and a virtual clock must stay in charge.
        self.cost = min(self.node.clock.now() - began, time.thread_time() - cpu_before)
        allowance.spend(began, self.cost)

    def store(self, data: bytes) -> None:
        with suppress(OSError):  # a full disk, which the member reports
            self.applying.checkpoints.write_digest(self.applying.cluster, data)

    def forget(self) -> None:
        """Erase the stored record, because the state that it describes was overruled."""
        self.expected.clear()
        self.store(b"\0")

    def note_copy(self) -> None:
        """Note that a replay will begin at the present state, so earlier digests prove nothing."""
        self.pace.kinds.clear()

    # The own replay.

    def note_loaded(self, index: int) -> None:
        self.expected = {at: record for at, record in self.expected.items() if at > index}
        self.last_index = self.recorded = index
        self.broken = None
        self.refuted.clear()

    def begin_term(self, term: int) -> None:
        """Give up the records of earlier terms, because a recovery has cut off their commands."""
        self.expected = {at: record for at, record in self.expected.items() if record.term >= term}

    @property
    def in_doubt(self) -> bool:
        """True while the state comes from old commands and new code, and has yet to be checked."""
        return bool(self.expected and self.replicated.since) and any(
            record.code != self.agreement.code for record in self.expected.values()
        )

    def is_overruled(self, record: StateRecord) -> bool:
        """Return whether the operator has accepted another state, or failed one of the commands."""
        failures = self.replicated.verdicts.first_failed.items()
        return record.term < self.accepted_in or any(
            term > record.term and index <= record.index for term, index in failures
        )

    def differs(self, record: StateRecord, state: object) -> bool:
        """Return whether the state after the last command contradicts a record that is in force."""
        with suppress(NotSendable, DecodeError):  # the next snapshot reports such a state
            return not self.is_overruled(record) and record.contradicts(state)
        return False

    def stop(self, record: StateRecord) -> None:
        self.broken, self.applying.diverged = record, True
        self.store(record.encode())  # the own record may be one of the wrong state
        why = SAME_RELEASE if record.code == self.agreement.code else OTHER_RELEASE
        way_on = WAY_ON.format(cluster=self.applying.cluster)
        self.agreement.stop(record.index, why + way_on, copy_after=STATUS_TIMEOUT)

    def accept(self, caller: From) -> None:
        """Do what ``ra.accept_replay`` asks of the leader, and answer the caller."""
        applying, agreement = self.applying, self.agreement
        waiting = [name for name, one in agreement.statuses.items() if one.stopped and one.record]
        if not agreement.term or not (applying.leads or agreement.stopped):
            answer: tuple[str | None, ...] = ("not_leader", None)  # the caller asks again
        elif self.broken or waiting or self.accepted_in == agreement.term:
            self.overrule_records()
            for member in waiting:
                applying.send_copy(member)
            answer = ("done", "ok", applying.leader)
        else:
            answer = ("done", "not_stopped", applying.leader)
        applying.answering.reply(caller, answer)

    def overrule_records(self) -> None:
        """Go on with the state of this leader, whatever earlier leaders have recorded."""
        applying, self.accepted_in = self.applying, self.agreement.term
        self.forget()
        if self.broken is not None:
            self.broken, applying.diverged = None, False
            self.agreement.go_on()
            applying.advance()
        self.replicated.unconfirmed.clear()
        applying.copies.copy_state()  # the next replay may give yet another state

    # The records of other members.

    def binding_record(self) -> StateRecord | None:
        """Return the record of a former leader that this member has not matched, if any."""
        records = (self.broken, *self.expected.values())
        return next((one for one in records if one is not None and one.by_leader), None)

    def note_leader(self, term: int) -> None:
        self.first_term = self.first_term or term

    def awaits_records(self) -> bool:
        """Return whether a new leader with other code has yet to hear a connected member."""
        agreement, codes = self.agreement, self.replicated.verdicts.codes
        until = agreement.led_since + STATUS_TIMEOUT
        if not self.is_enabled or self.node.clock.now() >= until:
            return False
        if all(code == agreement.code for code in codes.values()):
            return False
        agreement.alarm.set(until)
        return any(map(self.node.connections.sees, agreement.missing()))

    def hear(self, status: Status) -> None:
        """Check the own state against the record of a former leader, now or when it gets there."""
        record = status.record
        if record is None or self.applying.diverged or not self.is_bound_by(record):
            return
        if max([self.last_term, *(one.term for one in self.expected.values())]) > record.term:
            return  # the commands of a later leader have followed
        is_worth_checking = status.stopped or self.last_index == record.index  # or needs a replay
        if record.index > self.replicated.index:
            self.expected[record.index] = record
        elif is_worth_checking and self.is_refuted(record):
            self.stop(record)

    def is_bound_by(self, record: StateRecord) -> bool:
        """Return whether this member's code or settings may be newer than those of a record."""
        has_started_since = not self.first_term or self.first_term > record.term
        return record.code != self.agreement.code or has_started_since

    def can_replay(self, record: StateRecord) -> bool:
        """Return whether no copy of the state has replaced the command of a record."""
        since = self.replicated.since
        return bool(since) and since[0][0] <= record.index <= self.replicated.index

    def is_refuted(self, record: StateRecord) -> bool:
        """Return whether this member's state after an earlier command contradicts a record."""
        if record not in self.refuted and self.can_replay(record):
            self.refuted[record] = False
            with suppress(RuntimeError):  # the replay has failed, which proves nothing
                state = self.replicated.state
                if record.index != self.last_index:
                    state = self.replicated.replayed_state(record.index)
                self.refuted[record] = self.differs(record, state)
        return self.refuted.get(record, False)

    def may_overrule(self, record: StateRecord | None) -> bool:
        """Return whether this leader may send its state to a member that has this record."""
        if record is None or not self.is_bound_by(record) or self.is_overruled(record):
            return True
        # The copy for one member ends the replays, so the next member gets the same verdict.
        if record in self.refuted or self.can_replay(record):
            return not self.is_refuted(record)
        return record.code not in self.replicated.unconfirmed
