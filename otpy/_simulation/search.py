"""Run a test of a cluster under many seeds, with faults that are drawn from each seed.

Each failing run is repeated. If the repetition gives another result, the test has read a clock or a
source of randomness that is not the simulation's, and the report says so.
"""

import inspect
import os
import re
import sys
import sysconfig
import tempfile
import traceback
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from shlex import quote
from typing import Any, cast, get_args

import otpy
from otpy._simulation.cluster import ClusterSimulation
from otpy._simulation.faults import KINDS, Fault, Schedule, check_fault, draw_schedule
from otpy._simulation.timeline import timeline
from otpy.terms.defaults import LEASE_TIME, PREVENT_OVERLAPPING_PARTITIONS
from otpy.terms.errors import BadArgument, ProcessExit
from otpy.terms.texts import MAX_TRACEBACK, shown, text_of
from otpy.terms.values import Seconds, in_seconds, is_whole

# Comparing failures. Two are the same if they have the same type and were raised at the same place.
#
# Their messages are not compared, because pids, tokens and instants in them change with the faults.

ADDRESS = re.compile(r"\b0x[0-9a-fA-F]+")
OTPY = str(Path(otpy.__file__).parent)
# Directories of libraries, whose functions raise for many callers, as ``assertEqual`` does.
LIBRARIES = tuple(sysconfig.get_path(key) for key in ("stdlib", "platstdlib", "purelib", "platlib"))
Test = Callable[[ClusterSimulation], object]
Drawn = list[tuple[float, Fault]]
HASHES = "PYTHONHASHSEED"
SEED, TIMES, PICTURES = "OTPY_SEED", "OTPY_SEEDS_TIMES", "OTPY_TIMELINES"


def place(error: BaseException) -> tuple[Any, ...]:
    """Return the type of an error, and the lines of user code that led to it.

    These are the lines since otpy last called user code. So a helper that two tests share gives two
    places, and an error of ``sim.wait`` has the place of the line that waits. Without user code on
    the stack, the place is the line that raised the error.
    """
    own: list[tuple[str, int | None]] = []
    called = True
    everything = traceback.StackSummary.extract(
        traceback.walk_tb(error.__traceback__), lookup_lines=False
    )
    for frame in everything:
        file = Path(frame.filename)
        if file.is_relative_to(OTPY):
            called = True
        elif not (frame.filename.startswith("<frozen") or any(map(file.is_relative_to, LIBRARIES))):
            if called:
                own.clear()
                called = False
            own.append((frame.filename, frame.lineno))
    last = [(frame.filename, frame.lineno) for frame in everything[-1:]]
    return (type(error), *(own or last))


def text(error: BaseException) -> str:
    """Return the text of an error, without the object addresses that pytest shows in assertions."""
    return ADDRESS.sub("0x", text_of(error, MAX_TRACEBACK))


# Minimising a failing list: delta debugging (Zeller and Hildebrandt, 2002).


