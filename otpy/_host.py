"""Hosts: the code that runs a supervision tree and stops it. All stop it in these steps.

| step              | ``otpy run``                     | a web worker                       |
|-------------------|----------------------------------|------------------------------------|
| leave             | at the signal                    | the same, before its last requests |
| drain             | serves for ``--drain`` seconds   | waits for its replacement          |
| cut a start short | shortly before the deadline      | after a second, under WSGI         |
| stop the children | by the deadline                  | the same                           |
| name what is late | in its last line and exit code   | in the log                         |
| stop the node     | in the time that is left         | the same, if the node is its own   |

``Node.stop`` stops the trees that have no host, with the same functions of ``_behaviours``.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from math import inf

from otpy import gen_server, process
from otpy._behaviours._singleton.claims import Claims, leave
from otpy._behaviours._supervision.children import AWAITED_CANDIDATE, CALL_OFF, stop_in_time
from otpy._behaviours._supervision.stop_limits import awaited, in_init, report_late
from otpy._runtime.logger import Logger, logger
from otpy._runtime.node import Node
from otpy._runtime.ports import SystemClock
from otpy._runtime.reports import shown_process
from otpy._system import clocks
from otpy._system.siblings import is_running, siblings
from otpy.terms.pid import Pid
from otpy.terms.reasons import KILL

# Relies on internals of gunicorn: a reload starts the new workers before it stops the old workers.
# If that changes, jobs pause during a reload. Check with tests/asgi/test_rolling_deploy.py.

LEAST_STEP_TIME = 0.1  # seconds for each later step when earlier ones have used up the time
# Seconds for which a web worker's standby waits before it replaces a holder that has stopped
# gracefully. If all workers are being stopped, the standby's worker gets its signal in this time.
TAKEOVER_PAUSE = 0.3
SUCCESSOR_SHARE = 0.5  # the share of a stop's time that is spent waiting for a starting worker
POLL_INTERVAL = 0.05  # seconds between two polls of the new workers


@dataclass(frozen=True)
class PendingStart:
    """The start of a tree, which may still be under way when the stop begins."""

    wait: Callable[[float], bool]  # waits for so many seconds; returns whether the start is over
    grace_times: Iterable[float]  # the seconds to wait before each round of kills
    # If this is True, the function of ``election.once`` is not killed, and neither is a supervisor
    # that is stopping its children.
    spares_begun_work: bool


class Host:
    """The host of one tree, whose stop may take ``shutdown`` seconds."""

    setting: str  # how a message names the option that ``shutdown`` comes from

    def __init__(self, shutdown: float, log: Logger) -> None:
        self.shutdown = shutdown
        self.log = log
        self.top: Pid | None = None  # the supervisor at the top, once the tree has started
        self.until = inf  # the end of the stop, by ``time.monotonic``

    def time_left(self) -> float:
        """Return the seconds that are left for the stop. The first call starts the countdown."""
        now = clocks.monotonic()
        self.until = min(self.until, now + self.shutdown)
        return max(0.0, self.until - now)

    def stop_tree(self, node: Node, drain: Callable[[], None], with_node: bool = True) -> bool:
        """Stop the tree, but not yet the node; return whether the tree has ended in time.

        The caller must be a process of the node. Pass ``with_node=False`` if the node will keep
        running, so that the deadline applies only to the tree.
        """
        try:
            self.leave(node)
            drain()
        finally:  # the children also stop gracefully if the drain is cancelled
            tree = None if with_node else self.top
            node.deadline.begin(self._time_for_children(), tree, self.setting)
            is_in_time = self.cut_start_short(node)
            if is_in_time:
                is_in_time = self.stop_children(node, self._time_for_children())
            if not is_in_time:
                self.kill_late(node)
        return is_in_time

    def _time_for_children(self) -> float:
        return max(min(LEAST_STEP_TIME, self.shutdown), self.time_left())

    # The steps, in their order.

    def leave(self, node: Node) -> None:
        """Keep the tree from taking over any more work from other nodes."""
        if (top := self.top) is not None:
            leave(node, top)

    def cut_start_short(self, node: Node) -> bool:
        """End a start that is under way; return whether it has ended before the deadline.

        A child that hangs in its ``init`` is killed, so that the others can still stop gracefully.
        """
        if (start := self.call_off_start()) is None:
            return True
        for seconds in start.grace_times:
            if start.wait(seconds):
                return True
            self._kill_starting(node, start.spares_begun_work)
        return start.wait(self.time_left())

    def call_off_start(self) -> PendingStart | None:
        """Give up on starting the tree; return how to wait for a start that may have begun."""
        return None

    def _kill_starting(self, node: Node, spares_begun_work: bool) -> None:
        for proc in in_init(node):
            candidate = (proc.dictionary or {}).get(AWAITED_CANDIDATE)
            if candidate and spares_begun_work:
                gen_server.cast(candidate, CALL_OFF)
            elif not (spares_begun_work and proc.pid in node.deadline.kept_by):
                late = (awaited(node, candidate) if candidate else None) or proc
                text = f"killed {shown_process(late)}, which was still starting"
                process.exit(late.pid, KILL)
                node.deadline.report_loss(self.log, text, killed=late.pid)

    def stop_children(self, node: Node, seconds: float) -> bool:
        """Stop the tree gracefully; return whether it has ended in time."""
        top = self.top
        return top is None or not process.alive(top) or stop_in_time(top, seconds)

    def kill_late(self, node: Node) -> None:
        """Name what has held up the stop, and kill the tree."""
        raise NotImplementedError

    def stop_node(self, node: Node) -> None:
        """Stop the node. This kills all its processes, so the caller must not be one of them."""
        if orphans := node.stop(max(LEAST_STEP_TIME, self.time_left())):
            self.name_orphans(node, orphans)

    def name_orphans(self, node: Node, orphans: list[Pid]) -> None:
        """Name the processes whose code still runs after the end of the node."""
        self.log.warning("bodies that run on after the node's end: %s", orphans)


class WebHost(Host):
    """The host in a worker of a web server, which hands its jobs over to the other workers.

    ``kill -HUP`` lets gunicorn start all new workers and stop the old ones at the same moment. If
    the old ones left at once, nobody would run their jobs while the new ones import the
    application. So an old worker waits for the first of them, which it can find only on Linux.
    """

    setting = "shutdown= of asgi.lifespan, asgi.Lifespan or asgi.running"

    def __init__(self, shutdown: float, log: Logger) -> None:
        super().__init__(shutdown, log)
        self._up_since = SystemClock.boottime()
        # When its stop begins, this worker notes the process ids of the workers that are still
        # starting, and the names of the nodes that are ready.
        self._successors: set[int] | None = None
        self._peers: set[str] = set()

    def pause_takeovers(self, node: Node) -> None:
        """Let standbys wait a moment, because all workers may have been asked to stop."""
        node.own(Claims).takeover_pause = TAKEOVER_PAUSE

    def note_start(self, top: Pid) -> None:
        """Note that the tree is up. A worker that starts from now on may replace this one."""
        self._up_since = SystemClock.boottime()
        self.top = top

    def leave(self, node: Node) -> None:
        super().leave(node)
        if node.router is not None and self._successors is None:
            self._peers = _ready_peers(node)
            names = " ".join(self._peers)  # ``worker_node`` puts the process id into a name
            self._successors = {pid for pid in siblings(self._up_since) if f"-{pid}@" not in names}

    def expects_successor(self, node: Node) -> bool:
        """Return whether new workers are starting, none of which has joined the cluster yet."""
        return any(map(is_running, self._successors or ())) and _ready_peers(node) <= self._peers

    def await_successor(self, node: Node) -> None:
        """Keep the tree running until a new worker can take over, for a share of the time."""
        reserve = self.shutdown * (1 - SUCCESSOR_SHARE)
        if self.top in node.procs:
            while self.time_left() > reserve and self.expects_successor(node):
                process.sleep(POLL_INTERVAL)

    def kill_late(self, node: Node) -> None:
        if (top := self.top) is not None:
            late = f"the supervision tree did not stop within {self.shutdown} s"
            # Use this logger under WSGI too, because users' log filters may expect the line there.
            report_late(node, top, logger("otpy.asgi"), f"{late}; what is left is killed")
            process.exit(top, KILL)


def _ready_peers(node: Node) -> set[str]:
    """Return the connected nodes that run each horde which has children to hand over."""
    router, hordes = node.router, node.listings.get("horde")
    members = [one["members"] for one in hordes(False) if one["children"]] if hordes else []
    return set() if router is None else set(router.nodes()).intersection(*members)
