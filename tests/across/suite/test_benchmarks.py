"""Every row of the benchmark still runs, on tiny sizes.

Those that start several programs run only in ``tox -e search``.
"""

import json
import re
from collections import defaultdict
from dataclasses import replace

import pytest

from tests.devtools.benchmarks import beam, border, cluster, cores, page, tasks, versions
from tests.devtools.benchmarks.__main__ import ROWS, run
from tests.devtools.benchmarks.plan import TINY
from tests.devtools.benchmarks.table import (
    Reach,
    document,
    figures,
    head,
    judge,
    line,
    show_floor,
    show_peer,
)
from tests.helpers import needs
from tests.helpers.paths import ROOT
from tests.helpers.releases import unpack_for_tests

SHORT = (
    "beside_backlog",
    "call",
    "cast",
    "start",
    "restart",
    "tasks",
    "registry",
    "stages",
    "ets",
    "remote_call",
    "codec",
    "savina",
    "mesh_death",
)
CASES = [pytest.param(row, marks=() if row.startswith(SHORT) else pytest.mark.long) for row in ROWS]


@pytest.fixture
def elixir():
    needs.server(beam.missing())


@pytest.mark.parametrize("row", CASES)
def test_a_row_measures_otpy_and_says_why_it_skips_a_peer(row: str) -> None:
    made = ROWS[row](TINY)
    measured = [figure for figure in made if figure.value is not None]
    assert any("otpy" in figure.candidate for figure in measured)
    assert all(figure.rounds for figure in measured)
    assert all(figure.skipped for figure in made if figure.value is None)


def test_a_run_goes_on_after_a_row_that_fails_and_saves_after_each(tmp_path, capsys):
    file, seen = tmp_path / "figures.json", []

    def measure(row, plan):
        if row == "broken":
            seen.extend(json.loads(file.read_text())["seconds"])
            raise RuntimeError("the server did not start")
        return figures(row, "s", {"otpy": [1.0]})

    assert run(["first", "broken", "last"], TINY, file, measure) == ["broken"]
    saved = json.loads(file.read_text())
    assert seen == ["first"]
    assert [figure["row"] for figure in saved["figures"]] == ["first", "last"]
    assert saved["failed"] == ["broken"]
    assert "the server did not start" in capsys.readouterr().err


def benchmarks_of_the_speed_page():
    """Return the page without its last sections, whose figures come from other commands."""
    return page.PAGE.read_text("utf-8").partition("## Tested sizes")[0]


def test_a_run_fills_every_cell_of_the_speed_page():
    text, measured = benchmarks_of_the_speed_page(), page.Run([])
    measured.values = defaultdict(lambda: 1.0)
    marked = re.sub(r"(?<= \| )[\d.,?]+", "STALE", text)
    filled = page.fill(marked, measured)
    assert "| ?" not in text
    assert "STALE" in marked
    assert "STALE" not in filled
    assert filled.count("|") == text.count("|")


def test_a_figure_that_a_run_lacks_is_reported_and_leaves_no_older_one_on_the_page():
    complete, empty = page.Run([]), page.Run([])
    complete.values = defaultdict(lambda: 1.0)
    filled = page.fill(page.fill(benchmarks_of_the_speed_page(), complete), empty)
    assert not re.search(r" \| (\d|nan)", filled)
    assert ("FastAPI, 32, CPU", "Redis") in empty.missing
    assert not complete.missing


def test_the_chart_shows_the_figures_of_the_speed_page():
    drawn = page.draw(page.PAGE.read_text("utf-8"))
    assert drawn == page.CHART.read_text("utf-8")
    assert all(request in drawn for request, *_ in page.BARS)


def test_the_readme_gives_the_ratios_of_the_speed_page():
    readme, text = page.README.read_text("utf-8"), page.PAGE.read_text("utf-8")
    assert page.quote(readme, text) == readme
    measured = page.Run([])
    measured.values = defaultdict(lambda: 1.0)
    measured.values["durable web read, 1, CPU", "ORM"] = 5.0
    measured.values["durable web write, 32, CPU", page.REMOTE_KEY] = 7.0
    quoted = page.quote(readme, page.fill(text, measured, ["durable_web"]))
    assert re.findall(r"(\S+) to (\S+)\stimes\sthe\sCPU", quoted) == [
        ("0.2", "7.0"),
        ("1.0", "7.0"),
    ]


def test_a_run_of_one_table_changes_only_its_figures_and_its_machine():
    text = page.PAGE.read_text("utf-8")
    machine = document([], TINY, "none")["machine"] | {"processor": "Z80", "cpus": 3}
    filled = page.fill(text, page.Run([], machine), ["cores", "savina"])
    changed = set(filled.splitlines()) - set(text.splitlines())
    assert {one.split("|")[1].strip() for one in changed} == {*page.ON_CORES, "the second"}
    assert "| the second | Z80, 3 cores |" in filled


def test_the_rows_of_the_speed_page_exist():
    assert set(page.ROWS) <= ROWS.keys()