def smallest[T](items: Sequence[T], fails: Callable[[list[T]], bool], tries: int = 500) -> list[T]:
    """Return a minimal part of ``items``, in order, that still fails.

    Without any one of its items, that part does not fail. ``items`` as a whole must fail. ``fails``
    is called at most ``tries`` times; after that the smallest part found so far is returned.
    """
    left = list(items)
    if tries > 0 and fails([]):
        return []
    tries -= 1
    parts = 2
    while len(left) > 1 and tries > 0:
        size = -(-len(left) // parts)
        for begin in range(0, len(left), size):
            rest = left[:begin] + left[begin + size :]
            if tries <= 0:
                return left
            tries -= 1
            if fails(rest):
                left, parts = rest, max(2, parts - 1)
                break
        else:
            if size == 1:
                return left
            parts = min(len(left), parts * 2)
    return left


class SimulationFailed(AssertionError):
    """A simulated test has failed. The exception's cause is the error that the test raised.

    Usually only a few of a seed's faults matter. The message lists those, and has a command that
    replays the run::

        seed 41: AssertionError: two leaders
        1 of 5 faults are needed, instants in seconds:
            (17.201, OneWay(source='a@sim', target='c@sim', seconds=12.25)),
        replay: OTPY_SEED=41 pytest tests/test_leader.py::test_one_leader
        timeline: /tmp/otpy-one_leader-41.md

    ``seed`` is the seed that failed, and ``faults`` lists the faults that are needed, with their
    times. ``picture`` is the timeline: a file with a chart of the faults, connections and leaders.
    """

    def __init__(self, seed: int, faults: Drawn, picture: Path, message: str) -> None:
        super().__init__(message)
        self.seed = seed
        self.faults = faults
        self.picture = picture


@dataclass(frozen=True, slots=True)
class _Search:
    """The arguments of ``simulate``. ``faults`` is the number of faults to draw, or a schedule."""

    test: Test
    nodes: tuple[str, ...]
    faults: int | Schedule
    kinds: tuple[type[Fault], ...]
    window: tuple[Seconds, Seconds]
    start: Callable[[], Any] | None
    options: dict[str, Any]

    def schedule(self, seed: int) -> Drawn:
        if not isinstance(self.faults, int):
            return [(in_seconds(instant), fault) for instant, fault in self.faults]
        # Seeded with a string, so that the draws differ from those of the simulation itself.
        draw = Random(f"faults {seed}")
        return draw_schedule(draw, self.nodes, self.faults, self.window, self.kinds)

    def run(self, seed: int, faults: Schedule, picture: Path | None = None) -> BaseException | None:
        """Run the test once, and return what it raised. Its timeline is written to ``picture``."""
        sim = ClusterSimulation(
            seed, self.nodes, start=self.start, recording=picture is not None, **self.options
        )
        raised: BaseException | None = None
        try:
            sim.schedule(faults)
            with sim.sched.sandbox.up():  # once, not whenever the test lets time pass
                _none_to_await(self.test, self.test(sim))
            sim.check()
            if sim.sched.sandbox.refused:  # and the test swallowed the error
                raise sim.sched.sandbox.refused[0]
        except _failures() as error:  # the test's own, which ``simulate`` reports
            raised = error
            if picture is not None:
                sim.history.record_views(sim.nodes)  # it has not run at this instant yet
            sim.note(f"{type(error).__name__} {text_of(error)}".partition("\n")[0][:100])
        if picture is not None:
            title = f"{_name(self.test)}, seed {seed}"
            chart = timeline(sim.history.events, title, sim.began, sim.sched.clock.time)
            picture.write_text(chart, "utf-8")
        sim.close()
        return raised


def _failures() -> tuple[type[BaseException], ...]:
    """Return the exceptions by which a test fails.

    Those of ``pytest.fail`` and ``pytest.raises``, and the exit of a process, are no ``Exception``.
    """
    pytest: Any = sys.modules.get("pytest")
    return (Exception, ProcessExit, *(() if pytest is None else (pytest.fail.Exception,)))


def simulate(
    test: Test,
    *,
    seeds: int | Iterable[int] = 100,
    nodes: tuple[str, ...] = ("a@sim", "b@sim", "c@sim"),
    faults: int | Schedule = 5,
    kinds: Sequence[type[Fault]] = KINDS,
    window: tuple[Seconds, Seconds] = (1.0, 60.0),
    start: Callable[[], Any] | None = None,
    prevent_overlapping_partitions: bool = PREVENT_OVERLAPPING_PARTITIONS,
    lease_time: Seconds = LEASE_TIME,
    state_dir: str | None = None,
    **more: Any,
) -> int:
    """Run ``test(sim)`` many times with random faults, and return the number of runs.

    Each run has its own seed, and gets a new ``ClusterSimulation`` as ``sim``. The first seed that
    fails raises ``SimulationFailed``. A run ends when ``test`` returns, so call
    ``sim.let_faults_pass()`` if you want to wait until all faults are over.

    - ``seeds`` is the number of seeds, counted from 0, or a list of the seeds themselves.
    - ``nodes`` are the names of the nodes, and ``start`` runs on each node whenever it starts.
      ``ClusterSimulation`` explains both, along with ``lease_time`` and the other options of nodes.
    - ``faults`` is the number of random faults in each run. To have the same faults under every
      seed, pass a list of ``(seconds, fault)`` instead.
    - ``kinds`` are the classes from ``otpy.testing.faults`` among which the faults are chosen.
    - ``window`` is the earliest and the latest time at which a fault may begin, in seconds since
      the start.

    Three environment variables affect the search. ``OTPY_SEED=7`` runs only that seed, and
    ``OTPY_SEEDS_TIMES=100`` runs a hundred times as many seeds. ``OTPY_TIMELINES`` is the directory
    for the timelines of failed runs, by default the directory for temporary files.

    Python orders a set of strings differently in each run. If your code depends on that order, a
    seed repeats its run only under the same ``PYTHONHASHSEED``. Set that variable when you run your
    tests, and the replay command will include it.

    Raises ``BadArgument``, for example if ``test`` is a coroutine function. The test drives the
    simulation from outside, so run code that awaits through ``sim.call(node, fn)``.
    """
    _check(test, seeds, nodes, faults, kinds, window)
    if inspect.iscoroutinefunction(start):
        raise BadArgument(f"start={shown(start)} is a coroutine function; expected a function")
    more["prevent_overlapping_partitions"] = prevent_overlapping_partitions
    more["lease_time"] = in_seconds(lease_time)
    more["state_dir"] = state_dir
    search = _Search(test, tuple(nodes), faults, tuple(kinds), window, start, more)
    number = 0
    for seed in _chosen(seeds):
        schedule = search.schedule(seed)
        error = search.run(seed, schedule)
        number += 1
        if error is not None:
            raise _failed(search, seed, schedule, error) from error
    if not number:
        raise BadArgument(f"seeds={shown(seeds)}; expected one or more")
    return number


def _none_to_await(test: Any, result: object) -> None:
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise BadArgument(f"{shown(test)} gave something to await; expected a plain function")


def _check(test: Any, seeds: Any, nodes: Any, faults: Any, kinds: Any, window: Any) -> None:
    if not callable(test) or inspect.iscoroutinefunction(test):
        raise BadArgument(f"simulate({shown(test)}): expected a function, and none of coroutines")
    for kind in kinds:
        if kind not in get_args(Fault):
            raise BadArgument(f"kinds=[{shown(kind)}]; expected kinds of otpy.testing.faults")
    if not (is_whole(seeds, 1) or (isinstance(seeds, Iterable) and not isinstance(seeds, str))):
        raise BadArgument(f"seeds={shown(seeds)}; expected how many, from 1 on, or the seeds")
    if isinstance(nodes, str) or not nodes:
        raise BadArgument(f"nodes={shown(nodes)}; expected the names of one or more nodes")
    if not (is_whole(faults, 0) or isinstance(faults, Sequence)) or isinstance(faults, str):
        raise BadArgument(
            f"faults={shown(faults)}; expected how many, or a list of (instant, fault)"
        )
    if not isinstance(faults, int):
        for _, fault in cast("Sequence[tuple[float, Any]]", faults):
            check_fault(fault, tuple(nodes))
    begin, end = map(in_seconds, window)
    if not 0 <= begin <= end:
        raise BadArgument(
            f"window={shown(window)}; expected seconds (from, to) with 0 <= from <= to"
        )


def _chosen(seeds: int | Iterable[int]) -> Iterable[int]:
    if SEED in os.environ:
        return [_whole_variable(SEED, 0)]
    return range(seeds * _whole_variable(TIMES, 1)) if isinstance(seeds, int) else seeds


def _whole_variable(name: str, least: int) -> int:
    text = os.environ.get(name, str(least))
    if not text.isdecimal() or int(text) < least:
        raise BadArgument(f"{name}={text!r}; expected a whole number from {least} on")
    return int(text)


def _failed(search: _Search, seed: int, schedule: Drawn, error: BaseException) -> SimulationFailed:
    def fails(faults: Drawn) -> bool:
        other = search.run(seed, faults)
        return other is not None and place(other) == place(error)

    lines = [f"seed {seed}: {type(error).__name__}: {text_of(error, MAX_TRACEBACK)}"]
    again = search.run(seed, schedule)
    if again is None or (place(again), text(again)) != (place(error), text(error)):
        lines.append(
            f"run again, the same seed gave {shown(again)}: a clock or a random generator that "
            "is not the simulation's was read"
        )
        few = schedule
    else:
        few = smallest(schedule, fails)
    directory = Path(os.environ.get(PICTURES) or tempfile.gettempdir())
    directory.mkdir(parents=True, exist_ok=True)
    name = re.sub(r"\W+", "-", _name(search.test)).strip("-")
    picture = directory / f"otpy-{name}-{seed}.md"
    search.run(seed, few, picture)
    lines.append(f"{len(few)} of {len(schedule)} faults are needed, instants in seconds:")
    lines += [f"    ({instant}, {shown(fault)})," for instant, fault in few]
    lines.append(f"replay: {_replay(search, seed)}")
    if os.environ.get(HASHES, "random") == "random":
        lines.append(
            f"{HASHES} was not fixed: if the replay does not fail, something goes through a set of "
            f"strings; search with {HASHES}=0"
        )
    lines.append(f"timeline: {picture}")
    report = "\n".join(lines)
    print(report, file=sys.stderr)
    return SimulationFailed(seed, few, picture, report)


def _name(test: Test) -> str:
    return getattr(test, "__name__", type(test).__name__)


def _replay(search: _Search, seed: int) -> str:
    """Return the command that replays a seed, with the hash seed that orders the user's sets."""
    hashes = os.environ.get(HASHES)
    before = f"{HASHES}={hashes} " if hashes not in (None, "random") else ""
    running = os.environ.get("PYTEST_CURRENT_TEST")
    if running is None:
        return f"{before}simulate({_name(search.test)}, seeds=[{seed}], ...)"
    return f"{before}{SEED}={seed} pytest {quote(running.rpartition(' ')[0])}"
