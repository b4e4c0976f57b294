"""The choice of the thread that serves the sockets of a node.

Two schedulers can do it: the one of the cluster's own servers (the *host*) and the one of users'
green processes (the *guest*). A message that one thread reads for a process of the other costs a
change of threads, which takes longer than all the work on a small message. So the scheduler that
gets the messages waits at the sockets itself:

- The host serves them at first, and whenever the guest is busy or nothing arrives.
- The guest takes over when messages wake it in quick succession. A call from one green process to
  another on a different node then changes no thread on either side.
- The guest gives the sockets back when nothing has arrived for ``GUEST_IDLE_TIMEOUT`` seconds, or
  when a message wakes the host.
- The host takes them back when a green process has kept the guest busy for ``MAX_UNSERVED_TIME``
  seconds.
"""

import threading
from typing import TYPE_CHECKING

from otpy._runtime._current import THREAD
from otpy._runtime._wakeups import WakeupLock
from otpy._runtime.scheduler import Poller, Scheduler, WakeupPoller

if TYPE_CHECKING:
    from otpy._distribution.zeromq import Wire

GUEST_IDLE_TIMEOUT = 0.01  # seconds without a message until the guest gives the sockets back
# If green processes keep their scheduler from serving the sockets for this many seconds, the
# scheduler of the cluster's own servers takes the sockets back.
MAX_UNSERVED_TIME = 0.002


class Serving:
    """The right to serve the sockets, which one thread has at a time."""

    def __init__(self, sockets: "Wire", host: Scheduler, guest: Scheduler | None) -> None:
        self.sockets = sockets
        self.lock = threading.Lock()  # held by the thread that waits at the sockets or reads them
        self.host = SchedulerPoller(self, host)
        self.guest = None if guest is None or guest is host else SchedulerPoller(self, guest)
        self.wanted = self.host  # the scheduler that serves next
        self.server: SchedulerPoller | None = None  # the scheduler that holds the lock
        self.reading = False  # true while it delivers what has arrived
        self.turns = 0
        self.over = False

    def begin(self) -> None:
        """Let both schedulers wait here while they have nothing to run."""
        self._set_poller(self.host, self.host)
        if self.guest is not None:
            self._set_poller(self.guest, self.guest)

    def _set_poller(self, seat: "SchedulerPoller", poller: Poller) -> None:
        seat.sched.post(None, lambda: seat.sched.set_poller(poller))

    def wakeup(self) -> None:
        """Wake the thread that serves the sockets, from any thread, because a job is queued."""
        server = self.server  # read after the job was queued: see ``SchedulerPoller.serve``
        if server is not None:
            server.sched.wakeup()
        elif self.wanted is self.host or THREAD.sched is not self.wanted.sched:
            self.host.sched.wakeup()
        # The guest itself has queued it, and serves soon. If it does not, the host takes over.

    def is_here(self) -> bool:
        """Return whether the calling thread serves the sockets now."""
        server = self.server
        return server is not None and server.sched is THREAD.sched

    def catch_up(self) -> None:
        """Hand in what threads of this node have sent to processes of the serving scheduler.

        It may be the cause of the next message from a socket, which must not overtake it.
        """
        server = self.server
        if server is not None and server.sched.inbound:
            server.sched.poll()

    def end(self) -> None:
        """Stop serving, because the sockets are closed. The schedulers go on."""
        self.over = True
        self._set_poller(self.host, WakeupPoller())
        if self.guest is not None:
            self._set_poller(self.guest, WakeupPoller())


class SchedulerPoller:
    """A scheduler's poller. It waits at the sockets, or for a wakeup while another serves."""

    def __init__(self, serving: Serving, sched: Scheduler) -> None:
        self.serving = serving
        self.sched = sched
        self._wakeup_lock = WakeupLock()  # released by a wakeup
        self._wakeup_lock.acquire()
        self._polls = False  # true while the thread waits at the sockets
        self._woken = float("-inf")  # when the other scheduler last woke this one with a message

    def wake(self) -> None:
        serving = self.serving
        if serving.reading and serving.server is not self and serving.is_here():
            now = self.sched.now()
            if self is serving.host or now - self._woken < GUEST_IDLE_TIMEOUT:
                serving.wanted = self
            self._woken = now
        try:
            self._wakeup_lock.release()
        except RuntimeError:
            pass  # another thread has woken it already
        if self._polls:  # read after the release: see ``serve``
            serving.sockets.wake()

    def wait(self, seconds: float) -> None:
        serving = self.serving
        if serving.over:
            self._wakeup_lock.acquire(timeout=seconds)
        elif self is serving.host:
            if serving.wanted is self:
                if not self.serve(seconds):
                    self._follow(seconds)
            elif not (serving.sockets.has_work() and self.serve(0.0)):
                self._follow(seconds)
        elif serving.wanted is not self or not self._serve_as_guest(seconds):
            self._wakeup_lock.acquire(timeout=seconds)

    def poll(self) -> None:
        serving = self.serving
        if not serving.over and serving.wanted is self:
            self.serve(0.0)

    def serve(self, seconds: float) -> bool:
        """Wait at the sockets, and serve them once. Return False if another thread does."""
        serving, sockets = self.serving, self.serving.sockets
        if not serving.lock.acquire(blocking=False):
            return False
        try:
            serving.server = self
            # A thread that queues a job or wakes this one from now on sees these flags. One that
            # did so before is seen by the checks that follow.
            self._polls = True
            if self._wakeup_lock.acquire(blocking=False) or sockets.has_work():
                seconds = 0.0
            events = sockets.poll(seconds)
            self._polls = False
            self._wakeup_lock.acquire(blocking=False)
            self.sched.awake()
            if events:
                self._woken = self.sched.now()
            serving.turns += 1
            serving.reading = True
            sockets.serve(events)
        finally:
            self._polls = serving.reading = False
            serving.server = None
            serving.lock.release()
        if self is not serving.host and (serving.wanted is not self or sockets.has_work()):
            serving.host.sched.wakeup()  # this thread may be busy from now on
        return True

    def _serve_as_guest(self, seconds: float) -> bool:
        """Serve the sockets, and give them back if nothing arrives. Return False if not served."""
        serving = self.serving
        served = self.serve(
            GUEST_IDLE_TIMEOUT if seconds < 0.0 else min(seconds, GUEST_IDLE_TIMEOUT)
        )
        if served and self.sched.now() - self._woken > GUEST_IDLE_TIMEOUT:
            serving.wanted = serving.host
            serving.host.sched.wakeup()
        return served

    def _follow(self, seconds: float) -> None:
        """Wait for a wakeup while the guest serves the sockets, and take over if it does not."""
        serving = self.serving
        until = float("inf") if seconds < 0.0 else self.sched.now() + seconds
        turns = -1
        while not self._wakeup_lock.acquire(timeout=MAX_UNSERVED_TIME):
            if self.sched.now() >= until:
                return
            if not serving.lock.locked():
                if turns == serving.turns or serving.sockets.has_work():
                    serving.wanted = self
                    return
                turns = serving.turns
