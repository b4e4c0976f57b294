"""Take ``otpy lead`` and similar tools through the same faults, and print their tables.

Two copies of a tool wrap the same program, and reach their store through a proxy each. A fault
strikes the working copy in the middle of a job, and lasts until the other copy works. Then a new
copy replaces the first, and the next fault follows. At its start, each program notes in a witness
file whether an earlier one still runs.
"""

import argparse
import os
import platform
import re
import shutil
import signal
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import product
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from otpy.testing import eventually
from otpy.testing._proxy import Proxy
from tests.devtools.benchmarks.table import processor
from tests.helpers import programs
from tests.helpers.os_processes import all_processes, runs
from tests.helpers.paths import ROOT
from tests.helpers.programs import PYTHON
from tests.helpers.servers import module_of
from tests.helpers.stopping import stop, stop_group
from tests.helpers.terminal import Terminal

PATIENCE = 60.0  # seconds after which a fault ends even though nobody has taken over
SETTLING_TIME = 2.0  # seconds for the start of another tool, which does not say when it follows
AT_ONCE = 4  # series of faults, which mostly wait
STARTING = threading.Lock()  # otherwise several threads would each start a forking server

WITNESSED = """
for pid in $(awk '$2 == "starts" { print $3 }' "$WITNESS"); do
    grep -qs '^State:.[^Z]' "/proc/$pid/status" && echo "$WHO overlaps" >> "$WITNESS"
done
echo "$WHO starts $$ $(date +%s.%N)" >> "$WITNESS"
exec "$@"
"""
LOOP = """
trap 'stopping=1' TERM INT
until [ "$stopping" ]; do
    echo "$WHO works" >> "$WITNESS"; sleep 0.5; echo "$WHO done" >> "$WITNESS"
done
"""
CELERY = [PYTHON, "-m", "celery", "-A", "tests.devtools.benchmarks.one_copy_ends"]
PROGRAMS = {
    "a shell loop": ["sh", "-c", LOOP],
    "celery beat": [*CELERY, "beat"],
    "celery worker": [*CELERY, "worker", "-c1", "--without-mingle", "--without-gossip"],
}
URLS = {
    "postgres": "postgresql://postgres@127.0.0.1:{port}/postgres",
    "mariadb": "mysql://root@127.0.0.1:{port}/jobs",
    "redis": "redis://127.0.0.1:{port}",
    "sqlite": "sqlite:///{folder}/elections.db",
}
FAULTS = ("deploy", "`kill -9`", "freeze", "cut connection")


class Tool(NamedTuple):
    """A wrapper. Its words and variables may contain {name}, {port} and {folder}."""

    title: str
    store: str
    words: list[str]
    variables: dict[str, str]
    preload: tuple[str, ...] | None = None

    @property
    def is_otpy(self) -> bool:
        return "OTPY_ELECTION" in self.variables


def otpy_on(
    store: str, preload: tuple[str, ...] | None = None, options: Sequence[str] = ()
) -> Tool:
    words = [PYTHON, "-m", "otpy", "lead", "{name}", *options, "--"]
    return Tool("`otpy lead`", store, words, {"OTPY_ELECTION": URLS[store]}, preload)


PEERS = [
    Tool(
        "single-beat",
        "redis",
        ["single-beat"],
        {"SINGLE_BEAT_REDIS_SERVER": URLS["redis"], "SINGLE_BEAT_IDENTIFIER": "{name}"},
    ),
    Tool(
        "`consul lock`",
        "consul",
        ["consul", "lock", "-http-addr=127.0.0.1:{port}", "-shell=false", "{name}"],
        {},
    ),
    Tool(
        "`etcdctl lock`",
        "etcd",
        ["etcdctl", "--endpoints=127.0.0.1:{port}", "lock", "--ttl=5", "{name}", "--"],
        {},
    ),
]


class Series(NamedTuple):
    tool: Tool
    program: str
    fault: str
    rounds: int = 1


class Outcome(NamedTuple):
    overlaps: bool
    is_job_lost: bool
    takeover: float | None  # seconds from the fault to the new program's start, if there was one
    gap: float | None  # seconds from the old program's exit to that start, if it came first
    megabytes: float  # of the leading tool, without its program


