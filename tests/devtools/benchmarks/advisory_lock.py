"""Take an advisory lock and otpy through the same faults, and print the table of speed.md.

Each trial starts two copies of a billing program, which reach PostgreSQL through a proxy each. The
fault strikes the working copy between its read and its write, and lasts until the other copy has
committed an invoice. Then the first copy may finish, and the doubled numbers are counted.
"""

import argparse
import math
import os
import platform
import re
import signal
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from itertools import product
from pathlib import Path
from typing import NamedTuple
from uuid import uuid4

from otpy.testing import eventually
from otpy.testing._proxy import Proxy
from tests.devtools.benchmarks import advisory_lock_ends
from tests.devtools.benchmarks.advisory_lock_ends import HOLD, VARIANTS
from tests.devtools.benchmarks.table import processor
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.paths import ROOT
from tests.helpers.servers import postgres
from tests.helpers.stopping import stop_group
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

ROUNDS = 5
PATIENCE = 20.0  # seconds after which a fault ends even though nobody has taken over
AT_ONCE = 12  # trials, which mostly wait
PRELOAD = (
    *NODE,
    "otpy.election._postgres",
    "psycopg",
    "sqlalchemy.orm",
    "sqlalchemy.dialects.postgresql",
)
STARTING = threading.Lock()  # otherwise several threads would each start a forking server
TABLES = "DROP TABLE IF EXISTS invoice, otpy_elections; CREATE TABLE invoice (number int)"
DOUBLED = "SELECT count(*) - count(DISTINCT number) FROM invoice"

Cell = tuple[str, str]  # the names of a variant and of a fault


class Outcome(NamedTuple):
    seconds: float  # from the fault to the successor's first commit; infinite if there was none
    doubled: int


class Copy(NamedTuple):
    """A running copy of the program, and its network."""

    terminal: Terminal
    proxy: Proxy

    def numbers(self, action: str) -> list[int]:
        """Return the invoice numbers that the copy has printed after these words."""
        return [int(number) for number in re.findall(rf"{action} (\d+)\n", self.terminal.text)]

    def kill(self) -> None:
        programs.kill(self.terminal.process)

    def freeze(self) -> None:
        stop_group(self.terminal.process.pid)

    def close_connections(self) -> None:
        self.proxy.cut()
        self.terminal.press("\n")

    def silence(self) -> None:
        self.proxy.silence()
        self.terminal.press("\n")

    def keep_waiting(self) -> None:
        """Leave the job in its wait, as a slow call to another service would."""

    def recover(self) -> None:
        """Undo any fault except a kill, and wait until the held transaction commits or fails."""
        if self.terminal.process.poll() == -signal.SIGKILL:
            return
        self.proxy.heal()
        os.killpg(self.terminal.process.pid, signal.SIGCONT)
        self.terminal.press("\n").prints("the held transaction is over")


FAULTS: dict[str, Callable[[Copy], None]] = {
    "`kill -9`": Copy.kill,
    "freeze": Copy.freeze,
    "closed connections": Copy.close_connections,
    "silent network": Copy.silence,
    "slow job": Copy.keep_waiting,
}


@contextmanager
def running(variant: str, port: int, database: str, folder: str) -> Generator[Copy]:
    with Proxy(("127.0.0.1", port)) as proxy, tempfile.TemporaryDirectory() as home:
        url = f"postgresql+psycopg://postgres@127.0.0.1:{proxy.port}/{database}"
        with STARTING:
            terminal = Terminal(
                [programs.PYTHON, "-m", advisory_lock_ends.__name__, variant, url],
                env=programs.own_home(home, PYTHONPATH=ROOT),
                cwd=folder,
                preload=PRELOAD,
                start_new_session=True,
            )
        with terminal:
            yield Copy(terminal.prints("started\n"), proxy)


def hold_leader(first: Copy, second: Copy, folder: str) -> tuple[Copy, Copy]:
    """Make the working copy wait after its next read. Return that copy, and then the other."""

    def invoices() -> int:
        return len(first.numbers("billed") + second.numbers("billed"))

    def held() -> list[Copy]:
        return [copy for copy in (first, second) if copy.numbers("about to write")]

    before = invoices()
    until(lambda: invoices() > before)  # meanwhile the second copy connects
    Path(folder, HOLD).touch()
    (leader,) = eventually(held, programs.TIMEOUT)
    return (first, second) if leader is first else (second, first)


def trial(server: postgres.Server, database: str, cell: Cell, patience: float) -> Outcome:
    variant, fault = cell
    server.sql(TABLES, database=database)
    with (
        tempfile.TemporaryDirectory() as folder,
        running(variant, server.port, database, folder) as first,
        running(variant, server.port, database, folder) as second,
    ):
        leader, successor = hold_leader(first, second, folder)
        (number,) = leader.numbers("about to write")
        began = time.monotonic()
        FAULTS[fault](leader)
        try:
            successor.terminal.prints(f"billed {number}\n", timeout=patience)
            seconds = time.monotonic() - began
        except AssertionError:
            if successor.terminal.process.poll() is not None:
                raise
            seconds = math.inf
        leader.recover()
        ((doubled,),) = server.sql(DOUBLED, database=database)
    return Outcome(seconds, doubled)


def measure(
    server: postgres.Server, cells: Iterable[Cell], rounds: int, patience: float
) -> dict[Cell, list[Outcome]]:
    """Run the trials. Each cell gets a database of its own, and with it its own advisory locks."""
    databases = {cell: f"lock_{uuid4().hex}" for cell in cells}
    for database in databases.values():
        server.sql(f"CREATE DATABASE {database}")

    def trials(cell: Cell) -> list[Outcome]:
        return [trial(server, databases[cell], cell, patience) for _ in range(rounds)]

    with ThreadPoolExecutor(AT_ONCE) as pool:
        return dict(zip(databases, pool.map(trials, databases), strict=True))


def summary(outcomes: list[Outcome]) -> str:
    seconds = statistics.median(outcome.seconds for outcome in outcomes)
    doubled = sum(outcome.doubled for outcome in outcomes)
    digits = 2 if seconds < 1 else 1
    takeover = "none" if math.isinf(seconds) else f"{seconds:.{digits}f} s"
    return f"{takeover}, **{doubled} doubled**" if doubled else takeover


def table(results: dict[Cell, list[Outcome]]) -> str:
    lines = [f"| | {' | '.join(FAULTS)} |", "|---" * (1 + len(FAULTS)) + "|"]
    for variant in VARIANTS:
        cells = [summary(results[variant, fault]) for fault in FAULTS]
        lines.append(f"| {variant} | {' | '.join(cells)} |")
    return "\n".join(lines)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="trials for each cell")
    rounds = parser.parse_args().rounds
    if postgres.MISSING:
        raise SystemExit(postgres.MISSING)
    with closing(postgres.Server(settings=postgres.DEFAULTS)) as server:
        ((version,),) = server.sql("SHOW server_version")
        results = measure(server, product(VARIANTS, FAULTS), rounds, PATIENCE)
    for (variant, fault), outcomes in results.items():
        print(f"{variant}, {fault}:", *(f"{outcome.seconds:.2f}" for outcome in outcomes))
    print(f"\n{table(results)}\n")
    print(
        f"{os.cpu_count()} cores of {processor()}, {platform.system()},",
        f"Python {platform.python_version()}, PostgreSQL {version.split()[0]}",
    )


if __name__ == "__main__":
    main()
