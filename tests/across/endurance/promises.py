"""What must hold after a run, checked against the records of all nodes."""

import sqlite3
import time
from bisect import bisect_right
from collections import Counter, defaultdict
from contextlib import closing
from datetime import datetime
from itertools import pairwise
from statistics import median

from otpy.testing._drill_node import LOGGED
from otpy.testing._records import Records
from tests.across.endurance.failures import PLANNED

AFTERWARDS = 8.0  # seconds after a disturbance in which a late error may belong to it
STRICT = ("ByQuorum", "ByRaft")  # elections with never more than one valid lease
STALL = 30.0  # seconds without work that count as a fault
JOB_EVERY = 5  # seconds between two slots of each job
MAX_KEPT = 10  # failed requests in a node's memory; a server or a connection may keep its latest

LONG = 600.0  # seconds; the growth of a shorter life says nothing
# What a process may grow by from the first to the last third of its life after the warm-up.
GROWTH = {"memory": 1_500_000, "threads": 3, "files": 3, "processes": 3}
MEMORY = 0.04  # of what it had, in addition


class Facts:
    """The records of a run, by kind, and when the cluster was disturbed."""

    def __init__(self, folder):
        self.shared = folder / "shared"
        self.records = Records(folder / "records")
        self.disturbed = [(fact["since"], fact["at"] + AFTERWARDS) for fact in self["disturbed"]]
        ends = [fact["since"] for fact in self["disturbed"] if fact["what"] == "end"]
        self.end = min(ends, default=time.monotonic())
        self.boot = time.time() - time.monotonic()  # what the clocks on the wall showed then

    def __getitem__(self, kind):
        """Return the records of a kind by time. ``life`` is the OS process that wrote one."""
        return [
            {"at": one.at, "node": one.node, "life": one.pid, "kind": kind, **one.details}
            for one in sorted(self.records.of(kind), key=lambda one: one.at)
        ]

    def calm(self, at, since=None):
        """Return whether nothing disturbed the cluster from ``since`` to ``at``."""
        since = at if since is None else since
        return not any(begin <= at and since <= end for begin, end in self.disturbed)


def short(fact):
    """Return a record as a line for a reader."""
    rest = {key: value for key, value in fact.items() if key not in ("at", "node", "life", "kind")}
    return f"{fact['at']:.1f} {fact['node']} {fact['kind']} {rest}"


# Each check returns how much it has checked, and what was wrong.


def agreement(facts):
    """After each disturbance all nodes agree."""
    wrong = [f"after {fact['what']}: {fact['why']}" for fact in facts["disturbed"] if fact["why"]]
    return len(facts["disturbed"]), wrong


def one_lease(facts):
    """Of two leases, the one with the smaller token had ended before the other began."""
    wrong = []
    for election in STRICT:
        terms = {}  # by token: who, the first instant by which it was valid, the last since which
        for fact in facts["led"]:
            if fact["election"] == election:
                who = fact["node"], fact["life"]
                known, first, last = terms.get(fact["token"], (who, fact["at"], fact["since"]))
                if known != who:
                    wrong.append(f"{election}: {known} and {who} have the token {fact['token']}")
                terms[fact["token"]] = known, min(first, fact["at"]), max(last, fact["since"])
        ordered = [terms[token] for token in sorted(terms)]
        for (one, _, end), (other, begin, _) in pairwise(ordered):
            if begin < end:
                wrong.append(f"{election}: {one} led until {end}, and {other} from {begin}")
    return len(facts["led"]), wrong


def steady_leaders(facts):
    """A leader leads on as long as nothing disturbs the cluster."""
    wrong, last = [], {}
    for fact in facts["led"]:
        before = last.get(fact["election"], fact)
        is_new = (before["node"], before["life"]) != (fact["node"], fact["life"])
        if is_new and facts.calm(fact["at"], before["at"]):
            wrong.append(f"{before['node']} led before: {short(fact)}")
        last[fact["election"]] = fact
    return len(last), wrong


def commands(facts):
    """Each command of the Raft cluster counts once, also those that were sent again."""
    wrong = [fact["wrong"] for fact in facts["tally"] if fact["wrong"]]
    wrong += [short(fact) for fact in facts["not_counted"] if facts.calm(fact["at"])]
    return len(facts["counted"]), wrong


def calls(facts):
    """Each call is handled once, and fails only if the cluster is disturbed."""
    wrong = [short(fact) for fact in facts["miscounted"] + facts["visitor_left_behind"]]
    wrong += [short(fact) for fact in facts["call_failed"] if facts.calm(fact["at"])]
    return sum(fact["count"] for fact in facts["called"]), wrong


def failures(facts):
    """A request that is refused, crashes, times out or is cancelled does not stay in memory."""
    wrong = [short(fact) for fact in facts["kept"] if fact["count"] > MAX_KEPT]
    return sum(fact["count"] for fact in facts["failed"]), wrong


def news(facts):
    """A subscriber gets all messages in order, and misses some only during a disturbance."""
    wrong = [short(fact) for fact in facts["repeated"]]
    wrong += [short(fact) for fact in facts["missed"] if facts.calm(fact["at"])]
    return sum(fact["count"] for fact in facts["heard"]), wrong


def sessions(facts):
    """A session of the horde starts again only after a disturbance, and keeps what it had."""
    wrong, handed = [], {}
    for fact in sorted([*facts["session"], *facts["handed_off"]], key=lambda fact: fact["at"]):
        number = fact["number"]
        if fact["kind"] == "handed_off":
            handed[number] = fact
        elif number in handed and fact["count"] != (given := handed.pop(number))["count"]:
            wrong.append(f"{short(given)}, but {short(fact)}")
        elif facts.calm(fact["at"]):
            wrong.append(short(fact))
    return len(facts["session"]), wrong


