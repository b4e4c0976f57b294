"""The poller of a cluster, which all open pages share.

A page asks as often as it likes. If the same question was asked within the last poll interval, the
page gets that answer, or waits for it. So the nodes get each question once per interval, however
many pages are open, and none without a page.

A node that does not answer is asked apart from the others, so that it holds up one poll only.
Answers are forgotten after ``ANSWER_KEPT_TIME`` seconds, and all of them when the last page closes.

A node that restarts under its name uses the numbers of its pids again. So each answer has the
``incarnation`` of its node, and the text of a pid means a process only together with that.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, cast

from otpy._distribution.mesh import Mesh
from otpy._inspection.cluster import Answer, Cluster
from otpy._runtime.events import MAX_EVENTS
from otpy._system import clocks
from otpy.observer._texts import node_of
from otpy.observer._threads import begin

POLL_INTERVAL = 2.0  # seconds between two polls of a page
MAX_ANSWER_AGE = 0.9 * POLL_INTERVAL  # seconds for which an answer serves other pages
ANSWER_KEPT_TIME = 30.0  # seconds after which an answer is forgotten
NODE_TIMEOUT = 3.0  # seconds for the question whether a node answers
ANSWER_TIMEOUT = 5.0  # seconds for all other questions
LOST_NODE_TIME = 600.0  # seconds after which a lost node is no longer shown
COST_FACTOR = 10  # a costly question is asked again after this many times its duration
HISTORY_EVERY = 10.0  # seconds between two records of a node
KEPT_RECORDS = 360  # records of a node that are kept: an hour
KEPT_EVENTS = 2 * MAX_EVENTS  # all that a node remembers, and as many from before its restart
SILENT = "silent"
# A node knows these questions only if it runs cron, or a horde with a store.
OPTIONAL = frozenset(("crons", "stored_classes", "stored_key"))


def _hold(
    connect: Callable[[], AbstractContextManager[Cluster]],
    opened: "Future[Cluster]",
    closed: threading.Event,
) -> None:
    """Stay connected to a cluster, on a thread of its own, until ``closed`` is set.

    Nobody closes an application that is mounted in another one. If the garbage collector left the
    cluster, it would do so in the middle of whatever its thread does.
    """
    try:
        with connect() as cluster:
            opened.set_result(cluster)
            closed.wait()
    except BaseException as error:
        if opened.done():
            raise
        opened.set_exception(error)


def _incarnations(cluster: Cluster) -> dict[str, str]:
    node = cluster.node
    creations = {**node.connections.peers, node.name: node.creation}
    return {name: f"{one.started:x}-{one.bits:x}" for name, one in creations.items()}


def _ask(
    cluster: Cluster, question: str, of: Iterable[str] | None, timeout: float, **options: Any
) -> list[Answer]:
    # If a node restarts meanwhile, a new pid may get the old incarnation, but never vice versa.
    before = _incarnations(cluster)
    answers = cluster.ask(question, of, timeout, **options)
    known = _incarnations(cluster) | before
    return [one | {"incarnation": known.get(one["node"])} for one in answers]


@dataclass(slots=True)
class CachedAnswers:
    at: float
    answers: "Future[Any]"
    seconds: float = 0.0


@dataclass(slots=True)
class Events:
    incarnation: str | None = None
    latest: int = 0
    error: str | None = None  # why the node did not answer the last time
    by_name: "dict[str, deque[Answer]]" = field(default_factory=dict[str, "deque[Answer]"])

    def add(self, items: Iterable[Answer]) -> None:
        """Keep events. As on the node, frequent ones do not push out the rare ones."""
        for item in items:
            self.by_name.setdefault(item["event"], deque()).append(item)
        for _ in range(sum(map(len, self.by_name.values())) - KEPT_EVENTS):
            max(self.by_name.values(), key=len).popleft()


class ClusterPoller:
    """The questions of all open pages, and what is known of each node meanwhile.

    Several threads ask at the same time, so what is kept may change while it is read.
    """

    def __init__(
        self,
        connect: Callable[[], AbstractContextManager[Cluster]],
        kept_time: float = ANSWER_KEPT_TIME,
    ) -> None:
        self._connect = connect
        self._kept_time = kept_time  # seconds after which an answer is forgotten
        self._closed = threading.Event()
        self._holding: Future[None] | None = None
        self._cluster: Cluster | None = None
        self._opening = threading.Lock()
        self._lock = threading.Lock()
        self._pages = 0
        self._asked: dict[Any, CachedAnswers] = {}
        self._rows: dict[str, Answer] = {}  # the last complete row of each node
        self._silent: dict[str, float] = {}  # since when a node has not answered
        self._probes: dict[str, Future[list[Answer]]] = {}
        self._history: dict[str, deque[list[Any]]] = {}
        self._events: dict[str, Events] = {}

    @property
    def cluster(self) -> Cluster:
        """The cluster. The first one who asks connects to it."""
        with self._opening:
            if self._cluster is None:
                opened: Future[Cluster] = Future()
                self._closed = threading.Event()
                self._holding = begin(partial(_hold, self._connect, opened, self._closed))
                self._cluster = opened.result()
            return self._cluster

    def close(self) -> None:
        with self._opening:
            self._cluster = None
            self._closed.set()
            if self._holding is not None:
                wait([self._holding])

    def __del__(self) -> None:
        self._closed.set()

    def __enter__(self) -> None:
        with self._lock:
            self._pages += 1

    def __exit__(self, *_: object) -> None:
        with self._lock:
            self._pages -= 1
            if self._pages:
                return
            for kept in (self._asked, self._history, self._events):
                kept.clear()

    # Questions.

    def ask(
        self,
        question: str,
        of: Iterable[str] | None = None,
        costly: bool = False,
        **options: Any,
    ) -> list[Answer]:
        """Ask these nodes, or all that answer, as ``Cluster.ask`` does.

        A ``costly`` question takes at most a tenth of the time.
        """
        asked = tuple(self.present() if of is None else of)

        def answers() -> list[Answer]:
            return _ask(self.cluster, question, asked, ANSWER_TIMEOUT, **options)

        key = (question, asked, tuple(sorted(options.items())))
        return self._shared(key, answers, COST_FACTOR if costly else 0)

    def node_with(self, incarnation: str) -> str | None:
        present, known = self.present(), _incarnations(self.cluster)
        return next((name for name in present if known.get(name) == incarnation), None)

    def _shared[T](
        self, key: Any, ask: Callable[[], T], share: int = 0, age: float = MAX_ANSWER_AGE
    ) -> T:
        """Return what ``ask`` returns, or what it returned a moment ago."""
        now = clocks.monotonic()
        with self._lock:
            asked = self._asked.get(key)
            mine = False
            if asked is None or (
                asked.answers.done() and now - asked.at >= max(age, share * asked.seconds)
            ):
                self._asked = dict(
                    (k, one) for k, one in self._asked.items() if now - one.at < self._kept_time
                )
                asked = self._asked[key] = CachedAnswers(now, Future())
                mine = True
        if mine:
            try:
                answers = ask()
            except BaseException as error:
                asked.answers.set_exception(error)
                raise
            asked.seconds = clocks.monotonic() - now
            asked.answers.set_result(answers)
        return cast("T", asked.answers.result())

    # Nodes.

    def nodes(self) -> list[Answer]:
        """Return the rows of all nodes, sorted by name.

        ``silent_since`` is None, or the time since which a node has not answered. Its figures are
        then the last ones that are known.
        """
        return self._shared("nodes", self._read_nodes)

    def present(self) -> list[str]:
        return [one["node"] for one in self.nodes() if one["silent_since"] is None]

    def _read_nodes(self) -> list[Answer]:
        cluster, members = self.cluster, self._members()
        cluster.known.update(dict.fromkeys(members))
        for name, since in list(self._silent.items()):
            if name in members or clocks.unix_time() - since < LOST_NODE_TIME:
                self._probe(name)
            else:
                for kept in (cluster.known, self._silent, self._rows):
                    kept.pop(name, None)
        present = [name for name in list(cluster.known) if name not in self._silent]
        # The first time, the nodes that these nodes see are asked at once, too.
        for row in _ask(cluster, "node", present if self._rows else None, NODE_TIMEOUT):
            self._note(row)
        self._forget_others()
        unknown: Answer = {"sees": None, "leads": None, "warnings": []}
        names = sorted({*self._rows, *self._silent})
        return [
            {
                **unknown,
                **self._rows.get(name, {"node": name, "state": None}),
                "silent_since": self._silent.get(name),
            }
            for name in names
        ]

    def _members(self) -> set[str]:
        """Return the nodes that are connected, that discovery finds, or that others see."""
        node = self.cluster.node
        found = {row["node"]: row["sees"] or () for row in list(self._rows.values())}
        seen = {other for name, sees in found.items() if name not in self._silent for other in sees}
        if not isinstance(mesh := node.router, Mesh):
            return seen
        entries = mesh.discovery.first(0.0)
        seen |= {entry.name for entry in entries if not entry.hidden}
        return seen | (set(mesh.connected) - set(node.connections.inspectors))

    def _probe(self, name: str) -> None:
        """Ask a silent node again, unless the last question still waits for its answer."""
        probe = self._probes.get(name)
        if probe is not None and not probe.done():
            return
        ask = partial(_ask, self.cluster, "node", [name], ANSWER_TIMEOUT)
        self._probes[name] = probe = begin(ask)
        probe.add_done_callback(self._probed)

    def _probed(self, probe: "Future[list[Answer]]") -> None:
        if probe.exception() is None:
            for row in probe.result():
                self._note(row)

    def _note(self, row: Answer) -> None:
        name = row["node"]
        if row["error"] is None:
            self._rows[name] = {**row, "at": clocks.unix_time()}
            self._silent.pop(name, None)
            self._probes.pop(name, None)
        elif name not in self._silent:
            last = self._rows.get(name)
            self._silent[name] = clocks.unix_time() if last is None else last["at"]

    def _forget_others(self) -> None:
        for kept in (self._history, self._events, self._probes):
            for name in [one for one in list(kept) if one not in self._rows]:
                kept.pop(name, None)

    # What grows with time: each node sends only what is new.

    def history(self) -> dict[str, list[list[Any]]]:
        """Return the records of the last hour of each node."""
        return self._shared("history", self._read_history, age=HISTORY_EVERY)

    def _read_history(self) -> dict[str, list[list[Any]]]:
        present = self.present()
        since = min((self._latest(name) for name in present), default=0.0)
        for one in self.cluster.ask("history", present, ANSWER_TIMEOUT, since=since):
            latest = self._latest(one["node"])
            kept = self._history.setdefault(one["node"], deque(maxlen=KEPT_RECORDS))
            kept.extend(row for row in one.get("rows", ()) if row[0] > latest)
        return {name: list(rows) for name, rows in list(self._history.items())}

    def _latest(self, name: str) -> float:
        rows = self._history.get(name)
        return float(rows[-1][0]) if rows else 0.0

    def events(self) -> list[Answer]:
        """Return the latest events of all nodes, the newest first; each has its ``node``."""
        return self._shared("events", self._read_events)

    def _read_events(self) -> list[Answer]:
        # Their numbers differ, so each node has a question of its own.
        for asked in [begin(partial(self._read_events_of, name)) for name in self.present()]:
            asked.result()
        kept = [items for one in list(self._events.values()) for items in one.by_name.values()]
        return sorted((item for items in kept for item in items), key=lambda x: -float(x["at"]))

    def _read_events_of(self, name: str) -> None:
        kept = self._events.setdefault(name, Events())
        ask = partial(_ask, self.cluster, "events", [name], ANSWER_TIMEOUT)
        (answer,) = ask(since=kept.latest)
        if answer["error"] is None and kept.latest and answer["incarnation"] != kept.incarnation:
            (answer,) = ask()  # it counts from 1 again
        kept.error = answer["error"]
        if kept.error is not None:
            return
        kept.incarnation, kept.latest = answer["incarnation"], answer["latest"]
        for item in answer["items"]:
            # An event does not tell to which incarnation a process of another node belongs.
            place = node_of(str(item["data"].get("pid")))
            is_foreign = place != name and place in self.cluster.known
            item.update(node=name, incarnation=None if is_foreign else kept.incarnation)
        kept.add(answer["items"])


class Poll:
    """The questions for one update of a page. Several threads may ask at the same time.

    A page asks only through its ``Poll``, which notes each node that is silent or fails to answer.
    So every page can tell "there is none" from "none was found".
    """

    def __init__(self, poller: ClusterPoller) -> None:
        self.poller = poller
        self.rows = poller.nodes()
        self.present: list[str] = [x["node"] for x in self.rows if x["silent_since"] is None]
        # The nodes whose answers are missing, with the first reason.
        self.failed = {x["node"]: SILENT for x in self.rows if x["silent_since"] is not None}

    def ask(
        self, question: str, of: Iterable[str] | None = None, costly: bool = False, **options: Any
    ) -> list[Answer]:
        answers = self.poller.ask(question, self.present if of is None else of, costly, **options)
        for one in answers:
            if one["error"] and not (one["error"] == "unknown_question" and question in OPTIONAL):
                self.failed.setdefault(one["node"], one["error"])
        return answers

    def only(self, node: str) -> list[str]:
        """Return a list with the node that the visitor has chosen, or none if it is silent."""
        if node in self.present:
            return [node]
        self.failed[node] = SILENT
        return []

    def events(self) -> list[Answer]:
        found = self.poller.events()
        for node, kept in list(self.poller._events.items()):
            if kept.error:
                self.failed.setdefault(node, kept.error)
        return found

    @property
    def reaches_nobody(self) -> bool:
        """True if no node answers. The nodes may have gone since they were last listed."""
        return all(self.failed.get(node) == "noconnection" for node in self.present)
