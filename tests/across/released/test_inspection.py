"""A node of a release answers those who look at it, as far as it can tell (CLI-02)."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from otpy.inspection.cluster import Cluster, inspecting
from tests.across.released.inspected import NEW, OLD, folder_of
from tests.across.released.members import Start
from tests.helpers.releases import ALL_RELEASES, FIRST


@pytest.fixture(scope="module")
def looked(start_members: Callable[[], Start]) -> Iterator[Cluster]:
    """A look at a node of each version; the released one has a server named "echo"."""
    old, new = start_members()(a=FIRST, b="current")
    old.ask("sees", [new.name])
    new.ask("sees", [old.name])
    old.ask("start_echo", "echo")
    old.ask("lead", "warmer")
    with inspecting(cookie="the cookie of both versions", directory=folder_of(old)) as cluster:
        yield cluster


def answers(cluster: Cluster, question: str, **options: Any) -> dict[str, Any]:
    found = {one["node"]: one for one in cluster.ask(question, timeout=30.0, **options)}
    assert set(found) == {OLD, NEW}
    json.dumps(found, allow_nan=False)
    return found


@pytest.mark.full_run
def test_cli_02_its_row_has_what_it_knows(looked: Cluster) -> None:
    found = answers(looked, "node")
    old, new = found[OLD], found[NEW]
    assert set(old) <= set(new)
    assert (old["error"], old["state"], old["sees"]) == (None, "ready", [NEW])
    assert old["processes"] > 3
    assert old["busy_ratio"] is None
    assert new["sees"] == [OLD]
    assert new["busy_ratio"] is not None


@pytest.mark.full_run
def test_cli_02_its_processes_have_the_same_keys(looked: Cluster) -> None:
    found = answers(looked, "processes", most=100)
    (echo,) = [row for row in found[OLD]["items"] if row["name"] == "echo"]
    assert (echo["doing"], echo["queued"], echo["restarts"]) == ("waiting", 0, None)
    assert set(echo) == set(found[NEW]["items"][0])


@pytest.mark.full_run
def test_cli_02_it_evaluates_an_expression(looked: Cluster) -> None:
    found = answers(looked, "eval", expression="len(node.name)")
    assert {one["value"] for one in found.values()} == {str(len(OLD))}


@pytest.mark.parametrize("question", ["tree", "events", "history", "totals"])
@pytest.mark.full_run
def test_cli_02_it_says_what_it_cannot_tell(looked: Cluster, question: str) -> None:
    found = answers(looked, question)
    assert (found[OLD]["error"], found[NEW]["error"]) == ("unknown_question", None)


@pytest.mark.full_run
def test_cli_02_its_processes_are_filtered_and_counted(looked: Cluster) -> None:
    found = answers(looked, "processes", match="Echo")[OLD]
    assert [row["name"] for row in found["items"]] == ["echo"]
    (pid,) = [row["pid"] for row in found["items"]]
    for text in (pid, f"a.{pid.rpartition('.')[2]}"):
        assert [row["pid"] for row in answers(looked, "processes", match=text)[OLD]["items"]] == [
            pid
        ]
    one = answers(looked, "processes", most=1)[OLD]
    assert len(one["items"]) == 1 < one["matching"] == one["processes"]
    everything = answers(looked, "processes", most=None)[OLD]["items"]
    assert all(row["class"] is None or row["class"].strip(".") for row in everything)


@pytest.mark.full_run
def test_cli_02_its_global_names_are_listed(looked: Cluster) -> None:
    for match, kind, wanted in (
        ("", None, ["warmer"]),
        ("w*", "global", ["warmer"]),
        ("cold", None, []),
        ("", "cron", []),
    ):
        items = answers(looked, "names", match=match, kind=kind)[OLD]["items"]
        assert [one["name"] for one in items] == wanted


@pytest.mark.parametrize("release", ALL_RELEASES[1:])
def test_cli_02_a_later_release_answers_every_question(
    release: str,
    start_members: Callable[[], Start],
) -> None:
    old, new = start_members()(a=release, b="current")
    new.ask("sees", [old.name])
    old.ask("lead", "warmer")
    with inspecting(cookie="the cookie of both versions", directory=folder_of(old)) as cluster:
        for question in ("node", "processes", "names", "tree", "events", "history", "totals"):
            assert [one["error"] for one in answers(cluster, question).values()] == [None, None]
