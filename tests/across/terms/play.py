"""Plays cells that have the same ending side by side, on nodes in OS processes of their own."""

import fcntl
import os
import sqlite3
import tempfile
import time
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from itertools import count, groupby
from math import inf
from operator import itemgetter
from pathlib import Path

from otpy.testing import Cluster
from otpy.testing._proxy import Proxy
from tests.across.terms import on_node, rules
from tests.across.terms.cells import HELD, LOSSES, in_plays
from tests.across.terms.witness import Witness
from tests.helpers.servers import module_of

# These seconds are those of a play's clocks.
STEP = 0.2
RECOVERY_TIME = {"elected": 10.0, "global": 20.0, "quorum": 20.0}
SETUP_TIME = 30.0
TIDY_TIME = 15.0  # until nothing of an old term is left
HOLD_TIME = 1.0  # for which code stays held after the end of its term
HANG_TIME = 7.0  # the same for code that hangs; otpy's limits are 5 and 6 seconds

SURVIVED = ("lost_key", "outage", "freeze", "split")  # a ``Global`` server may keep its name
TTL = 5.0  # seconds; the default of all leases
NET_TICKTIME = 5.0  # seconds
LONGEST_STALL = 1.0  # seconds; after a longer one, a lease may have expired by accident
USUAL_DELAY = 0.05  # seconds in which the nodes and the database answer if they get the CPU
LEAST_SHARE = 0.25  # of a slow step, that counts towards a time limit
CALL_TIMEOUT = 120.0  # seconds
ATTEMPTS = 4
STORIES = 2  # failed cells of a play whose records are shown
PRELOAD = (on_node.__name__, "psycopg", "sqlalchemy.dialects.postgresql", "sqlalchemy.ext.asyncio")
SERVER_SETTINGS = {"track_commit_timestamp": "on", "max_connections": "1000"}
TABLE = "CREATE TABLE work (cell int, term text, worker text, pid text, role text, number int)"
ROWS = "SELECT *, pg_xact_commit_timestamp(xmin) AS at FROM work ORDER BY at"
Row = namedtuple("Row", "cell term worker pid role number at")
DATABASES = count()


class Part:
    """One cell in a play."""

    def __init__(self, number, cell, records):
        self.number, self.cell, self.records = number, cell, records
        self.fault = None
        self.gate = self.lock = None  # the number and the file of the gate, while it is closed
        self.struck = None  # the record with which the latest struck worker has begun
        self.doomed = set()  # the workers that must end

    def find(self, *kinds, since=0.0, **fields):
        return [
            one
            for one in self.records
            if one.kind in kinds
            and one.at >= since
            and all(getattr(one, name) == value for name, value in fields.items())
        ]

    @property
    def latest(self):
        """The record with which the worker has begun that was last to begin or to beat."""
        work = (one for one in reversed(self.records) if one.role == "beat" or one.kind == "begin")
        return self.find("begin", worker=next(work).worker)[0]

    def beats(self, since, **fields):
        found = self.find("callback", "step", since=since, role="beat", **fields)
        return [one for one in found if one.worker not in self.doomed]

    def works(self, since, **fields):
        """Return whether a worker has finished a piece of work since then, and begun the next."""
        workers = [one.worker for one in self.beats(since, **fields)]
        return len(workers) > len(set(workers))


