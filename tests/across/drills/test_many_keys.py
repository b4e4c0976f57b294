"""One ``otpy run`` with thousands of saved keys, beside a PostgreSQL with its default settings."""

import os
import time
from contextlib import contextmanager
from pathlib import Path

import psycopg
import pytest

from otpy._distribution.codec import decode
from otpy.horde._storage.proof_rows import PROOF
from tests.across.drills.many_keys import PATIENT, TABLE
from tests.across.drills.programs import answer, otpy_run
from tests.helpers.servers import postgres

pytestmark = pytest.mark.long
KINDS = ["Green", "Async", "GreenCallbacks", "AsyncCallbacks"]
STALL = 12.0  # seconds; more than two timeouts of a request to the table


@pytest.fixture
def server(own_server):
    made = own_server("postgres", settings=postgres.DEFAULTS)
    made.sql(TABLE)
    return made


def table_of(kind):
    return "counters" if kind.endswith("Callbacks") else "otpy_keys"


def stored(server, kind):
    if table_of(kind) == "counters":
        return [value for (value,) in server.sql("SELECT value FROM counters")]
    rows = server.sql(
        "SELECT state FROM otpy_keys WHERE key_text <> %s AND tag <> 'admitted'", PROOF
    )
    return [decode(state) for (state,) in rows]


def running(server, kind, folder, interval=0):
    """Run ``many_keys.py``, with its warnings in the file "log"; give it and its node's pid."""
    store = server.url() if table_of(kind) == "otpy_keys" else ""
    variables = {"URL": server.url(), "STORE": store, "INTERVAL": interval}
    return otpy_run("tests.across.drills.many_keys:children", folder / "log", **variables)


def change(program, kind, keys, callers=50):
    print(kind, keys, callers, file=program.stdin, flush=True)


@pytest.mark.parametrize("kind", ["Threaded", *KINDS])
def test_the_last_node_saves_thousands_of_changed_keys_when_it_stops(server, tmp_path, kind):
    """Callbacks get fewer keys, because each of their saves is a transaction of its own."""
    keys, log = 10_000 if table_of(kind) == "otpy_keys" else 5000, tmp_path / "log"
    with running(server, kind, tmp_path, interval=3600) as (program, _):
        change(program, kind, keys)
        program.stdin.close()
        assert answer(program) == keys
        assert not stored(server, kind)
        logged, began = log.read_text(), time.monotonic()
        program.terminate()
        code, seconds = program.wait(PATIENT), time.monotonic() - began
    saved = sum(stored(server, kind))
    print(f"{kind}: {saved} keys saved in {seconds:.1f} s, exit code {code}")
    assert (saved, code) == (keys, 0)
    assert seconds < 8.0
    assert log.read_text() == logged


@contextmanager
def locked(server, kind):
    with psycopg.connect(server.url()) as connection:
        connection.execute(f"LOCK {table_of(kind)}")
        yield 1  # connection of the test itself


@contextmanager
def frozen(server, kind):
    server.pause()
    try:
        yield 0
    finally:
        server.resume()


def connections_to(server):
    """Count the sockets that are open towards the server, which may be unable to tell."""
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    return len({row[9] for row in rows if row[2].endswith(f":{server.port:04X}")} - {"0"})


@pytest.mark.parametrize("stall", [locked, frozen])
@pytest.mark.parametrize("kind", KINDS)
def test_threads_and_connections_do_not_grow_with_the_keys_that_wait(server, tmp_path, kind, stall):
    """Half of the keys wait for a save, and the others for their first load."""
    expected, most_threads = 0, []
    with running(server, kind, tmp_path) as (program, pid):
        for keys in (200, 2000):
            change(program, kind, keys // 2)
            answer(program)
            threads = connections = 0
            with stall(server, kind) as own:
                change(program, kind, keys, callers=keys)
                until = time.monotonic() + STALL
                while time.monotonic() < until:
                    threads = max(threads, len(os.listdir(f"/proc/{pid}/task")))
                    connections = max(connections, connections_to(server) - own)
                    time.sleep(0.1)
            expected += keys + keys // 2
            assert answer(program) == sum(stored(server, kind)) == expected
            print(
                f"{kind}, {stall.__name__}, {keys} keys: {threads} threads, {connections} "
                f"connections, all answered {time.monotonic() - until:.1f} s after the stall"
            )
            assert 0 < connections <= 16
            most_threads.append(threads)
    assert most_threads[1] <= most_threads[0] + 8  # a thread may start before another has ended