class Copy:
    """A running copy of a tool, with its own home and its own way to the store."""

    known_programs = PROGRAMS

    def __init__(
        self, series: Series, name: str, folder: Path, ports: dict[str, int], resources: ExitStack
    ) -> None:
        self.tool, self.who, self.witness = series.tool, uuid4().hex[:8], folder / "witness"
        self.resources = resources
        self.proxy = Proxy(("127.0.0.1", ports.get(self.tool.store, 0)))
        resources.callback(self.proxy.close)
        (home := folder / self.who).mkdir(0o700)
        values = {"name": name, "port": self.proxy.port, "folder": folder}
        variables = {key: text.format(**values) for key, text in self.tool.variables.items()}
        variables |= {"WHO": self.who, "WITNESS": str(self.witness), "PYTHONPATH": str(ROOT)}
        variables["BROKER"] = URLS["redis"].format(port=ports.get("redis"))
        (script := home / "witnessed").write_text(WITNESSED)
        words = [word.format(**values) for word in self.tool.words]
        program = ["sh", str(script), *self.known_programs[series.program]]
        with STARTING:
            self.terminal = Terminal(
                self.prepare(words, program, home),
                env=programs.own_home(home, **variables),
                cwd=home,
                preload=self.tool.preload,
                start_new_session=True,
            )
        resources.callback(self.terminal.close)
        self.pid = self.terminal.process.pid

    def prepare(self, tool: list[str], program: list[str], home: Path) -> list[str]:
        """Return the command line. A subclass may start the program in another way."""
        return [*tool, *program]

    def await_start(self) -> None:
        if self.tool.is_otpy:
            self.terminal.prints(" as process ")
        else:
            time.sleep(SETTLING_TIME)

    def await_next_job(self) -> None:
        before = len(self.notes("works"))
        eventually(lambda: len(self.notes("works")) > before, programs.TIMEOUT)

    def notes(self, event: str) -> list[list[str]]:
        lines = map(str.split, self.witness.read_text().splitlines())
        return [words[2:] for words in lines if words[:2] == [self.who, event]]

    def program(self) -> int:
        return int(self.notes("starts")[-1][0])

    def megabytes(self) -> float:
        """Return the proportional set size of the tool's OS processes."""
        own, others, program = [self.pid], all_processes(), self.program()
        for parent in own:  # the loop appends to this list
            own += [one.pid for one in others if one.parent == parent and one.pid != program]
        texts = (Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in own if runs(pid))
        return sum(int(re.findall(r"(?m)^Pss: +(\d+)", text)[0]) for text in texts) / 1024

    def suffer(self, fault: str, number: int) -> None:
        if fault == "deploy":
            os.kill(self.pid, signal.SIGTERM)
        elif fault == "`kill -9`":
            os.kill(self.pid, signal.SIGKILL)
        elif fault == "freeze":  # the group of otpy has its two OS processes, but not the program
            (stop_group if self.tool.is_otpy else stop)(self.pid)
        else:
            (self.proxy.cut if number % 2 else self.proxy.silence)()

    def close(self) -> None:
        self.resources.close()


def trial(old: Copy, new: Copy, fault: str, number: int) -> Outcome:
    megabytes, program, exited = old.megabytes(), old.program(), None
    began = time.time()
    old.suffer(fault, number)
    while not (starts := new.notes("starts")) and time.time() < began + PATIENCE:
        if exited is None and not runs(program):
            exited = time.time()
        time.sleep(0.005)
    started = float(starts[0][1]) if starts else None
    return Outcome(
        bool(new.notes("overlaps")),
        not runs(program) and len(old.notes("works")) > len(old.notes("done")),
        None if started is None else started - began,
        None if started is None or exited is None else started - exited,
        megabytes,
    )


