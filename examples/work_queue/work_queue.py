"""A queue of work with back-pressure: a process that submits to a full queue waits for room.

The workers ask the queue for jobs. If a worker crashes or is killed, its job goes to another
worker, so a job must be safe to begin twice. A job that ends two workers has failed. The process
that submitted a job gets ``Finished`` or ``Failed`` as a message. The queue lives in memory, so
the jobs are lost if the queue itself crashes.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from otpy import (
    ChildSpec,
    Down,
    From,
    GenServer,
    Next,
    NoReply,
    Ok,
    Pid,
    Reply,
    Supervisor,
    Task,
    gen_server,
    process,
    self_pid,
    supervisor,
)

QUEUE = "WorkQueue.Queue"
ATTEMPTS = 2
Work = Callable[[], Any]


class Closed(Exception):
    """The queue is being drained and takes no more work."""


@dataclass(frozen=True)
class Finished:
    """Tells the submitter of a job what the job has returned."""

    job: int
    value: Any


@dataclass(frozen=True)
class Failed:
    """Tells the submitter of a job the exit reason of the job's last worker."""

    job: int
    reason: Any


@dataclass(slots=True)
class Job:
    number: int
    work: Work
    submitter: Pid
    attempts: int = 0


@dataclass(slots=True)
class State:
    limit: int
    last: int = 0
    closed: bool = False
    waiting: deque[Job] = field(default_factory=deque[Job])
    blocked: deque[tuple[From, Work]] = field(default_factory=deque[tuple[From, Work]])
    idle: deque[From] = field(default_factory=deque[From])
    busy: dict[Pid, Job] = field(default_factory=dict[Pid, Job])
    drains: list[From] = field(default_factory=list[From])
    watched: set[Pid] = field(default_factory=set[Pid])


class Queue(GenServer[State]):
    @classmethod
    def start_link(cls, limit: int, /) -> Pid:
        return gen_server.start_link(cls, limit, name=QUEUE)

    def init(self, arg: int) -> Ok[State]:
        return Ok(State(arg))

    @gen_server.request(raises=Closed)
    def submit(self, state: State, work: Work) -> int | NoReply[State]:
        """Reply with the job's number, once the queue has room for the job."""
        if state.closed:
            raise Closed
        submitter = gen_server.caller()
        watch(submitter.pid, state)
        state.blocked.append((submitter, work))
        advance(state)
        return NoReply()

    @gen_server.request
    def pull(self, state: State) -> Reply[State, Work] | NoReply[State]:
        """Reply with the next work, as soon as there is some."""
        worker = gen_server.caller()
        watch(worker.pid, state)
        state.idle.append(worker)
        advance(state)
        return NoReply()

    @gen_server.request
    def finish(self, state: State, worker: Pid, value: Any) -> None:
        """Pass the result of a worker's job on to the process that submitted the job."""
        job = state.busy.pop(worker)
        process.send(job.submitter, Finished(job.number, value))
        advance(state)

    @gen_server.request
    def drain(self, state: State) -> NoReply[State]:
        """Take no more work, and reply when all jobs are done."""
        close(state)
        state.drains.append(gen_server.caller())
        advance(state)
        return NoReply()

    def handle_info(self, message: Any, state: State) -> Next[State]:
        match message:
            case Down(pid=Pid() as pid, reason=reason):
                forget(pid, state)
                if pid in state.busy:
                    give_back(state.busy.pop(pid), reason, state)
                advance(state)
        return NoReply(state)


def watch(pid: Pid, state: State) -> None:
    if pid not in state.watched:
        state.watched.add(pid)
        process.monitor(pid)


def forget(pid: Pid, state: State) -> None:
    """Remove a process that has ended from those that work or wait for room."""
    state.watched.discard(pid)
    state.idle = deque(one for one in state.idle if one.pid != pid)
    state.blocked = deque(one for one in state.blocked if one[0].pid != pid)


def give_back(job: Job, reason: Any, state: State) -> None:
    if job.attempts < ATTEMPTS:
        state.waiting.appendleft(job)
    else:
        process.send(job.submitter, Failed(job.number, reason))


def close(state: State) -> None:
    """Refuse the callers that wait for room, because they have nothing in the queue yet."""
    state.closed = True
    while state.blocked:
        gen_server.reply_error(state.blocked.popleft()[0], Closed())


def advance(state: State) -> None:
    """Everything that can go on now: jobs to workers, producers into the room that is made."""
    while True:
        if state.idle and state.waiting:
            worker, job = state.idle.popleft(), state.waiting.popleft()
            job.attempts += 1
            state.busy[worker.pid] = job
            gen_server.reply(worker, job.work)
        elif state.blocked and (state.idle or len(state.waiting) < state.limit):
            from_, work = state.blocked.popleft()
            state.last += 1
            state.waiting.append(Job(state.last, work, from_.pid))
            gen_server.reply(from_, state.last)
        else:
            break
    if not state.waiting and not state.busy:
        while state.drains:
            gen_server.reply(state.drains.pop(), None)


class Worker(Task[None], restart="permanent"):
    """Does one job after the other, on a thread of its own."""

    @classmethod
    def run(cls, arg: object, /) -> None:
        while True:
            work = gen_server.call(QUEUE, Queue.pull(), None)
            gen_server.cast(QUEUE, Queue.finish(self_pid(), work()))


@dataclass(frozen=True)
class Options:
    """``limit`` jobs may wait, ``workers`` are done at a time."""

    limit: int
    workers: int


class Workers(Supervisor):
    """A job that fails costs a restart, so there may be many."""

    def init(self, arg: int) -> Any:
        workers = [ChildSpec(n, (Worker.start_link, (n,))) for n in range(arg)]
        return supervisor.init(workers, strategy="one_for_one", max_restarts=100, max_seconds=1.0)


class WorkQueue(Supervisor):
    """The queue and its workers: without the queue they have nothing to do."""

    def init(self, arg: Options) -> Any:
        children = [(Queue, arg.limit), (Workers, arg.workers)]
        return supervisor.init(children, strategy="rest_for_one")


# What users of the queue call.


def submit(work: Work) -> int:
    """The number of the job; waits while the queue is full. Raises ``Closed``."""
    return gen_server.call(QUEUE, Queue.submit(work), None)


def drain() -> None:
    """Take no more work, and wait until all jobs in the queue are done."""
    gen_server.call(QUEUE, Queue.drain(), None)
