"""Rows about calls between otpy and Elixir, beside calls between two BEAM nodes."""

from collections.abc import Callable, Generator
from contextlib import ExitStack, contextmanager
from functools import partial

from tests.devtools.benchmarks import beam
from tests.devtools.benchmarks.plan import Plan, alternate
from tests.devtools.benchmarks.table import Figure, Reach, figures, judge
from tests.devtools.benchmarks.worker import Talker, Worker, worker

OTPY = "otpy@127.0.0.1"


@contextmanager
def _three() -> Generator[tuple[Worker, Talker, str]]:
    """An otpy node, an Elixir node to ask, and the name of another one, which serves."""
    with beam.nodes(2) as made, ExitStack() as stack:
        (_, here), (name, there) = made.items()
        there.ask("serve")
        assert there.env is not None
        port = int(there.env["ERL_EPMD_PORT"])
        cookie = there.command[there.command.index("--cookie") + 1]
        otpy = stack.enter_context(worker("border_ends:End", OTPY, cookie, port))
        otpy.do("serve")
        yield otpy, here, name


def _row(row: str, plan: Plan, count: int, *reaches: Reach) -> list[Figure]:
    """Measure a row; ``beam.exs`` and ``border_ends`` know it as a remote one."""
    count, what = plan.count(count), row.replace("border", "remote")
    absent = beam.absent(plan)
    if absent:
        with worker("border_ends:End", OTPY, "", 0) as otpy:
            otpy.do("serve")
            made = figures(row, "op", {"otpy alone": [otpy.do(what, count, OTPY)]})
        return [*made, Figure(row, "BEAM", "op", skipped=absent)]
    with _three() as (otpy, here, there):
        candidates: dict[str, Callable[[], float]] = {
            "otpy calls Elixir": partial(otpy.do, what, count, there),
            "Elixir calls otpy": partial(here.ask, f"{what} {count} {OTPY}"),
            "BEAM": partial(here.ask, f"{what} {count} {there}"),
        }
        made = figures(row, "op", alternate(candidates, plan.rounds))
    for candidate in ("otpy calls Elixir", "Elixir calls otpy"):
        judge(made, candidate, *reaches)
    return made


def call(plan: Plan) -> list[Figure]:
    """One caller, which waits for each answer."""
    return _row("border_call", plan, 5_000, Reach("<= 2 x BEAM", 2.0, "BEAM"))


def callers(plan: Plan) -> list[Figure]:
    """Many callers over one connection: the time for one of all their calls."""
    return _row("border_callers", plan, 20_000, Reach(">= 10,000 a second", 1e-4))
