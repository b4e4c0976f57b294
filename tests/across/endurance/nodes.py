"""A drill that goes on for hours: what is done to its three nodes, and what they use."""

import json
import os
import random
import time
from collections import Counter
from pathlib import Path
from time import monotonic as now

from otpy import RemoteError
from otpy.testing import Drill, DrillFailed
from otpy.testing._records import append

APPLICATION = "tests.across.endurance.application"
STEADY = "c"  # is paused and cut off but never ended, so that its growth can be judged
ELECTIONS = ["ByGroup", "ByHorde", "ByName", "ByQuorum", "ByRaft"]
AGREE = 60.0  # seconds that the nodes may take to agree after a disturbance
LOOKS = [["ls"], ["names"], ["tree"], ["top", "--once"], ["ls", "--json"], ["events"]]
PAGE = os.sysconf("SC_PAGE_SIZE")
TICK = os.sysconf("SC_CLK_TCK")


class Nodes:
    """The three nodes. Use as a context manager: no process is left."""

    def __init__(self, folder, pace, seed, say):
        self.folder, self.pace, self.say = folder, pace, say
        self.random = random.Random(seed)
        self.looks = 0
        self.next_measure = 0.0
        self.measure_every = 5.0 * pace
        self.look_every = 45.0 * pace
        self.next_look = now() + 10.0 * pace
        folder.chmod(0o700)
        env = {
            "ENDURANCE_FOLDER": "{shared}",
            "ENDURANCE_DISK": "{disk}",
            "ENDURANCE_NAME": "{host}@127.0.0.1",
            "ENDURANCE_PACE": pace,
        }
        self.drill = Drill(
            f"{APPLICATION}:children",
            env=env,
            min_nodes=3,
            stall=AGREE / 2,
            folder=folder,
            state_dir=folder / "leases",
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.drill.close()

    def record(self, kind, at=None, **details):
        """Add a fact of the driver to the records of the nodes."""
        fields = {"kind": kind, "key": None, "at": at or now(), "node": "driver"}
        append(self.folder / "records", {**fields, "details": details})

    # The run.

    def begin(self):
        """Start all nodes and the clients, and wait until the nodes agree."""
        since = now()
        self.drill.open()
        self.clients = self.drill.clients(f"{APPLICATION}:count", 3, interval=self.pace)
        self.settle("start", since)

    def disturb(self, harm, seconds):
        """Do one of the following things, and wait until the nodes agree again."""
        since = now()
        harm(seconds)
        self.settle(harm.__name__, since)

    def finish(self):
        """Record what the witness has counted, and stop the nodes. That is no calm time."""
        self.record("disturbed", what="end", since=now(), over=now() + 1000, why="")
        try:
            self.clients.count(f"{APPLICATION}:counted").check(failed=None, exits=None)
        except DrillFailed as error:
            self.record("tally", wrong=str(error))
        for one in self.clients.requests:
            kind = "counted" if one.outcome == "answered" else "not_counted"
            self.record(kind, one.ended, client=one.client, answer=one.answer)
        for host in self.drill.hosts:
            self.drill.stop(host)
            self.record("stopped", of=host)
        for text in self.drill.exits:
            self.record("exited", text=text)

    # Disturbances. Each returns when it is over, but the nodes may not agree yet.

    def kill(self, seconds):
        """``kill -9``, and a new start after a while."""
        host = self.random.choices("ab", [3, 1])[0]
        self.say(f"kill -9 {host}, start it after {seconds:.1f} s")
        self.drill.kill(host, lambda: self.wait(seconds))

    def terminate(self, seconds):
        """A graceful stop, and a new start after a while."""
        host = self.random.choices("ab", [3, 1])[0]
        self.say(f"stop {host}, start it after {seconds:.1f} s")
        self.drill.restart(host, lambda: self.wait(seconds))
        self.record("stopped", of=host)

    def pause(self, seconds):
        """SIGSTOP, and SIGCONT after a while."""
        host = self.random.choice("abc")
        self.say(f"pause {host} for {seconds:.1f} s")
        self.drill.freeze(host, lambda: self.wait(seconds))

    def pause_and_kill(self, seconds):
        """``kill -9`` for one node and SIGSTOP for another, so that one is left."""
        victim = self.random.choice("ab")
        self.say(f"kill -9 {victim} for {seconds:.1f} s, and pause {STEADY} meanwhile")

        def meanwhile():
            self.wait(seconds / 2)
            self.drill.freeze(STEADY, lambda: self.wait(seconds / 2))

        self.drill.kill(victim, meanwhile)

    def split(self, seconds):
        """Cut one node off from the others."""
        alone = self.random.choice("abc")
        self.say(f"cut {alone} off for {seconds:.1f} s")
        self.drill.split(alone, lambda: self.wait(seconds))

    # Time.

    def wait(self, seconds, until=lambda: False):
        """Measure and look at the nodes meanwhile; return whether ``until`` came true."""
        end = now() + seconds
        while not until():
            if now() >= end:
                return False
            time.sleep(min(0.25, max(0.0, end - now())))
            if now() >= self.next_measure:
                self.next_measure = now() + self.measure_every
                self.measure()
            if now() >= self.next_look:
                self.next_look = now() + self.look_every
                self.look()
        return True

    def measure(self):
        """Record what each node uses: memory, threads, open files, processes, processor time."""
        for host in self.drill.hosts:
            if (pid := self.drill.pid(host)) is None:
                continue
            try:
                processes = self.drill.call(host, f"{APPLICATION}:processes", timeout=0.5)
                stat = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
                files = len(os.listdir(f"/proc/{pid}/fd"))
            except DrillFailed, RemoteError, OSError:
                continue  # it is paused, or has ended
            used = {"memory": int(stat[21]) * PAGE, "threads": int(stat[17]), "files": files}
            busy = (int(stat[11]) + int(stat[12])) / TICK
            self.record("uses", of=host, pid=pid, processes=processes, busy=busy, **used)

    def look(self):
        """Run the next of the commands that look into the nodes."""
        command = LOOKS[self.looks % len(LOOKS)]
        self.looks += 1
        done = self.drill.otpy(*command)
        wrong = done.returncode not in (0, 1) or "Traceback" in done.stderr
        self.record("looked", command=command, wrong=done.stdout + done.stderr if wrong else "")

    def settle(self, what, since):
        """Wait until all nodes agree, and record the disturbance that began at ``since``."""
        over = now()
        why = "" if self.wait(AGREE, lambda: not self.difference()) else self.difference()
        self.record("disturbed", what=what, since=since, over=over, why=why)
        if why:
            self.say(f"after {AGREE:.0f} s the nodes do not agree: {why}")

    def difference(self):
        """Return in what the nodes differ from each other or from what should be, or ""."""
        drill, views = self.drill, {}
        pids = {drill.node(host): [drill.pid(host)] for host in drill.hosts}
        for name in pids:
            try:
                views[name] = drill.call(name, f"{APPLICATION}:view")
            except (DrillFailed, RemoteError) as error:
                return f"{name} has no view: {error}"
        for name, view in views.items():
            if view["nodes"] != [other for other in pids if other != name]:
                return f"{name} sees {view['nodes']}"
            if view["users"] != pids:
                return f"{name} has the users {view['users']}"
            if len(view["group"]) != len(pids):
                return f"{name} has the group {view['group']}"
        for what in ("global names", "group", "names of sessions", "raft leaders"):
            seen = {json.dumps(view[what]) for view in views.values()}
            if len(seen) > 1 or "None" in str(seen) or "null" in str(seen):
                return f"{what}: {seen}"
        sessions = Counter(number for view in views.values() for number in view["sessions"])
        if sessions != Counter(range(6)):
            return f"the sessions {sorted(sessions.elements())} run"
        leaders = Counter(name for view in views.values() for name in view["leads"])
        if leaders != Counter(ELECTIONS):
            return f"these lead: {dict(leaders)}"
        return ""
