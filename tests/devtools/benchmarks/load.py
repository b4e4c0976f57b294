"""What the rows about whole requests share: concurrent callers, and the cost of one request."""

import asyncio
import time
from collections import defaultdict
from contextlib import closing
from functools import partial
from importlib import import_module
from pathlib import Path

from tests.devtools.benchmarks.plan import alternate
from tests.devtools.benchmarks.table import Figure, figures


def family(pid: int) -> list[int]:
    """Return an OS process and all of its descendants."""
    children = defaultdict(list)
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            parent = (folder / "stat").read_text().rpartition(")")[2].split()[1]
        except OSError:
            continue  # the process has ended
        children[int(parent)].append(int(folder.name))
    found = [pid]
    for one in found:
        found.extend(children[one])  # the loop visits the children, too
    return found


def steady_postgres() -> closing:
    """Start a PostgreSQL without ``fsync`` and without autovacuum, for a ``with`` block.

    A worker of autovacuum that ended during a round would take its CPU time with it.
    """
    postgres = import_module("tests.helpers.servers.postgres")
    return closing(postgres.Server(settings=postgres.SETTINGS | {"autovacuum": "off"}))


def _cpu_time(pids) -> float:
    # Python lacks clock_getcpuclockid, which computes this number on Linux.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


def costs(row, ways, count, rounds, factors=None) -> tuple[list[Figure], list[Figure]]:
    """Return the CPU time and the elapsed time for one request. The first round is not counted.

    Each way is a pair: the OS processes whose CPU time counts, and a function that makes ``count``
    requests. ``factors`` multiplies that count for the ways that it names.
    """
    elapsed = defaultdict(list)
    counts = {name: count * (factors or {}).get(name, 1) for name in ways}

    def cost(name):
        pids, make = ways[name]
        before, began = _cpu_time(pids), time.perf_counter()
        make(counts[name])
        elapsed[name].append((time.perf_counter() - began) / counts[name])
        return (_cpu_time(pids) - before) / counts[name]

    for _, make in ways.values():
        make(count)
    used = alternate({name: partial(cost, name) for name in ways}, rounds)
    return figures(f"{row}, CPU", "s", used), figures(row, "op", elapsed)


async def repeat(request, callers: int, count: int) -> None:
    """Await ``request()`` so many times in all, from several tasks."""
    numbers = iter(range(count))

    async def caller():
        for _ in numbers:
            await request()

    await asyncio.gather(*(caller() for _ in range(callers)))


def post(port: int, paths, callers: int, count: int, body: str = "") -> None:
    """Post to the next ``count`` of ``paths``. Each caller keeps one connection."""
    numbers = iter(range(count))
    rest = f"HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n{body}"

    async def caller():
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        with closing(writer):
            for _ in numbers:
                writer.write(f"POST {next(paths)} {rest}".encode())
                head = (await reader.readuntil(b"\r\n\r\n")).lower()
                assert head.startswith(b"http/1.1 200"), head
                await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))

    async def all_callers():
        await asyncio.gather(*(caller() for _ in range(callers)))

    asyncio.run(all_callers())
