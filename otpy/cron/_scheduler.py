"""Cron: the process that runs the jobs of a crontab, once in the cluster for each slot.

The ledger has one lock, so a node uses the cheapest of these steps that can do the work:

| step              | when                                              | holds the lock           |
|-------------------|---------------------------------------------------|--------------------------|
| one query         | at each poll of an idle node                      | no                       |
| a read-only turn  | if that shows news, and before each sign of life  | no                       |
| a write-only turn | for the sign of life, every 5 s by default        | for one message          |
| a turn            | if there is something else to write               | for several round trips  |
"""

from dataclasses import dataclass
from datetime import timedelta
from logging import ERROR, WARNING
from math import inf
from typing import Any, cast

from otpy import gen_server, process
from otpy._behaviours._singleton.claims import is_leaving
from otpy._behaviours.child_spec import AnyOptions, ChildSpec, check_may_start
from otpy._behaviours.results import Ok, Reply
from otpy._runtime import resources
from otpy._runtime._current import current
from otpy._runtime._ending.deadline import RECORDING, SAVING, WORK
from otpy._runtime.logger import logger
from otpy._runtime.problems import Problem
from otpy._runtime.process_state import Call, From
from otpy._stores.tables import report_vanished
from otpy._system import clocks
from otpy._system.dates import datetime
from otpy.cron import _questions
from otpy.cron._claims import Claim, End, Verdicts
from otpy.cron._database import EPOCH, Database, LedgerMoved, instant, micros
from otpy.cron._default_ledger import DefaultDatabase
from otpy.cron._deploy import Deployment
from otpy.cron._entry import log_doubts
from otpy.cron._jobs import Jobs
from otpy.cron._ledger import MAX_STEP, Ledger, Turn
from otpy.cron._limits import Limits
from otpy.cron._machines.slots import DIED, LOST_REASON
from otpy.cron._options import CronOptions, Entries, QuietOptions, check_options, read_entries
from otpy.cron._peers import ANSWER, Peers
from otpy.cron._pruning import Pruning
from otpy.cron._requests import Requests
from otpy.cron._stored_entries import StoredEntries
from otpy.cron._timetable import Timetable
from otpy.cron._urls import ledger_of
from otpy.election._fence import hooks
from otpy.gen_server import GenServer
from otpy.terms.errors import ReceiveTimeout, StoreError, StoreRefused
from otpy.terms.names import Global, pid_to_stored
from otpy.terms.pid import Pid, Ref
from otpy.terms.values import in_seconds, is_mapping

LOG = logger("otpy.cron")
NAME = "otpy_cron"
TICK = "tick"

POLL_INTERVAL = 1.0  # seconds between two polls for what other nodes have written
RETRY_INTERVAL = 1.0  # seconds between two attempts to use a ledger that does not answer
CLAIM_TIME = 15.0  # seconds after which another node takes over the slots of one that is silent
KEEP_ROWS_TIME = 30 * 86_400.0  # seconds for which rows of slots that have ended are kept
QUICK_TURN = 2.0  # a transaction that takes fewer seconds may have more work the next time
SHUTDOWN_TIMEOUT = 30.0  # seconds that jobs may go on when the process stops without its program
LAST_SECOND = 1.0  # the part of that time that is kept for the ledger
GATHERING_TIME = 0.1  # seconds for which a transaction may wait for the ends of more jobs
LAST_ATTEMPTS_TIME = 5.0  # seconds in which a stopping process tries to record the ends of its jobs
LEAST_REQUEST_TIME = 0.05  # seconds for a request to the ledger, however near the deadline is
HEAD_START = timedelta(seconds=0.5)  # how long most idle nodes leave a due slot to a few
SET_BACK = timedelta(seconds=1)  # a clock that goes back this far counts as changed

LEAST_STEP = 10  # entries or slots of one transaction


