"""A million stored keys, a tenth of them running on three nodes, through a deploy and a kill."""

import os
import re
import signal
import time
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from glob import glob
from itertools import count
from pathlib import Path

import psycopg
import pytest

from otpy._distribution.codec import decode, encode_stored
from otpy.horde._routing.key_values import identity
from otpy.horde._storage.proof_rows import PROOF
from otpy.horde._storage.sql import Postgres
from otpy.horde._storage.table import Table
from tests.across.drills.many_keys import PATIENT, Green
from tests.across.drills.million_keys import HOSTS
from tests.across.drills.programs import answer, otpy_run
from tests.helpers.logs import without_watchdog
from tests.helpers.servers import postgres

pytestmark = pytest.mark.long
COPY = """COPY otpy_keys (id, horde_id, identity, key_text, state, horde, class_name, tag, saved_at,
failures) FROM STDIN"""
HARMLESS = re.compile(r"^ |WARNING.*(requests wait for|fsync = off)")
GROWTH = 1.25  # the most memory of a node, as a multiple of that before the deploy
SHUTDOWN = 8  # seconds; the default of ``otpy run``
CASES = {  # the number of keys, ``recover_keys``, ``--shutdown``, and the growth of a host
    "small": (50_000, True, SHUTDOWN, GROWTH),
    "full-without-recovery": (1_000_000, False, SHUTDOWN, GROWTH),
    # With recovery, every node tracks all 100,000 running keys. A stop then takes 5 to 10 s of a
    # modest core, so the default limit would test the machine's speed; the manual says to raise it.
    # Saving first does not shorten it: without a ``save_interval``, idle keys have nothing to save.
    # A host also grows by up to a third in its first deploy.
    "full-with-recovery": (1_000_000, True, 20, 1.5),
    "full-with-freeze": (1_000_000, True, 20, 1.5),  # with the manual's recipe for ``gc.freeze``
}


def fill(server, keys):
    """Store counters whose values are their keys."""
    table = Table("counters", partial(Postgres, server.url()))
    same = "counters", "Green", "0" * 32, "now", 0
    server.sql(Postgres.schema)
    with psycopg.connect(server.url()) as connection, connection.cursor().copy(COPY) as copy:
        for key in range(keys):
            encoded = identity((Green, key))
            id_ = table._id(encoded)
            copy.write_row((id_, id_[:16], encoded, key, encode_stored(key), *same))


def megabytes(pid):
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) // 1024


def pin(pids, cores):
    for pid in pids:
        for thread in glob("*", root_dir=f"/proc/{pid}/task"):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), cores)


@contextmanager
def own_core(pid, others):
    """Keep the other programs off one core, as if the node had a small machine to itself."""
    first, *rest = cores = os.sched_getaffinity(0)
    pin([pid], [first])
    pin(others, rest or cores)
    yield
    pin(others, cores)


class Counters:
    """Three hosts and a client. Each start of a node has a new name, as in Kubernetes."""

    def __init__(self, stack, folder, server, keys, **variables):
        self.stack, self.folder, self.numbers = stack, folder, count()
        self.server, self.running = server, keys // 10
        self.limit = self.running // HOSTS + 1
        self.variables = {"STORE": server.url(), "KEYS": keys, "LIMIT": self.limit}
        self.variables |= variables
        self.hosts = [self.start("host") for _ in range(HOSTS)]
        self.client, self.client_pid = self.start("client")

    def start(self, role):
        name = f"{role}{next(self.numbers)}"
        variables = {"OTPY_NAME": f"{name}@127.0.0.1", "OTPY_MAX_RESTARTS": 0, **self.variables}
        target, log = f"tests.across.drills.million_keys:{role}", self.folder / f"{name}.log"
        return self.stack.enter_context(otpy_run(target, log, **variables))

    def ask(self, *words):
        print(*words, file=self.client.stdin, flush=True)
        return answer(self.client)

    def work(self, title, seconds=0):
        """Wait until all hosts are nearly full, and at least for so long; return the figures."""
        figures = self.ask("wait", self.limit * 97 // 100, seconds)
        figures["MB of hosts"] = [megabytes(pid) for _, pid in self.hosts]
        figures["MB of client"] = megabytes(self.client_pid)
        print(f"{title}: {figures}, load {os.getloadavg()[0]:.1f}", flush=True)
        return figures

    def replace_oldest(self, signal_number):
        """Return the exit code of the old node, and the seconds until its end."""
        program, pid = self.hosts.pop(0)
        others = [*self.hosts, *self.server.sql("SELECT pid FROM pg_stat_activity")]
        with own_core(pid, [self.client_pid, *(one[-1] for one in others)]):
            began = time.monotonic()
            os.kill(pid if signal_number == signal.SIGKILL else program.pid, signal_number)
            code, seconds = program.wait(PATIENT), time.monotonic() - began
        print(f"{signal_number.name}: exit code {code} after {seconds:.1f} s", flush=True)
        self.hosts.append(self.start("host"))
        return code, seconds

    def logged(self):
        """Return the first lines of all records, except those that a busy machine causes."""
        texts = [without_watchdog(log.read_text()) for log in self.folder.glob("*.log")]
        lines = [line for text in texts for line in text.splitlines()]
        return "\n".join(one for one in lines if not HARMLESS.search(one))


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("case", CASES)
def test_a_deploy_and_a_kill_lose_no_answered_change_and_memory_stays_flat(
    own_server, tmp_path, case
):
    keys, recover, shutdown, growth = CASES[case]
    server = own_server("postgres", settings=postgres.DEFAULTS)
    with ExitStack() as stack:
        fill(server, keys)
        variables = {"RECOVER": recover, "FREEZE": "freeze" in case, "OTPY_SHUTDOWN": shutdown}
        counters = Counters(stack, tmp_path, server, keys, **variables)
        phases, stops = [counters.work("filled")], []
        phases.append(counters.work("steady", phases[0]["seconds"]))
        for _ in range(HOSTS):
            stops.append(counters.replace_oldest(signal.SIGTERM))
            phases.append(counters.work("replaced"))
        pause, usual = max(phase["slowest"] for phase in phases[2:]), phases[1]["slowest"]
        print(f"slowest call: {pause} s in the deploy, {usual} s before it", flush=True)
        before_kill = phases[-1]["doubtful"], counters.logged()
        counters.replace_oldest(signal.SIGKILL)
        phases.append(counters.work("killed"))
        answers, doubtful, wrong = counters.ask("stop")
        rows = server.sql(
            "SELECT CAST(key_text AS int), state FROM otpy_keys "
            "WHERE key_text <> %s AND tag <> 'admitted'",
            PROOF,
        )
        logged = counters.logged()

    assert (len(rows), wrong) == (keys, [])
    for key, state in rows:
        extra = decode(state) - answers[key]
        assert not extra or 0 < extra <= doubtful.count(key), key
    assert "ERROR" not in logged
    assert before_kill == (0, "")
    assert all(code == 0 and seconds < shutdown for code, seconds in stops), stops
    for phase in phases:
        assert phase["running"] == pytest.approx(counters.running, rel=0.1)
        assert max(phase["MB of hosts"]) <= growth * max(phases[1]["MB of hosts"])
        assert phase["MB of client"] <= GROWTH * phases[1]["MB of client"]