class Play:
    def __init__(self, cells, postgres, forks, folder, logs):
        self.logs = logs
        self.cells, self.postgres, self.forks, self.folder = cells, postgres, forks, folder
        self.endings, self.follower = cells[0].endings, cells[0].follower
        self.family = cells[0].family
        self.witness = Witness(folder)
        self.parts = [Part(n, cell, self.witness.records[n]) for n, cell in enumerate(cells)]
        self.hosts = ["a", "b"] if self.follower == "other" else ["a"]  # the nodes with trees
        self.awake = set()
        self.clock = 0.0  # advances only while the test and all nodes get the CPU
        self.fair_clock = 0.0  # advances more slowly still while the nodes answer slowly
        self.longest_stall = 0.0
        self.gates = count(1)
        self.story = []
        self.first_strike = inf
        self.calls_since = 0.0

    # The nodes and the store.

    def open(self, stack):
        nodes = ["a", "b", "c"] if self.family == "quorum" else self.hosts
        self.url = self.database = None
        self.stores = dict.fromkeys(nodes, f"sqlite:///{self.folder}/elections.db")
        if self.postgres is not None and self.family != "quorum":
            self.open_database(stack)
        own = {node: {"cluster": self.stores[node]} for node in nodes if self.family == "global"}
        self.cluster = Cluster(
            len(nodes),
            forks=self.forks,
            modules=[on_node],
            folder=self.folder,
            per_node=own,
            net_ticktime=NET_TICKTIME,
            names_per_minute=None,
        )
        stack.callback(self.open_gates, self.parts)
        stack.enter_context(self.cluster)
        for node in nodes:
            self.prepare(node)

    def open_database(self, stack):
        import psycopg

        name = f"terms_{os.getpid()}_{next(DATABASES)}"
        self.postgres.sql(f"CREATE DATABASE {name}")
        stack.callback(self.postgres.sql, f"DROP DATABASE {name} WITH (FORCE)")
        self.url = self.postgres.url(database=name).rstrip("?")
        self.database = stack.enter_context(closing(psycopg.connect(self.url, autocommit=True)))
        self.database.execute(f"{TABLE}; CREATE INDEX ON work (cell)")
        self.stores = dict.fromkeys(self.stores, self.url)
        # An outage cuts off only otpy, so nothing but the fence stops the application's commits.
        self.proxies = {}
        for node in self.stores if "outage" in self.endings else ():
            proxy = stack.enter_context(Proxy(("127.0.0.1", self.postgres.port)))
            self.proxies[node] = proxy
            self.stores[node] = self.url.replace(f":{self.postgres.port}/", f":{proxy.port}/")

    def prepare(self, node):
        cells = [tuple(cell) for cell in self.cells]
        places = str(self.folder), self.url, self.stores[node]
        self.call(node, on_node.prepare, cells, *places, self.logs)
        self.awake.add(node)

    def call(self, node, function, *args):
        return self.cluster.call(node, function, *args, timeout=CALL_TIMEOUT)

    # Waiting.

    @property
    def playing(self):
        return [part for part in self.parts if part.fault is None]

    def step(self):
        began = time.monotonic()
        time.sleep(STEP)
        self.cluster.multicall(sorted(self.awake), on_node.answer, green=True, timeout=CALL_TIMEOUT)
        if self.database is not None:
            self.database.execute("SELECT")
        stall = time.monotonic() - began - STEP
        self.longest_stall = max(self.longest_stall, stall)
        self.clock += STEP
        self.fair_clock += STEP * max(LEAST_SHARE, USUAL_DELAY / max(stall, USUAL_DELAY))
        self.witness.read()

    def let_pass(self, seconds):
        until = self.clock + seconds
        while self.clock < until:
            self.step()

    def expect(self, parts, condition, seconds, fault=None):
        """Wait until the condition has held for each part. The others get the fault, if any."""
        until = self.fair_clock + seconds
        self.witness.read()
        while parts := [part for part in parts if not (part.fault or condition(part))]:
            if self.fair_clock >= until:
                for part in parts:
                    part.fault = fault(part) if callable(fault) else fault
                return
            self.step()

    def had_accident(self, part):
        """Return whether the machine may have ended a term that the play has not."""
        expected = sum(ending in ("outage", "freeze") for ending in self.endings)
        expired = part.find("ended", role="expired")
        early = [one for one in part.find("begin") if one.at < self.first_strike]
        return self.longest_stall >= LONGEST_STALL or len(expired) > expected or len(early) > 1

    def tell(self, text):
        self.story.append((time.monotonic(), text))
        return self.story[-1][0]

    def story_of(self, part):
        """Return what the play has done and a cell has recorded, without repeated lines."""
        lines = list(self.story)
        for one in part.records:
            lease = "" if one.is_valid else " (lease over)"
            lines.append((one.at, f"  {one.worker or one.node} {one.kind} {one.role}{lease}"))
        runs = (list(run) for _, run in groupby(sorted(lines), key=itemgetter(1)))
        return "\n".join(
            f"    {run[0][0]:.2f} {run[0][1]}" + f" x{len(run)}" * (len(run) > 1) for run in runs
        )

    # Cues and gates.

    def cue(self, part, name, text="now"):
        with suppress(FileExistsError):
            os.symlink(str(text), self.folder / f"{part.number}.{name}")

    def close_gate(self, part):
        self.open_gates([part])
        part.gate = next(self.gates)
        part.lock = (self.folder / f"{part.number}.gate.{part.gate}").open("w")
        fcntl.flock(part.lock, fcntl.LOCK_EX)
        if part.cell.doing == "query":
            self.database.execute("SELECT pg_advisory_lock(%s, %s)", (part.number, part.gate))

    def open_gates(self, parts):
        for part in parts:
            if part.gate is not None:
                part.lock.close()
                if part.cell.doing == "query":
                    unlock = "SELECT pg_advisory_unlock(%s, %s)"
                    self.database.execute(unlock, (part.number, part.gate))
                part.gate = None

    def hold_next_init(self, parts):
        for part in parts:
            if part.cell.doing == "init":
                (self.folder / f"{part.number}.init").unlink(missing_ok=True)
                self.close_gate(part)
                self.cue(part, "init", part.gate)

    # The scene before an ending.

    def start_trees(self, node, parts):
        since = self.tell(f"{node} starts its trees")
        self.call(node, on_node.start, [part.number for part in parts])
        return since

    def stop_trees(self, node, parts):
        since = self.tell(f"{node} stops its trees")
        self.call(node, on_node.stop, [part.number for part in parts])
        return since

    def end_loops(self, parts):
        """Spare a stop that is no ending the seconds which otpy grants a stubborn loop."""
        for part in parts:
            (self.folder / f"{part.number}.quit.{part.latest.worker}").touch()

    def await_stop(self, node, parts, since):
        self.expect(
            parts,
            lambda part: part.find("tree_stopped", since=since, node=node),
            SETUP_TIME,
            f"its tree on {node} does not stop",
        )

    def begin_on(self, node, parts):
        """Start these cells so that this node leads."""
        self.hold_next_init(parts)
        since = self.start_trees(node, parts)
        self.expect(
            parts,
            lambda part: part.find("held", since=since) or part.works(since),
            SETUP_TIME,
            "it does not begin to work",
        )
        for other in self.hosts:
            if other != node:
                self.join(other, parts)

    def join(self, node, parts):
        since = self.start_trees(node, parts)
        self.expect(
            parts,
            lambda part: part.find("tree_started", since=since, node=node),
            SETUP_TIME,
            f"its tree on {node} does not start",
        )

    def set_scene(self, node):
        """Have each holder do what its cell says."""
        since = self.tell("the holders get their cues")
        parts = [part for part in self.playing if part.cell.doing in HELD and part.gate is None]
        backlogs = [part for part in parts if part.cell.doing == "backlog"]
        for part in parts:
            self.close_gate(part)
            if part in backlogs:
                self.call(node, on_node.fill_mailboxes, self.workers([part]), str(part.gate))
                continue
            self.cue(part, f"hold.{part.latest.worker}", part.gate)
            if part.cell.doing == "terminate":
                self.cue(part, f"stop.{part.latest.worker}")
        self.expect(parts, lambda part: part.find("held", since=since), SETUP_TIME, "is not held")
        self.expect(
            backlogs,
            lambda part: self.call(node, on_node.backlogs, self.workers([part])),
            2 * HOLD_TIME,
        )

    def workers(self, parts):
        return [(part.number, part.latest.pid) for part in parts]

    # The endings.

    def strike(self, ending, node):
        """End the terms on a node. A fault of the node is over when this returns."""
        since = self.tell(f"{ending} on {node}")
        self.first_strike = min(self.first_strike, since)
        for part in self.playing:
            part.struck = part.latest
            if self.family != "global" or ending not in SURVIVED:
                part.doomed.add(part.struck.worker)
        match ending:
            case "lost_key":
                self.delete_keys()
                self.expect(self.playing, lambda part: part.find("ended", since=since), TTL)
            case "outage":
                self.cut_off(node, since)
            case "freeze":
                self.freeze(node, since)
            case "split":
                self.cluster.partition({"a"}, {"b"})
                self.let_pass(TTL + HOLD_TIME)
                self.cluster.heal(CALL_TIMEOUT)
            case "deploy":
                self.deploy(node)
            case "node_kill":
                self.awake.remove(node)
                self.cluster.kill(node)
                self.replace(node)
            case "crash":
                for part in self.playing:
                    self.cue(part, f"crash.{part.struck.worker}")
            case _:
                self.call(node, on_node.strike, ending, self.workers(self.playing))

    def delete_keys(self):
        statement = "DELETE FROM otpy_elections"
        if self.database is not None:
            self.database.execute(statement)
        else:
            path = self.folder / "elections.db"
            with closing(sqlite3.connect(path, timeout=CALL_TIMEOUT)) as file, file:
                file.execute(statement)

    def outlast_leases(self, since, parts):
        while time.monotonic() < since + TTL:
            self.step()
        if self.follower == "other":
            self.await_successor(parts, since, "while the holder's node is away")

    def cut_off(self, node, since):
        if self.family == "quorum":
            self.cluster.partition({node}, {*self.stores} - {node})
        else:
            self.proxies[node].cut()
        self.outlast_leases(since, [p for p in self.playing if self.is_replaced(p, ["outage"])])
        self.tell("the outage ends")
        if self.family == "quorum":
            self.cluster.heal(CALL_TIMEOUT)
        else:
            self.proxies[node].heal()

    def freeze(self, node, since):
        self.awake.remove(node)
        self.cluster.pause(node)
        self.outlast_leases(time.monotonic(), self.playing)
        if self.is_last:  # the held code then goes on at the very moment of the thaw
            later = ("hanging", "thread") if self.follower == "same" else ("hanging",)
            self.open_gates([part for part in self.old_gates() if part.cell.doing not in later])
        self.tell(f"{node} thaws")
        self.cluster.resume(node)
        self.awake.add(node)

    def deploy(self, node):
        self.call(node, on_node.drain)
        since = self.stop_trees(node, self.parts)
        self.let_pass(HOLD_TIME)
        self.open_gates([part for part in self.old_gates() if part.cell.doing != "hanging"])
        self.await_stop(node, self.playing, since)
        self.awake.remove(node)
        self.tell(f"{node} stops")
        self.cluster.stop(node, CALL_TIMEOUT)
        self.replace(node)

    def replace(self, node):
        self.open_gates(self.old_gates())
        self.calls_since = time.monotonic()  # the callers have ended with their node
        self.cluster.restart(node)
        self.prepare(node)
        self.start_trees(node, self.playing)
        if not self.is_last:
            self.await_successor(self.playing, time.monotonic(), "after the first ending")

    def old_gates(self):
        return [part for part in self.parts if part.gate is not None]

    # What follows.

    def is_replaced(self, part, endings):
        """Return whether another node must take over although the old code is still held."""
        doing = part.cell.doing
        if endings[-1] == "split":
            return False  # the holder keeps its lease
        if self.family == "global" and endings[-1] in ("lost_key", "outage"):
            # It keeps its name, unless a tick hangs or the lease's own process passes the name on.
            return doing == "hanging" or (endings[-1] == "outage" and doing != "init")
        return endings[-1] in (*LOSSES, "kill", "holder_kill") or doing != "hanging"

    def await_successor(self, parts, since, when):
        seconds = RECOVERY_TIME[self.family]
        fault = f"nobody works within {seconds:.0f} s {when}"
        self.expect(parts, lambda part: part.works(since), seconds, fault)

    def release(self, endings):
        """Open each gate once otpy has had the time to do wrong."""
        since = time.monotonic()
        parts = self.old_gates()
        hanging = [part for part in parts if part.cell.doing == "hanging"]
        until = self.clock + HANG_TIME
        self.let_pass(HOLD_TIME if parts else 0)
        threads = [part for part in parts if part.cell.doing == "thread"]
        rest = [part for part in parts if part not in hanging + threads]
        if self.follower == "other" and self.family == "elected" and endings[-1] in LOSSES:
            self.await_successor(rest, since, "while the old code is held")
        self.tell("the gates open")
        self.open_gates(rest)
        self.await_successor(threads, since, "while an old thread is held")
        self.open_gates(threads)
        if hanging:
            self.let_pass(until - self.clock)
            if self.follower == "other":
                replaced = [part for part in hanging if self.is_replaced(part, endings)]
                self.await_successor(replaced, since, "while the old code hangs")
            self.tell("the gates of hanging code open")
            self.open_gates(hanging)

    def play_round(self, node, endings):
        self.set_scene(node)
        since = time.monotonic()
        for number, ending in enumerate(endings, 1):
            self.is_last = number == len(endings)
            self.strike(ending, node)
        self.release(endings)
        self.await_successor(self.playing, self.tell("all faults are over"), "after all faults")
        self.await_tidiness()
        self.judge(since, endings)

    def judge(self, since, endings):
        self.witness.read()
        rows = {part.number: [] for part in self.parts}
        for row in map(Row._make, self.database.execute(ROWS) if self.database else ()):
            rows[row.cell].append(row)
        for part in self.playing:
            part.fault = (
                rules.overlap(part.cell, part.records, since, endings)
                or rules.late_commit(part.cell, rows[part.number])
                or rules.needless_loss(part.cell, part.records, since, endings)
            )

    # Leftovers.

    def leftovers(self, is_over):
        """Return what is left of old terms, by cell. With ``is_over``, all terms are old."""
        found = {}
        begun = {one.worker: part for part in self.parts for one in part.find("begin")}
        workers = {  # a pool may have had several in its present term
            one.worker
            for part in ([] if is_over else self.playing)
            for one in part.find("begin", term=part.latest.term)
        }
        for node in self.hosts:
            for number, kind, text in self.call(node, on_node.census):
                if kind == "timer":
                    number = begun[text].number if text in begun else None
                is_at_work = kind in ("process", "poll") or text in workers
                if is_over or not is_at_work:
                    found.setdefault(number, f"{kind} on {node}: {text}")
            old = {
                one.pid: part.number
                for part in self.playing
                for one in part.find("begin", "start", node=node)
                if one.worker not in workers
                and (is_over or one.kind == "start" or part.cell.child != "leader")
            }
            for pid in self.call(node, on_node.living, list(old)):
                found.setdefault(old[pid], f"process on {node}: {pid}")
        for part in self.playing:
            calls = [one for one in part.find("calling", "answered") if one.at > self.calls_since]
            if 2 * len([one for one in calls if one.kind == "calling"]) > len(calls):
                found.setdefault(part.number, "a call without an answer")
            for one in part.find("begin") if part.cell.executor == "isolated" else ():
                if one.worker not in workers and is_running(one.os_pid):
                    found.setdefault(part.number, f"the OS process of {one.worker}")
        return found

    def await_tidiness(self, is_over=False):
        until, parts = self.fair_clock + TIDY_TIME, self.playing
        # The leftovers of a cell that has failed are not the fault of the others.
        is_whole = len(parts) == len(self.parts)
        while True:
            found = self.leftovers(is_over)
            parts = [part for part in parts if part.number in found]
            if not (parts or (None in found and is_whole)) or self.fair_clock >= until:
                break
            self.let_pass(3 * STEP)
        for part in parts or (self.playing[:1] if None in found and is_whole else ()):
            part.fault = f"something is left: {found[part.number if parts else None]}"

    # The whole.

    def run(self):
        self.begin_on("a", self.parts)
        if self.follower == "same":
            self.play_round("a", self.endings)
        else:
            node = "a"
            for number, ending in enumerate(self.endings):
                if number:
                    node = self.gather()
                self.play_round(node, [ending])
            self.hand_back()
        self.finish()

    def finish(self):
        """Stop all trees, the leading ones first. A node that drains must not take over."""
        self.end_loops(self.playing)
        for node in self.hosts:
            self.call(node, on_node.drain)
        drained = time.monotonic()
        terms = {part: part.latest.term for part in self.playing}
        leading = self.by_leader()
        following = {node: [p for p in self.parts if p not in leading[node]] for node in leading}
        for turn in (leading, following):
            since = min([self.stop_trees(node, parts) for node, parts in turn.items()])
            for node, parts in turn.items():
                self.await_stop(node, parts, since)
            self.step()
        for part in self.playing:
            if any(one.term != terms[part] for one in part.find("begin", since=drained)):
                part.fault = "a node that drains has taken over"
        self.await_tidiness(is_over=True)
        self.tell("the end")

    def by_leader(self):
        return {node: [p for p in self.playing if p.latest.node == node] for node in self.hosts}

    def gather(self):
        """Return the node that leads most cells, and have it lead all of them."""
        node = max(self.hosts, key=lambda node: sum(p.latest.node == node for p in self.playing))
        others = [p for p in self.playing if p.latest.node != node or p.cell.doing == "init"]
        (other,) = {*self.hosts} - {node}
        # The node that is to lead takes over from the other, as it would have after the ending.
        leading = [part for part in others if part.latest.node == node]
        self.pass_on(node, leading)
        self.hold_next_init(others)
        self.pass_on(other, others)
        return node

    def pass_on(self, node, parts):
        """Have the other node take over from this one, and this one stand by again."""
        if parts := [part for part in parts if part.fault is None]:
            self.end_loops(parts)
            since = self.stop_trees(node, parts)
            self.await_stop(node, parts, since)
            (other,) = {*self.hosts} - {node}
            seconds = RECOVERY_TIME[self.family]
            self.expect(
                parts,
                lambda part: part.works(since, node=other) or part.find("held", since=since),
                seconds,
                f"{other} does not take over within {seconds:.0f} s",
            )
            self.join(node, [part for part in parts if part.fault is None])

    def hand_back(self):
        """Show that the node which does not lead could do so."""
        since = time.monotonic()
        for node, parts in self.by_leader().items():
            self.pass_on(node, parts)
        self.judge(since, ["deploy"])