class Cron(GenServer["Scheduler"]):
    """Runs jobs on a schedule, each run on only one of your nodes.

    Give every node the child ``(Cron, {"crontab": [("0 3 * * *", report)], "ledger": url})``. Each
    planned run is a *slot*. When a slot is due, the nodes try to claim it in a shared database, the
    *ledger*, and the node that succeeds runs the job. These are the options:

    - ``crontab``: a list of entries. Each is ``(schedule, job)``, ``(schedule, job, options)`` or
      an ``Entry``, which describes the schedules and the options of a job.
    - ``ledger``: ``sqlite:///FILE``, ``postgresql://...``, ``mysql://...``, ``redis://...`` or
      ``raft``. The default is Django's default database with the app ``otpy.django``, else the
      PostgreSQL or MySQL database of ``OTPY_CLUSTER`` or ``cluster=``, and else a local file.
    - ``jobs``: the functions that entries from ``cron.add`` may run, each alone or with the options
      of an ``Entry``, as in ``[remind, (report, {"max_attempts": 5})]``. Pass a dict to choose
      their names yourself.
    - ``schema``: the schema of the tables in PostgreSQL. By default the role's search path decides.
    - ``queues``: how many jobs of each queue may run at once on this node, such as
      ``{"reports": 2}``. A queue that you do not list runs up to 100 jobs, but only ten of the same
      function, across all ``Cron`` processes of the node.
    - ``around``: a function that returns a context manager, inside which each attempt of each job
      runs. If the function has a parameter, it gets the slot.
    - ``name``: the local name of the process, "otpy_cron" by default.
    - ``poll``: the seconds between two polls for changes in the ledger; 1 by default.
    - ``claim_time``: the seconds after which a silent node counts as dead, and loses its slots; 15
      by default.
    - ``keep``: the seconds for which the ledger keeps finished slots; 30 days by default. The last
      slot of each entry is always kept.
    - ``shutdown``: the seconds for which jobs may continue when ``Cron`` stops. By default they
      have until shortly before the deadline of the program's stop, or 30 seconds if only ``Cron``
      is stopped.
    - ``wait_for_killed``: whether a killed job counts as running until its thread has ended; True
      by default. With False, the job's next attempt and later slots may run beside that thread.

    **Code around each job.** The context manager from ``around`` runs on the job's thread, or on
    the event loop if it is async. It sees the job's exception, but cannot suppress it. If the
    manager itself raises, the attempt fails.

    **Ledgers.** You can write the URL as for SQLAlchemy, or pass a function that returns the URL
    for each connection. Several applications can share a ledger if their entries have different
    names. The ledger's clock decides when a slot is due. If your database role may not create
    tables, ``otpy cron sql MODULE:NAME`` prints the statements for an administrator.

    - In PostgreSQL, a cluster with ``OTPY_CLUSTER_NAME=shop`` has its ledger in the schema
      ``otpy_cluster_shop``. A MySQL database holds only one ledger.
    - The default file is in ``~/.otpy/cron/``. To reach it, run ``otpy cron`` on your service's
      host and as its user.
    - In Redis, a finished run takes 0.7 kB, or 1.5 kB with a stored entry. Every program also keeps
      all unfinished entries in its own memory. A full Redis refuses new entries and slots; to free
      memory, restart ``Cron`` with a lower ``keep``.

    **Outages.** If only one node loses the ledger for longer than ``claim_time``, the others start
    its "at_least_once" jobs again, so one slot can run on two nodes. When the node comes back, it
    kills the jobs whose slots it has lost. A slot can also run again if a failover of the database
    loses the latest commits, as even a planned ``SENTINEL FAILOVER`` can. If the ledger is emptied
    or restored from a backup, running nodes write their crontabs, pauses and running jobs again,
    but not the stored entries, the history or the waiting slots.

    **Deploys.** If you change an entry's schedule, the newest crontab applies on all nodes. After a
    rollback, the old schedule applies again once the last new node has stopped. A slot that falls
    into the gap between two releases runs only if both schedules have it, and is otherwise skipped
    with a warning. An entry that returns more than an hour after its removal skips the slots that
    it has missed. A stored entry waits while no node lists its function in ``jobs``.
    """

    _otpy_takes_name = False  # its name is in its argument
    _otpy_needs_reserve = True
    _otpy_default_shutdown = SHUTDOWN_TIMEOUT

    @classmethod
    def child_spec(cls, arg: CronOptions | AnyOptions, /) -> ChildSpec:
        """Return the child specification for a supervisor."""
        options = check_options(arg)
        return ChildSpec(
            id=("cron", options.get("name", NAME)),
            start=(cls.start_link, (QuietOptions(options),)),
            shutdown=options.get("shutdown", SHUTDOWN_TIMEOUT),
        )

    @classmethod
    def start_link(cls, arg: CronOptions | AnyOptions, /) -> Pid:
        """Start the process under its local name.

        Raises ``BadArgument`` for a bad crontab, or if the default ledger would double or lose
        jobs. Raises ``StoreRefused`` if there is no place for that ledger.
        """
        check_may_start(cls, Cron, "Cron")
        options = check_options(arg)
        entries = read_entries(options)
        ledger, name = ledger_of(options, entries.all), options.get("name", NAME)
        if isinstance(ledger, DefaultDatabase):
            ledger.make_folder()
        if isinstance(cast("object", name), Global):
            cls._otpy_check_standby(options)
        return gen_server.start_link(cls, (options, entries), name=name)

    @classmethod
    def _otpy_check_standby(cls, arg: object) -> None:
        """Raise now what would keep this process from starting when it takes over."""
        options = check_options(arg)
        ledger = ledger_of(options, read_entries(options).all)
        if ledger.needs_node:
            return
        try:
            if ledger.move is None:
                ledger.open()
            else:
                ledger.move.check()
            if (place := ledger.place) is not None:
                hooks.protect(place)
        except StoreRefused:
            raise
        except StoreError as error:
            LOG.info("cron cannot check its ledger now: %s", error)
        finally:
            (ledger.move or ledger).close()

    def init(self, arg: Any) -> Ok["Scheduler"]:
        process.flag(trap_exit=True)
        if is_mapping(arg):  # from ``gen_server.start``, past ``start_link``
            options = check_options(arg)
            arg = options, read_entries(options)
        log_doubts(arg[1].crontab.values())
        state = Scheduler(*arg)
        state.begin()
        _questions.add(state.node, state)
        return Ok(state)

    def handle_info(self, message: Any, state: "Scheduler") -> None:
        match message:
            case str() if message == TICK:
                state.tick()
            case (str(word), str(node), entries) if word == ANSWER:
                if state.peers.answered(node, entries):
                    state.poll_now()
            case _:
                state.jobs.handle(message)

    def handle_call(self, request: Any, from_: From, state: "Scheduler") -> Reply["Scheduler"]:
        answer = state.requests.answer(request, from_)
        if isinstance(answer, StoreError):
            state.wake()
        return Reply(answer)

    def terminate(self, reason: Any, state: "Scheduler") -> None:
        state.end()


