"""The tasks of one key through many processes, for a search over ``Schedule``.

A state is the sequence of what callbacks have done with tasks. The model drives the machine and a
``SavedLife`` as the process of a key does, and checks the numbered rules against its own records.
"""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from random import Random

from otpy.horde._key._machines.life import SavedLife
from otpy.horde._storage._machines.books import NO_BOOKS, Books, Task
from otpy.horde._storage._machines.gate import NO_ALARM
from otpy.horde._tasks._machines.schedule import MAX_UNFINISHED, Blocked, Ended, Failed

STEPS = 120
ROOM = 3  # runs at a time


@dataclass(eq=False)
class Row:
    state: tuple
    books: Books


@dataclass(eq=False)
class Run:
    tasks: list
    began: float
    has_started: bool = False


@dataclass
class Record:
    """What the world knows of a task."""

    task: Task
    is_storable: bool
    fatal_runs: int  # so many will kill their node
    fatal_deliveries: int
    kills: int = 0  # runs that have done so since the latest retry
    crashes: int = 0
    failures: int = 0
    is_answered: bool = False
    has_succeeded: bool = False
    has_shown_result: bool = False  # to its method, which may have crashed


class Gone(Exception):
    """The process of the key has ended."""


class Key:
    def __init__(self, seed, make):
        self.random = Random(seed)
        self.make = make
        self.seen = Counter()
        self.wall = 1_000.0
        self.row = Row((), NO_BOOKS)
        self.records = {}
        self.is_away = False
        self.is_calm = False
        self.start()

    def play(self):
        events = {
            self.add: 6,
            self.finish_run: 8,
            self.deliver: 8,
            self.flush: 3,
            self.let_pass: 4,
            self.cancel: 0.5,
            self.retry: 2,
            self.change_store: 1,
            self.move: 1,
            self.crash: 0.5,
            self.kill: 0.5,
            self.change_row: 0.5,
            self.delete: 0.1,
            self.set_clock_back: 0.5,
        }
        for event in self.random.choices([*events], [*events.values()], k=STEPS):
            with suppress(Gone):
                event()
        self.settle()
        return self.seen

    def settle(self):
        """Without further faults, each task must end or be kept as failed."""
        self.is_away = False
        self.is_calm = True
        for _ in range(1_000):
            with suppress(Gone):
                self.after_callback()
                if self.row.books.wakes_at is None or not self.row.books.tasks:
                    self.seen["kept"] += len(self.row.books.tasks)
                    return
                if not (self.runs or self.mailbox):
                    self.wall = max(self.wall, self.row.books.wakes_at)
                self.deliver()
                self.finish_run()
        raise AssertionError("the tasks do not end")

    # The process.

    def start(self):
        self.known_row = self.row
        self.life = SavedLife("alarm", "shared")
        self.life.found_row(NO_ALARM, self.row.books)
        self.life.started()
        self.state = self.life.gate.saved_digest = self.row.state
        self.schedule = self.make(self.life, self.random.random)
        self.runs = {}
        self.mailbox = []

    def after_callback(self):
        if self.life.books.is_deleting:
            self.prepare_deletion()
        for id_ in self.schedule.begin(self.wall, self.reserve):
            self.life.effects.append(partial(self.mailbox.append, (id_, self.wall)))
        self.release(self.life.record(self.state, self.state))
        if self.is_calm or self.random.random() < 0.7:
            self.flush()

    def release(self, waiters):
        for waiter in waiters:
            waiter()

    def note(self, event, id_):
        self.state += ((event, id_),)

    # What callbacks and operators ask for.

    def add(self):
        choice = self.random.choice
        id_ = str(len(self.records))
        at = self.wall + choice([0, 0, 20])
        methods = choice([None, b"then", b"then"]), choice([None, b"on_error"])
        function = Task(id_, "function", b"work", *methods, at)
        request = Task(id_, "request", b"work", *methods, self.wall, choice([b"a", b"a", b"b"]))
        timer = Task(id_, "timer", b"", b"then", None, at, outcome=(True, b"none"))
        task = choice([function, function, request, request, timer])
        fatal = self.random.choices([0, 2, MAX_UNFINISHED + 2], [30, 4, 1], k=2)
        self.records[id_] = Record(task, self.random.random() < 0.7, *fatal)
        assert self.schedule.add(task)
        self.note("added", id_)
        self.after_callback()

    def cancel(self):
        if self.life.books.tasks:
            id_ = self.random.choice([*self.life.books.tasks])
            self.schedule.remove(id_)
            self.schedule.running.discard(id_)
            self.runs.pop(id_, None)
            self.note("cancelled", id_)
            self.after_callback()

    def retry(self):
        if troubled := [task for task in self.life.books.tasks.values() if task.is_troubled]:
            task = self.random.choice(troubled)
            self.records[task.id].kills = self.records[task.id].crashes = 0
            self.schedule.retry(task, self.wall)
            self.seen["retries"] += 1
            self.after_callback()

    def delete(self):
        self.prepare_deletion()
        self.after_callback()

    def prepare_deletion(self):
        for task in self.schedule.prepare_deletion(self.wall):
            assert ("awaited", task.id) not in self.state, "rule 5"
            assert task.at is None or self.records[task.id].task.at > self.wall, "rule 5"
            self.note("cancelled", task.id)
            self.seen["dropped"] += 1
        for id_ in self.life.books.tasks:
            if ("awaited", id_) not in self.state:
                self.note("awaited", id_)

    # Attempts.

    def reserve(self, tasks):
        if len(self.runs) >= ROOM:
            return False
        if tasks[0].receiver is not None:
            self.check_order(tasks)
        assert tasks[0].id not in self.runs, "rule 2"
        run = self.runs[tasks[0].id] = Run(tasks, self.wall)
        self.life.effects.append(partial(self.start_run, run))
        return True

    def check_order(self, tasks):
        receiver = tasks[0].receiver
        assert all(run.tasks[0].receiver != receiver for run in self.runs.values()), "rule 6"
        line = [task for task in self.life.books.tasks.values() if task.receiver == receiver]
        waiting = [int(task.id) for task in line if not self.records[task.id].is_answered]
        sent = [int(task.id) for task in tasks if not self.records[task.id].is_answered]
        assert sent == sorted(waiting)[: len(sent)], "rule 6"
        self.seen["windows"] += len(sent) > 1

    def check_saved(self, id_, began, earlier):
        """Check that the row has the time of the next attempt, after so many fatal ones."""
        assert id_ in self.known_row.books.tasks, "rule 1"
        assert self.known_row.books.tasks[id_].at >= began + min(2**earlier, 200), "rule 1"

    def start_run(self, run):
        first = run.tasks[0]
        record = self.records[first.id]
        if self.runs.get(first.id) is not run:
            return
        self.check_saved(first.id, run.began, record.kills)
        assert first.receiver or record.kills < MAX_UNFINISHED, "rule 1"
        assert not (record.has_shown_result and record.is_storable), "rule 4"
        run.has_started = True
        if record.fatal_runs:
            record.fatal_runs -= 1
            record.kills += 1
            self.kill()

    def finish_run(self):
        if started := [id_ for id_, run in self.runs.items() if run.has_started]:
            for task in self.runs.pop(self.random.choice(started)).tasks:
                outcome = self.outcome(self.records[task.id])
                self.schedule.ran(task, outcome, self.wall)
                if not isinstance(outcome, Ended):
                    break
            self.after_callback()

    def outcome(self, record):
        data = b"data" if record.is_storable else b""
        success = Ended(True, None, data)
        error = Ended(False, None, data, "error")
        failure = Failed("error", 2.0)
        outcome = self.random.choice([success, success, error, failure, Blocked("no code")])
        record.kills = 0
        record.failures += outcome in (error, failure)
        record.is_answered |= outcome in (success, error)
        record.has_succeeded |= outcome is success
        return outcome

    def deliver(self):
        if not self.mailbox:
            return
        id_, began = self.mailbox.pop(0)
        if (task := self.schedule.take_delivery(id_)) is not None:
            self.check_saved(id_, began, self.records[id_].crashes)
            if self.random.random() < 0.1:
                self.schedule.undeliverable(task, "no method", self.wall)
            else:
                self.run_method(task, self.records[id_])
        self.after_callback()

    def run_method(self, task, record):
        is_success = task.outcome is None or task.outcome[0]
        assert record.crashes < MAX_UNFINISHED, "rule 1"
        assert is_success or not record.has_shown_result, "rule 4"
        assert task.then if is_success else task.on_error, "rule 5"
        assert record.is_answered or task.receiver is None, "rule 6"
        record.has_shown_result |= is_success
        self.schedule.remove(task.id)
        self.note("delivered", task.id)
        self.seen["results" if is_success else "errors"] += 1
        if record.fatal_deliveries:
            record.fatal_deliveries -= 1
            record.crashes += 1
            self.crash()

    # The store.

    def flush(self):
        life = self.life
        if not life.gate.unsaved:
            return
        if self.is_away:
            life.failed()
            return
        if self.row is not self.known_row:
            self.seen["superseded"] += 1
            self.kill()
        snapshot = life.next_save()
        self.row = self.known_row = Row(snapshot.data, snapshot.books)
        self.check_row()
        self.release(life.saved(snapshot))

    def check_row(self):
        events = Counter(self.row.state)
        for id_, record in self.records.items():
            task = self.row.books.tasks.get(id_)
            places = (task is not None) + events["delivered", id_] + events["cancelled", id_]
            assert places <= events["added", id_], "rule 3"
            if places < events["added", id_]:
                assert not record.has_shown_result or record.crashes == MAX_UNFINISHED, "rule 3"
                assert record.has_succeeded and not record.task.then, "rule 5"  # noqa: PT018
            if task is not None:
                assert task.failures <= record.failures, "rule 7"

    # Ends.

    def move(self):
        before = self.life.books.tasks
        interrupted = {*self.runs, *(id_ for id_, _ in self.mailbox)} & before.keys()
        self.life.stop("graceful")
        self.schedule.interrupt(self.wall)
        self.runs.clear()
        for id_ in interrupted:
            task = self.life.books.tasks[id_]
            assert (task.at, attempts(task)) == (self.wall, attempts(before[id_]) - 1), "rule 7"
            self.seen["interrupted"] += 1
        self.release(self.life.record(self.state, self.state))
        self.flush()
        self.kill()

    def crash(self):
        self.life.stop("crash")
        self.flush()
        self.kill()

    def kill(self):
        self.start()
        raise Gone

    # The world.

    def let_pass(self):
        """The process looks at its tasks only when the machine has asked for that."""
        until = self.wall + self.random.choice([0.1, 3.0, 15.0])
        for _ in range(50):
            self.wall = min(until, max(self.wall, self.schedule.next_time()))
            assert all(self.life.books.tasks[id_].at > self.wall for id_ in self.runs), "rule 2"
            if self.wall == until:
                return
            self.after_callback()
        raise AssertionError("the process spins")

    def set_clock_back(self):
        self.wall -= 5.0

    def change_store(self):
        self.is_away = self.random.random() < 0.3

    def change_row(self):
        self.row = Row(self.row.state, self.row.books)


def attempts(task):
    return task.unfinished + task.deliveries