def started_postgres():
    module = module_of("postgres")
    return module.Server(settings=module.SETTINGS | SERVER_SETTINGS)


def is_running(os_pid):
    try:
        os.kill(os_pid, 0)
    except ProcessLookupError:
        return False
    return True


def show(play):
    """Print a play's outcome. pytest shows it if a test fails."""
    failed = [part for part in play.parts if part.fault]
    lines = [f"----- {node}\n{play.cluster.logs(node)}" for node in play.cluster.nodes if play.logs]
    cell, took = play.cells[0], play.story[-1][0] - play.story[0][0]
    lines.append(
        f"{cell.family}, {cell.ending}, {cell.follower}: {len(failed)} of {len(play.parts)} fail; "
        f"{took:.0f} s, longest stall {play.longest_stall:.1f} s"
    )
    lines += [f"  {part.cell}: {part.fault}" for part in failed]
    for part in failed[:STORIES] or play.parts[: play.logs]:
        lines.append(f"    {part.cell} is cell {part.number}:\n{play.story_of(part)}")
    print("\n".join(lines), flush=True)


def play(cells, postgres, forks, logs=False):
    """Play a group of cells, and return the faults by cell.

    After an accident a fault proves nothing, so the failed cells are played again.
    """
    for _ in range(ATTEMPTS):
        with tempfile.TemporaryDirectory(prefix="otpy-terms-") as folder, ExitStack() as stack:
            one = Play(cells, postgres, forks, Path(folder), logs)
            one.open(stack)
            one.run()
            show(one)
        faults = {part.cell: part.fault for part in one.parts if part.fault}
        if not faults or not any(one.had_accident(part) for part in one.parts if part.fault):
            break
        cells = list(faults)
    return faults


def play_all(cells, postgres, forks, at_once, logs=False):
    with ThreadPoolExecutor(at_once) as pool:
        plays = pool.map(lambda group: play(group, postgres, forks, logs), in_plays(cells))
        return {cell: fault for faults in plays for cell, fault in faults.items()}