@contextmanager
def copies(series: Series, ports: dict[str, int], kind: type[Copy]) -> Iterator[Callable[[], Copy]]:
    """Provide a function that starts one more copy. All copies end with the block."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        name = f"job{uuid4().hex}"
        Path(folder, "witness").touch()

        def start() -> Copy:
            copy = kind(series, name, Path(folder), ports, stack.enter_context(ExitStack()))
            copy.await_start()
            return copy

        yield start


def measure(series: Series, ports: dict[str, int], kind: type[Copy] = Copy) -> list[Outcome]:
    """Run the rounds of a series. ``ports`` has the port of each server by its kind."""
    outcomes: list[Outcome] = []
    with copies(series, ports, kind) as start:
        old = start()
        eventually(lambda: old.notes("starts"), programs.TIMEOUT)
        for number in range(series.rounds):
            new = start()
            old.await_next_job()
            outcomes.append(trial(old, new, series.fault, number))
            old.close()
            eventually(lambda new=new: new.notes("starts"), programs.TIMEOUT)
            old = new
    return outcomes


def summary(outcomes: list[Outcome]) -> str:
    times = [one.takeover for one in outcomes if one.takeover is not None]
    takeover = f"{statistics.median(times):.1f} s" if times else "none"
    overlaps = sum(one.overlaps for one in outcomes)
    return f"{takeover}, **{overlaps} of {len(outcomes)} overlap**" if overlaps else takeover


def table(results: list[tuple[Series, list[Outcome]]]) -> str:
    """Return the table of speed.md, from the series with a shell loop."""
    lines = [f"| | {' | '.join(FAULTS)} | memory |", "|---" * (2 + len(FAULTS)) + "|"]
    for tool in (otpy_on("postgres"), *PEERS):
        found = {
            series.fault: outcomes
            for series, outcomes in results
            if series.tool == tool and series.program == "a shell loop"
        }
        if found:
            megabytes = statistics.median(one.megabytes for one in found["deploy"])
            cells = [summary(found[fault]) for fault in FAULTS]
            lines.append(f"| {tool.title} | {' | '.join(cells)} | {megabytes:.0f} MB |")
    return "\n".join(lines)


def details(series: Series, outcomes: list[Outcome]) -> str:
    parts = [f"{sum(one.overlaps for one in outcomes)} of {len(outcomes)} overlap"]
    parts.append(f"{sum(one.takeover is None for one in outcomes)} without a takeover")
    gaps = [one.gap for one in outcomes if one.gap is not None]
    if series.fault == "deploy" and gaps:
        parts.append(f"exit to start {statistics.median(gaps):.2f} s, at most {max(gaps):.2f} s")
    if series.fault == "deploy" and series.program != "celery beat":
        parts.append(f"{sum(one.is_job_lost for one in outcomes)} jobs lost")
    tool = series.tool
    if overlapping := [number for number, one in enumerate(outcomes, 1) if one.overlaps]:
        parts.append(f"overlaps in the trials {overlapping}")
    return f"{tool.title} on {tool.store}, {series.program}, {series.fault}: {', '.join(parts)}"


def plan(rounds: int, peer_rounds: int) -> list[Series]:
    own, both = otpy_on("postgres"), ("a shell loop", "celery beat")
    found = [Series(own, *cell, rounds) for cell in product(both, FAULTS)]
    found.append(Series(own, "celery worker", "deploy", rounds))
    for store, program in product(("redis", "sqlite"), PROGRAMS):
        faults = FAULTS if program in both else ("deploy",)
        possible = [one for one in faults if (store, one) != ("sqlite", "cut connection")]
        found += [Series(otpy_on(store), program, fault) for fault in possible]
    for tool in PEERS:
        if shutil.which(tool.words[0]):
            found += [Series(tool, "a shell loop", fault, peer_rounds) for fault in FAULTS]
        else:
            print(f"{tool.title} is not installed")
    return found


def port_of(server: object) -> int:
    return getattr(server, "port", None) or int(vars(server)["url"].rpartition(":")[2])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=25, help="trials of otpy on PostgreSQL")
    parser.add_argument("--peer-rounds", type=int, default=5, help="trials of the other tools")
    options = parser.parse_args()
    planned = plan(options.rounds, options.peer_rounds)
    with ExitStack() as stack:
        ports: dict[str, int] = {}
        for kind in {one.tool.store for one in planned} - {"sqlite"}:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            ports[kind] = port_of(stack.enter_context(closing(module_of(kind).Server(folder))))

        def run(series: Series) -> tuple[Series, list[Outcome]]:
            outcomes = measure(series, ports)
            print(details(series, outcomes), flush=True)
            return series, outcomes

        # Deploys run alone, because other copies would change their times and share their memory.
        results = [run(one) for one in planned if one.fault == "deploy"]
        with ThreadPoolExecutor(AT_ONCE) as pool:
            results += pool.map(run, [one for one in planned if one.fault != "deploy"])
    print(f"\n{table(results)}\n")
    system = f"{platform.system()}, Python {platform.python_version()}"
    print(f"{os.cpu_count()} cores of {processor()}, {system}")


if __name__ == "__main__":
    main()