def pipeline(facts):
    """Each order is shipped, wherever its producer and its consumers ended."""
    with closing(sqlite3.connect(facts.shared / "orders.db")) as database:
        shipped = dict(database.execute("SELECT number, at FROM handled"))
    wrong = [f"order {number} is lost" for number in range(1, max(shipped, default=0))
             if number not in shipped]  # fmt: skip
    return len(shipped), wrong + stalls(facts, "orders", shipped.values())


def progress(facts):
    """Work goes on: no leader and no client of the Raft cluster pauses without a reason."""
    instants = defaultdict(list)
    for fact in facts["led"]:
        instants[fact["election"]].append(fact["at"])
    for fact in facts["counted"]:
        instants[f"commands of client {fact['client']}"].append(fact["at"])
    wrong = [text for what, times in instants.items() for text in stalls(facts, what, times)]
    return len(instants), wrong


def stalls(facts, what, instants):
    """Return a text for each long pause between instants while nothing disturbed the cluster."""
    instants = [*sorted(instants), facts.end]
    return [
        f"{what}: nothing from {one:.1f} to {other:.1f}"
        for one, other in pairwise(instants)
        if other - one > STALL and facts.calm(other - 0.001, one)
    ]


def jobs(facts):
    """Each slot of a job runs as often as promised."""
    ran = defaultdict(Counter)
    for fact in facts["job"]:
        ran[fact["entry"]][fact["slot"].partition("@")[2]] += 1
    with closing(sqlite3.connect(facts.shared / "jobs.db")) as database:
        for (slot,) in database.execute("SELECT slot FROM effect"):
            ran["exactly once"][slot.partition("@")[2]] += 1
    wrong = []
    for entry, slots in ran.items():
        instants = sorted(datetime.fromisoformat(slot).timestamp() - facts.boot for slot in slots)
        wrong += stalls(facts, entry, instants)
        for one, other in pairwise(instants):
            if other - one > JOB_EVERY + 1 and entry != "at most once":
                wrong.append(f"{entry}: no slot from {one:.0f} to {other:.0f}")
        if entry != "at least once":
            wrong += [f"{entry}: {slot} ran {n} times" for slot, n in slots.items() if n > 1]
    return sum(map(len, ran.values())), wrong


def stops(facts):
    """A node ends only when it is asked to, and then in time."""
    return len(facts["stopped"]), [short(fact) for fact in facts["exited"]]


def looks(facts):
    """``otpy ls`` and the like answer."""
    return len(facts["looked"]), [short(fact) for fact in facts["looked"] if fact["wrong"]]


def errors(facts):
    """A node logs errors only when the cluster is disturbed."""
    severe = [fact for fact in facts[LOGGED] if fact["level"] != "WARNING"]
    unplanned = [fact for fact in severe if PLANNED not in fact["text"]]
    return len(facts[LOGGED]), [short(fact) for fact in unplanned if facts.calm(fact["at"])]


# Growth.


def growth(facts):
    """Compare the first third of each long life with the last, after a fifth as warm-up.

    Returns a row for each life, and what has grown.
    """
    lives = defaultdict(list)
    for fact in facts["uses"]:
        lives[fact["of"], fact["pid"]].append(fact)
    rows, wrong = [], []
    for (name, _), uses in lives.items():
        begin, end = uses[0]["at"], uses[-1]["at"]
        if end - begin < LONG:
            continue
        instants = [fact["at"] for fact in uses]
        steady = uses[bisect_right(instants, begin + (end - begin) / 5) :]
        third = len(steady) // 3
        row = {"node": name, "minutes": (end - begin) / 60}
        for what in GROWTH:
            row[what] = tuple(
                median(fact[what] for fact in part) for part in (steady[:third], steady[-third:])
            )
        row["busy"] = (uses[-1]["busy"] - steady[0]["busy"]) / (end - steady[0]["at"])
        rows.append(row)
        for what, most in GROWTH.items():
            before, after = row[what]
            if after - before > most + (before * MEMORY if what == "memory" else 0):
                wrong.append(f"{name}: {what} grew from {before:,.0f} to {after:,.0f}")
    return rows, wrong


# The report.

PROMISES = [
    agreement,
    one_lease,
    steady_leaders,
    commands,
    calls,
    failures,
    news,
    sessions,
    pipeline,
    jobs,
    progress,
    stops,
    looks,
    errors,
]
SHOWN = 10  # faults of one kind; all are in the records


def report(folder):
    """Return a text with what was checked and what was wrong, and whether all promises held."""
    facts = Facts(folder)
    rows, grown = growth(facts)
    held = not grown
    lines = ["", "       checked  promise"]
    for promise in PROMISES:
        count, wrong = promise(facts)
        held = held and not wrong
        lines.append(f"{'FAIL' if wrong else 'ok':4} {count:9}  {promise.__doc__}")
        lines += [f"                {text}" for text in wrong[:SHOWN]]
        if len(wrong) > SHOWN:
            lines.append(f"                and {len(wrong) - SHOWN} more")
    if rows:
        lines += [
            "",
            f"{'node':14} {'minutes':>7} {'memory, MB':>13} {'threads':>9} {'files':>9} "
            f"{'processes':>11} {'processor':>9}",
        ]
    for row in rows:
        memory = "{:.1f} {:.1f}".format(*(value / 1e6 for value in row["memory"]))
        others = ["{:.0f} {:.0f}".format(*row[what]) for what in GROWTH if what != "memory"]
        used = "{:>13} {:>9} {:>9} {:>11} {:>9.1%}".format(memory, *others, row["busy"])
        lines.append(f"{row['node']:14} {row['minutes']:7.1f} {used}")
    return "\n".join([*lines, *(f"FAIL {text}" for text in grown)]), held