def test_the_table_tells_ratios_and_what_was_reached() -> None:
    made = figures("call", "op", {"otpy": [3e-6, 2e-6, 9e-6], "BEAM": [1e-6]})
    judge(made, "otpy", Reach("<= 2 x BEAM", 2.0, "BEAM"))
    shown = line(made[0], made)
    assert made[0].value == 3e-6
    assert " ".join(shown.split()) == "call otpy 3.00 µs 333,333 3.00 <= 2 x BEAM: MISSED"
    assert head().split()[0] == "row"
    assert json.dumps(document(made, TINY, "none"))


def test_the_table_shows_a_floor_without_a_verdict() -> None:
    made = figures("start", "s", {"otpy": [0.3], "imports": [0.15], "key": [0.05]})
    show_floor(made, "otpy", "imports", "key")
    assert line(made[0], made).endswith("1.50 x the floor (200.00 ms: imports + key)")
    assert made[0].met is None


def test_the_table_shows_a_peer_only_if_it_was_measured() -> None:
    made = figures("start", "s", {"otpy": [0.3], "ra": [0.2]})
    show_peer(made, "otpy", "etcd")
    assert line(made[0], made).endswith("300.00 ms")
    show_peer(made, "otpy", "ra")
    assert line(made[0], made).endswith("1.50 x ra")


@pytest.mark.parametrize(
    ("factor", "verdict"), [(0.9, "faster"), (1.0, "same"), (1.05, "unclear"), (1.2, "SLOWER")]
)
def test_two_versions_are_compared_in_spite_of_a_few_wild_rounds(factor, verdict):
    old = [1.0, 2.0, 3.0] * 7
    noise = [0.3, 4.0, *(0.98 + number / 500 for number in range(19))]
    new = [one * factor * other for one, other in zip(old, noise, strict=True)]
    found = versions.Comparison()
    for before, now in zip(old, new, strict=True):
        found.add({"value": before, "rounds": [before]}, {"value": now, "rounds": [now]})
    assert found.verdict == verdict


def test_a_median_is_compared_turn_by_turn_and_another_figure_as_it_is():
    found = versions.Comparison()
    found.add({"value": 2, "rounds": [1, 2, 4]}, {"value": 4, "rounds": [1, 4, 4]})
    found.add({"value": 4, "rounds": [1, 2, 4]}, {"value": 12, "rounds": [1, 2, 12]})
    assert found.ratios == [1, 3]


def test_each_version_measures_its_own_code(tmp_path):
    unpack_for_tests(tmp_path, "otpy", "tests", "examples")
    found = versions.compare(
        tmp_path.resolve(), ROOT, "registry_lookup", "TINY", rounds=1, seconds=0
    )
    assert {candidate for _, candidate, _ in found} == {"otpy green", "otpy thread"}


@pytest.mark.long
@pytest.mark.usefixtures("elixir")
def test_bgs_13_a_call_across_the_border_is_judged_beside_one_between_beam_nodes() -> None:
    made = border.call(replace(TINY, beam=True))
    judged = {figure.candidate: figure.reach for figure in made if figure.met is not None}
    assert judged == dict.fromkeys(("otpy calls Elixir", "Elixir calls otpy"), "<= 2 x BEAM")


@pytest.mark.long
@pytest.mark.usefixtures("elixir")
def test_cores_are_measured_beside_the_beam_without_a_free_threaded_python(monkeypatch):
    monkeypatch.delenv("OTPY_FREE_THREADED", raising=False)
    made = cores.calls(replace(TINY, beam=True))
    assert "BEAM, 1 core" in {figure.candidate for figure in made if figure.value}
    assert any("OTPY_FREE_THREADED" in figure.skipped for figure in made)


@pytest.mark.long
@pytest.mark.usefixtures("elixir")
def test_the_beam_answers_every_command() -> None:
    with beam.alone() as node:
        for row in ("call", "cast", "start_stop", "restart_latency", *tasks.ROWS):
            assert node.ask(f"{row} 50 1") > 0
        for work in ("lookup", "register", "via", "dispatch", "fill", "clean_up"):
            assert node.ask(f"registry_{work} 50 0") > 0
        for work in ("broadcast", "received"):
            assert node.ask(f"pubsub_{work} 50 0") > 0
        for work in (
            "search",
            "lookup",
            "lookup_large",
            "lookup_small",
            "insert",
            "update_counter",
        ):
            assert node.ask(f"ets_{work} 50 0") > 0
        assert node.ask("among 50 10") > 0
        assert node.ask("idle 2000 60") > 0
        assert len(node.ask("children 10")) == 2
        assert len(node.ask("dynamic 10")) == 2
    with beam.pair() as (here, there):
        assert here.ask(f"remote_call 10 {there}") > 0
        assert here.ask(f"remote_cast 10 {there}") > 0
        for work in ("join", "members", "many"):
            assert here.ask(f"pg_{work} 20 {there}") > 0
    with beam.nodes(3, *cluster.APART) as nodes:
        assert beam.meet(nodes) > 0
        first, second, last = nodes
        began, ended = nodes[last].ask("global_register 10")
        assert began < ended
        assert nodes[last].ask(f"split {first} {second}")
        assert nodes[first].ask("hold")
        assert nodes[last].ask("hold")
        assert nodes[last].ask(f"heal {first} {second}") > 0
