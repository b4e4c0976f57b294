"""The links, tables and listings of the manual agree with each other and with the code."""

import inspect
import re
from collections import Counter
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from otpy import ChildSpec, election, gen_server, horde, start_node
from tests.across.docs import shop
from tests.across.docs.pages import GENERATED, PAGES, WRITTEN
from tests.helpers.paths import DOCS, ROOT
from tests.helpers.releases import LATEST, git, needing_history


@cache
def anchors(page: Path) -> set[str]:
    return anchors_in(page.read_text())


def anchors_in(text: str) -> set[str]:
    headings = re.findall(r"^#+ (.+)", text, re.MULTILINE)
    found = Counter(re.sub(r"[^\w -]", "", one.lower()).replace(" ", "-") for one in headings)
    return {*found, *(f"{one}-{number}" for one in found for number in range(1, found[one]))}


def test_links_between_pages_lead_somewhere() -> None:
    for page in (*PAGES, *GENERATED, ROOT / "CHANGELOG.md", ROOT / "SECURITY.md"):
        text = re.sub(r"^\[`.+`\]: (\S+)$", r"](\1)", page.read_text(), flags=re.MULTILINE)
        for path, anchor in re.findall(r"\]\(([^)#:]*)#?([\w-]*)\)", text):
            target = page.parent / path if path else page
            assert target.exists(), f"{page.name}: {path}"
            assert not anchor or anchor in anchors(target), f"{page.name}: {path}#{anchor}"


def test_only_the_pages_on_callbacks_and_on_other_libraries_teach_handle_call() -> None:
    found = {page.stem for page in PAGES if re.search("handle_(call|cast)", page.read_text())}
    assert found <= {"servers", "porting", "porting-reference", "beam", "from-pykka"}


def default_of(function: Callable[..., Any], option: str) -> Any:
    return inspect.signature(function).parameters[option].default


@pytest.mark.parametrize(
    ("page", "words", "default"),
    [
        ("servers", "call` waits for {} seconds", default_of(gen_server.call, "timeout")),
        ("process-per-key", "`horde.call` is {} seconds", default_of(horde.call, "timeout")),
        ("nodes", "give up within {} seconds", default_of(start_node, "net_ticktime")),
        ("leaders", "`lease_time` ({} s)", default_of(start_node, "lease_time")),
        ("one-job", "lease) of {} seconds", default_of(election.in_database, "ttl")),
        ("deploy", "its own limit of {} seconds", ChildSpec("a", (print, ())).shutdown_timeout),
    ],
)
def test_a_page_gives_the_real_default(page: str, words: str, default: float) -> None:
    assert words.format(f"{default:g}") in " ".join((DOCS / f"{page}.md").read_text().split())


def test_each_row_of_what_a_split_does_is_shown_by_a_test() -> None:
    page = (ROOT / "otpy/election/__init__.py").read_text()
    section = page.partition("## On each side of a split")[2].partition("\n## ")[0]
    rows = re.findall(r"^- \*\*(.+?)\*\*", section, re.MULTILINE)
    tests = (ROOT / "tests/across/chaos/test_splits.py").read_text()
    shown = re.findall(r'"""(.+?): ', tests.partition('"""\n')[2])
    assert set(shown) == set(rows)


def test_the_table_of_contents_has_each_page() -> None:
    docs = DOCS
    listed = {*re.findall(r"\]\((\w[^)]*\.md)\)", (docs / "README.md").read_text()), "README.md"}
    listed = {page for page in listed if not page.startswith("reference/")}
    assert listed == {page.relative_to(docs).as_posix() for page in WRITTEN}


def test_the_whole_file_is_made_of_the_parts_that_the_pages_show():
    files = shop.files_after("refunds")
    parts, whole = files["orders.py"], files["complete_orders.py"]
    assert sorted(filter(None, parts.splitlines())) == sorted(filter(None, whole.splitlines()))


def moves() -> dict[str, str]:
    return dict(re.findall(r"(?m)^(\w\S+) (\S+)$", (DOCS / "site/moved.txt").read_text()))


def test_links_to_the_latest_release_still_lead_somewhere() -> None:
    with needing_history():
        files = git("ls-tree", "-r", "--name-only", LATEST, "docs").decode().split()
        texts = {one: git("show", f"{LATEST}:{one}").decode() for one in files if one[-3:] == ".md"}
    lost = set()
    for file, text in texts.items():
        page = file.removeprefix("docs/")
        if (DOCS / page).exists():
            prose = re.sub(r"(?ms)^(`{3,}).*?^\1", "", text)
            lost |= {f"{page}#{one}" for one in anchors_in(prose) - anchors(DOCS / page)}
        else:
            lost.add(page)
    assert lost - moves().keys() == set(), "add these to docs/site/moved.txt"


def test_each_move_leads_from_a_place_that_is_gone_to_one_that_exists() -> None:
    def exists(place: str) -> bool:
        page, _, heading = place.partition("#")
        return (DOCS / page).exists() and (not heading or heading in anchors(DOCS / page))

    assert {old: new for old, new in moves().items() if exists(old) or not exists(new)} == {}


def test_at_most_six_mistakes_remain_and_links_to_the_former_twelve_work() -> None:
    with needing_history():
        former = git("show", "55cb9c7f:docs/mistakes.md").decode()
    twelve = anchors_in("\n".join(re.findall(r"(?m)^### .+", former)))
    page = DOCS / "mistakes.md"
    assert len(twelve) == 12
    assert {f"mistakes.md#{one}" for one in twelve - anchors(page)} <= moves().keys()
    assert page.read_text().count("\n### ") <= 6


# These pages are for look-up or orientation, or are for people who work on otpy itself.
WITHOUT_CAVEATS = {
    *("README", "choosing", "glossary", "how-it-works", "mistakes", "production"),
    *("departures", "porting-reference", "reference", "speed", "stability", "troubleshooting"),
    "upgrading",
    *("CONTRIBUTING", "architecture", "benchmarks", "internals", "releasing", "tests", "writing"),
}
MAX_CAVEATS = 8


def test_each_guide_ends_with_a_short_list_of_caveats() -> None:
    for page in DOCS.glob("*.md"):
        if page.stem not in WITHOUT_CAVEATS:
            title, _, last = page.read_text().rpartition("\n## ")[2].partition("\n")
            assert title == "Caveats", page.name
            assert 0 < last.count("\n- **") <= MAX_CAVEATS, page.name


@pytest.mark.parametrize(
    ("words", "home"),
    [
        (r"\| 8 s \||\b8\s+seconds", "deploy"),
        (r"three\s+restarts\s+in\s+five", "3-supervisors"),
        (r"(?i)\bten\s+jobs", "cron"),
        (r"at\s+least\s+20\s+characters", "cluster"),
        (r"waits\s+five\s+seconds\s+(before|in\s+case)", "nodes"),
        (r"(lease\)\s+of|lease\s+lasts|expired,\s+within)\s+5\s+seconds", "one-job"),
    ],
)
def test_a_rule_stands_on_one_page(words: str, home: str) -> None:
    pages = [page for page in PAGES if page.stem != "upgrading"]
    assert [page.stem for page in pages if re.search(words, page.read_text())] == [home]