@dataclass(frozen=True, slots=True)
class Agenda:
    """The reasons for a transaction, and the jobs of this node at its beginning."""

    began: float  # by the node's clock
    polls: bool  # whether it looks for waiting slots that others have written
    renews: bool  # whether it renews the claims of this node
    settles: bool  # whether open slots may need a decision even if no new one is due
    only_polls: bool  # whether there is nothing to do unless the ledger has news
    writes: bool  # whether it is known to need the lock
    ends: list[End]
    claims: list[Claim]


class Scheduler:
    """The state of one ``Cron`` process.

    Each ``tick`` is one transaction of the ledger, with a bounded amount of work. The next one
    follows at once if work is left. Jobs start only when their claims have been committed.
    """

    def __init__(self, options: CronOptions, entries: Entries) -> None:
        self.node = current().node
        self.planned = planned = entries.crontab
        self.limits = limits = Limits(options.get("queues", {}))
        self.poll_time = in_seconds(options.get("poll", POLL_INTERVAL))
        self.shutdown = in_seconds(options.get("shutdown"))
        claim_time = in_seconds(options.get("claim_time", CLAIM_TIME))
        self.renewal = claim_time / 3
        self.database: Database = ledger_of(options, entries.all)
        self.move = self.database.move
        self.pid, self.name = process.self_pid(), str(options.get("name", NAME))
        holder, name = pid_to_stored(self.pid), self.name
        self.ledger = Ledger(self.database, holder, claim_time)
        self.timetable = Timetable(planned)
        self.deployment = Deployment(name, holder, self.timetable, entries.jobs)
        self.stored = StoredEntries(self.ledger, entries, limits)
        self.requests = Requests(self, planned)
        self.roster = self.deployment.roster
        self.peers = Peers(self.node, name, planned)
        keep = in_seconds(options.get("keep", KEEP_ROWS_TIME))
        self.pruning = Pruning(name, self.database, keep, self.roster)
        self.jobs = Jobs(options, self.timetable, self.stored, limits, self.record)
        self.problem = Problem(self.node, LOG, "cron_ledger", name)
        self.is_open = False
        self.tables = set[str]()  # those that the ledger had when it was last opened
        self.step = MAX_STEP  # smaller after a failure, which too much work may have caused
        self.ends: list[End] = []  # not in the ledger yet
        self.gathering_time = 0.0  # seconds that the next tick waits for jobs that have just begun
        self.next_delayed: datetime | None = None
        self.may_wait = True  # whether a slot may wait for the end of a job
        self.now = EPOCH  # by the ledger's clock, at the last tick
        self.next_poll = self.next_renewal = float("-inf")
        self.idle_counters: dict[str, int] | None = None  # what the last poll read, if it was idle
        self.expects_news = False  # whether the next poll needs more than the counters
        self.is_draining = False  # ``note_draining`` updates this at the start of each turn
        self.silent = False
        self.timer: Ref | None = None
        self.woken = False

    def begin(self) -> None:
        """Begin to work. Raises ``StoreRefused`` if the ledger can never be used."""
        resources.own(self.ledger, self.ledger.abandon_job_transactions)  # a kill skips ``end``
        try:
            self.enter()
        except StoreError as error:
            if isinstance(error, StoreRefused) and not self.has_moved(error):
                raise
            self.failed(error)
            self.requests.fail_waiting(error)
        self.wake()

    # Time.

    def tick(self) -> None:
        self.woken = True  # this tick records the ends that it gathers
        if self.gathering_time:
            self.gather_ends(self.gathering_time)
        self.woken, self.gathering_time = False, 0.0
        began = self.node.clock.now()
        try:
            self.check_job_transactions()
            self.enter()
            self.turn()
        except StoreError as error:
            self.failed(error)
            self.requests.fail_waiting(error)
            left = min(RETRY_INTERVAL, self.poll_time) - (self.node.clock.now() - began)
            if self.database.is_full:
                left = min(left, self.pruning.make_room())
        else:
            if self.node.clock.now() >= self.pruning.next_step:
                self.pruning.step()
            left = self.seconds_until_due()
        if self.timer is not None:
            process.cancel_timer(self.timer)
        self.timer = process.send_after(self.pid, TICK, max(0.0, left))

    def gather_ends(self, seconds: float) -> None:
        """Wait a moment for more jobs to end, so that one transaction records them all."""
        until = self.node.clock.now() + seconds
        while self.jobs.running and (left := until - self.node.clock.now()) > 0:
            self.jobs.wait(left)

    def failed(self, error: StoreError) -> None:
        """Report that the ledger cannot be used, and check everything when it is back."""
        self.silent, self.is_open = True, False
        self.next_poll = self.next_renewal = float("-inf")
        self.step = max(LEAST_STEP, self.step // 2)
        self.forget()
        if not self.has_moved(error):
            text = f"{self.node.name}: cron cannot use its ledger, so no job starts: {error}"
            self.problem.report(text, ERROR if isinstance(error, StoreRefused) else WARNING)

    def has_moved(self, error: StoreError) -> bool:
        """Return whether an error only says that this node must follow its ledger."""
        return self.move is not None and isinstance(error, LedgerMoved)

    def forget(self) -> None:
        self.idle_counters = None
        self.deployment.forget()
        self.stored.forget()

    def check_job_transactions(self) -> None:
        """Roll back the transactions of dead jobs. Raises ``StoreError`` if a job keeps the lock.

        This process does not wait for such a job, because it must stay free to kill it in time.
        """
        for database, (claim, pid) in list(self.ledger.job_transactions.items()):
            is_dead = pid is not None and pid not in self.node.procs
            database.enforce_limit(is_dead or self.jobs.has_ended(claim))
            since = database.locked_since
            if since is not None and clocks.monotonic() - since >= self.database.request_timeout:
                raise StoreError(
                    f"the job {claim.id} keeps it locked inside slot.transaction(). Do slow work "
                    "before that block; if the job may hang, give its entry a timeout"
                )

    def wake(self) -> None:
        """Have a tick after the messages that have arrived already."""
        if not self.woken:
            self.woken = True
            process.send(self.pid, TICK)

    def poll_now(self) -> None:
        """Have a tick that reads everything."""
        self.next_poll = self.next_renewal = float("-inf")
        self.wake()

    def changed(self) -> None:
        """Take up at once what a request has written to the ledger."""
        self.next_poll, self.expects_news = float("-inf"), True
        self.wake()

    def record(self, end: End) -> None:
        self.ends.append(end)
        self.wake()

    def seconds_until_due(self) -> float:
        is_copying = self.move is not None and self.move.is_copying
        if self.deployment.pending or not self.deployment.has_joined or is_copying:
            return 0.0
        first = min(self.next_poll, self.next_renewal, self.pruning.next_step)
        left = first - self.node.clock.now()
        if (at := self.next_due()) is not None:
            left = min(left, (at + self.delay_at(at) - self.database.now()).total_seconds())
        return left

    def next_due(self) -> datetime | None:
        """Return when the next slot is due, or may run, by the ledger's clock."""
        if self.is_draining:
            return None
        times = (self.timetable.next_due(), self.stored.next_due(), self.next_delayed)
        return min(filter(None, times), default=None)

    def note_draining(self) -> None:
        """Record whether the tree is draining: it is about to stop, but has no deadline yet.

        Many slots may fall due during a drain. If this node recorded them without running any, the
        first slot would block the later ones. So the node leaves these slots to other nodes, or to
        its next start.
        """
        self.is_draining = is_leaving(current()) and not self.node.deadline.applies_to(self.pid)

    def delay_at(self, due: datetime) -> timedelta:
        """Return how long this node leaves a slot to others, so that not all queue for the lock."""
        goes_first = self.jobs.running or self.ends or self.roster.goes_first(micros(due))
        return timedelta() if goes_first else HEAD_START

    # Transactions.

    def open(self) -> None:
        """Open the ledger. That creates missing tables, so first report those that it has lost."""
        if self.tables:
            for table in sorted(self.tables - self.database.present_tables()):
                report_vanished(table)
        self.database.open()
        if (place := self.database.place) is not None:
            hooks.protect(place)
        self.tables = self.database.present_tables()
        self.is_open = True

    def follow_move(self) -> None:
        """Use the host's file or the cluster's database. Claims move with the other rows."""
        database = self.database if self.move is None else self.move.advance(self.ledger.holder)
        if database is not self.database:
            self.database = self.ledger.database = self.pruning.ledger.database = database
            self.is_open, self.tables, self.ledger.survey = False, set[str](), None
            self.deployment.has_joined, self.deployment.identity = False, None
            self.forget()

    def enter(self) -> None:
        """Connect to the ledger and record the crontab, as far as that is necessary."""
        deployment = self.deployment
        self.follow_move()
        if not self.is_open:
            self.open()
        if deployment.has_joined:
            return
        if deployment.identity is None and isinstance(self.database, DefaultDatabase):
            where = "%s: the ledger of cron is %s, for the programs of this user on this host"
            LOG.info(where, self.node.name, self.database.path)
        with self.ledger.turn() as turn:
            found = deployment.join(turn)
        earlier = deployment.identity
        deployment.joined(*found, instant(turn.now))
        if self.tables and earlier not in (None, deployment.identity):
            report_vanished("otpy_cron_number")  # another node may have created the tables again
        self.pruning.wait_for_earlier_nodes()
        self.next_poll = self.next_renewal = float("-inf")
        self.stored.forget()
        self.stored.was_set_back |= self.roster.was_set_back
        self.committed()
        while deployment.has_joined and deployment.pending:
            with self.ledger.turn() as turn:
                if deployment.follow(turn, renews=False):
                    deployment.write_pending(turn, self.step)
            self.committed()

    def turn(self) -> None:
        """Do one transaction, if there is a reason: record what has ended, claim what is due."""
        self.follow_clock()
        self.note_draining()
        agenda = self.agenda()
        if agenda is None:
            return
        if self.is_idle(agenda):
            self.tick_off(agenda)
            return
        without_lock = None if agenda.writes else self.try_reading(agenda)
        turn, verdicts = without_lock or self.write(agenda)
        if not self.deployment.has_joined:
            return
        self.tick_off(agenda)
        self.committed()
        if self.ledger.put_back_if_lapsed(turn):
            self.poll_now()
        elif verdicts is not None:
            self.carry_out(verdicts)
            self.plan_next_decision(turn, agenda, verdicts)

    def is_idle(self, agenda: Agenda) -> bool:
        """Return whether one query shows that nothing has happened since the last poll."""
        if not agenda.only_polls:
            return False
        before, self.idle_counters = self.idle_counters, self.ledger.idle_counters(self.poll_time)
        return before is not None and before == self.idle_counters

    def try_reading(self, agenda: Agenda) -> tuple[Turn, Verdicts | None] | None:
        """Do a turn without the lock; return None if it has found something to write."""
        verdicts = None
        with self.ledger.read_only_turn() as turn:
            if self.deployment.follow(turn, agenda.renews):
                verdicts = self.decide(turn, agenda)
        if not turn.is_complete:
            self.forget()
            return None
        if self.deployment.has_joined and (agenda.renews or self.roster.must_speak):
            with self.ledger.write_only_turn(only_whole_rows=not agenda.claims) as renewal:
                self.roster.stay(renewal)
                renewal.renew(agenda.claims)
        return turn, verdicts

    def write(self, agenda: Agenda) -> tuple[Turn, Verdicts | None]:
        self.idle_counters = None
        with self.ledger.turn() as turn:
            if not self.deployment.follow(turn, agenda.renews):
                return turn, None
            if agenda.renews:
                turn.renew(agenda.claims)
            return turn, self.decide(turn, agenda)

    def follow_clock(self) -> None:
        """Read the ledger's clock, and plan all entries anew if it was set back."""
        before, self.now = self.now, self.database.now()
        if self.now < before - SET_BACK:
            LOG.warning("%s: the clock of cron was set back to %s", self.node.name, self.now)
            self.timetable.set_back(self.now)
            self.stored.was_set_back = self.expects_news = True

    def agenda(self) -> Agenda | None:
        """Return what a transaction has to do now, or None if none is needed."""
        began, first = self.node.clock.now(), self.next_due()
        renews = began >= self.next_renewal
        polls = renews or began >= self.next_poll
        delay = self.delay_at(first) if first is not None and first <= self.now else timedelta()
        is_due = first is not None and first + delay <= self.now
        is_pending, claims = bool(self.deployment.pending), self.jobs.claims()
        if not (polls or is_due or is_pending or self.ends):
            return None
        may_wait = self.may_wait or any(end.state == "waiting" for end in self.ends)
        writes = (is_due and not delay) or is_pending or bool(self.ends) or self.ledger.must_recover
        is_busy = renews or is_due or writes or claims or self.expects_news
        return Agenda(
            began,
            polls,
            renews,
            settles=polls or is_due or is_pending or may_wait,
            only_polls=not is_busy and self.deployment.has_booted,
            writes=writes,
            ends=list(self.ends),
            claims=claims,
        )

    def decide(self, turn: Turn, agenda: Agenda) -> Verdicts | None:
        """Record the ends of jobs and the slots that are due, and decide about the open ones."""
        turn.finish_all(agenda.ends)
        if agenda.renews:
            self.jobs.review(turn)
            self.stored.review(turn, self.roster)
        added: list[bool] = []
        if self.is_draining:
            self.deployment.write_pending(turn, self.step)
        else:
            added = [one.add_due(turn, self.step) for one in (self.deployment, self.stored)]
        if not (agenda.settles or any(added)):
            return None
        room = self.limits.room()
        if self.is_draining or self.node.deadline.applies_to(self.pid):
            # Start no more jobs, because the coming stop might interrupt them.
            room = dict.fromkeys(room, 0)
        return turn.settle(
            agenda.claims,
            self.stored.terms,
            room,
            polls=agenda.polls,
            step=self.step,
            load=self.stored.load,
        )

    def tick_off(self, agenda: Agenda) -> None:
        del self.ends[: len(agenda.ends)]
        if agenda.polls:
            self.next_poll, self.expects_news = agenda.began + self.poll_time, False
            self.peers.check(self.roster.nodes)
        if agenda.renews:
            self.next_renewal = agenda.began + self.renewal
        if self.node.clock.now() - agenda.began < QUICK_TURN:
            self.step = min(2 * self.step, MAX_STEP)
        self.silent = False
        self.problem.clear(f"{self.node.name}: the ledger of cron answers again")

    def plan_next_decision(self, turn: Turn, agenda: Agenda, verdicts: Verdicts) -> None:
        """Note when the open slots need the next transaction."""
        self.next_delayed, self.may_wait = verdicts.next_delayed, verdicts.others_open
        # The start of the cluster is known when dead nodes can be told from living ones.
        if not self.deployment.has_booted and turn.now < self.ledger.trusts_at:
            at = instant(self.ledger.trusts_at)
            self.next_delayed = min(self.next_delayed or at, at)
        if len(verdicts.run) >= LEAST_STEP:
            self.gathering_time = min(GATHERING_TIME, (self.node.clock.now() - agenda.began) / 2)
        self.limits.awaited = self.ledger.backlog.awaited(turn.now)
        if agenda.renews:
            self.jobs.review_limits()
        if agenda.polls:
            self.stored.drop_idle(self.jobs.running)

    def committed(self) -> None:
        """Report what the transactions have ended without running it."""
        self.deployment.committed()
        closed, self.ledger.closed = self.ledger.closed, []
        for id_, name, state, reason in closed:
            if state != "skipped":
                LOG.error("%s: %s is %s: %s", self.node.name, id_, state, reason)
            if reason.startswith(DIED):
                self.jobs.problems.failed(name, f"{reason} ({id_})", self.database.now())
            self.jobs.emit(state, name, id_, reason)

    def carry_out(self, verdicts: Verdicts) -> None:
        for claim, reason in verdicts.lost:
            self.jobs.stop(claim, reason)
        for claim, holder in verdicts.taken_over.items():
            text = "%s: %s was interrupted, because its node died (%s); attempt %d begins here"
            LOG.warning(text, self.node.name, claim.id, holder.partition("/")[0], claim.attempt)
            reason = f"{DIED} ({claim.id})"
            self.jobs.problems.failed(claim.name, reason, self.database.now(), claim.attempt - 1)
        for claim in verdicts.run:
            self.jobs.run(claim, verdicts.keys[claim])
        if self.ledger.is_unsure:  # a claim was put back
            self.poll_now()

    # Stopping.

    def end(self) -> None:
        """Let the jobs finish, and hand on those that cannot."""
        clock, deadline = self.node.clock, self.node.deadline
        has_deadline = deadline.keep(self.pid)
        default = inf if has_deadline else SHUTDOWN_TIMEOUT
        limit = clock.now() + (default if self.shutdown is None else self.shutdown) - LAST_SECOND
        until = min(limit, deadline.end_of(WORK, self.pid))
        while self.jobs.claims() and (left := until - clock.now()) > 0:
            self.wait_and_answer(min(left, self.renewal, RETRY_INTERVAL if self.silent else left))
            self.gather_ends(min(GATHERING_TIME, left / 2))
            if clock.now() < until:
                self.write_down()
        self.jobs.give_up()
        until = min(limit, deadline.end_of(SAVING, self.pid), clock.now() + LAST_ATTEMPTS_TIME)
        if not self.ends:  # the others notice that this node has left, at the latest by its silence
            self.database.request_timeout = LAST_SECOND
        while not self.write_down(leave=True) and (self.ends or self.ledger.is_unsure):
            if clock.now() + RETRY_INTERVAL > until:
                ended = ", ".join(f"{end.claim.id} ({end.state})" for end in self.ends[:10])
                ended = ended or "slots that it has claimed just now"
                text = f"cron stops, but its ledger will take these for interrupted: {ended}"
                deadline.report_loss(LOG, f"{self.node.name}: {text}")
                break
            process.sleep(RETRY_INTERVAL)
        (self.move or self.database).close()

    def wait_and_answer(self, seconds: float) -> None:
        """Do what ``Jobs.wait`` does, and answer calls meanwhile, because a job may make some."""
        until = self.node.clock.now() + seconds
        while (left := until - self.node.clock.now()) > 0:
            try:
                item = process.receive(
                    where=lambda one: isinstance(one, Call) or self.jobs.concerns(one), timeout=left
                )
            except ReceiveTimeout:
                return
            if not isinstance(item, Call):
                self.jobs.handle(item)
                return
            gen_server.reply(item.from_, self.requests.answer(item.request, item.from_))

    def write_down(self, leave: bool = False) -> bool:
        """Record ends, and keep the claims of the jobs that go on while this process stops.

        Kill a job that another node runs again. Any other job may still finish, and be recorded.
        """
        until = self.node.deadline.end_of(RECORDING if leave else SAVING, self.pid)
        left = max(LEAST_REQUEST_TIME, until - self.node.clock.now())
        database, usual = self.database, self.database.request_timeout
        database.request_timeout = min(usual, left)
        try:
            self.check_job_transactions()
            if self.move is not None and self.database is self.move.file:
                self.follow_move()
            with self.ledger.turn() as turn:
                lost = [] if leave else turn.taken_over(self.jobs.claims())
                turn.finish_all(self.ends)
                turn.renew(self.jobs.claims())
                if leave:
                    self.roster.leave(turn)
                else:
                    self.roster.stay(turn)
        except StoreError as error:
            self.failed(error)
            self.requests.fail_waiting(error)
            return False
        finally:
            database.request_timeout = usual  # the ledger may outlive this node
        self.silent = False
        self.ends.clear()
        self.committed()
        for claim in lost:
            self.jobs.stop(claim, LOST_REASON)
        return True
