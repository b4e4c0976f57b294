"""A candidate in an OS process of its own (``worker.py``), for the rows about stores."""

import os
import pickle
import queue
import threading
import time
from contextlib import ExitStack
from typing import Any

from otpy import GenServer, Leader, Ok, gen_server, start_node, supervisor
from otpy._runtime.ports import SystemClock
from otpy.election import in_database
from otpy.election.store import Acquired, StoreElection

TIMEOUT = 60.0  # seconds in which somebody must lead


class Job(Leader[Any]):
    """Notes when it leads."""

    elections: "queue.Queue[float]" = queue.Queue()

    def init(self, arg: Any) -> Any:
        return Ok(arg)

    def elected(self, state: Any, lease: Any) -> None:
        self.elections.put(time.monotonic())


class Idle(GenServer[int]):
    """Notes that it has started, and does nothing."""

    starts: "queue.Queue[int]" = queue.Queue()

    async def init(self, number: int) -> Any:
        self.starts.put(number)
        return Ok(number)


def job(election: StoreElection) -> type[Job]:
    """Return a class of leaders in this election."""
    return type("Job", (Job,), {"elections": queue.Queue()}, election=election)


def text_of(election: StoreElection) -> str:
    """Return an election as text, for a candidate in another process."""
    return pickle.dumps(election).hex()


def election_of(text: str) -> StoreElection:
    """Return the election that ``text_of`` has written."""
    election: StoreElection = pickle.loads(bytes.fromhex(text))
    return election


class Node:
    """A node with one candidate at a time. Times are those of the host's monotonic clock."""

    def __init__(self, name: str, folder: str, cookie: str) -> None:
        self.stack = ExitStack()
        self.node = self.stack.enter_context(start_node(name, cookie=cookie, directory=folder))

    def stand(self, election: str) -> bool:
        """Start a candidate."""
        self.job = job(election_of(election))
        with self.node.attached():
            self.candidate = gen_server.start(self.job, None)
        return True

    def leads(self) -> float:
        """Wait until the candidate leads; return since when."""
        return self.job.elections.get(timeout=TIMEOUT)

    def stop(self) -> float:
        """Stop the candidate; return when that began."""
        with self.node.attached():
            before = time.monotonic()
            gen_server.stop(self.candidate)
        return before

    def lead_many(self, url: str, count: int) -> bool:
        """Start idle children with an election each, and wait until all of them lead."""
        children = [
            supervisor.child_spec((Idle, n), id=n, election=in_database(f"job{n}", url))
            for n in range(count)
        ]
        self.stack.enter_context(self.node.attached())
        self.stack.callback(supervisor.stop, supervisor.start_link(children))
        for _ in children:
            Idle.starts.get(timeout=TIMEOUT)
        return True

    def rest(self, seconds: float) -> float:
        """Return the cores that the node uses while its children keep their terms."""
        before, began = time.process_time(), time.monotonic()
        time.sleep(seconds)
        assert Idle.starts.empty(), "a leader has lost its term"
        return (time.process_time() - before) / (time.monotonic() - began)

    def close(self) -> None:
        self.stack.close()


class Requests:
    """The same requests without otpy's processes."""

    def stand(self, election: str) -> bool:
        """Take the key, or wait for it."""
        self.taken: queue.Queue[float] = queue.Queue()
        self.stopping: queue.Queue[float] = queue.Queue()
        self.thread = threading.Thread(target=self._take, args=[election_of(election)], daemon=True)
        self.thread.start()
        return True

    def _take(self, election: StoreElection) -> None:
        """Make all requests: a store closes its connection when its thread ends."""
        me = f"process {os.getpid()}"
        store: Any = election.store(me, SystemClock.boottime)
        watch: Any = election.watch(me, SystemClock.boottime)
        answer = store.acquire(None, TIMEOUT)
        while not isinstance(answer, Acquired):
            watch.wait(TIMEOUT)
            answer = store.acquire(answer.session, TIMEOUT)
        self.taken.put(time.monotonic())
        self.stopping.get()
        store.release(answer.session, TIMEOUT)

    def leads(self) -> float:
        """Wait until the key is taken; return since when."""
        return self.taken.get(timeout=TIMEOUT)

    def stop(self) -> float:
        """Give the key back; return when that began."""
        before = time.monotonic()
        self.stopping.put(before)
        self.thread.join()
        return before
